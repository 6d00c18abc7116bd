//! `walpost wait`.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::toml_string;

use super::{received, shop_and_receiver, start, stop};
use crate::support::rig::{Rig, while_locked};
use crate::support::shop::MODES;

#[test]
fn returns_once_the_earlier_events_are_out() {
    for mode in MODES {
        let (shop, receiver) = shop_and_receiver(mode);
        shop.call("wait").assert_success();
        shop.write(20, "n");
        shop.call("wait --timeout 3s").assert_said(9, &["[events_unsettled]", "no relay is connected"]);
        let _relay = start(&shop);
        shop.call("wait").assert_success();
        assert_eq!(received(&receiver), 20, "{mode}");

        shop.write(2, "'bad'");
        shop.call("wait").assert_said(5, &["[dead_letters_open] … (event"]);
        receiver.fail_keys(&[]);
        shop.call("dlq replay --key bad --yes").assert_success();
        shop.call("wait").assert_success();
        assert_eq!(received(&receiver), 2, "{mode}");
    }
}

#[test]
#[ignore = "slow: extends returns_once_the_earlier_events_are_out"]
fn waits_for_a_failing_key_but_not_for_dropped_or_erased_events() {
    for mode in MODES {
        let (shop, receiver) = shop_and_receiver(mode);
        let _relay = start(&shop);
        for removal in ["dlq drop --all --yes", "dlq erase --key bad --yes"] {
            shop.write(1, "'bad'");
            shop.call("wait").assert_said(5, &[]);
            shop.call(removal).assert_success();
            shop.call("wait").assert_success();
        }
        shop.write(2, "'down'");
        shop.call("wait --timeout 4s").assert_said(9, &[]);
        receiver.fail_keys(&[]);
        shop.call("wait --timeout 100s").assert_success();
        assert_eq!(received(&receiver), 2, "{mode}");
    }
}

#[test]
#[ignore = "slow: extends returns_once_the_earlier_events_are_out"]
fn ignores_open_transactions_and_scheduled_or_filtered_events() {
    const ENQUEUE: &str = "SELECT walpost.enqueue('order', 'k', 'Changed', '1'";
    for mode in MODES {
        let (mut shop, receiver) = shop_and_receiver(mode);
        if mode == "wal" {
            shop.rig.configure(|config| config.outbox_key("exclude_types", r#""Secret""#));
            shop.rig.sql("SELECT count(walpost.enqueue('order', 'k', 'Secret', '1')) FROM generate_series(1, 700)");
        } else {
            shop.rig.sql(&format!("{ENQUEUE}, not_before => now() + '1 hour')"));
        }
        while_locked(&shop.rig.database, &format!("{ENQUEUE})"), || shop.call("wait").assert_success());
        assert_eq!(received(&receiver), 0);
        shop.write(1, "1");
        shop.call("wait --timeout 2s").assert_said(9, &[]);
    }
}

#[test]
#[ignore = "slow: extends returns_once_the_earlier_events_are_out"]
fn works_with_every_store_and_asynchronous_commits() {
    for store in ["postgres", "file", "slot", "kafka"] {
        let mut rig = Rig::with_tables("wait_store", &["public.outbox"]);
        let path = toml_string(&rig.walpost.folder().join("checkpoint").to_string_lossy());
        match store {
            "kafka" => rig.keep_all_in_kafka(),
            "file" => {
                rig.configure(|config| config.set("checkpoint", "store", "'file'").set("checkpoint", "path", &path));
            }
            _ => rig.configure(|config| config.set("checkpoint", "store", &toml_string(store))),
        }
        rig.init();
        let relay = rig.start_streaming();
        rig.call(&["wait"]).assert_success();
        stop(relay);
        rig.sql("SET synchronous_commit = off; INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'order', 'k', 'T', '{\"seq\": 0}', 0)");
        rig.call(&["wait", "--timeout", "3s"]).assert_said(9, &[]);
        let _relay = rig.start();
        rig.call(&["wait"]).assert_success();
        assert_eq!(rig.consumer().read_to_end(crate::support::rig::LIMIT).unwrap().len(), 1, "{store}");
    }
}

#[test]
#[ignore = "slow: extends returns_once_the_earlier_events_are_out"]
fn waits_for_a_backfill_and_fails_if_events_are_skipped() {
    let mut rig = Rig::with_tables("wait_backfill", &["public.outbox"]);
    rig.insert("old", 0, 30);
    rig.configure(|config| config.outbox_key("backfill", "{ order_by = 'seq' }"));
    rig.init();
    rig.call(&["wait", "--timeout", "2s"]).assert_said(9, &["a backfill has not finished"]);
    let relay = rig.start();
    rig.call(&["wait"]).assert_success();
    rig.assert_delivered(Repeats::Forbidden);
    stop(relay);

    let name = rig.database.name();
    rig.sql(&format!("ALTER PUBLICATION {name} DROP TABLE outbox"));
    rig.insert("skipped", 0, 1);
    rig.call(&["wait"]).assert_said(4, &["[outbox_not_published]"]);
    rig.sql(&format!("ALTER PUBLICATION {name} ADD TABLE outbox"));
    rig.sql(&format!("SELECT pg_replication_slot_advance('{name}', pg_current_wal_flush_lsn())"));
    rig.call(&["wait"]).assert_said(24, &["[slot_ahead]"]);
}

#[test]
#[ignore = "slow: writes a large backlog"]
fn decodes_only_the_start_of_a_large_backlog() {
    let (shop, _receiver) = shop_and_receiver("wal");
    shop.write(40, "n");
    shop.rig.sql(
        "SELECT count(walpost.enqueue('order', 'k', 'E', to_jsonb(repeat('x', 1500)))) FROM generate_series(1, 9000)",
    );
    shop.rig.sql(&format!("ALTER DATABASE {} SET temp_file_limit = '1MB'", shop.rig.database.name()));
    shop.call("wait --timeout 6s").assert_said(9, &["the oldest pending event was committed"]);
}
