//! `walpost run --drain`, and the patience that it shares with `--until`.

use walpost_testkit::destinations::Reply;
use walpost_testkit::relay::Says as _;

use super::{received, shop_and_receiver, start};
use crate::support::rig::LIMIT;
use crate::support::shop::MODES;

#[test]
fn publishes_what_is_committed_and_exits() {
    for mode in MODES {
        let (shop, receiver) = shop_and_receiver(mode);
        shop.write(50, "n % 5");
        shop.write(2, "'bad'");
        // The WAL then ends without an event.
        shop.rig.sql("CREATE TABLE other AS SELECT 1");
        shop.call("run --drain").assert_said(0, &["WARN … [dead_letters_open]", "[drained]"]);
        assert_eq!(received(&receiver), 50, "{mode}");

        receiver.fail_keys(&[]);
        shop.call("dlq replay --key bad --yes").assert_success();
        let drained = shop.call("run --drain");
        drained.assert_success();
        assert!(!drained.log.says("[dead_letters_open]"), "{}", drained.log);
        assert_eq!(received(&receiver), 2, "{mode}");
    }
}

#[test]
#[ignore = "slow: waits for a rate limit"]
fn waits_for_a_live_instance_and_takes_over_if_that_ends() {
    for mode in MODES {
        let (mut shop, receiver) = shop_and_receiver(mode);
        let relay = start(&shop);
        shop.write(30, "n");
        let drained = shop.call("run --drain");
        drained.assert_success();
        assert!(!drained.log.says("[starting]"), "{}", drained.log);
        shop.expect(&receiver, 30);

        shop.write(1, "'down'");
        let drain = shop.rig.walpost.begin(&["run", "--drain"]).unwrap();
        relay.kill9().unwrap();
        receiver.fail_keys(&[]);
        drain.wait(LIMIT).unwrap().assert_success();
        shop.expect(&receiver, 31);
    }
}

#[test]
#[ignore = "slow: waits for a rate limit"]
fn slow_delivery_outlasts_the_stop_timeout() {
    for (mode, option) in [("wal", "--until"), ("wal", "--drain"), ("poll", "--drain")] {
        let (mut shop, receiver) = shop_and_receiver(mode);
        shop.set("stop", "timeout_ms", "1000");
        shop.set("limits", "events_per_second", "20");
        shop.write(90, "n");
        let ended = if option == "--until" { shop.rig.run_until_now() } else { shop.call("run --drain") };
        ended.assert_success();
        assert_eq!(received(&receiver), 90, "{mode} {option}");
    }
}

#[test]
#[ignore = "slow: waits for a minute"]
fn gives_up_after_a_minute_without_progress() {
    std::thread::scope(|scope| {
        for (mode, option) in [("wal", "--until"), ("wal", "--drain"), ("poll", "--drain")] {
            scope.spawn(move || {
                let (mut shop, receiver) = shop_and_receiver(mode);
                // The retries of many keys change which rows come first.
                let keys = Vec::from_iter((1..=40).map(|key| key.to_string()));
                receiver.fail_keys(&Vec::from_iter(keys.iter().map(|key| (key.as_str(), Reply::Status(503)))));
                shop.write(40, "n");
                let position = shop.rig.value("SELECT pg_current_wal_flush_lsn()");
                let arguments = if option == "--until" { vec!["run", option, &position] } else { vec!["run", option] };

                shop.set("stop", "timeout_ms", "1000");
                let run = shop.rig.walpost.begin(&arguments).unwrap();
                run.wait(LIMIT).unwrap().assert_said(9, &["[events_unsettled] … for 60 s"]);
            });
        }
    });
}

#[test]
#[ignore = "slow: extends publishes_what_is_committed_and_exits"]
fn keeps_the_exit_codes_of_refusals_and_fails_if_interrupted() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.set("stop", "timeout_ms", "500");
    shop.write(1, "'down'");
    let drain = shop.rig.walpost.begin(&["run", "--drain"]).unwrap();
    drain.wait_for_log("[streaming]", LIMIT).unwrap();
    drain.stop(LIMIT).unwrap().assert_said(9, &["[stop_incomplete]"]);
    shop.rig.drop_slot();
    shop.call("run --drain").assert_said(21, &["[slot_missing]"]);
}

#[test]
#[ignore = "slow: extends publishes_what_is_committed_and_exits"]
fn does_not_wait_for_the_rows_behind_a_failed_replay() {
    let (shop, _receiver) = shop_and_receiver("wal");
    shop.write(3, "'bad'");
    shop.call("run --drain").assert_success();
    shop.call("dlq replay --all --yes").assert_success();
    shop.call("run --drain").assert_said(0, &["[dead_letters_open]"]);
    shop.call("wait --timeout 1h").assert_said(5, &[]);
}

#[test]
#[ignore = "slow: extends publishes_what_is_committed_and_exits"]
fn fails_like_wait_if_the_relay_does_not_see_some_events() {
    const UNLISTED: &str = "
        ALTER TABLE outbox ALTER status TYPE text, DROP CONSTRAINT IF EXISTS outbox_status_check;
        INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, status) VALUES ('order', 'k', 'T', '1', 'NEW')";
    for (mode, sql, code) in [
        ("poll", UNLISTED, "[poll_status_unlisted]"),
        ("wal", "ALTER PUBLICATION $ DROP TABLE outbox", "[outbox_not_published]"),
    ] {
        let (shop, _receiver) = shop_and_receiver(mode);
        let _relay = start(&shop);
        shop.rig.sql(&sql.replace('$', shop.rig.database.name()));
        for command in ["run --drain", "wait"] {
            shop.call(command).assert_said(4, &[code]);
        }
    }
}
