//! Plans the reference table, or completes an existing one.

use walpost_core::diagnostics::finding::Finding;
use walpost_core::router::outbox::Outbox;

use super::super::Options;
use super::super::sql::{Sql, oid_of};
use super::indexes::{self, Index};
use super::locking::Lock;
use super::{Plan, Step, Target, checks, columns, lost_state, table_grants};
use crate::admin::grants::hide_from_web_roles;
use crate::admin::inspect::{self, Table};
use crate::admin::support::CREATE_SCHEMA;
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_identifier, quote_table};
use crate::client::sql::{Session, field};

const REFERENCE: &str = include_str!("../../../../../migrations/0009_polling_outbox.sql");
const TRIGGERS: &str = include_str!("../../../../../migrations/0030_removed_rows.sql");
const REFERENCE_NAME: &str = r#""public"."outbox""#;

/// The reference table's columns that describe an event.
pub const REFERENCE_COLUMNS: [&str; 11] = [
    "id",
    "message_id",
    "aggregate_type",
    "aggregate_id",
    "event_type",
    "schema_version",
    "payload",
    "headers",
    "correlation_id",
    "causation_id",
    "occurred_at",
];

const AUTOVACUUM: &str =
    "autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 50000, vacuum_index_cleanup = on";

/// Returns the statements that create the reference table and its indexes for an outbox.
#[must_use]
pub fn reference_table(outbox: &Outbox, options: &Options) -> String {
    let name = quote_table(&outbox.table);
    // The indexes follow the first blank line, and depend on the options.
    let first_part = REFERENCE.split("\n\n").next().unwrap_or_default();
    let create_table = first_part.replace(REFERENCE_NAME, &name);
    let mut statements = Vec::new();
    for index in Index::partial(&Sql::new(outbox, options, None)) {
        statements.push(index.create(&outbox.table));
    }
    statements.push(format!("CREATE INDEX ON {name} (occurred_at)"));
    if let Some(due_column) = &options.due_column {
        statements.push(format!("ALTER TABLE {name} ADD COLUMN {} timestamptz", quote_identifier(due_column)));
    }
    format!("{create_table}\n{}", statements.join(";\n"))
}

/// Like [`reference_table`], with the triggers that record removed rows. The table works without them, so a role that
/// may not create their function still gets it.
pub(crate) fn watched_table(outbox: &Outbox, options: &Options) -> String {
    let schema = "IF to_regnamespace('walpost') IS NULL THEN\n    CREATE SCHEMA walpost;\nEND IF;\n";
    let triggers = TRIGGERS.replace(CREATE_SCHEMA, schema).replace(REFERENCE_NAME, &quote_table(&outbox.table));
    let attempt = format!(
        "{triggers}EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING 'walpost will not record removed rows: %', SQLERRM"
    );
    format!("{};\n{}", reference_table(outbox, options), do_block("", &attempt))
}

/// Returns an error if the configuration describes another table than the reference table.
pub(crate) fn mismatch(outbox: &Outbox, options: &Options) -> Option<Finding> {
    let reference = Options::default();
    let is_mapped = options.columns != reference.columns || options.statuses != reference.statuses;
    let required = outbox.router.required_columns();
    let other = match required.iter().find(|column| !REFERENCE_COLUMNS.contains(column)) {
        Some(column) => format!("the column \"{column}\""),
        None if is_mapped => "what [poll.columns] or [poll.statuses] names".to_owned(),
        None => return None,
    };
    let message = format!("[column_missing] the table that walpost creates in poll mode would not have {other}");
    let remedy = "remove that setting, or create the table yourself";
    Some(Finding::error(format!("outbox {}", outbox.table), message, remedy))
}

pub(super) fn create(plan: &mut Plan, outbox: &Outbox, options: &Options) {
    if let Some(error) = mismatch(outbox, options) {
        return plan.findings.push(error);
    }
    let reason = format!("creates the outbox table {} and its indexes", outbox.table);
    let sql = format!("{};\n{}", watched_table(outbox, options), hide_from_web_roles(&outbox.table));
    plan.step(Target::Table, &reason, sql);
}

/// Plans what an existing table lacks, and reports what keeps the relay from polling it.
pub(super) async fn complete(
    plan: &mut Plan,
    session: &Session,
    outbox: &Outbox,
    options: &Options,
    shape: &Table,
) -> Result<(), Error> {
    if !matches!(shape.kind, 'r' | 'p') {
        plan.error(outbox, "[outbox_not_a_table] it is a view or a foreign table", "set outbox.table to a table");
        return Ok(());
    }
    // Only a table without these columns needs the answer.
    let is_new = [&options.columns.id, &options.columns.status].iter().any(|name| shape.kind_of(name).is_none());
    let has_rows = is_new && inspect::has_rows(session, &outbox.table).await.unwrap_or(true);
    plan.findings.extend(lost_state::finding(session, outbox, options, shape, has_rows).await?);
    columns::add(plan, outbox, options, shape, has_rows);
    checks::sent_rows(plan, outbox, options, shape, has_rows);
    checks::replica_identity(plan, session, outbox, options).await?;
    checks::hazards(plan, outbox, options, shape);
    checks::statuses(plan, session, outbox, options, shape).await?;
    indexes::add(plan, session, outbox, options, shape).await?;
    let facts = Facts::read(session, outbox, options).await?;
    if !facts.may_poll || facts.has_row_security {
        let role = inspect::role(session).await?.name;
        plan.missing_privileges.push(missing_privilege(outbox, &facts, &quote_identifier(&role)));
    }
    if facts.has_default_autovacuum && shape.is_owned {
        plan.steps.push(Step {
            target: Target::Optional,
            reason: "makes autovacuum run after 50,000 published rows, whatever the table's size".to_owned(),
            sql: format!("ALTER TABLE {} SET ({AUTOVACUUM})", quote_table(&outbox.table)),
            lock: Some((outbox.table.clone(), Lock::Maintenance)),
        });
    }
    if let Some(sequence) = facts.cached_sequence {
        plan.findings.push(Finding::warning(
            format!("outbox {}", outbox.table),
            "[poll_sequence_cached] the ID sequence caches values, so events may be published out of order",
            format!("run: ALTER SEQUENCE {sequence} CACHE 1"),
        ));
    }
    Ok(())
}

/// What the catalog says about an existing table.
struct Facts {
    /// Whether the role has the privileges that polling needs.
    may_poll: bool,
    has_row_security: bool,
    has_default_autovacuum: bool,
    /// The sequence of the ID column, if each session takes several of its values at once.
    cached_sequence: Option<String>,
}

impl Facts {
    async fn read(session: &Session, outbox: &Outbox, options: &Options) -> Result<Self, Error> {
        let query = format!(
            "SELECT has_schema_privilege(relnamespace, 'USAGE')
                        AND has_table_privilege(oid, 'SELECT')
                        AND has_any_column_privilege(oid, 'UPDATE')
                        AND (NOT $1 OR has_table_privilege(oid, 'DELETE')) AS may_poll,
                    row_security_active(oid) AS has_row_security,
                    relkind = 'r' AND coalesce(reloptions::text, '') !~ 'autovacuum_vacuum_' AS has_default_autovacuum,
                    (SELECT seqrelid::regclass::text
                     FROM pg_depend
                     JOIN pg_sequence ON seqrelid = objid
                     JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
                     WHERE refobjid = outbox.oid AND attname::text = $2 AND seqcache > 1
                     LIMIT 1) AS cached_sequence
             FROM pg_class AS outbox
             WHERE oid = {}",
            oid_of(&outbox.table)
        );
        let row = session.query_one(&query, &[&options.deletes, &options.columns.id]).await?;
        Ok(Self {
            may_poll: field(&row, "may_poll")?,
            has_row_security: field(&row, "has_row_security")?,
            has_default_autovacuum: field(&row, "has_default_autovacuum")?,
            cached_sequence: field(&row, "cached_sequence")?,
        })
    }
}

fn missing_privilege(outbox: &Outbox, facts: &Facts, role: &str) -> Finding {
    let subject = format!("outbox {}", outbox.table);
    if facts.may_poll {
        let message = "[outbox_update_denied] row-level security may hide rows from the role";
        return Finding::error(subject, message, format!("run: ALTER ROLE {role} BYPASSRLS"));
    }
    let message = "[outbox_update_denied] the role cannot read and change the table";
    let grants = table_grants(outbox, role).join("; ");
    Finding::error(subject, message, format!("as the owner, run: {grants}"))
}

#[cfg(test)]
mod tests {
    use walpost_core::router::{self, Router};
    use walpost_core::table::TableName;

    use super::*;

    #[test]
    fn reference_table_matches_its_migration() {
        let pairs = [("table.field.event.key", "aggregate_id"), ("route.by.field", "aggregate_type")];
        let router = Router::new(router::Options::from_pairs(pairs).unwrap().options).unwrap();
        let outbox = Outbox { table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() }, router };
        let words = |sql: &str| {
            let lines = sql.lines().filter(|line| !line.trim_start().starts_with("--"));
            lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(words(&reference_table(&outbox, &Options::default())) + ";", words(REFERENCE));
        assert!(REFERENCE.contains(AUTOVACUUM));
        assert!(REFERENCE_COLUMNS.iter().all(|column| REFERENCE.contains(&format!("\n    {column} "))));
    }
}
