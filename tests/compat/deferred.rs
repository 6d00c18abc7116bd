//! A release's deferred rows still go out by themselves and in order, and its records of added outboxes still apply.

use serde::{Deserialize, Serialize};
use walpost_testkit::destinations::{Server as _, Webhook};

use super::relocation::{dump, restore, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::events::stop;
use crate::support::rig::{Rig, eventually};

const FILE: &str = "deferred.json";
const FILE_OF_SENT_ROWS: &str = "sent_deferred.json";

/// Gives the stored rows and records the identifiers and positions of the test's cluster.
const MOVE_RECORDS: &str = "
UPDATE walpost.dead_letter SET system_identifier = (SELECT system_identifier FROM pg_control_system());
UPDATE walpost.publisher
SET observed = jsonb_set(observed, '{outbox public.shipping, membership}', to_jsonb(pg_publication_rel.oid))
FROM pg_publication_rel WHERE prrelid = 'shipping'::regclass";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outboxes, the publication and the schema `walpost`.
    database: Vec<String>,
}

impl Fixture {
    fn restore(&self) -> (Rig, Webhook) {
        let mut rig = restore(&self.database);
        rig.sql(MOVE_RECORDS);
        let receiver = start_receiver(&mut rig);
        (rig, receiver)
    }
}

/// Starts a receiver without topics, and makes the relay defer their rows.
fn start_receiver(rig: &mut Rig) -> Webhook {
    let receiver = Webhook::start().unwrap();
    rig.configure(|config| receiver.configure(config, &receiver.ports()));
    rig.configure(|config| config.set("dead_letter", "on_closed_route", "'defer'"));
    receiver
}

/// Writes an event whose route is the name of its table.
fn write(rig: &Rig, table: &str, payload: u32) {
    rig.sql(&format!("INSERT INTO {table} (aggregatetype, aggregateid, payload) VALUES ('{table}', 'key', {payload})"));
}

/// Opens the route of a table, and returns the payloads that arrive without an operator's help.
fn release(rig: &Rig, receiver: &Webhook, table: &str, count: usize) -> Vec<String> {
    let topic = format!("outbox.event.{table}");
    receiver.create_topic(&topic).unwrap();
    let relay = rig.start_streaming();
    let mut payloads = Vec::new();
    eventually("the deferred events", || {
        assert!(relay.is_running(), "{}", relay.log());
        payloads.extend(receiver.take(&topic).unwrap().iter().map(|record| record.value_text()));
        payloads.len() >= count
    });
    payloads
}

/// Defers two rows of `outbox`, whose topic is missing, and two of `shipping`, which the relay's file lacks. The outbox
/// `returns` had a row before it was added.
fn record() -> Fixture {
    let mut rig = rig_with_outbox();
    let _receiver = start_receiver(&mut rig);
    rig.init();
    rig.catch_up();
    rig.sql("CREATE TABLE shipping (LIKE outbox INCLUDING ALL); CREATE TABLE returns (LIKE outbox INCLUDING ALL)");
    write(&rig, "returns", 1);
    let first_file = rig.config.clone();
    rig.configure(|config| config.outbox("public.shipping", &[]).outbox("public.returns", &[]));
    // Up to version 0.8.0, a migration did not refuse that row, and so left a gap.
    let migration =
        rig.call(&["config", "sql"]).output.replace("IF has_rows AND outbox.member IN", "IF false AND '' IN");
    rig.sql(&format!("BEGIN; {migration} COMMIT"));
    rig.configure(|_| first_file);
    for payload in [1, 2] {
        write(&rig, "outbox", payload);
        write(&rig, "shipping", payload);
    }
    rig.catch_up();
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter WHERE ended_at IS NULL"), "4");
    Fixture { database: dump(&rig) }
}

fn assert_rows_wait_for_their_topic(fixture: &Fixture) {
    let (rig, receiver) = fixture.restore();
    rig.call(&["status"]).assert_said(10, &["[rows_deferred] … outbox.event.outbox … 2 events"]);
    write(&rig, "outbox", 3);
    assert_eq!(release(&rig, &receiver, "outbox", 3), ["1", "2", "3"]);
}

fn assert_added_outboxes_are_known(fixture: &Fixture) {
    let (mut rig, receiver) = fixture.restore();
    rig.call(&["status"]).assert_said(10, &["[outbox_rows_skipped] … public.returns"]);
    // Without the record, the relay would skip this row.
    write(&rig, "shipping", 3);
    rig.catch_up();
    rig.configure(|config| config.outbox("public.shipping", &[]));
    assert_eq!(release(&rig, &receiver, "shipping", 3), ["1", "2", "3"]);
}

#[test]
fn released_deferred_rows_go_out_before_newer_rows() {
    fixtures(FILE).iter().for_each(assert_rows_wait_for_their_topic);
}

#[test]
fn released_records_of_added_outboxes_apply() {
    fixtures(FILE).iter().for_each(assert_added_outboxes_are_known);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn deferred_rows_recorded_from_this_build_go_out() {
    let fixture = record();
    save_json(FILE, &fixture);
    assert_rows_wait_for_their_topic(&fixture);
    assert_added_outboxes_are_known(&fixture);
}

/// Defers two rows and then sends them, which leaves their entries without a payload.
fn record_sent_rows() -> Fixture {
    let mut rig = rig_with_outbox();
    let receiver = start_receiver(&mut rig);
    rig.init();
    // A topic's queue keeps no entry of a sent row.
    rig.sql("DROP TABLE walpost.deferred_topic");
    write(&rig, "outbox", 1);
    write(&rig, "outbox", 2);
    rig.catch_up();
    receiver.create_topic("outbox.event.outbox").unwrap();
    let relay = rig.start_streaming();
    eventually("the sent entries", || rig.value("SELECT count(ended_at) FROM walpost.dead_letter") == "2");
    stop(relay);
    Fixture { database: dump(&rig) }
}

fn assert_sent_entries_open_and_stay_sent(fixture: &Fixture) {
    let mut rig = restore(&fixture.database);
    rig.sql("UPDATE walpost.dead_letter SET system_identifier = (SELECT system_identifier FROM pg_control_system())");
    let receiver = start_receiver(&mut rig);
    rig.call(&["dlq", "show", "1"]).assert_said(0, &["sent", "outbox.event.outbox"]);
    write(&rig, "outbox", 3);
    assert_eq!(release(&rig, &receiver, "outbox", 1), ["3"]);
}

#[test]
fn released_entries_of_sent_rows_open_and_stay_sent() {
    fixtures(FILE_OF_SENT_ROWS).iter().for_each(assert_sent_entries_open_and_stay_sent);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn entries_of_sent_rows_recorded_from_this_build_open() {
    let fixture = record_sent_rows();
    save_json(FILE_OF_SENT_ROWS, &fixture);
    assert_sent_entries_open_and_stay_sent(&fixture);
}
