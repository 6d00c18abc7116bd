//! A statement ends with the command that has sent it.

use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::servers::Signal;

use crate::support::rig::{LIMIT, eventually, while_locked};
use crate::support::shop::{MODES, Shop};

const WAITING: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";

#[test]
fn a_statement_that_waits_for_a_lock_ends_after_ctrl_c_or_a_kill() {
    let receiver = Webhook::start().unwrap();
    for mode in MODES {
        let shop = Shop::open(mode, &receiver, receiver.port());
        shop.call("init --with-prune").assert_success();
        shop.call("run --drain").assert_success();
        for (line, signal) in [("prune --older-than 1d", Signal::Interrupt), ("explain --key 1", Signal::Kill)] {
            while_locked(&shop.rig.database, "LOCK outbox", || {
                let command = shop.rig.walpost.begin(&Vec::from_iter(line.split(' '))).unwrap();
                eventually("the wait", || shop.rig.value(WAITING) != "0");
                command.signal(signal).unwrap();
                assert!(command.wait(LIMIT).unwrap().signal().is_some(), "{mode}: {line}");
                // The statement has no timeout that could end it within this wait.
                eventually("the end of the statement", || shop.rig.value(WAITING) == "0");
            });
        }
    }
}
