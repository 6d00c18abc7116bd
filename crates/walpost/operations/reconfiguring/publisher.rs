//! Describes this relay as `walpost.publisher` records it.

use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::publisher::{Publisher, slot_source};

use super::profile::Profile;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::operations::setting_up::polled::Polled;

/// Names what holds the position. The relay's name does not, because a renamed relay continues from its slot.
pub(crate) fn source(settings: &Settings) -> String {
    match Polled::of(settings) {
        Some(polled) => polled_source(&polled.outbox.table),
        None => slot_source(settings.slot()),
    }
}

/// Returns the name under which a polled table's destination is stored.
pub(crate) fn polled_source(table: &TableName) -> String {
    format!("table {table}")
}

pub(super) fn current(settings: &Settings) -> Publisher {
    let mut profile = serde_json::json!(Profile::of(settings));
    if !settings.is_polling() {
        // Version 1 of the stored profile says that the instance defers the rows of the tables that its file lacks.
        profile["defers"] = true.into();
    }
    Publisher {
        relay: settings.name().to_owned(),
        source: source(settings),
        profile: profile.to_string(),
        dlq_topic: readable_topic(settings).filter(|_| settings.dead_letter().is_used()).map(str::to_owned),
        open_dead_letters: 0,
    }
}

/// Returns the DLQ topic that this configuration can read, even if it writes no dead letters.
pub(super) fn readable_topic(settings: &Settings) -> Option<&str> {
    let dead_letter = settings.dead_letter();
    (!settings.is_polling() && dead_letter.store() != &DlqStoreKind::Postgres).then(|| dead_letter.topic())
}

pub(in crate::operations) async fn previous(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Option<Publisher>, PostgresError> {
    let outboxes: Vec<String> = settings.outboxes().iter().map(|outbox| outbox.table.to_string()).collect();
    current(settings).previous(sql, &outboxes).await
}
