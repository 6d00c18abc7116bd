//! A second relay cannot take the first one's events, and a routine move needs no human.

use walpost_testkit::checker::Repeats;
use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::proxy::{Cut, Proxy};
use walpost_testkit::relay::{Config, Says as _, toml_string};
use walpost_testkit::servers::{Kafka, shared_kafka, shared_postgres};

use super::destination::{UNCONFIRMED, start, webhook_shop};
use crate::support::events::{call, events_rig, stop};
use crate::support::rig::{LIMIT, PARTITIONS, Rig};
use crate::support::shop::{MODES, TOPIC};

#[test]
fn other_topics_need_a_confirmation_whether_or_not_the_relay_is_running() {
    for mode in MODES {
        let (mut shop, receiver) = webhook_shop(mode);
        let relay = start(&shop.rig);
        shop.rig.configure(|config| config.outbox_key("topic", "'analytics.{route}'"));
        let refusal = [UNCONFIRMED, "outbox.event.{route}", "--confirm topics-"];
        shop.call("run").assert_said(4, &refusal);
        shop.write(5, "n");
        shop.expect(&receiver, 5);
        stop(relay);
        shop.call("check").assert_said(5, &refusal);
        shop.rig.confirm(&shop.call("run").log).assert_success();
        receiver.create_topic("analytics.order").unwrap();
        shop.write(1, "n");
        shop.call("run --drain").assert_success();
        assert_eq!(receiver.take("analytics.order").unwrap().len(), 1);
    }
}

#[test]
fn another_route_column_needs_a_confirmation_but_a_renamed_one_does_not() {
    let mut rig = Rig::empty("move_route_column");
    rig.sql(
        "CREATE TABLE events (id serial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text)",
    );
    let base = rig.config.clone();
    let file = |column: &str| base.clone().outbox("public.events", &[("route.by.field", column)]);
    rig.configure(|_| file("aggregatetype"));
    rig.init();
    call(&rig, "run --drain").assert_success();
    rig.configure(|_| file("type"));
    call(&rig, "run --drain").assert_said(4, &[&format!("{UNCONFIRMED} … \"type\" would choose the topics")]);
    rig.sql("ALTER TABLE events RENAME aggregatetype TO kind");
    rig.configure(|_| file("kind"));
    call(&rig, "run --drain").assert_success();
}

#[test]
fn correcting_a_topic_that_does_not_exist_and_widening_a_filter_need_none() {
    let mut rig = Rig::empty("move_typo");
    rig.sql("CREATE TABLE events (id serial PRIMARY KEY, aggregatetype text, aggregateid text, payload text)");
    let base = rig.config.clone();
    let file = |topic: &str, routes: &str| -> Config {
        base.clone().outbox("public.events", &[("route.topic.replacement", topic)]).outbox_key("include_routes", routes)
    };
    let topic = rig.topic("orders");
    shared_kafka().create_topic(&topic, 1).unwrap();
    rig.configure(|_| file(&format!("{topic}z"), "['order']"));
    rig.init();
    rig.sql("INSERT INTO events (aggregatetype, aggregateid) VALUES ('order', 'k')");
    let relay = rig.start();
    relay.wait_for_log("topic_missing", LIMIT).unwrap();
    stop(relay);
    rig.configure(|_| file(&topic, "['order', 'invoice']"));
    let relay = rig.start_streaming();
    assert_eq!(rig.consumer().read_count(1, LIMIT).unwrap().len(), 1);
    stop(relay);

    rig.configure(|_| file(&topic, "['order']"));
    rig.run_until_now().assert_said(4, &[&format!("{UNCONFIRMED} … filters")]);
    rig.configure(|_| file(&format!("{topic}z"), "['order', 'invoice']"));
    rig.run_until_now().assert_said(4, &[&format!("{UNCONFIRMED} … {topic}")]);
}

#[test]
fn a_renamed_slot_is_refused_while_the_old_one_exists() {
    let (mut rig, _) = events_rig("move_slot");
    rig.init();
    rig.catch_up();
    let renamed = toml_string(&format!("{}_new", rig.database.name()));
    rig.configure(|config| config.set("source", "slot", &renamed).set("", "name", &renamed));
    call(&rig, "init").assert_said(4, &[&format!("[relay_exists] … {}", rig.database.name())]);
    rig.drop_slot();
    rig.init();
}

#[test]
fn the_old_file_keeps_working_until_an_instance_has_started_with_the_confirmed_one() {
    for mode in MODES {
        let (mut shop, first) = webhook_shop(mode);
        let second = Webhook::start().unwrap();
        second.create_topic(TOPIC).unwrap();
        let old = shop.rig.config.clone();
        let new = second.configure(old.clone(), &second.ports());
        shop.rig.configure_unconfirmed(|_| new.clone());
        shop.rig.confirm(&shop.call("run").log).assert_success();
        for (file, receiver) in [(&old, &first), (&new, &second)] {
            shop.rig.configure_unconfirmed(|_| file.clone());
            shop.write(3, "n");
            shop.call("run --drain").assert_success();
            assert_eq!(receiver.take(TOPIC).unwrap().len(), 3);
        }
        shop.rig.configure_unconfirmed(|_| old);
        shop.call("run --drain").assert_said(4, &[UNCONFIRMED]);
    }
}

#[test]
fn the_relay_waits_for_a_new_address_of_kafka_to_answer() {
    let mut rig = Rig::ready("move_address", &["public.outbox"]);
    rig.catch_up();
    let proxy = Proxy::to_port(shared_kafka().bootstrap().rsplit(':').next().unwrap().parse().unwrap()).unwrap();
    proxy.refuse();
    rig.configure_unconfirmed(|config| config.kafka(&proxy.address().to_string()));
    rig.insert("key", 0, 3);
    let relay = rig.start();
    relay.wait_for_log("does not answer yet", LIMIT).unwrap();
    proxy.pass();
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
#[ignore = "slow: starts two brokers"]
fn a_restart_accepts_the_cluster_to_which_the_running_relay_has_followed_its_address() {
    let proxy = Proxy::to_port(1).unwrap();
    let brokers = ["Zmlyc3QtY2x1c3RlciEhIQ", "b3RoZXItY2x1c3RlciEhIQ"]
        .map(|id| Kafka::builder().cluster_id(id).proxied_by(proxy.port()).start().unwrap());
    let point_to = |broker: &Kafka| {
        proxy.set_upstream(([127, 0, 0, 1], broker.proxied_port().unwrap()).into());
        proxy.cut(Cut::Reset);
    };
    point_to(&brokers[0]);
    let mut rig = Rig::with_tables_on(shared_postgres(), brokers[0].endpoint(), "move_cluster", &["public.outbox"]);
    for topic in rig.outboxes[0].topics() {
        brokers[1].endpoint().create_topic(&topic, PARTITIONS).unwrap();
    }
    rig.configure(|config| config.kafka(&proxy.address().to_string()));
    rig.init();
    let relay = rig.start_streaming();
    for broker in &brokers {
        point_to(broker);
        rig.insert("key", 0, 1);
        call(&rig, "wait --timeout 100s").assert_success();
    }
    stop(relay);
    let restarted = rig.catch_up();
    assert!(!restarted.log.says(UNCONFIRMED), "{restarted:?}");
    point_to(&brokers[0]);
    rig.run_until_now().assert_said(4, &[UNCONFIRMED]);
}
