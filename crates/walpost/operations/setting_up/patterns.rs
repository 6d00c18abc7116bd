//! Finds the tables that match a `table_pattern`, and checks that they are published.

use std::collections::BTreeSet;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::router::Input;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::admin::publication_change::PublicationChange;
use walpost_postgres::client::sql;

use crate::config::Settings;

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Why no row of such a table counts as published.
pub(crate) const NO_PROOF: &str = "walpost keeps no proof of delivery for the tables of a table_pattern";

/// Returns the settings with an outbox for each published table that matches a pattern now.
pub(crate) async fn expand(settings: Settings) -> Result<Settings, PostgresError> {
    if !settings.reads(Input::Pattern) {
        return Ok(settings);
    }
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    expand_to(&sql, &settings, |_| true).await
}

/// Like [`expand`], for some of the tables.
pub(crate) async fn expand_to(
    sql: &sql::Session,
    settings: &Settings,
    is_wanted: impl Fn(&TableName) -> bool,
) -> Result<Settings, PostgresError> {
    let (mut published, _) = matching(sql, settings).await?;
    published.retain(is_wanted);
    Ok(settings.clone().with_matching(&published))
}

/// Returns the existing tables that match a pattern.
pub(crate) async fn matching_tables(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableName>, PostgresError> {
    if !settings.reads(Input::Pattern) {
        return Ok(Vec::new());
    }
    let mut tables = inspect::all_tables(sql).await?;
    tables.retain(|table| settings.pattern_of(table).is_some());
    Ok(tables)
}

/// Returns the matching tables that are published under their names, and the others.
async fn matching(sql: &sql::Session, settings: &Settings) -> Result<(Vec<TableName>, Vec<TableName>), PostgresError> {
    let matching = matching_tables(sql, settings).await?;
    let names: BTreeSet<&str> = matching.iter().map(|table| table.table.as_str()).collect();
    let publications =
        inspect::publications_limited_to(sql, settings.source().publications(), &Vec::from_iter(names)).await?;
    let inserts = publications.iter().filter(|publication| publication.inserts);
    let published: BTreeSet<&TableName> = inserts.flat_map(|found| &found.tables).map(|table| &table.name).collect();
    Ok(matching.into_iter().partition(|table| published.contains(table)))
}

/// Reports a pattern whose future tables no publication covers. A missing publication is reported elsewhere.
pub(crate) fn uncovered(settings: &Settings, publications: &[Publication]) -> Option<Finding> {
    let pattern = settings.all_outboxes().iter().find(|outbox| outbox.input() == Input::Pattern)?;
    let covers = |publication: &Publication| publication.all_tables && publication.inserts;
    if publications.is_empty() || publications.iter().any(covers) {
        return None;
    }
    Some(Finding::error(
        codes::PATTERN_NOT_PUBLISHED,
        Subject::outbox(&pattern.table),
        "no publication in source.publication is FOR ALL TABLES, so the first rows of a new table could be skipped",
        PublicationChange::AllTables.hint(),
    ))
}

/// Reports each matching table whose rows the stream does not carry under its name.
pub(crate) async fn unpublished(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    if !settings.reads(Input::Pattern) {
        return Ok(Vec::new());
    }
    let (_, skipped) = matching(sql, settings).await?;
    // A table that was dropped between the two queries is not a problem.
    let existing: BTreeSet<TableName> = inspect::all_tables(sql).await?.into_iter().collect();
    let finding = |table: &TableName| {
        Finding::error(
            codes::PATTERN_TABLE_SKIPPED,
            Subject::outbox(table),
            "the table matches a table_pattern, but the publication does not send its rows under its name, so walpost \
             skips them",
            "make it an ordinary, logged table that no EXCEPT clause names; for a partitioned table, set \
             publish_via_partition_root = true",
        )
    };
    Ok(skipped.iter().filter(|table| existing.contains(*table)).map(finding).collect())
}

/// Returns whether this is the warning about the cost of FOR ALL TABLES, which a pattern cannot avoid.
pub(crate) fn is_cost_warning(finding: &Finding) -> bool {
    finding.code == codes::PUBLICATION_ALL_TABLES
}
