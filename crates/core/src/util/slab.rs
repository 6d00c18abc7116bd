//! Stores values under small keys, and reuses the space of removed ones.

/// The values, and the keys that are free.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    values: Vec<Option<T>>,
    free: Vec<usize>,
}

impl<T> Slab<T> {
    pub(crate) fn new() -> Self {
        Self { values: Vec::new(), free: Vec::new() }
    }

    /// Stores a value and returns its key.
    #[inline]
    pub(crate) fn insert(&mut self, value: T) -> usize {
        let key = self.free.pop().unwrap_or_else(|| {
            self.values.push(None);
            self.values.len() - 1
        });
        self.values[key] = Some(value);
        key
    }

    pub(crate) fn get(&self, key: usize) -> Option<&T> {
        self.values.get(key)?.as_ref()
    }

    /// Drops a value. Its key may be returned again by a later [`insert`](Self::insert).
    pub(crate) fn remove(&mut self, key: usize) {
        debug_assert!(self.get(key).is_some(), "a key is removed only once");
        self.values[key] = None;
        self.free.push(key);
    }
}
