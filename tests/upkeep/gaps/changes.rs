//! What walpost says about each change.

use walpost_testkit::relay::{Says as _, toml_string};

use super::{ERROR, JOIN, LEAVE, MISS, NO_INSERTS, SAME_OPTIONS, WARNING, add, alarm, arrivals, begin, change, plain};
use crate::support::events::{call, events_rig, keys, metric, prune_published, stop};
use crate::support::rig::{LIMIT, Rig, eventually};

const NEW_OWNER: &str = "ALTER PUBLICATION $ OWNER TO pg_database_owner";
const NEW_TYPE: &str = "ALTER TABLE events ALTER payload TYPE varchar(99)";
const SWAP: &str = "ALTER TABLE events RENAME TO former; CREATE TABLE events (LIKE former INCLUDING ALL)";

fn partitioned(label: &str) -> Rig {
    let (rig, _) = events_rig(label);
    rig.sql(
        "DROP TABLE events;
         CREATE TABLE events (id bigserial, aggregateid text, payload text, created_at timestamptz DEFAULT now())
         PARTITION BY LIST (aggregateid);
         CREATE TABLE rest PARTITION OF events DEFAULT",
    );
    begin(rig)
}

#[track_caller]
fn assert_result(rig: &Rig, statements: &[&str], expected: Option<&str>) {
    change(rig, statements);
    assert_eq!(alarm(rig), expected, "before the start, after {statements:?}");
    rig.catch_up();
    assert_eq!(alarm(rig), expected, "after {statements:?}");
    let prune = call(rig, "prune --older-than 1ms --include-unproven --yes");
    assert_eq!(prune.status.success(), expected.is_none(), "{prune:?}");
}

#[test]
fn a_change_during_a_stop_gets_the_result_that_the_catalog_supports() {
    let atomic_swap = format!("BEGIN; {SWAP}; {JOIN}; COMMIT");
    let cases: [(&[&str], _); 5] = [
        (
            &[
                NEW_TYPE,
                "VACUUM FULL events",
                "ALTER TABLE events RENAME TO other",
                "ALTER TABLE other RENAME TO events",
            ],
            None,
        ),
        (&[&atomic_swap, MISS], None),
        (&[NO_INSERTS, MISS, SAME_OPTIONS, NEW_OWNER], Some(WARNING)),
        (&[LEAVE, MISS, JOIN, NEW_OWNER], Some(ERROR)),
        (&[SWAP, MISS, JOIN], Some(ERROR)),
    ];
    for (statements, expected) in cases {
        assert_result(&plain("gap_stopped"), statements, expected);
    }
}

#[test]
fn a_later_change_does_not_hide_an_unlogged_period() {
    let reattach = "ALTER TABLE events DETACH PARTITION rest; ALTER TABLE events ATTACH PARTITION rest DEFAULT";
    for later in [NEW_TYPE, reattach] {
        let statements = ["ALTER TABLE rest SET UNLOGGED", MISS, "ALTER TABLE rest SET LOGGED", later];
        assert_result(&partitioned("gap_unlogged"), &statements, Some(WARNING));
    }
}

#[test]
fn a_table_that_a_start_finds_outside_the_stream_is_an_error() {
    let rig = plain("gap_seen");
    change(&rig, &[NO_INSERTS, MISS]);
    call(&rig, "run --drain").assert_said(4, &["[outbox_not_published]"]);
    call(&rig, "init --accept-gap events").assert_said(2, &["still miss the stream"]);
    assert_result(&rig, &[SAME_OPTIONS], Some(ERROR));
}

#[test]
fn a_running_relay_knows_harmless_causes_and_only_warns_about_the_rest() {
    let rig = partitioned("gap_running");
    let relay = rig.start_streaming();
    change(&rig, &[NEW_TYPE, NEW_OWNER]);
    assert_eq!(alarm(&rig), None);
    relay.wait_for_log("[publication_altered]", LIMIT).unwrap();
    let status = rig.status_of(&relay, &[]);
    assert!(status.status.success() && !status.output.says("warning:"), "{status:?}");

    change(&rig, &[SAME_OPTIONS]);
    relay.wait_for_log(WARNING, LIMIT).unwrap();
    rig.status_of(&relay, &[]).assert_said(0, &[WARNING, "walpost reconcile … --accept-gap … walpost replay"]);
    call(&rig, "wait").assert_success();
    assert_eq!(metric(&relay, "walpost_publication_breaks_total", &[]), Some(0.0));
    stop(relay);
}

#[test]
fn a_pattern_has_a_gap_if_its_publication_is_replaced() {
    let (mut rig, _) = events_rig("gap_pattern");
    rig.configure(|config| config.outbox_key("table_pattern", &toml_string("public.event*")));
    let rig = begin(rig);
    let replace = |tables| format!("BEGIN; DROP PUBLICATION $; CREATE PUBLICATION $ {tables}; COMMIT");
    change(&rig, &[&replace(""), MISS, &replace("FOR ALL TABLES")]);
    rig.catch_up();
    assert_eq!(alarm(&rig), Some(ERROR));
    call(&rig, "replay --gap --yes").assert_success();
    assert_eq!((arrivals(&rig, "missed"), alarm(&rig)), (1, None));
}

#[test]
fn a_bypassed_outbox_does_not_stop_the_pruning_of_another() {
    let (mut rig, _) = events_rig("gap_other");
    rig.sql("CREATE TABLE other (LIKE events INCLUDING ALL)");
    rig.add_table("public.other", "other", &[]);
    let rig = begin(rig);
    rig.sql("CREATE RULE discard AS ON INSERT TO other DO INSTEAD NOTHING");
    call(&rig, "run --drain").assert_said(4, &["[outbox_rule_replaces_inserts]"]);
    call(&rig, "prune --outbox public.events --older-than published --yes").assert_success();
    assert_eq!(keys(&rig), "");
}

#[test]
fn the_rows_that_an_added_outbox_gets_during_the_restart_are_proven() {
    for is_by_migration in [false, true] {
        let mut rig = plain("gap_added");
        rig.configure(|config| config.set("dead_letter", "on_closed_route", "'defer'"));
        let relay = rig.start_streaming();
        rig.sql("CREATE TABLE other (LIKE events INCLUDING ALL)");
        rig.add_table("public.other", "other", &[]);
        if is_by_migration {
            rig.sql(&format!("BEGIN;\n{}\nCOMMIT", call(&rig, "config sql").output));
        } else {
            rig.init();
        }
        stop(relay);
        rig.sql("INSERT INTO other (aggregateid) VALUES ('during')");
        add(&rig, "during");
        rig.catch_up();
        assert_eq!(arrivals(&rig, "during"), 2);
        eventually("an empty table", || {
            prune_published(&rig).assert_success();
            rig.value("SELECT count(*) FROM other") == "0"
        });
    }
}

#[test]
fn the_migration_proves_a_replacement_with_a_savepoint_and_a_drop() {
    let rig = plain("gap_migrated");
    let migration = call(&rig, "config sql").output;
    let keep_sequence = "ALTER SEQUENCE events_id_seq OWNED BY events.id";
    rig.sql(&format!("BEGIN; {SWAP}; SAVEPOINT step;\n{migration}\n{keep_sequence}; DROP TABLE former; COMMIT"));
    assert_result(&rig, &[MISS], None);
    assert_eq!(arrivals(&rig, "missed"), 1);
}

#[test]
fn check_names_time_column_if_a_business_time_replaces_the_insert_time() {
    let mut rig = Rig::empty("gap_times");
    rig.sql(
        "CREATE TABLE events (id serial, aggregateid text, payload text, happened timestamptz, created_at timestamptz)",
    );
    rig.add_table("public.events", "events", &[("table.field.event.timestamp", "happened")]);
    rig.init();
    call(&rig, "check").assert_said(0, &["[time_column_ambiguous]", "time_column = \"created_at\""]);
    rig.configure(|config| config.outbox_key("time_column", "'happened'"));
    assert!(!call(&rig, "check").output.says("[time_column_ambiguous]"));
}

#[test]
fn a_pattern_has_a_gap_if_one_of_its_tables_was_seen_unlogged() {
    let (mut rig, _) = events_rig("gap_pattern_unlogged");
    rig.configure(|config| config.outbox_key("table_pattern", &toml_string("public.event*")));
    let rig = begin(rig);
    change(&rig, &["ALTER TABLE events SET UNLOGGED", MISS]);
    let inserts = "SELECT pg_stat_get_tuples_inserted('events'::regclass) > 0";
    crate::support::rig::eventually("the statistics", || rig.value(inserts) == "t");
    crate::support::events::stop(rig.start_streaming());
    change(&rig, &["ALTER TABLE events SET LOGGED"]);
    rig.catch_up();
    assert_eq!(alarm(&rig), Some(ERROR));
}
