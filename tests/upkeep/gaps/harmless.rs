//! Ordinary changes that skip no row raise no alarm, and the hint of a possible gap resends no history.

use walpost_testkit::consumer::Received;
use walpost_testkit::producer::produce_at;
use walpost_testkit::relay::{Says as _, toml_string};

use super::{ERROR, JOIN, MISS, SAME_OPTIONS, WARNING, add, alarm, arrivals, begin, change, plain};
use crate::support::events::{call, counts, stop};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};
use crate::support::shell::section;

const OWN_PUBLICATION: &str = "CREATE PUBLICATION own FOR TABLE events WITH (publish = 'insert')";

fn use_publication(rig: &mut Rig, name: &str) {
    rig.configure(|config| config.set("source", "publication", &toml_string(name)));
}

#[test]
fn the_manuals_steps_give_a_running_relay_its_own_publication() {
    let mut rig = plain("gap_own_publication");
    let relay = rig.start_streaming();
    let page = read("docs/changes.md");
    rig.sql(&blocks(section(&page, "Give the relay its own publication"), "sql")[0].replace("outbox", "events"));
    use_publication(&mut rig, "walpost_own");
    assert!(call(&rig, "check").output.says(&format!("{WARNING} … let it run")));
    eventually("the slot to pass the publication", || {
        add(&rig, "meanwhile");
        rig.sql("CHECKPOINT");
        !call(&rig, "check").output.contains("[outbox_rows_")
    });
    stop(relay);
    add(&rig, "backlog");
    assert!(!rig.catch_up().log.contains("[outbox_rows_"));
    assert_eq!((arrivals(&rig, "backlog"), alarm(&rig)), (1, None));
}

#[test]
fn another_publication_is_an_error_if_the_relay_has_not_passed_it_or_the_former_one_has_changed() {
    let mut rig = plain("gap_late_publication");
    change(&rig, &[MISS, OWN_PUBLICATION]);
    use_publication(&mut rig, "own");
    assert_eq!(alarm(&rig), Some(ERROR));

    let mut rig = plain("gap_former_publication");
    change(&rig, &[OWN_PUBLICATION]);
    rig.catch_up();
    change(&rig, &["ALTER PUBLICATION $ DROP TABLE events"]);
    use_publication(&mut rig, "own");
    assert_eq!(alarm(&rig), Some(ERROR));
}

#[test]
fn a_view_under_the_former_name_is_a_gap_only_if_it_diverts_the_inserts() {
    let cases = [
        ("CREATE VIEW events AS TABLE renamed", None),
        ("CREATE TABLE other (LIKE renamed INCLUDING ALL); CREATE VIEW events AS TABLE other", Some(ERROR)),
        (
            "CREATE VIEW events AS TABLE renamed; CREATE RULE lose AS ON INSERT TO events DO INSTEAD NOTHING",
            Some(ERROR),
        ),
    ];
    for (view, expected) in cases {
        let mut rig = Rig::empty("gap_view");
        let without_outbox = rig.config.clone();
        rig.sql("CREATE TABLE events (id serial PRIMARY KEY, aggregateid text, payload text)");
        rig.add_table("public.events", "events", &[]);
        let mut rig = begin(rig);
        let relay = rig.start_streaming();
        rig.sql(&format!("ALTER TABLE events RENAME TO renamed; {view}"));
        add(&rig, "through_view");
        assert!(relay.wait(LIMIT).unwrap().log.says("[outbox_not_a_table]"));
        rig.configure(|_| without_outbox);
        rig.add_table("public.renamed", "renamed", &[]);
        rig.init();
        rig.run_until_now();
        assert_eq!(alarm(&rig), expected, "{view}");
        assert_eq!(arrivals(&rig, "through_view"), usize::from(expected.is_none()), "{view}");
    }
}

#[test]
fn the_routines_of_partition_managers_raise_no_alarm() {
    let mut rig = Rig::empty("gap_partition_manager");
    rig.sql(
        "CREATE TABLE events (id serial, aggregateid text, payload text) PARTITION BY LIST (aggregateid);
         CREATE TABLE events_first PARTITION OF events FOR VALUES IN ('first');
         CREATE TABLE events_default PARTITION OF events DEFAULT",
    );
    rig.add_table("public.events", "events", &[]);
    let rig = begin(rig);
    let routines: [(&str, &[&str]); 3] = [
        (
            "a",
            &[
                "CREATE TABLE a (LIKE events INCLUDING ALL)",
                "ALTER TABLE events ATTACH PARTITION a FOR VALUES IN ('a')",
            ],
        ),
        (
            "b",
            &[
                "ALTER TABLE events DETACH PARTITION events_default",
                "CREATE TABLE b PARTITION OF events FOR VALUES IN ('b')",
                "ALTER TABLE events ATTACH PARTITION events_default DEFAULT",
                "ALTER PUBLICATION $ ADD TABLE b",
            ],
        ),
        ("a", &["ALTER TABLE events DETACH PARTITION events_first", "DROP TABLE events_first, b"]),
    ];
    for (key, statements) in routines {
        change(&rig, statements);
        add(&rig, key);
        rig.catch_up();
        assert_eq!(alarm(&rig), None, "{statements:?}");
    }
    assert_eq!(["a", "b"].map(|key| arrivals(&rig, key)), [2, 1]);
}

/// Leaves a topic from which the broker has removed a record that is some days old.
fn expire_records(rig: &Rig, topic: &str) {
    let days_ago = rig.value("SELECT (1000 * extract(epoch FROM now() - interval '3 days'))::int8").parse().unwrap();
    let record = Received {
        topic: topic.to_owned(),
        partition: 0,
        offset: 0,
        key: None,
        value: None,
        headers: Vec::new(),
        timestamp_ms: None,
    };
    produce_at(rig.kafka.bootstrap(), &[record.clone(), record], Some(days_ago)).unwrap();
    rig.kafka.delete_records(topic, 0, 1).unwrap();
}

#[test]
fn rows_that_were_written_again_are_not_missing_if_the_broker_has_removed_records() {
    let copy = "ALTER TABLE events RENAME TO old; CREATE TABLE events (LIKE old INCLUDING ALL);
                INSERT INTO events TABLE old";
    let cases: [(&str, &[&str]); 3] = [
        ("FOR ALL TABLES", &["ALTER TABLE events ALTER id TYPE bigint"]),
        ("FOR ALL TABLES", &["UPDATE events SET payload = payload", SAME_OPTIONS]),
        ("FOR TABLE events", &[copy, JOIN]),
    ];
    for (tables, rewrite) in cases {
        let mut rig = Rig::empty("gap_rewrite");
        rig.sql("CREATE TABLE events (id serial PRIMARY KEY, aggregateid text, payload text)");
        let topic = rig.add_table("public.events", "events", &[]);
        change(&rig, &[&format!("CREATE PUBLICATION $ {tables}")]);
        add(&rig, "expired");
        expire_records(&rig, &topic);
        let rig = begin(rig);
        change(&rig, rewrite);
        rig.run_until_now();
        let found = counts(&call(&rig, "reconcile --gap --json"));
        assert!(found.contains("unverifiable=1") && !found.contains("missing"), "{rewrite:?}: {found}");
        call(&rig, "reconcile --gap --publish-missing --yes");
        assert_eq!(arrivals(&rig, "expired"), 0, "{rewrite:?}");
    }
}

#[test]
#[ignore = "slow: waits for the relay's check"]
fn a_concurrent_detach_that_waits_for_a_reader_is_no_gap() {
    let mut rig = Rig::empty("gap_detach");
    rig.sql(
        "CREATE TABLE events (id uuid DEFAULT gen_random_uuid(), aggregateid text, payload text)
             PARTITION BY LIST (aggregateid);
         CREATE TABLE old (LIKE events); ALTER TABLE events ATTACH PARTITION old FOR VALUES IN ('first');
         CREATE TABLE new (LIKE events); ALTER TABLE events ATTACH PARTITION new FOR VALUES IN ('later')",
    );
    rig.add_table("public.events", "events", &[]);
    let rig = begin(rig);
    // The reader outlasts the timeout, which leaves the detach pending.
    while_locked(&rig.database, "LOCK TABLE events IN ACCESS SHARE MODE", || {
        let detach = "SET statement_timeout = '1s'; ALTER TABLE events DETACH PARTITION old CONCURRENTLY";
        assert!(rig.database.psql(detach).is_err());
    });
    assert_eq!(rig.value("SELECT count(*) FROM pg_inherits WHERE inhdetachpending"), "1");
    add(&rig, "later");
    rig.catch_up();
    rig.sql("ALTER TABLE events DETACH PARTITION old FINALIZE; DROP TABLE old");
    rig.catch_up();
    assert_eq!((arrivals(&rig, "later"), alarm(&rig)), (1, None));
}
