//! The last release that knows nothing about deferred rows runs beside this one.

use std::path::PathBuf;
use std::sync::LazyLock;

use walpost_testkit::destinations::Server as _;
use walpost_testkit::servers::released_binary;

use super::webhook::{LATE, await_open, expect_late, open, write_late};
use crate::support::rig::{LIMIT, WALPOST};

const COMMIT: &str = "cf2ab83d";

/// That release's binary. It is built from the Git history, unless the variable names one.
static RELEASE: LazyLock<PathBuf> = LazyLock::new(|| match std::env::var_os("WALPOST_EARLIER_BINARY") {
    Some(binary) => binary.into(),
    None => released_binary(COMMIT).unwrap(),
});

#[test]
#[ignore = "slow: builds an earlier release"]
fn earlier_release_keeps_deferred_keys_parked() {
    let release = RELEASE.clone();
    let (mut shop, receiver) = open();
    write_late(&shop, "k", &["1", "2"]);
    shop.rig.catch_up();

    shop.rig.walpost.set_program(release);
    shop.set("dead_letter", "on_closed_route", "'hold'");
    receiver.create_topic(LATE).unwrap();
    write_late(&shop, "k", &["3"]);
    write_late(&shop, "other", &["9"]);
    shop.rig.catch_up();
    await_open(&shop, 3);
    expect_late(&receiver, &["9"]);

    shop.rig.walpost.set_program(&*WALPOST);
    shop.call("run --drain").assert_success();
    expect_late(&receiver, &["1", "2", "3"]);
}

#[test]
#[ignore = "slow: builds an earlier release"]
fn rows_that_an_earlier_release_skips_are_reported() {
    let release = RELEASE.clone();
    let (mut shop, receiver) = open();
    shop.set("dead_letter", "on_closed_route", "'hold'");
    shop.rig.walpost.set_program(release);
    let earlier = shop.rig.start_streaming();
    shop.rig.walpost.set_program(&*WALPOST);
    shop.rig.configure(|config| config.outbox("public.shipping", &[]));
    shop.call("init --with-outbox").assert_said(0, &["[outbox_rows_maybe_skipped] … earlier release"]);
    shop.write(1, "n");
    shop.call("wait").assert_success();

    shop.rig.sql(&super::insert("shipping", "late", &(1..=2), 1));
    shop.write(1, "n");
    shop.expect(&receiver, 2);
    shop.call("status").assert_said(10, &["[outbox_rows_skipped] … shipping"]);
    earlier.stop(LIMIT).unwrap().assert_success();
    shop.rig.walpost.set_program(&*RELEASE);
    shop.rig.catch_up();
    shop.rig.walpost.set_program(&*WALPOST);
    let relay = shop.rig.start_streaming();
    relay.wait_for_log("[outbox_rows_skipped] … shipping", LIMIT).unwrap();
    shop.call("init --accept-gap shipping").assert_success();
    shop.call("status").assert_success();
}
