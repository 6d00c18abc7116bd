//! The log events of a running relay. Each is one line, and none contains a payload or a secret.

use std::sync::Once;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::diagnostics::failure::Failure;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding, raise};
use walpost_core::problem::logged;
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::InvalidOperation;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{End, Notice, Session};
use walpost_core::wal::startup::StartState;
use walpost_postgres::admin::inspect::LateMember;
use walpost_postgres::own_records::publisher::Predecessor;

use super::log;

/// Logs a warning about something that has passed.
pub(crate) fn warning(warning: &Problem) {
    tracing::warn!(code = logged::code(warning), "{}", warning.without_code());
}

/// Logs the result of a startup check that allows the relay to start.
pub(crate) fn start(state: &StartState) {
    match (state.problem(), state) {
        (Some(problem), _) => warning(&problem),
        (None, StartState::Resume { start }) => tracing::debug!("resuming at {start}"),
        (None, _) => {}
    }
}

/// Warns that the server failed while it decoded the WAL between the slot's position and the checkpoint. This happens,
/// for example, if the publication was created within that range.
pub(crate) fn not_retraced(slot: &str, position: Lsn) {
    tracing::warn!(
        code = "checkpoint_not_reached",
        "the stream ended before it reached the checkpoint; unless the server was restored from an older backup, all \
         earlier rows are already published, and you can skip them with: \
         SELECT pg_replication_slot_advance('{slot}', '{position}')"
    );
}

/// Reports that an outbox has left its publication for a while. A recorded gap has a finding of its own, which lasts
/// until the rows are sent.
pub(crate) fn publication_interrupted(table: &TableName, is_gap_recorded: bool) {
    let subject = Subject::outbox(table);
    let cause = "the table was removed from its publication and added back, or either was recreated";
    let hint = fill_hint("unless that happened in one transaction, ");
    let finding =
        Finding::error(codes::PUBLICATION_INTERRUPTED, subject, "rows may have been skipped", hint).cause(cause);
    if is_gap_recorded {
        log_finding!(&finding.hint(recorded_gap_hint()), %table);
    } else {
        raise!(finding, Lifetime::HOUR, %table);
    }
}

/// Only the report of a recorded gap knows which commands fit the table, the slot and the destination.
pub(crate) fn recorded_gap_hint() -> Hint {
    Hint::new("for the commands that close the gap, run: ").walpost("status")
}

fn fill_hint(condition: &str) -> Hint {
    let steps = "stop the relay and publish the rows from the table, with a TIME before the change: ";
    Hint::new(format!("{condition}{steps}")).walpost("repair --fill --since TIME")
}

/// Warns about each outbox that may not have been published throughout the WAL that the slot retains. An
/// outbox with a recorded gap is only logged, because that record lasts until it is resolved.
pub(crate) fn late_members(late: &[LateMember], outboxes: &[Outbox], recorded_gaps: &[TableName]) {
    for LateMember { table, is_added } in late {
        if !outboxes.iter().any(|outbox| outbox.table == *table) {
            continue;
        }
        let subject = Subject::outbox(table);
        let finding = if *is_added {
            let message = "it was added to its publication after the start of the slot's WAL, so the rows from before \
                           that are not in the stream";
            let hint = fill_hint("if it had been published earlier, ");
            Finding::warning(codes::OUTBOX_ADDED_AFTER_SLOT, subject, message, hint)
        } else {
            let message =
                "its publication was altered after the start of the slot's WAL, so rows may have been skipped";
            let hint = fill_hint("if it excluded the outbox's inserts for a while, ");
            Finding::warning(codes::PUBLICATION_ALTERED_AFTER_SLOT, subject, message, hint)
        };
        if recorded_gaps.contains(table) {
            log_finding!(&finding.hint(recorded_gap_hint()), %table);
        } else {
            raise!(finding, Lifetime::HOUR, %table);
        }
    }
}

/// Logs the first delivery of this process and how long after startup it came.
pub(crate) fn delivered(now: Moment) {
    static LOGGED: Once = Once::new();
    LOGGED.call_once(|| {
        destination_checked(true);
        let since_start_ms = u64::try_from(now.elapsed().as_millis()).unwrap_or(u64::MAX);
        tracing::info!(code = "first_record_delivered", since_start_ms, "published the first event");
    });
}

/// Logs the result of this process's first login to the destination.
pub(crate) fn destination_checked(is_usable: bool) {
    static LOGGED: Once = Once::new();
    let result = if is_usable { "the destination is reachable" } else { "the destination cannot be used yet" };
    let code = log::Notice::DestinationChecked { is_usable }.with_code(codes::DESTINATION_CHECKED);
    LOGGED.call_once(|| tracing::info!(code, usable = is_usable, "{result}"));
}

/// Logs the summary of a session that has ended.
pub(crate) fn ended(session: &Session, end: &End) {
    let counters = session.counters();
    tracing::info!(code = "stream_summary",
        position = %end.position,
        confirmed = %session.confirmed(),
        transactions = counters.transactions,
        events = counters.events,
        other_inserts = counters.other_inserts,
        skipped_rows = counters.skipped_rows,
        set_aside = counters.failed,
        parked = counters.parked,
        replayed = counters.replayed,
        unsettled = end.unsettled,
        "the session ended"
    );
}

/// Logs that a stopping relay leaves dead letters, which its slot or its successor does not send again. It is no
/// warning, because every deployment would repeat it.
pub(crate) fn open_dead_letters(count: u64) {
    if count > 0 {
        let what = "stopping with open rows in the DLQ, which stay for the next instance of this relay. Another relay \
                    cannot publish them";
        let note = Problem::new(codes::STOPPED_WITH_DEAD_LETTERS, what)
            .hint(Hint::new("to list them, run: ").walpost("dlq list"));
        tracing::info!(code = logged::code(&note), open = count, "{}", note.without_code());
    }
}

/// Logs that the deferred or retrying rows of a finding wait no longer. A long queue may still be going out.
pub(crate) fn wait_ended(finding: &Finding) {
    let message = match finding.code {
        codes::ROWS_DEFERRED => "its deferred events are being sent, or have left",
        _ => "no event is retrying any more",
    };
    tracing::info!(code = "wait_ended", subject = finding.subject.to_string(), "{message}");
}

/// Logs that the previous instance left its marker. `since` is the commit time at the checkpoint.
pub(crate) fn unclean_stop(previous: &Predecessor, since: Option<Timestamp>) {
    let Predecessor { name: previous, has_server_restarted } = previous;
    let since = since.map(Timestamp::to_rfc3339);
    let events = match &since {
        Some(time) => format!("the events that were committed since {time}"),
        None => "its last events".to_owned(),
    };
    if *has_server_restarted {
        return tracing::info!(
            code = "stop_unrecorded",
            previous,
            since,
            "PostgreSQL has restarted, so the previous instance could not record how it stopped. If it was killed, \
             {events} may be published twice"
        );
    }
    tracing::info!(
        code = "unclean_stop",
        previous,
        since,
        "the previous instance did not stop cleanly, so {events} may be published twice"
    );
}

/// Logs a failure that concerns no single event, such as that of a Kafka transaction.
pub(crate) fn undelivered(failure: &Failure) {
    tracing::warn!(
        code = "record_retried",
        class = ?failure.class,
        reason = logged::reason(failure),
        "cannot deliver a record; retrying in order"
    );
}

/// Logs the number of failed deliveries that were not logged individually.
pub(crate) fn more_undelivered(records: u64) {
    tracing::warn!(code = "records_retried", records, "more records failed delivery; retrying in order");
}

/// Logs a failed sink reset.
pub(crate) fn reset_failed(failure: &Failure) {
    tracing::warn!(code = "sink_reset_failed", reason = logged::reason(failure), "cannot reset the sink; retrying");
}

/// Logs that replay and drop requests cannot be read. Publishing continues.
pub(crate) fn marks_unread(reason: &Problem) {
    tracing::warn!(
        code = "dlq_requests_unreadable",
        reason = logged::reason(reason),
        "cannot read DLQ replay and drop requests; retrying"
    );
}

/// Logs that replay and drop requests can be read again.
pub(crate) fn marks_read_again() {
    tracing::info!(code = "dlq_requests_readable", "DLQ replay and drop requests are readable again");
}

/// Logs that the DLQ writer's task has exited.
pub(crate) fn dlq_gone() {
    tracing::error!(code = "dlq_writer_exited", "the DLQ writer exited; reconnecting");
}

/// Logs a failed DLQ store operation.
pub(crate) fn dlq_failed(reason: &Problem) {
    tracing::warn!(
        code = "dlq_store_failed",
        reason = logged::reason(reason),
        "a DLQ operation failed; its rows stay pending; retrying"
    );
}

/// Logs the catalog's description of an outbox. A dropped table has no columns.
pub(crate) fn described(table: &TableName, description: &Description) {
    tracing::debug!(
        code = "outbox_described",
        %table,
        columns = description.columns.len(),
        types = description.types.len(),
        "read the outbox's description from the catalog"
    );
}

/// Logs a failed catalog query for an outbox.
pub(crate) fn undescribed(table: &TableName, reason: Problem, tries: u32, wait: Duration) {
    let wait_ms = wait.as_millis();
    tracing::warn!(
        code = "outbox_describe_failed",
        %table,
        reason = logged::reason(reason),
        tries,
        wait_ms,
        "cannot read the outbox's description from the catalog; retrying with the stream paused"
    );
}

/// Logs a notice from the session.
pub(crate) fn notice(notice: &Notice) {
    match notice {
        Notice::Updated(table, operation) => {
            let finding = Finding::warning(
                codes::OUTBOX_UPDATED,
                Subject::outbox(table),
                "outbox rows were updated; updates are not published",
                "insert each row with its final values",
            );
            // Debezium's setting chooses only the level of the log event.
            let severity = if *operation == InvalidOperation::Error { Severity::Error } else { Severity::Warning };
            log_finding!(&Finding::of(severity, "", &finding), %table);
            lasting::show(finding, Lifetime::HOUR);
        }
        Notice::Removed(table) => {
            tracing::info!(
                code = "outbox_deletes_published",
                %table,
                "the publication sends deletes or truncates of the outbox; publish only inserts to save that traffic"
            );
        }
        Notice::Renamed(table) => {
            let message = "the outbox was renamed, and rows inserted under its new name are not published";
            let hint = "to publish them, configure the new name as an outbox";
            let finding = Finding::error(codes::OUTBOX_RENAMED, Subject::outbox(table), message, hint);
            log_finding!(&finding.clone().at_most(Severity::Warning), %table);
            lasting::show(finding, Lifetime::HOUR);
        }
        Notice::Held(reason) => {
            log_finding!(
                &Finding::warning(codes::ROWS_HELD, "", "delivery has stopped at one event", "").because(&**reason)
            );
        }
        Notice::GroupOld(age, timeout) => {
            tracing::warn!(
                code = "transaction_old",
                age_ms = age.as_millis(),
                timeout_ms = timeout.as_millis(),
                "a Kafka transaction is still open, and the broker aborts it after transaction.timeout.ms; if that \
                 happens, raise the timeout"
            );
        }
        Notice::UnknownMessage(tag) => {
            tracing::warn!(
                code = "unknown_message_skipped",
                tag,
                "skipped a message whose type is not in pgoutput protocol version 1"
            );
        }
    }
}
