//! Reports the events that a routine change has deferred in WAL mode.

use indicatif::HumanDuration;
use walpost_core::problem::finding::Finding;
use walpost_postgres::dlq::deferred::WaitingRows;

use super::{Checked, Context};
use crate::output::counted;
use crate::telemetry::closed_route;

/// Routes come from rows, so there can be any number. The oldest ones are named.
const MAX_ROUTES: usize = 20;

pub(super) async fn deferred_rows(context: &Context) -> Checked {
    Ok(context.waiting_rows().await?.iter().filter_map(deferred_finding).take(MAX_ROUTES).collect())
}

fn deferred_finding(waiting: &WaitingRows) -> Option<Finding> {
    let events = counted(waiting.rows, "event");
    let wait = HumanDuration(waiting.age);
    let message = match waiting.rows {
        1 => format!("{events} has waited for {wait}"),
        _ => format!("{events} are waiting, the oldest for {wait}"),
    };
    closed_route::deferred(message, waiting.reason.as_deref()?)
}
