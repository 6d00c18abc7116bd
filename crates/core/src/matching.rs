//! Pairs the rows and the records that share an event ID, for `walpost reconcile`.

/// The result for one row or one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pairing<T> {
    /// A row has a record with its content.
    Matching,
    /// A record differs from its row.
    Altered {
        /// The row.
        row: T,
        /// The record.
        record: T,
    },
    /// A row has a further record with its content.
    Duplicated {
        /// The row.
        row: T,
        /// The further record.
        record: T,
    },
    /// A row has no record.
    RowOnly(T),
    /// A record has no row.
    RecordOnly(T),
}

/// Reports a pairing for each row, and for each record that is left over. `is_same` compares a row with a record.
///
/// Each row first takes a record with its content, and only then any other.
pub fn pair<T: Copy>(
    rows: &[T],
    mut records: Vec<T>,
    is_same: impl Fn(T, T) -> bool,
    mut report: impl FnMut(Pairing<T>),
) {
    let mut unmatched = Vec::new();
    for &row in rows {
        match records.iter().position(|&record| is_same(row, record)) {
            Some(index) => {
                records.remove(index);
                report(Pairing::Matching);
            }
            None => unmatched.push(row),
        }
    }
    let mut records = records.into_iter();
    for row in unmatched {
        report(match records.next() {
            Some(record) => Pairing::Altered { row, record },
            None => Pairing::RowOnly(row),
        });
    }
    for record in records {
        let original = rows.iter().find(|&&row| is_same(row, record));
        report(match (original, rows.first()) {
            (Some(&row), _) => Pairing::Duplicated { row, record },
            (None, Some(&row)) => Pairing::Altered { row, record },
            (None, None) => Pairing::RecordOnly(record),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Pairing::{Altered, Duplicated, Matching, RecordOnly, RowOnly};
    use super::*;

    fn pairings(rows: &str, records: &str) -> Vec<Pairing<u8>> {
        let mut found = Vec::new();
        pair(rows.as_bytes(), records.into(), |row, record| row == record, |pairing| found.push(pairing));
        found
    }

    #[test]
    fn a_record_goes_to_the_row_with_its_content() {
        assert_eq!(pairings("ab", "b"), [Matching, RowOnly(b'a')]);
        assert_eq!(pairings("ab", "bx"), [Matching, Altered { row: b'a', record: b'x' }]);
    }

    #[test]
    fn further_records_are_duplicated_altered_or_without_a_row() {
        let expected = [Matching, Duplicated { row: b'a', record: b'a' }, Altered { row: b'a', record: b'x' }];
        assert_eq!(pairings("a", "aax"), expected);
        assert_eq!(pairings("", "x"), [RecordOnly(b'x')]);
    }
}
