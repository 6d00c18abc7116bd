//! What is kept for each topic, and looked for with each record.

use std::collections::HashMap;
use std::sync::Arc;

/// How many topics are found by the address of their name alone. The router gives the same name for the same value.
pub(crate) const RECENT: usize = 64;

/// Values by the name of their topic, numbered in the order in which they came.
#[derive(Debug)]
pub(crate) struct ByTopic<T> {
    values: Vec<T>,
    numbers: HashMap<Arc<str>, usize>,
    recent: Vec<Option<(Arc<str>, usize)>>,
}

impl<T> Default for ByTopic<T> {
    fn default() -> Self {
        Self { values: Vec::new(), numbers: HashMap::new(), recent: vec![None; RECENT] }
    }
}

impl<T> ByTopic<T> {
    pub(crate) fn get_mut(&mut self, number: usize) -> Option<&mut T> {
        self.values.get_mut(number)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.values.iter_mut()
    }

    /// The number of a topic. For a new one the value is made, which is told its number.
    pub(crate) fn number_of<E>(
        &mut self,
        topic: &Arc<str>,
        make: impl FnOnce(usize) -> Result<T, E>,
    ) -> Result<usize, E> {
        // Allocations stand at multiples of 16 mostly.
        let place = Arc::as_ptr(topic).cast::<u8>().addr() / 16 % RECENT;
        if let Some(Some((known, number))) = self.recent.get(place)
            && Arc::ptr_eq(known, topic)
        {
            return Ok(*number);
        }
        let number = self.numbers.get(topic).copied().unwrap_or(self.values.len());
        if number == self.values.len() {
            self.values.push(make(number)?);
            self.numbers.insert(Arc::clone(topic), number);
        }
        if let Some(recent) = self.recent.get_mut(place) {
            *recent = Some((Arc::clone(topic), number));
        }
        Ok(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_made_once_for_a_name_wherever_that_lies_and_one_that_fails_takes_no_number() {
        let name = |number: usize| Arc::<str>::from(format!("topic-{number}"));
        let names: Vec<_> = (0..3 * RECENT).map(name).collect();
        let mut topics = ByTopic::default();
        for (number, topic) in names.iter().enumerate() {
            assert_eq!(topics.number_of(topic, Err), Err(number));
            assert_eq!(topics.number_of(topic, Ok::<_, ()>), Ok(number));
        }
        for (number, topic) in names.iter().enumerate() {
            for topic in [topic, topic, &name(number)] {
                assert_eq!(topics.number_of(topic, Err), Ok(number));
            }
            assert_eq!(topics.get_mut(number).copied(), Some(number));
        }
    }
}
