//! Counts the pending rows for the metrics and the guard, and finds the oldest dead letter. It has its own session,
//! because a large backlog takes long to count.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::dlq::admin::{Filter, State};
use walpost_core::poll::work_time::WorkTime;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::log_finding;
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::poll::PolledTable;

use super::database;
use crate::config::Settings;
use crate::runtime::dlq_age;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;
use crate::wall_clock::wall_clock;

const INTERVAL: Duration = Duration::from_secs(2);

/// The pause after a count is at least this many times its duration.
const PAUSE_FACTOR: u32 = 20;

/// Counts forever. Only the first failure of a series is logged.
pub(super) async fn count(settings: Settings, table: PolledTable, status: SharedStatus) {
    let subject = Subject::outbox(&table.outbox().table);
    let finding = Finding::warning(codes::POLL_COUNT_FAILED, subject, "cannot count the pending rows; retrying", "");
    let mut upkeep = Upkeep::of(&settings, &status, finding.clone());
    let mut session = None;
    let mut is_failing = false;
    let mut count_time = WorkTime::default();
    loop {
        let started_at = status.clock().now();
        let counted = async {
            let open = match session.take() {
                Some(open) => open,
                None => database::connect(&settings).await?,
            };
            let rows = table.count_new_and_retrying(&open).await?;
            let oldest = if dlq_age::has_open(&status) {
                let first_open = Filter { states: State::OPEN.to_vec(), limit: Some(1), ..Filter::default() };
                table.blocking(&open, &first_open).await?
            } else {
                Vec::new()
            };
            status.lock().oldest_dead_letter =
                oldest.first().and_then(|row| row.age).map(|age| wall_clock().before(age));
            session = Some(open);
            Ok::<_, PostgresError>(rows)
        };
        let counted = counted.await;
        upkeep.record(counted.as_ref().map(drop).map_err(Problem::from));
        let was_failing = std::mem::replace(&mut is_failing, counted.is_err());
        match counted {
            Ok((new, retrying)) => {
                let mut snapshot = status.lock();
                snapshot.pending_rows = Some((new + retrying, started_at));
                snapshot.new_rows = new;
            }
            Err(_) if was_failing => {}
            Err(error) => log_finding!(&finding.clone().because(&error)),
        }
        let work =
            if is_failing { Duration::ZERO } else { count_time.after_run(status.clock().now().since(started_at)) };
        sleep(INTERVAL.max(work * PAUSE_FACTOR)).await;
    }
}
