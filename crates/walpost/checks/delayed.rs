//! Reports the events that a routine change has deferred in WAL mode.

use indicatif::HumanDuration;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::finding::Finding;
use walpost_postgres::dlq::deferred::WaitingRows;

use super::{Checked, Context};
use crate::config::Settings;
use crate::output::counted;
use crate::telemetry::closed_route;

/// Routes come from rows, so there can be any number. The oldest ones are named.
const MAX_ROUTES: usize = 20;

pub(super) async fn deferred_rows(context: &Context) -> Checked {
    let waiting = context.waiting_rows().await?.iter();
    Ok(waiting.filter_map(|rows| deferred_finding(&context.configured, rows)).take(MAX_ROUTES).collect())
}

fn deferred_finding(settings: &Settings, waiting: &WaitingRows) -> Option<Finding> {
    let deferred = Deferred::from_stored(waiting.reason.as_deref()?)?;
    let problem = closed_route::with_command(settings, deferred.problem());
    let events = counted(waiting.rows, "event");
    let wait = HumanDuration(waiting.age);
    let message = match waiting.rows {
        1 => format!("{events} has waited for {wait}"),
        _ => format!("{events} are waiting, the oldest for {wait}"),
    };
    Some(closed_route::deferred(message, &problem))
}
