//! The relay changes only the very row that it read, whatever happens to its ID meanwhile.

use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::{Config, Relay, Says as _};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka, shared_postgres};

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, eventually};

/// Inserts an event with the ID 1.
fn insert(number: i64) -> String {
    format!(
        "INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) \
         VALUES (1, 'order', 'k', 'E', '{number}')"
    )
}

/// Starts a relay, and waits until it has read the rows and failed to store their outcomes.
fn start_until_mark(rig: &Polling) -> Relay {
    rig.prevent_marks();
    let relay = rig.start_polling();
    relay.wait_for_log("not yet", LIMIT).unwrap();
    relay
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn row_that_took_the_id_of_a_published_one_is_published() {
    let recreate = "ALTER TABLE outbox RENAME TO former; CREATE TABLE outbox (LIKE former INCLUDING ALL)";
    for (label, setting, change) in [
        ("poll_id_delete", ("after_publish", r#""mark""#), "SET walpost.delete_unsent = on; DELETE FROM outbox"),
        (
            "poll_id_truncate",
            ("after_publish", r#""delete""#),
            "SET walpost.delete_unsent = on; TRUNCATE outbox RESTART IDENTITY",
        ),
        ("poll_id_recreate", ("after_publish", r#""mark""#), recreate),
    ] {
        let mut rig = Polling::ready(label);
        rig.set("poll", setting.0, setting.1);
        rig.sql(&insert(1));
        let relay = start_until_mark(&rig);
        rig.sql(&format!("BEGIN; {change}; {}; COMMIT", insert(2)));
        rig.allow_marks();
        rig.wait_until_all_sent();
        assert_eq!(rig.numbers(), [1, 2], "{label}");
        assert_eq!(relay.log().says("[poll_table_replaced]"), change == recreate, "{label}");
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn claimed_row_that_was_updated_or_rewritten_is_published_again() {
    for (label, change, expected) in [
        ("poll_id_update", "UPDATE outbox SET payload = '2'", [1, 2]),
        ("poll_id_vacuum", "VACUUM FULL outbox", [1, 1]),
    ] {
        let mut rig = Polling::ready(label);
        rig.set("poll", "ordering", r#""none""#);
        rig.set("poll", "lease_ms", "600000");
        rig.sql(&insert(1));
        let relay = start_until_mark(&rig);
        rig.sql(change);
        rig.allow_marks();
        relay.wait_for_log("[poll_row_changed]", LIMIT).unwrap();
        rig.sql("UPDATE outbox SET next_attempt_at = now() WHERE status = 'processing'");
        rig.wait_until_all_sent();
        assert_eq!(rig.numbers(), expected, "{label}");
    }
}

#[test]
fn row_that_was_corrected_after_its_read_does_not_become_dead() {
    let rig = Polling::ready("poll_id_corrected");
    rig.sql(&format!("{}; UPDATE outbox SET headers = '[1]'", insert(1)));
    let _relay = start_until_mark(&rig);
    rig.sql("UPDATE outbox SET headers = NULL");
    rig.allow_marks();
    rig.wait_for_count("status = 'sent' AND attempt_count = 0", 1);
    assert_eq!(rig.numbers(), [1]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn rows_with_one_id_in_several_partitions_keep_their_own_state() {
    for (label, ordering) in [("poll_id_parts", r#""key""#), ("poll_id_claims", r#""none""#)] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), label, &[]);
        rig.set("poll", "ordering", ordering);
        rig.sql(
            "CREATE TABLE outbox (id bigint NOT NULL, message_id uuid DEFAULT gen_random_uuid(), \
                 aggregate_type text DEFAULT 'order', aggregate_id text, payload jsonb) PARTITION BY LIST (aggregate_id); \
             CREATE TABLE a PARTITION OF outbox FOR VALUES IN ('a'); \
             CREATE TABLE b PARTITION OF outbox FOR VALUES IN ('b'); \
             CREATE TABLE c PARTITION OF outbox FOR VALUES IN ('c'); \
             CREATE TABLE d PARTITION OF outbox FOR VALUES IN ('d')",
        );
        rig.set("poll", "order_at_commit", "false");
        rig.init();
        rig.sql(
            "INSERT INTO outbox (id, aggregate_id, payload, status, next_attempt_at) VALUES \
             (1, 'a', '1', 'pending', NULL), (1, 'b', '2', 'pending', now() + interval '1 hour'), \
             (1, 'c', '3', 'dead', NULL), (1, 'd', '4', 'dead', NULL)",
        );
        let _relay = rig.start_polling();
        rig.wait_for_count("status = 'sent'", 1);
        rig.call(&["dlq", "drop", "--key", "c", "--yes"]).assert_success();
        let states = rig.sql("SELECT aggregate_id, status FROM outbox ORDER BY 1");
        assert_eq!(states, [["a", "sent"], ["b", "pending"], ["d", "dead"]], "{label}");
        assert_eq!(rig.numbers(), [1], "{label}");
        // A partition has its own leases, but the same rows.
        rig.sql("CREATE UNIQUE INDEX ON a (id)");
        let partition = Config::new(&rig.database.url(), rig.database.name()).outbox("public.a", &[]);
        rig.configure(|_| partition.set("source", "mode", r#""poll""#).kafka(shared_kafka().bootstrap()));
        rig.init();
        rig.start().wait(LIMIT).unwrap().assert_said(4, &["[poll_settings_differ] … outbox.table"]);
    }
}

#[test]
fn row_that_keeps_changing_is_reported_until_it_rests() {
    let rig = Polling::ready("poll_id_restless");
    rig.write(1, 1, 1);
    // Each statement that would mark a row first lets another transaction update it.
    rig.sql(&format!(
        "CREATE EXTENSION dblink; \
         CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
             PERFORM public.dblink_exec('{}', 'UPDATE outbox SET event_type = event_type'); RETURN NULL; END $$; \
         CREATE TRIGGER touch BEFORE UPDATE OF sent_at ON outbox EXECUTE FUNCTION touch()",
        rig.database.url()
    ));
    let relay = rig.start_polling();
    eventually("the report", || relay.get("/readyz", LIMIT).unwrap().body.says("[poll_row_keeps_changing]"));
    rig.sql("DROP TRIGGER touch ON outbox");
    rig.wait_until_all_sent();
    eventually("the relay to be ready", || relay.get("/readyz", LIMIT).unwrap().status == 200);
    assert!(relay.log().says("[poll_row_changed]"));
    assert!((3..60).contains(&rig.assert_in_order([1])));
}

#[test]
fn row_with_the_same_id_and_transaction_id_after_a_failover_is_published() {
    let mut primary = Postgres::builder().setting("autovacuum", "off").start().unwrap();
    let mut rig = Polling::empty_on(primary.endpoint(), shared_kafka(), "poll_failover", &[]);
    let name = rig.database.name().to_owned();
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.set("poll", "lease_ms", "600000");
    let network = Proxy::to_port(primary.endpoint().port()).unwrap();
    rig.connect_to_port(network.port());
    primary.stop(Stop::Fast, LIMIT).unwrap();
    let standby = Postgres::builder().setting("autovacuum", "off").standby_of(&primary, &name).start().unwrap();
    standby.psql(&name, "SELECT pg_promote()").unwrap();
    primary.start_again().unwrap();
    // Both servers continue from the same transaction ID.
    let write = |number| format!("{} RETURNING xmin", insert(number));
    assert_eq!(rig.sql(&write(1)), standby.psql(&name, &write(2)).unwrap());
    let _relay = start_until_mark(&rig);
    // The standby has received the leases, so the fence lets the mark pass.
    let leases = rig.value("SELECT json_agg(lease)::jsonb FROM walpost.lease");
    let copy =
        format!("INSERT INTO walpost.lease SELECT * FROM json_populate_recordset(NULL::walpost.lease, '{leases}')");
    standby.psql(&name, &copy).unwrap();
    network.set_upstream(([127, 0, 0, 1], standby.endpoint().port()).into());
    primary.stop(Stop::Fast, LIMIT).unwrap();
    eventually("the mark", || standby.psql(&name, "SELECT status FROM outbox").unwrap() == [["sent"]]);
    assert_eq!(rig.numbers(), [1, 2]);
}
