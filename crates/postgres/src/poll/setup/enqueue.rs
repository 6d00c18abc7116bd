//! Adapts the function `walpost.enqueue` to an outbox table.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::router::outbox::Outbox;

use super::{Step, Target, in_own_schema};
use crate::admin::inspect::Table;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;

const FUNCTION: &str = include_str!("../../../../../migrations/0011_enqueue.sql");

/// The lines between which the function inserts its row.
const INSERT: [&str; 2] = ["    -- The insert:\n", "    RETURN message_id;\n"];

/// The arguments that every call passes or that the function needs to store.
const REQUIRED: [&str; 5] = ["aggregate_type", "aggregate_id", "event_type", "payload", "message_id"];

/// Returns the step that creates `walpost.enqueue` for a table, or the reason why the table cannot have it.
///
/// `table` is the existing table. Without one, `new_columns` names the columns that it will get. `schedule` names the
/// column for `not_before`.
///
/// # Errors
/// The catalog cannot be read.
pub async fn enqueue_step(
    session: &Session,
    outbox: &Outbox,
    (table, new_columns): (Option<&Table>, &[&str]),
    schedule: &str,
) -> Result<Result<Step, Finding>, Error> {
    let options = outbox.router.options();
    let zone = outbox.router.extensions().time_zone.as_ref().map_or("UTC", |zone| zone.name());
    let has = |name: &str| new_columns.contains(&name) || table.is_some_and(|table| table.kind_of(name).is_some());
    let event_type = if has("event_type") { "event_type" } else { &options.table_field_event_type };
    let arguments = [
        ("aggregate_type", options.route_by_field.as_str()),
        ("aggregate_id", &options.table_field_event_key),
        ("event_type", event_type),
        ("payload", &options.table_field_event_payload),
        ("headers", outbox.router.extensions().headers_column.as_deref().unwrap_or_default()),
        ("schema_version", "schema_version"),
        ("correlation_id", "correlation_id"),
        ("causation_id", "causation_id"),
        ("message_id", &options.table_field_event_id),
        ("not_before", schedule),
    ];
    let (mut checks, mut columns, mut values) = (String::new(), Vec::new(), Vec::new());
    for (argument, column) in arguments {
        let is_numbered =
            argument == "message_id" && table.and_then(|table| table.kind_of(column)).is_some_and(Kind::is_integer);
        if has(column) && !is_numbered && !columns.contains(&quote_identifier(column)) {
            columns.push(quote_identifier(column));
            values.push(value(argument, column, table, zone));
        } else if REQUIRED.contains(&argument) {
            let message = format!(
                "[enqueue_unsupported] walpost.enqueue needs a column of its own for {argument}, but \"{column}\" is \
                 missing or unsuitable"
            );
            let remedy = "name the column under [outbox.router], or insert into the table directly";
            return Ok(Err(Finding::error(format!("outbox {}", outbox.table), message, remedy)));
        } else {
            checks.push_str(&format!(
                "    IF {argument} IS NOT NULL THEN\n        RAISE feature_not_supported USING MESSAGE = \
                 'walpost.enqueue: the outbox table has no column for {argument}';\n    END IF;\n"
            ));
        }
    }
    let (name, columns, values) = (quote_table(&outbox.table), columns.join(",\n        "), values.join(",\n        "));
    let insert =
        format!("{checks}    INSERT INTO {name} (\n        {columns}\n    ) VALUES (\n        {values}\n    );\n");
    if insert.contains("$enqueue$") {
        let message = "[enqueue_unsupported] the name of the table or of a column contains $enqueue$";
        return Ok(Err(Finding::error(format!("outbox {}", outbox.table), message, "insert into the table directly")));
    }
    let function = in_own_schema(session, FUNCTION).await?;
    let (start, rest) = function.split_once(INSERT[0]).unwrap_or_default();
    let end = rest.find(INSERT[1]).map_or("", |at| &rest[at..]);
    let reason = match has_enqueue(session).await? {
        true => format!("replaces the function walpost.enqueue, so that all its callers insert into {}", outbox.table),
        false => format!("creates the function walpost.enqueue, which inserts into {}", outbox.table),
    };
    Ok(Ok(Step { target: Target::Optional, reason, sql: format!("{start}{insert}{end}"), lock: None }))
}

/// Returns the expression that converts an argument to the type of its column.
fn value(argument: &str, column: &str, table: Option<&Table>, zone: &str) -> String {
    let value = if argument == "schema_version" { "coalesce(schema_version, 1)" } else { argument };
    let Some(table) = table else { return value.to_owned() };
    match (table.kind_of(column), table.columns.iter().find(|found| found.name == column)) {
        (Some(Kind::Bytea), _) => format!("convert_to({value}::text, 'UTF8')"),
        (Some(Kind::Timestamp), _) => format!("{value} AT TIME ZONE {}", quote_literal(zone)),
        // An explicit cast to varchar(n) would truncate a long value silently.
        (Some(Kind::Text), _) | (_, None) => value.to_owned(),
        (_, Some(found)) => format!("{value}::text::{}", found.type_name),
    }
}

/// Returns whether `walpost.enqueue` exists. It may belong to another outbox table.
///
/// # Errors
/// The catalog cannot be read.
pub async fn has_enqueue(session: &Session) -> Result<bool, Error> {
    let exists = "SELECT EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace \
                  WHERE nspname = 'walpost' AND proname = 'enqueue')";
    Ok(session.text_row(exists).await?.is_true(0))
}
