//! A relay in another mode, with another sink or with another name does not take over unnoticed.

use walpost_testkit::destinations::{self, Nodes};
use walpost_testkit::relay::{Config, Says as _, toml_string};

use super::states::Staged;
use crate::support::dlq::wait_for_open;
use crate::support::events::{call, events_rig, stop};
use crate::support::rig::{LIMIT, Rig, eventually};

fn polled(label: &str) -> Rig {
    let (mut rig, _) = events_rig(label);
    rig.sql("ALTER TABLE events ADD aggregatetype text DEFAULT 'order'");
    rig.configure(|config| config.outbox_key("layout", r#""debezium""#).set("source", "mode", r#""poll""#));
    rig.init();
    rig
}

#[test]
#[ignore = "slow: runs many commands"]
fn first_poll_is_refused_and_then_applies_the_drops_and_erasures() {
    let mut staged = Staged::new("wal");
    staged.mode = "poll";
    staged.use_topic("polled");
    let mut rig = staged.rig;
    // The name of a relay defaults to its slot.
    rig.configure(|config| config.unset("source", "slot"));
    rig.init();
    let refusal = format!("[mode_change_unconfirmed] … {} … dead letters … (2) … pending rows", rig.database.name());
    call(&rig, "check").assert_said(5, &[&refusal]);
    let refused = call(&rig, "run");
    refused.assert_said(4, &[&refusal]);

    rig.confirm(&refused.log).assert_success();
    let relay = rig.start();
    eventually("the rows", || rig.value("SELECT status FROM events WHERE event_id = 'pending'") == "sent");
    stop(relay);
    let mut consumer = rig.consumer();
    let mut sent = consumer.read_to_end(LIMIT).unwrap().iter().filter_map(|record| record.id());
    assert!(!sent.any(|id| id == "dropped" || id == "erased"));
    call(&rig, "explain --id dropped --id erased").assert_said(0, &["dropped  dropped", "erased  erased"]);
    rig.start().wait_for_log("[polling]", LIMIT).unwrap();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn first_stream_is_refused_while_polled_rows_are_unsent() {
    let mut rig = polled("switch_dead");
    let poller = rig.start();
    poller.wait_for_log("[polling]", LIMIT).unwrap();
    stop(poller);
    rig.sql("INSERT INTO events (aggregateid, status) VALUES ('key', 'dead'), ('other', 'pending')");
    rig.configure(|config| config.set("source", "mode", r#""wal""#));
    rig.init();
    rig.sql("INSERT INTO events (aggregateid) VALUES ('streamed')");
    rig.run_until_now().assert_said(4, &["[mode_change_unconfirmed] … (2)"]);
    rig.sql("SET walpost.delete_unsent = on; DELETE FROM events WHERE aggregateid <> 'streamed'");
    rig.catch_up();
}

#[test]
#[ignore = "slow: uses Kafka transactions and a second destination"]
fn another_sink_is_refused_while_kafka_has_open_dead_letters() {
    let (mut rig, _) = events_rig("switch_sink");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.keep_all_in_kafka();
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('key', '1')");
    wait_for_open(&rig, 1);
    stop(relay);
    rig.sql("ALTER TABLE events ADD aggregatetype text");
    let webhook = destinations::start("webhook", Nodes::One).unwrap();
    let config = Config::new(&rig.database.url(), rig.database.name()).outbox("public.events", &[]);
    rig.configure_unconfirmed(|_| webhook.configure(config, &webhook.ports()));
    let refusal = format!("[sink_change_unconfirmed] … {}", rig.dlq_topic());
    call(&rig, "init").assert_said(4, &[&refusal]);
    let refused = rig.run_until_now();
    refused.assert_said(4, &[&refusal]);
    // The new destination is a change of its own.
    let remaining = rig.confirm(&refused.log);
    remaining.assert_said(4, &["[sink_change_unconfirmed] … webhook"]);
    rig.confirm(&remaining.log).assert_success();
    // The refused set-up has created nothing.
    rig.init();
    rig.catch_up();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn poller_with_another_name_is_reported() {
    let mut rig = polled("switch_poller");
    let first = rig.start();
    first.wait_for_log("[polling]", LIMIT).unwrap();
    rig.configure(|config| config.set("", "name", r#""copy""#));
    let renamed = rig.start();
    renamed.wait_for_log("[polling]", LIMIT).unwrap();
    assert!(renamed.log().says("[instance_differs]"), "{}", renamed.log());
    stop(renamed);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn standby_whose_filters_pass_none_of_the_rows_is_refused() {
    let (mut rig, topic) = events_rig("switch_standby");
    rig.sql("ALTER TABLE events ADD aggregatetype text");
    let including = |route: &'static str| {
        let topic = topic.clone();
        move |config: Config| {
            config
                .outbox("public.events", &[("route.topic.replacement", &topic)])
                .outbox_key("include_routes", &toml_string(route))
        }
    };
    rig.configure(including("order"));
    rig.init();
    let _active = rig.start_streaming();
    rig.configure(including("invoice"));
    call(&rig, "run").assert_said(4, &["[sink_change_unconfirmed] … filters"]);
}

#[test]
fn bulk_drop_of_polled_rows_keeps_the_retrying_ones() {
    let rig = polled("switch_bulk");
    rig.sql(
        "INSERT INTO events (aggregateid, status, attempt_count, next_attempt_at, last_error) VALUES \
         ('bad', 'dead', 1, NULL, '[destination_rejected] 422'), \
         ('closed', 'dead', 1, NULL, '[destination_route_closed] 404'), \
         ('outage', 'pending', 1, now() + '1 day', '[destination_unavailable] 503')",
    );
    call(&rig, "dlq drop --cause row --yes").assert_said(0, &["keeping 1 retrying row", "deleted 1 row"]);
    assert_eq!(crate::support::events::keys(&rig), "closed outage");
    call(&rig, "explain --id 1").assert_said(0, &["1  dropped"]);
}
