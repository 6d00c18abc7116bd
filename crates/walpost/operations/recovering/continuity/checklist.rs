//! The rows that a command must send or verify to close a gap. It keeps nine bytes for each.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use walpost_core::table::TableName;

/// The rows of each table that could be in a gap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checklist(BTreeMap<TableName, Rows>);

#[derive(Debug, Clone)]
struct Rows {
    /// The sorted hashes of their event IDs.
    hashes: Arc<Vec<u64>>,
    /// Among equal hashes, the ticked ones come first.
    is_ticked: Vec<bool>,
}

impl Checklist {
    pub(super) fn add(&mut self, table: TableName, mut hashes: Vec<u64>) {
        hashes.sort_unstable();
        self.0.insert(table, Rows { is_ticked: vec![false; hashes.len()], hashes: Arc::new(hashes) });
    }

    /// Records that one row with this ID was sent or verified, or that an operator has it in the DLQ or has given it up.
    pub(crate) fn tick(&mut self, table: &TableName, event_id: &str) {
        let Some(Rows { hashes, is_ticked }) = self.0.get_mut(table) else { return };
        let hash = hash_of(event_id);
        let first = hashes.partition_point(|other| *other < hash);
        let end = hashes.partition_point(|other| *other <= hash);
        let equal = &mut is_ticked[first..end];
        if let Some(next) = equal.get_mut(equal.partition_point(|is_ticked| *is_ticked)) {
            *next = true;
        }
    }

    /// Returns how many rows of each table are left.
    pub(crate) fn remaining(&self) -> BTreeMap<TableName, u64> {
        let mut remaining = BTreeMap::new();
        for (table, rows) in &self.0 {
            remaining.insert(table.clone(), rows.is_ticked.iter().filter(|is_ticked| !**is_ticked).count() as u64);
        }
        remaining
    }
}

pub(super) fn hash_of(event_id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(event_id.as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_with_the_same_id_needs_its_own_tick() {
        let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
        let mut checklist = Checklist::default();
        checklist.add(table.clone(), ["a", "b", "a"].map(hash_of).to_vec());
        for (id, left) in [("other", 3), ("b", 2), ("b", 2), ("a", 1), ("a", 0)] {
            checklist.tick(&table, id);
            assert_eq!(checklist.remaining()[&table], left, "{id}");
        }
    }
}
