//! Tests what the supervisor does next, and what it reports, for each way in which a connection attempt or session can
//! end.

use std::io::ErrorKind;

use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::position::Timeline;
use walpost_core::table::TableName;
use walpost_postgres::checkpoint::Error as StoreError;
use walpost_postgres::client::error::{Phase, ServerError};
use walpost_testkit::relay::Says;

use super::*;

/// Returns a problem whose code does not matter.
fn problem(what: &str) -> Problem {
    Problem::new(codes::UNEXPECTED, what)
}

const NOTHING_LEFT: Unfinished = Unfinished { unsettled: 0, unsaved: 0, is_mid_transaction: false };
const IDENTITY: Identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x10), ordinal: 3 };

fn refused(sqlstate: &str) -> PostgresError {
    let message = "no".to_owned();
    let error = ServerError { sqlstate: Some(sqlstate.to_owned()), message, detail: None, hint: None };
    PostgresError::Server { phase: Phase::Streaming, error }
}

fn ended(cause: Cause) -> AttemptEnd {
    AttemptEnd::Session { cause, unfinished: NOTHING_LEFT, source_error: None }
}

fn lost(error: PostgresError) -> AttemptEnd {
    AttemptEnd::Session { cause: Cause::SourceLost, unfinished: NOTHING_LEFT, source_error: Some(error) }
}

fn undelivered(class: DeliveryClass) -> AttemptEnd {
    ended(Cause::Undeliverable(IDENTITY, Failure::new(class, problem("too large"))))
}

fn busy(in_creation: bool) -> StartState {
    StartState::SlotBusy { slot: "orders".to_owned(), pid: Some(7), in_creation }
}

fn bad_row() -> SessionError {
    let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
    SessionError::Row {
        table,
        identity: IDENTITY,
        event_id: Some("7".to_owned()),
        error: RowError::new(problem("it is bad")),
    }
}

fn file_damaged() -> StoreError {
    StoreError::Damaged { path: "c".into(), reason: "it is empty".to_owned() }
}

fn file_refused(kind: ErrorKind) -> StoreError {
    StoreError::File { path: "c".into(), action: "write", source: kind.into() }
}

fn row_refused(sqlstate: &str) -> StoreError {
    StoreError::Postgres { source: refused(sqlstate) }
}

/// Returns the decision (an exit code, `retry`, `stand by`, `linger` or `pause`) and its message.
fn decided(ending: AttemptEnd) -> (String, String) {
    decided_with(ending, true)
}

fn decided_with(ending: AttemptEnd, keeps_a_checkpoint: bool) -> (String, String) {
    let relay = Relay { slot: "orders", keeps_a_checkpoint, sink_refusal: Exit::SinkRefused };
    match decide(ending, relay) {
        Decision::Reconnect => ("reconnect".to_owned(), String::new()),
        Decision::Retry(reason) => ("retry".to_owned(), reason.to_string()),
        Decision::StandBy(reason) => ("stand by".to_owned(), reason.to_string()),
        Decision::Linger(reason) => ("linger".to_owned(), reason.to_string()),
        Decision::Pause(reason) => ("pause".to_owned(), reason.to_string()),
        Decision::End(Ok(exit)) => (exit.code().to_string(), String::new()),
        Decision::End(Err(error)) => (error.exit.code().to_string(), Problem::joined(&error.problems).to_string()),
    }
}

fn aborted(class: DeliveryClass) -> AttemptEnd {
    ended(Cause::Aborted(None, Failure::new(class, problem("too large"))))
}

#[test]
#[expect(clippy::too_many_lines, reason = "one case for each ending")]
fn maps_each_attempt_end_to_its_decision() {
    type End = AttemptEnd;
    const FILE: &str = "[checkpoint_file_failed]";
    let slot = || "orders".to_owned();
    let finding = Finding::error(codes::OUTBOX_NOT_PUBLISHED, "outbox", "unpublished", "run: walpost init");
    let renamed =
        Finding::error(codes::DLQ_ORPHANED_NAME, "name", "dead letters under another name", "set name = \"former\"");
    let mismatches =
        ["no key", "no route"].map(|message| Finding::error(codes::COLUMN_MISSING, "outbox", message, "fix it"));
    let cases = [
        ("stopped between sessions", End::StoppedBefore(NOTHING_LEFT), "0", ""),
        ("stopped", ended(Cause::Stopped), "0", ""),
        ("moved", End::CheckpointMoved, "retry", "[checkpoint_moved]"),
        ("busy", End::Start(busy(false)), "stand by", "[slot_busy] … 7"),
        ("in creation", End::Start(busy(true)), "stand by", "[slot_being_created] … 7"),
        ("held by own connection", End::Lingering(busy(false)), "linger", "[slot_held_by_own_connection]"),
        ("fresh", End::Start(StartState::Fresh { slot: slot() }), "20", "walpost init"),
        ("a database replica at the start", End::Start(StartState::InRecovery), "35", "database replica"),
        ("a database replica in a failover", End::NoPrimary(StartState::InRecovery), "retry", "database replica"),
        ("unpublished", End::Unpublished(finding), "4", "walpost init"),
        ("renamed", End::OrphanedDlq(renamed), "11", "set name"),
        ("schema mismatches", End::SchemaMismatch(mismatches.into()), "4", "[outbox_unroutable] … 2"),
        ("starting up", End::Postgres(refused("57P03")), "retry", "57P03"),
        ("connection lost", lost(PostgresError::Ended), "retry", "[postgres_stream_ended]"),
        ("missing privilege", End::Postgres(refused("42501")), "4", "--grant-to"),
        ("unknown SQLSTATE", lost(refused("XX000")), "retry", "XX000"),
        (
            "held",
            End::Checkpoint(StoreError::Locked { path: "c".into() }.into()),
            "stand by",
            "[checkpoint_file_locked]",
        ),
        ("too new", End::Checkpoint(StoreError::NewerFormat { found: 9 }.into()), "11", "format 9"),
        ("damaged", End::Checkpoint(file_damaged().into()), "11", "walpost repair --adopt-slot --yes"),
        ("read-only", End::Checkpoint(file_refused(ErrorKind::ReadOnlyFilesystem).into()), "11", "checkpoint.path"),
        ("a full disk", End::Checkpoint(file_refused(ErrorKind::StorageFull).into()), "retry", FILE),
        ("a missing directory", End::CheckpointUnavailable(file_refused(ErrorKind::NotFound).into()), "retry", FILE),
        (
            "a checkpoint that is gone",
            End::CheckpointGone { place: "topic c".to_owned(), confirmed: Lsn::new(0x10) },
            "11",
            "[checkpoint_removed] … topic c … 0/10",
        ),
        ("no table privilege", End::Checkpoint(row_refused("42501").into()), "4", "--grant-to"),
        ("closed by the relay", ended(Cause::SourceLost), "retry", "[postgres_stream_ended]"),
        ("silent", ended(Cause::Silent), "retry", "wal_sender_timeout"),
        ("unreadable", ended(Cause::Broken(SessionError::NotReady)), "retry", "[unexpected]"),
        (
            "a bad row",
            ended(Cause::Broken(bad_row())),
            "7",
            "[row_unpublishable] … 7 … 0/10 … 4 … it is bad … pg_replication_slot_advance",
        ),
        ("a record that the broker rejects", undelivered(DeliveryClass::Row), "7", "commit 0/10, insert 4"),
        ("a wrong password", undelivered(DeliveryClass::Configuration), "6", "too large"),
        (
            "fenced",
            End::Fenced(Failure::new(DeliveryClass::Configuration, problem("taken over"))),
            "stand by",
            "taken over",
        ),
        ("an unacknowledged commit", aborted(DeliveryClass::Sink), "retry", "too large"),
        ("an unauthorized commit", aborted(DeliveryClass::Configuration), "6", "too large"),
        (
            "a fatal sink error",
            End::Sink(Failure::new(DeliveryClass::Configuration, problem("no entry"))),
            "6",
            "no entry",
        ),
    ];
    for (what, ending, decision, words) in cases {
        let (decided, message) = decided(ending);
        assert_eq!(decided, decision, "{what}: {message}");
        assert!(message.says(words), "{what}: {message}");
        assert!(!message.contains("error:"), "the message must not repeat the severity: {message}");
    }
}

#[test]
fn undecodable_transaction_exits_with_position_and_recovery_options() {
    let ending = |commit| AttemptEnd::Undecodable { error: refused("22012"), received: Lsn::new(0x20), commit };
    let advance = "SELECT pg_replication_slot_advance('orders', ";
    for (commit, place, way) in [
        (Some(Lsn::new(0x30)), "0/30", format!("{advance}'0/30'::pg_lsn + 1)")),
        (None, "0/20", format!("{advance}'LSN')")),
    ] {
        let (code, message) = decided(ending(commit));
        assert_eq!(code, "4", "{message}");
        let words =
            ["no [SQLSTATE 22012]", place, "[transaction_undecodable]", "walpost repair --fill --since TIME", &way];
        assert!(words.iter().all(|word| message.says(word)), "{message}");
        assert!(message.contains("walpost repair --adopt-slot --yes"), "{message}");
        assert_eq!(message.contains("pg_copy_logical_replication_slot('orders'"), commit.is_none(), "{message}");
        assert!(!decided_with(ending(commit), false).1.contains("adopt-slot"), "{message}");
    }
}

#[cfg(feature = "kafka")]
#[test]
fn inaccessible_topic_exits_at_startup_and_retries_after_streaming() {
    use walpost_kafka::{CheckpointError, DlqError, ReadError};

    for (read, remedy) in [
        (|| ReadError::Missing { topic: "c".to_owned() }, "walpost init"),
        (|| ReadError::Forbidden { topic: "c".to_owned() }, "kafka-acls.sh"),
    ] as [(fn() -> ReadError, &str); 2]
    {
        let checkpoint = || checkpoint::Error::from(CheckpointError::Read(read()));
        let dlq_store = || dlq::Error::from(DlqError::Read(read()));
        for (ending, decision) in [
            (AttemptEnd::Checkpoint(checkpoint()), "6"),
            (AttemptEnd::CheckpointUnavailable(checkpoint()), "retry"),
            (AttemptEnd::Dlq(dlq_store()), "6"),
            (AttemptEnd::DlqUnavailable(dlq_store()), "retry"),
        ] {
            let (decided, message) = decided(ending);
            assert_eq!(decided, decision, "{message}");
            assert!(message.contains(" topic c") && message.contains(remedy), "{message}");
        }
    }
}

#[test]
fn skip_hint_mentions_adopt_slot_only_with_separate_checkpoint() {
    let advance = "pg_replication_slot_advance('orders', '0/10'::pg_lsn + 1)";
    for (keeps_a_checkpoint, end) in
        [(true, format!("{advance}, then walpost repair --adopt-slot --yes")), (false, advance.to_owned())]
    {
        for ending in [ended(Cause::Broken(bad_row())), undelivered(DeliveryClass::Row)] {
            let (_, message) = decided_with(ending, keeps_a_checkpoint);
            assert!(message.ends_with(&end), "{message}");
        }
    }
}

#[test]
fn stop_with_unfinished_work_exits_with_code_9() {
    let cases = [
        Unfinished { unsettled: 3, ..NOTHING_LEFT },
        Unfinished { unsaved: 2, ..NOTHING_LEFT },
        Unfinished { is_mid_transaction: true, ..NOTHING_LEFT },
    ];
    for unfinished in cases {
        for ending in [
            AttemptEnd::StoppedBefore(unfinished),
            AttemptEnd::Session { cause: Cause::Stopped, unfinished, source_error: None },
        ] {
            let (code, message) = decided(ending);
            assert_eq!(code, "9", "{unfinished:?}");
            assert!(message.contains(&unfinished.to_string()) && message.contains("[stop_incomplete]"), "{message}");
        }
    }
}

#[test]
fn slot_that_disappears_before_the_stream_starts_is_checked_again() {
    let PostgresError::Server { error, .. } = refused("42704") else { unreachable!() };
    let relay = || Relay { slot: "orders", keeps_a_checkpoint: true, sink_refusal: Exit::SinkRefused };
    let starting = PostgresError::Server { phase: Phase::Starting, error };
    assert!(matches!(decide(AttemptEnd::Postgres(starting), relay()), Decision::Retry(_)));
    assert!(matches!(decide(lost(refused("42704")), relay()), Decision::End(Err(_))));
}
