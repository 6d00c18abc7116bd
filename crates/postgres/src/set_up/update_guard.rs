//! Defines the trigger of WAL mode that keeps a transaction from changing an event that it has inserted.
//!
//! The stream has only the insert, so consumers would get a value that was never committed. JPA writes like that whenever
//! an entity changes after its first flush.
//!
//! - Inserts pay nothing. An update in a later transaction passes, and so does one that leaves the published values equal.
//! - `xmin` does not show whether the transaction has inserted a row or has updated it before. So the function lists the
//!   older rows that it has seen, in a setting. After a few hundred, it lets the transaction do anything.
//! - A rewrite of the table gives every row the `xmin` of the table's own row in `pg_class`. Such rows pass too.
//! - It follows the rules of [poll mode's triggers](crate::poll::triggers). It names the columns only as text, so a
//!   renamed one is no longer compared, and fails nothing.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::script::comment;
use super::triggers::{as_far_as_allowed, dollar_quoted, drop_unused_functions, hand_over, with_leading_semicolons};
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::{Session, field};
use crate::objects::outboxes::short_hash;

/// The trigger's name.
pub(crate) const NAME: &str = "walpost_updated";

/// A table's trigger, as it is.
#[derive(Debug, Clone)]
pub struct Installed {
    /// Whether it is enabled, and its function may still act on the table.
    pub is_effective: bool,
    body: String,
}

impl Installed {
    /// Reads it, if the table has it.
    pub async fn read(session: &Session, table: &TableName) -> Result<Option<Self>, Error> {
        let query = format!(
            "SELECT tgenabled IN ('O', 'A') AND pg_has_role(relowner, proowner, 'USAGE') AS is_effective, prosrc
             FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid JOIN pg_proc ON pg_proc.oid = tgfoid
             WHERE tgrelid = {} AND tgname = '{NAME}'",
            oid_of(table)
        );
        let Some(row) = session.query(&query, &[]).await?.pop() else { return Ok(None) };
        Ok(Some(Self { is_effective: field(&row, "is_effective")?, body: field(&row, "prosrc")? }))
    }

    /// Returns whether it is effective, and compares at least the columns that this outbox publishes.
    #[must_use]
    pub fn protects(&self, outbox: &Outbox) -> bool {
        let is_compared = |column: &&str| self.body.contains(&quote_literal(column));
        self.is_effective && outbox.router.required_columns().iter().all(is_compared)
    }

    /// Returns whether it compares the columns that this outbox publishes. A migration tool may have changed its white
    /// space.
    pub(super) fn fits(&self, outbox: &Outbox) -> bool {
        let text = |body: &str| String::from_iter(body.split_whitespace());
        self.is_effective && text(&self.body) == text(&body(outbox))
    }
}

/// Returns whether a table that walpost creates gets the trigger.
pub(super) fn is_wanted_on_new_table(outbox: &Outbox) -> bool {
    outbox.router.mapping().refuses_early_updates != Some(false)
}

/// Returns the name of its function in the schema `walpost`.
pub(super) fn function_name(table: &TableName) -> String {
    format!("keep_values_{}", short_hash(&quote_table(table)))
}

fn body(outbox: &Outbox) -> String {
    let mut columns = Vec::from_iter(outbox.router.required_columns().into_iter().map(quote_literal));
    columns.sort();
    let what = "cannot change an event in the transaction that has inserted it";
    let body = format!(
        include_str!("update_guard.sql"),
        setting = format!("walpost.{}", function_name(&outbox.table)),
        columns = columns.join(", "),
        message = quote_literal(&Problem::new(codes::OUTBOX_UPDATED, what).to_stored()),
    );
    body.trim_end().to_owned()
}

/// Returns the statements that create the function and the trigger.
fn creation(table: &TableName, quoted_body: &str) -> [String; 2] {
    let function = format!("walpost.{}()", function_name(table));
    [
        format!(
            "CREATE OR REPLACE FUNCTION {function} RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp AS {quoted_body};
REVOKE ALL ON FUNCTION {function} FROM PUBLIC"
        ),
        format!(
            "CREATE OR REPLACE TRIGGER {NAME} AFTER UPDATE ON {} FOR EACH ROW\n    EXECUTE FUNCTION {function}",
            quote_table(table)
        ),
    ]
}

/// Returns the statement that creates or replaces it, and gives its function to the table's owner.
pub(super) fn install(outbox: &Outbox) -> String {
    let table = &outbox.table;
    let name = function_name(table);
    let [function, trigger] = creation(table, &dollar_quoted(&body(outbox)));
    as_far_as_allowed(table, &name, codes::OUTBOX_UPDATED, &[function, hand_over(&name), trigger].join(";\n"))
}

/// Like [`install`], as plain statements that the table's creator runs.
pub(super) fn for_short_migration(outbox: &Outbox) -> String {
    let [function, trigger] = creation(&outbox.table, &quote_literal(&with_leading_semicolons(&body(outbox))));
    let purpose = "This trigger keeps a transaction from changing an event that it has inserted.";
    format!("{}{function};\n{trigger};\n", comment(purpose))
}

/// Returns the statement that drops the trigger.
pub(super) fn drop_trigger(table: &TableName) -> String {
    format!("DROP TRIGGER IF EXISTS {NAME} ON {}", quote_table(table))
}

/// Returns the statements that drop the trigger and its function.
pub(super) fn uninstall(table: &TableName) -> String {
    format!("{};\n{}", drop_trigger(table), drop_unused_functions())
}

/// Drops the trigger and its function.
///
/// # Errors
/// The role does not own the table, or a transaction has used the table for half a second.
pub async fn remove(session: &Session, table: &TableName) -> Result<(), Error> {
    session.visit(&format!("SET LOCAL lock_timeout = 500; {}", uninstall(table)), drop).await
}
