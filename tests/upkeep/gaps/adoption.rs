//! Rows that miss the stream before walpost has a record of their table are reported too.

use std::process::{Child, Command, Stdio};

use walpost_testkit::relay::{Ended, Says as _, toml_string};

use super::{ERROR, MISS, WARNING, add, alarm, arrivals, begin, change, suggestions};
use crate::support::events::{call, stop};
use crate::support::rig::{Rig, eventually};

const COLUMNS: &str = "id uuid DEFAULT gen_random_uuid(), aggregateid text, payload text";
const VIA_ROOT: &str = "ALTER PUBLICATION $ SET (publish_via_partition_root = true)";
const READ_SLOT: [&str; 2] = [
    "SELECT pg_logical_emit_message(true, 'heartbeat', '')",
    "SELECT count(*) FROM pg_logical_slot_peek_binary_changes('$', NULL, NULL, \
     'proto_version', '1', 'publication_names', '$')",
];
const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot('$', 'pgoutput')";

/// The steps that store the first checkpoint on another program's slot.
#[derive(Debug, Clone, Copy)]
enum Takeover {
    Init,
    Import,
    SourceCreate,
    Start,
    StartWithoutCheckpoint,
}

const TAKEOVERS: [Takeover; 5] =
    [Takeover::Init, Takeover::Import, Takeover::SourceCreate, Takeover::Start, Takeover::StartWithoutCheckpoint];

/// Returns what a connector leaves: a partitioned outbox with the published row `history`, a publication and a slot.
fn left_by_connector(options: &str) -> Rig {
    let mut rig = Rig::empty("gap_adoption");
    rig.sql(&format!(
        "CREATE TABLE events ({COLUMNS}) PARTITION BY LIST (aggregateid);
         CREATE TABLE events_all PARTITION OF events DEFAULT"
    ));
    rig.add_table("public.events", "events", &[]);
    change(&rig, &[&format!("CREATE PUBLICATION $ FOR ALL TABLES {options}")]);
    add(&rig, "history");
    change(&rig, &[CREATE_SLOT, READ_SLOT[0], READ_SLOT[1]]);
    rig
}

/// Returns everything that the step has printed.
fn take_over(rig: &mut Rig, takeover: Takeover) -> String {
    let ended = match takeover {
        Takeover::Init => call(rig, "init"),
        Takeover::Import => import_checkpoint(rig),
        Takeover::SourceCreate => {
            rig.configure(|config| config.set("source", "create", "true"));
            rig.catch_up()
        }
        Takeover::Start | Takeover::StartWithoutCheckpoint => {
            if matches!(takeover, Takeover::StartWithoutCheckpoint) {
                rig.configure(|config| config.set("checkpoint", "store", &toml_string("slot")));
            }
            rig.sql(&call(rig, "config sql").output);
            rig.catch_up()
        }
    };
    ended.assert_success();
    ended.output + &ended.log
}

fn import_checkpoint(rig: &Rig) -> Ended {
    let connector = r#"{"name": "orders", "config": {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector", "plugin.name": "pgoutput",
        "topic.prefix": "shop", "table.include.list": "public.events",
        "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter"}}"#;
    let path = rig.walpost.folder().join("connector.json");
    std::fs::write(&path, connector).unwrap();
    rig.call(&["import", "debezium", path.to_str().unwrap(), "--checkpoint"])
}

/// Moves the slot, and its `catalog_xmin`, past everything that has happened.
fn advance_slot(rig: &Rig) {
    for _ in 0..2 {
        change(rig, &["CHECKPOINT", "SELECT pg_replication_slot_advance('$', pg_current_wal_flush_lsn())"]);
    }
}

fn skips_rows_before_publication(rig: &Rig) -> bool {
    rig.value("SELECT current_setting('server_version_num')::int >= 180000") == "t"
}

#[test]
fn each_takeover_reports_a_backlog_under_the_names_of_partitions() {
    for takeover in TAKEOVERS {
        let mut rig = left_by_connector("");
        change(&rig, &[MISS, VIA_ROOT]);
        assert!(call(&rig, "check").output.says(WARNING), "{takeover:?}");
        assert!(call(&rig, "init --dry-run").output.says(WARNING), "{takeover:?}");
        let printed = take_over(&mut rig, takeover);
        assert!(printed.says(WARNING), "{takeover:?}: {printed}");
        rig.catch_up();
        assert_eq!(alarm(&rig), Some(WARNING), "{takeover:?}");
        assert_eq!(arrivals(&rig, "missed"), 0);
        let prune = call(&rig, "prune --older-than published --include-unproven --yes");
        assert!(!prune.status.success(), "{prune:?}");

        call(&rig, "replay --gap --yes").assert_success();
        assert_eq!(["history", "missed"].map(|key| arrivals(&rig, key)), [0, 1], "{takeover:?}");
        rig.catch_up();
        assert_eq!(alarm(&rig), None, "{takeover:?}");
    }
}

#[test]
fn via_root_refuses_beside_the_slots_reader_and_otherwise_warns_of_its_backlog() {
    let rig = left_by_connector("");
    change(&rig, &[MISS]);
    call(&rig, "init").assert_said(4, &["[publication_by_partition]", "a publication of its own"]);
    let mut connector = start_reader(&rig);
    eventually("the slot's reader", || rig.walsender().is_some());
    call(&rig, "init --alter-publication via-root").assert_said(4, &["[publication_shared] … another program"]);
    assert_eq!(rig.value("SELECT pubviaroot FROM pg_publication"), "f");
    connector.kill().unwrap();
    connector.wait().unwrap();
    eventually("an idle slot", || rig.walsender().is_none());
    call(&rig, "init --alter-publication via-root").assert_said(0, &[WARNING, "replay --gap"]);
    assert_eq!(rig.value("SELECT pubviaroot FROM pg_publication"), "t");
}

/// Starts a program that streams from the slot, as a connector would.
fn start_reader(rig: &Rig) -> Child {
    let name = rig.database.name();
    let mut reader = Command::new("pg_recvlogical");
    reader.args(["--dbname", &rig.database.url(), "--slot", name, "--start", "--no-loop", "--file", "-"]);
    reader.args(["--option", "proto_version=1", "--option", &format!("publication_names={name}")]);
    reader.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

#[test]
fn no_takeover_reports_a_backlog_that_is_newer_than_its_publication() {
    for takeover in TAKEOVERS {
        let mut rig = left_by_connector("");
        change(&rig, &[VIA_ROOT]);
        advance_slot(&rig);
        add(&rig, "backlog");
        let printed = take_over(&mut rig, takeover) + &rig.catch_up().log;
        assert!(!printed.contains("[outbox_rows_"), "{takeover:?}: {printed}");
        assert_eq!(alarm(&rig), None, "{takeover:?}");
        assert_eq!(arrivals(&rig, "backlog"), 1, "{takeover:?}");
    }
}

#[test]
fn the_hints_recover_a_backlog_that_is_older_than_the_relays_own_publication() {
    let mut rig = left_by_connector("");
    change(&rig, &[MISS, "CREATE PUBLICATION own FOR TABLE events WITH (publish_via_partition_root)"]);
    rig.configure(|config| config.set("source", "publication", &toml_string("own")));
    let init = call(&rig, "init");
    init.assert_said(0, &[WARNING]);
    if skips_rows_before_publication(&rig) {
        rig.catch_up();
        call(&rig, &suggestions(&init, WARNING)[0]).assert_success();
    } else {
        assert!(init.output.says("[slot_before_publication]"), "{init:?}");
        // With a time column, a fill would be possible, but it would not find the backlog.
        rig.sql("ALTER TABLE events ADD created_at timestamptz DEFAULT now() - interval '1 day'");
        for command in suggestions(&call(&rig, "check"), "[slot_before_publication]") {
            call(&rig, &command).assert_success();
        }
    }
    rig.catch_up();
    assert_eq!(["history", "missed"].map(|key| arrivals(&rig, key)), [0, 1]);
    assert_eq!(alarm(&rig), None);
}

#[test]
fn a_table_that_joined_the_publication_or_was_unlogged_during_the_backlog_has_a_gap() {
    let unlogged = ["ALTER TABLE events_all SET UNLOGGED", MISS, "ALTER TABLE events_all SET LOGGED"];
    let joined = [MISS, "ALTER PUBLICATION own ADD TABLE events"];
    for (publication, statements) in [("FOR ALL TABLES", &unlogged[..]), ("", &joined)] {
        let mut rig = left_by_connector("");
        rig.sql(&format!("CREATE PUBLICATION own {publication} WITH (publish_via_partition_root)"));
        rig.configure(|config| config.set("source", "publication", &toml_string("own")));
        advance_slot(&rig);
        change(&rig, statements);
        call(&rig, "init").assert_said(0, &[WARNING]);
        assert_eq!(alarm(&rig), Some(WARNING));
    }
}

#[test]
fn a_table_that_walpost_adds_for_another_programs_slot_has_a_gap_from_the_backlog_on() {
    for takeover in [Takeover::Init, Takeover::Import] {
        for deletes_rows in [false, true] {
            let mut rig = left_by_connector("");
            rig.sql("CREATE PUBLICATION own WITH (publish = 'insert', publish_via_partition_root)");
            rig.configure(|config| config.set("source", "publication", &toml_string("own")));
            advance_slot(&rig);
            change(&rig, &[MISS]);
            if deletes_rows {
                rig.sql("ALTER TABLE events_all REPLICA IDENTITY FULL; DELETE FROM events");
            }
            eventually("the statistics", || {
                let deletes = rig.value("SELECT pg_stat_get_tuples_deleted('events_all'::regclass) > 0");
                (deletes == "t") == deletes_rows
            });
            assert!(take_over(&mut rig, takeover).says(WARNING), "{takeover:?}");
            rig.run_until_now();
            assert_eq!(alarm(&rig), Some(if deletes_rows { WARNING } else { ERROR }), "{takeover:?}");
            call(&rig, "replay --gap --yes");
            assert_eq!(["history", "missed"].map(|key| arrivals(&rig, key)), [0, usize::from(!deletes_rows)]);
            assert_eq!(alarm(&rig).is_some(), deletes_rows, "{takeover:?}");
        }
    }
}

#[test]
fn another_publication_before_the_first_start_has_a_gap_from_the_backlog_on() {
    let mut rig = left_by_connector("WITH (publish_via_partition_root)");
    rig.sql("CREATE PUBLICATION own WITH (publish_via_partition_root)");
    advance_slot(&rig);
    change(&rig, &[MISS]);
    call(&rig, "init --with-prune").assert_success();
    rig.sql("ALTER PUBLICATION own ADD TABLE events");
    rig.configure(|config| config.set("source", "publication", &toml_string("own")));
    rig.run_until_now();
    call(&rig, "replay --gap --yes").assert_success();
    assert_eq!(["history", "missed"].map(|key| arrivals(&rig, key)), [0, 1]);
    assert_eq!(alarm(&rig), None);
}

#[test]
fn a_slot_that_walpost_creates_has_no_gap_beside_an_older_slot() {
    for store in ["postgres", "slot"] {
        let mut rig = Rig::empty("gap_own_slot");
        change(&rig, &["SELECT pg_create_logical_replication_slot('$_other', 'pgoutput')"]);
        rig.sql(&format!("CREATE TABLE events ({COLUMNS})"));
        rig.add_table("public.events", "events", &[]);
        rig.configure(|config| config.set("checkpoint", "store", &toml_string(store)));
        add(&rig, "history");
        rig.init();
        add(&rig, "first");
        assert!(!rig.catch_up().log.contains("[outbox_rows_"));
        assert_eq!(alarm(&rig), None);
    }
}

/// Returns a relay that has published, and whose publication has all tables. The table `billing` is not in its file.
fn with_unlisted_table() -> Rig {
    let mut rig = Rig::empty("gap_without_init");
    rig.sql(&format!("CREATE TABLE events ({COLUMNS})"));
    rig.add_table("public.events", "events", &[]);
    change(&rig, &["CREATE PUBLICATION $ FOR ALL TABLES"]);
    let rig = begin(rig);
    rig.sql(&format!("CREATE TABLE billing ({COLUMNS})"));
    rig
}

#[test]
fn a_start_without_init_reports_an_outbox_that_the_last_instance_has_skipped() {
    let mut rig = with_unlisted_table();
    rig.sql("INSERT INTO billing (aggregateid) VALUES ('missed')");
    rig.catch_up();
    rig.add_table("public.billing", "billing", &[]);
    assert!(call(&rig, "check").output.says(ERROR));
    let relay = rig.start_streaming();
    let log = relay.log();
    assert!(log.split("[streaming]").next().unwrap().says(ERROR), "{log}");
    stop(relay);
    assert_eq!(alarm(&rig), Some(ERROR));
    call(&rig, "replay --gap --yes").assert_success();
    assert_eq!(["first", "missed"].map(|key| arrivals(&rig, key)), [1, 1]);
    rig.catch_up();
    assert_eq!(alarm(&rig), None);
}

#[test]
fn a_start_without_init_records_an_empty_outbox_so_that_a_rollback_cannot_skip_it() {
    let mut rig = with_unlisted_table();
    let old_file = rig.config.clone();
    rig.add_table("public.billing", "billing", &[]);
    rig.catch_up();
    rig.sql("INSERT INTO billing (aggregateid) VALUES ('second')");
    rig.catch_up();
    assert_eq!((arrivals(&rig, "second"), alarm(&rig)), (1, None));

    let new_file = rig.config.clone();
    rig.configure(|_| old_file);
    rig.sql("INSERT INTO billing (aggregateid) VALUES ('kept')");
    rig.run_until_now();
    rig.configure(|_| new_file);
    call(&rig, "run --drain").assert_success();
    assert_eq!((arrivals(&rig, "kept"), alarm(&rig)), (1, None));
}

#[test]
fn a_pattern_in_place_of_listed_tables_has_a_gap_only_if_it_matches_another_one_with_rows() {
    for (pattern, expected) in [("public.event*", None), ("public.*", Some(ERROR))] {
        let mut rig = with_unlisted_table();
        rig.sql("INSERT INTO billing (aggregateid) VALUES ('missed')");
        rig.catch_up();
        rig.configure(|config| config.outbox_key("table_pattern", &toml_string(pattern)));
        rig.run_until_now();
        assert_eq!(alarm(&rig), expected, "{pattern}");
    }
}

#[test]
fn an_outbox_that_a_publication_for_all_tables_already_has_gets_the_relays_grants() {
    let mut rig = with_unlisted_table();
    let role = rig.database.name().to_owned();
    rig.sql(&format!("CREATE ROLE {role} LOGIN REPLICATION"));
    call(&rig, &format!("init --with-prune --grant-to {role}")).assert_success();
    let has = |privilege: &str| format!("has_table_privilege('{role}', 'billing', '{privilege}')");
    let privileges = format!("SELECT concat({}, {}, {})", has("SELECT"), has("DELETE"), has("INSERT"));
    assert_eq!(rig.value(&privileges), "fff");
    rig.add_table("public.billing", "billing", &[]);
    rig.init();
    assert_eq!(rig.value(&privileges), "ttf");
}
