//! Reads the oldest failed rows for the status page, from the DLQ's store or from a polled outbox.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::dlq::admin::{CauseKind, Filter, Listed, State};
use walpost_core::problem::Problem;
use walpost_core::rows::Reason;

use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::config::settings::DlqStoreKind;
use crate::operations::error::SetupError;
use crate::operations::setting_up::polled::Polled;
use crate::telemetry::page::dead_letters::ListingCache;
use crate::telemetry::page::report::{FailedRow, Listing, shortened};

const MAX_ROWS: u32 = 20;

/// The timeout for one listing. It exceeds the time that the Kafka store waits for open transactions.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a cache that reads the configured store on demand.
pub(crate) fn cache(settings: &Settings) -> ListingCache {
    // Listing a topic means reading all of it, so it happens less often.
    let is_topic = matches!(settings.dead_letter().store(), DlqStoreKind::Kafka(_));
    let settings = settings.clone();
    ListingCache::new(Duration::from_secs(if is_topic { 60 } else { 10 }), move || {
        load(&settings)
            .unwrap_or_else(|problem| Listing { rows: Vec::new(), error: Some(shortened(&problem.to_string())) })
    })
}

fn load(settings: &Settings) -> Result<Listing, Problem> {
    let unreadable = || Problem::new(codes::DLQ_UNREADABLE, "cannot read the dead letters");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| unreadable().cause(error))?;
    let outcome = runtime.block_on(async { tokio::time::timeout(TIMEOUT, query(settings)).await });
    runtime.shutdown_timeout(Duration::from_secs(2));
    match outcome {
        Ok(listing) => listing.map_err(|error| unreadable().because(error)),
        Err(_) => Err(unreadable().cause(format!("no response in {} s", TIMEOUT.as_secs()))),
    }
}

async fn query(settings: &Settings) -> Result<Listing, SetupError> {
    let filter = Filter {
        causes: vec![CauseKind::Row, CauseKind::Route],
        states: State::OPEN.to_vec(),
        limit: Some(MAX_ROWS),
        ..Filter::default()
    };
    if let Some(polled) = Polled::of(settings) {
        let sql = polled.settings.connect(TIMEOUT).await?;
        let rows = polled.open(&sql, None).await?.blocking(&sql, &filter).await?;
        return Ok(Listing { rows: rows.into_iter().map(failed_row).collect(), error: None });
    }
    let admin = AnyDlqAdmin::open(settings).await.map_err(SetupError::Dlq)?;
    let mut rows = admin.list(&filter, -1).await.map_err(SetupError::Dlq)?;
    // Many deferred rows must not hide a failed one.
    if rows.iter().any(|entry| entry.row_reason() == Reason::Deferred) {
        let after = rows.last().map_or(-1, |entry| entry.id);
        let rejected = Filter { causes: vec![CauseKind::Row], ..filter };
        rows.extend(admin.list(&rejected, after).await.map_err(SetupError::Dlq)?);
    }
    let error = admin.warnings().first().map(|warning| shortened(&warning.to_string()));
    Ok(Listing { rows: rows.into_iter().map(failed_row).collect(), error })
}

fn failed_row<S>(entry: Listed<S>) -> FailedRow {
    FailedRow {
        id: entry.id,
        state: entry.state_word().to_owned(),
        state_name: entry.name().to_string(),
        leaves_by_itself: matches!(entry.row_reason(), Reason::Deferred | Reason::Retrying),
        age_seconds: entry.age.map(|age| age.as_secs()),
        destination: entry.topic.or(entry.route).as_deref().map(shortened),
        key: entry.key.as_deref().map(shortened),
        reason: entry.reason.as_deref().map(shortened),
    }
}
