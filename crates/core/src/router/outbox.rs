//! A configured outbox: a table and its router.

use std::sync::Arc;

use crate::router::{Input, Router};
use crate::table::TableName;

/// One configured outbox: a table and the router of its rows.
#[derive(Debug, Clone)]
pub struct Outbox {
    /// The table. For a partitioned table, this is the root. With another [`Input`], it is a pattern or the
    /// [name for a message prefix](Self::name_for_messages).
    pub table: TableName,
    /// Turns the table's rows into records.
    pub router: Router,
}

/// The configured outboxes, in configuration order. They outlive every session.
pub type Outboxes = Arc<[Outbox]>;

impl Outbox {
    /// Returns the name that stands for a message prefix in logs, metrics and dead letters. No table can have it,
    /// because PostgreSQL reserves the schemas that start with `pg_`.
    #[must_use]
    pub fn name_for_messages(prefix: &str) -> TableName {
        TableName { schema: "pg_logical_emit_message".to_owned(), table: prefix.to_owned() }
    }

    /// Returns where the events come from.
    #[must_use]
    pub fn input(&self) -> Input {
        self.router.mapping().input
    }

    /// Returns whether this outbox is a pattern that matches the table.
    #[must_use]
    pub fn matches(&self, schema: &str, table: &str) -> bool {
        self.input() == Input::Pattern && matches(&self.table.schema, schema) && matches(&self.table.table, table)
    }

    /// Returns whether a table with this name would belong to this outbox in the right schema.
    pub(crate) fn fits_table_name(&self, table: &str) -> bool {
        match self.input() {
            Input::Table => self.table.table == table,
            Input::Pattern => matches(&self.table.table, table),
            Input::Messages => false,
        }
    }
}

/// Matches a name against a pattern in which `*` stands for any text.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == name };
    let (middle, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let rest = name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

/// Returns whether a table has this name, or matches it as a pattern.
#[must_use]
pub fn covers(pattern: &TableName, table: &TableName) -> bool {
    matches(&pattern.schema, &table.schema) && matches(&pattern.table, &table.table)
}

/// Returns the outbox of a table: its own, or else that of the first pattern that matches.
#[must_use]
pub fn of_table<'a>(outboxes: &'a [Outbox], table: &TableName) -> Option<&'a Outbox> {
    let by_pattern = || outboxes.iter().find(|outbox| outbox.matches(&table.schema, &table.table));
    outboxes.iter().find(|outbox| outbox.table == *table).or_else(by_pattern)
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn star_matches_any_text() {
        for (pattern, name, expected) in [
            ("outbox", "outbox", true),
            ("outbox", "outbox2", false),
            ("*", "", true),
            ("tenant_*", "tenant_7", true),
            ("tenant_*", "tenant", false),
            ("a*a", "a", false),
            ("*b*c*", "abxcx", true),
            ("*b*c*", "acb", false),
            ("a**b", "ab", true),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }
}
