//! Answers whether the relay's stored progress came from this database, and stores new progress.

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::continuity::Leaf;
use walpost_core::position::Checkpoint;
use walpost_core::router::Input;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::horizon::{self, Horizon};
use walpost_postgres::own_records::observation::Observation;
use walpost_postgres::own_records::{origin, publisher};
use walpost_postgres::retention::leaves::{leaves_of_each, matching_files};

use super::{changes, tables};
use crate::config::Settings;

/// The files of the horizon.
const FILES: Observation<Files> = Observation::new("files_1");

/// The table or partition of each file.
type Files = BTreeMap<u32, String>;

/// Returns whether the stored transaction IDs are this server's. Without a record of their origin, the checkpoint decides,
/// because a relay stores no ID beyond it.
pub(crate) async fn is_own(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    checkpoint: Option<&Checkpoint>,
) -> Result<bool, PostgresError> {
    let recorded = origin::is_in_history(sql, settings.name(), server).await?;
    Ok(recorded.unwrap_or_else(|| checkpoint.is_some_and(|checkpoint| server.has_checkpoint(checkpoint))))
}

/// Returns the relay's horizon, if it counts on this server.
pub(crate) async fn horizon(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    checkpoint: Option<&Checkpoint>,
) -> Result<Option<Horizon>, PostgresError> {
    if !is_own(sql, settings, server, checkpoint).await? {
        return Ok(None);
    }
    horizon::load(sql, settings.name(), server.system).await
}

/// A future horizon.
pub(crate) struct Sample {
    pub(crate) point: horizon::Sample,
    /// The outbox files just before that point. A file that was gone by then has no later rows.
    files: Files,
}

impl Sample {
    /// Returns the number of tables and partitions.
    pub(crate) fn tables(&self) -> usize {
        self.files.len()
    }
}

/// Takes a sample, which may be stored once the relay has settled all events before its position.
pub(crate) async fn sample(sql: &sql::Session, settings: &Settings) -> Result<Sample, PostgresError> {
    let files = all_files(sql, settings).await?;
    let point = horizon::sample(sql).await?;
    Ok(Sample { point, files })
}

/// Stores the horizon: the transaction before which the relay has settled all events.
pub(crate) async fn store_horizon(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    sample: &Sample,
    is_released: bool,
) -> Result<(), PostgresError> {
    let mut files = all_files(sql, settings).await?;
    // A file that has vanished since the sample may have held unsettled rows, so it stays in the horizon. A prune has
    // removed its files from the stored horizon, and they must not return.
    if sample.files.keys().any(|file| !files.contains_key(file))
        && let Some(stored) = horizon::load(sql, settings.name(), server.system).await?
    {
        files.extend(sample.files.clone().into_iter().filter(|(file, _)| stored.files.contains(file)));
    }
    let horizon = Horizon { xid: sample.point.xid, files: files.keys().copied().collect(), is_released };
    horizon::store(sql, settings.name(), server, &horizon).await?;
    FILES.store(sql, &publisher::slot_source(settings.slot()), &files).await?;
    changes::observe(sql, settings).await
}

/// Names the tables and partitions that have lost their storage since the horizon, if any have.
pub(crate) async fn removed_tables(
    sql: &sql::Session,
    configured: &Settings,
    expanded: &Settings,
    horizon: &Horizon,
) -> Result<Option<String>, PostgresError> {
    let source = publisher::slot_source(configured.slot());
    let mut names: Files = FILES.load(sql, &source).await?.unwrap_or_default();
    let files = all_files(sql, configured).await?;
    let mut removed = BTreeSet::new();
    for file in horizon.files.iter().filter(|file| !files.contains_key(file)) {
        removed.insert(names.remove(file).unwrap_or_else(|| format!("the table with relfilenode {file}")));
    }
    // The horizon has no files of later tenants and partitions.
    for leaf in all_leaves(sql, expanded).await?.iter().filter(|leaf| leaf.refiled_xid >= Some(horizon.xid)) {
        removed.insert(leaf.name.to_string());
    }
    Ok(tables::summary(&Vec::from_iter(removed)))
}

/// Returns the files that store outbox rows, including those of the tables that match a pattern now.
async fn all_files(sql: &sql::Session, settings: &Settings) -> Result<Files, PostgresError> {
    let mut files: Files =
        all_leaves(sql, settings).await?.iter().map(|leaf| (leaf.file, leaf.name.to_string())).collect();
    for pattern in settings.all_outboxes().iter().filter(|outbox| outbox.input() == Input::Pattern) {
        files.extend(matching_files(sql, &pattern.table).await?);
    }
    Ok(files)
}

/// Returns the tables and partitions of all outboxes.
async fn all_leaves(sql: &sql::Session, settings: &Settings) -> Result<Vec<Leaf>, PostgresError> {
    let tables: Vec<_> = settings.outboxes().iter().map(|outbox| &outbox.table).collect();
    Ok(leaves_of_each(sql, &tables).await?.concat())
}
