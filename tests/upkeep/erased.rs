//! Nothing publishes an event that `walpost dlq erase` has removed.

use walpost_testkit::relay::{Config, Says};
use walpost_testkit::servers::shared_kafka;

use crate::support::dlq::wait_for_open;
use crate::support::events::{counts, events_rig, ids, insert, records, stop};
use crate::support::rig::Rig;

/// Erases the events 1 and 2, of which the first is invalid and the second is parked, and publishes the event 3. Then
/// corrects the invalid row. `before` runs when the relay has been set up.
fn with_erased_events(label: &str, before: impl FnOnce(&Rig)) -> Rig {
    let (mut rig, _) = events_rig(label);
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    before(&rig);
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('person', '1'), ('person', NULL)");
    insert(&rig, "other", 1, "0");
    wait_for_open(&rig, 2);
    rig.call(&["dlq", "erase", "--key", "person", "--yes"]).assert_said(0, &["erased 2 dead letters"]);
    stop(relay);
    rig.sql("UPDATE events SET headers = NULL");
    rig
}

#[track_caller]
fn assert_only_the_other_event(rig: &Rig) {
    let records = records(rig);
    let mut ids = ids(&records);
    ids.dedup();
    assert_eq!((ids, rig.value("SELECT count(*) FROM walpost.dead_letter").as_str()), (vec!["3"], "0"));
}

#[test]
fn no_table_read_publishes_an_erased_event() {
    let mut rig = with_erased_events("erased_reads", |_| ());
    assert!(!rig.value("SELECT string_agg(erased::text, '') FROM walpost.erased").contains("person"));
    assert_eq!(counts(&rig.call(&["reconcile", "--since", "1h", "--json"])), "erased=2 matching=1");
    rig.call(&["reconcile", "--since", "1h", "--publish-missing", "--yes"]).assert_said(0, &["nothing to publish"]);
    rig.drop_slot();
    let fill = ["repair", "--fill", "--by", "created_at", "--rows-are-kept", "--yes"];
    rig.call(&fill).assert_said(0, &["[erased_events_skipped]", "1 row published"]);
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    assert!(rig.catch_up().log.says("[erased_events_skipped]"));
    assert_only_the_other_event(&rig);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_stream_that_starts_earlier_skips_an_erased_event() {
    let rig = with_erased_events("erased_stream", |rig| {
        rig.sql("SELECT pg_copy_logical_replication_slot(current_database(), current_database() || '_copy')");
    });
    rig.drop_slot();
    rig.sql("SELECT pg_copy_logical_replication_slot(current_database() || '_copy', current_database())");
    rig.sql("SELECT pg_drop_replication_slot(current_database() || '_copy')");
    rig.adopt_slot().assert_success();
    rig.catch_up();
    assert_eq!(records(&rig).len(), 2, "the other event is published again");
    assert_only_the_other_event(&rig);
}

#[test]
fn route_selects_one_meaning_of_a_key() {
    let rig = Rig::ready("erased_route", &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO outbox SELECT gen_random_uuid(), route, '42', 'Made', '{}', 0 \
         FROM unnest(ARRAY['customer!', 'order!', 'order!']) AS route",
    );
    wait_for_open(&rig, 3);
    let erase = |more: &[&str]| rig.call(&[&["dlq", "erase", "--key", "42"], more].concat());
    erase(&[]).assert_said(0, &["[dlq_erase_ambiguous]", "--route"]);
    erase(&["--route", "typo", "--yes"])
        .assert_said(0, &["[dlq_no_match] … customer! … order!", "erased 0 dead letters"]);
    erase(&["--route", "customer!", "--yes"]).assert_said(0, &["erased 1 dead letter"]);
    assert_eq!(rig.value("SELECT string_agg(id::text, ' ' ORDER BY id) FROM walpost.dead_letter"), "2 3");
    wait_for_open(&rig, 2);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn an_event_stays_erased_if_its_table_was_renamed_before() {
    let (mut rig, topic) = events_rig("erased_renamed");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('person', '1')");
    rig.catch_up();
    rig.sql("UPDATE events SET headers = NULL; ALTER TABLE events RENAME TO renamed");
    let config = Config::new(&rig.database.url(), rig.database.name()).kafka(shared_kafka().bootstrap());
    rig.configure(|_| config.outbox("public.renamed", &[("route.topic.replacement", &topic)]));
    let relay = rig.start_streaming();
    rig.call(&["dlq", "erase", "--key", "person", "--yes"]).assert_said(0, &["erased 1 dead letter"]);
    stop(relay);
    assert_eq!(counts(&rig.call(&["reconcile", "--since", "1h", "--json"])), "erased=1");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn another_role_sees_the_erased_events_or_publishes_nothing() {
    let mut rig = with_erased_events("erased_role", |_| ());
    let role = rig.database.name().to_owned();
    rig.sql(&format!(
        "CREATE ROLE {role} LOGIN REPLICATION; GRANT USAGE ON SCHEMA walpost TO {role};
         GRANT ALL ON events, walpost.checkpoint, walpost.dead_letter TO {role}"
    ));
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &rig.database.endpoint().url_for(&role, None, &role));
    let publish = ["reconcile", "--since", "1h", "--publish-missing", "--yes"];
    rig.call(&publish).assert_said(0, &["nothing to publish"]);
    rig.sql("REVOKE SELECT ON walpost.erased FROM PUBLIC");
    rig.call(&publish).assert_said(4, &["[support_table_missing] … walpost.erased"]);
    assert_only_the_other_event(&rig);
}
