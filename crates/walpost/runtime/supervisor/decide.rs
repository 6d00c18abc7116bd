//! Decides what follows a connection attempt: retry, wait for the slot, or exit with a message and an exit code.
//!
//! The adapters classify their errors, and this module turns those classes into decisions. Its only side effect is
//! logging.

use walpost_core::diagnostics::code;
use walpost_core::diagnostics::failure::{Class as DeliveryClass, Failure, chain};
use walpost_core::diagnostics::finding::Finding;
use walpost_core::position::Identity;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::session::{Cause, SessionError};
use walpost_core::wal::startup::StartState;
use walpost_postgres::admin::synchronous::Conflict;
use walpost_postgres::client::error::{Class, Error as PostgresError};

use super::progress::Rest;
use crate::backends::setup::SetupError;
use crate::backends::{checkpoint, dlq};
use crate::exit::{CommandError, Exit};
use crate::telemetry::events;

/// Why a connection attempt ended.
#[derive(Debug)]
pub(super) enum Trouble {
    /// A stop was requested between sessions. Holds the unfinished work of the last session, if any.
    StoppedBefore(Rest),
    /// PostgreSQL was unreachable or returned an error.
    Postgres(PostgresError),
    /// The checkpoint store could not be read or claimed.
    Checkpoint(checkpoint::Error),
    /// The checkpoint store became unavailable after the relay had streamed.
    StoreAway(checkpoint::Error),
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
    Letters(dlq::Error),
    /// The DLQ store became unavailable after the relay had streamed.
    LettersAway(dlq::Error),
    /// The server, the slot and the checkpoint do not allow a start.
    Start(StartState),
    /// The walsender of this relay's previous connection still holds the slot.
    Lingering(StartState),
    /// Only a standby is reachable after the relay has streamed, which means that a failover is in progress.
    NoPrimary(StartState),
    /// The server uses the relay as a synchronous standby, or would if it connected.
    Synchronous(Conflict),
    /// Rows of an outbox would be missing from the stream.
    Unpublished(Finding),
    /// Schema mismatches would make every row of an outbox fail.
    Misfit(Vec<Finding>),
    /// Dead letters are open under a previous relay name or in a previous store.
    FormerLetters(Finding),
    /// The checkpoint changed between reading it and acquiring the slot.
    Moved,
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
    /// The setup for `source.create` was refused.
    Unprepared(CommandError),
    /// A session ended.
    Session { cause: Cause, rest: Rest, source_error: Option<PostgresError> },
}

impl Trouble {
    /// Returns the `cause` label for `walpost_reconnects_total`.
    pub(super) fn word(&self) -> &'static str {
        match self {
            Self::StoppedBefore(_) => "stopped",
            Self::Postgres(_) => "postgres",
            Self::Checkpoint(_) | Self::StoreAway(_) | Self::CheckpointGone { .. } => "checkpoint",
            Self::Fenced(_) => "fenced",
            Self::Transaction(_) => "transaction",
            Self::Letters(_) | Self::LettersAway(_) => "dead_letters",
            Self::Start(_) => "start",
            Self::Lingering(_) => "lingering",
            Self::NoPrimary(_) => "no_primary",
            Self::Synchronous(_) => "synchronous_standby",
            Self::Unpublished(_) => "unpublished",
            Self::Misfit(_) => "misfit",
            Self::FormerLetters(_) => "renamed",
            Self::Moved => "checkpoint_moved",
            Self::Undecodable { .. } => "undecodable",
            Self::Sink(_) => "sink",
            Self::Unprepared(_) => "unprepared",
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
}

impl From<SetupError> for Trouble {
    fn from(hindrance: SetupError) -> Self {
        match hindrance {
            SetupError::Postgres(error) => Self::Postgres(error),
            SetupError::Checkpoint(error) => Self::Checkpoint(error),
            SetupError::Letters(error) => Self::Letters(error),
            SetupError::Refused(ended) => Self::Unprepared(ended),
        }
    }
}

/// What the supervisor does next.
#[derive(Debug)]
pub(super) enum Decision {
    /// Retry after the next backoff delay.
    Again(String),
    /// Another process holds the slot: keep checking at short intervals. This is how a second instance stands by.
    StandBy(String),
    /// Like `StandBy`, but this relay's previous connection holds the slot, so no instance is publishing.
    Linger(String),
    /// Streaming would harm the server: stay disconnected and check again soon.
    Pause(String),
    /// Exit the process.
    End(Result<Exit, CommandError>),
}

impl Decision {
    fn end_with(exit: Exit, sentence: impl Into<String>) -> Self {
        Self::End(Err(CommandError::with_message(exit, sentence)))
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
    fn skipping(self, identity: Identity) -> String {
        format!(
            "if the configuration or the topic is wrong, fix it and restart (nothing is lost). To skip the \
             unpublished rows of this transaction instead, run: {}",
            self.advancing(&behind(identity.commit_lsn))
        )
    }

    /// Returns the hint for skipping a transaction that the server cannot send. If not even its Begin message arrived,
    /// the operator can find its commit with another output plugin.
    fn passing(self, commit: Option<Lsn>) -> String {
        let without = "To skip its unpublished rows instead";
        match commit {
            Some(commit) => format!("{without}, run: {}", self.advancing(&behind(commit))),
            None => format!(
                "{without}, find the LSN of its COMMIT by running in one session: SELECT \
                 pg_copy_logical_replication_slot('{}', 'walpost_look', true, 'test_decoding'), then SELECT lsn, data \
                 FROM pg_logical_slot_peek_changes('walpost_look', NULL, NULL, 'skip-empty-xacts', 'on'). With that \
                 LSN, run: {}",
                self.slot,
                self.advancing("'LSN'")
            ),
        }
    }

    /// Returns the commands that advance the slot to `to`.
    fn advancing(self, to: &str) -> String {
        let Self { slot, keeps_a_checkpoint, .. } = self;
        let adopt = if keeps_a_checkpoint { ", then walpost checkpoint adopt-slot" } else { "" };
        format!("SELECT pg_replication_slot_advance('{slot}', {to}){adopt}")
    }
}

/// Returns an SQL expression for the position just after a transaction. The server skips transactions that commit
/// before the slot's position, so one byte past the start of the commit record skips this transaction and no other.
fn behind(commit: Lsn) -> String {
    format!("'{commit}'::pg_lsn + 1")
}

/// Decides what to do after an attempt has ended.
pub(super) fn decide(trouble: Trouble, relay: Relay<'_>) -> Decision {
    let Relay { slot, sink_refusal, .. } = relay;
    match trouble {
        Trouble::StoppedBefore(rest) => stopped(rest),
        Trouble::Moved => Decision::Again("[checkpoint_moved] the checkpoint changed while connecting".to_owned()),
        Trouble::Synchronous(conflict) => Decision::Pause(conflict.to_string()),
        Trouble::NoPrimary(state) => Decision::Again(state.message()),
        Trouble::Start(state @ StartState::SlotBusy { .. }) => Decision::StandBy(state.message()),
        // The walsender is hung, or has not noticed the disconnect yet.
        Trouble::Lingering(state) => Decision::Linger(format!(
            "[slot_held_by_own_connection] {}, which is this relay's previous connection: the walsender is hung or \
             has not noticed the disconnect; wait for it to exit, or terminate it with: SELECT \
             pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '{slot}'",
            code::split(&state.message()).1
        )),
        Trouble::Start(state) => {
            let sentence = events::with_remedy(&state.message(), state.remedy().as_deref());
            Decision::end_with(Exit::of_start(&state), sentence)
        }
        Trouble::Unpublished(finding) => Decision::end_with(Exit::SourceRefused, finding.without_severity()),
        Trouble::Misfit(findings) => misfit(&findings),
        Trouble::FormerLetters(finding) => Decision::end_with(Exit::CheckpointRefused, finding.without_severity()),
        Trouble::Postgres(error) => judge(error.class(), &chain(&error), Exit::SourceRefused),
        Trouble::Checkpoint(error) => checkpoint_failed(&error),
        Trouble::StoreAway(error) => Decision::Again(error.with_remedy()),
        Trouble::CheckpointGone { place, confirmed } => Decision::end_with(
            Exit::CheckpointRefused,
            format!(
                "[checkpoint_removed] this relay's checkpoint in {place} was replaced by an older one: the topic was \
                 recreated and a checkpoint was written to it since; restart to resume from that checkpoint, or from \
                 the slot's confirmed position {confirmed} if that is later (nothing is lost, but records after that \
                 point are published again)"
            ),
        ),
        Trouble::LettersAway(error) => Decision::Again(error.with_remedy()),
        // The slot shows whether another instance has taken over. While one holds it, stand by. If it is free, our own
        // transaction timed out.
        Trouble::Fenced(failure) => Decision::StandBy(failure.reason),
        Trouble::Transaction(failure) => transaction_failed(failure, sink_refusal),
        Trouble::Letters(error) => letters_failed(&error, sink_refusal),
        Trouble::Unprepared(ended) => Decision::End(Err(ended)),
        Trouble::Sink(verdict) => Decision::end_with(sink_refusal, verdict.reason),
        Trouble::Undecodable { error, received, commit } => {
            Decision::end_with(Exit::SourceRefused, undecodable(&error, received, commit, relay))
        }
        Trouble::Session { cause, rest, source_error } => session_ended(cause, rest, source_error, relay),
    }
}

/// Returns the message for a transaction that the server cannot decode or convert. Decoding uses the rows and the
/// catalog as they were at the time, so a fix affects only the table and future writes.
fn undecodable(error: &PostgresError, received: Lsn, commit: Option<Lsn>, relay: Relay<'_>) -> String {
    let which = match commit {
        Some(commit) => format!("the transaction that committed at {commit}"),
        None => format!("a transaction that committed after {received}"),
    };
    format!(
        "[transaction_undecodable] the server can never decode or convert {which}, and sends nothing after it: {}; \
         nothing is lost, because the slot retains the WAL. Fix the failing row filter of the publication, or the \
         row that is too large or does not convert to UTF8. Then publish from the tables, with a TIME before the \
         transaction: walpost repair --fill --since TIME. {}",
        chain(error),
        relay.passing(commit)
    )
}

/// Decides what to do after a session has ended.
fn session_ended(cause: Cause, rest: Rest, source_error: Option<PostgresError>, relay: Relay<'_>) -> Decision {
    match cause {
        Cause::Stopped => stopped(rest),
        Cause::SourceLost => match source_error {
            Some(error) => judge(error.class(), &chain(&error), Exit::SourceRefused),
            None => Decision::Again("[postgres_stream_ended] the relay closed the stream".to_owned()),
        },
        Cause::Silent => {
            Decision::Again("[postgres_silent] the server sent nothing within wal_sender_timeout".to_owned())
        }
        Cause::Broken(error @ SessionError::Row { identity, .. }) => {
            let sentence = format!("{error}; {}", relay.skipping(identity));
            Decision::end_with(Exit::BadRow, sentence)
        }
        Cause::Broken(error @ SessionError::Updated(_)) => {
            Decision::End(Err(CommandError::because(Exit::BadRow, error)))
        }
        Cause::Broken(SessionError::Diverged(diverged)) => Decision::end_with(
            Exit::Future,
            format!(
                "{diverged}; nothing is lost, because the slot retains those rows. Point source.url at the current \
                 primary, or keep this server and resume from its slot: walpost repair --adopt-slot --yes"
            ),
        ),
        Cause::Broken(error) => Decision::Again(chain(&error)),
        Cause::Aborted(_, failure) => transaction_failed(failure, relay.sink_refusal),
        Cause::Undeliverable(identity, failure) => Decision::End(Err(undeliverable(identity, &failure, relay))),
    }
}

/// Logs each schema mismatch and returns the decision to exit.
fn misfit(findings: &[Finding]) -> Decision {
    findings.iter().for_each(events::finding);
    let sentence = match findings.len() {
        1 => "[outbox_unroutable] cannot publish any row of an outbox: 1 schema mismatch".to_owned(),
        count => format!("[outbox_unroutable] cannot publish any row of an outbox: {count} schema mismatches"),
    };
    Decision::end_with(Exit::SourceRefused, sentence)
}

/// Decides what to do when the checkpoint cannot be read or claimed.
fn checkpoint_failed(error: &checkpoint::Error) -> Decision {
    // As with a busy slot, the lock belongs to another instance or to the writer of our previous connection.
    if let checkpoint::Error::Own(error @ walpost_postgres::checkpoint::Error::Locked { .. }) = error {
        return Decision::StandBy(chain(error));
    }
    match error.class() {
        Some(class) => judge(class, &error.message(), error.exit()),
        None if error.is_retried() => Decision::Again(error.message()),
        None => Decision::end_with(error.exit(), error.with_remedy()),
    }
}

/// Decides what to do after a failed Kafka transaction. The next session receives its rows again.
fn transaction_failed(failure: Failure, sink_refusal: Exit) -> Decision {
    match failure.class {
        DeliveryClass::Configuration => Decision::end_with(sink_refusal, failure.reason),
        DeliveryClass::Row | DeliveryClass::Route | DeliveryClass::Sink | DeliveryClass::Withdrawn => {
            Decision::Again(failure.reason)
        }
    }
}

/// Decides what to do when the DLQ cannot be read.
fn letters_failed(error: &dlq::Error, sink_refusal: Exit) -> Decision {
    if error.is_about_content() {
        return Decision::end_with(Exit::CheckpointRefused, error.with_remedy());
    }
    match (error.class(), error.remedy()) {
        (Some(class), _) => judge(class, &error.message(), Exit::SourceRefused),
        (None, None) => Decision::Again(error.message()),
        (None, Some(_)) => Decision::end_with(sink_refusal, error.with_remedy()),
    }
}

/// Returns the exit for a requested stop, which is clean only if no work is unfinished.
fn stopped(rest: Rest) -> Decision {
    if rest.is_nothing() {
        return Decision::End(Ok(Exit::Success));
    }
    let sentence = format!(
        "[stop_incomplete] stopped with {rest}; the next start resumes from the checkpoint and publishes later \
         records again"
    );
    Decision::end_with(Exit::ForcedStop, sentence)
}

/// Decides what to do after a PostgreSQL or checkpoint store error. `refusal` is the exit code for an error that needs
/// an operator.
fn judge(class: Class, reason: &str, refusal: Exit) -> Decision {
    match class {
        Class::Transient | Class::ShuttingDown => Decision::Again(reason.to_owned()),
        Class::SlotBusy => Decision::StandBy(reason.to_owned()),
        Class::Unforeseen => {
            tracing::error!(code = "unexpected", reason, "unexpected error");
            Decision::Again(reason.to_owned())
        }
        Class::NeedsOperator(remedy) => {
            let sentence = events::with_remedy(reason, Some(remedy));
            Decision::end_with(refusal, sentence)
        }
        Class::Undecodable => Decision::end_with(refusal, reason),
    }
}

/// Returns the error for a record that the sink rejected and that can be neither retried nor dead-lettered.
fn undeliverable(identity: Identity, failure: &Failure, relay: Relay<'_>) -> CommandError {
    let row = format!("commit {}, insert {} of its transaction", identity.commit_lsn, identity.ordinal + 1);
    match failure.class {
        DeliveryClass::Configuration => CommandError::with_message(relay.sink_refusal, format!("{row}: {failure}")),
        DeliveryClass::Row | DeliveryClass::Route | DeliveryClass::Sink | DeliveryClass::Withdrawn => {
            CommandError::with_message(Exit::BadRow, format!("{row}: {failure}; {}", relay.skipping(identity)))
        }
    }
}

#[cfg(test)]
mod tests;
