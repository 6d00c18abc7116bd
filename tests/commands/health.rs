//! Green means that events flow: `check`, `status`, the relay's own findings, `wait` and `run --drain`.

mod agreement;
mod changes;
mod drain;
mod findings;
mod hazards;
mod lasting;
mod report;
mod status;
mod story;
mod wait;

use walpost_testkit::destinations::{Reply, Server as _, Webhook};
use walpost_testkit::relay::Relay;

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::Shop;

/// Creates an outbox whose relay publishes to a scripted receiver, and has no HTTP address that a command knows.
pub(super) fn shop_and_receiver(mode: &str) -> (Shop, Webhook) {
    let receiver = Webhook::start().unwrap();
    receiver.fail_keys(&[("down", Reply::Status(503)), ("bad", Reply::Status(422))]);
    (Shop::open(mode, &receiver, receiver.port()), receiver)
}

/// Starts a relay, and waits until it streams or polls.
#[track_caller]
fn start(shop: &Shop) -> Relay {
    let relay = shop.rig.start();
    eventually("the relay to start", || {
        ["code=\"streaming\"", "code=\"polling\""].iter().any(|code| relay.log().contains(code))
    });
    relay
}

#[track_caller]
fn stop(relay: Relay) {
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Returns the number of records that the receiver has got since the last call.
fn received(receiver: &Webhook) -> usize {
    receiver.take(crate::support::shop::TOPIC).unwrap().len()
}
