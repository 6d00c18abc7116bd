//! Unsent rows that are removed from a polled table.

use walpost_testkit::relay::Says as _;

use super::agreement::use_own_role;
use super::changes::{assert_quiet, suggested_sql};
use super::{shop_and_receiver, start};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, eventually, while_locked};
use crate::support::shop::Shop;

/// Leaves only the statistics, as for a table that walpost has not created.
pub(super) const DROP_TRIGGERS: &str = "DROP FUNCTION IF EXISTS walpost.record_removed_rows CASCADE";

const LOSS: &str = "[poll_rows_deleted]";

#[test]
#[ignore = "slow: runs many commands"]
fn a_removal_fails_status_until_it_is_accepted() {
    for (after_publish, removal, lost) in [
        ("'mark'", "DELETE FROM outbox WHERE id <= 31", 1),
        ("'mark'", "TRUNCATE outbox", 5),
        ("'delete'", "DELETE FROM outbox", 5),
    ] {
        let (mut shop, _receiver) = shop_and_receiver("poll");
        use_own_role(&mut shop);
        shop.set("poll", "after_publish", after_publish);
        shop.write(30, "n");
        shop.call("run --drain").assert_success();
        shop.write(5, "n");
        if lost == 5 {
            shop.rig.sql(
                "UPDATE outbox SET status = 'dead' WHERE id = 32;
                 UPDATE outbox SET next_attempt_at = 'infinity' WHERE id = 33;
                 UPDATE outbox SET next_attempt_at = now() + '1h', attempt_count = 1 WHERE id = 34",
            );
        }
        let job = format!("{}_job", shop.rig.database.name());
        shop.rig.sql(&format!("CREATE ROLE {job}; GRANT ALL ON outbox TO {job}; SET ROLE {job}; {removal}"));
        let relay = start(&shop);
        relay.wait_for_log(LOSS, LIMIT).unwrap();
        shop.call("status").assert_said(10, &[&format!("problem: … {LOSS} … ({lost})")]);
        shop.call("wait").assert_said(0, &[&format!("warning: {LOSS}")]);
        shop.call("history").assert_said(0, &["unsent rows removed", "psql"]);
        shop.rig.sql(&suggested_sql(&shop, "UPDATE walpost.history"));
        shop.call("wait").assert_success();
        shop.call("status").assert_success();
    }
}

#[test]
#[ignore = "slow: runs many commands"]
fn cancellations_rollbacks_and_own_deletes_are_no_loss() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.write(20, "n");
    shop.rig.sql("BEGIN; TRUNCATE outbox; ROLLBACK");
    shop.rig.sql("UPDATE outbox SET next_attempt_at = now() + '1h'; DELETE FROM outbox");
    shop.write(3, "n");
    shop.rig.sql("UPDATE outbox SET status = 'dead' WHERE aggregate_id <> '3'");
    shop.call("dlq drop --key 1 --yes").assert_success();
    shop.call("dlq erase --key 2 --yes").assert_success();
    shop.call("run --drain").assert_success();
    shop.rig.sql("TRUNCATE outbox");
    // The switch to WAL mode retires the poller.
    shop.write(1, "n");
    shop.rig.sql("DELETE FROM walpost.destination; DELETE FROM outbox");
    assert_quiet(&shop, LOSS);
}

#[test]
fn the_triggers_never_fail_a_statement() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.write(5, "n");
    while_locked(&shop.rig.database, "LOCK TABLE walpost.history", || shop.rig.sql("DELETE FROM outbox WHERE id = 1"));
    shop.rig.sql("DROP TABLE walpost.history; DELETE FROM outbox WHERE id = 2");
    shop.rig.sql("ALTER TABLE outbox DROP status; DELETE FROM outbox WHERE id = 3");
    assert_eq!(shop.rig.value("SELECT count(*) FROM outbox"), "2");
    shop.rig.sql("TRUNCATE outbox");
}

#[test]
#[ignore = "slow: waits for the statistics"]
fn without_triggers_more_deletes_than_marks_are_reported() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    shop.rig.sql(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, status) \
         SELECT 'order', n, 'Adopted', 'sent' FROM generate_series(1, 100) AS n",
    );
    shop.write(100, "n");
    shop.call("run --drain").assert_success();
    shop.write(50, "n");
    for (last, is_loss) in [(200, false), (220, true)] {
        shop.rig.sql(&format!("DELETE FROM outbox WHERE id <= {last}"));
        let deletes = "SELECT pg_stat_get_tuples_deleted('outbox'::regclass)";
        eventually("the statistics", || shop.rig.value(deletes) == last.to_string());
        let output = shop.call("status").output;
        assert_eq!(output.says(LOSS), is_loss, "{output}");
    }
    // Sending the other rows does not make up for the lost ones.
    shop.call("run --drain").assert_success();
    assert!(shop.call("status").output.says(&format!("{LOSS} … 20")));
    shop.rig.sql(&suggested_sql(&shop, "UPDATE walpost.publisher"));
    assert_quiet(&shop, LOSS);
}

#[test]
#[ignore = "slow: waits for the statistics"]
fn without_triggers_a_truncation_is_reported_and_a_rewrite_is_not() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    shop.write(100, "n");
    shop.call("run --drain").assert_success();
    shop.write(150, "n");
    shop.rig.sql("VACUUM FULL outbox");
    assert_quiet(&shop, LOSS);
    shop.rig.sql("TRUNCATE outbox");
    shop.write(120, "n");
    shop.call("run --drain").assert_success();
    eventually("the statistics", || shop.call("status").output.says(&format!("{LOSS} … truncated")));
    shop.rig.sql(&suggested_sql(&shop, "UPDATE walpost.publisher"));
    assert_quiet(&shop, LOSS);
}

#[test]
#[ignore = "slow: waits for the statistics"]
fn without_triggers_a_few_rollbacks_before_a_truncation_are_only_a_note() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    shop.call("run --drain").assert_success();
    shop.write(90, "n");
    shop.rig.sql("BEGIN; SELECT walpost.enqueue('order', 'k', 'Changed', '1') FROM generate_series(1, 11); ROLLBACK");
    shop.call("run --drain").assert_success();
    shop.rig.sql("TRUNCATE outbox");
    eventually("the note", || shop.call("check").output.says(&format!("note: {LOSS}")));
}

/// Lets the first of these rows fail, and parks the others behind it.
fn block_key(shop: &Shop, key: &str, rows: u32) {
    shop.rig.sql(&format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, status)
         SELECT 'order', '{key}', 'Changed', '1', CASE WHEN n = 1 THEN 'dead' ELSE 'pending' END
         FROM generate_series(1, {rows}) AS n"
    ));
    let listed = "SELECT coalesce(jsonb_array_length(observed #> '{watched_rows_1,ids}'), 0) FROM walpost.publisher";
    eventually("the list of the blocked rows", || shop.rig.value(listed) == rows.to_string());
}

#[test]
#[ignore = "slow: runs many commands"]
fn without_triggers_removed_failed_and_parked_rows_fail_status_until_dismissed() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    let relay = start(&shop);
    block_key(&shop, "42", 3);
    shop.rig.sql("DELETE FROM outbox");
    shop.call("status").assert_said(10, &[&format!("{LOSS} … at least 3")]);
    stop(relay);
    let _relay = start(&shop);
    shop.call("status").assert_said(10, &[&format!("{LOSS} … at least 3")]);
    shop.rig.sql(&suggested_sql(&shop, "UPDATE walpost.publisher"));
    assert_quiet(&shop, LOSS);
}

#[test]
#[ignore = "slow: runs many commands"]
fn without_triggers_rows_that_were_sent_or_dropped_after_a_failure_are_no_loss() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    let _relay = start(&shop);
    block_key(&shop, "42", 30);
    shop.call("dlq drop --id 1 --yes").assert_success();
    eventually("the released rows", || {
        shop.rig.sql("DELETE FROM outbox WHERE status = 'sent'");
        shop.rig.value("SELECT count(*) FROM outbox") == "0"
    });
    block_key(&shop, "43", 30);
    shop.call("dlq erase --key 43 --yes").assert_success();
    let deletes = "SELECT pg_stat_get_tuples_deleted('outbox'::regclass)";
    eventually("the statistics", || shop.rig.value(deletes) == "60");
    assert_quiet(&shop, LOSS);
}

/// The stored counters have the marks of a burst without its inserts, as version 0.6.0 could leave them.
#[test]
#[ignore = "slow: waits for the statistics"]
fn its_own_prune_is_never_a_loss_and_an_estimate_can_be_dismissed() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    let deletes = "SELECT pg_stat_get_tuples_deleted('outbox'::regclass)";
    shop.call("run --drain").assert_success();
    shop.write(300, "n");
    shop.call("run --drain").assert_success();
    shop.rig.sql("UPDATE walpost.publisher SET observed = jsonb_set(observed, '{counters,updates}', '300')");
    shop.call("prune --older-than published --yes").assert_success();
    eventually("the statistics", || shop.rig.value(deletes) == "300");
    assert_quiet(&shop, LOSS);

    shop.write(50, "n");
    shop.rig.sql("DELETE FROM outbox");
    eventually("the statistics", || shop.rig.value(deletes) == "350");
    assert!(shop.call("status").output.says(&format!("{LOSS} … estimate")));
    shop.rig.sql(&suggested_sql(&shop, "UPDATE walpost.publisher"));
    assert_quiet(&shop, LOSS);
}

#[test]
#[ignore = "slow: runs many commands"]
fn without_triggers_new_rows_with_the_same_ids_hide_no_loss_and_a_rewrite_is_none() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.rig.sql(DROP_TRIGGERS);
    let relay = start(&shop);
    block_key(&shop, "42", 3);
    stop(relay);
    shop.rig.sql("VACUUM FULL outbox");
    assert_quiet(&shop, LOSS);
    shop.rig.sql("TRUNCATE outbox RESTART IDENTITY");
    shop.write(3, "n");
    let _relay = start(&shop);
    shop.call("status").assert_said(10, &[&format!("{LOSS} … at least 3")]);
}
