//! SQL that keeps a statement on its index, whatever the statistics say.

/// Ties a kept plan to the index that has its order, even if it is made while the table is small.
pub(crate) const NO_SORT: &str = "SET LOCAL enable_sort = off";

/// Returns a subquery for a column's highest value. Run it after [`NO_SORT`]. With statistics that show an empty table,
/// `max` reads the whole index.
pub(crate) fn highest(table: &str, column: &str) -> String {
    format!("(SELECT {column} FROM {table} ORDER BY {column} DESC LIMIT 1)")
}
