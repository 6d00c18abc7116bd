//! One replay command unparks a key that receives events continuously, because the relay automatically marks the rows
//! parked behind a replayed entry.
//!
//! The relay replays 500 entries a round, and the writer adds up to 500 a second. These tests therefore fail on a
//! machine that is so overloaded that a round takes more than a second.

use std::thread;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use super::{LARGE, SMALL, insert_large, small_topics_rig, stop};
use crate::support::rig::{Rig, eventually, lock_cpus};
use crate::support::telemetry::value;
use crate::support::wording;

/// Writes rows of one key, one per transaction, until the table `stop_writing` exists. The pause between rows is
/// shorter than the time to store, find and send a dead letter, so another row is always parked.
const WRITE: &str = "
DO $$ BEGIN
    FOR seq IN 2..30000 LOOP
        INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq)
        VALUES (gen_random_uuid(), 'order', 'a', 'Changed', jsonb_build_object('seq', seq), seq);
        COMMIT;
        PERFORM pg_sleep(0.002);
        EXIT WHEN to_regclass('public.stop_writing') IS NOT NULL OR clock_timestamp() > statement_timestamp() + interval '4 minutes';
    END LOOP;
END $$";

fn assert_one_replay_unparks(rig: &Rig) {
    let _cpus = lock_cpus();
    let relay = rig.start_streaming();
    let parked = || value(&relay, "walpost_dead_letters_total", &[("cause", "parked")]);
    let delivered = || value(&relay, "walpost_delivered_records_total", &[]);
    rig.insert("a", 0, 1);
    insert_large(rig, "a", 1);
    thread::scope(|scope| {
        let database = &rig.database;
        let writer = scope.spawn(|| database.psql(WRITE).unwrap());
        eventually("rows to be parked", || parked() >= 100.0);
        rig.limit_records(LARGE);
        // The broker applies the new limit after a short delay. Mark again only after a failed replay.
        let mut marked_after = None;
        eventually("the key to be unparked during the writes", || {
            let returned = value(&relay, "walpost_dead_letters_ended_total", &[("outcome", "returned")]);
            if marked_after != Some(returned) {
                let marked = rig.call(&["dlq", "replay", "--cause", "row", "--yes"]);
                marked.assert_success();
                // The metric counts a failed replay shortly before the store shows it.
                marked_after = marked.output.contains(wording::DLQ_REPLAY_REQUESTED).then_some(returned);
            }
            value(&relay, "walpost_parked_keys", &[]) == 0.0
        });
        assert!(!writer.is_finished(), "the key was unparked only because the writer finished");
        let (parked_before, delivered_before) = (parked(), delivered());
        eventually("rows to go straight to the broker", || delivered() >= delivered_before + 200.0);
        assert_eq!((parked(), value(&relay, "walpost_dead_letters_open", &[])), (parked_before, 0.0));
        assert!(!writer.is_finished(), "the writer finished too early");
        rig.sql("CREATE TABLE stop_writing ()");
    });
    rig.call(&["dlq", "list"]).assert_said(0, &[wording::DLQ_NO_MATCH]);
    rig.assert_delivered(Repeats::Forbidden);
    stop(relay);
}

/// Returns a rig with a DLQ topic, whose event topics accept only small records.
pub(super) fn kafka_dlq_rig(label: &str, change: impl FnOnce(&mut Rig, &str)) -> Rig {
    let mut rig = Rig::with_tables_on(shared_postgres(), shared_kafka(), label, &["public.outbox"]);
    let name = rig.database.name().to_owned();
    rig.configure(|config| {
        config.set("sink.kafka", "compression.type", r#""none""#).set("dead_letter", "store", r#""kafka""#).set(
            "dead_letter",
            "topic",
            &toml_string(&format!("letters-{name}")),
        )
    });
    change(&mut rig, &name);
    rig.limit_records(SMALL);
    rig.init();
    rig
}

/// Stores the checkpoint in a topic too, which enables exactly-once delivery.
pub(super) fn exactly_once(rig: &mut Rig, name: &str) {
    let topic = toml_string(&format!("checkpoint-{name}"));
    rig.configure(|config| config.set("checkpoint", "store", r#""kafka""#).set("checkpoint", "topic", &topic));
}

#[test]
#[ignore = "slow: needs the CPUs to itself to outrun a writer"]
fn one_replay_unparks_a_busy_key_with_the_table_store() {
    assert_one_replay_unparks(&small_topics_rig("busy"));
}

#[test]
#[ignore = "slow: needs the CPUs to itself to outrun a writer"]
fn one_replay_unparks_a_busy_key_with_the_topic_store() {
    assert_one_replay_unparks(&kafka_dlq_rig("busytopic", |_, _| {}));
}

#[test]
#[ignore = "slow: needs the CPUs to itself to outrun a writer"]
fn one_replay_unparks_a_busy_key_with_exactly_once() {
    assert_one_replay_unparks(&kafka_dlq_rig("busyonce", exactly_once));
}
