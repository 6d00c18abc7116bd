//! Publications and tables change under a running relay. The server sends nothing for an unpublished table, so the
//! relay must detect these changes in the catalog.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;

use super::slots::{fill, resume, while_relay_is_frozen, with_time_column};
use super::watched::{Watched, findings};
use crate::support::lost_slot::wait_for_horizon;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{value, wait_for_value, wait_until_ready};

const GAP: &str = "[outbox_rows_skipped]";
const POSSIBLE_GAP: &str = "[outbox_rows_maybe_skipped]";

/// Returns whether the stream fails at a row that was committed while the publication was missing. PostgreSQL 18 skips
/// the row instead.
fn fails_on_missing_publication(watched: &Watched) -> bool {
    watched.rig.value("SELECT current_setting('server_version_num')::int < 180000") == "t"
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn exits_when_outbox_is_unpublished_renamed_or_dropped_and_fill_recovers() {
    let put_back = "walpost init";
    let gone = "[outbox_table_missing]";
    let cases = [
        ("out", "ALTER PUBLICATION $ DROP TABLE outbox", "SELECT 1", put_back),
        (
            "mute",
            "ALTER PUBLICATION $ SET (publish = 'update')",
            "ALTER PUBLICATION $ SET (publish = 'insert')",
            "SET (publish = 'insert, update')",
        ),
        ("renamed", "ALTER TABLE outbox RENAME TO former", "ALTER TABLE former RENAME TO outbox", gone),
        (
            "dropped",
            "CREATE TABLE former (LIKE outbox INCLUDING ALL); INSERT INTO former SELECT * FROM outbox; DROP TABLE \
             outbox",
            "ALTER TABLE former RENAME TO outbox",
            gone,
        ),
        (
            "recreated",
            "CREATE TABLE fresh (LIKE outbox INCLUDING ALL); INSERT INTO fresh SELECT * FROM outbox; DROP TABLE \
             outbox; ALTER TABLE fresh RENAME TO outbox",
            "SELECT 1",
            put_back,
        ),
    ];
    std::thread::scope(|scope| {
        for (label, change, undo, remedy) in cases {
            scope.spawn(move || {
                let Watched { rig, relay } = Watched::start(with_time_column(label));
                rig.insert("key", 0, 10);
                wait_for_horizon(&rig);
                rig.sql(&change.replace('$', rig.database.name()));
                let code = if remedy == gone { gone } else { "[outbox_not_published]" };
                let patterns = ["outbox public.outbox", code, remedy];
                relay.wait(LIMIT).unwrap().assert_said(4, &patterns);
                let findings = findings(&rig);
                assert!(patterns.iter().all(|pattern| findings.says(pattern)), "{findings}");
                rig.sql(&undo.replace('$', rig.database.name()));
                rig.insert("lost", 0, 10);
                rig.init();
                if change.contains("INSERT INTO") {
                    assert_fill_repeats_copied_rows(&rig);
                } else {
                    fill_and_resume(&rig);
                }
            });
        }
    });
}

#[track_caller]
fn fill_and_resume(rig: &Rig) {
    let filled = fill(rig);
    filled.assert_said(0, &["rows published", "walpost run"]);
    let status = rig.call(&["status"]).output;
    assert!(!status.contains("_skipped]"), "{filled:?}\n{status}");
    resume(rig);
}

/// A copy has a new transaction ID, so a fill cannot prove that the ten copied rows were published.
fn assert_fill_repeats_copied_rows(rig: &Rig) {
    fill(rig).assert_said(0, &["20 rows published"]);
    let relay = rig.start();
    rig.insert("after", 0, 10);
    let verdict = rig.fatal_error(&rig.truth());
    assert!(verdict.lost.is_empty() && verdict.out_of_order.is_empty(), "{verdict}");
    assert_eq!((verdict.committed, verdict.received), (30, 40), "{verdict}");
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Returns whether the server supports row filters and `TABLES IN SCHEMA`.
pub(super) fn has_filters_and_schemas(rig: &Rig) -> bool {
    rig.value("SELECT current_setting('server_version_num')::int >= 150000") == "t"
}

/// Sets up an outbox that is published through its schema.
fn in_schema(label: &str) -> Rig {
    let rig = with_time_column(label);
    if has_filters_and_schemas(&rig) {
        let name = rig.database.name();
        rig.sql(&format!(
            "ALTER PUBLICATION {name} DROP TABLE outbox; ALTER PUBLICATION {name} ADD TABLES IN SCHEMA public"
        ));
    }
    rig
}

/// Sets up a partitioned outbox.
fn partitioned(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.sql(
        "CREATE TABLE outbox (id uuid, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb, \
         seq bigint, made timestamptz NOT NULL DEFAULT clock_timestamp(), PRIMARY KEY (id, seq)) PARTITION BY RANGE (seq);
         CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (0) TO (1000)",
    );
    rig.add_outbox("public.outbox", &[]);
    rig.init();
    rig
}

/// A way to remove an outbox from its publication and to restore it.
struct Interruption {
    label: &'static str,
    rig: fn(&str) -> Rig,
    change: &'static str,
    undo: &'static str,
    needs_15: bool,
}

const INTERRUPTIONS: [Interruption; 6] = [
    Interruption {
        label: "put_back",
        rig: with_time_column,
        change: "ALTER PUBLICATION $ DROP TABLE outbox",
        undo: "ALTER PUBLICATION $ ADD TABLE outbox",
        needs_15: false,
    },
    Interruption {
        label: "replaced",
        rig: with_time_column,
        change: "CREATE TABLE fresh (LIKE outbox INCLUDING ALL); INSERT INTO fresh SELECT * FROM outbox; DROP TABLE \
                 outbox; ALTER TABLE fresh RENAME TO outbox",
        undo: "ALTER PUBLICATION $ ADD TABLE outbox",
        needs_15: false,
    },
    Interruption {
        label: "muted",
        rig: with_time_column,
        change: "ALTER PUBLICATION $ SET (publish = 'update')",
        undo: "ALTER PUBLICATION $ SET (publish = 'insert')",
        needs_15: false,
    },
    Interruption {
        label: "by_leaf",
        rig: partitioned,
        change: "ALTER PUBLICATION $ SET (publish_via_partition_root = false)",
        undo: "ALTER PUBLICATION $ SET (publish_via_partition_root = true)",
        needs_15: false,
    },
    Interruption {
        label: "in_schema",
        rig: in_schema,
        change: "ALTER PUBLICATION $ DROP TABLES IN SCHEMA public",
        undo: "ALTER PUBLICATION $ ADD TABLES IN SCHEMA public",
        needs_15: true,
    },
    Interruption {
        label: "filtered",
        rig: with_time_column,
        change: "ALTER PUBLICATION $ SET TABLE outbox WHERE (seq < 0)",
        undo: "ALTER PUBLICATION $ SET TABLE outbox",
        needs_15: true,
    },
];

#[test]
fn reports_briefly_unpublished_outbox_and_fill_recovers() {
    std::thread::scope(|scope| {
        for Interruption { label, rig, change, undo, needs_15 } in INTERRUPTIONS {
            scope.spawn(move || {
                let rig = rig(label);
                if needs_15 && !has_filters_and_schemas(&rig) {
                    return;
                }
                let Watched { rig, relay } = Watched::start(rig);
                rig.insert("key", 0, 10);
                rig.assert_delivered(Repeats::Forbidden);
                assert_eq!(value(&relay, "walpost_publication_breaks_total", &[]), 0.0);
                wait_for_horizon(&rig);
                // Freeze the relay, so that it cannot poll the catalog between the two changes.
                relay.sigstop().unwrap();
                rig.sql(&change.replace('$', rig.database.name()));
                rig.insert("lost", 0, 10);
                rig.sql(&undo.replace('$', rig.database.name()));
                relay.sigcont().unwrap();
                // Setting the same options leaves the same trace, so this is only a warning.
                let (logged, level, reported, breaks) = match change.contains("SET (") {
                    true => (POSSIBLE_GAP, "WARN", POSSIBLE_GAP, 0.0),
                    false => ("[publication_interrupted]", "ERROR", GAP, 1.0),
                };
                let line = relay.wait_for_log(logged, LIMIT).unwrap();
                let patterns = [level, "table=public.outbox", "walpost status"];
                assert!(patterns.iter().all(|pattern| line.says(pattern)), "{line}");
                wait_for_value(&relay, "walpost_publication_breaks_total", &[], breaks);
                wait_until_ready(&relay);
                assert!(rig.call(&["status"]).output.says(reported));
                relay.stop(LIMIT).unwrap().assert_success();
                if label != "replaced" {
                    return fill_and_resume(&rig);
                }
                // The fill leaves out the copied rows, and only a comparison can show that they have arrived.
                fill(&rig).assert_said(0, &["10 rows published", "gap_stays_open"]);
                rig.call(&["reconcile", "--gap"]).assert_said(0, &["the gap of public.outbox is closed"]);
                resume(&rig);
            });
        }
    });
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn harmless_publication_changes_do_not_count_as_breaks() {
    let watched = Watched::start(with_time_column("harmless"));
    let Watched { rig, relay } = &watched;
    let name = rig.database.name();
    // No change is reported for a table that has never had a row.
    rig.insert("first", 0, 1);
    // Neither adding another table nor rewriting the catalog is reported.
    rig.sql(&format!("CREATE TABLE other (id int); ALTER PUBLICATION {name} ADD TABLE other"));
    rig.sql("VACUUM FREEZE pg_publication");
    rig.sql("VACUUM FULL pg_publication");
    rig.sql("VACUUM FULL pg_depend");
    let walsender = rig.walsender();
    rig.sql(&format!("SELECT pg_terminate_backend({})", walsender.unwrap()));
    eventually("another walsender", || rig.walsender().is_some_and(|pid| Some(pid) != walsender));
    eventually("the second stream", || relay.log().count_lines("[streaming]") == 2);
    watched.wait_until_healthy();
    assert!(!relay.log().says("[publication_altered]"), "{}", relay.log());
    // A change to the publication's settings is logged as a warning.
    rig.sql(&format!("ALTER PUBLICATION {name} SET (publish = 'insert, update')"));
    let line = relay.wait_for_log("[publication_altered]", LIMIT).unwrap();
    assert!(line.contains("WARN") && line.contains("table=public.outbox"), "{line}");
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    assert_eq!(value(relay, "walpost_publication_breaks_total", &[]), 0.0, "{}", relay.log());
    if has_filters_and_schemas(rig) {
        rig.sql(&format!("ALTER PUBLICATION {name} SET TABLE outbox WHERE (seq >= 0)"));
        let altered = || relay.log().count_lines("[publication_altered]");
        eventually("the filter to be logged", || altered() == 2);
        rig.insert("key", 10, 10);
        rig.assert_delivered(Repeats::Forbidden);
        watched.wait_until_healthy();
        rig.call(&["status", "--verbose"]).assert_said(0, &["note: … [publication_row_filter] … (seq >= 0)"]);
        rig.call(&["check"]).assert_said(0, &["note: … public.outbox", "[publication_row_filter] … (seq >= 0)"]);
        assert_eq!(value(relay, "walpost_publication_breaks_total", &[]), 0.0, "{}", relay.log());
    }
    watched.relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn warns_at_startup_if_outbox_was_unpublished_during_downtime() {
    let cases = [
        (
            "unseen",
            "ALTER PUBLICATION $ DROP TABLE outbox",
            "ALTER PUBLICATION $ ADD TABLE outbox",
            "[outbox_added_after_slot]",
        ),
        (
            "unheard",
            "ALTER PUBLICATION $ SET (publish = 'update')",
            "ALTER PUBLICATION $ SET (publish = 'insert')",
            "[publication_altered_after_slot]",
        ),
    ];
    std::thread::scope(|scope| {
        for (label, change, undo, code) in cases {
            scope.spawn(move || assert_warns_at_startup(label, change, undo, code));
        }
    });
}

fn assert_warns_at_startup(label: &str, change: &str, undo: &str, code: &str) {
    let Watched { rig, relay } = Watched::start(with_time_column(label));
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    wait_for_horizon(&rig);
    relay.stop(LIMIT).unwrap().assert_success();
    let name = rig.database.name();
    rig.sql(&change.replace('$', name));
    rig.insert("lost", 0, 10);
    rig.sql(&undo.replace('$', name));
    let relay = rig.start();
    let line = relay.wait_for_log(code, LIMIT).unwrap();
    assert!(line.contains("WARN") && line.contains("table=public.outbox"), "{line}");
    assert!(rig.call(&["status"]).output.says(if change.contains("SET (") { POSSIBLE_GAP } else { GAP }));
    relay.stop(LIMIT).unwrap().assert_success();
    fill_and_resume(&rig);
    // The warning stops once the slot has released the older WAL. That needs a running-transactions record, which
    // `CHECKPOINT` writes.
    let relay = rig.start_streaming();
    let is_younger = format!(
        "SELECT least(age(p.xmin), age(r.xmin)) > age(s.catalog_xmin) FROM pg_publication p JOIN pg_publication_rel r \
         ON prpubid = p.oid, pg_replication_slots s WHERE pubname = '{name}' AND slot_name = '{name}'"
    );
    let mut seq = 0;
    eventually("the slot to release the older WAL", || {
        rig.insert("later", seq, 1);
        seq += 1;
        rig.sql("CHECKPOINT");
        rig.value(&is_younger) == "t"
    });
    relay.stop(LIMIT).unwrap().assert_success();
    let relay = rig.start_streaming();
    assert!(!relay.log().contains("_after_slot\""), "{}", relay.log());
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn exits_when_publication_is_dropped_and_fill_recovers() {
    let Watched { rig, relay } = Watched::start(with_time_column("dropped"));
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    wait_for_horizon(&rig);
    let name = rig.database.name();
    rig.sql(&format!("DROP PUBLICATION {name}"));
    rig.insert("lost", 0, 10);
    relay.wait(LIMIT).unwrap().assert_said(4, &["publication", name, "walpost repair --fill --since TIME"]);
    let create = format!(
        "CREATE PUBLICATION \"{name}\" FOR TABLE \"public\".\"outbox\" WITH (publish = 'insert', \
         publish_via_partition_root = true)"
    );
    let patterns = [create.as_str(), "walpost repair --fill --since TIME"];
    rig.call(&["run"]).assert_said(4, &patterns);
    rig.call(&["init"]).assert_said(4, &patterns);
    rig.call(&["check"]).assert_said(5, &patterns);
    rig.call(&["repair"]).assert_said(4, &patterns);
    let findings = findings(&rig);
    assert!(patterns.iter().all(|pattern| findings.says(pattern)), "{findings}");
    rig.sql(&create);
    fill_and_resume(&rig);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn reports_recreated_publication_and_fill_recovers() {
    let watched = Watched::start(with_time_column("recreated"));
    let stream_fails = fails_on_missing_publication(&watched);
    let Watched { rig, relay } = watched;
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    let name = rig.database.name();
    while_relay_is_frozen(&rig, &relay, || {
        rig.sql(&format!("DROP PUBLICATION {name}"));
        rig.insert("lost", 0, 10);
        rig.sql(&format!("CREATE PUBLICATION {name} FOR TABLE outbox WITH (publish = 'insert')"));
    });
    relay.wait_for_log("[publication_interrupted]", LIMIT).unwrap();
    if stream_fails {
        relay.wait(LIMIT).unwrap().assert_said(4, &["42704", "walpost repair --fill --since TIME"]);
    } else {
        wait_for_value(&relay, "walpost_publication_breaks_total", &[], 1.0);
        relay.stop(LIMIT).unwrap().assert_success();
    }
    fill_and_resume(&rig);
}

#[test]
fn attaching_and_detaching_partitions_does_not_count_as_break() {
    let mut rig = Rig::empty("parts");
    rig.sql(
        "CREATE TABLE outbox (id uuid, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb, \
         seq bigint, PRIMARY KEY (id, seq)) PARTITION BY RANGE (seq);
         CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES FROM (0) TO (10)",
    );
    rig.add_outbox("public.outbox", &[]);
    rig.init();
    let watched = Watched::start(rig);
    let Watched { rig, relay } = &watched;
    rig.insert("key", 0, 10);
    rig.sql(
        "CREATE TABLE outbox_2 (LIKE outbox INCLUDING ALL);
         ALTER TABLE outbox ATTACH PARTITION outbox_2 FOR VALUES FROM (10) TO (20)",
    );
    rig.insert("key", 10, 10);
    rig.assert_delivered(Repeats::Forbidden);
    rig.sql(
        "ALTER TABLE outbox DETACH PARTITION outbox_1; CREATE TABLE outbox_3 PARTITION OF outbox FOR VALUES FROM (20) \
         TO (30)",
    );
    rig.insert("key", 20, 10);
    // The relay checks the publications whenever it connects.
    let walsender = rig.walsender();
    rig.sql(&format!("SELECT pg_terminate_backend({})", walsender.unwrap()));
    eventually("another walsender", || rig.walsender().is_some_and(|pid| Some(pid) != walsender));
    watched.wait_until_healthy();
    assert_eq!(value(relay, "walpost_publication_breaks_total", &[]), 0.0, "{}", relay.log());
    rig.sql("ALTER TABLE outbox ATTACH PARTITION outbox_1 FOR VALUES FROM (0) TO (10)");
    rig.assert_delivered(Repeats::Forbidden);
    watched.relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn publishes_rows_inserted_while_outbox_had_another_name_or_schema() {
    let rig = Rig::ready("once_called", &["public.outbox"]);
    let insert = |table: &str, seq: i64| {
        rig.sql(&format!("INSERT INTO {table} SELECT gen_random_uuid(), 'order', 'key', 'Changed', '{{}}', {seq}"));
    };
    rig.sql("ALTER TABLE outbox RENAME TO former");
    insert("former", 0);
    rig.sql("ALTER TABLE former RENAME TO outbox; CREATE SCHEMA elsewhere; ALTER TABLE outbox SET SCHEMA elsewhere");
    insert("elsewhere.outbox", 1);
    rig.sql("ALTER TABLE elsewhere.outbox SET SCHEMA public");
    insert("outbox", 2);
    let relay = rig.start();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
