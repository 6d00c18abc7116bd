//! The ways in which existing tables record their state and their order.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::Polling;
use crate::support::rig::LIMIT;

const EVENT_COLUMNS: &str = "aggregate_type text DEFAULT 'order', aggregate_id text DEFAULT 'k', payload text";

fn with_table(label: &str, columns: &str) -> Polling {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), label, &[]);
    rig.sql(&format!("CREATE TABLE outbox ({EVENT_COLUMNS}, {columns})"));
    rig
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn boolean_or_time_says_which_rows_are_published() {
    for (kind, set, is_set) in [("boolean", "true", "done"), ("timestamp", "now()", "done IS NOT NULL")] {
        let mut rig = with_table("poll_flag", &format!("id serial PRIMARY KEY, done {kind}"));
        rig.sql(&format!(
            "INSERT INTO outbox (payload, done) SELECT n, CASE WHEN n <= 3 THEN {set} END FROM generate_series(1, 6) AS n"
        ));
        rig.set("poll.columns", "status", r#""done""#);
        rig.init();
        let _relay = rig.start_polling();
        rig.wait_for_count(is_set, 6);
        assert_eq!(rig.numbers(), [4, 5, 6]);
        rig.sql("UPDATE outbox SET done = NULL WHERE id = 5");
        rig.wait_for_count(is_set, 6);
        assert_eq!(rig.numbers(), [4, 5, 6, 5]);
        rig.sql("INSERT INTO outbox (aggregate_type) VALUES ('not valid')");
        rig.wait_for_count("walpost_status = 'dead' AND done IS NULL", 1);
        rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
        assert_eq!(rig.value("SELECT string_agg(id::text, ',') FROM outbox"), "7");
    }
}

#[test]
fn init_refuses_to_make_processed_rows_pending() {
    let mut rig = with_table("poll_processed", "id serial PRIMARY KEY, processed_at timestamptz");
    rig.sql("INSERT INTO outbox (payload, processed_at) VALUES (1, now())");
    rig.set("poll.columns", "sent_at", r#""processed_at""#);
    rig.call(&["init"]).assert_said(4, &[r#"[poll_rows_pending] … status = "processed_at""#]);
    rig.set("poll.columns", "status", r#""processed_at""#);
    rig.init();
    rig.call(&["status"]).assert_said(10, &["none waiting"]);
}

#[test]
fn init_numbers_existing_rows_by_their_time() {
    let rig = with_table("poll_numbering", "created_at timestamptz DEFAULT clock_timestamp()");
    rig.sql(
        "INSERT INTO outbox (payload) VALUES (1), (2), (3); UPDATE outbox SET payload = payload WHERE payload = '1'",
    );
    rig.call(&["init", "--older-rows", "send"]).assert_said(0, &["numbers the rows"]);
    rig.sql("INSERT INTO outbox (payload) VALUES (4)");
    assert_eq!(rig.value("SELECT string_agg(payload, ',' ORDER BY walpost_id) FROM outbox"), "1,2,3,4");
    assert!(!rig.call(&["check"]).output.says("[poll_id_order]"));
}

#[test]
fn unlisted_statuses_fail_init_check_and_status() {
    let mut rig = with_table("poll_unlisted", "id serial PRIMARY KEY, status varchar(20) NOT NULL");
    let insert = "INSERT INTO outbox (payload, status) VALUES (1, 'SENT'), (2, 'PENDING')";
    let finding = r#"[poll_status_unlisted] … 2 of the newest 2 rows … "PENDING" or "SENT""#;
    rig.sql(insert);
    rig.call(&["init"]).assert_said(4, &[finding]);
    rig.sql("TRUNCATE outbox");
    rig.init();
    let relay = rig.start_polling();
    rig.sql(insert);
    rig.call(&["check"]).assert_said(5, &[finding]);
    rig.status_of(&relay, &[]).assert_said(10, &[finding]);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.set("poll", "statuses", r#"{ pending = "PENDING", sent = "SENT" }"#);
    rig.call(&["check"]).assert_said(0, &["[poll_index_unused]"]);
    rig.call(&["init"]).assert_said(0, &["Dropping the outdated index"]);
    assert!(!rig.call(&["check"]).output.says("[poll_index_unused]"));
    rig.sql("INSERT INTO outbox (payload, status) VALUES (3, 'dead')");
    rig.call(&["check"]).assert_said(0, &["[poll_keys_blocked]"]);
}

#[test]
fn check_warns_of_everything_that_breaks_the_order_of_ids() {
    let mut rig = with_table("poll_id_order", "id bigserial PRIMARY KEY");
    rig.set("poll", "order_at_commit", "false");
    rig.init();
    assert!(!rig.call(&["check"]).output.says("[poll_id_order]"));
    for (change, problem) in [
        ("INSERT INTO outbox (id) VALUES (100)", "has not reached … RESTART 101"),
        ("ALTER SEQUENCE outbox_id_seq CACHE 20 OWNED BY NONE", "caches values"),
        ("ALTER SEQUENCE outbox_id_seq CYCLE", "NO CYCLE"),
        ("ALTER SEQUENCE outbox_id_seq INCREMENT 50", "increment 50"),
        ("ALTER TABLE outbox ALTER id SET DEFAULT -nextval('outbox_id_seq')", "does not take its values"),
        ("ALTER TABLE outbox ALTER id DROP DEFAULT", "does not take its values"),
    ] {
        rig.sql(change);
        rig.call(&["check"]).assert_said(0, &[&format!("[poll_id_order] … {problem}")]);
    }
}

#[test]
fn new_status_among_known_ones_fails_check_and_status_until_it_is_ignored() {
    let mut rig = with_table("poll_new_status", "id serial PRIMARY KEY, status char(20) NOT NULL");
    rig.sql("INSERT INTO outbox (payload, status) VALUES (1, 'sent'), (2, 'QUEUED'), (3, 'sent'), (4, 'cancelled')");
    let finding = r#"[poll_status_unlisted] … 2 of the newest 4 rows … "QUEUED""#;
    rig.call(&["init"]).assert_said(0, &[finding]);
    // The first start waits for a decision, and a later one does not.
    rig.call(&["run"]).assert_said(4, &[finding]);
    rig.sql("UPDATE outbox SET status = 'sent' WHERE payload = '2'");
    rig.call(&["run", "--drain"]).assert_success();
    rig.sql("UPDATE outbox SET status = 'QUEUED' WHERE payload = '2'");
    let relay = rig.start_polling();
    rig.call(&["check"]).assert_said(5, &[finding]);
    rig.status_of(&relay, &[]).assert_said(10, &[finding]);
    rig.set("poll", "ignored_statuses", r#"["QUEUED"]"#);
    rig.call(&["check"]).assert_said(0, &[r#"[poll_status_unlisted] … 1 of the newest 4 rows … "cancelled""#]);
    rig.sql(r#"INSERT INTO outbox (payload, status) VALUES (5, '{"a": "secret"}')"#);
    let checked = rig.call(&["check"]);
    checked.assert_said(5, &["[poll_status_unlisted]"]);
    assert!(!checked.output.says("secret"));
}

#[test]
fn zero_time_is_reported_and_never_pruned() {
    let mut rig = with_table("poll_zero_time", "id serial PRIMARY KEY, done timestamptz");
    rig.set("poll.columns", "status", r#""done""#);
    rig.init();
    rig.sql("INSERT INTO outbox (payload, done) VALUES (1, '0001-01-01'), (2, 'epoch'), (3, '-infinity'), (4, now())");
    rig.call(&["check"]).assert_said(5, &["[poll_zero_time] … 3 of"]);
    rig.call(&["status"]).assert_said(10, &["[poll_zero_time]"]);
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    assert_eq!(rig.value("SELECT string_agg(payload, ',' ORDER BY id) FROM outbox"), "1,2,3");
}

#[test]
fn unlisted_status_is_reported_after_many_newer_rows() {
    let rig = with_table("poll_old_status", "id serial PRIMARY KEY, status text DEFAULT 'pending'");
    rig.init();
    rig.sql(
        "INSERT INTO outbox (payload, status) \
         SELECT n, CASE n WHEN 1 THEN 'RETRY' ELSE 'sent' END FROM generate_series(1, 300) AS n",
    );
    rig.call(&["check"]).assert_said(5, &["[poll_status_unlisted] … RETRY"]);
}

#[test]
fn init_refuses_an_invalid_time_column_before_it_numbers_the_rows() {
    let mut rig = with_table("poll_bad_time", "millis bigint");
    rig.configure(|config| config.outbox_key("time_column", r#""millis""#));
    rig.call(&["init"]).assert_said(4, &["[time_column_invalid]"]);
    assert!(rig.database.psql("SELECT id FROM outbox").is_err());
}
