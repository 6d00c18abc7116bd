//! Answers whether the relay's stored progress came from this database, and stores new progress.

use std::collections::BTreeSet;

use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::position::Checkpoint;
use walpost_core::router::Input;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::internal::horizon::{self, Horizon};
use walpost_postgres::internal::retention::{Leaf, leaves, matching_files};
use walpost_postgres::internal::{erased, origin, sequences};

use super::changes;
use crate::backends::factory;
use crate::config::Settings;
use crate::operations::coverage;

/// Returns whether the stored transaction IDs are this server's. An earlier release did not record their origin, but it
/// stored none beyond its checkpoint.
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

/// Makes the stored progress this server's, and discards what another one recorded. Call it before the checkpoint is
/// replaced.
pub(crate) async fn claim(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    checkpoint: Option<&Checkpoint>,
) -> Result<(), PostgresError> {
    if is_own(sql, settings, server, checkpoint).await? {
        erased::follow_renames(sql).await?;
    } else {
        origin::discard(sql, settings.name()).await?;
    }
    advance_sequences(sql).await?;
    origin::record(sql, settings.name(), server, "").await?;
    changes::observe(sql, settings).await
}

/// A future horizon.
pub(crate) struct Sample {
    pub(crate) point: horizon::Sample,
    /// The outbox files just before that point. A file that was gone by then has no later rows.
    files: BTreeSet<u32>,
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
    if !sample.files.is_subset(&files)
        && let Some(stored) = horizon::load(sql, settings.name(), server.system).await?
    {
        files.extend(stored.files.iter().filter(|file| sample.files.contains(file)));
    }
    let horizon = Horizon { xid: sample.point.xid, files: Vec::from_iter(files), is_released };
    horizon::store(sql, settings.name(), server, &horizon).await?;
    changes::observe(sql, settings).await
}

/// Returns the files that store outbox rows, including those of the tables that match a pattern now.
pub(crate) async fn all_files(sql: &sql::Session, settings: &Settings) -> Result<BTreeSet<u32>, PostgresError> {
    let mut files: BTreeSet<u32> = all_leaves(sql, settings).await?.iter().map(|leaf| leaf.file).collect();
    for pattern in settings.all_outboxes().iter().filter(|outbox| outbox.input() == Input::Pattern) {
        files.extend(matching_files(sql, &pattern.table).await?);
    }
    Ok(files)
}

/// Returns the tables and partitions of all outboxes.
pub(crate) async fn all_leaves(sql: &sql::Session, settings: &Settings) -> Result<Vec<Leaf>, PostgresError> {
    let mut all = Vec::new();
    for outbox in settings.outboxes().iter() {
        all.extend(leaves(sql, &outbox.table).await?);
    }
    Ok(all)
}

/// Advances the sequences that a move has left behind, as far as the role may.
pub(crate) async fn advance_sequences(sql: &sql::Session) -> Result<(), PostgresError> {
    for sequence in sequences::behind(sql).await?.iter().filter(|sequence| sequence.may_advance) {
        sql.execute_batch(&sequence.statement).await?;
    }
    Ok(())
}

/// Reports the sequences that are behind, and that a start would not advance.
pub(crate) async fn sequence_findings(sql: &sql::Session) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    for sequence in sequences::behind(sql).await?.iter().filter(|sequence| !sequence.may_advance) {
        let message = format!(
            "{} the sequence is behind its table, as after a move by logical replication, so new entries would sort \
             before older ones",
            codes::SEQUENCE_BEHIND
        );
        findings.push(Finding::error(&sequence.name, message, format!("as the owner, run: {}", sequence.statement)));
    }
    Ok(findings)
}

/// Ends the relay's periods before a command moves its checkpoint, so that no skipped row counts as published.
pub(crate) async fn end_periods(settings: &Settings) -> Result<(), PostgresError> {
    let connection = settings.source().connection();
    let sql = sql::Session::connect(connection, connection.connect_timeout()).await?;
    let server = inspect::server_state(&sql, connection).await?;
    // A checkpoint that cannot be read may be replaced too.
    let stored = factory::store(settings).peek().await.ok().and_then(|(stored, _)| stored);
    claim(&sql, settings, &server, stored.as_ref()).await?;
    coverage::end_all(&sql, settings).await
}
