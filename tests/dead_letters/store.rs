//! The PostgreSQL DLQ store, as the relay uses it.

use std::time::{Duration, Instant};

use walpost_core::dlq::{Inventory, Parked, Request};
use walpost_core::position::Place;
use walpost_core::record::Headers;
use walpost_postgres::client::error::Class;
use walpost_postgres::dlq::Error;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{Database, PostgresEndpoint};

use super::*;
use crate::support::wording;

/// Stores the dead letter, marks it for replay, and returns what the store reads back.
#[track_caller]
fn round_trip(fixture: &mut TableFixture, entry: &DeadLetter) -> DeadLetter {
    fixture.add(std::slice::from_ref(entry));
    fixture.database.psql("UPDATE walpost.dead_letter SET state = 'replay' WHERE state = 'waiting'").unwrap();
    let [marked] = fixture.marked(false).try_into().unwrap();
    assert_eq!(marked.request, Request::Replay);
    fixture.conclude(marked.id.0, Conclusion::Sent);
    marked.letter
}

/// Returns dead letters with edge-case values.
fn edge_cases() -> Vec<DeadLetter> {
    let header =
        |name: &str, value: Option<&[u8]>| Header { name: name.into(), value: value.map(Bytes::copy_from_slice) };
    let headers: Headers = vec![
        header("größe", Some("✓ 'quoted' \"twice\"\n".as_bytes())),
        header("same", Some(b"1")),
        header("same", Some(b"2")),
        header("null", None),
        header("empty", Some(b"")),
        header("bytes", Some(b"\xff\x00\\")),
    ]
    .into();
    let recorded = |ordinal, change: &dyn Fn(&mut Record)| {
        let mut entry = dead_letter(ordinal, "k", row_error("odd"));
        if let Some(record) = &mut entry.record {
            change(record);
        }
        entry
    };
    let keyed = |ordinal, route: Option<&'static [u8]>, key: &'static [u8]| DeadLetter {
        parking_key: Some(ParkingKey {
            table: outbox(),
            route: route.map(Bytes::from_static),
            key: Bytes::from_static(key),
        }),
        ..dead_letter(ordinal, "k", row_error("odd"))
    };
    let name = "n".repeat(63);
    // From a server whose clock is wrong.
    let before_1970 = Timestamp::from_postgres_micros(-1_000_000_000_000_001);
    let early = recorded(36, &|record| record.timestamp_ms = before_1970.unix_millis());
    vec![
        DeadLetter { commit_time: before_1970, ..early },
        recorded(10, &|record| record.headers = headers.clone()),
        recorded(11, &|record| record.value = None),
        recorded(12, &|record| record.value = Some(Bytes::new())),
        recorded(13, &|record| record.value = Some(Bytes::from_static(b"made by a \xff\x00 converter"))),
        recorded(14, &|record| {
            (record.key, record.partition) = (None, Some(7));
            (record.timestamp_ms, record.is_dated_by_row) = (-1, true);
        }),
        recorded(15, &|record| record.topic = "größe\0 \\ ".into()),
        keyed(20, None, b""),
        keyed(21, Some(b""), "größe 東京 ✓".as_bytes()),
        keyed(22, Some(b"it's \"quoted\"; \\ --"), br"back\slash\x00"),
        keyed(23, Some(b"latin \xe4"), b"no text \xff"),
        DeadLetter { parking_key: None, ..dead_letter(30, "k", row_error("no key")) },
        DeadLetter { event_id: None, record: None, ..dead_letter(31, "k", row_error("größe: → ✓ \\ \0")) },
        DeadLetter {
            parking_key: None,
            table: TableName { schema: name.clone(), table: format!("{}\"'ü", "t".repeat(50)) },
            ..dead_letter(32, "k", route_error("long names"))
        },
        DeadLetter {
            row: Row { insert: Bytes::from_static(b"\0\xff"), ..Row::default() },
            ..dead_letter(33, "k", row_error("row"))
        },
        DeadLetter { cause: Cause::Parked, ..dead_letter(34, "k", Cause::Parked) },
        dead_letter(u64::MAX / 2, "k", row_error("a large ordinal")),
    ]
}

#[test]
fn dead_letters_round_trip() {
    let mut fixture = TableFixture::new("letters");
    for entry in edge_cases() {
        assert_eq!(round_trip(&mut fixture, &entry), entry);
    }
    let kept =
        "SELECT count(*) FILTER (WHERE payload IS NOT NULL) || ' ' || count(payload_column) FROM walpost.dead_letter";
    // Only three payloads are stored separately: the converted one, the empty one, and the one whose row cannot be
    // decoded.
    assert_eq!(fixture.value(kept), "3 12");
}

/// Creates a database with the given encoding and the DLQ table.
fn database_with_encoding(endpoint: &PostgresEndpoint, label: &str, encoding: &str) -> Database {
    let database = endpoint.fresh_database(label).unwrap();
    let name = database.name();
    endpoint.psql("postgres", &format!("DROP DATABASE {name}")).unwrap();
    let create = format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING '{encoding}' LC_COLLATE 'C' LC_CTYPE 'C'");
    endpoint.psql("postgres", &create).unwrap();
    // `walpost init` also sends the migration in UTF-8.
    database.psql(&format!("SET client_encoding = 'UTF8'; {TABLE}")).unwrap();
    database
}

#[test]
fn dead_letters_round_trip_in_other_database_encodings() {
    for (label, encoding) in [("latin", "LATIN1"), ("ascii", "SQL_ASCII")] {
        let mut fixture = TableFixture::on(database_with_encoding(shared_postgres(), label, encoding));
        for entry in edge_cases().into_iter().filter(|entry| entry.table == outbox()) {
            assert_eq!(round_trip(&mut fixture, &entry), entry, "{encoding}");
        }
        let listed = fixture.dlq(&["list", "--state", "sent", "--key", "größe 東京 ✓"]);
        listed.assert_said(0, &["größe 東京 ✓", &wording::dead_letters(1)]);
    }
}

#[test]
fn duplicate_row_reuses_its_entry_and_does_not_reopen_an_ended_one() {
    let mut fixture = TableFixture::new("again");
    let (first, second) = (dead_letter(0, "a", row_error("first")), dead_letter(1, "a", Cause::Parked));
    assert_eq!(fixture.add(&[first.clone(), second.clone()]), [true, true]);
    // After a crash the row arrives again, now parked behind its own dead letter. It may even appear twice in one call.
    let again = DeadLetter { cause: Cause::Parked, ..first };
    assert_eq!(fixture.add(&[again.clone(), second.clone(), again.clone()]), [false; 3]);
    let summary = "SELECT string_agg(concat_ws(' ', id, cause, reason, attempts, last_at > first_at), ', ' ORDER BY \
                   id) FROM walpost.dead_letter";
    assert_eq!(fixture.value(summary), "1 row [row_unpublishable] first 3 t, 2 parked 2 t");
    fixture.database.psql("UPDATE walpost.dead_letter SET state = 'replay'").unwrap();
    fixture.conclude(1, Conclusion::Sent);
    fixture.conclude(2, Conclusion::Dropped);
    assert_eq!(fixture.add(&[again, second]), [false, false], "an ended entry is not new");
    let summary = "SELECT string_agg(concat_ws(' ', id, state, attempts), ', ' ORDER BY id) FROM walpost.dead_letter";
    assert_eq!(fixture.value(summary), "1 sent 4, 2 dropped 2");
    fixture
        .database
        .psql("UPDATE walpost.dead_letter SET system_identifier = 18446744073709551615 WHERE id = 1")
        .unwrap();
    fixture.add(&[dead_letter(0, "a", row_error("of this cluster"))]);
    assert_eq!(fixture.states().matches(',').count(), 2, "another cluster's entry was mistaken for ours");
    fixture.dlq(&["drop", "--reason", "of this cluster", "--yes"]).assert_success();
    let theirs = fixture.next()[0];
    fixture.conclude(theirs, Conclusion::Dropped);
    let other_relay = store_of(&fixture.database, "other");
    let mut ours = std::mem::replace(&mut fixture.store, other_relay);
    fixture.add(&[dead_letter(0, "a", row_error("of another relay"))]);
    assert_eq!(fixture.states().matches(',').count(), 3);
    assert_eq!(fixture.wait(ours.inventory()).unwrap(), Inventory::default());
}

#[test]
fn inventory_counts_keys_causes_and_bytes_of_open_entries() {
    let mut fixture = TableFixture::new("inventory");
    assert_eq!(fixture.runtime.block_on(fixture.store.inventory()).unwrap(), Inventory::default());
    two_queues(&mut fixture);
    let size = |ordinal, key| dead_letter(ordinal, key, Cause::Parked).parked_bytes();
    let key = |key| dead_letter(0, key, Cause::Parked).parking_key.unwrap();
    let inventory = fixture.runtime.block_on(fixture.store.inventory()).unwrap();
    let place = |ordinal| {
        Place::of(dead_letter(ordinal, "a", Cause::Parked).identity, dead_letter(0, "a", Cause::Parked).commit_time)
    };
    let parked = |text, count, first| Parked { key: key(text), entries: count, first: place(first), has_failed: true };
    assert_eq!(inventory.parked, [parked("a", 3, 0), parked("b", 2, 3)]);
    assert_eq!((inventory.roots, inventory.parked_bytes), (3, size(1, "a") + size(2, "a") + size(4, "b")));
    fixture.dlq(&["drop", "--all", "--yes"]).assert_success();
    fixture.conclude(4, Conclusion::Dropped);
    fixture.conclude(5, Conclusion::Dropped);
    let inventory = fixture.runtime.block_on(fixture.store.inventory()).unwrap();
    assert_eq!((inventory.entries, inventory.parked, inventory.roots), (4, vec![parked("a", 3, 0)], 2));
    // Give entry 3 a lower LSN but a later time, as if it had been moved here from another cluster.
    let other =
        "UPDATE walpost.dead_letter SET commit_lsn = '0/1', commit_time = commit_time + interval '1 day' WHERE id = 3";
    fixture.database.psql(other).unwrap();
    let first = fixture.runtime.block_on(fixture.store.inventory()).unwrap().parked[0].first;
    let expected = Place { commit_lsn: Lsn::new(1), ordinal: 2, ..place(0) };
    assert_eq!(first, expected, "the lowest position and the earliest time");
}

#[test]
fn marked_returns_the_next_entries_per_key_up_to_an_unmarked_one() {
    let mut fixture = TableFixture::new("marked");
    two_queues(&mut fixture);
    assert_eq!(fixture.next(), [0; 0]);
    let mark = |fixture: &TableFixture, ids: &str| {
        fixture.database.psql(&format!("UPDATE walpost.dead_letter SET state = 'replay' WHERE id IN ({ids})")).unwrap();
    };
    mark(&fixture, "2, 4, 6");
    assert_eq!(fixture.next(), [4, 6], "1 blocks 2");
    let overtaking: Vec<i64> = fixture.marked(true).iter().map(|marked| marked.id.0).collect();
    assert_eq!(overtaking, [2, 4, 6]);
    assert_eq!(fixture.runtime.block_on(fixture.store.marked(1, false)).unwrap()[0].id, DeadLetterId(4));
    mark(&fixture, "1, 3, 5");
    assert_eq!(fixture.next(), [1, 2, 3, 4, 5, 6]);
    let shared: Vec<i64> =
        fixture.runtime.block_on(fixture.store.marked(3, false)).unwrap().iter().map(|marked| marked.id.0).collect();
    assert_eq!(shared, [1, 4, 6], "the keys share the limit");
    fixture.conclude(1, Conclusion::Sent);
    fixture.conclude(4, Conclusion::Returned(row_error("still too large")));
    assert_eq!(fixture.next(), [2, 3, 6], "4 failed again and blocks 5");
    assert_eq!(fixture.states(), "1 sent, 2 replay, 3 replay, 4 waiting, 5 replay, 6 replay");
}

#[test]
fn failed_replay_stores_the_new_reason_and_counts_as_failed() {
    let mut fixture = TableFixture::new("returned");
    two_queues(&mut fixture);
    fixture.dlq(&["replay", "--key", "a", "--yes"]).assert_success();
    fixture.conclude(1, Conclusion::Sent);
    fixture.conclude(2, Conclusion::Returned(row_error("größer als erlaubt")));
    // The response was lost, so the relay repeats the call.
    fixture.conclude(2, Conclusion::Returned(row_error("größer als erlaubt")));
    let second =
        "SELECT concat_ws(' ', state, cause, reason, attempts, ended_at) FROM walpost.dead_letter WHERE id = 2";
    assert_eq!(fixture.value(second), "waiting row [row_unpublishable] größer als erlaubt 2");
    assert_eq!(fixture.runtime.block_on(fixture.store.inventory()).unwrap().roots, 3);
    fixture.dlq(&["replay", "--id", "2", "--yes"]).assert_success();
    fixture.conclude(2, Conclusion::Sent);
    let second = "SELECT concat_ws(' ', state, attempts, ended_at IS NOT NULL) FROM walpost.dead_letter WHERE id = 2";
    assert_eq!(fixture.value(second), "sent 3 t");
}

#[test]
fn batch_is_stored_atomically() {
    let mut fixture = TableFixture::new("none");
    let refused = dead_letter(u64::MAX, "a", row_error("no such ordinal"));
    let error =
        fixture.runtime.block_on(fixture.store.write(&[dead_letter(0, "a", row_error("fine")), refused])).unwrap_err();
    assert!(error.to_string().contains("18446744073709551615"), "{error}");
    fixture.database.psql("ALTER TABLE walpost.dead_letter ADD CHECK (ordinal < 600)").unwrap();
    let many: Vec<DeadLetter> = (0..=600).map(|ordinal| dead_letter(ordinal, "a", Cause::Parked)).collect();
    assert!(
        fixture.runtime.block_on(fixture.store.write(&many)).is_err(),
        "the second statement of the transaction fails"
    );
    assert_eq!(fixture.value("SELECT count(*) FROM walpost.dead_letter"), "0");
    fixture.add(&many[..600]);
    let in_order = "SELECT count(*) || ' ' || bool_and(ordinal = place - 1) FROM (SELECT ordinal, row_number() OVER \
                    (ORDER BY id) AS place FROM walpost.dead_letter) AS kept";
    assert_eq!(fixture.value(in_order), "600 true");
}

#[test]
fn reconnects_after_a_failure_and_commits_synchronously() {
    let mut fixture = TableFixture::new("reconnect");
    let name = fixture.database.name().to_owned();
    fixture.database.psql(&format!("ALTER DATABASE {name} SET synchronous_commit = off")).unwrap();
    fixture
        .database
        .psql(
            "CREATE FUNCTION told() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN NEW.reason = current_setting('synchronous_commit'); RETURN NEW; END $$; \
             CREATE TRIGGER told BEFORE INSERT ON walpost.dead_letter FOR EACH ROW EXECUTE FUNCTION told()",
        )
        .unwrap();
    fixture.add(&[dead_letter(0, "a", row_error("first"))]);
    fixture
        .database
        .psql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> \
               pg_backend_pid()",
        )
        .unwrap();
    fixture.add(&[dead_letter(1, "a", row_error("second"))]);
    fixture.database.psql("ALTER TABLE walpost.dead_letter RENAME TO away").unwrap();
    let error = fixture.runtime.block_on(fixture.store.write(&[dead_letter(2, "a", row_error("third"))])).unwrap_err();
    assert!(matches!(error, Error::NoTable) && error.class() == Class::NeedsOperator, "{error}");
    fixture.database.psql("ALTER TABLE walpost.away RENAME TO dead_letter").unwrap();
    fixture.add(&[dead_letter(2, "a", row_error("third"))]);
    assert_eq!(fixture.value("SELECT string_agg(reason, ' ') FROM walpost.dead_letter"), "on on on");
}

#[test]
fn store_works_after_a_canceled_write() {
    let mut fixture = TableFixture::new("given_up");
    let entries = [dead_letter(0, "a", row_error("first"))];
    crate::support::rig::while_locked(&fixture.database, "LOCK walpost.dead_letter IN SHARE MODE", || {
        let write = fixture.store.write(&entries);
        let canceled =
            fixture.runtime.block_on(async { tokio::time::timeout(Duration::from_millis(100), write).await });
        assert!(canceled.is_err(), "the lock did not block the write");
    });
    fixture.add(&[dead_letter(1, "a", row_error("second"))]);
    assert_eq!(fixture.value("SELECT bool_or(ordinal = 1) FROM walpost.dead_letter"), "t");
}

#[test]
fn purges_only_expired_ended_entries() {
    let mut fixture = TableFixture::new("kept");
    two_queues(&mut fixture);
    fixture.dlq(&["replay", "--all", "--yes"]).assert_success();
    for id in [1, 2, 6] {
        fixture.conclude(id, Conclusion::Sent);
    }
    fixture
        .database
        .psql(
            "UPDATE walpost.dead_letter SET first_at = now() - interval '30 days'; \
               UPDATE walpost.dead_letter SET ended_at = now() - interval '8 days' WHERE id IN (1, 6)",
        )
        .unwrap();
    // A store purges once a minute, but a new store purges immediately.
    fixture.store = store_of(&fixture.database, fixture.database.name());
    assert_eq!(fixture.runtime.block_on(fixture.store.inventory()).unwrap().entries, 3);
    assert_eq!(fixture.states(), "2 sent, 3 replay, 4 replay, 5 replay");
    fixture.database.psql("UPDATE walpost.dead_letter SET ended_at = now() - interval '8 days' WHERE id = 2").unwrap();
    assert_eq!(fixture.next(), [3, 4, 5]);
    assert_eq!(fixture.states(), "2 sent, 3 replay, 4 replay, 5 replay", "the store purges only once a minute");
    fixture.store = store_of(&fixture.database, fixture.database.name());
    assert_eq!(fixture.next(), [3, 4, 5]);
    assert_eq!(fixture.states(), "3 replay, 4 replay, 5 replay");
}

#[test]
#[ignore = "slow: writes many megabytes"]
fn very_large_row_is_stored_once_and_round_trips() {
    const SIZE: usize = 200 << 20;
    let mut fixture = TableFixture::new("large");
    let mut large = dead_letter(0, "a", row_error("the record is too large"));
    // Use a pseudo-random payload, so that PostgreSQL cannot compress it.
    let mut state: u64 = 1;
    let payload: Vec<u8> = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        b'a' + u8::try_from(state >> 60).unwrap()
    })
    .take(SIZE)
    .collect();
    large.row = row("event-0", Some(b"a"), Some(&payload));
    if let Some(record) = &mut large.record {
        record.value = Some(Bytes::from(payload));
    }
    let since = Instant::now();
    assert!(round_trip(&mut fixture, &large) == large, "the entry changed in the round trip");
    assert!(since.elapsed() < 2 * crate::support::rig::LIMIT, "{:?}", since.elapsed());
    let stored = fixture.value("SELECT pg_total_relation_size('walpost.dead_letter')").parse::<usize>().unwrap();
    assert!(stored < SIZE + SIZE / 2, "{stored} bytes");
    fixture.dlq(&["show", "1"]).assert_said(0, &["209715200 … 2048"]);
}

/// Returns `id state marked_by` for every open entry. A `*` stands for an automatic mark.
fn open_entries(fixture: &TableFixture) -> String {
    fixture
        .value(
            "SELECT coalesce(string_agg(concat_ws(' ', id, state, marked_by), ', ' ORDER BY id), '') FROM \
                walpost.dead_letter WHERE state IN ('waiting', 'replay', 'drop')",
        )
        .replace(wording::DLQ_FOLLOWER, "*")
}

#[test]
fn parked_entries_are_marked_once_nothing_blocks_them() {
    let mut fixture = TableFixture::new("followed");
    two_queues(&mut fixture);
    fixture.add(&[dead_letter(6, "a", row_error("odd")), dead_letter(7, "a", Cause::Parked)]);
    fixture.database.psql("UPDATE walpost.dead_letter SET state = 'drop', marked_at = now() WHERE id = 1").unwrap();
    assert_eq!(fixture.next(), [1]);
    fixture.conclude(1, Conclusion::Dropped);
    assert_eq!(open_entries(&fixture), "2 replay*, 3 replay*, 4 waiting, 5 waiting, 6 waiting, 7 waiting, 8 waiting");
    assert_eq!(fixture.next(), [2, 3]);
    // Entry 2 now fails itself, so it waits for an operator.
    fixture.conclude(2, Conclusion::Returned(row_error("odd")));
    assert_eq!(fixture.next(), [0; 0]);
    assert_eq!(open_entries(&fixture), "2 waiting, 3 replay*, 4 waiting, 5 waiting, 6 waiting, 7 waiting, 8 waiting");
    // The response is lost, so the relay repeats the call.
    for _ in 0..2 {
        let conclusions = [
            (DeadLetterId(2), Conclusion::Sent),
            (DeadLetterId(3), Conclusion::Sent),
            (DeadLetterId(7), Conclusion::Dropped),
        ];
        fixture.runtime.block_on(fixture.store.conclude(&conclusions)).unwrap();
        assert_eq!(open_entries(&fixture), "4 waiting, 5 waiting, 6 waiting, 8 replay*");
    }
    // New parked entries are marked too, up to the next failed one. So are parked entries whose key has no open entry.
    let later = [
        dead_letter(20, "a", Cause::Parked),
        dead_letter(21, "a", row_error("odd")),
        dead_letter(22, "a", Cause::Parked),
    ];
    fixture.add(
        &[
            &later[..],
            &[
                dead_letter(23, "b", Cause::Parked),
                dead_letter(24, "c", Cause::Parked),
                dead_letter(25, "c", Cause::Parked),
            ],
        ]
        .concat(),
    );
    let expected = "4 waiting, 5 waiting, 6 waiting, 8 replay*, 9 replay*, 10 waiting, 11 waiting, 12 waiting, 13 \
                    replay*, 14 replay*";
    assert_eq!(open_entries(&fixture), expected);
    // Duplicates keep their state and position, and an ended entry does not block later ones.
    fixture.add(&[&later[..], &[dead_letter(0, "a", row_error("odd"))]].concat());
    assert_eq!(open_entries(&fixture), expected);
    fixture
        .database
        .psql("UPDATE walpost.dead_letter SET state = 'dropped', ended_at = now() WHERE key = 'b'")
        .unwrap();
    fixture.add(&[dead_letter(3, "b", row_error("odd")), dead_letter(30, "b", Cause::Parked)]);
    assert_eq!(
        fixture.value("SELECT max(id) || ' ' || (array_agg(state ORDER BY id DESC))[1] FROM walpost.dead_letter"),
        "20 replay"
    );
}

#[test]
fn inventory_marks_parked_entries_whose_blocker_was_deleted() {
    let mut fixture = TableFixture::new("healed");
    two_queues(&mut fixture);
    fixture
        .database
        .psql(
            "DELETE FROM walpost.dead_letter WHERE id IN (1, 4); UPDATE walpost.dead_letter SET marked_at = now() \
               WHERE id = 3",
        )
        .unwrap();
    assert_eq!(fixture.next(), [0; 0]);
    assert_eq!(fixture.runtime.block_on(fixture.store.inventory()).unwrap().entries, 4);
    assert_eq!(open_entries(&fixture), "2 replay*, 3 waiting, 5 replay*, 6 waiting", "entry 3 was unmarked");
    assert_eq!(fixture.next(), [2, 5]);
}

#[test]
fn long_queue_is_as_fast_as_a_short_one() {
    let mut fixture = TableFixture::new("long");
    fixture.add(&[dead_letter(0, "a", row_error("first")), dead_letter(1, "b", row_error("second"))]);
    // Take the fastest of many runs, because other processes disturbed it the least.
    let fastest = |fixture: &mut TableFixture, next: &[i64]| {
        let timings = (0..30).map(|_| {
            let since = Instant::now();
            let marked = fixture.runtime.block_on(fixture.store.marked(2, false)).unwrap();
            let elapsed = since.elapsed();
            assert_eq!(marked.iter().map(|marked| marked.id.0).collect::<Vec<_>>(), next);
            elapsed
        });
        timings.min().unwrap()
    };
    let short = fastest(&mut fixture, &[]);
    fixture
        .database
        .psql(
            "INSERT INTO walpost.dead_letter (relay, system_identifier, timeline, commit_lsn, ordinal, commit_time, \
               outbox_schema, outbox_table, route, key, queue, state, cause, relation_message, insert_message) SELECT \
               relay, system_identifier, timeline, commit_lsn, n, commit_time, outbox_schema, outbox_table, route, \
               key, queue, 'replay', 'parked', relation_message, insert_message FROM walpost.dead_letter, \
               generate_series(10, 50000) AS n WHERE id = 1; UPDATE walpost.dead_letter SET state = 'replay'; ANALYZE \
               walpost.dead_letter",
        )
        .unwrap();
    let long = fastest(&mut fixture, &[1, 2]);
    assert!(long < 5 * short + Duration::from_millis(20), "{long:?} compared with {short:?}");

    // Time appending to the queue and concluding its first entry.
    let since = Instant::now();
    fixture.add(&[dead_letter(60_000, "b", Cause::Parked)]);
    fixture.add(&[dead_letter(60_001, "a", Cause::Parked)]);
    let appended = since.elapsed();
    let since = Instant::now();
    fixture.database.psql("UPDATE walpost.dead_letter SET state = 'waiting', marked_by = NULL WHERE id > 2").unwrap();
    let bulk = since.elapsed();
    fixture.database.psql("VACUUM ANALYZE walpost.dead_letter").unwrap();
    let since = Instant::now();
    fixture.conclude(1, Conclusion::Sent);
    let concluded = since.elapsed();
    eprintln!("appended in {appended:?}, concluded in {concluded:?}");
    // The bulk UPDATE is the yardstick, so that the check also holds on a busy machine.
    assert!(appended.max(concluded) < bulk.max(Duration::from_secs(1)), "{appended:?}, {concluded:?}, {bulk:?}");
    let marked = fixture.value("SELECT count(*) FROM walpost.dead_letter WHERE state = 'replay' AND id > 2");
    assert!((1..2000).contains(&marked.parse::<i64>().unwrap()), "{marked}: one call must mark a limited batch");
    let next = fixture.marked(false);
    assert!(next.len() > 1, "{next:?}");
}

#[test]
fn mark_set_during_a_replay_survives_its_failure() {
    let mut fixture = TableFixture::new("remarked");
    two_queues(&mut fixture);
    fixture.dlq(&["replay", "--all", "--yes"]).assert_success();
    assert_eq!(fixture.next(), [1, 2, 3, 4, 5, 6]);
    // During the replay, an operator drops entry 1, and drops then replays entry 4.
    fixture.dlq(&["drop", "--id", "1,4", "--state", "replay", "--yes"]).assert_success();
    fixture.dlq(&["replay", "--id", "4", "--state", "drop", "--yes"]).assert_success();
    let returned = || Conclusion::Returned(row_error("still too large"));
    for id in [1, 4, 6] {
        fixture.conclude(id, returned());
    }
    assert_eq!(fixture.states(), "1 drop, 2 replay, 3 replay, 4 replay, 5 replay, 6 waiting");
    let first = "SELECT concat_ws(' ', attempts, reason, ended_at) FROM walpost.dead_letter WHERE id = 1";
    assert_eq!(fixture.value(first), "2 [row_unpublishable] still too large");
    assert_eq!(fixture.marked(false)[0].request, Request::Drop);
    // An entry that the broker acknowledged counts as sent, even if a drop was requested in the meantime.
    fixture.dlq(&["drop", "--id", "2", "--state", "replay", "--yes"]).assert_success();
    fixture.conclude(2, Conclusion::Sent);
    assert_eq!(fixture.states(), "1 drop, 2 sent, 3 replay, 4 replay, 5 replay, 6 waiting");
}

#[test]
fn damaged_entry_is_reported_blocks_only_its_key_and_can_be_dropped() {
    let cases: &[(&str, &str)] = &[
        ("headers", "headers = '{}'"),
        ("timestamp_ms", "timestamp_ms = NULL"),
        ("payload_column", "payload_column = 99"),
        ("row_sha256", "row_sha256 = '\\x00'"),
        ("event_id", "event_id = '\\q'"),
        ("key", "key = '\\q'"),
        ("ordinal", "ordinal = -1"),
    ];
    let mut fixture = TableFixture::new("damaged");
    for (column, change) in cases {
        fixture.database.psql("TRUNCATE walpost.dead_letter RESTART IDENTITY").unwrap();
        two_queues(&mut fixture);
        let mark = |state: &str| {
            let change = format!("UPDATE walpost.dead_letter SET state = '{state}' WHERE id = 1");
            fixture.database.psql(&change).unwrap();
        };
        fixture.database.psql("UPDATE walpost.dead_letter SET state = 'replay'").unwrap();
        fixture.database.psql(&format!("UPDATE walpost.dead_letter SET {change} WHERE id = 1")).unwrap();
        let damage = format!("[dlq_entry_damaged] … {column} … walpost dlq drop --id 1");
        let damage_by_id = |marked: &[Marked]| -> Vec<(i64, Option<bool>)> {
            let is_damaged =
                |marked: &Marked| marked.fetched.clone().map(|fetched| fetched.unwrap_err().to_string().says(&damage));
            marked.iter().map(|marked| (marked.id.0, is_damaged(marked))).collect()
        };
        let rest = |ids: &[i64]| ids.iter().map(|id| (*id, None)).collect::<Vec<_>>();
        let marked = fixture.wait(store_of(&fixture.database, fixture.database.name()).marked(100, false)).unwrap();
        assert_eq!(damage_by_id(&marked), [vec![(1, Some(true))], rest(&[4, 5, 6])].concat(), "{column}");
        let marked = fixture.wait(store_of(&fixture.database, fixture.database.name()).marked(100, true)).unwrap();
        assert_eq!(damage_by_id(&marked), [vec![(1, Some(true))], rest(&[2, 3, 4, 5, 6])].concat(), "{column}");
        mark("drop");
        let marked = fixture.marked(false);
        assert_eq!((marked.len(), marked[0].request), (6, Request::Drop), "{column}");
        fixture.conclude(1, Conclusion::Dropped);
        assert_eq!(fixture.next(), [2, 3, 4, 5, 6], "{column}");
        fixture.dlq(&["list", "--state", "dropped"]).assert_said(0, &[&wording::dead_letters(1)]);
    }
}
