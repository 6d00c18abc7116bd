//! The errors that explain why a full DLQ holds delivery.

use crate::diagnostics::failure::{Class, Failure};
use crate::problem::hint::command;

pub(super) fn flood_limit_error(roots: u64, uncommitted_writes: u64, limit: u64, reason: &str) -> Failure {
    Failure::new(
        Class::Row,
        format!(
            "[dlq_flood_limit] delivery is held at a row that cannot be published: dead_letter.flood_limit is {limit} \
             and the number of failed dead letters has reached {roots}; list them with {} and replay or drop them, or \
             raise dead_letter.flood_limit{} (the row's error: {reason})",
            command("dlq list"),
            uncommitted_hint(uncommitted_writes)
        ),
    )
}

pub(super) fn parked_limit_error(bytes: u64, uncommitted_writes: u64, limit: u64) -> Failure {
    Failure::new(
        Class::Row,
        format!(
            "[dlq_parked_limit] delivery is held at a row that must go to the DLQ: dead_letter.parked_bytes is \
             {limit} and parked or deferred rows already use {bytes} bytes; list them with {}, and open their topics, \
             replay or drop the failed events before them, or raise dead_letter.parked_bytes{}",
            command("dlq list"),
            uncommitted_hint(uncommitted_writes)
        ),
    )
}

pub(super) fn key_limit_error(keys: usize, reason: &str) -> Failure {
    let message = format!("[dlq_parked_limit] delivery is held, because {keys} keys are already in the DLQ: {reason}");
    Failure::new(Class::Row, message)
}

/// Extends the hint when uncommitted dead letters count toward a limit. If one transaction exceeds the limit by itself,
/// only a higher limit helps.
fn uncommitted_hint(uncommitted_writes: u64) -> String {
    match uncommitted_writes {
        0 => String::new(),
        count => format!(
            ", which is the only option for dead letters in the same transaction ({count} so far) because they are \
             not listed until it is published"
        ),
    }
}
