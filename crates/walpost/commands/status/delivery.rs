//! Decides from the database whether events flow, for a `walpost status` that has no answer from the relay.

use crate::config::settings::Sink;
use std::time::Duration;

use serde::{Serialize, Serializer};
use tokio::time::{Instant, timeout};
use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::admin::repair::lock_holder;

use super::Source;
use super::problems::Problems;
use crate::checks::Context;
use crate::checks::dlq::DlqStatus;
use crate::exit::CommandError;
use crate::operations::monitoring::delivery::{Look, Unsettled, Watch, no_relay};

/// Delivery is stalled if the oldest unsettled event is older than `MAX_AGE`, and nothing advances within `WATCH_TIME`,
/// or within the time that the destination may take to answer.
pub(super) const MAX_AGE: Duration = Duration::from_secs(30);
const WATCH_TIME: Duration = Duration::from_secs(5);

/// A younger event is merely on its way, or waits for the next checkpoint.
const BACKLOG_AGE: Duration = Duration::from_secs(3);

/// The field names and the states are a stable interface.
#[derive(Debug, Serialize)]
pub(super) struct Delivery {
    pub(super) state: State,
    #[serde(serialize_with = "as_text")]
    pub(super) reason: Hint,
    /// The finding, unless another check has reported the cause.
    #[serde(skip)]
    pub(super) problem: Option<Finding>,
    /// Whether events advance, and more of them wait.
    #[serde(skip)]
    pub(super) is_backlog: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Idle,
    Flowing,
    Stalled,
    Stopped,
    Paused,
    Unknown,
}

fn as_text<S: Serializer>(reason: &Hint, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(reason)
}

impl Delivery {
    pub(super) fn paused() -> Self {
        Self::new(State::Paused, "an operator has paused the relay")
    }

    fn new(state: State, reason: impl Into<Hint>) -> Self {
        Self { state, reason: reason.into(), problem: None, is_backlog: false }
    }
}

/// Returns the state of a slot or a table that no relay reads.
pub(super) async fn without_relay(context: &Context, source: Source<'_>) -> Option<Delivery> {
    let settings = &context.configured;
    let mut reason = Hint::new(no_relay(settings));
    let problem = match source {
        Source::Slot(position, _) if position.usage.slot.as_ref().is_none_or(|slot| slot.active_pid.is_none()) => {
            let can_start = position.start.as_ref().is_none_or(|state| state.start().is_some());
            if let Ok(Some(_)) = lock_holder(context.connected()?, settings.slot()).await {
                reason = Hint::new("the stream is waiting for a running fill");
            } else if can_start
                && let Ok(Ok(Look { oldest: Some(oldest), .. })) =
                    timeout(WATCH_TIME, Watch::new(settings).look(None)).await
            {
                reason = reason.text(", and ").append(oldest.to_line());
            }
            let message = format!("no relay is reading the slot {}", settings.slot());
            let hint = Hint::new("if the relay has exited, read its log. To start it, run: ").walpost("run");
            can_start.then(|| Finding::error(codes::SLOT_INACTIVE, "", message, hint))
        }
        Source::Table(summary) if summary.instances.is_empty() => {
            let message = format!("no relay is polling {}, or none can reach its sink", settings.outbox_names());
            let hint = Hint::new("check the relay's log, or run: ").walpost("run");
            Some(Finding::error(codes::POLL_NO_INSTANCE, "", message, hint))
        }
        _ => return None,
    };
    Some(Delivery { problem, ..Delivery::new(State::Stopped, reason) })
}

/// Returns the state of a slot or a table that a relay reads. The checks have already watched a polled table.
/// `has_problem` is whether the relay has recorded one, so that even a young event may be stuck.
pub(super) async fn judge(context: &Context, source: Source<'_>, problems: &Problems, has_problem: bool) -> Delivery {
    let is_stalled = problems.has_error(codes::POLL_ROWS_STUCK) || problems.has_error(codes::POLL_ROWS_RETRYING);
    match source {
        Source::Table(_) if is_stalled => Delivery::new(State::Stalled, "some rows are not moving"),
        Source::Table(summary) if summary.pending > 0 => Delivery::new(State::Flowing, "the pending rows are moving"),
        Source::Table(_) => Delivery::new(State::Idle, "no event is waiting"),
        Source::Slot(position, dlq) => {
            let settings = &context.configured;
            let mut watch = Watch::new(settings).for_observer(context.observer().is_some());
            if let Some(checkpoint) = position.start.as_ref().and_then(|state| state.start()) {
                watch.skip_to(checkpoint);
            }
            // Following the marked entries needs more of the DLQ than an observer may see.
            let has_marks = matches!(dlq, DlqStatus::Open(tally) if tally.summary.marked > 0);
            // A settled event stays in the slot until the next checkpoint.
            let usual_age = MAX_AGE.max(2 * settings.session().feedback.checkpoint_interval);
            let max_age = if has_problem { Duration::ZERO } else { usual_age };
            // Kafka answers at once or not at all, but another destination may use all its time for each request.
            let is_slow_allowed = !has_problem && matches!(settings.sink(), Sink::Destination(_));
            let patience = if is_slow_allowed { WATCH_TIME.max(settings.sink_timeout()) } else { WATCH_TIME };
            watch_slot(watch, max_age, patience, has_marks && context.observer().is_none()).await
        }
    }
}

async fn watch_slot(mut watch: Watch, max_age: Duration, patience: Duration, has_marks: bool) -> Delivery {
    let mut deadline = None;
    loop {
        let watched = deadline.is_some_and(|deadline| Instant::now() >= deadline).then_some(patience);
        let look =
            if has_marks { watch.look_with_marks(None).await.map(|(look, _)| look) } else { watch.look(None).await };
        match look {
            Ok(look) => {
                if let Some(delivery) = conclude(look, max_age, watched) {
                    return delivery;
                }
            }
            Err(error) => return Delivery::new(State::Unknown, CommandError::from(error).to_line()),
        }
        deadline.get_or_insert_with(|| Instant::now() + patience);
        watch.pause().await;
    }
}

/// Returns `None` if a further look may show progress. The last look comes with the time that was spent watching.
fn conclude(look: Look, max_age: Duration, watched: Option<Duration>) -> Option<Delivery> {
    let Some(oldest) = look.oldest else { return Some(Delivery::new(State::Idle, "no event is waiting")) };
    let seconds = watched.unwrap_or_default().as_secs();
    let still = oldest.to_line().text(format!(", and nothing has advanced in {seconds} s"));
    Some(match oldest {
        Unsettled::Backfill if look.has_advanced => Delivery::new(State::Flowing, "a backfill is moving"),
        _ if look.has_advanced => {
            Delivery { is_backlog: true, ..Delivery::new(State::Flowing, "the backlog is moving") }
        }
        Unsettled::Event { age, .. } if age <= max_age && !max_age.is_zero() => {
            Delivery { is_backlog: age >= BACKLOG_AGE, ..Delivery::new(State::Flowing, oldest.to_string()) }
        }
        Unsettled::Deferred(deferred) if deferred.is_paused() => {
            Delivery::new(State::Flowing, "only paused topics wait")
        }
        Unsettled::Deferred(Deferred::Behind { route, is_limited: true }) => {
            Delivery::new(State::Flowing, format!("{route} is at its rate limit"))
        }
        _ if watched.is_none() => return None,
        Unsettled::Event { hides_progress: true, .. } => Delivery::new(
            State::Unknown,
            format!("{oldest}, in a large transaction whose progress this relay does not record"),
        ),
        Unsettled::Event { .. } => {
            let problem = Finding::error(codes::DELIVERY_STALLED, "", still.to_string(), "read the relay's log");
            Delivery { problem: Some(problem), ..Delivery::new(State::Stalled, oldest.to_string()) }
        }
        _ => Delivery::new(State::Unknown, still),
    })
}
