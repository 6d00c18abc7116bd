//! Consumers can tell a duplicate from a new event, or walpost warns that they cannot.

use std::process::Command;
use std::sync::{Arc, Mutex};

use walpost_testkit::destinations::{HttpServer, Reply, Server as _, Webhook};
use walpost_testkit::relay::Says as _;

use crate::support::rig::{LIMIT, Rig, WALPOST};
use crate::support::shop::Shop;
use crate::support::standby::{lose_primary, with_a_standby};

#[test]
fn a_unique_id_keeps_its_deduplication_id_except_in_a_replay() {
    // It must not change in a later release.
    const ID: &str = "msg_4669d66f94ac6ce44c27a3e914a0dea8";
    let ids = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&ids);
    let receiver = HttpServer::start(move |request| {
        assert!(request.headers().keys().all(|name| !name.as_str().contains("unique")));
        seen.lock().unwrap().extend(request.headers().get("webhook-id").map(|id| id.to_str().unwrap().to_owned()));
        Reply::Status(204)
    });
    let receiver = receiver.unwrap();
    let mut rig = Rig::empty("unique_id");
    rig.configure(|config| {
        let config = config.set("", "name", "'shop'").outbox("public.outbox", &[]).outbox_key("layout", "'walpost'");
        let url = format!("'http://127.0.0.1:{}/'", receiver.port());
        config.outbox_key("id_is_unique", "true").sink("webhook").set("sink.webhook", "url", &url)
    });
    let sent_by = |rig: &Rig, line: &str| {
        rig.call(&line.split(' ').collect::<Vec<_>>()).assert_success();
        std::mem::take(&mut *ids.lock().unwrap())
    };
    sent_by(&rig, "init --with-outbox");
    rig.sql(
        "ALTER TABLE outbox ALTER message_id DROP NOT NULL;
         INSERT INTO outbox (message_id, aggregate_type, aggregate_id, event_type, payload)
         SELECT id, 'order', '7', 'Changed', '1' FROM unnest(ARRAY[repeat('0', 32)::uuid, NULL, NULL]) AS id",
    );
    let streamed = sent_by(&rig, "run --drain");
    assert_eq!(streamed[0], ID);
    assert_ne!(streamed[1], streamed[2]);
    assert_ne!(sent_by(&rig, "replay --since 1h --yes")[0], ID);
    rig.drop_slot();
    assert_eq!(sent_by(&rig, "repair --fill --yes")[0], ID);

    rig.drop_slot();
    rig.sql("DROP SCHEMA walpost CASCADE");
    rig.configure(|config| config.set("source", "mode", "'poll'"));
    sent_by(&rig, "init");
    assert_eq!(sent_by(&rig, "run --drain")[0], ID);
}

#[test]
fn config_new_trusts_only_a_unique_uuid() {
    let rig = Rig::empty("unique_new");
    let is_written = |sink: &str| {
        let mut command = Command::new(&*WALPOST);
        let printed = command.args(["config", "new", "--url", &rig.database.url(), "--sink", sink]).output().unwrap();
        assert!(printed.status.success(), "{printed:?}");
        String::from_utf8_lossy(&printed.stdout).contains("id_is_unique = true")
    };
    assert!(is_written("webhook") && !is_written("stdout"));
    for (id, expected) in [("uuid PRIMARY KEY", true), ("uuid", false), ("bigserial PRIMARY KEY", false)] {
        rig.sql(&format!(
            "CREATE TABLE outbox (id {id}, aggregatetype text, aggregateid text, type text, payload jsonb)"
        ));
        assert_eq!(is_written("webhook"), expected, "{id}");
        rig.sql("DROP TABLE outbox");
    }
}

#[test]
fn a_sequence_or_a_repeated_value_is_no_unique_id() {
    let receiver = Webhook::start().unwrap();
    let mut shop = Shop::open("poll", &receiver, receiver.port());
    shop.rig.configure(|config| config.outbox_key("id_is_unique", "true"));
    assert!(!shop.call("check").output.says("[event_ids_may_repeat]"));
    shop.rig.configure(|config| config.outbox_key("id_column", "'id'"));
    shop.call("check").assert_said(0, &["warning: [event_ids_may_repeat] … outbox_id_seq"]);

    shop.rig.configure(|config| config.outbox_key("id_column", "'aggregate_id'"));
    for is_repeated in [false, true] {
        shop.rig.sql(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', 7, 'T', '1')",
        );
        assert_eq!(shop.call("check").output.says("warning: [event_ids_may_repeat]"), is_repeated);
        assert_eq!(shop.call("status").output.says("warning: … [event_ids_may_repeat]"), is_repeated);
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_promotion_warns_of_sequences_and_event_numbers() {
    let (mut primary, standby, mut rig, relay) = with_a_standby(None, "reused", |rig| {
        rig.sql(
            "ALTER TABLE outbox ADD number bigserial; CREATE SCHEMA walpost; \
             CREATE TABLE walpost.sequence (number int PRIMARY KEY); INSERT INTO walpost.sequence VALUES (1)",
        );
    });
    lose_primary(&rig, relay, &mut primary, &standby, false);
    rig.configure(|config| config.outbox_key("id_column", "'number'").set("source", "on_slot_lost", "'fill'"));
    let warnings =
        ["[event_ids_may_repeat] … setval('public.outbox_number_seq'", "[event_ids_may_repeat] … walpost.sequence"];
    rig.call(&["repair"]).assert_said(21, &warnings);
    rig.start_streaming().stop(LIMIT).unwrap().assert_said(0, &warnings);
}
