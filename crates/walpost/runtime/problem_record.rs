//! Stores why a relay in WAL mode does not deliver, so that `walpost status` can say so from any host.
//!
//! It writes only when that changes, and in a session of its own, so no event waits for the write.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::finding::Finding;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::operations::monitoring::relay_problems::{self, Record, StoredProblem};
use crate::telemetry::health::{Limits, delivery_problems};
use crate::telemetry::status::SharedStatus;
use crate::wall_clock::wall_clock;

/// A problem is stored once two checks in a row have seen it, because most failures are brief.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs forever.
pub(crate) async fn run(settings: Settings, status: SharedStatus) {
    let mut seen = Vec::new();
    let mut stored = Record::default();
    let mut next_write_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(walsender) = status.lock().walsender.map(|walsender| walsender.pid()) else { continue };
        let before = std::mem::take(&mut seen);
        seen = current(&settings, &status, &before);
        let problems = Vec::from_iter(seen.iter().filter(|problem| before.contains(problem)).cloned());
        // The record of another walsender says nothing any more.
        let valid: &[StoredProblem] = if stored.walsender == walsender { &stored.problems } else { &[] };
        let is_settled = problems.len() == seen.len();
        if problems == valid || !is_settled || Instant::now() < next_write_at || status.lock().link.is_none() {
            continue;
        }
        let record = Record { walsender, problems };
        let write =
            async { relay_problems::store(&settings.connect(STATEMENT_TIMEOUT).await?, &settings, &record).await };
        match write.await {
            Ok(()) => stored = record,
            Err(error) => tracing::debug!(reason = chain(&error), "cannot store the relay's problems"),
        }
        next_write_at = Instant::now() + MIN_WRITE_INTERVAL;
    }
}

/// Returns the problems. Those that were known `before` keep their start and their topic, which the failures of several
/// topics would otherwise change all the time.
fn current(settings: &Settings, status: &SharedStatus, before: &[StoredProblem]) -> Vec<StoredProblem> {
    let mut findings = delivery_problems(&status.read(), status.clock().now(), Limits::of(settings));
    let explains_stall = |finding: &Finding| {
        finding.is_error() && [codes::KAFKA_BROKER_UNREACHABLE, codes::TOPIC_TOO_FEW_REPLICAS].contains(&finding.code)
    };
    let shown = status.lock().findings.all();
    findings.extend(shown.to_vec().into_iter().filter(explains_stall));
    if findings.len() > 1 {
        findings.retain(|finding| finding.code != codes::SINK_STALLED);
    }
    let mut problems = Vec::new();
    for finding in &findings {
        let code = finding.code.name().to_owned();
        let cause = finding.codes_of_cause().last().map(|cause| cause.name().to_owned());
        let same_code = before.iter().find(|known| known.code == code);
        let problem = match same_code {
            Some(known) if known.cause == cause => known.clone(),
            _ => {
                let since = same_code.map_or_else(|| wall_clock().postgres_micros(), |known| known.since);
                StoredProblem { code, cause, topic: topic_of(finding), since }
            }
        };
        problems.push(problem);
    }
    problems
}

fn topic_of(finding: &Finding) -> Option<String> {
    finding.topic.as_deref().filter(|_| finding.code == codes::ROWS_HELD).map(str::to_owned)
}
