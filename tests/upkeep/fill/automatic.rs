//! With `source.on_slot_lost = "fill"`, the relay fills the gap of a lost slot by itself, or says why it cannot.

use std::process::Command;
use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, Relay, Says, toml_string};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka, shared_postgres};

use super::proof::{SERIAL, UUID, create_tenants, during_transaction, payloads, tenants, without_slot};
use crate::support::dlq::{insert_large, wait_for_open};
use crate::support::lost_slot::{stopped_on, tracking};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually, sleep_for};
use crate::support::standby::{assert_complete_on, lose_primary, with_a_standby};
use crate::support::telemetry::{value, wait_until_ready, wait_until_unready};

fn fill_by_itself(rig: &mut Rig) {
    rig.configure(|config| config.set("source", "on_slot_lost", r#""fill""#));
    // Several tests block the fill with a missing topic.
    rig.hold_at_closed_topics();
}

fn fill_by_column(rig: &mut Rig) {
    fill_by_itself(rig);
    rig.configure(|config| config.outbox_key("time_column", r#""created_at""#));
}

/// Returns a rig whose fill waits for a missing topic, and that topic.
fn with_blocked_gap(postgres: &Postgres, label: &str) -> (Rig, String) {
    let mut rig = stopped_on(postgres, label);
    fill_by_itself(&mut rig);
    rig.drop_slot();
    let topic = block_gap(&rig);
    (rig, topic)
}

fn block_gap(rig: &Rig) -> String {
    rig.insert("lost", 0, 10);
    rig.sql("INSERT INTO outbox VALUES (gen_random_uuid(), 'nowhere', 'blocked', 'Made', '{\"seq\": 0}', 0)");
    rig.outboxes[0].route().replace("${routedByValue}", "nowhere")
}

fn start_blocked_fill(rig: &Rig) -> Relay {
    let relay = rig.start();
    relay.wait_for_log("nowhere", LIMIT).unwrap();
    relay
}

#[test]
fn fills_only_the_gap_and_goes_on_streaming() {
    let mut rig = without_slot(shared_postgres(), "auto", SERIAL);
    fill_by_itself(&mut rig);
    rig.sql("ALTER TABLE outbox RENAME created_at TO made");
    // The shared server does not track commit times.
    rig.call(&["check"]).assert_said(5, &["[fill_time_column_needed] … outbox.time_column"]);
    rig.run_until_now().assert_said(21, &["[slot_missing]", "[fill_not_possible]", "[fill_time_column_needed]"]);

    rig.sql("ALTER TABLE outbox RENAME made TO created_at");
    rig.configure(|config| config.set("source", "create", "true"));
    rig.sql("DELETE FROM outbox; INSERT INTO outbox (payload) VALUES ('gap')");
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO outbox (payload) VALUES ('later')");
    relay.wait_for_output(2, LIMIT).unwrap();
    assert!(value(&relay, "walpost_fill_time_seconds", &[]) > 0.0);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_said(0, &["[fill_automatic] … slot-missing", "[fill_finished]"]);
    assert_eq!(payloads(&ended), ["gap", "later"]);
    rig.call(&["history"]).assert_said(0, &["fill", "automatic"]);
    rig.call(&["check"]).assert_said(0, &["[failover_"]);
}

#[test]
fn stops_for_a_truncated_tenant_and_for_a_moved_slot() {
    let mut rig = tenants("auto_tenants", 2);
    fill_by_column(&mut rig);
    rig.sql("INSERT INTO tenant_1.outbox (payload) VALUES ('gap')");
    assert_eq!(payloads(&rig.run_until_now()), ["gap"]);

    let name = rig.database.name();
    rig.drop_slot();
    rig.sql("INSERT INTO tenant_1.outbox DEFAULT VALUES; TRUNCATE tenant_1.outbox");
    rig.run_until_now().assert_said(21, &["[fill_not_possible]", "[fill_rows_maybe_deleted] … truncated"]);
    rig.call(&["repair", "--fill", "--yes"])
        .assert_said(4, &["[fill_rows_maybe_deleted] … tenant_1.outbox", "--rows-are-kept"]);
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"));
    rig.run_until_now().assert_said(24, &["[slot_ahead]"]);
}

#[test]
fn stops_for_a_tenant_that_was_removed_in_the_gap() {
    let mut rig = tenants("auto_removed", 4);
    fill_by_column(&mut rig);
    rig.sql(
        "CREATE SCHEMA tenant_parts;
         CREATE TABLE tenant_parts.outbox (LIKE tenant_0.outbox INCLUDING DEFAULTS) PARTITION BY RANGE (created_at);
         CREATE TABLE tenant_parts.rest PARTITION OF tenant_parts.outbox DEFAULT;
         CREATE SCHEMA tenants; CREATE TABLE tenants.outbox ()",
    );
    rig.catch_up();

    // Neither a renamed tenant nor a table outside the pattern is a loss.
    rig.drop_slot();
    rig.sql("INSERT INTO tenant_3.outbox (payload) VALUES ('gap')");
    rig.sql("ALTER SCHEMA tenant_3 RENAME TO tenant_three; DROP TABLE tenants.outbox");
    assert_eq!(payloads(&rig.run_until_now()), ["gap"]);

    let removals = [
        "DROP SCHEMA tenant_1 CASCADE",
        "ALTER TABLE tenant_2.outbox RENAME TO former; CREATE TABLE tenant_2.outbox (LIKE tenant_2.former)",
        "DROP TABLE tenant_parts.rest",
    ];
    for (removal, table) in removals.into_iter().zip(["tenant_1.outbox", "tenant_2.outbox", "tenant_parts.rest"]) {
        rig.drop_slot();
        rig.sql(removal);
        rig.run_until_now().assert_said(21, &["[fill_not_possible]", "[fill_rows_maybe_deleted]", table]);
        rig.call(&["repair", "--fill", "--rows-are-kept", "--yes"])
            .assert_said(0, &["warning: [fill_rows_maybe_deleted]"]);
    }
    rig.drop_slot();
    rig.sql(include_str!("../../fixtures/formats/files-1.sql"));
    rig.run_until_now().assert_said(21, &["tenant_gone.outbox"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn streaming_relay_keeps_track_of_tenants() {
    let mut rig = tenants("auto_tracked", 2);
    fill_by_column(&mut rig);
    let relay = rig.start_streaming();
    rig.sql("DROP SCHEMA tenant_1 CASCADE");
    rig.sql("CREATE SCHEMA tenant_new; CREATE TABLE tenant_new.outbox (LIKE tenant_0.outbox INCLUDING ALL)");
    let has_current_files = "SELECT files = ARRAY(SELECT relfilenode FROM pg_class WHERE relname = 'outbox' ORDER BY 1) \
                             FROM walpost.horizon";
    eventually("the horizon to list the current tenants", || {
        rig.sql("INSERT INTO tenant_new.outbox DEFAULT VALUES");
        rig.value(has_current_files) == "t"
    });
    relay.stop(LIMIT).unwrap().assert_success();
    rig.drop_slot();
    rig.run_until_now().assert_said(0, &["[fill_finished]"]);
}

#[test]
fn stops_for_a_tenant_that_was_dropped_while_the_relay_lagged() {
    let mut rig = Rig::empty("auto_lagged");
    create_tenants(&rig, 2);
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| {
        config
            .outbox("tenants", &[("route.topic.replacement", &route)])
            .outbox_key("table_pattern", r#""tenant_*.outbox""#)
    });
    fill_by_column(&mut rig);
    rig.init();
    let insert_early = "INSERT INTO tenant_0.outbox (aggregatetype) VALUES ('nowhere')";
    rig.sql(insert_early);
    let relay = rig.start_streaming();
    rig.sql(insert_early);
    rig.sql("INSERT INTO tenant_1.outbox (payload) VALUES ('pending')");
    rig.sql("DROP SCHEMA tenant_1 CASCADE");

    // The relay passes its first sample, and then waits for the topic of the dropped tenant's event.
    let row_version = || rig.value("SELECT xmin::text FROM walpost.horizon");
    let before = row_version();
    rig.kafka.create_topic(&rig.topic("nowhere"), PARTITIONS).unwrap();
    eventually("a new horizon", || row_version() != before);
    relay.kill9().unwrap();
    rig.drop_slot();
    rig.kafka.create_topic(&rig.topic("order"), PARTITIONS).unwrap();
    rig.run_until_now().assert_said(21, &["[fill_not_possible]", "[fill_rows_maybe_deleted]"]);
}

/// Starts a fill that must wait for a transaction, which then runs `statement`.
fn fill_during(rig: &Rig, work: impl FnOnce(), statement: &str) -> Ended {
    let until = rig.value("SELECT pg_current_wal_flush_lsn()");
    let relay = during_transaction(rig, "SELECT txid_current()", statement, || {
        let relay = rig.walpost.begin(&["run", "--until", &until]).unwrap();
        eventually("the unfinished slot", || rig.walsender().is_some());
        work();
        relay
    });
    relay.wait(LIMIT).unwrap()
}

#[test]
fn notices_what_happens_while_the_slot_is_created() {
    let mut rig = without_slot(shared_postgres(), "auto_waits", SERIAL);
    fill_by_column(&mut rig);
    let first = || drop(rig.sql("INSERT INTO outbox (payload) VALUES ('first')"));
    assert_eq!(
        payloads(&fill_during(&rig, first, "INSERT INTO outbox (payload) VALUES ('second')")),
        ["first", "second"]
    );

    rig.drop_slot();
    fill_during(&rig, first, "TRUNCATE outbox").assert_said(4, &["[fill_rows_maybe_deleted]"]);
    rig.run_until_now().assert_said(24, &["[fill_not_possible]", "[fill_rows_maybe_deleted]"]);
}

#[test]
fn published_rows_and_earlier_migrations_do_not_matter() {
    let mut rig = without_slot(shared_postgres(), "auto_old", SERIAL);
    fill_by_column(&mut rig);
    rig.catch_up();
    rig.sql("INSERT INTO outbox (payload, created_at) VALUES ('none', NULL), ('future', now() + interval '1 day')");
    rig.sql("VACUUM FULL outbox");
    let has_passed = format!("SELECT settled_xid > {} FROM walpost.horizon", rig.value("SELECT txid_current()"));
    eventually("the horizon to pass these rows", || {
        rig.sql("INSERT INTO outbox (payload) VALUES ('published')");
        rig.catch_up();
        rig.value(&has_passed) == "t"
    });
    rig.drop_slot();
    rig.sql("GRANT SELECT ON outbox TO PUBLIC; INSERT INTO outbox (aggregateid, payload) VALUES ('other', 'gap')");
    assert_eq!(payloads(&rig.run_until_now()), ["gap"]);
}

#[test]
fn preview_names_every_requirement_and_no_setting_hides_deletes() {
    let mut rig = without_slot(shared_postgres(), "auto_preview", SERIAL);
    rig.sql("DELETE FROM outbox; ALTER TABLE outbox RENAME created_at TO made");
    eventually("the statistics", || {
        rig.value("SELECT n_tup_del FROM pg_stat_user_tables WHERE relname = 'outbox'") == "1"
    });
    rig.call(&["repair", "--fill"]).assert_said(4, &["[fill_time_column_needed]", "[fill_rows_deleted]"]);
    rig.configure(|config| config.set("guard", "rows_are_kept", "true").outbox_key("time_column", r#""made""#));
    rig.call(&["repair", "--fill"]).assert_said(0, &["warning: [fill_rows_deleted]"]);
    fill_by_itself(&mut rig);
    let relay = rig.start_streaming();
    assert!(relay.log().says("[fill_rows_deleted]"), "{}", relay.log());
    rig.status_of(&relay, &[]).assert_said(0, &["warning: … [fill_rows_deleted]"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn one_instance_fills_and_another_resumes_its_killed_fill() {
    let postgres = tracking().start().unwrap();
    let (rig, topic) = with_blocked_gap(&postgres, "auto_two");
    let first = start_blocked_fill(&rig);
    wait_until_unready(&first, "filling", "[filling]");
    let second = rig.start();
    wait_until_unready(&second, "standing_by", "[repair_in_progress]");
    rig.call(&["wait", "--timeout", "1s"]).assert_said(9, &["[events_unsettled]"]);
    let drain = rig.walpost.begin(&["run", "--drain"]).unwrap();
    drain.wait_for_log("[standing_by]", LIMIT).unwrap();
    sleep_for(Duration::from_secs(2));
    assert!(drain.is_running(), "the drain took the new slot for published events");
    drain.kill9().unwrap();
    first.kill9().unwrap();
    second.wait_for_log("[fill_automatic] … slot-ahead", LIMIT).unwrap();
    rig.kafka.create_topic(&topic, PARTITIONS).unwrap();
    wait_until_ready(&second);
    rig.insert("lost", 10, 10);
    rig.assert_delivered(Repeats::Allowed);
    second.stop(LIMIT).unwrap().assert_success();

    // The killed fill no longer explains a slot that is ahead.
    rig.insert("skipped", 0, 1);
    eventually("the slot to be free", || rig.walsender().is_none());
    rig.sql(&format!("SELECT pg_replication_slot_advance('{}', pg_current_wal_lsn())", rig.database.name()));
    rig.run_until_now().assert_said(24, &["[slot_ahead]"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn another_instance_replaces_one_that_froze_during_its_fill() {
    let postgres = tracking().start().unwrap();
    let (rig, topic) = with_blocked_gap(&postgres, "auto_frozen");
    let first = start_blocked_fill(&rig);
    first.sigstop().unwrap();
    rig.kafka.create_topic(&topic, PARTITIONS).unwrap();
    let second = rig.start_streaming();
    first.sigcont().unwrap();
    first.wait_for_log("[standing_by]", LIMIT).unwrap();
    rig.insert("lost", 10, 10);
    rig.assert_delivered(Repeats::Allowed);
    first.stop(LIMIT).unwrap().assert_success();
    second.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn gives_up_after_three_unfinished_fills() {
    let postgres = tracking().start().unwrap();
    let (mut rig, topic) = with_blocked_gap(&postgres, "auto_three");
    rig.configure(|config| config.set("stop", "timeout_ms", "500"));
    for _ in 0..3 {
        // A clean stop does not count.
        start_blocked_fill(&rig).stop(LIMIT).unwrap();
        start_blocked_fill(&rig).kill9().unwrap();
    }
    rig.start().wait(LIMIT).unwrap().assert_said(24, &["[fill_gave_up]", "walpost repair --fill"]);
    rig.kafka.create_topic(&topic, PARTITIONS).unwrap();
    rig.call(&["repair", "--fill", "--yes"]).assert_success();
    rig.drop_slot();
    rig.insert("lost", 10, 10);
    rig.catch_up().assert_said(0, &["[fill_finished]"]);
    rig.assert_delivered(Repeats::Allowed);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn fills_after_an_invalidation_and_keeps_a_key_parked() {
    let postgres = tracking().setting("max_slot_wal_keep_size", "1MB").start().unwrap();
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "auto_lost", &["public.outbox"]);
    fill_by_itself(&mut rig);
    rig.configure(|config| config.set("sink.kafka", "compression.type", r#""none""#));
    rig.limit_records(5_000);
    rig.init();
    insert_large(&rig, "parked", 0, 9_000);
    rig.catch_up();
    rig.insert("parked", 1, 2);
    rig.insert("lost", 0, 10);
    eventually("the slot to be lost", || {
        rig.sql("SELECT pg_logical_emit_message(false, 'filler', ''); SELECT pg_switch_wal(); CHECKPOINT");
        rig.slot("wal_status") == "lost"
    });
    rig.sql("ALTER SYSTEM SET max_slot_wal_keep_size = -1");
    let relay = rig.start_streaming();
    assert!(relay.log().says("[fill_automatic] … slot-lost"));
    wait_for_open(&rig, 3);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--key", "parked", "--yes"]).assert_success();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn keeps_commit_order_after_the_statistics_were_reset() {
    let postgres = tracking().start().unwrap();
    let mut rig = without_slot(postgres.endpoint(), "auto_order", UUID);
    fill_by_column(&mut rig);
    during_transaction(&rig, "SELECT", "INSERT INTO outbox (payload) VALUES ('second')", || {
        rig.sql("INSERT INTO outbox (payload) VALUES ('first')");
    });
    rig.sql("SELECT pg_stat_reset()");
    let ended = rig.run_until_now();
    ended.assert_said(0, &["[fill_order_differs]"]);
    assert_eq!(payloads(&ended), ["first", "second"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn resumes_from_an_older_copy_of_the_slot_after_a_fill() {
    let mut rig = without_slot(shared_postgres(), "auto_older", SERIAL);
    fill_by_column(&mut rig);
    let name = rig.database.name();
    // A former primary keeps such a slot.
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}_old', 'pgoutput')"));
    assert_eq!(payloads(&fill_during(&rig, || {}, "INSERT INTO outbox (payload) VALUES ('gap')")), ["gap"]);
    rig.drop_slot();
    rig.sql(&format!("SELECT pg_copy_logical_replication_slot('{name}_old', '{name}')"));
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}_old'); INSERT INTO outbox (payload) VALUES ('later')"));
    assert_eq!(payloads(&rig.run_until_now()), ["later"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_partition_that_a_prune_has_dropped_is_no_loss() {
    let mut rig = Rig::empty("auto_pruned");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    fill_by_column(&mut rig);
    rig.call(&["init", "--with-outbox", "--partitioned"]).assert_success();
    let insert =
        "INSERT INTO outbox (aggregatetype, aggregateid, type, payload, created_at) SELECT 'order', 'k', 'Made'";
    rig.sql("CREATE TABLE outbox_old PARTITION OF outbox FOR VALUES FROM ('2020-01-01Z') TO ('2020-01-02Z')");
    rig.catch_up();
    rig.sql(&format!("{insert}, '1', '2020-01-01 12:00Z'"));
    rig.catch_up();
    rig.call(&["prune", "--older-than", "1d", "--yes"]).assert_success();
    assert_eq!(rig.value("SELECT to_regclass('outbox_old') IS NULL"), "t");
    rig.drop_slot();
    rig.sql(&format!("{insert}, '2', now()"));
    assert_eq!(payloads(&rig.run_until_now()).len(), 1);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn two_instances_go_on_after_a_failover_without_the_slot() {
    let (mut primary, standby, rig, relay) = with_a_standby(None, "auto_failover", |rig| {
        rig.sql(super::forecast::ADD_INSERT_TIME);
        fill_by_itself(rig);
    });
    let other = rig.start();
    other.wait_for_log("[standing_by]", LIMIT).unwrap();
    rig.call(&["check"]).assert_said(0, &["[failover_needs_fill] … the relay would recover"]);

    let relay = lose_primary(&rig, relay, &mut primary, &standby, true).unwrap();
    eventually("one fill", || relay.log().says("[fill_finished]") != other.log().says("[fill_finished]"));
    other.stop(LIMIT).unwrap().assert_success();
    assert_complete_on(&rig, relay, &standby);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn fills_when_the_promotion_has_abandoned_the_checkpoint() {
    let in_file = |rig: &mut Rig| {
        fill_by_itself(rig);
        let path = toml_string(&rig.walpost.folder().join("checkpoint").to_string_lossy());
        rig.configure(|config| config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &path));
    };
    let (mut primary, mut standby, rig, relay) = with_a_standby(None, "auto_promoted", in_file);
    let name = rig.database.name();
    eventually("the standby to catch up", || {
        standby.endpoint().value(name, "SELECT count(*) FROM outbox").unwrap() == "10"
    });
    relay.stop(LIMIT).unwrap().assert_success();
    standby.stop(Stop::Fast, LIMIT).unwrap();
    rig.sql("CREATE TABLE abandoned AS SELECT generate_series(1, 10000)");
    rig.catch_up();
    primary.kill9().unwrap();
    standby.start_again().unwrap();
    assert_eq!(standby.endpoint().value("postgres", "SELECT pg_promote()").unwrap(), "t");
    standby
        .psql(name, "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'gap', 'Made', '{\"seq\": 0}', 0)")
        .unwrap();
    let relay = rig.start_streaming();
    assert!(relay.log().says("[fill_automatic] … promoted"), "{}", relay.log());
    assert_complete_on(&rig, relay, &standby);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_second_failover_does_not_resume_from_the_slot_of_the_unfinished_fill() {
    let (mut primary, mut standby, rig, relay) = with_a_standby(None, "auto_second", fill_by_itself);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.drop_slot();
    let topic = block_gap(&rig);
    let relay = start_blocked_fill(&rig);
    // Copy the slot to the standby, as Patroni does.
    let slot = format!("pg_replslot/{}", rig.database.name());
    standby.stop(Stop::Fast, LIMIT).unwrap();
    let mut copy = Command::new("cp");
    assert!(copy.arg("-a").arg(primary.data().join(&slot)).arg(standby.data().join(&slot)).status().unwrap().success());
    standby.start_again().unwrap();

    let relay = lose_primary(&rig, relay, &mut primary, &standby, true).unwrap();
    relay.wait_for_log("[fill_automatic] … slot-ahead", LIMIT).unwrap();
    rig.kafka.create_topic(&topic, PARTITIONS).unwrap();
    // All rows can arrive before the fill stores its checkpoint, and a stop would then interrupt it.
    relay.wait_for_log("[fill_finished]", LIMIT).unwrap();
    assert_complete_on(&rig, relay, &standby);
}
