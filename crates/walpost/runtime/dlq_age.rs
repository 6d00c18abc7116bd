//! Finds the oldest open dead letter, for its metric. The relay itself keeps only their number.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::dlq::admin::DlqAdmin;

use super::background;
use crate::backends::dlq;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;
use crate::wall_clock::wall_clock;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const PAUSE_AFTER_QUERY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_mins(2);

/// Takes the time from the relay's index of the DLQ topic. Listing the topic would read every dead letter again.
#[cfg(feature = "kafka")]
pub(crate) async fn follow_topic(topic: walpost_kafka::DlqTopic, status: SharedStatus) {
    loop {
        sleep(CHECK_INTERVAL).await;
        status.lock().oldest_dead_letter = if has_open(&status) { topic.oldest_open() } else { None };
    }
}

/// Starts the thread that queries the DLQ table, if the dead letters are there and the relay serves metrics.
pub(crate) fn start(settings: &Settings, status: &SharedStatus) -> Result<(), CommandError> {
    let is_in_table = !settings.is_polling() && matches!(settings.dead_letter().store(), DlqStoreKind::Postgres);
    if !is_in_table || settings.http().listen().is_none() {
        return Ok(());
    }
    background::start("dlq-age", settings, status, run)
}

pub(super) fn has_open(status: &SharedStatus) -> bool {
    status.lock().dlq.as_ref().is_some_and(|dlq| dlq.open > 0)
}

async fn run(settings: &Settings, status: &SharedStatus) {
    let message = "cannot read the age of the oldest row, so its metric is out of date";
    let mut upkeep = Upkeep::new(settings, status, "walpost.dead_letter", message);
    let mut ended_at_last_read = None;
    // The session stays open only while the DLQ keeps changing.
    let mut kept = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let admin = kept.take();
        if !has_open(status) {
            status.lock().oldest_dead_letter = None;
            ended_at_last_read = None;
            upkeep.record(Ok(()));
            continue;
        }
        // The oldest one changes only when this relay ends a dead letter.
        let counters = status.lock().totals.counters;
        let ended = counters.replayed + counters.given_up;
        if ended_at_last_read == Some(ended) {
            continue;
        }
        let read = match timeout(TIMEOUT, oldest(settings, admin)).await {
            Ok(read) => read.map_err(|error| CommandError::from(SetupError::from(error)).problem()),
            Err(elapsed) => Err(Problem::new(codes::DLQ_UNREADABLE, "cannot read the dead letters").cause(elapsed)),
        };
        upkeep.record(read.as_ref().map(drop).map_err(Problem::clone));
        // After a failure, the last known time stays.
        if let Ok((admin, age)) = read {
            status.lock().oldest_dead_letter = age.map(|age| wall_clock().before(age));
            ended_at_last_read = age.map(|_| ended);
            kept = Some(admin);
        }
        sleep(PAUSE_AFTER_QUERY).await;
    }
}

async fn oldest(settings: &Settings, admin: Option<DlqAdmin>) -> Result<(DlqAdmin, Option<Duration>), dlq::Error> {
    let admin = match admin {
        Some(admin) => admin,
        None => DlqAdmin::connect(settings.connection(), settings.name()).await?,
    };
    let age = admin.oldest_open().await?.and_then(|entry| entry.age);
    Ok((admin, age))
}
