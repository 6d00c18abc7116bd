//! Tables that can lose unsent rows.

use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::Polling;

#[test]
fn unlogged_table_is_reported() {
    let rig = Polling::ready("poll_unlogged");
    rig.sql("ALTER TABLE outbox SET UNLOGGED");
    rig.call(&["check"]).assert_said(0, &["[poll_table_unlogged]"]);
}

#[test]
fn cascade_into_the_outbox_is_reported_and_stops_a_prune() {
    let mut rig = Polling::ready("poll_cascade");
    rig.set("poll", "unsent_deletes", "'allow'");
    rig.write(1, 2, 1);
    rig.sql(
        "CREATE TABLE note (event bigint REFERENCES outbox ON DELETE CASCADE); \
         UPDATE outbox SET status = 'sent' WHERE id = 1",
    );
    rig.call(&["prune", "--older-than", "published"]).assert_said(0, &["1 row to remove"]);
    rig.sql("ALTER TABLE outbox ADD cause bigint REFERENCES outbox ON DELETE CASCADE; UPDATE outbox SET cause = 1");
    rig.call(&["check"]).assert_said(0, &["[poll_rows_cascade] … outbox_cause_fkey"]);
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_said(4, &["[prune_cascade]"]);
    rig.wait_for_count("true", 2);
}

#[test]
fn only_a_foreign_key_that_clears_the_key_column_is_reported() {
    let rig = Polling::ready("poll_set_null");
    rig.sql("CREATE TABLE orders (id text PRIMARY KEY)");
    rig.sql("ALTER TABLE outbox ADD other text REFERENCES orders ON DELETE SET NULL");
    assert!(!rig.call(&["check"]).output.contains("[poll_rows_cascade]"));
    rig.sql(
        "ALTER TABLE outbox ADD CONSTRAINT of_order FOREIGN KEY (aggregate_id) REFERENCES orders ON DELETE SET NULL",
    );
    rig.call(&["check"]).assert_said(0, &["[poll_rows_cascade] … of_order … clears the key"]);
}

#[test]
fn unsent_rows_in_a_renamed_outbox_are_reported() {
    let rig = Polling::ready("poll_renamed");
    rig.write(1, 1, 1);
    rig.sql("ALTER TABLE outbox RENAME TO former; CREATE TABLE outbox (LIKE former INCLUDING ALL EXCLUDING INDEXES)");
    rig.sql("ALTER INDEX outbox_walpost_ready RENAME TO a");
    rig.sql("DROP INDEX outbox_walpost_id, outbox_walpost_timed, outbox_walpost_blocking");
    rig.call(&["init"]).assert_said(0, &["[poll_rows_left_behind] … public.former"]);
    rig.sql("UPDATE former SET status = 'sent'");
    assert!(!rig.call(&["check"]).output.contains("poll_rows_left_behind"));
}

#[test]
fn unsent_rows_in_a_detached_partition_are_reported() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_detached", &[]);
    rig.sql(
        "CREATE TABLE outbox (id bigserial, message_id uuid, aggregate_type text, aggregate_id text, event_type text, \
         payload jsonb) PARTITION BY RANGE (id)",
    );
    rig.init();
    rig.sql("CREATE TABLE early PARTITION OF outbox FOR VALUES FROM (0) TO (10)");
    rig.write(1, 1, 1);
    assert!(!rig.call(&["check"]).output.contains("poll_rows_left_behind"));
    rig.sql("ALTER TABLE outbox DETACH PARTITION early");
    rig.call(&["check"]).assert_said(0, &["[poll_rows_left_behind] … public.early"]);
    rig.call(&["status"]).assert_said(10, &["[poll_rows_left_behind] … public.early"]);
}
