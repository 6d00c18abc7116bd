//! Finds the outbox table among the tables of the database.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_postgres::admin::discovery::{self, Listed};
use walpost_postgres::admin::inspect::{self, OutboxSubject, Table};
use walpost_postgres::client::sql::Session;

use super::guess;
use super::library::Library;
use crate::config::table_name;
use crate::exit::CommandError;
use crate::hint;
use crate::operations::error::SetupError;
use walpost_import::tables;

/// Parts of the names of tables that have the columns of a library's outbox, but another purpose.
const NOT_OUTBOXES: [&str; 3] = ["inbox", "received", "archive"];

/// Parses the value of `--table`. A name without a schema is in the first of the URL's `schemas`.
pub(super) fn parse(name: &str, schemas: &[String]) -> Result<TableName, CommandError> {
    let parsed = table_name::parse(name)
        .map_err(|reason| CommandError::usage(Problem::new(codes::USAGE, "--table is invalid").cause(reason)))?;
    match schemas.first() {
        Some(schema) if !parsed.has_schema => Ok(TableName { schema: schema.clone(), ..parsed.name }),
        _ => Ok(parsed.name),
    }
}

pub(super) fn sql_name(name: &TableName) -> String {
    tables::sql_name([name.schema.as_str(), name.table.as_str()])
}

/// Inspects the named table, or the only one that looks like an outbox. Returns `None` if there is neither. If the
/// URL names `schemas`, the tables of all others belong to other services.
pub(super) async fn find(
    sql: &Session,
    mut name: Option<TableName>,
    schemas: &[String],
) -> Result<Option<(TableName, Table)>, SetupError> {
    if name.is_none() {
        let mut tables = discovery::tables(sql).await?;
        tables.retain(|table| schemas.is_empty() || schemas.contains(&table.name.schema));
        name = choose(&tables)?;
    }
    let Some(name) = name else { return Ok(None) };
    let subject = OutboxSubject { table: name.clone(), columns: Vec::new() };
    let inspected = inspect::inspect_table(sql, &subject).await?;
    if let Some(table) = inspected.found {
        return Ok(Some((name, table)));
    }
    let nearest = inspected.nearest.as_deref().map(hint::quoted);
    let hint = nearest.map_or("correct --table".to_owned(), |nearest| format!("did you mean {nearest}?"));
    let problem = Problem::new(codes::OUTBOX_TABLE_MISSING, format!("the table {name} does not exist"));
    Err(CommandError::usage(problem.hint(hint)).into())
}

/// Returns a table's name as the value of `--table` in a shell.
fn argument(table: &Listed) -> String {
    hint::quoted(&sql_name(&table.name))
}

fn choose(all: &[Listed]) -> Result<Option<TableName>, CommandError> {
    let is_named = |table: &Listed, part: &str| table.name.table.to_lowercase().contains(part);
    let library = |table: &Listed| {
        let has_other_purpose = NOT_OUTBOXES.iter().any(|part| is_named(table, part));
        Library::of(table.columns.iter().map(String::as_str)).filter(|_| !has_other_purpose)
    };
    let mut candidates: Vec<&Listed> = all.iter().filter(|table| is_named(table, "outbox")).collect();
    if candidates.is_empty() {
        candidates = all.iter().filter(|table| library(table).is_some()).collect();
    }
    // Libraries keep their locks and offsets in tables with similar names.
    let holds_events = |table: &&Listed| match library(table) {
        Some(library) => library.refusal.is_none(),
        None => table.columns.iter().any(|column| guess::is_payload_name(column)),
    };
    if candidates.iter().any(holds_events) {
        candidates.retain(holds_events);
    }
    match candidates.as_slice() {
        [only] => Ok(Some(only.name.clone())),
        [] => Ok(None),
        several => {
            let names: Vec<String> = several.iter().take(5).copied().map(argument).collect();
            let problem = Problem::new(codes::USAGE, "cannot choose the outbox")
                .cause("several tables look like one")
                .hint(format!("add --table with a name such as {}", names.join(" or ")));
            Err(CommandError::usage(problem))
        }
    }
}
