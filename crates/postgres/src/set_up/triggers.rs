//! Adds the triggers that record the removal of unsent rows from a polled table, or says why they are omitted.
//!
//! Their function runs as the table's owner, and writes to the relay's tables. The owner of the function, or of one of
//! those tables, could therefore run code as the table's owner. After the short migration, that is the relay's role.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use super::PollSource;
use super::plan::subject_of;
use super::polled_table::NewTable;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_literal, quote_table};
use crate::client::sql::{Session, field};
use crate::objects::outboxes::for_table;
use crate::objects::{Functions, without_schema};

/// Returns an expression for a role that could use the triggers to act as `owner`, or NULL if there is none.
fn other_role(owner: &str) -> String {
    format!(
        "(SELECT min(other::regrole::text) FROM (
        SELECT relowner FROM pg_class
        WHERE relname IN ('destination', 'publisher', 'history') AND relnamespace = to_regnamespace('walpost')
            AND NOT pg_has_role(relowner, {owner}, 'USAGE')
        UNION ALL
        SELECT proowner FROM pg_proc
        WHERE proname = 'record_removed_rows' AND pronamespace = to_regnamespace('walpost') AND proowner <> {owner}
    ) AS others (other))"
    )
}

fn owner_of(table: &TableName) -> String {
    format!("(SELECT relowner FROM pg_class WHERE oid = {})", oid_of(table))
}

/// Returns the condition that a table has the columns that the triggers read, but no triggers.
fn lacks_triggers(table: &TableName) -> String {
    format!(
        "EXISTS (SELECT FROM pg_class AS outbox WHERE oid = {} AND relkind = 'r'
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = outbox.oid AND tgname = 'walpost_deleted')
        AND 4 = (SELECT count(*) FROM pg_attribute WHERE attrelid = outbox.oid
                     AND attname IN ('status', 'attempt_count', 'next_attempt_at', 'sent_at')))",
        oid_of(table)
    )
}

/// Returns whether an existing table lacks the triggers, and nothing speaks against them.
pub(super) async fn may_be_added(session: &Session, table: &TableName) -> Result<bool, Error> {
    let query = format!("SELECT {} AND {} IS NULL", lacks_triggers(table), other_role(&owner_of(table)));
    session.query_value(&query, &[]).await
}

/// Returns the statement for a table that the same transaction has created, and will give to `recipient`.
pub(super) fn for_new_table(table: &TableName, recipient: Option<&str>) -> String {
    let of_recipient = |name| format!("(SELECT oid FROM pg_roles WHERE rolname = {})", quote_literal(name));
    guarded(&recipient.map_or_else(|| owner_of(table), of_recipient), &creation(table))
}

/// Returns the statement for a table that may be in use. The relay's tables must exist.
pub(super) fn for_existing_table(table: &TableName) -> String {
    let statements = format!(
        "IF {} AND has_table_privilege(table_owner, to_regclass('walpost.history'), 'INSERT') THEN
    -- New writers queue behind a waiting lock.
    SET LOCAL lock_timeout = '500ms';
    LOCK TABLE {} IN SHARE ROW EXCLUSIVE MODE;
    PERFORM set_config('lock_timeout', timeout, true);
{}
    EXECUTE format('ALTER FUNCTION walpost.record_removed_rows OWNER TO %s', table_owner::regrole);
END IF;",
        lacks_triggers(table),
        quote_table(table),
        creation(table)
    );
    guarded(&owner_of(table), &statements)
}

fn creation(table: &TableName) -> String {
    for_table(&without_schema(Functions::RemovedRows.declaration().sql), table).trim_end().to_owned()
}

/// The table works without its triggers, so a role that may not create them only gets a warning.
fn guarded(owner: &str, statements: &str) -> String {
    let variables = format!(
        "    table_owner oid := {owner};
    other_role text := {};
    timeout text := current_setting('lock_timeout');",
        other_role("table_owner")
    );
    let body = format!(
        "IF other_role IS NOT NULL THEN
    RAISE WARNING '[poll_triggers_omitted] the outbox gets no triggers, because the role % could use them to act as \
         its owner. walpost estimates removed rows instead', other_role;
    RETURN;
END IF;
{statements}
EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING '[poll_triggers_omitted] walpost will only estimate removed rows: %', SQLERRM"
    );
    do_block(&variables, &body)
}

/// Says why a table with the default columns has no triggers.
pub async fn omission(session: &Session, source: &PollSource) -> Result<Option<Finding>, Error> {
    if NewTable::of(source).is_err() {
        return Ok(None);
    }
    let table = &source.outbox.table;
    let query = format!("SELECT {} AS other_role WHERE {}", other_role(&owner_of(table)), lacks_triggers(table));
    let Some(row) = session.query(&query, &[]).await?.pop() else { return Ok(None) };
    let mut message = "the table has no triggers that record removed rows, so walpost estimates those".to_owned();
    let mut hint = Hint::default();
    match field::<Option<&str>>(&row, "other_role")? {
        Some(role) => message += &format!(". They are omitted because the role {role} could run code through them"),
        None => hint = Hint::new("to add them, ").append(Hint::as_owner("init --with-outbox")),
    }
    Ok(Some(Finding::note(codes::POLL_TRIGGERS_OMITTED, subject_of(table), message, hint)))
}
