//! The errors that explain why a full DLQ holds delivery.

use crate::codes;
use crate::diagnostics::failure::{Class, Failure};
use crate::problem::Problem;
use crate::problem::hint::Hint;

pub(super) fn flood_limit_error(roots: u64, uncommitted_writes: u64, limit: u64, error: &Problem) -> Failure {
    let what = format!(
        "dead_letter.flood_limit is {limit} and the number of failed dead letters has reached {roots}, \
                        so delivery is held at a row that cannot be published"
    );
    let hint = Hint::new("list them with ").walpost("dlq list").text(format!(
        " and replay or drop them, or raise dead_letter.flood_limit{}",
        uncommitted_hint(uncommitted_writes)
    ));
    Failure::new(Class::Row, Problem::new(codes::DLQ_FLOOD_LIMIT, what).because(error).hint(hint))
}

pub(super) fn parked_limit_error(bytes: u64, uncommitted_writes: u64, limit: u64) -> Failure {
    Failure::new(
        Class::Row,
        Problem::new(codes::DLQ_PARKED_LIMIT, "delivery is held at a row that must go to the DLQ")
            .cause(format!("dead_letter.parked_bytes is {limit} and parked or deferred rows already use {bytes} bytes"))
            .hint(Hint::new("list them with ").walpost("dlq list").text(format!(
                ", and open their topics, replay or drop the failed events before them, or raise \
                 dead_letter.parked_bytes{}",
                uncommitted_hint(uncommitted_writes)
            ))),
    )
}

pub(super) fn queue_limit_error(bytes: u64) -> Failure {
    let cause = format!("the events that wait for their topics already take {} MiB, which is the limit", bytes >> 20);
    let hint = Hint::new(
        "resume or open those topics, drop their events, or set dead_letter.parked_bytes above that; to see them, run: ",
    );
    let problem = Problem::new(codes::DLQ_PARKED_LIMIT, "delivery is held at a row that must wait for its topic");
    Failure::new(Class::Row, problem.cause(cause).hint(hint.walpost("status")))
}

pub(super) fn key_limit_error(keys: usize, deferred: Problem) -> Failure {
    let what = format!("delivery is held, because {keys} keys are already in the DLQ");
    Failure::new(Class::Row, Problem::new(codes::DLQ_PARKED_LIMIT, what).because(deferred))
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
