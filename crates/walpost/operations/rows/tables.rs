//! Describes an outbox table for the code that reads its rows directly.

use walpost_core::codes::{self, Code};
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::table::description::ColumnDescription;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::identifier::{quote_identifier, quote_table};
use walpost_postgres::client::sql;
use walpost_postgres::json_fields::{ColumnPath, filter_condition};
use walpost_postgres::snapshot::{Table, TableColumn, Time};

use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;

/// The usual names of a column that holds the insert time, in order of preference, as [`find_column`] compares them.
/// Add names only at the end, so that a running relay keeps its time column.
const TIME_COLUMNS: [&str; 19] = [
    "createdat",
    "insertedat",
    "occurredat",
    "occurredon",
    "createdon",
    "creationtime",
    "created",
    "eventtime",
    "timestamp",
    "occurredonutc",
    "occurredatutc",
    "createdatutc",
    "createdonutc",
    "createddate",
    "creationdate",
    "insertedon",
    "eventtimestamp",
    "addedat",
    "added",
];

/// An outbox table that the role can read.
#[derive(Debug)]
pub(crate) struct Readable {
    /// The published columns and rows. Its time is the commit time until the caller chooses a column.
    pub(crate) table: Table,
    pub(crate) shape: inspect::Table,
    /// The indexes of the published columns that identify a row: its replica identity, or else all of them.
    pub(crate) key: Vec<usize>,
    /// Whether `key` is the replica identity.
    pub(crate) has_identity: bool,
    /// The configured time zone, if the table's time is a column without one.
    pub(crate) zone: Option<String>,
}

impl Readable {
    /// Inspects the table, or returns the reason why its rows cannot be read.
    pub(crate) async fn open(
        sql: &sql::Session,
        outbox: &Outbox,
        publications: &[Publication],
    ) -> Result<Result<Self, Finding>, PostgresError> {
        let name = &outbox.table;
        let shape = table_shape(sql, name).await?;
        let Some((access, shape)) = repair::outbox(sql, name).await?.zip(shape) else {
            return Ok(Err(missing(name)));
        };
        if let Some(finding) = access_error(sql, outbox, &access, codes::OUTBOX_SELECT_DENIED).await? {
            return Ok(Err(finding));
        }
        let table = describe(outbox, &access, &shape, publications, Time::Commit);
        let index = |name: &String| table.columns.iter().position(|column| column.name == *name);
        let key: Option<Vec<usize>> = shape.identity.iter().map(index).collect();
        let key = key.filter(|key| !key.is_empty());
        let has_identity = key.is_some();
        let key = key.unwrap_or_else(|| (0..table.columns.len()).collect());
        Ok(Ok(Self { table, shape, key, has_identity, zone: None }))
    }

    /// Returns the names of the columns that identify a row.
    pub(crate) fn key_names(&self) -> Vec<String> {
        self.key.iter().filter_map(|index| self.table.columns.get(*index)).map(|column| column.name.clone()).collect()
    }

    /// Returns the name of the time column, or the error for a command that needs one.
    pub(crate) fn require_time(&self) -> Result<&str, CommandError> {
        if let Time::Column(name) = &self.table.time {
            return Ok(name);
        }
        let what = format!("cannot determine the age of the rows of {}", self.table.name);
        let problem = Problem::new(codes::TIME_COLUMN_NEEDED, what)
            .cause("it has no column with a usual name such as created_at")
            .hint("name one with --by COLUMN or outbox.time_column");
        Err(CommandError::usage(problem))
    }
}

/// Returns the error for an outbox whose table does not exist.
pub(crate) fn missing(name: &TableName) -> Finding {
    Finding::error(
        codes::OUTBOX_TABLE_MISSING,
        Subject::outbox(name),
        "the table does not exist",
        "correct outbox.table",
    )
}

/// Returns an error unless the role can read every row. `hidden` is the code for row-level security.
pub(crate) async fn access_error(
    sql: &sql::Session,
    outbox: &Outbox,
    access: &repair::Outbox,
    hidden: Code,
) -> Result<Option<Finding>, PostgresError> {
    let name = &outbox.table;
    let is_granted = access.may_be_read && repair::may_use_schema(sql, &name.schema).await?;
    if is_granted && !access.hides_rows {
        return Ok(None);
    }
    let subject = Subject::outbox(name);
    let role_name = inspect::role(sql).await?.name;
    let role = quote_identifier(&role_name);
    if is_granted {
        let message = "row-level security may hide rows of the table from the role";
        return Ok(Some(Finding::error(
            hidden,
            subject,
            message,
            Hint::new("as a superuser, run: ").sql(format!("ALTER ROLE {role} BYPASSRLS")),
        )));
    }
    let mut remedy = Hint::grant_to(&role_name);
    // `init` grants nothing on the tables of a pattern.
    if outbox.input() == Input::Pattern {
        remedy = Hint::new("as the owner, run: ").sql(format!(
            "GRANT USAGE ON SCHEMA {} TO {role}; GRANT SELECT ON {} TO {role}",
            quote_identifier(&name.schema),
            quote_table(name)
        ));
    }
    Ok(Some(Finding::error(codes::OUTBOX_SELECT_DENIED, subject, "the role cannot read the table", remedy)))
}

/// Returns the column `by`, or the configured or usual column for the insert time.
pub(crate) fn time_column<'a>(
    settings: &'a Settings,
    outbox: &'a Outbox,
    shape: &'a inspect::Table,
    by: Option<&'a str>,
) -> Result<Option<&'a str>, Problem> {
    let is_time = |name: &&str| is_timestamp(shape, name);
    match by.or(settings.time_column(&outbox.table)) {
        Some(name) if is_time(&name) => Ok(Some(name)),
        Some(name) => {
            let what = format!("{} has no column \"{name}\" of type timestamp or timestamptz", outbox.table);
            let hint = "choose another with --by COLUMN or outbox.time_column";
            Err(Problem::new(codes::TIME_COLUMN_INVALID, what).hint(hint))
        }
        None => {
            let routed = outbox.router.mapping().timestamp_column.as_deref();
            Ok(routed.filter(is_time).or_else(|| usual_time_column(shape)))
        }
    }
}

/// Names the first of some tables and counts the others, so that a note is not repeated for each tenant.
pub(crate) fn summary(tables: &[impl std::fmt::Display]) -> Option<String> {
    Some(match tables.split_first()? {
        (only, []) => only.to_string(),
        (first, others) => format!("{first} (and {} more)", others.len()),
    })
}

/// Returns the configured time zone, if the table's time is a column without one.
pub(crate) fn zone_of(settings: &Settings, table: &Table, shape: &inspect::Table) -> Option<String> {
    let Time::Column(column) = &table.time else { return None };
    let is_local = shape.kind_of(column) == Some(Kind::Timestamp);
    settings.time_zone(&table.name).filter(|_| is_local).map(str::to_owned)
}

/// Returns the column, or the path into one, that holds an outbox's event ID.
pub(crate) fn id_path(outbox: &Outbox) -> ColumnPath {
    ColumnPath::of(&outbox.router, &outbox.router.mapping().id_column)
}

/// Returns the column, or the path into one, that holds an outbox's key, if the table has it.
pub(crate) fn key_path(outbox: &Outbox, shape: &inspect::Table) -> Option<ColumnPath> {
    let name = &outbox.router.mapping().key_column;
    shape.description.column(outbox.router.source(name).column()?).map(|_| ColumnPath::of(&outbox.router, name))
}

pub(crate) fn is_timestamp(shape: &inspect::Table, column: &str) -> bool {
    matches!(shape.kind_of(column), Some(Kind::Timestamp | Kind::Timestamptz))
}

/// Returns whether a column's default shows the order of the inserts. A lower precision gives rows the same time, and a
/// local time depends on the writer's zone.
pub(crate) fn is_insert_time(shape: &inspect::Table, name: &str) -> bool {
    let column = shape.description.column(name).filter(|column| matches!(column.type_modifier, -1 | 6));
    let default = column.and_then(|column| column.default.as_deref());
    shape.kind_of(name) == Some(Kind::Timestamptz) && default == Some("clock_timestamp()")
}

/// Returns the timestamp column that has a usual name for the insert time.
pub(crate) fn usual_time_column(shape: &inspect::Table) -> Option<&str> {
    find_column(shape, &TIME_COLUMNS, |name| is_timestamp(shape, name))
}

/// Returns a column whose default is the time of the insert, and otherwise the [usual one](usual_time_column).
pub(crate) fn insert_time_column(shape: &inspect::Table) -> Option<&str> {
    let mut names = shape.columns.iter().map(|column| column.name.as_str());
    let usual = find_column(shape, &TIME_COLUMNS, |name| is_insert_time(shape, name));
    usual.or_else(|| names.find(|name| is_insert_time(shape, name))).or_else(|| usual_time_column(shape))
}

/// Returns the accepted column whose name comes first in `names`, ignoring case and underscores.
pub(crate) fn find_column<'a>(
    shape: &'a inspect::Table,
    names: &[&str],
    accepts: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    let columns = || shape.columns.iter().filter(|column| !column.is_generated).map(|column| column.name.as_str());
    let named =
        |name: &&str| columns().find(|found| found.replace('_', "").eq_ignore_ascii_case(name) && accepts(found));
    names.iter().find_map(named)
}

/// Describes the outbox table as the replication stream would, with only its published columns and rows.
pub(crate) fn describe(
    outbox: &Outbox,
    access: &repair::Outbox,
    shape: &inspect::Table,
    publications: &[Publication],
    time: Time,
) -> Table {
    let columns = shape.description.columns.iter();
    let published = columns.filter(|column| is_published(&column.name, outbox, shape, publications));
    let column = |column: &ColumnDescription| TableColumn {
        name: column.name.clone(),
        type_id: column.type_id,
        type_modifier: column.type_modifier,
    };
    Table {
        name: outbox.table.clone(),
        id: access.id,
        is_partitioned: access.is_partitioned,
        columns: published.map(column).collect(),
        filter: row_filter(outbox, publications),
        time,
    }
}

/// Returns whether the stream includes a column. It must be in a publication's column list if there is one, and a
/// generated column needs such a list. PostgreSQL 15 and later report a list for every table, and 15 includes generated
/// columns in it.
pub(crate) fn is_published(
    column: &str,
    outbox: &Outbox,
    table: &inspect::Table,
    publications: &[Publication],
) -> bool {
    let inserts = publications.iter().filter(|publication| publication.inserts);
    let members = inserts.flat_map(|publication| &publication.tables).filter(|member| member.name == outbox.table);
    let mut lists = members.filter_map(|member| member.columns.as_ref()).peekable();
    let Some(found) = table.columns.iter().find(|found| found.name == column) else { return false };
    match lists.peek() {
        Some(_) => found.is_publishable && lists.any(|list| list.iter().any(|listed| listed == column)),
        None => !found.is_generated,
    }
}

/// Returns the condition that the relay publishes a row, unless it publishes all.
pub(crate) fn row_filter(outbox: &Outbox, publications: &[Publication]) -> Option<String> {
    match (publication_filter(outbox, publications), configured_filter(outbox)) {
        (Some(published), Some(configured)) => Some(format!("({published}) AND {configured}")),
        (published, configured) => published.or(configured),
    }
}

/// Returns the condition that a row passes the outbox's own filters, if it has any.
pub(crate) fn configured_filter(outbox: &Outbox) -> Option<String> {
    let filters = outbox.router.mapping().filters.iter();
    let conditions: Vec<String> = filters.map(|filter| filter_condition(&outbox.router, filter)).collect();
    (!conditions.is_empty()).then(|| conditions.join(" AND "))
}

/// Combines the row filters as pgoutput does: with OR, and a publication without a filter publishes every row.
pub(crate) fn publication_filter(outbox: &Outbox, publications: &[Publication]) -> Option<String> {
    let tables =
        publications.iter().filter(|publication| publication.inserts).flat_map(|publication| &publication.tables);
    let filters: Option<Vec<String>> = tables
        .filter(|table| table.name == outbox.table)
        .map(|table| table.row_filter.as_ref().map(|filter| format!("({filter})")))
        .collect();
    filters.filter(|filters| !filters.is_empty()).map(|filters| filters.join(" OR "))
}

/// Describes an outbox table. Its time is the column `by`, or the configured or usual one, if it has any.
pub(crate) async fn open(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    publications: &[Publication],
    by: Option<&str>,
) -> Result<Readable, SetupError> {
    let readable = Readable::open(sql, outbox, publications).await?;
    let mut readable = readable.map_err(|finding| CommandError::refusal(&finding))?;
    let column = time_column(settings, outbox, &readable.shape, by);
    let column = column.map_err(CommandError::usage)?;
    readable.table.time = column.map_or(Time::Commit, |name| Time::Column(name.to_owned()));
    readable.zone = zone_of(settings, &readable.table, &readable.shape);
    Ok(readable)
}
