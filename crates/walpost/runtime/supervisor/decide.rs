//! Decides what follows a connection attempt: retry, wait for the slot, or exit with a message and an exit code.
//!
//! The adapters classify their errors, and this module turns those classes into decisions. Its only side effect is
//! logging.

use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class as DeliveryClass, Failure};
use walpost_core::position::Identity;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::log_finding;
use walpost_core::problem::logged;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::session::{Cause, SessionError};
use walpost_core::wal::startup::StartState;
use walpost_postgres::admin::synchronous::Conflict;
use walpost_postgres::client::error::{Class, Error as PostgresError, Phase};

use super::progress::Unfinished;
use crate::backends::{checkpoint, dlq};
use crate::exit::{CommandError, Exit};
use crate::operations::error::{SetupError, start_error};

const UNDEFINED_OBJECT: &str = "42704";

/// Why a connection attempt ended.
#[derive(Debug)]
pub(super) enum AttemptEnd {
    /// A stop was requested between sessions. Holds the unfinished work of the last session, if any.
    StoppedBefore(Unfinished),
    /// PostgreSQL was unreachable or returned an error.
    Postgres(PostgresError),
    /// The checkpoint store could not be read or claimed.
    Checkpoint(checkpoint::Error),
    /// The checkpoint store became unavailable after the relay had streamed.
    CheckpointUnavailable(checkpoint::Error),
    /// The checkpoint that was committed with the records is gone, so it is unknown which records were published.
    CheckpointGone {
        /// Where the checkpoint was stored.
        place: String,
        /// The slot's confirmed position.
        confirmed: Lsn,
    },
    /// The brokers fenced the producer, because a newer one started or its transaction timed out.
    Fenced(Failure),
    /// A Kafka transaction could not be started or committed.
    Transaction(Failure),
    /// The dead letters could not be read.
    Dlq(dlq::Error),
    /// The DLQ store became unavailable after the relay had streamed.
    DlqUnavailable(dlq::Error),
    /// The server, the slot and the checkpoint do not allow a start.
    Start(StartState),
    /// The walsender of this relay's previous connection still holds the slot.
    Lingering(StartState),
    /// Only a standby is reachable after the relay has seen a primary, which means that a failover is in progress.
    NoPrimary(StartState),
    /// The server uses the relay as a synchronous standby, or would if it connected.
    Synchronous(Conflict),
    /// Rows of an outbox would be missing from the stream.
    Unpublished(Finding),
    /// Schema mismatches would make every row of an outbox fail.
    SchemaMismatch(Vec<Finding>),
    /// Dead letters are open under a previous relay name or in a previous store.
    OrphanedDlq(Finding),
    /// The checkpoint changed between reading it and acquiring the slot.
    CheckpointMoved,
    /// The server cannot decode or convert a transaction.
    Undecodable {
        error: PostgresError,
        /// The position up to which the stream was received.
        received: Lsn,
        /// The transaction's commit LSN, if the server sent it.
        commit: Option<Lsn>,
    },
    /// The sink reported a fatal error.
    Sink(Failure),
    /// The setup for `source.create` was refused, or a new instance cannot use one of the relay's tables.
    SetupRefused(CommandError),
    /// One of the relay's tables became unusable after this instance had streamed or stood by.
    SchemaUnavailable(Finding),
    /// The destination has a new address, at which it does not answer yet.
    SinkUnidentified(Finding),
    /// A backfill has finished.
    Backfilled,
    /// A partition was attached to an outbox. The relay closed its stream, because only a new stream includes it.
    PartitionAttached,
    /// The relay closed its stream to go on with the other pgoutput protocol, or with other unlisted tables.
    StreamChanged,
    /// The relay closed its stream after a successful commit, because the Kafka producer needs a new epoch.
    CommitRepeated,
    /// A backfill cannot go on without an operator.
    BackfillFailed(CommandError),
    /// An automatic fill has finished.
    Filled,
    /// An automatic fill must not begin during a pause.
    FillPaused(Problem),
    /// An automatic fill could not start or did not finish.
    FillFailed(CommandError),
    /// The state allows an automatic fill, but these reasons prevent it.
    Unfillable(StartState, Vec<Problem>),
    /// A session ended.
    Session { cause: Cause, unfinished: Unfinished, source_error: Option<PostgresError> },
}

impl AttemptEnd {
    /// Returns the `cause` label for `walpost_reconnects_total`.
    pub(super) fn metric_label(&self) -> &'static str {
        match self {
            Self::StoppedBefore(_)
            | Self::Backfilled
            | Self::Filled
            | Self::PartitionAttached
            | Self::StreamChanged
            | Self::CommitRepeated
            | Self::BackfillFailed(_) => "stopped",
            Self::Postgres(_) => "postgres",
            Self::Checkpoint(_) | Self::CheckpointUnavailable(_) | Self::CheckpointGone { .. } => "checkpoint",
            Self::Fenced(_) => "fenced",
            Self::Transaction(_) => "transaction",
            Self::Dlq(_) | Self::DlqUnavailable(_) => "dead_letters",
            Self::Start(_) | Self::Unfillable(..) => "start",
            Self::FillFailed(_) | Self::FillPaused(_) => "fill",
            Self::Lingering(_) => "lingering",
            Self::NoPrimary(_) => "no_primary",
            Self::Synchronous(_) => "synchronous_standby",
            Self::Unpublished(_) => "unpublished",
            Self::SchemaMismatch(_) => "misfit",
            Self::OrphanedDlq(_) => "renamed",
            Self::CheckpointMoved => "checkpoint_moved",
            Self::Undecodable { .. } => "undecodable",
            Self::Sink(_) | Self::SinkUnidentified(_) => "sink",
            Self::SetupRefused(_) | Self::SchemaUnavailable(_) => "unprepared",
            Self::Session { cause, .. } => match cause {
                Cause::Stopped => "stopped",
                Cause::SourceLost => "source_lost",
                Cause::Silent => "source_silent",
                Cause::Broken(_) => "protocol",
                Cause::Undeliverable(..) => "undeliverable",
                Cause::Aborted(..) => "transaction",
            },
        }
    }

    /// Returns whether a Kafka transaction failed because of the broker or a topic, and not because of one record.
    pub(super) fn is_broker_failure(&self) -> bool {
        let (Self::Transaction(failure) | Self::Session { cause: Cause::Aborted(_, failure), .. }) = self else {
            return false;
        };
        matches!(failure.class, DeliveryClass::Sink | DeliveryClass::Route)
    }

    /// Returns whether the broker answered, and a rejected record aborted the Kafka transaction.
    pub(super) fn is_rejection(&self) -> bool {
        let Self::Session { cause: Cause::Aborted(_, failure), .. } = self else { return false };
        matches!(failure.class, DeliveryClass::Row | DeliveryClass::Route)
    }
}

impl From<PostgresError> for AttemptEnd {
    fn from(error: PostgresError) -> Self {
        Self::Postgres(error)
    }
}

impl From<SetupError> for AttemptEnd {
    fn from(error: SetupError) -> Self {
        match error {
            SetupError::Postgres(error) => Self::Postgres(error),
            SetupError::Checkpoint(error) => Self::Checkpoint(error),
            SetupError::Dlq(error) => Self::Dlq(error),
            SetupError::Refused(error) => Self::SetupRefused(error),
        }
    }
}

/// What the supervisor does next.
#[derive(Debug)]
pub(super) enum Decision {
    /// Connect again at once.
    Reconnect,
    /// Retry after the next backoff delay.
    Retry(Problem),
    /// Another process holds the slot: keep checking at short intervals. This is how a second instance stands by.
    StandBy(Problem),
    /// Like `StandBy`, but this relay's previous connection holds the slot, so no instance is publishing.
    Linger(Problem),
    /// Streaming would harm the server: stay disconnected and check again soon.
    Pause(Problem),
    /// Exit the process.
    End(Result<Exit, CommandError>),
}

impl Decision {
    fn end_with(exit: Exit, problem: impl Into<Problem>) -> Self {
        Self::End(Err(CommandError::new(exit, problem)))
    }
}

/// The details of the relay that messages and exit codes depend on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Relay<'a> {
    pub(super) slot: &'a str,
    /// Whether a checkpoint is stored separately from the slot.
    pub(super) keeps_a_checkpoint: bool,
    /// The exit code for a fatal sink error.
    pub(super) sink_refusal: Exit,
}

impl Relay<'_> {
    /// Returns the hint for a row that cannot be published.
    fn skip_row_hint(self, identity: Identity) -> Hint {
        let text = "if the configuration or the topic is wrong, fix it and restart (nothing is lost). To skip the \
                    unpublished rows of this transaction instead, run: ";
        Hint::new(text).append(self.advance_commands(&position_after(identity.commit_lsn)))
    }

    /// Returns the hint for skipping a transaction that the server cannot send. If not even its Begin message arrived,
    /// the operator can find its commit with another output plugin.
    fn skip_transaction_hint(self, commit: Option<Lsn>) -> Hint {
        let intro = Hint::new("To skip its unpublished rows instead, ");
        match commit {
            Some(commit) => intro.text("run: ").append(self.advance_commands(&position_after(commit))),
            None => intro
                .text("find the LSN of its COMMIT by running in one session: ")
                .sql(format!(
                    "SELECT pg_copy_logical_replication_slot('{}', 'walpost_look', true, 'test_decoding')",
                    self.slot
                ))
                .text(", then ")
                .sql(
                    "SELECT lsn, data FROM pg_logical_slot_peek_changes('walpost_look', NULL, NULL, \
                      'skip-empty-xacts', 'on')",
                )
                .text(". With that LSN, run: ")
                .append(self.advance_commands("'LSN'")),
        }
    }

    /// Returns the commands that advance the slot to `to`.
    fn advance_commands(self, to: &str) -> Hint {
        let advance = Hint::default().sql(format!("SELECT pg_replication_slot_advance('{}', {to})", self.slot));
        if self.keeps_a_checkpoint { advance.text(", then ").walpost("repair --adopt-slot --yes") } else { advance }
    }
}

/// Returns an SQL expression for the position just after a transaction. The server skips transactions that commit
/// before the slot's position, so one byte past the start of the commit record skips this transaction and no other.
fn position_after(commit: Lsn) -> String {
    format!("'{commit}'::pg_lsn + 1")
}

/// Decides what to do after an attempt has ended.
pub(super) fn decide(ending: AttemptEnd, relay: Relay<'_>) -> Decision {
    let Relay { slot, sink_refusal, .. } = relay;
    match ending {
        AttemptEnd::StoppedBefore(unfinished) => stopped(unfinished),
        AttemptEnd::CheckpointMoved => {
            Decision::Retry(Problem::new(codes::CHECKPOINT_MOVED, "the checkpoint changed while connecting"))
        }
        AttemptEnd::Synchronous(conflict) => Decision::Pause(conflict.problem()),
        AttemptEnd::NoPrimary(state) => Decision::Retry(statement(&state)),
        AttemptEnd::Start(state @ StartState::SlotBusy { .. }) => Decision::StandBy(statement(&state)),
        // The walsender is hung, or has not noticed the disconnect yet.
        AttemptEnd::Lingering(state) => Decision::Linger(lingering(&state, slot)),
        AttemptEnd::Start(state) => Decision::End(Err(start_error(&state))),
        AttemptEnd::Unpublished(finding) => Decision::End(Err(CommandError::refusal(&finding))),
        AttemptEnd::SchemaMismatch(findings) => schema_mismatch(&findings),
        AttemptEnd::OrphanedDlq(finding) => Decision::End(Err(CommandError::new(Exit::CheckpointRefused, finding))),
        // The slot was dropped after the startup checks. The next attempt's checks report that with its own exit code.
        AttemptEnd::Postgres(error @ PostgresError::Server { phase: Phase::Starting, .. })
            if error.sqlstate() == Some(UNDEFINED_OBJECT) =>
        {
            Decision::Retry(error.problem())
        }
        // Every instance reads the same record, so all would exit, and none would see its repair.
        AttemptEnd::Postgres(PostgresError::DamagedRecord(problem)) => Decision::Retry(*problem),
        AttemptEnd::Postgres(error) => decide_by_class(error.class(), error.problem(), Exit::SourceRefused),
        AttemptEnd::Checkpoint(error) => checkpoint_failed(&error),
        AttemptEnd::CheckpointUnavailable(error) => Decision::Retry(error.problem()),
        AttemptEnd::CheckpointGone { place, confirmed } => Decision::end_with(
            Exit::CheckpointRefused,
            Problem::new(
                codes::CHECKPOINT_REMOVED,
                format!("this relay's checkpoint in {place} was replaced by an older one"),
            )
            .cause("the topic was recreated and a checkpoint was written to it since")
            .hint(format!(
                "restart to resume from that checkpoint, or from the slot's confirmed position {confirmed} if that is \
                 later (nothing is lost, but records after that point are published again)"
            )),
        ),
        AttemptEnd::DlqUnavailable(error) => Decision::Retry(error.problem()),
        // Either another instance has taken over, or this relay's Kafka transaction timed out. Standing by covers both:
        // the relay waits while another instance holds the slot, and reconnects if the slot is free.
        AttemptEnd::Fenced(failure) => Decision::StandBy(failure.into()),
        AttemptEnd::Transaction(failure) => transaction_failed(failure, sink_refusal),
        AttemptEnd::Dlq(error) => dlq_failed(&error, sink_refusal),
        AttemptEnd::SetupRefused(error) | AttemptEnd::BackfillFailed(error) => Decision::End(Err(error)),
        AttemptEnd::SchemaUnavailable(finding) | AttemptEnd::SinkUnidentified(finding) => {
            Decision::Retry(finding.into())
        }
        AttemptEnd::FillPaused(reason) => Decision::Retry(reason),
        AttemptEnd::FillFailed(error) => fill_failed(error),
        AttemptEnd::Unfillable(state, reasons) => {
            let impossible = Problem::new(codes::FILL_NOT_POSSIBLE, "the relay cannot fill the gap by itself")
                .hint(Hint::new("fix the causes below and restart it, or run: ").walpost("repair --fill"));
            let problems = [statement(&state), impossible].into_iter().chain(reasons);
            Decision::End(Err(CommandError::of_all(Exit::of_start(&state), problems)))
        }
        AttemptEnd::Backfilled
        | AttemptEnd::Filled
        | AttemptEnd::PartitionAttached
        | AttemptEnd::StreamChanged
        | AttemptEnd::CommitRepeated => Decision::Reconnect,
        AttemptEnd::Sink(failure) => Decision::end_with(sink_refusal, failure),
        AttemptEnd::Undecodable { error, received, commit } => {
            Decision::end_with(Exit::SourceRefused, undecodable(&error, received, commit, relay))
        }
        AttemptEnd::Session { cause, unfinished, source_error } => {
            session_ended(cause, unfinished, source_error, relay)
        }
    }
}

/// Returns the problem of a transaction that the server cannot decode or convert. Decoding uses the rows and the
/// catalog as they were at the time, so a fix affects only the table and future writes.
fn undecodable(error: &PostgresError, received: Lsn, commit: Option<Lsn>, relay: Relay<'_>) -> Problem {
    let which = match commit {
        Some(commit) => format!("the transaction that committed at {commit}"),
        None => format!("a transaction that committed after {received}"),
    };
    let what = format!("the server can never decode or convert {which}, and sends nothing after it");
    let fix = "nothing is lost, because the slot retains the WAL. Fix the failing row filter of the publication, or \
               the row that is too large or does not convert to UTF8. Then publish from the tables, with a TIME before \
               the transaction: ";
    let hint =
        Hint::new(fix).walpost("repair --fill --since TIME").text(". ").append(relay.skip_transaction_hint(commit));
    Problem::new(codes::TRANSACTION_UNDECODABLE, what).because(error).hint(hint)
}

/// Returns what a start state says, without the step that an operator would take if the relay had exited.
fn statement(state: &StartState) -> Problem {
    start_error(state).problem().without_hint()
}

fn lingering(state: &StartState, slot: &str) -> Problem {
    let what = format!("{}, which is this relay's previous connection", statement(state).what);
    let terminate =
        format!("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '{slot}'");
    Problem::new(codes::SLOT_HELD_BY_OWN_CONNECTION, what)
        .cause("the walsender is hung or has not noticed the disconnect")
        .hint(Hint::new("wait for it to exit, or terminate it with: ").sql(terminate))
}

/// Decides what to do after a session has ended.
fn session_ended(
    cause: Cause,
    unfinished: Unfinished,
    source_error: Option<PostgresError>,
    relay: Relay<'_>,
) -> Decision {
    match cause {
        Cause::Stopped => stopped(unfinished),
        Cause::SourceLost => match source_error {
            Some(error) => decide_by_class(error.class(), error.problem(), Exit::SourceRefused),
            None => Decision::Retry(Problem::new(codes::POSTGRES_STREAM_ENDED, "the relay closed the stream")),
        },
        Cause::Silent => {
            Decision::Retry(Problem::new(codes::POSTGRES_SILENT, "the server sent nothing within wal_sender_timeout"))
        }
        Cause::Broken(error @ SessionError::Row { identity, .. }) => {
            Decision::end_with(Exit::BadRow, error.problem().also(relay.skip_row_hint(identity)))
        }
        Cause::Broken(error @ SessionError::Updated(_)) => Decision::End(Err(CommandError::new(Exit::BadRow, error))),
        Cause::Broken(SessionError::Diverged(diverged)) => {
            let text = "nothing is lost, because the slot retains those rows. Point source.url at the current primary, \
                        or keep this server and resume from its slot: ";
            Decision::end_with(
                Exit::Future,
                diverged.problem().hint(Hint::new(text).walpost("repair --adopt-slot --yes")),
            )
        }
        Cause::Broken(error) => Decision::Retry(error.problem()),
        Cause::Aborted(_, failure) => transaction_failed(failure, relay.sink_refusal),
        Cause::Undeliverable(identity, failure) => Decision::End(Err(undeliverable(identity, &failure, relay))),
    }
}

/// Decides what to do after a failed fill. The limit on unfinished fills ends the retries.
fn fill_failed(error: CommandError) -> Decision {
    match error.exit {
        Exit::SlotBusy => Decision::StandBy(error.problem()),
        Exit::Unreachable | Exit::SlotAhead => Decision::Retry(error.problem()),
        _ => Decision::End(Err(error)),
    }
}

/// Logs each schema mismatch and returns the decision to exit.
fn schema_mismatch(findings: &[Finding]) -> Decision {
    for finding in findings {
        log_finding!(finding);
    }
    let message = match findings.len() {
        1 => Problem::new(codes::OUTBOX_UNROUTABLE, "cannot publish any row of an outbox").cause("1 schema mismatch"),
        count => Problem::new(codes::OUTBOX_UNROUTABLE, "cannot publish any row of an outbox")
            .cause(format!("{count} schema mismatches")),
    };
    Decision::end_with(Exit::SourceRefused, message)
}

/// Decides what to do when the checkpoint cannot be read or claimed.
fn checkpoint_failed(error: &checkpoint::Error) -> Decision {
    // As with a busy slot, the lock belongs to another instance or to the writer of our previous connection.
    if let checkpoint::Error::Own(error @ walpost_postgres::checkpoint::Error::Locked { .. }) = error {
        return Decision::StandBy(error.problem());
    }
    match error.class() {
        Some(class) => decide_by_class(class, error.problem(), error.exit()),
        None if error.is_retried() => Decision::Retry(error.problem()),
        None => Decision::end_with(error.exit(), error.problem()),
    }
}

/// Decides what to do after a failed Kafka transaction. The next session receives its rows again.
fn transaction_failed(failure: Failure, sink_refusal: Exit) -> Decision {
    match failure.class {
        DeliveryClass::Configuration => Decision::end_with(sink_refusal, failure),
        DeliveryClass::Row | DeliveryClass::Route | DeliveryClass::Sink | DeliveryClass::Withdrawn => {
            Decision::Retry(failure.into())
        }
    }
}

/// Decides what to do when the DLQ cannot be read.
fn dlq_failed(error: &dlq::Error, sink_refusal: Exit) -> Decision {
    if error.is_about_content() {
        return Decision::end_with(Exit::CheckpointRefused, error.problem());
    }
    match error.class() {
        Some(class) => decide_by_class(class, error.problem(), Exit::SourceRefused),
        None if error.needs_operator() => Decision::end_with(sink_refusal, error),
        None => Decision::Retry(error.problem()),
    }
}

/// Returns the exit for a requested stop, which is clean only if no work is unfinished.
fn stopped(unfinished: Unfinished) -> Decision {
    if unfinished.is_empty() {
        return Decision::End(Ok(Exit::Success));
    }
    let message = Problem::new(codes::STOP_INCOMPLETE, format!("stopped with {unfinished}"))
        .hint("the next start resumes from the checkpoint and publishes later records again");
    Decision::end_with(Exit::ForcedStop, message)
}

/// Decides what to do after a PostgreSQL or checkpoint store error. `refusal` is the exit code for an error that needs
/// an operator.
fn decide_by_class(class: Class, reason: Problem, refusal: Exit) -> Decision {
    match class {
        Class::Transient | Class::ShuttingDown => Decision::Retry(reason),
        Class::SlotBusy => Decision::StandBy(reason),
        Class::Unforeseen => {
            tracing::error!(code = "unexpected", reason = logged::reason(&reason), "unexpected error");
            Decision::Retry(reason)
        }
        Class::NeedsOperator | Class::Undecodable => Decision::end_with(refusal, reason),
    }
}

/// Returns the error for a record that the sink rejected and that can be neither retried nor dead-lettered.
fn undeliverable(identity: Identity, failure: &Failure, relay: Relay<'_>) -> CommandError {
    let row = format!("commit {}, insert {} of its transaction", identity.commit_lsn, identity.ordinal + 1);
    match failure.class {
        // The row is not at fault, so its position would only distract.
        DeliveryClass::Configuration => CommandError::new(relay.sink_refusal, failure),
        DeliveryClass::Row | DeliveryClass::Route | DeliveryClass::Sink | DeliveryClass::Withdrawn => {
            let problem = Problem::new(codes::ROW_UNPUBLISHABLE, row).because(failure);
            CommandError::new(Exit::BadRow, problem.also(relay.skip_row_hint(identity)))
        }
    }
}

#[cfg(test)]
mod tests;
