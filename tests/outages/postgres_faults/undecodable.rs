//! The server cannot decode or convert a transaction, so every attempt fails and no later row is sent. The relay exits,
//! and the commands in its error message must get it past the transaction.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Ended;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use super::publications::has_filters_and_schemas;
use super::slots::{fill, fill_and_resume};
use crate::support::lost_slot::wait_for_horizon;
use crate::support::rig::{LIMIT, Rig};
use crate::support::telemetry::wait_until_ready;
use crate::support::wording;

/// Sets up an outbox in a database with this encoding.
fn encoded(label: &str, encoding: &str) -> Rig {
    let rig = unprepared(label, encoding);
    rig.init();
    rig
}

/// Like `encoded`, but does not run `walpost init`.
fn unprepared(label: &str, encoding: &str) -> Rig {
    let options = format!("ENCODING '{encoding}' TEMPLATE template0 LOCALE 'C'");
    let database = shared_postgres().fresh_database_with(label, &options).unwrap();
    let mut rig = Rig::empty_in(database, shared_kafka());
    rig.add_outbox("public.outbox", &[]);
    rig.workload().create().unwrap();
    rig.sql("ALTER TABLE outbox ADD made timestamptz NOT NULL DEFAULT clock_timestamp()");
    rig
}

/// Inserts a row with the key `lost`, and appends the SQL expression `bytes` to its `type`.
fn insert_lost(rig: &Rig, bytes: &str) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'order', 'lost', 'Changed' || {bytes}, '{{}}', 0)"
    ));
}

/// Runs `inject` between two batches of good rows. Asserts that the relay exits with code 4 and these patterns, both
/// now and after a restart. It must publish only the earlier rows, and confirm nothing beyond them.
#[track_caller]
fn assert_exits(rig: &Rig, inject: impl FnOnce(), patterns: &[&str]) -> Ended {
    let relay = rig.start();
    wait_until_ready(&relay);
    rig.insert("key", 1, 10);
    rig.assert_delivered(Repeats::Forbidden);
    wait_for_horizon(rig);
    inject();
    let after_bad_row = rig.value("SELECT pg_current_wal_insert_lsn()");
    rig.insert("key", 11, 10);
    let patterns =
        [&["[transaction_undecodable]", "walpost repair --fill", "walpost repair --adopt-slot --yes"], patterns]
            .concat();
    relay.wait(LIMIT).unwrap().assert_said(4, &patterns);
    let restarted = rig.start().wait(LIMIT).unwrap();
    restarted.assert_said(4, &patterns);
    assert_eq!(rig.slot(&format!("confirmed_flush_lsn < '{after_bad_row}'")), "t", "confirmed beyond {after_bad_row}");
    let arrived = rig.consumer().read_to_end(LIMIT).unwrap().len();
    assert_eq!(arrived, 10, "expected the earlier rows once, and none of the later rows");
    restarted
}

/// Returns the last SQL statement in `text` that begins with `start`, up to its first closing parenthesis.
#[track_caller]
fn statement<'a>(text: &'a str, start: &str) -> &'a str {
    let rest = &text[text.rfind(start).unwrap_or_else(|| panic!("{text}"))..];
    &rest[..=rest.find(')').unwrap()]
}

/// Advances the slot as the error message suggests, deletes the bad row, and asserts that all other rows arrive.
#[track_caller]
fn skip_and_resume(rig: &Rig, advance: &str) {
    rig.sql(advance);
    rig.adopt_slot().assert_success();
    rig.sql("DELETE FROM outbox WHERE aggregateid = 'lost'");
    let relay = rig.start();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn failing_row_filter_stops_relay_and_suggested_commands_skip_transaction() {
    let rig = Rig::ready("divided", &["public.outbox"]);
    if !has_filters_and_schemas(&rig) {
        return;
    }
    let name = rig.database.name();
    rig.sql(&format!("ALTER PUBLICATION {name} SET TABLE outbox WHERE (1 / seq IS NOT NULL)"));
    let patterns = ["division by zero [SQLSTATE 22012]", wording::UNDECODABLE_AFTER_LSN, "row filter"];
    let inject = || {
        insert_lost(&rig, "''");
        // Decoding uses the filter that was in effect when the row was inserted, so removing it does not help.
        rig.sql(&format!("ALTER PUBLICATION {name} SET TABLE outbox"));
    };
    let ended = assert_exits(&rig, inject, &patterns);
    let [copy, peek] =
        ["SELECT pg_copy_logical_replication_slot(", "SELECT lsn, data"].map(|sql| statement(&ended.log, sql));
    let seen = rig.sql(&format!("{copy}; {peek}"));
    // The first row is the result of copying the slot.
    let mut lines = seen.iter().skip(1).skip_while(|line| !line[1].contains("lost"));
    let commit = lines.find(|line| line[1].starts_with("COMMIT")).unwrap_or_else(|| panic!("{seen:?}"));
    let advance = statement(&ended.log, "SELECT pg_replication_slot_advance(");
    skip_and_resume(&rig, &advance.replace("LSN", &commit[0]));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn invalid_utf8_in_sql_ascii_database_stops_relay_and_can_be_skipped() {
    let rig = encoded("unchecked", "SQL_ASCII");
    rig.call(&["check"]).assert_said(0, &["[encoding_sql_ascii]", "UTF-8"]);
    let relay = rig.start();
    relay.wait_for_log("[encoding_sql_ascii]", LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    let patterns = ["invalid byte sequence for encoding \"UTF8\": 0xff", "22021", wording::UNDECODABLE_AT_LSN];
    let ended = assert_exits(&rig, || insert_lost(&rig, "chr(255)"), &patterns);
    let advance = statement(&ended.log, "SELECT pg_replication_slot_advance(");
    rig.insert("é", 1, 1);
    skip_and_resume(&rig, advance);
}

#[test]
fn untranslatable_character_stops_relay_and_fill_recovers_after_fix() {
    let rig = encoded("untranslatable", "WIN1252");
    rig.call(&["check"]).assert_said(0, &["[encoding_converted] … WIN1252"]);
    let patterns = ["has no equivalent in encoding \"UTF8\"", "22P05", wording::UNDECODABLE_AT_LSN];
    assert_exits(&rig, || insert_lost(&rig, "chr(129)"), &patterns);
    // `fill` starts after the last row with the key `key`, so only the published rows may keep that key.
    rig.sql("UPDATE outbox SET aggregateid = 'later' WHERE seq > 10");
    fill(&rig).assert_said(4, &["has no equivalent in encoding \"UTF8\""]);
    rig.sql("UPDATE outbox SET type = 'Changed' WHERE aggregateid = 'lost'");
    fill_and_resume(&rig);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn exactly_once_hides_partly_decoded_transaction() {
    let mut rig = unprepared("in_part", "SQL_ASCII");
    rig.keep_all_in_kafka();
    rig.init();
    let inject = || {
        rig.sql(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), 'order', 'lost', \
             'Changed' || CASE seq WHEN 100 THEN chr(255) ELSE '' END, '{}', seq FROM generate_series(1, 100) AS seq",
        );
    };
    let ended = assert_exits(&rig, inject, &["22021", wording::UNDECODABLE_AT_LSN]);
    let advance = statement(&ended.log, "SELECT pg_replication_slot_advance(");
    skip_and_resume(&rig, advance);
}
