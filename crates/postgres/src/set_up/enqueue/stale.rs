//! Finds a `walpost.enqueue` that a change of its outbox has broken.
//!
//! It compares the function's `INSERT` with the catalog. Letting the server plan that statement would run code that the
//! function's owner controls.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::installed::other_target;
use crate::admin::inspect::Table;
use crate::admin::inspect::table::table_shape;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::sql::{Session, field};
use crate::objects::functions::enqueue_name;

const SOURCES: &str = "
SELECT prosrc FROM pg_proc WHERE proname = $1::text::name AND pronamespace = to_regnamespace('walpost') ORDER BY oid";

/// The text between the columns and the values of the function's `INSERT`.
const VALUES: &str = "\n    ) VALUES (\n        ";

const IF_UNUSED: &str = "if no application calls the function, drop it";

/// A column that the function fills.
#[derive(Debug, PartialEq, Eq)]
struct Stored<'a> {
    /// Its quoted name.
    column: &'a str,
    /// The expression for it.
    value: &'a str,
}

/// Returns a warning if each call of the outbox's function fails. The relay publishes nevertheless, and the application
/// may never call it.
pub async fn broken_enqueue(session: &Session, outbox: &Outbox) -> Result<Option<Finding>, Error> {
    let name = enqueue_name(outbox);
    let sources: Vec<String> = session.query_values(SOURCES, &[&name]).await?;
    let breakage = match sources.iter().find_map(|source| stored_columns(source, &outbox.table)) {
        Some(stored) => breakage(session, &outbox.table, &stored).await?,
        None if sources.iter().any(|source| source.contains(VALUES)) => {
            let has_table = other_target(session, outbox).await?.is_some();
            (!has_table).then(|| ("the function's table was renamed or dropped".to_owned(), replace_hint()))
        }
        None => None,
    };
    let Some((cause, remedy)) = breakage else { return Ok(None) };
    let message = format!("no call can insert into {}", outbox.table);
    Ok(Some(
        Finding::warning(
            codes::ENQUEUE_BROKEN,
            Subject::other(format!("walpost.{name}")),
            message,
            remedy.also(IF_UNUSED),
        )
        .cause(cause),
    ))
}

fn replace_hint() -> Hint {
    Hint::new("as the owner, run: ").walpost("init --with-enqueue")
}

/// Returns why the function's `INSERT` fails, and the remedy.
async fn breakage(session: &Session, name: &TableName, stored: &[Stored<'_>]) -> Result<Option<(String, Hint)>, Error> {
    let Some(table) = table_shape(session, name).await? else { return Ok(None) };
    let traits = column_traits(session, name).await?;
    if let Some(cause) = stored.iter().find_map(|stored| mismatch(stored, &table, &traits.strings)) {
        return Ok(Some((cause, replace_hint())));
    }
    let mut required = traits.required.iter();
    let unfilled = required.find(|name| stored.iter().all(|stored| stored.column != quote_identifier(name)));
    let cause = unfilled.map(|name| format!("the function leaves the NOT NULL column \"{name}\" empty"));
    Ok(cause.map(|cause| (cause, Hint::new("give that column a default"))))
}

/// Reads the `INSERT` that [`Insert`](super::insert::Insert) has written. Returns `None` for any other function.
fn stored_columns<'a>(source: &'a str, table: &TableName) -> Option<Vec<Stored<'a>>> {
    let (_, rest) = source.split_once(&format!("INSERT INTO {} (\n        ", quote_table(table)))?;
    let (columns, rest) = rest.split_once(VALUES)?;
    let (values, _) = rest.split_once("\n    );")?;
    let pairs = columns.split(",\n        ").zip(values.split(",\n        "));
    Some(pairs.map(|(column, value)| Stored { column, value }).collect())
}

/// What the catalog says about a table's columns, beyond their types.
struct ColumnTraits {
    /// Those that each insert must fill. A trigger may fill them instead.
    required: Vec<String>,
    /// Those of a string type, to which an `INSERT` converts any value.
    strings: Vec<String>,
}

async fn column_traits(session: &Session, table: &TableName) -> Result<ColumnTraits, Error> {
    let query = format!(
        "SELECT coalesce(array_agg(attname::text ORDER BY attnum) FILTER (
                    WHERE (attnotnull OR typnotnull) AND NOT atthasdef AND attidentity = '' AND typdefault IS NULL
                        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = attrelid AND tgtype & 7 = 7)),
                    '{{}}') AS required,
                coalesce(array_agg(attname::text) FILTER (WHERE typcategory = 'S'), '{{}}') AS strings
         FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid
         WHERE attrelid = {} AND attnum > 0",
        oid_of(table)
    );
    let row = session.query_one(&query, &[]).await?;
    Ok(ColumnTraits { required: field(&row, "required")?, strings: field(&row, "strings")? })
}

/// Says why a column no longer accepts its value.
fn mismatch(stored: &Stored<'_>, table: &Table, strings: &[String]) -> Option<String> {
    let Some(column) = table.columns.iter().find(|column| quote_identifier(&column.name) == stored.column) else {
        return Some(format!("the column {} is gone", stored.column));
    };
    if column.is_generated {
        return Some(format!("the column {} is now generated", stored.column));
    }
    if strings.contains(&column.name) {
        return None;
    }
    let kind = table.kind_of(&column.name)?;
    let fits = match stored.value.rsplit_once("::text::") {
        Some((_, type_name)) => type_name == column.type_name || is_assignable(kind_named(type_name), kind),
        None => is_assignable(Some(kind_of_value(stored.value)?), kind),
    };
    (!fits).then(|| format!("the column {} now has the type {}", stored.column, column.type_name))
}

/// Returns the type of an expression without a cast, unless someone has edited it.
fn kind_of_value(value: &str) -> Option<Kind> {
    match value {
        "aggregate_type" | "aggregate_id" | "event_type" | "correlation_id" | "causation_id" => Some(Kind::Text),
        "payload" | "headers" => Some(Kind::Jsonb),
        "coalesce(schema_version, 1)" => Some(Kind::Int4),
        "message_id" => Some(Kind::Uuid),
        "not_before" => Some(Kind::Timestamptz),
        _ if value.starts_with("not_before AT TIME ZONE ") => Some(Kind::Timestamp),
        _ if value.starts_with("convert_to(") => Some(Kind::Bytea),
        _ => None,
    }
}

/// Returns the kind of a type that has assignment casts to others.
fn kind_named(type_name: &str) -> Option<Kind> {
    match type_name {
        "json" | "jsonb" => Some(Kind::Jsonb),
        "smallint" | "integer" | "bigint" => Some(Kind::Int8),
        "uuid" => Some(Kind::Uuid),
        _ if type_name.starts_with("timestamp") => Some(Kind::Timestamptz),
        _ => None,
    }
}

/// Returns whether an `INSERT` converts a value to a column's type by itself.
fn is_assignable(value: Option<Kind>, column: Kind) -> bool {
    const NUMERIC: Kind = Kind::of(1700);
    match column {
        // This kind includes types such as `xml`, which are no strings for PostgreSQL.
        Kind::Text => false,
        Kind::Json | Kind::Jsonb => value == Some(Kind::Jsonb),
        Kind::Int2 | Kind::Int4 | Kind::Int8 | NUMERIC => value.is_some_and(Kind::is_integer),
        Kind::Timestamp | Kind::Timestamptz => matches!(value, Some(Kind::Timestamp | Kind::Timestamptz)),
        _ => value == Some(column),
    }
}
