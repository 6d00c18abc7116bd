//! Finds the oldest open dead letter, for its metric. The relay itself keeps only their number.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::dlq::admin::{Filter, State};

use super::background;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::exit::CommandError;
use crate::operations::polled::Polled;
use crate::operations::setup::SetupError;
use crate::telemetry::status::SharedStatus;
use crate::wall_clock::wall_clock;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const PAUSE_AFTER_QUERY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_mins(2);

/// Takes the time from the relay's index of the DLQ topic. Listing the topic would read every dead letter again.
#[cfg(feature = "kafka")]
pub(crate) async fn follow_topic(topic: walpost_kafka::DlqTopic, status: SharedStatus) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let has_open = status.read().letters.is_some_and(|letters| letters.open > 0);
        status.measurements().oldest_dead_letter = if has_open { topic.oldest_open() } else { None };
    }
}

/// Starts the thread that queries the database, if the dead letters are there and the relay serves metrics.
pub(crate) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let is_in_database = settings.is_polling() || matches!(settings.dead_letter().store(), DlqStoreKind::Postgres);
    if !is_in_database || settings.http().listen().is_none() {
        return Ok(());
    }
    background::start("dlq-age", settings, status, run)
}

async fn run(settings: &Settings, status: &SharedStatus) {
    let mut ended_at_last_read = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let snapshot = status.read();
        if snapshot.letters.is_none_or(|letters| letters.open == 0) {
            status.measurements().oldest_dead_letter = None;
            ended_at_last_read = None;
            continue;
        }
        // In WAL mode, the oldest one changes only when this relay ends a dead letter.
        let ended = snapshot.totals.counters.replayed + snapshot.totals.counters.given_up;
        if ended_at_last_read == Some(ended) && !settings.is_polling() {
            continue;
        }
        // The relay reports a store that it cannot read, and the last known time stays until then.
        if let Ok(Ok(age)) = timeout(TIMEOUT, oldest(settings)).await {
            status.measurements().oldest_dead_letter = age.map(|age| wall_clock().before(age));
            ended_at_last_read = age.map(|_| ended);
        }
        sleep(PAUSE_AFTER_QUERY).await;
    }
}

async fn oldest(settings: &Settings) -> Result<Option<Duration>, SetupError> {
    let filter = Filter { states: State::OPEN.to_vec(), limit: Some(1), ..Filter::default() };
    if let Some(polled) = Polled::of(settings) {
        let sql = polled.settings.connect(TIMEOUT).await?;
        let rows = polled.open(&sql, None).await?.blocking(&sql, &filter).await?;
        return Ok(rows.first().and_then(|row| row.age));
    }
    Ok(AnyDlqAdmin::open(settings).await?.list(&filter, -1).await?.first().map(|entry| entry.age))
}
