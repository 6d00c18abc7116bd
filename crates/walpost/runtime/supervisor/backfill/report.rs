//! Shows the progress of a backfill, and any reason for a stall, in the relay's status, its metrics and its log.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_postgres::snapshot::Cursors;

use crate::config::Settings;
use crate::runtime::table_session;
use crate::telemetry::health;
use crate::telemetry::measurements::BackfillProgress;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::status::SharedStatus;

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Report<'a> {
    pub(super) settings: &'a Settings,
    /// The status of the session that publishes the rows.
    pub(super) session: &'a SharedStatus,
    pub(super) table: &'a TableName,
    pub(super) cursors: &'a Cursors,
    pub(super) estimate: Option<u64>,
}

impl Report<'_> {
    pub(super) async fn run(&self, recorder: &mut Recorder) -> Infallible {
        let Self { settings, session, table, cursors, .. } = *self;
        let mut logged_at = Instant::now();
        let mut delivered = 0;
        let rows_before = cursors.advance_to(Lsn::INVALID).rows;
        loop {
            let now = session.clock().now();
            let snapshot = session.read();
            if std::mem::replace(&mut delivered, snapshot.totals.delivered) != delivered {
                recorder.status().lock().backfill_advanced_at = Some(now);
            }
            // The cursor stands still among rows with equal order_by values.
            let rows = cursors.advance_to(Lsn::INVALID).rows.max(rows_before + delivered);
            let estimate = self.estimate.map(|estimate| estimate.max(rows));
            recorder.backfill_progress(BackfillProgress { rows, estimate }, &snapshot.totals);
            let total = estimate.map(|estimate| format!(", of about {estimate}")).unwrap_or_default();
            let mut parts = vec![format!("{rows} rows of {table} are done{total}")];
            let stalls = health::stalls(&snapshot, now, table_session::limits(settings));
            parts.extend(stalls.iter().map(ToString::to_string));
            recorder.backfilling(&parts.join("; "));
            if logged_at.elapsed() >= LOG_INTERVAL {
                logged_at = Instant::now();
                tracing::info!(code = "backfill_progress", %table, rows, estimated_rows = estimate, "backfilling");
            }
            sleep(STATUS_INTERVAL).await;
        }
    }
}

/// Counts a long sort as progress. The short openings of attempts that keep failing do not count.
pub(super) async fn opening(relay: &SharedStatus) -> Infallible {
    loop {
        sleep(LOG_INTERVAL).await;
        relay.lock().backfill_advanced_at = Some(relay.clock().now());
    }
}
