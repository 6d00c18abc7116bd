//! What proves that a row was published, when the table, the publication or the slot changes.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;

use walpost_testkit::relay::{Config, Says, toml_string};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka};

use crate::support::events::{events_rig, insert, keys, prune_published, stop};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_for_value;

const COLUMNS: &str = "id uuid DEFAULT gen_random_uuid(), aggregateid text, payload text";

fn add(rig: &Rig, table: &str, key: &str) {
    rig.sql(&format!("INSERT INTO {table} (aggregateid) VALUES ('{key}')"));
}

#[test]
#[ignore = "slow: extends keeps_an_old_row_that_an_update_or_a_rewrite_makes_look_new"]
fn keeps_an_updated_old_row_whatever_its_time() {
    for time in
        ["", ", created_at timestamptz DEFAULT now() + '1 day'", ", created_at timestamptz DEFAULT '2020-01-01'"]
    {
        let mut rig = Rig::empty("proof_updated");
        rig.add_table("public.events", "events", &[]);
        rig.sql(&format!("CREATE TABLE events ({COLUMNS}{time})"));
        add(&rig, "events", "before_slot");
        rig.init();
        // The statistics are no proof, because they arrive late.
        rig.sql("SET track_counts = off; UPDATE events SET payload = 'x'");
        add(&rig, "events", "published");
        rig.sql("VACUUM FULL events");
        rig.catch_up();
        prune_published(&rig).assert_said(0, &["removed 1 row", "1 row: not proven"]);
        assert_eq!(keys(&rig), "before_slot", "{time}");
    }
}

#[test]
fn uses_the_time_where_there_are_too_many_old_rows_to_list() {
    let (rig, _) = events_rig("proof_many");
    insert(&rig, "before_slot", 200_001, "30 days");
    rig.init();
    rig.sql("SET track_counts = off; UPDATE events SET payload = 'x' WHERE id > 200000");
    insert(&rig, "published", 1, "0");
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 1 row", "200001 rows: not proven"]);
}

#[test]
fn keeps_rows_that_were_written_outside_a_published_schema() {
    let mut rig = Rig::empty("proof_schema");
    rig.add_table("public.events", "events", &[]);
    let publication = rig.database.name();
    rig.sql(&format!(
        "CREATE SCHEMA other; CREATE TABLE events ({COLUMNS});
         CREATE PUBLICATION {publication} FOR TABLES IN SCHEMA public WITH (publish = 'insert')"
    ));
    rig.init();
    rig.catch_up();
    rig.sql("ALTER TABLE events SET SCHEMA other");
    add(&rig, "other.events", "outside");
    rig.sql("ALTER TABLE other.events SET SCHEMA public");
    prune_published(&rig).assert_said(4, &["[prune_unproven]", "schema"]);
    assert!(rig.catch_up().log.says("[rows_unproven] … 1"));
    add(&rig, "events", "published");
    rig.catch_up();
    prune_published(&rig).assert_success();
    assert_eq!(keys(&rig), "outside");
}

fn partitioned(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.add_table("public.events", "events", &[]);
    rig.sql(&format!(
        "CREATE TABLE events ({COLUMNS}) PARTITION BY LIST (aggregateid); CREATE TABLE rest PARTITION OF events DEFAULT"
    ));
    rig.init();
    rig.catch_up();
    rig
}

#[test]
#[ignore = "slow: extends keeps_rows_that_were_loaded_into_a_new_unlogged_partition"]
fn keeps_rows_that_a_partition_got_while_it_was_detached_or_unlogged() {
    for (leave, come_back) in [
        ("ALTER TABLE rest SET UNLOGGED", "ALTER TABLE rest SET LOGGED"),
        ("ALTER TABLE rest SET UNLOGGED", "ALTER TABLE rest SET LOGGED; ALTER TABLE events ALTER payload DROP DEFAULT"),
        ("ALTER TABLE events DETACH PARTITION rest", "ALTER TABLE events ATTACH PARTITION rest DEFAULT"),
    ] {
        let rig = partitioned("proof_bypassed");
        rig.sql(leave);
        add(&rig, "rest", "bypassed");
        rig.sql(come_back);
        prune_published(&rig).assert_said(0, &["removed 0 rows"]);
        assert!(rig.catch_up().log.says("[rows_unproven] … public.rest"));
        add(&rig, "events", "published");
        rig.catch_up();
        prune_published(&rig).assert_success();
        assert_eq!(keys(&rig), "bypassed", "{leave}");
    }
}

#[test]
fn reports_a_partition_that_was_detached_while_the_relay_was_stopped() {
    let rig = partitioned("proof_detached");
    rig.sql("ALTER TABLE events DETACH PARTITION rest");
    assert!(rig.catch_up().log.says("[outbox_partition_detached] … public.rest"));
    assert!(!rig.catch_up().log.says("[outbox_partition_detached]"));
}

#[test]
fn reports_the_rows_of_an_outbox_that_was_missing_from_the_configuration() {
    let (mut rig, topic) = events_rig("proof_unconfigured");
    rig.sql(&format!("CREATE TABLE other ({COLUMNS})"));
    rig.add_table("public.other", "other", &[]);
    rig.init();
    rig.catch_up();
    let name = rig.database.name().to_owned();
    let config = Config::new(&rig.database.url(), &name).kafka(shared_kafka().bootstrap());
    let router = [("route.topic.replacement", topic.as_str())];
    rig.configure(|_| config.outbox("public.other", &router));
    rig.call(&["init", "--retire", "public.events"]).assert_success();
    add(&rig, "events", "skipped");
    rig.catch_up();
    rig.configure(|config| config.outbox("public.events", &router));
    assert!(rig.catch_up().log.says("[rows_unproven] … public.events"));
    prune_published(&rig).assert_success();
    assert_eq!(keys(&rig), "skipped");
}

#[test]
fn keeps_rows_that_were_loaded_into_a_new_unlogged_partition() {
    let rig = partitioned("proof_loaded");
    rig.sql(
        "CREATE UNLOGGED TABLE new PARTITION OF events FOR VALUES IN ('loaded');
         INSERT INTO events (aggregateid) VALUES ('loaded');
         ALTER TABLE new SET LOGGED",
    );
    assert!(rig.catch_up().log.says("[rows_unproven] … public.new"));
    prune_published(&rig).assert_said(0, &["removed 0 rows"]);
}

#[test]
fn a_partition_that_was_unlogged_during_a_stop_is_a_gap_until_it_is_accepted() {
    for starts_first in [true, false] {
        let rig = partitioned("proof_unlogged");
        rig.sql("ALTER TABLE events ADD COLUMN created_at timestamptz NOT NULL DEFAULT now()");
        rig.sql("ALTER TABLE rest SET UNLOGGED");
        add(&rig, "events", "bypassed");
        rig.sql("ALTER TABLE rest SET LOGGED");
        if starts_first {
            rig.catch_up();
        }
        rig.call(&["check"]).assert_said(0, &["[outbox_rows_maybe_skipped]"]);
        let prune = rig.call(&["prune", "--older-than", "1s", "--include-unproven", "--yes"]);
        prune.assert_said(4, &["[prune_unproven]", "gap"]);
        rig.call(&["init", "--accept-gap", "public.events"]).assert_success();
        rig.catch_up();
        assert!(!rig.call(&["check"]).output.says("[outbox_rows_maybe_skipped]"), "{starts_first}");
    }
}

#[test]
fn an_empty_unlogged_partition_is_no_gap() {
    let rig = partitioned("proof_rewritten");
    rig.sql("ALTER TABLE rest SET UNLOGGED; ALTER TABLE rest SET LOGGED");
    rig.catch_up();
    add(&rig, "events", "published");
    rig.catch_up();
    assert!(!rig.call(&["check"]).output.says("[outbox_rows_maybe_skipped]"));
}

#[test]
fn prunes_old_and_new_partitions_after_vacuum_full() {
    let rig = partitioned("proof_rewritten");
    rig.sql("CREATE TABLE new PARTITION OF events FOR VALUES IN ('new')");
    add(&rig, "events", "old");
    add(&rig, "events", "new");
    rig.sql("VACUUM FULL events");
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 2 rows"]);
}

#[test]
fn running_relay_prunes_the_new_rows_of_an_attached_partition_and_reports_the_old_ones() {
    let mut rig = partitioned("proof_attached");
    rig.configure(|config| {
        config.set("retention", "older_than", r#""published""#).set("retention", "interval_ms", "1000")
    });
    rig.sql("CREATE TABLE new (LIKE events INCLUDING ALL)");
    add(&rig, "new", "attached");
    rig.sql("ALTER TABLE events ATTACH PARTITION new FOR VALUES IN ('attached', 'published')");
    let relay = rig.start_streaming();
    rig.sql("UPDATE events SET payload = 'x'");
    add(&rig, "events", "published");
    eventually("the published row to be deleted", || keys(&rig) == "attached");
    wait_for_value(&relay, "walpost_retention_kept_rows", &[("reason", "unproven")], 1.0);
    relay.wait_for_log("[prune_keeps_rows] … public.events", LIMIT).unwrap();
    stop(relay);
}

#[test]
fn partition_attached_while_streaming_is_published_and_loses_no_row_to_pruning() {
    let rig = partitioned("proof_attached_live");
    let is_omitted = rig.value("SHOW server_version_num").starts_with("14");
    let relay = rig.start_streaming();
    rig.sql("CREATE TABLE new (LIKE events INCLUDING ALL)");
    add(&rig, "new", "before");
    rig.sql(
        "ALTER TABLE events ATTACH PARTITION new FOR VALUES IN ('before', 'during', 'later');
         INSERT INTO events (aggregateid) VALUES ('during')",
    );
    // The event makes the relay advance its horizon sooner.
    add(&rig, "events", "other");
    if is_omitted {
        relay.wait_for_log("[partition_needs_reconnect] … public.events", LIMIT).unwrap();
    }
    relay.wait_for_log("[rows_unproven] … public.new", LIMIT).unwrap();
    add(&rig, "events", "later");
    wait_for_value(&relay, "walpost_events_total", &[("outbox", "public.events")], if is_omitted { 2.0 } else { 3.0 });
    stop(relay);
    rig.catch_up();
    prune_published(&rig);
    assert_eq!(keys(&rig), "before during");
}

#[test]
fn partition_attached_while_streaming_is_reported_even_if_the_relay_stops_at_once() {
    let rig = partitioned("proof_attached_short");
    let is_omitted = rig.value("SHOW server_version_num").starts_with("14");
    let relay = rig.start_streaming();
    rig.sql(
        "CREATE TABLE new (LIKE events INCLUDING ALL); INSERT INTO new (aggregateid) VALUES ('before');
         ALTER TABLE events ATTACH PARTITION new FOR VALUES IN ('before')",
    );
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    assert_eq!(ended.log.says("[partition_needs_reconnect]"), is_omitted, "{}", ended.log);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_repair_keeps_the_proof_of_earlier_rows_and_a_fill_adds_its_own() {
    let fill = ["repair", "--fill", "--by", "created_at", "--rows-are-kept", "--yes"];
    for (repair, kept) in [(&["repair", "--recreate", "--accept-gap", "--yes"] as &[_], "gap"), (&fill, "")] {
        let (rig, _) = events_rig("proof_repaired");
        rig.init();
        let relay = rig.start_streaming();
        insert(&rig, "earlier", 1, "0");
        // `xmin` has no epoch, which an old cluster adds to the stored ID.
        let is_proven =
            "SELECT until_xid % 4294967296 > (SELECT xmin::text::int8 FROM events) FROM walpost.coverage_range";
        eventually("the range to include the row", || rig.value(is_proven) == "t");
        stop(relay);
        rig.drop_slot();
        insert(&rig, "gap", 1, "0");
        rig.call(repair).assert_success();
        rig.catch_up();
        prune_published(&rig).assert_success();
        assert_eq!(keys(&rig), kept, "{repair:?}");
    }
}

#[test]
fn refuses_without_the_checkpoint_file() {
    let (mut rig, _) = events_rig("proof_no_file");
    let path = rig.walpost.folder().join("checkpoint");
    let quoted = toml_string(path.to_str().unwrap());
    rig.configure(|config| config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &quoted));
    rig.call(&["init", "--with-prune"]).assert_success();
    rig.catch_up();
    insert(&rig, "gap", 1, "0");
    rig.drop_slot();
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{}', 'pgoutput')", rig.database.name()));
    std::fs::remove_file(&path).unwrap();
    prune_published(&rig).assert_said(4, &["[prune_unproven] … no checkpoint"]);
    assert_eq!(keys(&rig), "gap");
}

#[test]
fn rows_that_went_to_stdout_are_not_proven_for_kafka() {
    let (mut rig, _) = events_rig("proof_sink");
    rig.configure(|config| config.stdout());
    rig.init();
    insert(&rig, "printed", 1, "0");
    rig.catch_up();
    rig.configure_unconfirmed(|config| config.kafka(shared_kafka().bootstrap()));
    assert!(rig.catch_up().log.says("[sink_recorded]"));
    prune_published(&rig).assert_said(0, &["removed 0 rows", "1 row: not proven"]);
}

#[test]
fn reads_the_fixtures_of_format_1() {
    let (rig, _) = events_rig("proof_format");
    rig.init();
    rig.catch_up();
    insert(&rig, "published", 1, "0");
    insert(&rig, "listed", 1, "0");
    insert(&rig, "erased", 1, "0");
    rig.sql(include_str!("../fixtures/formats/support-tables-1.sql"));
    rig.drop_slot();
    let fill = ["repair", "--fill", "--since", "1s", "--by", "created_at", "--rows-are-kept", "--yes"];
    rig.sql("UPDATE events SET created_at = '2020-01-01'");
    let refused = rig.call(&fill);
    refused.assert_said(4, &["[sink_change_unconfirmed] … kafka old:9092"]);
    rig.confirm(&refused.log).assert_success();
    rig.call(&fill).assert_said(0, &["2 rows published"]);
    rig.catch_up();
    prune_published(&rig).assert_success();
    assert_eq!(keys(&rig), "listed");
}

/// Freezes all rows, and moves the server's next transaction ID.
fn jump_to(postgres: &mut Postgres, database: &str, epoch: u32, xid: u32) {
    for database in ["postgres", "template0", "template1", database] {
        postgres.psql(database, "VACUUM FREEZE").unwrap();
    }
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    let owner = std::fs::metadata(postgres.data()).unwrap();
    let mut reset = std::process::Command::new(postgres.programs().join("pg_resetwal"));
    reset.args(["-e", &epoch.to_string(), "-x", &xid.to_string()]).arg(postgres.data());
    let output = reset.uid(owner.uid()).gid(owner.gid()).current_dir("/").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let statuses = postgres.data().join(format!("pg_xact/{:04X}", xid >> 20));
    std::fs::File::options().create(true).append(true).open(&statuses).unwrap().set_len(256 << 10).unwrap();
    std::os::unix::fs::chown(statuses, Some(owner.uid()), Some(owner.gid())).unwrap();
    postgres.start_again().unwrap();
}

#[test]
#[ignore = "slow: restarts the server four times"]
fn keeps_an_old_row_after_the_transaction_counter_has_wrapped_around() {
    const START: u32 = 3 << 15;
    let mut postgres = Postgres::builder().setting("autovacuum", "off").start().unwrap();
    postgres.psql("postgres", "ALTER DATABASE template0 ALLOW_CONNECTIONS true").unwrap();
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "proof_wraparound");
    let name = rig.database.name().to_owned();
    rig.add_table("public.events", "events", &[]);
    rig.sql(&format!("CREATE TABLE events ({COLUMNS})"));
    jump_to(&mut postgres, &name, 0, START + 100);
    add(&rig, "events", "before_slot");
    for (epoch, xid) in [(0, 1400 << 20), (0, 2800 << 20), (1, START)] {
        jump_to(&mut postgres, &name, epoch, xid);
    }
    rig.init();
    rig.sql("DO $$ BEGIN FOR n IN 1..200 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$");
    add(&rig, "events", "published");
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 1 row", "1 row: not proven"]);
    assert_eq!(keys(&rig), "before_slot");
}
