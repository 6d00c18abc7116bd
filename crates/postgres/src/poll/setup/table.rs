//! Plans the reference table, or the columns and indexes that an existing table lacks.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::router::outbox::Outbox;

use super::super::sql::{Sql, oid_of};
use super::super::{Columns, Options, Statuses};
use super::indexes::{self, Index};
use super::locking::Lock;
use super::{Plan, Step, Target, table_grants};
use crate::admin::inspect::{self, Table};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;

const REFERENCE: &str = include_str!("../../../../../migrations/0009_polling_outbox.sql");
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

/// The columns that the default router needs, and that can be added to a table because they have a default.
const EVENT_COLUMNS: [(&str, &str); 3] = [
    ("message_id", "uuid NOT NULL DEFAULT gen_random_uuid()"),
    ("headers", "jsonb"),
    ("occurred_at", "timestamptz NOT NULL DEFAULT now()"),
];

const AUTOVACUUM: &str =
    "autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 50000, vacuum_index_cleanup = on";

/// A constraint that proves that the ID is never NULL, so that `SET NOT NULL` need not scan the table under its lock.
const ID_CHECK: &str = "walpost_id_not_null";

/// Returns the statements that create the reference table and its indexes for an outbox.
#[must_use]
pub fn reference_table(outbox: &Outbox, options: &Options) -> String {
    let table = REFERENCE.split("\n\n").next().unwrap_or_default().replace(REFERENCE_NAME, &quote_table(&outbox.table));
    let mut statements =
        Vec::from(Index::partial(&Sql::new(outbox, options, None)).map(|index| index.create(&outbox.table)));
    if let Some(name) = &options.due_column {
        let table = quote_table(&outbox.table);
        statements.push(format!("ALTER TABLE {table} ADD COLUMN {} timestamptz", quote_identifier(name)));
    }
    format!("{table}\n{}", statements.join(";\n"))
}

pub(super) fn create(plan: &mut Plan, outbox: &Outbox, options: &Options) {
    let reference = Options::default();
    let is_mapped = (&options.columns, &options.statuses) != (&reference.columns, &reference.statuses);
    if is_mapped || !outbox.router.required_columns().iter().all(|column| REFERENCE_COLUMNS.contains(column)) {
        let message = "[column_missing] the configuration names columns or status values that the reference \
                       table would not have";
        return plan.error(outbox, message, "remove those settings, or create the table yourself");
    }
    let reason = format!("creates the outbox table {} and its indexes", outbox.table);
    plan.step(Target::Table, &reason, reference_table(outbox, options));
}

pub(super) async fn complete(
    plan: &mut Plan,
    session: &Session,
    (outbox, options): (&Outbox, &Options),
    shape: &Table,
) -> Result<(), Error> {
    if !matches!(shape.kind, 'r' | 'p') {
        plan.error(outbox, "[outbox_not_a_table] it is a view or a foreign table", "set outbox.table to a table");
        return Ok(());
    }
    add_columns(plan, outbox, options, shape);
    check_hazards(plan, outbox, options, shape);
    let oid = oid_of(&outbox.table);
    check_statuses(plan, session, (outbox, options), (shape, &oid)).await?;
    indexes::add(plan, session, outbox, options, shape).await?;
    let delete = if options.deletes { "AND has_table_privilege(oid, 'DELETE')" } else { "" };
    let facts = format!(
        "SELECT has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(oid, 'SELECT') \
             AND has_any_column_privilege(oid, 'UPDATE') {delete}, \
         row_security_active(oid), relkind = 'r' AND coalesce(reloptions::text, '') !~ 'autovacuum_vacuum_', \
         (SELECT seqrelid::regclass FROM pg_depend JOIN pg_sequence ON seqrelid = objid \
          JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid \
          WHERE refobjid = c.oid AND attname::text = {} AND seqcache > 1 LIMIT 1) \
         FROM pg_class c WHERE oid = {oid}",
        quote_literal(&options.columns.id)
    );
    let (facts, subject) = (session.text_row(&facts).await?, format!("outbox {}", outbox.table));
    if !facts.is_true(0) || facts.is_true(1) {
        let role = quote_identifier(&inspect::role(session).await?.name);
        let (message, remedy) = match facts.is_true(0) {
            true => ("row-level security may hide rows from the role", format!("run ALTER ROLE {role} BYPASSRLS")),
            false => (
                "the role cannot read and change the table",
                format!("as the owner, run: {}", table_grants(outbox, &role).join("; ")),
            ),
        };
        plan.missing_privileges.push(Finding::error(&subject, format!("[outbox_update_denied] {message}"), remedy));
    }
    if facts.is_true(2) && shape.is_owned {
        let sql = format!("ALTER TABLE {} SET ({AUTOVACUUM})", quote_table(&outbox.table));
        let reason = "makes autovacuum run after 50,000 published rows, whatever the table's size".to_owned();
        let lock = Some((outbox.table.clone(), Lock::Maintenance));
        plan.steps.push(Step { target: Target::Optional, reason, sql, lock });
    }
    plan.findings.extend(facts.text(3).map(|sequence| {
        let message = "[poll_sequence_cached] the ID sequence caches values, so events may be published out of order";
        Finding::warning(&subject, message, format!("run ALTER SEQUENCE {sequence} CACHE 1"))
    }));
    Ok(())
}

/// Adds the missing columns, and reports those of a wrong type.
fn add_columns(plan: &mut Plan, outbox: &Outbox, options: &Options, shape: &Table) {
    type Accepts = fn(Kind) -> bool;
    let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token } = &options.columns;
    let (integer, time): (Accepts, Accepts) =
        (Kind::is_integer, |kind| matches!(kind, Kind::Timestamp | Kind::Timestamptz));
    let status_type = format!("text NOT NULL DEFAULT {}", quote_literal(&options.statuses.pending));
    let mut wanted: Vec<(&str, &str, &str, Accepts)> = vec![
        ("id", id, "bigint GENERATED BY DEFAULT AS IDENTITY", integer),
        ("status", status, &status_type, |kind| kind != Kind::Boolean),
        ("attempt_count", attempt_count, "integer NOT NULL DEFAULT 0", integer),
        ("next_attempt_at", next_attempt_at, "timestamptz", time),
        ("last_error", last_error, "text", |kind| kind == Kind::Text),
        ("sent_at", sent_at, "timestamptz", time),
    ];
    wanted.extend((!options.settings.is_ordered).then_some(("claim_token", &**claim_token, "bigint", integer)));
    if let Some(name) = &options.due_column {
        wanted.push(("due_column", name, "timestamptz", |kind| kind == Kind::Timestamptz));
    }
    let column = |name: &str| shape.description.column(name);
    let mut changes = Vec::new();
    for (key, name, definition, accepts) in wanted {
        match shape.kind_of(name) {
            None => changes.push(format!("ADD COLUMN {} {definition}", quote_identifier(name))),
            Some(kind) if accepts(kind) => {}
            Some(_) => {
                let section = if key == "due_column" { "[poll]" } else { "[poll.columns]" };
                plan.error(
                    outbox,
                    &format!("[poll_column_type] column \"{name}\" has a type that poll mode cannot use as its {key}"),
                    &format!(
                        "name a new column, as in {key} = \"walpost_{key}\" under {section}; walpost init adds it"
                    ),
                );
            }
        }
    }
    let required = outbox.router.required_columns();
    let events = EVENT_COLUMNS.iter().filter(|(name, _)| required.contains(name) && column(name).is_none());
    changes.extend(events.map(|(name, definition)| format!("ADD COLUMN {name} {definition}")));
    let is_added = |name: &str| EVENT_COLUMNS.iter().any(|(added, _)| *added == name) || name == id;
    for name in required.iter().filter(|name| column(name).is_none() && !is_added(name)) {
        let message = format!("[column_missing] the table has no column \"{name}\", which the router needs");
        plan.error(outbox, &message, "name the right column under [outbox.router], or choose another outbox.layout");
    }
    if column(next_attempt_at).is_some_and(|column| column.not_null) {
        changes.push(format!("ALTER COLUMN {} DROP NOT NULL", quote_identifier(next_attempt_at)));
    }
    if column(status).is_some_and(|column| column.default.is_none()) {
        let pending = quote_literal(&options.statuses.pending);
        changes.push(format!("ALTER COLUMN {} SET DEFAULT {pending}", quote_identifier(status)));
    }
    if column(id).is_some_and(|column| !column.not_null) {
        forbid_null_ids(plan, outbox, id);
    }
    if !changes.is_empty() {
        let sql = format!("ALTER TABLE {}\n    {}", quote_table(&outbox.table), changes.join(",\n    "));
        let mut reason = format!("alters the columns of {} for polling", outbox.table);
        let mut lock = Lock::All;
        // These two columns get another value in each row.
        if column(id).is_none() || (required.contains(&"message_id") && column("message_id").is_none()) {
            reason += ", which rewrites the table: all its readers and writers wait until that is done";
            lock = Lock::Rewrite;
        }
        plan.alter(&outbox.table, lock, &reason, sql);
    }
    if column(status).is_none() {
        plan.findings.push(all_rows_pending(outbox, options));
    }
}

fn all_rows_pending(outbox: &Outbox, options: &Options) -> Finding {
    let message = "[poll_rows_pending] the new status column makes all existing rows pending";
    let remedy = format!(
        "if some are already published, mark them before the first run: UPDATE {} SET {} = {} WHERE …",
        quote_table(&outbox.table),
        quote_identifier(&options.columns.status),
        quote_literal(&options.statuses.sent)
    );
    Finding::note(format!("outbox {}", outbox.table), message, remedy)
}

/// Makes the ID column NOT NULL, and scans the table only while writers can continue.
fn forbid_null_ids(plan: &mut Plan, outbox: &Outbox, id: &str) {
    let name = &outbox.table;
    let table = quote_table(name);
    let id = quote_identifier(id);
    // Without this test, a failed validation would leave the constraint behind, and it would reject the next insert.
    let test = format!(
        "BEGIN IF EXISTS (SELECT FROM {table} WHERE {id} IS NULL) THEN \
         RAISE not_null_violation USING MESSAGE = 'the ID column contains NULL'; END IF; END"
    );
    plan.alter(
        name,
        Lock::Maintenance,
        &format!("checks that every row has an {id}"),
        format!("DO {}", quote_literal(&test)),
    );
    let add = format!(
        "ALTER TABLE {table} DROP CONSTRAINT IF EXISTS {ID_CHECK}, \
         ADD CONSTRAINT {ID_CHECK} CHECK ({id} IS NOT NULL) NOT VALID"
    );
    plan.alter(name, Lock::All, &format!("adds the temporary constraint {ID_CHECK}"), add);
    let validate = format!("ALTER TABLE {table} VALIDATE CONSTRAINT {ID_CHECK}");
    plan.alter(name, Lock::Maintenance, "validates that constraint", validate);
    let replace =
        format!("ALTER TABLE {table} ALTER COLUMN {id} SET NOT NULL;\nALTER TABLE {table} DROP CONSTRAINT {ID_CHECK}");
    plan.alter(name, Lock::All, "replaces that constraint with NOT NULL", replace);
}

/// Reports the shapes and settings with which the relay would miss or damage rows without any error.
fn check_hazards(plan: &mut Plan, outbox: &Outbox, options: &Options, shape: &Table) {
    let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token } = &options.columns;
    let mut written = vec![status, attempt_count, next_attempt_at, last_error, sent_at, claim_token];
    written.extend(&options.due_column);
    if let Some(name) = written.iter().find(|name| outbox.router.required_columns().contains(&name.as_str())) {
        let message = format!("[config_conflict] the relay would overwrite column \"{name}\", which the router reads");
        plan.error(outbox, &message, "name another column under [poll.columns]");
    }
    let mut warn = |message: String, remedy: &str| {
        plan.findings.push(Finding::warning(format!("outbox {}", outbox.table), message, remedy));
    };
    let pending = &options.statuses.pending;
    let is_pending =
        |default: &&str| default == pending || default.starts_with(&format!("'{}'", pending.replace('\'', "''")));
    let default = shape.description.column(status).and_then(|column| column.default.as_deref());
    if let Some(default) = default.filter(|default| !is_pending(default)) {
        let message =
            format!("[poll_status_default] new rows get the status {default}, but the relay reads only {pending:?}");
        warn(message, "set pending under [poll.statuses], or change the column's default");
    }
    if let Some(child) = shape.heirs.first() {
        let message =
            format!("[outbox_inheritance_child] the relay does not read {child}, which inherits from the outbox");
        warn(message, "run another relay for that table, or use declarative partitioning");
    }
    if shape.kind == 'p' && shape.identity != std::slice::from_ref(id) {
        let message = format!("[poll_id_not_unique] nothing keeps column \"{id}\" unique across the partitions");
        warn(message, "fill it from one sequence, because the ID gives the order and selects rows in walpost dlq");
    }
}

/// Reports the status values that the column's type or its CHECK constraints reject.
async fn check_statuses(
    plan: &mut Plan,
    session: &Session,
    (outbox, options): (&Outbox, &Options),
    (shape, oid): (&Table, &str),
) -> Result<(), Error> {
    let name = &options.columns.status;
    let Some(column) = shape.columns.iter().find(|column| column.name == *name) else { return Ok(()) };
    let constraints = format!(
        "SELECT coalesce(string_agg(pg_get_expr(conbin, conrelid), ' AND '), 'true') FROM pg_constraint \
         JOIN pg_attribute ON attrelid = conrelid AND conkey = ARRAY[attnum] \
         WHERE conrelid = {oid} AND contype = 'c' AND attname::text = {}",
        quote_literal(name)
    );
    let constraints = session.text_row(&constraints).await?;
    let Statuses { pending, processing, sent, dead } = &options.statuses;
    for (key, value) in [("pending", pending), ("processing", processing), ("sent", sent), ("dead", dead)] {
        // Ordered polling compares with this value, but never writes it.
        let is_written = key != "processing" || !options.settings.is_ordered;
        let is_allowed = constraints.text(0).filter(|_| is_written).unwrap_or("true");
        let (value_sql, quoted) = (quote_literal(value), quote_identifier(name));
        let test = format!(
            "SELECT ({is_allowed}) IS NOT FALSE AND ({} OR {quoted}::text = {value_sql}) \
             FROM (SELECT {value_sql}::{} AS {quoted}) AS candidate",
            !is_written, column.type_name
        );
        match session.text_row(&test).await {
            Ok(row) if row.is_true(0) => continue,
            Err(error) if !error.sqlstate().is_some_and(|state| state.starts_with("22") || state == "23514") => {
                return Err(error);
            }
            _ => {}
        }
        let alternative = if key == "processing" { " (it may equal pending)" } else { "" };
        plan.error(
            outbox,
            &format!("[poll_status_invalid] the type or a constraint of column \"{name}\" rejects the value {value:?}"),
            &format!("set {key} under [poll.statuses] to a value that the column accepts{alternative}"),
        );
    }
    Ok(())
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
