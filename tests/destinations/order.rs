//! The order of a key whose events have several routes.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

use walpost_testkit::destinations::{HttpServer, Reply, Webhook};

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{MODES, Shop};

const BY_TYPE: (&str, &str) = ("route.by.field", "event_type");

/// A receiver that gives the type `APlaced` a status that the test chooses, and accepts all others.
struct Receiver {
    server: HttpServer,
    status: Arc<AtomicU16>,
    accepted: Arc<Mutex<Vec<String>>>,
}

impl Receiver {
    fn start(status: u16) -> Self {
        let status = Arc::new(AtomicU16::new(status));
        let accepted = Arc::<Mutex<Vec<String>>>::default();
        let shared = (Arc::clone(&status), Arc::clone(&accepted));
        let server = HttpServer::start(move |request| {
            let path = &request.uri().path()[1..];
            let status = if path.ends_with("APlaced") { shared.0.load(Ordering::Relaxed) } else { 204 };
            shared.1.lock().unwrap().extend((status == 204).then(|| path.to_owned()));
            Reply::Status(status)
        });
        Self { server: server.unwrap(), status, accepted }
    }

    fn configure(&self, shop: &mut Shop, router: &[(&str, &str)], across_topics: Option<&str>) {
        shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}/{{key}}/{{type}}'", self.server.port()));
        shop.rig.configure(|config| config.outbox("public.outbox", router).outbox_key("layout", "'walpost'"));
        if let Some(value) = across_topics {
            shop.rig.configure(|config| config.outbox_key("order_across_topics", value));
        }
    }

    /// Waits for at least `count` events, and returns all that have arrived since the last call.
    #[track_caller]
    fn take(&self, count: usize) -> Vec<String> {
        eventually("the events", || self.accepted.lock().unwrap().len() >= count);
        std::mem::take(&mut *self.accepted.lock().unwrap())
    }

    #[track_caller]
    fn expect(&self, paths: &[&str]) {
        assert_eq!(self.take(paths.len()), paths);
    }
}

fn shop(mode: &str) -> Shop {
    Shop::open(mode, &Webhook::start().unwrap(), 1)
}

#[test]
fn events_that_are_routed_by_their_type_wait_for_a_retry_and_a_dead_letter() {
    assert_key_waits_in_all_topics(|receiver, shop| receiver.configure(shop, &[BY_TYPE], None));
}

#[test]
fn events_whose_topic_joins_columns_wait_for_a_retry_and_a_dead_letter() {
    assert_key_waits_in_all_topics(|receiver, shop| {
        receiver.configure(shop, &[], None);
        shop.rig.configure(|config| config.outbox_key("topic", "'{route}.{event_type}'"));
    });
}

fn assert_key_waits_in_all_topics(configure: fn(&Receiver, &mut Shop)) {
    for mode in MODES {
        let receiver = Receiver::start(503);
        let mut shop = shop(mode);
        configure(&receiver, &mut shop);
        let _relay = shop.rig.start();
        for (key, kind) in [("k", "APlaced"), ("k", "BPaid"), ("other", "BPaid")] {
            shop.write_typed(key, kind);
        }
        receiver.expect(&["other/BPaid"]);
        receiver.status.store(422, Ordering::Relaxed);
        eventually("the dead letter", || shop.has_dead_letter("[destination_rejected]"));
        shop.write_typed("k", "CShipped");
        shop.write_typed("other", "CShipped");
        receiver.expect(&["other/CShipped"]);
        receiver.status.store(204, Ordering::Relaxed);
        shop.call("dlq replay --key k --yes").assert_success();
        receiver.expect(&["k/APlaced", "k/BPaid", "k/CShipped"]);
    }
}

/// The first letter of an event's type is its topic.
const BY_INITIAL: [(&str, &str); 3] = [BY_TYPE, ("route.topic.regex", "(.).*"), ("route.topic.replacement", "$1")];

/// Leaves a dead letter of topic A, with a row of that topic and a row of topic C parked behind it.
fn park_in_two_topics(receiver: &Receiver) -> Shop {
    let mut shop = shop("wal");
    receiver.configure(&mut shop, &BY_INITIAL, Some("false"));
    for kind in ["APlaced", "AChanged", "BPaid"] {
        shop.write_typed("k", kind);
    }
    shop.catch_up().assert_success();
    receiver.expect(&["k/BPaid"]);

    // The open dead letters were stored for one topic, as by an earlier release.
    receiver.configure(&mut shop, &BY_INITIAL, Some("true"));
    shop.write_typed("k", "CShipped");
    shop.catch_up().assert_success();
    receiver.expect(&[]);
    receiver.status.store(204, Ordering::Relaxed);
    shop
}

#[test]
fn dead_letter_parks_the_routes_of_its_topic_and_the_others_on_request() {
    let receiver = Receiver::start(422);
    let shop = park_in_two_topics(&receiver);
    assert!(!shop.call("check").output.contains("dlq_routing_changed"));
    let relay = shop.rig.start();
    shop.call("dlq replay --key k --yes").assert_success();
    receiver.expect(&["k/APlaced", "k/AChanged", "k/CShipped"]);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn turning_off_the_order_across_topics_warns_and_replays_each_topic_in_order() {
    let receiver = Receiver::start(422);
    let mut shop = park_in_two_topics(&receiver);
    receiver.configure(&mut shop, &BY_INITIAL, Some("false"));
    shop.call("check").assert_said(0, &["warning: [dlq_routing_changed]"]);
    let relay = shop.rig.start();
    shop.call("dlq replay --key k --yes").assert_success();
    let (topic_a, topic_c): (Vec<_>, Vec<_>) = receiver.take(3).into_iter().partition(|path| path.starts_with("k/A"));
    assert_eq!(topic_a, ["k/APlaced", "k/AChanged"]);
    assert_eq!(topic_c, ["k/CShipped"]);
    relay.stop(LIMIT).unwrap().assert_success();
}
