//! The migration, the application and the relay's file gain an outbox at different moments.

use walpost_testkit::ordinary::{ROUTE, Role};
use walpost_testkit::relay::{Config, Ended, Says as _, toml_string};

use super::{Team, insert};
use crate::support::rig::{LIMIT, eventually};

const DEFERRED: &str = "[rows_deferred] … public.shipping";
const SKIPPED: &str = "[outbox_rows_skipped] … public.shipping";
const HELD: &str = "[rows_held] … [outbox_unlisted] … public.shipping";
const CREATE_TABLE: &str = "CREATE TABLE shipping (LIKE outbox INCLUDING ALL)";

impl Team {
    /// Returns the file with a second outbox, all of whose rows go to the topic of the route `parcel`.
    fn with_shipping(&self) -> Config {
        self.0.config().outbox("public.shipping", &[]).outbox_key("topic", &toml_string(&self.0.topic("parcel")))
    }

    fn deploy(&mut self, file: &Config) {
        self.0.configure(|_| file.clone()).unwrap();
        self.0.roll().unwrap().iter().for_each(Ended::assert_success);
    }

    /// Runs the command of the report about skipped rows that starts with this word.
    fn follow_hint(&self, command: &str) -> Ended {
        let status = self.await_problem(SKIPPED).output;
        let (_, hint) = status.split_once(&format!("walpost {command} ")).unwrap();
        let arguments = hint.split([';', '\n']).next().unwrap().split(" -c ").next().unwrap();
        self.call(&format!("{command} {arguments}"))
    }
}

#[test]
fn rows_wait_for_a_file_with_their_table_also_after_a_rollback() {
    let mut team = Team::start();
    team.0.kafka.create_topic(&team.0.topic("parcel"), 1).unwrap();
    let old = team.0.config();
    let new = team.with_shipping();
    team.0.migrate(&new).unwrap();
    team.write("shipping", "a", 1..=600, 7);
    team.write("shipping", "b", 601..=700, 7);
    team.write("outbox", ROUTE, 1..=5, 1);
    team.expect(ROUTE, 5);
    team.await_open(700);
    team.await_problem(DEFERRED);
    team.call("dlq show 1").assert_said(2, &["[outbox_not_configured]"]);

    team.deploy(&new);
    team.await_health();
    let id = team.0.value("SELECT id FROM shipping WHERE payload = '1'").unwrap();
    eventually("the proof", || team.call(&format!("explain --id {id}")).output.says(" published: "));
    assert!(team.0.instances.iter().all(|instance| !instance.log().says("[outbox_added_after_slot]")));

    team.deploy(&old);
    assert!(!team.call("init").output.contains("DROP TABLE"));
    team.write("shipping", "a", 701..=1400, 7);
    team.await_open(700);
    team.stop();
    team.write("shipping", "a", 1401..=1401, 10_000);
    team.deploy(&new);
    team.0.start_instances().unwrap();
    team.expect("parcel", 1401);
    let mut consumer = team.0.consumer("parcel").unwrap();
    assert_eq!(consumer.read_to_end(LIMIT).unwrap().last().unwrap().value_text(), "1401");
    team.await_health();
    assert!(team.0.instances.iter().all(|instance| !instance.log().says("[rows_unproven]")));
}

#[test]
fn file_can_gain_the_table_before_its_migration() {
    let mut team = Team::start();
    team.0.create_topic("parcel").unwrap();
    let new = team.with_shipping();
    team.deploy(&new);
    team.write("outbox", ROUTE, 1..=5, 1);
    team.expect(ROUTE, 5);
    team.await_problem("[outbox_table_missing] … shipping");
    team.0.migrate(&new).unwrap();
    team.write("shipping", "a", 1..=5, 1);
    team.expect("parcel", 5);
    team.await_health();
    for instance in &team.0.instances {
        assert!(instance.is_running() && !instance.log().says("[publication_interrupted]"), "{}", instance.log());
    }
}

/// Adds an outbox under a relay that does not defer rows.
fn assert_holds_at_an_added_outbox(mut team: Team) {
    team.0.start_instances().unwrap();
    team.0.create_topic("parcel").unwrap();
    let new = team.with_shipping();
    team.0.migrate(&new).unwrap();
    team.write("outbox", ROUTE, 1..=1, 1);
    team.write("shipping", "a", 1..=5, 2);
    team.write("outbox", ROUTE, 2..=2, 1);
    eventually("the hold", || {
        team.0.instances.iter().any(|instance| instance.get("/readyz", LIMIT).unwrap().body.says(HELD))
    });
    team.expect(ROUTE, 1);
    team.await_problem("[outbox_unlisted]");
    assert!(team.0.instances.iter().any(|instance| instance.log().says("[outbox_unlisted] … public.shipping")));

    team.deploy(&new);
    team.write("shipping", "a", 6..=6, 2);
    team.expect("parcel", 6);
    team.expect(ROUTE, 2);
    team.await_health();
}

#[test]
fn without_deferral_the_stream_waits_for_a_file_with_the_table() {
    let mut team = Team::prepare();
    team.set("dead_letter", "on_closed_route", "'hold'");
    assert_holds_at_an_added_outbox(team);
}

#[test]
#[ignore = "slow: extends without_deferral_the_stream_waits_for_a_file_with_the_table"]
fn relay_without_a_dlq_waits_for_a_file_with_the_table() {
    let mut team = Team::prepare();
    team.set("dead_letter", "on_bad_row", "'stop'");
    assert_holds_at_an_added_outbox(team);
}

#[test]
#[ignore = "slow: waits for the relay to notice the retirement"]
fn retiring_the_table_ends_the_hold() {
    let mut team = Team::prepare();
    team.set("dead_letter", "on_closed_route", "'hold'");
    team.0.start_instances().unwrap();
    team.0.migrate(&team.with_shipping()).unwrap();
    team.write("shipping", "a", 1..=1, 1);
    team.write("outbox", ROUTE, 1..=1, 1);
    team.await_problem("[outbox_unlisted]");
    team.call("init --retire shipping").assert_success();
    team.expect(ROUTE, 1);
    team.await_health();
}

#[test]
#[ignore = "slow: extends rows_wait_for_a_file_with_their_table_also_after_a_rollback"]
fn keys_keep_their_order_while_the_topic_is_missing_and_the_files_alternate() {
    let mut team = Team::start();
    let old = team.0.config();
    let new = team.with_shipping().outbox_key("exclude_routes", "['hidden']");
    // The migration has another key column than the file that is deployed in the end.
    team.0.migrate(&new.clone().outbox_key("key_column", "'type'")).unwrap();
    for (round, route) in (0..).zip(["a", "b", "c", "a", "b"]) {
        team.write("shipping", route, round * 20 + 1..=round * 20 + 20, 4);
        team.await_open(round * 20 + 20);
        if round == 4 {
            team.write("shipping", "hidden", 1000..=1009, 4);
            team.await_open(110);
        }
        team.deploy(if round % 2 == 0 { &new } else { &old });
    }
    team.0.create_topic("parcel").unwrap();
    team.await_health();
    team.expect("parcel", 100);
}

#[test]
#[ignore = "slow: extends rows_wait_for_a_file_with_their_table_also_after_a_rollback"]
fn rows_of_the_migration_itself_are_deferred_even_if_the_server_streams_it() {
    let mut team = Team::prepare();
    team.0.sql(Role::Administrator, "ALTER ROLE walpost SET logical_decoding_work_mem = '64kB'").unwrap();
    team.0.start_instances().unwrap();
    let new = team.with_shipping();
    team.0.configure(|_| new.clone()).unwrap();
    let migration = team.call("config sql --with-outbox --grant-to walpost").output;
    let rows = insert("shipping", "a", &(1..=2000), 5);
    team.0.sql(Role::Owner, &format!("BEGIN;\n{migration}\n{rows};\nCOMMIT")).unwrap();
    team.await_open(2000);
    team.call("explain --key 1").assert_said(0, &["deferred … public.shipping"]);
}

#[test]
#[ignore = "slow: extends rows_wait_for_a_file_with_their_table_also_after_a_rollback"]
fn backfill_goes_before_the_deferred_rows_even_if_its_topic_is_missing() {
    let mut team = Team::start();
    team.0.sql(Role::Owner, CREATE_TABLE).unwrap();
    team.write("shipping", "a", 1..=300, 150);
    let new = team.with_shipping().outbox_key("backfill", "{ order_by = 'created_at' }");
    team.0.migrate(&new).unwrap();
    team.write("shipping", "a", 301..=320, 150);
    team.await_open(20);
    team.deploy(&new);
    team.write("outbox", ROUTE, 1..=1, 1);
    team.expect(ROUTE, 1);
    team.0.create_topic("parcel").unwrap();
    team.expect("parcel", 320);
    team.await_health();
}

#[test]
#[ignore = "slow: extends rows_wait_for_a_file_with_their_table_also_after_a_rollback"]
fn rows_from_before_the_publication_and_from_the_gap_of_a_fill_are_reported() {
    let mut team = Team::start();
    team.0.create_topic("parcel").unwrap();
    team.0.sql(Role::Owner, CREATE_TABLE).unwrap();
    team.write("shipping", "a", 1..=3, 1);
    let old = team.0.config();
    let new = team.with_shipping();
    team.0.configure(|_| new.clone()).unwrap();
    team.0.call_as(Role::Owner, &["init", "--grant-to", "walpost"]).unwrap().assert_said(4, &["[rows_before_slot]"]);
    // A migration cannot ask.
    team.0.migrate(&new).unwrap();
    team.deploy(&new);
    team.follow_hint("init").assert_success();
    team.await_health();

    team.deploy(&old);
    team.write("outbox", ROUTE, 1..=1, 1);
    team.await_health();
    team.stop();
    team.lose_slot();
    team.write("shipping", "a", 4..=6, 1);
    team.call("repair --fill --by created_at --rows-are-kept --yes").assert_success();
    team.await_problem(SKIPPED);
}

#[test]
#[ignore = "slow: waits for the relay to notice the retirement"]
fn only_retired_and_unrecorded_tables_are_skipped_without_a_report() {
    let mut team = Team::start();
    team.0.migrate(&team.with_shipping()).unwrap();
    team.0.sql(Role::Owner, "CREATE TABLE audit (LIKE outbox INCLUDING ALL)").unwrap();
    team.0.sql(Role::Owner, "ALTER PUBLICATION walpost ADD TABLE audit").unwrap();
    team.write("audit", "a", 1..=5, 1);
    team.write("shipping", "a", 1..=2, 1);
    team.await_open(2);
    team.call("init --retire outbox").assert_said(2, &["still lists"]);
    team.call("init --retire audit").assert_said(2, &["no record"]);

    let started_at = "SELECT started_at FROM walpost.publisher";
    let before = team.0.value(started_at).unwrap();
    team.call("init --retire shipping").assert_success();
    eventually("a new connection", || team.0.value(started_at).unwrap() != before);
    team.await_problem(DEFERRED);
    team.call("dlq drop --outbox public.shipping --yes").assert_success();
    team.write("shipping", "a", 3..=4, 1);
    team.await_health();

    let new = team.with_shipping();
    team.0.configure(|_| new).unwrap();
    team.call("init").assert_success();
    team.await_problem(SKIPPED);
}

#[test]
fn stored_record_and_deferred_reason_of_version_1_still_open() {
    let mut team = Team::prepare();
    team.0.sql(Role::Owner, &format!("{CREATE_TABLE}; ALTER PUBLICATION walpost ADD TABLE shipping")).unwrap();
    team.0.sql(Role::Owner, include_str!("../../fixtures/formats/outbox-record-1.sql")).unwrap();
    team.0.start_instances().unwrap();
    team.write("shipping", "a", 7..=7, 10);
    team.await_open(1);
    team.await_problem(&format!("{SKIPPED} … 2026-01-02T03:04:05"));
    let stored = team.0.value("SELECT concat_ws(' ', key, route, cause, reason) FROM walpost.dead_letter").unwrap();
    assert!(stored.starts_with("7 a route [row_deferred] the outbox public.shipping is closed: "), "{stored}");
}

#[test]
#[ignore = "slow: extends rows_wait_for_a_file_with_their_table_also_after_a_rollback"]
fn added_pattern_is_deferred_and_a_renamed_outbox_is_no_gap() {
    let mut team = Team::prepare();
    let publish_all = "BEGIN; DROP PUBLICATION walpost;
        CREATE PUBLICATION walpost FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root); COMMIT";
    team.0.sql(Role::Administrator, publish_all).unwrap();
    team.0.create_topic("parcel").unwrap();
    team.0.start_instances().unwrap();
    team.write("outbox", ROUTE, 1..=1, 1);
    let new = team.with_shipping().outbox_key("table_pattern", r#""public.ship*""#).to_string();
    team.0.walpost.configure_as(&new).unwrap();
    team.call("init").assert_success();
    team.0.sql(Role::Owner, CREATE_TABLE).unwrap();
    team.write("shipping", "a", 1..=5, 2);
    team.await_open(5);

    team.stop();
    team.0.sql(Role::Owner, "ALTER TABLE outbox RENAME TO events").unwrap();
    team.0.walpost.configure_as(&new.replace("public.outbox", "public.events")).unwrap();
    team.call("init").assert_success();
    team.0.start_instances().unwrap();
    team.expect("parcel", 5);
    team.await_health();
}

#[test]
#[ignore = "slow: extends rows_wait_for_a_file_with_their_table_also_after_a_rollback"]
fn erasure_fails_while_the_keys_of_deferred_rows_are_unknown() {
    let team = Team::start();
    let new = team.with_shipping().outbox_key("json_fields", "{ person = 'payload:$.person' }");
    team.0.migrate(&new.outbox_key("key_column", "'person'")).unwrap();
    team.write("shipping", "a", 1..=1, 1);
    team.await_open(1);
    team.call("dlq erase --key 7 --yes").assert_said(11, &["[dlq_erase_incomplete] … public.shipping"]);
}
