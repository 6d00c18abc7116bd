//! Reports the columns and settings of an existing table that poll mode cannot work with.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::router::outbox::Outbox;

use super::super::sql::{oid_of, with_partitions};
use super::super::{Columns, Options, Statuses};
use super::Plan;
use crate::admin::inspect::Table;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::client::sql::{Session, field};

/// The SQLSTATE class of a value that its type rejects.
const DATA_EXCEPTION: &str = "22";

/// The SQLSTATE of a value that its domain rejects.
const CHECK_VIOLATION: &str = "23514";

/// Reports the shapes and settings with which the relay would miss or damage rows without any error.
pub(super) fn hazards(plan: &mut Plan, outbox: &Outbox, options: &Options, shape: &Table) {
    let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token } = &options.columns;
    let mut written = vec![status, attempt_count, next_attempt_at, last_error, sent_at, claim_token];
    written.extend(&options.due_column);
    written.extend(&options.sent_flag);
    let read = outbox.router.required_columns();
    if let Some(name) = written.iter().find(|name| read.contains(&name.as_str())) {
        let message = format!("[config_conflict] the relay would overwrite column \"{name}\", which the router reads");
        plan.error(outbox, &message, "name another column under [poll.columns]");
    }
    let mut warn = |message: String, remedy: &str| {
        plan.findings.push(Finding::warning(format!("outbox {}", outbox.table), message, remedy));
    };
    let pending = &options.statuses.pending;
    if let Some(column) = shape.description.column(status)
        && let Some(default) = &column.default
        && !is_constant(default, pending)
    {
        let message =
            format!("[poll_status_default] new rows get the status {default}, but the relay reads only {pending:?}");
        warn(message, "set pending under [poll.statuses], or change the column's default");
    }
    if let Some(child) = shape.heirs.first() {
        let message =
            format!("[outbox_inheritance_child] the relay does not read {child}, which inherits from the outbox");
        warn(message, "run another relay for that table, or use declarative partitioning");
    }
    let is_partitioned = shape.kind == 'p';
    if is_partitioned && shape.identity != std::slice::from_ref(id) {
        let message = format!("[poll_id_not_unique] nothing keeps column \"{id}\" unique across the partitions");
        warn(message, "fill it from one sequence, because the ID gives the order and selects rows in walpost dlq");
    }
}

/// Reports the ways in which published rows would count as pending, or new rows as published.
pub(super) fn sent_rows(plan: &mut Plan, outbox: &Outbox, options: &Options, shape: &Table, has_rows: bool) {
    let Columns { status, sent_at, .. } = &options.columns;
    let Some(flag) = options.sent_flag.as_ref().and_then(|name| shape.description.column(name)) else {
        if has_rows && shape.kind_of(status).is_none() && shape.kind_of(sent_at).is_some() {
            let message = format!(
                "[poll_rows_pending] a new status column would make all rows pending, including those that have a time \
                 in column \"{sent_at}\""
            );
            let remedy = format!("set status = {sent_at:?} under [poll.columns], or name a new column as sent_at");
            plan.error(outbox, &message, &remedy);
        }
        return;
    };
    let name = &flag.name;
    let is_boolean = shape.kind_of(name) == Some(Kind::Boolean);
    if !is_boolean && flag.not_null {
        let message = format!("[poll_column_type] column \"{name}\" is NOT NULL, so every row would count as sent");
        plan.error(outbox, &message, "name another column as the status under [poll.columns]");
    } else if let Some(default) =
        flag.default.as_ref().filter(|default| *default != "false" && !default.starts_with("NULL"))
    {
        let message =
            format!("[poll_status_default] new rows get {default} in column \"{name}\", and so count as sent");
        plan.error(outbox, &message, "name another column as the status under [poll.columns], or drop the default");
    }
}

/// Reports a table that cannot be changed, because it has no replica identity and a publication includes the change.
pub(super) async fn replica_identity(
    plan: &mut Plan,
    session: &Session,
    outbox: &Outbox,
    options: &Options,
) -> Result<(), Error> {
    let query = format!(
        "WITH unidentified AS MATERIALIZED (
             SELECT oid FROM pg_class AS leaf
             WHERE oid IN ({}) AND relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (
                 SELECT FROM pg_index WHERE indrelid = leaf.oid
                     AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END))
         SELECT unidentified.oid::regclass::text AS name, pubname::text AS publication
         FROM unidentified, pg_publication
         WHERE (pubupdate OR (pubdelete AND $1)) AND EXISTS (
             SELECT FROM pg_get_publication_tables(pubname::text) AS published
             WHERE published.relid = unidentified.oid
                 OR published.relid IN (SELECT ancestor.relid::oid FROM pg_partition_ancestors(unidentified.oid) AS ancestor))
         LIMIT 1",
        with_partitions(&outbox.table)
    );
    if let Some(row) = session.query(&query, &[&options.deletes]).await?.first() {
        let name: String = field(row, "name")?;
        let publication: String = field(row, "publication")?;
        let message = format!(
            "[poll_replica_identity] PostgreSQL rejects the relay's changes, because {name} has no replica identity \
             and is in the publication \"{publication}\""
        );
        plan.error(outbox, &message, &format!("add a primary key, or run: ALTER TABLE {name} REPLICA IDENTITY FULL"));
    }
    Ok(())
}

/// Returns whether an expression is this value: a bare number, or a quoted literal that may have a cast.
fn is_constant(expression: &str, value: &str) -> bool {
    let literal = format!("'{}'", value.replace('\'', "''"));
    expression == value || expression.starts_with(&literal)
}

/// Reports the status values that the column's type or its CHECK constraints reject.
pub(super) async fn statuses(
    plan: &mut Plan,
    session: &Session,
    outbox: &Outbox,
    options: &Options,
    shape: &Table,
) -> Result<(), Error> {
    let name = &options.columns.status;
    let Some(column) = shape.columns.iter().find(|column| column.name == *name) else { return Ok(()) };
    let quoted_name = quote_identifier(name);
    let constraints = check_constraints(session, outbox, name).await?;
    let Statuses { pending, processing, sent, dead } = &options.statuses;
    for (key, value) in [("pending", pending), ("processing", processing), ("sent", sent), ("dead", dead)] {
        let literal = quote_literal(value);
        // Ordered polling compares with this value but never writes it, so only the cast must succeed.
        let condition = if key == "processing" && options.settings.is_ordered {
            "true".to_owned()
        } else {
            format!("({constraints}) IS NOT FALSE AND {quoted_name}::text = {literal}")
        };
        let candidate = format!("SELECT {literal}::{} AS {quoted_name}", column.type_name);
        if is_accepted(session, &format!("SELECT {condition} FROM ({candidate}) AS candidate")).await? {
            continue;
        }
        let alternative = if key == "processing" { " (it may equal pending)" } else { "" };
        plan.error(
            outbox,
            &format!("[poll_status_invalid] the type or a constraint of column \"{name}\" rejects the value {value:?}"),
            &format!(
                "set {key} under [poll.statuses] to a value that the column accepts{alternative}, or allow \
                 {literal} in its CHECK constraint or type"
            ),
        );
    }
    Ok(())
}

/// Returns the CHECK constraints that read only this column, as one condition.
async fn check_constraints(session: &Session, outbox: &Outbox, column: &str) -> Result<String, Error> {
    let query = format!(
        "SELECT coalesce(string_agg(pg_get_expr(conbin, conrelid), ' AND '), 'true') AS condition
         FROM pg_constraint
         JOIN pg_attribute ON attrelid = conrelid AND conkey = ARRAY[attnum]
         WHERE conrelid = {} AND contype = 'c' AND attname::text = $1",
        oid_of(&outbox.table)
    );
    field(&session.query_one(&query, &[&column]).await?, "condition")
}

/// Runs a query that tests a value. A failed cast counts as false.
async fn is_accepted(session: &Session, test: &str) -> Result<bool, Error> {
    let is_rejection = |sqlstate: &str| sqlstate.starts_with(DATA_EXCEPTION) || sqlstate == CHECK_VIOLATION;
    match session.text_row(test).await {
        Ok(row) => Ok(row.is_true(0)),
        Err(error) if error.sqlstate().is_some_and(is_rejection) => Ok(false),
        Err(error) => Err(error),
    }
}
