//! Stages a lost slot, and checks its repair.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Postgres, PostgresBuilder, shared_kafka};

use crate::support::rig::{LIMIT, Rig, eventually};

/// Returns a builder for a server that tracks commit timestamps.
pub(crate) fn tracking() -> PostgresBuilder {
    Postgres::builder().setting("track_commit_timestamp", "on")
}

/// Sets up a relay on this server that has published ten rows and stopped.
pub(crate) fn stopped_on(postgres: &Postgres, label: &str) -> Rig {
    let rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    publish_and_stop(&rig, rig.start_streaming(), 0);
    rig
}

pub(crate) fn publish_and_stop(rig: &Rig, relay: Relay, from: i64) {
    rig.insert("key", from, 10);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Waits until the stored horizon has passed all rows, so that a later fill does not publish them again.
pub(crate) fn wait_for_horizon(rig: &Rig) {
    let has_passed =
        "SELECT max(settled_xid) % 4294967296 > (SELECT max(xmin::text::int8) FROM outbox) FROM walpost.horizon";
    eventually("a horizon after the rows", || rig.value(has_passed) == "t");
}

pub(crate) fn drop_slot(rig: &Rig) {
    rig.sql(&format!("SELECT pg_drop_replication_slot('{}')", rig.database.name()));
}

/// Restarts the relay, and asserts that all old and new rows arrive.
#[track_caller]
pub(crate) fn assert_complete(rig: &Rig) {
    let relay = rig.start_streaming();
    rig.insert("after", 0, 10);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}
