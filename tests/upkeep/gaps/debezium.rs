//! The hints and recipes work on what Debezium leaves: a table without a time column, and a publication with PostgreSQL's
//! defaults.

use walpost_testkit::relay::{Relay, Says as _, toml_string};

use super::{ERROR, JOIN, LEAVE, MISS, NO_INSERTS, SAME_OPTIONS, WARNING};
use super::{add, alarm, arrivals, begin, change, suggestions};
use crate::support::events::{call, keys, prune_published, stop};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shell::section;

const PUBLICATIONS: [&str; 2] = ["FOR TABLE events", "FOR ALL TABLES"];

fn inherited(tables: &str) -> Rig {
    let mut rig = Rig::empty("gap_debezium");
    rig.sql(
        "CREATE TABLE events (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order',
                              aggregateid text, type text, payload jsonb)",
    );
    rig.add_table("public.events", "events", &[]);
    change(&rig, &[&format!("CREATE PUBLICATION $ {tables}")]);
    begin(rig)
}

/// Asserts that a new row of this table arrives once, and that `status` has no warning, also after a restart.
#[track_caller]
fn assert_clean(rig: &Rig, relay: Relay, table: &str) {
    let key = rig.value("SELECT gen_random_uuid()");
    rig.sql(&format!("INSERT INTO {table} (aggregatetype, aggregateid, type) VALUES ('order', '{key}', 'Set')"));
    call(rig, "wait").assert_success();
    stop(relay);
    let relay = rig.start_streaming();
    eventually("a healthy relay", || rig.status_of(&relay, &[]).status.success());
    let status = rig.status_of(&relay, &[]);
    assert!(!status.output.says("warning:"), "{status:?}");
    stop(relay);
    assert_eq!(arrivals(rig, &key), 1);
}

#[test]
fn the_commands_that_check_suggests_for_the_publication_leave_every_row_proven() {
    for (tables, code) in PUBLICATIONS.into_iter().zip(["[publication_extra_operations]", "[publication_all_tables]"]) {
        for is_running in [true, false] {
            let rig = inherited(tables);
            let relay = is_running.then(|| rig.start_streaming());
            add(&rig, "just_before");
            call(&rig, &suggestions(&call(&rig, "check"), code)[0]).assert_success();
            assert_clean(&rig, relay.unwrap_or_else(|| rig.start_streaming()), "events");
            assert!(!call(&rig, "check").output.contains("[publication_"));
            eventually("an empty outbox", || prune_published(&rig).status.success() && keys(&rig).is_empty());
        }
    }
}

#[test]
fn a_rewrite_right_after_narrowing_is_no_gap() {
    let rig = inherited("FOR ALL TABLES");
    call(&rig, "init --alter-publication only-outboxes").assert_success();
    rig.sql("ALTER TABLE events ALTER payload TYPE json");
    assert_clean(&rig, rig.start_streaming(), "events");
}

#[test]
fn altering_the_publication_hides_no_earlier_gap() {
    let rig = inherited("FOR ALL TABLES");
    let script = call(&rig, "init --alter-publication only-outboxes --dry-run").output;
    change(&rig, &[NO_INSERTS, MISS, SAME_OPTIONS]);
    let refusal = rig.database.psql(&script).unwrap_err().to_string();
    assert!(refusal.contains("[publication_altered]"), "{refusal}");
    call(&rig, "init --alter-publication only-outboxes").assert_success();
    assert_eq!(alarm(&rig), Some(WARNING));

    let rig = inherited("FOR ALL TABLES");
    let script = call(&rig, "init --alter-publication only-outboxes --dry-run").output;
    change(&rig, &["ALTER TABLE events SET UNLOGGED", MISS, "ALTER TABLE events SET LOGGED"]);
    rig.sql(&script);
    assert_eq!(alarm(&rig), Some(WARNING));
    prune_published(&rig);
    assert!(keys(&rig).contains("missed"));
}

#[test]
fn narrowing_refuses_to_take_a_table_from_a_second_relay() {
    let mut rig = inherited("FOR ALL TABLES");
    let first = rig.config.clone();
    let second_slot = toml_string(&format!("{}_2", rig.database.name()));
    rig.sql("CREATE TABLE other (LIKE events INCLUDING ALL)");
    rig.add_table("public.other", "other", &[]);
    rig.configure(|config| config.set("source", "slot", &second_slot));
    rig.init();
    assert_clean(&rig, rig.start_streaming(), "other");
    rig.configure(|_| first);
    call(&rig, "init --alter-publication only-outboxes").assert_said(4, &["[publication_shared] … public.other"]);
    assert_eq!(rig.value("SELECT puballtables FROM pg_publication"), "t");
}

#[test]
fn a_pattern_gets_its_publication_without_a_gap() {
    let mut rig = inherited("FOR TABLE events");
    rig.sql("ALTER TABLE events ALTER payload TYPE json");
    rig.add_table("public.tenant", "tenants", &[]);
    rig.configure(|config| config.outbox_key("table_pattern", &toml_string("public.tenant_*")));
    call(&rig, &suggestions(&call(&rig, "check"), "[pattern_not_published]")[0]).assert_success();
    rig.init();
    rig.sql("CREATE TABLE tenant_a (LIKE events INCLUDING ALL)");
    assert_clean(&rig, rig.start_streaming(), "tenant_a");
}

#[test]
fn partitioning_refuses_until_the_publication_uses_the_root() {
    for tables in PUBLICATIONS {
        let rig = inherited(tables);
        let relay = rig.start_streaming();
        let migration = call(&rig, "config sql --with-outbox --partitioned --with-prune").output;
        let script = format!("BEGIN; ALTER TABLE events RENAME TO events_old;\n{migration}\nCOMMIT");
        let refusal = rig.database.psql(&script).unwrap_err().to_string();
        assert!(refusal.contains("walpost init --alter-publication via-root"), "{refusal}");
        call(&rig, "init --alter-publication via-root").assert_success();
        rig.sql(&script);
        assert_clean(&rig, relay, "events");
    }
}

#[test]
fn each_suggested_command_closes_a_gap_without_a_time_column() {
    for choice in 0..2 {
        let rig = inherited("FOR TABLE events");
        let numbered = |number| format!("INSERT INTO events (aggregateid, payload) VALUES ('missed', '{number}')");
        let two_rows = format!("BEGIN; {}; {}; COMMIT", numbered(1), numbered(2));
        change(&rig, &[LEAVE, &two_rows, &numbered(3), JOIN]);
        rig.catch_up();
        call(&rig, &suggestions(&call(&rig, "status"), ERROR)[choice]).assert_success();
        let mut received = rig.consumer().read_to_end(LIMIT).unwrap().to_vec();
        received.retain(|record| record.key.as_deref() == Some(b"missed"));
        assert_eq!(received.iter().map(|record| record.value_text()).collect::<Vec<_>>(), ["1", "2", "3"]);
        assert_clean(&rig, rig.start_streaming(), "events");
    }
}

#[test]
fn the_hint_for_a_dropped_publication_needs_no_time_column() {
    let rig = inherited("FOR TABLE events");
    change(&rig, &["DROP PUBLICATION $", MISS, "CREATE PUBLICATION $ FOR TABLE events"]);
    for command in suggestions(&call(&rig, "status"), ERROR) {
        call(&rig, &command).assert_success();
    }
    assert_eq!(arrivals(&rig, "missed"), 1);
    assert_clean(&rig, rig.start_streaming(), "events");
}

#[test]
#[ignore = "slow: restarts the relay many times"]
fn an_outbox_can_be_added_renamed_and_retired() {
    for tables in PUBLICATIONS {
        let mut rig = inherited(tables);
        let first = rig.config.clone();
        rig.add_table("public.billing", "billing", &[]);
        call(&rig, "init --with-outbox --partitioned").assert_said(4, &["--alter-publication via-root"]);
        call(&rig, "init --with-outbox").assert_success();
        assert_clean(&rig, rig.start_streaming(), "billing");

        rig.sql("ALTER TABLE billing RENAME TO invoices");
        rig.configure(|_| first.clone());
        rig.add_table("public.invoices", "invoices", &[]);
        rig.init();
        assert_clean(&rig, rig.start_streaming(), "invoices");

        rig.configure(|_| first);
        call(&rig, "init --retire invoices").assert_success();
        assert_clean(&rig, rig.start_streaming(), "events");
    }
}

#[test]
#[ignore = "slow: restarts the relay many times"]
fn the_broker_can_change_and_a_fill_without_times_changes_nothing() {
    for tables in PUBLICATIONS {
        let mut rig = inherited(tables);
        let position = rig.confirmed_lsn();
        call(&rig, "repair --fill --since 1h --rows-are-kept --yes").assert_said(4, &["[fill_time_column_needed]"]);
        assert_eq!(rig.confirmed_lsn(), position);
        let other_address = rig.kafka.bootstrap().replace("127.0.0.1", "localhost");
        rig.configure(|config| config.kafka(&other_address));
        assert_clean(&rig, rig.start_streaming(), "events");
    }
}

#[test]
fn the_time_column_of_the_handover_rewrites_nothing_and_resends_no_old_row() {
    let mut rig = inherited("FOR ALL TABLES");
    let page = read("docs/handover.md");
    let file = rig.value("SELECT pg_relation_filenode('events')");
    rig.sql(&blocks(section(&page, "Finish the handover"), "sql")[0].replace("outbox", "events"));
    assert_eq!(rig.value("SELECT pg_relation_filenode('events')"), file);
    rig.configure(|config| config.outbox_key("time_column", "'created_at'"));
    add(&rig, "new");
    assert_clean(&rig, rig.start_streaming(), "events");
    call(&rig, "replay --since 1h --yes").assert_success();
    assert_eq!(arrivals(&rig, "new"), 2);
    rig.drop_slot();
    add(&rig, "missed");
    call(&rig, "repair --fill --yes").assert_success();
    assert_eq!(["first", "missed"].map(|key| arrivals(&rig, key)), [1, 1]);
}

#[test]
fn widening_the_publication_never_drops_a_row_filter() {
    if Rig::empty("gap_version").value("SELECT current_setting('server_version_num')::int < 150000") == "t" {
        return;
    }
    let rig = inherited("FOR TABLE events WHERE (aggregateid <> 'secret') WITH (publish = 'insert')");
    call(&rig, "init --alter-publication all-tables").assert_said(4, &["[publication_row_filter]"]);
    add(&rig, "secret");
    rig.catch_up();
    assert_eq!(arrivals(&rig, "secret"), 0);
}
