//! The log lines about one event. All carry the same fields, and none carries the payload.

use std::time::{Duration, Instant};

use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId};
use walpost_core::position::Identity;
use walpost_core::problem::Problem;
use walpost_core::problem::logged;

use super::log::Notice;
use crate::hint::command;

/// How many dead letters per connection are logged individually, and the sampling interval after that.
const DEAD_LETTER_LOG_LIMIT: u64 = 100;

/// An event's label, and the number of attempts to publish it, including the current one.
pub(crate) type Attempt = (EventLabel, u32);

/// Logs a line with the fields of an [`Attempt`], followed by its own fields and message.
macro_rules! about {
    ($level:ident, target: $target:expr, $attempt:expr, code = $code:expr, $($rest:tt)+) => {{
        let (label, attempt_count): &$crate::telemetry::event_log::Attempt = $attempt;
        tracing::$level!(
            target: $target,
            code = $code,
            message_id = label.message_id,
            aggregate_id = label.aggregate_id.as_ref().filter(|_| $crate::telemetry::log::has_event_keys()),
            correlation_id = label.correlation_id,
            event_type = label.event_type,
            attempt_count,
            instance = $crate::telemetry::log::instance(),
            $($rest)+
        );
    }};
    // Log filters may name the target, so these lines share that of the other log events.
    ($level:ident, $($rest:tt)+) => { about!($level, target: "walpost::telemetry::events", $($rest)+) };
}

pub(crate) use about;

/// Returns whether every published event is logged. That takes the level `trace`, so that SIGUSR1 is safe under load.
pub(crate) fn logs_published() -> bool {
    tracing::level_filters::LevelFilter::current() >= tracing::Level::TRACE
}

pub(crate) fn published(attempt: impl FnOnce() -> Attempt) {
    if logs_published() {
        about!(trace, &attempt(), code = "event_published", "published an event");
    }
}

pub(crate) fn retried(failure: &Failure, attempt: &Attempt) {
    about!(warn, attempt, code = "record_retried", class = ?failure.class, reason = logged::reason(failure),
        "cannot deliver a record; retrying in order");
}

/// Logs a failure that is not simply retried, because the policy for bad rows applies to it.
pub(crate) fn rejected(failure: &Failure, attempt: &Attempt) {
    about!(warn, attempt, code = "record_refused", class = ?failure.class, reason = logged::reason(failure),
        "{}", refusal(failure.class));
}

/// A closed route is no fault of the record.
fn refusal(class: Class) -> &'static str {
    if class == Class::Route { "the topic of a record is closed" } else { "the sink rejected a record" }
}

/// Returns whether a limit on those lines starts again. A reset also does that, but a sink that isolates keys has none.
pub(crate) fn begins_retry_period(began_at: &mut Option<Instant>) -> bool {
    const PERIOD: Duration = Duration::from_secs(10);
    let has_ended = began_at.is_none_or(|began_at| began_at.elapsed() >= PERIOD);
    if has_ended {
        *began_at = Some(Instant::now());
    }
    has_ended
}

/// Logs a record that the sink rejected, unless it was withdrawn, because the cause of that has its own line.
pub(crate) fn refused((topic, identity): (&str, Identity), failure: &Failure, attempt: &Attempt) {
    if failure.class != Class::Withdrawn {
        let Identity { commit_lsn, ordinal, .. } = identity;
        about!(
            warn, attempt, code = "record_refused", class = ?failure.class, topic, %commit_lsn, ordinal,
            reason = logged::reason(failure), "{}", refusal(failure.class)
        );
    }
}

/// Returns whether the `count`th dead letter of a connection gets a line.
pub(crate) fn logs_dead_letter(count: u64) -> bool {
    count <= DEAD_LETTER_LOG_LIMIT || count.is_multiple_of(DEAD_LETTER_LOG_LIMIT)
}

/// Logs a row that was moved to the DLQ. `count` is the number of such rows on this connection, and `failures` is the
/// number of this row's failed deliveries. `follows_deferred` is whether a deferred row has its key.
pub(crate) fn dead_lettered(entry: &DeadLetter, count: u64, failures: u32, follows_deferred: bool) {
    if !logs_dead_letter(count) {
        return;
    }
    let (reason, attempts) = match entry.cause.problem() {
        Some(problem) => (problem, failures.max(1)),
        None if follows_deferred => {
            (Problem::new(codes::ROW_DEFERRED, "it follows a deferred row with the same key"), failures)
        }
        None => (Problem::new(codes::DLQ_PARKED, "parked behind an earlier row with the same key"), failures),
    };
    let (code, outcome) = match &entry.cause {
        Cause::Parked if !follows_deferred => (codes::ROW_DEAD_LETTERED, "parked an event behind an earlier one"),
        Cause::Parked | Cause::Deferred(_) | Cause::Queued(_) => {
            (codes::ROW_DEFERRED, "deferred an event, which goes out once its topic opens")
        }
        Cause::Row(_) | Cause::Route(_) => (codes::ROW_DEAD_LETTERED, "an event has failed, and is in the DLQ"),
    };
    let label = EventLabel::of_dead_letter(entry);
    let notice = Notice::EventFailed { event_id: label.message_id.clone(), number: count.into() };
    let code = if code == codes::ROW_DEAD_LETTERED { notice.with_code(code) } else { code.name().into() };
    about!(warn, &(label, attempts), code = code,
        table = %entry.table,
        commit_lsn = %entry.identity.commit_lsn,
        ordinal = entry.identity.ordinal,
        id = entry.event_id.as_deref(),
        reason = logged::reason(reason),
        set_aside = count,
        "{outcome}; to inspect it, run: {}",
        command("dlq list")
    );
}

/// Logs the outcome of a marked dead letter. A replay counts as one attempt.
pub(crate) fn concluded(DeadLetterId(id): DeadLetterId, conclusion: &Conclusion, label: EventLabel) {
    match conclusion {
        Conclusion::Sent => {
            about!(info, &(label, 1), code = "dlq_entry_sent", letter = id, "published an event from the DLQ");
        }
        Conclusion::Dropped => {
            about!(info, &(label, 0), code = "dlq_entry_dropped", letter = id, "dropped a dead letter");
        }
        Conclusion::Returned(cause) => {
            about!(
                warn,
                &(label, 1),
                code = "dlq_replay_failed",
                letter = id,
                reason = cause.problem().map(logged::reason),
                "the replay of a dead letter failed"
            );
        }
    }
}
