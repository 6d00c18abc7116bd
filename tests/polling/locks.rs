//! The commands and the relay never keep the application's writes waiting.

use std::time::Duration;

use walpost_testkit::relay::{Walpost, toml_string};
use walpost_testkit::servers::{PgBouncer, shared_kafka, shared_postgres};

use crate::support::polled_table::open_table;
use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, eventually, sleep_for, while_locked};

const COLUMNS: &str = "id bigserial, message_id uuid DEFAULT gen_random_uuid(), aggregate_type text, aggregate_id text, \
     event_type text, payload jsonb, headers jsonb, occurred_at timestamptz DEFAULT now()";
const STATE: &str = "status text DEFAULT 'pending', attempt_count int DEFAULT 0, next_attempt_at timestamptz, \
     last_error text, sent_at timestamptz";
const INSERT: &str = "INSERT INTO outbox (aggregate_type, aggregate_id) VALUES ('order', 'k')";
const INVALID_INDEXES: &str = "SELECT count(*) FROM pg_index WHERE NOT indisvalid";

/// Runs a statement that fails if it waits two seconds for a lock.
#[track_caller]
fn without_waiting(rig: &Polling, statement: &str) {
    rig.sql(&format!("SET lock_timeout = '2s'; SET statement_timeout = 0; {statement}"));
}

fn wait_for_waiting(rig: &Polling, statement: &str) {
    let waiting = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' \
         AND query LIKE '%{statement}%'"
    );
    eventually(&format!("{statement} to wait"), || rig.value(&waiting) == "1");
}

#[test]
fn init_waits_for_an_open_transaction_without_blocking_others() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_init_wait", &[]);
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS})"));
    let init = while_locked(&rig.database, INSERT, || {
        let init = rig.walpost.begin(&["init", "--older-rows", "send"]).unwrap();
        eventually("the report", || {
            without_waiting(&rig, INSERT);
            init.log().contains("waiting for open transactions")
        });
        without_waiting(&rig, INSERT);
        init
    });
    let ended = init.wait(LIMIT).unwrap();
    ended.assert_said(0, &["[waiting_for_writers]"]);
    assert!(!ended.output.contains("rewrites"), "{}", ended.output);
    rig.call(&["init"]).assert_said(0, &["already set up"]);
}

#[test]
fn init_adds_no_constraint_that_the_next_insert_could_violate() {
    const NULL_OF_AN_ORM: &str = "INSERT INTO outbox (aggregate_type, position) VALUES ('order', NULL)";
    for (definition, insert, problem) in [
        ("bigint", INSERT, "allows NULL"),
        ("bigserial; ALTER TABLE outbox ALTER position DROP NOT NULL", NULL_OF_AN_ORM, "allows NULL"),
        ("bigint NOT NULL DEFAULT 0", INSERT, "neither a sequence nor a unique index"),
    ] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_init_id", &[]);
        rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}); ALTER TABLE outbox ADD position {definition}"));
        rig.set("poll.columns", "id", r#""position""#);
        rig.call(&["init"]).assert_said(4, &["[poll_column_type]", problem, "walpost_id"]);
        rig.sql(&format!("{insert}; {insert}"));

        rig.set("poll.columns", "id", r#""walpost_id""#);
        rig.init();
        rig.sql(&format!("{insert}; {insert}"));
    }
}

#[test]
fn rewrite_is_announced() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_init_rewrite", &[]);
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}, {STATE}); {INSERT}"));
    rig.set("poll.columns", "id", r#""position""#);
    assert!(!rig.call(&["init", "--dry-run"]).output.contains("rewrites the table"));
    rig.sql("ALTER TABLE outbox DROP message_id");
    rig.call(&["init", "--dry-run"]).assert_said(0, &["rewrites the table"]);
    rig.call(&["init"]).assert_said(0, &["rewrites the table"]);
}

#[test]
fn partitions_are_indexed_concurrently_and_an_interrupted_init_resumes() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_init_parts", &[]);
    // The table then needs no column, and so no lock before the indexes.
    rig.set("poll", "order_at_commit", "false");
    rig.sql(&format!(
        "CREATE TABLE outbox ({COLUMNS}, {STATE}) PARTITION BY LIST (aggregate_type); \
         CREATE TABLE invoices PARTITION OF outbox FOR VALUES IN ('invoice'); \
         CREATE TABLE others PARTITION OF outbox DEFAULT PARTITION BY LIST (aggregate_id); \
         CREATE TABLE rest PARTITION OF others DEFAULT"
    ));
    while_locked(&rig.database, INSERT, || {
        let init = rig.walpost.begin(&["init"]).unwrap();
        wait_for_waiting(&rig, "INDEX CONCURRENTLY");
        without_waiting(&rig, INSERT);
        init.kill9().unwrap();
        let builds = "SELECT count(*) FROM pg_stat_progress_create_index WHERE datname = current_database()";
        eventually("the server to abandon the build", || rig.value(builds) == "0");
    });
    assert_eq!(rig.value(INVALID_INDEXES), "1");
    rig.call(&["init"]).assert_said(0, &["Dropping the unusable index", "from those of the partitions"]);
    assert_eq!(rig.value(INVALID_INDEXES), "0");
    let indexes = "SELECT count(*) FROM pg_indexes WHERE schemaname = 'public'";
    assert_eq!(rig.value(indexes), "16");
    rig.call(&["init"]).assert_said(0, &["already set up"]);
}

#[test]
fn index_build_ignores_the_timeouts_of_the_database_and_gives_way_to_a_migration() {
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_init_timeout", &[]);
    let name = rig.database.name().to_owned();
    let through_pooler = rig.config.clone().set("source", "url", &toml_string(&pooler.url(&name)));
    let pooled = Walpost::new(rig.walpost.program(), &through_pooler).unwrap();
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}, {STATE})"));
    // A concurrent build waits for every older snapshot.
    let init = while_locked(&rig.database, "SELECT 1", || {
        rig.sql(&format!(
            "ALTER DATABASE {name} SET statement_timeout = 1000; ALTER DATABASE {name} SET lock_timeout = 200"
        ));
        // A pooler could pass a setting on to the application, so the timeouts apply there.
        pooled.call(&["init"]).unwrap().assert_said(4, &["direct URL"]);
        let init = rig.walpost.begin(&["init"]).unwrap();
        wait_for_waiting(&rig, "INDEX CONCURRENTLY");
        sleep_for(Duration::from_millis(1200));
        assert!(init.is_running(), "{}", init.log());
        without_waiting(&rig, "ALTER TABLE outbox ADD added int");
        init
    });
    init.wait(LIMIT).unwrap().assert_said(0, &["[init_gave_way]"]);
    assert_eq!(rig.value(INVALID_INDEXES), "0");
}

#[test]
fn command_that_waits_for_one_row_releases_the_others() {
    let rig = Polling::ready("poll_dlq_lock");
    rig.write(1, 2, 2);
    rig.sql("UPDATE outbox SET status = 'dead'");
    let replay = while_locked(&rig.database, "SELECT FROM outbox WHERE id = 2 FOR UPDATE", || {
        let replay = rig.walpost.begin(&["dlq", "replay", "--all", "--changed", "--yes"]).unwrap();
        wait_for_waiting(&rig, "set_config");
        without_waiting(&rig, "UPDATE outbox SET event_type = 'Corrected' WHERE id = 1");
        replay
    });
    replay.wait(LIMIT).unwrap().assert_said(0, &["2 rows pending again", "[dlq_changed_order]"]);
}

#[test]
fn replay_without_ordering_does_not_warn_about_order() {
    let mut rig = Polling::ready("poll_dlq_unordered");
    rig.set("poll", "ordering", r#""none""#);
    rig.write(1, 2, 2);
    rig.sql("UPDATE outbox SET status = 'dead'");
    let ended = rig.call(&["dlq", "replay", "--all", "--yes"]);
    ended.assert_said(0, &["2 rows pending again"]);
    assert!(!ended.output.contains("[dlq_changed_order]"), "{}", ended.output);
}

#[tokio::test]
async fn prune_locks_nothing_while_it_archives_and_keeps_a_row_that_changed() {
    let rig = Polling::ready("poll_prune_lock");
    rig.write(1, 3, 1);
    rig.sql("UPDATE outbox SET status = 'sent'");
    let (session, table) = open_table(&rig).await;
    let mut pruning = table.pruning(&session, None);
    let mut batch = pruning.delete(10, true).await.unwrap().unwrap();
    without_waiting(&rig, "ALTER TABLE outbox ADD added int; UPDATE outbox SET payload = '9' WHERE id = 2");
    assert!(batch.next().await.unwrap().unwrap().contains("\"id\":1"));
    assert_eq!(pruning.commit_and_count().await.unwrap(), 2);
    assert_eq!(rig.sql("SELECT id FROM outbox"), [["2"]]);
}
