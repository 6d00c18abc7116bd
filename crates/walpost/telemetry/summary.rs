//! Summarizes at the level `debug` what the relay has published, in at most one line a second.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use super::status::{SharedStatus, Snapshot};
use crate::output::counted;
use crate::report::repeats::first_few;

const INTERVAL: Duration = Duration::from_secs(1);

/// Compares the counters forever. SIGUSR1 can turn the level on at any time.
pub(crate) async fn log(status: SharedStatus) -> Infallible {
    let mut before = status.read();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = status.read();
        let events = now.totals.delivered.saturating_sub(before.totals.delivered);
        if events > 0 {
            tracing::debug!(
                code = "delivery_summary",
                events,
                topics = Some(topics(&before, &now)).filter(|topics| !topics.is_empty()),
                pending = now.link.as_ref().map(|stream| stream.view.pending.records),
                checkpoint = now.last.as_ref().map(|view| view.checkpointed.to_string()),
                "published {}",
                counted(events, "event")
            );
        }
        before = now;
    }
}

/// Names the topics for which events were read. Their counters are copied less often, so they can be a line late.
fn topics(before: &Snapshot, now: &Snapshot) -> String {
    let mut growth: BTreeMap<&str, u64> = BTreeMap::new();
    for flow in now.traffic.iter() {
        *growth.entry(&flow.topic).or_default() += flow.events;
    }
    for flow in before.traffic.iter() {
        if let Some(events) = growth.get_mut(&*flow.topic) {
            *events = events.saturating_sub(flow.events);
        }
    }
    growth.retain(|_, events| *events > 0);
    first_few(&Vec::from_iter(growth.into_keys().map(str::to_owned)))
}
