//! Checks that each outbox table, as the catalog describes it now, has the columns and types that its router needs.
//!
//! A mismatch would make every row fail, so the relay refuses to start, and `walpost check` reports it in advance. No
//! rows are lost while the operator fixes the configuration or the table. Rows written to the WAL before the table was
//! altered also wait, even though they may still match.
//!
//! Schema changes during streaming are not checked here. Each row is then validated against the schema that it arrives
//! with.

pub(crate) mod local_time;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::pgoutput::{Column, Relation};
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_core::table::description::{ColumnDescription, Description};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::{Publication, Table, TableColumn};
use walpost_postgres::admin::{checks, inspect};
use walpost_postgres::client::sql;

use crate::backends::factory;
use crate::config::Settings;
use crate::operations::rows::tables::is_published;

/// Returns the schema mismatches of every outbox table that exists.
///
/// # Errors
/// Fails if the catalog cannot be read.
pub(crate) async fn of_outboxes(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
) -> Result<Vec<Finding>, PostgresError> {
    let mut found = Vec::new();
    for (outbox, subject) in settings.outboxes().iter().zip(factory::subject(settings).outboxes) {
        let inspected = inspect::inspect_table(sql, &subject).await?;
        found.extend(inspected.found.iter().flat_map(|table| mismatches(outbox, table, publications)));
    }
    Ok(found)
}

/// Returns a finding if dead letters are configured to store row references and an outbox does not support them.
///
/// # Errors
/// Fails if the catalog cannot be read.
pub(crate) async fn of_references(
    sql: &sql::Session,
    settings: &Settings,
    publications: &[Publication],
) -> Result<Option<Finding>, PostgresError> {
    let outboxes = factory::subject(settings).outboxes;
    for subject in outboxes.iter().filter(|_| settings.dead_letter().keeps_references()) {
        let inspected = inspect::inspect_table(sql, subject).await?;
        if let Some(finding) = checks::unreferable(&inspected, publications) {
            return Ok(Some(finding));
        }
    }
    Ok(None)
}

/// Returns the mismatches of one outbox.
pub(crate) fn mismatches(outbox: &Outbox, table: &Table, publications: &[Publication]) -> Vec<Finding> {
    let columns = table.description.columns.iter();
    let required = outbox.router.required_columns();
    let is_in_stream = |name: &str| is_published(name, outbox, table, publications);
    let mut generated = Vec::from_iter(table.columns.iter().filter(|column| column.is_generated));
    generated.retain(|column| required.contains(&column.name.as_str()) && !is_in_stream(&column.name));
    // Those get an error of their own, and must not count as missing too.
    let published =
        columns.filter(|column| is_in_stream(&column.name) || generated.iter().any(|other| other.name == column.name));
    let relation = Relation {
        id: 0,
        namespace: &outbox.table.schema,
        name: &outbox.table.table,
        replica_identity: b'd',
        columns: published.map(|column| to_pgoutput_column(column, &table.description)).collect(),
    };
    let remedy = "add the column, change its type, or name another column in [[outbox]]";
    let subject = Subject::outbox(&outbox.table);
    let binding = outbox.router.bind(&relation, &table.description);
    let mut findings = Vec::from_iter(generated.iter().map(|column| unpublished(&subject, column)));
    for error in binding.errors() {
        let finding = Finding::of(Severity::Error, &subject, &*error.problem).also(remedy);
        let is_about_key = binding.key_error() == Some(error);
        findings.push(if is_about_key {
            finding.also("for records without a key, set has_key = false")
        } else {
            finding
        });
    }
    findings
}

fn unpublished(subject: &Subject, generated: &TableColumn) -> Finding {
    let message = format!(
        "the column \"{}\" is generated, so PostgreSQL does not publish it, and walpost does not read it",
        generated.name
    );
    let mut hint = "join its sources in a template instead; see `walpost man --read records#templates`".to_owned();
    if generated.is_publishable {
        hint += ". Or give the publication the option publish_generated_columns = stored";
    }
    Finding::error(codes::COLUMN_GENERATED, subject, message, hint)
}

/// Converts a column to the form that the router binds, with a domain resolved to its base type.
pub(crate) fn to_pgoutput_column<'a>(column: &'a ColumnDescription, description: &Description) -> Column<'a> {
    let ColumnDescription { name, type_id, type_modifier, .. } = column;
    Column { flags: 0, name, type_id: description.base_of(*type_id), type_modifier: *type_modifier }
}
