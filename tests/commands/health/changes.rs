//! A migration, a release or a new configuration changes what the relay relies on.

use walpost_testkit::destinations::Server as _;
use walpost_testkit::relay::Says as _;

use super::findings::assert_shown;
use super::{received, shop_and_receiver, start, stop};
use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::Shop;

const STOPPED: &str = "[redaction_stopped]";

/// Returns the SQL with this start that `status` suggests.
#[track_caller]
pub(super) fn suggested_sql(shop: &Shop, start: &str) -> String {
    let output = shop.call("status").output;
    let rest = output.split(start).nth(1).unwrap_or_else(|| panic!("{output}"));
    format!("{start}{}", rest.lines().next().unwrap())
}

#[track_caller]
pub(super) fn assert_quiet(shop: &Shop, code: &str) {
    let checked = shop.call("check");
    checked.assert_success();
    assert!(!checked.output.says(code), "{}", checked.output);
}

fn mask(shop: &mut Shop, members: &[&str]) {
    let mut rules = Vec::new();
    for name in members {
        // `status` loads no key, and so sorts a hashing rule differently.
        let action = if *name == "phone" { "hash" } else { "mask" };
        rules.push(format!("{{ path = '$.{name}', action = '{action}' }}"));
    }
    let key = shop.rig.walpost.folder().join("hash.key");
    std::fs::write(&key, "02".repeat(32)).unwrap();
    shop.set("redaction", "hash_key_file", &format!("{key:?}"));
    shop.rig.configure(|config| {
        let config = config.outbox("public.outbox", &[]).outbox_key("layout", "'walpost'");
        config.outbox_key("redact", &format!("[{}]", rules.join(", ")))
    });
}

fn write_member(shop: &Shop, event_type: &str, member: &str) {
    shop.rig.sql(&format!(
        r#"SELECT walpost.enqueue('order', n::text, '{event_type}', '{{"{member}": 1}}') FROM generate_series(1, 50) n"#
    ));
}

#[test]
#[ignore = "slow: runs many commands"]
fn init_does_not_send_a_table_again_that_has_lost_its_status() {
    for columns in ["status", "status, DROP attempt_count, DROP next_attempt_at, DROP last_error, DROP sent_at"] {
        let (shop, receiver) = shop_and_receiver("poll");
        let relay = start(&shop);
        shop.write(5, "n");
        shop.call("wait").assert_success();
        // The relay's first check reads the columns and the indexes in turn, and must not see half of the change.
        shop.call("check").assert_success();
        shop.rig.sql(&format!("ALTER TABLE outbox DROP {columns}"));
        shop.rig.sql(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', 1, 'E', '1')",
        );
        relay.wait_for_log("[poll_state_lost]", LIMIT).unwrap();
        assert!(!relay.log().says("[poll_not_set_up]"), "{}", relay.log());
        for (command, code) in [("init", 4), ("run", 4), ("check", 5), ("status", 10)] {
            shop.call(command).assert_said(code, &["[poll_state_lost]"]);
        }
        shop.rig.sql(&suggested_sql(&shop, "BEGIN;").replace('…', "id <= 5"));
        shop.rig.init();
        shop.call("wait").assert_success();
        assert_eq!(received(&receiver), 6);
    }
}

#[test]
#[ignore = "slow: runs many commands"]
fn init_restores_the_columns_whose_loss_sends_nothing_again() {
    for (after_publish, columns) in [("'mark'", "attempt_count, DROP sent_at"), ("'delete'", "status, DROP sent_at")] {
        let (mut shop, receiver) = shop_and_receiver("poll");
        shop.set("poll", "after_publish", after_publish);
        shop.write(5, "n");
        shop.call("run --drain").assert_success();
        shop.write(1, "n");
        shop.rig.sql(&format!("ALTER TABLE outbox DROP next_attempt_at, DROP {columns}"));
        shop.call("init").assert_said(0, &["[poll_state_lost] … scheduled"]);
        shop.call("run --drain").assert_success();
        assert_eq!(received(&receiver), 6);
    }
}

#[test]
#[ignore = "slow: waits a minute for the relay's checks"]
fn a_running_relay_notices_a_renamed_member_and_a_dropped_index() {
    let (mut shop, _receiver) = shop_and_receiver("poll");
    mask(&mut shop, &["email"]);
    shop.rig.sql("ALTER TABLE outbox SET UNLOGGED");
    let relay = start(&shop);
    // This shows that the first round of checks has seen the index.
    relay.wait_for_log("[poll_table_unlogged]", LIMIT).unwrap();
    for member in ["email", "Email"] {
        write_member(&shop, "Registered", member);
        shop.call("wait").assert_success();
    }
    shop.rig.sql("DROP INDEX outbox_walpost_timed");
    relay.wait_for_log(STOPPED, 2 * LIMIT).unwrap();
    relay.wait_for_log("[poll_not_set_up]", LIMIT).unwrap();
}

#[test]
#[ignore = "slow: restarts the relay"]
fn a_member_that_one_type_renames_is_reported_across_restarts() {
    for mode in ["wal", "poll"] {
        let (mut shop, _receiver) = shop_and_receiver(mode);
        mask(&mut shop, &["phone", "email"]);
        write_member(&shop, "Registered", "email");
        write_member(&shop, "Paid", "total");
        shop.call("run --drain").assert_success();
        assert_quiet(&shop, STOPPED);
        write_member(&shop, "Registered", "Email");
        write_member(&shop, "Invited", "email");
        shop.call("run --drain").assert_said(0, &[STOPPED]);
        shop.call("status").assert_said(10, &["$.email", &format!("{STOPPED} … Registered … last 50")]);
        let relay = start(&shop);
        assert_shown(&shop.rig, &relay, "redaction_stopped");
        stop(relay);
        match mode {
            "wal" => mask(&mut shop, &["email", "Email"]),
            _ => drop(shop.rig.sql(&suggested_sql(&shop, "UPDATE walpost.publisher"))),
        }
        assert_quiet(&shop, STOPPED);
    }
}

#[test]
#[ignore = "slow: restarts the relay"]
fn changed_partitions_of_an_address_need_a_confirmation() {
    const CHANGED: &str = "[topic_partitions_changed] … 2 … 3";
    for mode in ["wal", "poll"] {
        let (mut shop, receiver) = shop_and_receiver(mode);
        shop.set("sink.webhook", "url", &format!("'http://127.0.0.1:{}/{{partition}}'", receiver.port()));
        shop.set("sink.webhook", "partitions", "2");
        stop(start(&shop));
        shop.set("sink.webhook", "partitions", "3");
        shop.call("check").assert_said(5, &[CHANGED]);
        let refused = shop.call("run");
        refused.assert_said(4, &[CHANGED]);
        shop.rig.confirm(&refused.log).assert_success();
        stop(start(&shop));
        assert_quiet(&shop, CHANGED);
    }
}

#[test]
#[ignore = "slow: runs many commands"]
fn a_replay_before_the_first_poll_leaves_out_the_drops_of_wal_mode() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    let relay = start(&shop);
    shop.write(1, "'good'");
    shop.write(1, "'bad'");
    eventually("the dead letter", || shop.has_dead_letter("422"));
    shop.call("dlq drop --all --yes").assert_success();
    shop.call("wait").assert_success();
    stop(relay);
    shop.rig.sql("UPDATE outbox SET status = 'sent', sent_at = now()");
    shop.call("checkpoint forget").assert_success();
    shop.rig.drop_slot();
    shop.rig.configure(|config| config.unset("source", "slot").set("source", "mode", "'poll'"));
    shop.rig.init();
    receiver.fail_keys(&[]);
    received(&receiver);
    shop.call("replay --since 1h --yes").assert_success();
    assert_eq!(received(&receiver), 1);
}

#[test]
#[ignore = "slow: runs many commands"]
fn observations_of_version_1_apply() {
    let (mut shop, _receiver) = shop_and_receiver("poll");
    mask(&mut shop, &["email"]);
    stop(start(&shop));
    shop.rig.sql(include_str!("../../fixtures/formats/observations-1.sql"));
    let unpartitioned = shop.rig.config.clone();
    shop.set("sink.webhook", "url", "'http://127.0.0.1:1/{partition}'");
    shop.set("sink.webhook", "partitions", "2");
    shop.call("status").assert_said(10, &["[topic_partitions_changed] … was 8"]);
    shop.rig.configure(|_| unpartitioned);
    let expected = ["[poll_rows_deleted] … (77)", "[redaction_stopped] … 400"];
    shop.call("check").assert_said(0, &expected);
    shop.rig.sql("DELETE FROM walpost.history");
    assert_quiet(&shop, "[poll_rows_deleted]");
}
