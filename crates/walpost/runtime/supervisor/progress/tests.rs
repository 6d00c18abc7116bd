//! Tests of when the last session's progress applies, and how it advances a checkpoint.

use walpost_postgres::checkpoint::{FileStore, SlotStore, Store};
use walpost_postgres::{ConnectionSettings, Endpoint, SlotName};

use super::*;

const SERVER: SystemIdentifier = SystemIdentifier(7);

fn last_session() -> LastSession {
    LastSession {
        system: SERVER,
        timeline: Timeline(1),
        epoch: Epoch(5),
        claim: None,
        position: Lsn::new(0x200),
        commit_time: None,
        first_pending: None,
        unfinished: Unfinished::default(),
    }
}

fn server(system: SystemIdentifier) -> ServerState {
    ServerState {
        system,
        timeline: Timeline(1),
        history: Some(Vec::new()),
        flushed: Lsn::new(0x1000),
        in_recovery: false,
        database: "app".to_owned(),
    }
}

fn stored(position: u64, epoch: u64) -> Checkpoint {
    Checkpoint {
        relay: "r".to_owned(),
        system: SERVER,
        timeline: Timeline(1),
        database: "app".to_owned(),
        slot: "s".to_owned(),
        position: Lsn::new(position),
        commit_time: Some(Timestamp::default()),
        settled_rows: None,
        epoch: Epoch(epoch),
    }
}

#[test]
fn applies_only_to_same_server_and_unchanged_store() {
    let file = AnyStore::Own(Store::file(FileStore::new("unused")));
    let connection = ConnectionSettings::new(Endpoint::new("h", 1), "u", "d");
    let slot = AnyStore::Own(Store::slot(SlotStore::new(connection, "r", SlotName::new("s").unwrap())));
    let cases = [
        ("unchanged", Some(stored(0x100, 5)), SERVER, &file, true),
        ("claimed by another relay, or replaced by an operator", Some(stored(0x100, 6)), SERVER, &file, false),
        ("forgotten", None, SERVER, &file, false),
        ("another server", Some(stored(0x100, 5)), SystemIdentifier(8), &file, false),
        ("the slot store has no epoch", Some(stored(0x100, 0)), SERVER, &slot, true),
        ("no slot", None, SERVER, &slot, false),
    ];
    for (what, stored, system, store, expected) in cases {
        assert_eq!(last_session().applies_to(stored.as_ref(), &server(system), store), expected, "{what}");
    }
}

#[test]
fn checkpoint_is_gone_when_missing_or_recreated() {
    for (what, stored, expected) in [
        ("unchanged", Some(stored(0x200, 5)), false),
        ("claimed by another relay, or replaced by an operator", Some(stored(0x100, 6)), false),
        ("an empty topic", None, true),
        ("a topic recreated by init", Some(stored(0x200, 1)), true),
    ] {
        assert_eq!(last_session().is_gone(stored.as_ref()), expected, "{what}");
    }
}

#[test]
fn survives_own_claim_with_or_without_response() {
    let file = AnyStore::Own(Store::file(FileStore::new("unused")));
    let before = stored(0x100, 5);
    let mut last_session = last_session();
    last_session.begin_claim(Some(&before), last_session.position);
    let cases = [
        ("not written", before, true),
        ("written, but the response was lost", stored(0x200, 6), true),
        ("another relay claimed the stored position", stored(0x100, 6), false),
        ("another relay claimed and advanced", stored(0x300, 6), false),
        ("another relay claimed after us", stored(0x200, 7), false),
    ];
    for (what, stored, expected) in cases {
        assert_eq!(last_session.applies_to(Some(&stored), &server(SERVER), &file), expected, "{what}");
    }
    last_session.claimed(Epoch(6));
    assert!(last_session.applies_to(Some(&stored(0x200, 6)), &server(SERVER), &file), "claim confirmed");
    assert!(!last_session.applies_to(Some(&stored(0x100, 5)), &server(SERVER), &file), "rewound by an operator");
}

#[test]
fn advances_checkpoint_but_never_rewinds_it() {
    let ahead = last_session().advance(&stored(0x100, 5));
    assert_eq!(
        (ahead.position, ahead.epoch, ahead.commit_time),
        (Lsn::new(0x200), Epoch(5), Some(Timestamp::default()))
    );
    assert_eq!(last_session().advance(&stored(0x300, 5)), stored(0x300, 5));
}

#[test]
fn describes_only_nonzero_unfinished_work() {
    let describe =
        |unsettled, unsaved, is_mid_transaction| Unfinished { unsettled, unsaved, is_mid_transaction }.to_string();
    assert_eq!(describe(2, 0, false), "2 rows neither delivered nor dead-lettered");
    assert_eq!(describe(0, 1, false), "1 row delivered or dead-lettered after the last checkpoint");
    assert_eq!(describe(0, 0, true), "a partly settled transaction");
    assert_eq!(
        describe(1, 3, true),
        "1 row neither delivered nor dead-lettered, a partly settled transaction, 3 rows delivered or dead-lettered \
         after the last checkpoint"
    );
}

#[test]
fn unfinished_work_passes_only_to_an_instance_that_has_taken_over() {
    for (what, stored, is_handed_over) in [
        ("unchanged", stored(0x100, 5), false),
        ("saved up to the pending row", stored(0x200, 5), false),
        ("recreated", stored(0x100, 1), false),
        ("another server", Checkpoint { system: SystemIdentifier(8), ..stored(0x300, 6) }, false),
        ("claimed", stored(0x100, 6), true),
        ("advanced in a store without epochs", stored(0x300, 5), true),
    ] {
        let mut last_session = last_session();
        last_session.unfinished.unsettled = 1;
        last_session.hand_over(&stored);
        assert_eq!(last_session.unfinished.is_empty(), is_handed_over, "{what}");
    }
}
