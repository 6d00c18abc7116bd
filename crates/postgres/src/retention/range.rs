//! Builds the SQL condition that a [`Range`] has a row.

use walpost_core::internal::continuity::Range;

use crate::xid;

/// Returns the condition that the row `o` was written within the range, and is not on its list. `id` is the SQL
/// expression for the event ID.
pub(crate) fn contains(range: &Range, id: &str, is_open: bool) -> String {
    let mut conditions = vec!["true".to_owned()];
    if range.from_xid > 0 {
        conditions.push(format!("{} >= {}", xid::of_row(), range.from_xid));
    }
    if !is_open {
        conditions.push(format!("{} < {}", xid::of_row(), range.until_xid));
    }
    if range.has_list
        && let Some(list) = range.id
    {
        // Another process may have replaced the range, and its list must not look empty then.
        let stored = format!("FROM walpost.coverage_range AS stored WHERE stored.id = {list}");
        conditions.push(format!("EXISTS (SELECT {stored})"));
        conditions.push(format!("{} NOT IN (SELECT unnest(stored.unproven_ids) {stored})", hashed(id)));
    }
    conditions.join(" AND ")
}

/// Returns the hash by which a list names an event. A collision only keeps a row.
pub(crate) fn hashed(id: &str) -> String {
    format!("hashtextextended({id} COLLATE \"C\", 0)")
}
