//! A trigger that fails or waits for one row stops no other row, whichever statement of the relay fires it.

use walpost_testkit::relay::Says as _;

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, while_locked};

/// While the test holds an advisory lock, row 7 waits for it, and row 8 fails with an SQLSTATE that usually concerns the
/// whole table.
const TRIGGER: &str = "
CREATE FUNCTION obstruct() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.id = 7 THEN
        PERFORM pg_advisory_xact_lock_shared(1);
    ELSIF NEW.id = 8 AND NOT pg_try_advisory_xact_lock_shared(1) THEN
        RAISE insufficient_privilege;
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER obstruct BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION obstruct()";

/// Publishes 60 rows with these `[poll]` keys and this `next_attempt_at`, and expects the code in the log.
fn assert_isolated(keys: &[(&str, &str)], next_attempt_at: &str, code: &str) {
    let mut rig = Polling::ready("poll_triggers");
    rig.set("poll", "lease_ms", "120000");
    for (key, value) in keys {
        rig.set("poll", key, value);
    }
    rig.write(1, 60, 60);
    rig.sql(&format!("UPDATE outbox SET next_attempt_at = {next_attempt_at}; {TRIGGER}"));
    let relay = while_locked(&rig.database, "SELECT pg_advisory_xact_lock(1)", || {
        let relay = rig.start_polling();
        rig.wait_for_count("status = 'sent'", 58);
        relay.wait_for_log(code, LIMIT).unwrap();
        rig.status_of(&relay, &[]).assert_said(10, &[]);
        relay
    });
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=60), 0);
    assert!(!relay.log().says("[lease_lost]"));
}

#[test]
#[ignore = "slow: extends trigger_finds_unqualified_names_and_its_error_for_one_row_stops_no_other"]
fn rejected_mark_stops_no_other_row() {
    assert_isolated(&[], "NULL", "[poll_statement_failed]");
}

#[test]
#[ignore = "slow: extends trigger_finds_unqualified_names_and_its_error_for_one_row_stops_no_other"]
fn rejected_claim_stops_no_other_row() {
    assert_isolated(&[("ordering", r#""none""#)], "NULL", "[poll_row_rejected]");
}

#[test]
#[ignore = "slow: extends trigger_finds_unqualified_names_and_its_error_for_one_row_stops_no_other"]
fn rejected_release_stops_no_other_parked_row() {
    assert_isolated(&[], "'infinity'", "[poll_row_rejected]");
}

#[test]
#[ignore = "slow: extends trigger_finds_unqualified_names_and_its_error_for_one_row_stops_no_other"]
fn rejected_update_stops_no_other_scheduled_row() {
    assert_isolated(&[("batch_rows", "2")], "now()", "[poll_row_rejected]");
}

#[test]
#[ignore = "slow: waits for the statement timeout"]
fn trigger_that_times_out_stops_no_other_row() {
    let rig = Polling::ready("poll_slow_trigger");
    rig.write(1, 20, 20);
    rig.sql(
        "CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NEW; END';
         CREATE TRIGGER delay BEFORE UPDATE ON outbox FOR EACH ROW WHEN (NEW.id = 7) EXECUTE FUNCTION delay()",
    );
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 19);
    rig.write(21, 40, 20);
    rig.wait_for_count("status = 'sent'", 39);
    rig.sql("DROP TRIGGER delay ON outbox");
    rig.wait_until_all_sent();
    rig.assert_in_order(1..=40);
}
