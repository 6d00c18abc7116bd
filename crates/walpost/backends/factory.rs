//! Builds the checkpoint store and the inputs of the PostgreSQL checks from the settings.

use std::path::Path;

use walpost_core::position::{Checkpoint, Epoch, SettledRows};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::outbox::Outbox;
use walpost_core::time::Timestamp;
use walpost_core::wal::startup::{Expected, ServerState};
use walpost_postgres::admin::inspect::{OutboxSubject, RelaySubject};
use walpost_postgres::checkpoint::{FileStore, PostgresStore, SlotStore, Store};

use crate::backends::checkpoint::AnyStore;
use crate::config::settings::{self, Settings};

/// Returns the values that the startup check expects in the slot and the checkpoint.
#[must_use]
pub(crate) fn wanted(settings: &Settings) -> Expected {
    Expected {
        relay: settings.name().to_owned(),
        database: settings.connection().database().to_owned(),
        slot: settings.slot().to_string(),
        plugin: "pgoutput".to_owned(),
        is_exactly_once: matches!(settings.checkpoint().store(), settings::Store::Kafka(_)),
    }
}

/// Returns the configured checkpoint store.
#[must_use]
pub(crate) fn store(settings: &Settings) -> AnyStore {
    store_of(settings, settings.checkpoint().store())
}

/// Returns the stored checkpoint, or `None` if there is none or the store cannot be read.
pub(crate) async fn readable_checkpoint(settings: &Settings) -> Option<Checkpoint> {
    let (stored, _) = store(settings).peek().await.ok()?;
    stored
}

/// Returns a checkpoint store of the given kind for this relay.
#[must_use]
pub(crate) fn store_of(settings: &Settings, kind: &settings::Store) -> AnyStore {
    let connection = settings.connection().clone();
    AnyStore::Own(match kind {
        settings::Store::Postgres => Store::postgres(PostgresStore::new(connection, settings.name())),
        settings::Store::File(path) => Store::file(FileStore::new(path as &Path)),
        settings::Store::Slot => Store::slot(SlotStore::new(connection, settings.name(), settings.slot().clone())),
        #[cfg(feature = "kafka")]
        settings::Store::Kafka(kafka) => {
            let topic = settings.checkpoint().topic();
            return AnyStore::Kafka(walpost_kafka::CheckpointTopic::new(kafka.clone(), settings.name(), topic));
        }
        #[cfg(not(feature = "kafka"))]
        settings::Store::Kafka(never) => match *never {},
    })
}

/// Returns this relay's checkpoint at `position`. Its epoch is 0 until it is claimed.
#[must_use]
pub(crate) fn checkpoint_at(
    settings: &Settings,
    position: Lsn,
    commit_time: Option<Timestamp>,
    settled_rows: Option<SettledRows>,
    server: &ServerState,
) -> Checkpoint {
    let Expected { relay, database, slot, .. } = wanted(settings);
    Checkpoint {
        relay,
        system: server.system,
        timeline: server.timeline,
        database,
        slot,
        position,
        commit_time,
        settled_rows,
        epoch: Epoch(0),
    }
}

/// Returns the objects that the preflight checks.
#[must_use]
pub(crate) fn subject(settings: &Settings) -> RelaySubject {
    subject_of(settings, settings.outboxes().iter())
}

/// Like [`subject`], for some of the outboxes.
pub(crate) fn subject_of<'a>(settings: &Settings, outboxes: impl IntoIterator<Item = &'a Outbox>) -> RelaySubject {
    let outbox = |outbox: &Outbox| OutboxSubject {
        table: outbox.table.clone(),
        columns: outbox.router.required_columns().into_iter().map(str::to_owned).collect(),
    };
    RelaySubject {
        slot: settings.slot().clone(),
        publications: settings.source().publications().to_vec(),
        outboxes: outboxes.into_iter().map(outbox).collect(),
        with_checkpoint_table: *settings.checkpoint().store() == settings::Store::Postgres,
        with_dead_letter_table: settings.dead_letter().is_used_table(),
        with_references: settings.dead_letter().keeps_references(),
    }
}
