//! Finds the `timestamp` columns whose zone walpost does not know.
//!
//! A first set-up asks for the zone. A relay that has published goes on reading them as UTC, and gets a warning if they
//! probably hold local time.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_postgres::admin::inspect::{self, InspectedTable, Table};
use walpost_postgres::client::sql;
use walpost_postgres::poll::time::{default_time_zones, knows_time_zone};
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::factory;
use crate::config::{Settings, time_zone};
use crate::operations::rows::tables;
use crate::operations::setting_up::patterns;

/// Checks each outbox table that exists, including those that match a pattern.
pub(crate) async fn of_outboxes(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let settings = patterns::expand(settings.clone()).await?;
    let mut tables = Vec::new();
    for subject in factory::subject(&settings).outboxes {
        tables.push(inspect::inspect_table(sql, &subject).await?);
    }
    of_tables(sql, &settings, &tables).await
}

/// Checks the inspected table of each outbox. Of the tables that match a pattern, it reports only the first.
pub(crate) async fn of_tables(
    sql: &sql::Session,
    settings: &Settings,
    tables: &[InspectedTable],
) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    let mut checked = Vec::new();
    for (outbox, inspected) in settings.outboxes().iter().zip(tables) {
        let Some(shape) = &inspected.found else { continue };
        let name = &outbox.table;
        let pattern = settings.all_outboxes().iter().find(|other| other.matches(&name.schema, &name.table));
        let section = pattern.map_or(name, |pattern| &pattern.table);
        let case = (section, settings.time_zone(name), local_columns(settings, outbox, shape));
        if !checked.contains(&case) {
            checked.push(case);
            findings.extend(of_table(sql, settings, outbox, shape).await?);
        }
    }
    Ok(findings)
}

/// Checks that the outbox has a `time_zone` if it needs one, and that the server knows it.
pub(crate) async fn of_table(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    shape: &Table,
) -> Result<Option<Finding>, PostgresError> {
    if settings.time_zone(&outbox.table).is_some() {
        return unknown_zone(sql, settings, outbox).await;
    }
    let columns = local_columns(settings, outbox, shape);
    if columns.is_empty() {
        return Ok(None);
    }
    let Some(zone) = default_zone(settings.connection(), &outbox.table).await? else { return Ok(None) };
    let message = format!(
        "the database or a writing role has the time zone {zone}, but walpost reads {} as UTC, because the type has no \
         zone",
        columns.join(" and ")
    );
    let remedy = match time_zone::find(&zone) {
        Some(zone) => format!("set time_zone = {:?} in [[outbox]]", zone.name()),
        None => "set time_zone in [[outbox]] to that zone's IANA name".to_owned(),
    };
    let remedy = format!("{remedy}, or \"UTC\" if the application writes UTC there");
    Ok(Some(Finding::warning(codes::TIME_ZONE_UNSET, Subject::outbox(&outbox.table), message, remedy)))
}

/// Returns an error if the server's time zone database lacks the outbox's `time_zone`.
pub(crate) async fn unknown_zone(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
) -> Result<Option<Finding>, PostgresError> {
    let Some(zone) = settings.time_zone(&outbox.table) else { return Ok(None) };
    if knows_time_zone(sql, zone).await? {
        return Ok(None);
    }
    let message = format!("the server does not know the time zone {zone}");
    let remedy = "set time_zone to a name from pg_timezone_names";
    Ok(Some(Finding::error(codes::TIME_ZONE_UNKNOWN, Subject::outbox(&outbox.table), message, remedy)))
}

/// Returns the time zone in which a table's writers start their sessions, unless it is UTC.
///
/// It opens its own session, because those of WAL mode replace the default when they connect.
pub(crate) async fn default_zone(
    connection: &ConnectionSettings,
    table: &TableName,
) -> Result<Option<String>, PostgresError> {
    let sql = sql::Session::connect(&connection.clone().stateless(), STATEMENT_TIMEOUT).await?;
    Ok(default_time_zones(&sql, table).await?.into_iter().find(|zone| !time_zone::is_utc(zone)))
}

/// A client can set its own zone, as the JDBC driver does, so the server's settings prove nothing.
pub(crate) fn unset_zone(table: &TableName, columns: &[String]) -> Finding {
    let message = format!("walpost reads a time from {}, and that type has no zone", columns.join(" and "));
    let remedy = "set time_zone in [[outbox]] to the zone in which the application writes it, such as \"UTC\" or \
                  \"Europe/Berlin\"";
    Finding::error(codes::TIME_ZONE_UNSET, Subject::outbox(table), message, remedy)
}

/// Returns the quoted name of the column by which WAL mode recognizes a scheduled row, if that is a `timestamp`.
pub(crate) fn local_schedule(outbox: &Outbox, shape: &Table) -> Option<String> {
    let mapping = outbox.router.mapping();
    let name = mapping.wal_schedule_column.as_ref().filter(|name| !mapping.ignored_columns.contains(name))?;
    (shape.kind_of(name) == Some(Kind::Timestamp)).then(|| format!("\"{name}\""))
}

/// Returns the quoted names of the `timestamp` columns that walpost interprets.
pub(crate) fn local_columns(settings: &Settings, outbox: &Outbox, shape: &Table) -> Vec<String> {
    let mut names = Vec::from_iter(outbox.router.mapping().timestamp_column.as_deref());
    names.extend(tables::time_column(settings, outbox, shape, None).unwrap_or_default());
    if settings.is_polling() {
        let columns = &settings.poll().columns;
        names.extend([&columns.next_attempt_at, &columns.sent_at, &columns.status].map(String::as_str));
    }
    names.retain(|name| shape.kind_of(name) == Some(Kind::Timestamp));
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(|name| format!("\"{name}\"")).chain(local_schedule(outbox, shape)).collect()
}
