//! Builds the publication statements that `init` runs and that preflight findings suggest.

use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};

/// Returns the statement that creates an insert-only publication for `tables`.
#[must_use]
pub fn create(name: &str, tables: &[&TableName]) -> String {
    let tables = if tables.is_empty() { String::new() } else { format!(" FOR TABLE {}", table_list(tables)) };
    format!(
        "CREATE PUBLICATION {}{tables} WITH (publish = 'insert', publish_via_partition_root = true)",
        quote_identifier(name)
    )
}

/// Returns the statements that add tables to a publication. They fail if the application could then no longer change
/// one.
pub(crate) fn add_tables(name: &str, tables: &[&TableName]) -> String {
    let literals: Vec<String> = tables.iter().map(|table| quote_literal(&quote_table(table))).collect();
    let variables = format!(
        "    blocked text := (SELECT string_agg(outbox.oid::regclass::text, ', ') FROM pg_class AS outbox, pg_publication
        WHERE pubname = {} AND (pubupdate OR pubdelete) AND outbox.oid = ANY (ARRAY[{}]::regclass[]) AND relreplident <> 'f'
            AND NOT EXISTS (SELECT FROM pg_index
                WHERE indrelid = outbox.oid AND (indisreplident OR (indisprimary AND relreplident = 'd'))));",
        quote_literal(name),
        literals.join(", ")
    );
    let verify = "IF blocked IS NOT NULL THEN
    RAISE SQLSTATE 'WP001' USING HINT = 'Add a primary key, or make the publication publish only inserts',
        MESSAGE = '[publication_extra_operations] the publication would make each UPDATE or DELETE fail on ' || blocked;
END IF";
    format!(
        "ALTER PUBLICATION {} ADD TABLE {};\n{}",
        quote_identifier(name),
        table_list(tables),
        do_block(&variables, verify)
    )
}

pub(crate) fn create_for_all_tables(name: &str) -> String {
    format!(
        "CREATE PUBLICATION {} FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)",
        quote_identifier(name)
    )
}

/// Returns the statements that recreate a publication for only these tables. They run in one transaction, because a
/// slot cannot decode WAL that was written while its publication did not exist.
pub(crate) fn recreate(name: &str, tables: &[&TableName]) -> String {
    format!("BEGIN; DROP PUBLICATION {}; {}; COMMIT", quote_identifier(name), create(name, tables))
}

/// Returns the hint for a slot whose publication was dropped.
///
/// A slot decodes WAL with the catalog as it was at the time, so the slot must be recreated too. Rows that were
/// committed in the meantime must be read from the tables.
pub(crate) fn dropped_hint(name: &str, tables: &[TableName]) -> Hint {
    Hint::new("recreate the publication (")
        .sql(create(name, &tables.iter().collect::<Vec<_>>()))
        .text("); the slot cannot be read past the drop, so then run: ")
        .walpost("repair --fill --since TIME")
        .text(", with a TIME before the drop; to accept the gap instead, run: ")
        .walpost("repair --recreate --accept-gap")
        .text("; to reset a development database, run: ")
        .walpost("remove --accept-loss --yes")
}

/// Returns the quoted table names, separated by commas.
pub(crate) fn table_list(tables: &[&TableName]) -> String {
    tables.iter().map(|table| quote_table(table)).collect::<Vec<_>>().join(", ")
}

/// The warning about a publication FOR ALL TABLES.
pub(crate) const ALL_TABLES_COST: &str = "the publication is FOR ALL TABLES, so the server decodes and sends the \
                                          changes of every table, which costs CPU time and bandwidth";

/// Puts a caution before a hint that turns `publish_via_partition_root` on for a slot that exists.
pub(crate) fn with_backlog_caution(hint: Hint) -> Hint {
    let caution = "if another program still reads the slot, give the relay a publication of its own, as \
                   `walpost man --read handover` shows. Otherwise the relay skips the rows that already wait in the slot, and \
                   reports a gap from which you can send them. To go on, ";
    Hint::new(caution).append(hint)
}
