//! Several instances, and their leases.

use walpost_postgres::poll::Instance;
use walpost_testkit::relay::{Config, Says as _};
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::{Polling, metric};
use crate::support::rig::{LIMIT, eventually};

const SHARES: &str = "SELECT string_agg(held::text, ',' ORDER BY held) FROM (SELECT count(*) AS held FROM walpost.lease \
                      WHERE owner IS NOT NULL AND expires_at > now() GROUP BY owner) AS shares";

#[test]
fn instances_share_the_buckets_and_take_over_from_each_other() {
    let mut rig = Polling::ready("poll_share");
    rig.set("poll", "lease_ms", "3000");
    let [first, second, third] = [(); 3].map(|()| rig.start_polling());
    eventually("equal shares", || rig.value(SHARES) == "5,5,6");
    rig.write(1, 3000, 200);
    rig.wait_until_all_sent();
    for relay in [&first, &second, &third] {
        eventually("each to publish", || metric(relay, "walpost_delivered_records_total", &[]) > Some(300.0));
    }
    rig.write(3001, 6000, 200);
    first.kill9().unwrap();
    second.stop(LIMIT).unwrap().assert_success();
    rig.wait_until_all_sent();
    eventually("the last to hold all", || rig.value(SHARES) == "16");
    rig.assert_in_order(1..=6000);
}

#[test]
fn instance_that_lost_its_lease_cannot_mark_rows() {
    let mut rig = Polling::ready("poll_fence");
    rig.set("poll", "lease_ms", "600000");
    let relay = rig.start_polling();
    // The trigger holds back the marks, until another instance seems to have taken every bucket.
    rig.sql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''not yet''; END'; \
         CREATE TRIGGER fail BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION fail()",
    );
    rig.write(1, 9, 1);
    relay.wait_for_log("[poll_statement_failed]", LIMIT).unwrap();
    rig.sql("UPDATE walpost.lease SET owner = 'other', token = token + 1; DROP TRIGGER fail ON outbox");
    relay.wait_for_log("[lease_lost]", LIMIT).unwrap();
    rig.wait_for_count("status = 'pending'", 9);
    // The relay retries the marks one by one, so the takeover can split them between two rounds.
    eventually("each row to count once", || metric(&relay, "walpost_resent_records_total", &[]) == Some(9.0));
    eventually("the metric to match the log", || {
        let logged = u32::try_from(relay.log().count_lines("[lease_lost]")).unwrap();
        metric(&relay, "walpost_poll_lost_leases_total", &[]) == Some(logged.into())
    });
    rig.sql("UPDATE walpost.lease SET expires_at = now()");
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=9), 9);
}

#[test]
fn lease_tables_of_format_1_open() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_format", &[]);
    rig.sql(include_str!("../fixtures/formats/polling-1.sql"));
    rig.call(&["check"]).assert_said(5, &["[schema_incomplete]"]);
    rig.init();
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 2);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(2..=4), 0);
    assert_eq!(rig.value("SELECT token FROM walpost.lease WHERE bucket = 3"), "8");
}

#[test]
fn instance_with_another_sink_key_or_ordering_is_refused_until_the_others_stop() {
    let mut rig = Polling::ready("poll_join");
    let original = current_config(&mut rig);
    let first = rig.start_polling();
    let others = [
        ("sink.type", original.clone().stdout()),
        ("poll.ordering", original.clone().set("poll", "ordering", r#""none""#)),
        ("table.field.event.key", original.clone().outbox("public.outbox", &[("table.field.event.key", "event_type")])),
    ];
    for (setting, config) in others {
        rig.configure(|_| config);
        // A recorded sink would cause another refusal first.
        rig.sql("DELETE FROM walpost.destination");
        rig.call(&["check"]).assert_said(5, &["[poll_settings_differ]", setting]);
        rig.start().wait(LIMIT).unwrap().assert_said(4, &["[poll_settings_differ]", setting, "stop all instances"]);
    }
    rig.configure(|_| original.clone().set("poll", "batch_rows", "7").set("poll", "lease_ms", "1000"));
    let second = rig.start_polling();
    first.stop(LIMIT).unwrap().assert_success();
    // A crashed instance only delays the change.
    second.kill9().unwrap();
    rig.configure(|_| original.set("poll", "ordering", r#""none""#));
    let _third = rig.start_polling();
    rig.write(1, 3, 1);
    rig.wait_until_all_sent();
}

fn current_config(rig: &mut Polling) -> Config {
    let mut current = Config::default();
    rig.configure(|config| {
        current = config.clone();
        config
    });
    current
}

#[test]
fn instance_that_was_expired_waits_while_one_with_other_settings_runs() {
    let mut rig = Polling::ready("poll_rejoin");
    rig.set("poll", "ordering", r#""none""#);
    rig.set("poll", "lease_ms", "1000");
    let frozen = rig.start_polling();
    frozen.sigstop().unwrap();
    rig.set("poll", "ordering", r#""key""#);
    let other = rig.start_polling();
    frozen.sigcont().unwrap();
    eventually("the conflict", || frozen.get("/readyz", LIMIT).unwrap().body.contains("poll.ordering"));
    rig.write(1, 50, 5);
    rig.wait_for_count("status = 'sent' AND claim_token IS NULL", 50);
    other.stop(LIMIT).unwrap().assert_success();
    rig.write(51, 60, 5);
    rig.wait_for_count("status = 'sent' AND claim_token IS NOT NULL", 10);
}

#[tokio::test]
async fn late_lease_request_does_not_revive_the_settings_of_an_expired_instance() {
    let rig = Polling::ready("poll_late_lease");
    let (session, table) = crate::support::polled_table::open_table(&rig).await;
    let instance = Instance::new("frozen");
    for (expiry, has_settings) in [("now() + '1 hour'", "t"), ("now()", "f")] {
        instance.lease(&session, &table, &[]).await.unwrap();
        rig.sql(&format!("UPDATE walpost.poller SET settings = '{{}}', expires_at = {expiry}"));
        instance.lease(&session, &table, &[]).await.unwrap();
        assert_eq!(rig.value("SELECT settings IS NOT NULL FROM walpost.poller"), has_settings);
    }
}

#[test]
fn settings_are_compared_once_init_has_added_their_column() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_upgrade", &[]);
    rig.sql(include_str!("../fixtures/formats/polling-1.sql"));
    rig.init();
    rig.sql("ALTER TABLE walpost.poller DROP settings");
    rig.call(&["check"]).assert_said(0, &["[poll_settings_unrecorded]"]);
    let relay = rig.start_polling();
    rig.init();
    // This is how an instance without the feature registers.
    rig.sql("INSERT INTO walpost.poller VALUES ('public.outbox', 'older', now() + interval '1 hour')");
    eventually("the settings", || rig.value("SELECT count(settings) FROM walpost.poller") == "1");
    relay.stop(LIMIT).unwrap().assert_success();
    rig.start_polling().stop(LIMIT).unwrap().assert_success();
    rig.sql(include_str!("../fixtures/formats/polling-settings-1.sql"));
    rig.call(&["check"]).assert_said(5, &["[poll_settings_differ] … recorded-1 … sink.type"]);
}
