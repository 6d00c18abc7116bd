//! A commit's work in the order trigger is linear in its own rows, whatever else the table has.

use walpost_testkit::servers::{shared_kafka, shared_postgres};
use walpost_testkit::workload::connection::{block_on, connect};

use crate::support::events::call;
use crate::support::polling::Polling;

const SIZES: [i64; 3] = [1, 1_000, 100_000];

/// Writing one row again reads its page, and descends each of about six indexes.
const PAGES_FOR_EACH_ROW: i64 = 30;

/// The search for a row's key covers up to 200 IDs.
const PAGES_FOR_A_SEARCH: i64 = 20;

/// These counters cover the current transaction.
const PAGES: &str = "SELECT sum(pg_stat_get_xact_blocks_fetched(oid))::int8 FROM pg_class
                     WHERE relnamespace = 'public'::regnamespace";

const LOCKS: &str = "SELECT count(DISTINCT relation) FROM pg_locks WHERE pid = pg_backend_pid() AND relation >= 16384";

/// A row's `xmin` is the subtransaction that has last written it.
const WRITERS: &str = "SELECT count(DISTINCT xmin::text) FROM outbox WHERE event_type = 'own'";

/// With wrong statistics, the planner could read this whole index for a range of IDs.
fn misleading_index(id: &str) -> String {
    format!("CREATE INDEX ON outbox (aggregate_id, {id})")
}

fn insert(kind: &str, rows: i64) -> String {
    format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
         SELECT 'order', n % 50, '{kind}', to_jsonb(n) FROM generate_series(1, {rows}) AS n"
    )
}

/// Makes the statistics say that the table has pages but no rows, and then adds 20,000 sent ones.
fn make_statistics_stale(rig: &Polling) {
    rig.sql(
        "UPDATE pg_class SET reloptions = '{autovacuum_enabled=false}' WHERE relname ~ '^outbox' AND relkind = 'r'",
    );
    rig.sql(&format!("{}; SET walpost.delete_unsent = on; DELETE FROM outbox", insert("gone", 60)));
    rig.sql("ANALYZE outbox");
    rig.sql(&format!("{}; UPDATE outbox SET status = 'sent'", insert("old", 20_000)));
}

#[derive(Debug)]
struct Cost {
    pages: i64,
    locks: i64,
    subtransactions: i64,
}

/// Inserts rows, lets `others` run in another session, and measures the trigger. Asserts that the rows then follow all
/// others, in their own order.
fn measure(rig: &Polling, id: &str, settings: &str, rows: i64, others: &str) -> Cost {
    block_on(async {
        let writer = connect(&rig.database.url()).await.unwrap();
        let other = connect(&rig.database.url()).await.unwrap();
        let count = async |query: &str| writer.query_one(query, &[]).await.unwrap().get::<_, i64>(0);
        writer.batch_execute(&format!("BEGIN; {settings}; {}", insert("own", rows))).await.unwrap();
        other.batch_execute(others).await.unwrap();
        let locks = count(LOCKS).await;
        let pages = count(PAGES).await;
        writer.batch_execute("SET CONSTRAINTS ALL IMMEDIATE").await.unwrap();
        let pages = count(PAGES).await - pages;
        let locks = count(LOCKS).await - locks;
        let cost = Cost { pages, locks, subtransactions: count(WRITERS).await };

        let in_order = format!(
            "SELECT count(*) FROM outbox, pg_sequence_last_value(pg_get_serial_sequence('outbox', '{id}')) AS last
             WHERE event_type = 'own' AND {id} = last - {rows} + payload::int8"
        );
        assert_eq!(count(&in_order).await, rows, "{settings}: {cost:?}");
        writer.batch_execute("ROLLBACK").await.unwrap();
        cost
    })
}

#[track_caller]
fn assert_bounded(cost: &Cost, rows: i64) {
    assert!(cost.pages <= PAGES_FOR_A_SEARCH + PAGES_FOR_EACH_ROW * rows, "{rows} rows: {cost:?}");
    // The indexes of one table or partition.
    assert!(cost.locks <= 8, "{rows} rows: {cost:?}");
    assert_eq!(cost.subtransactions, 1, "{rows} rows: {cost:?}");
}

fn assert_linear(rig: &Polling, id: &str) {
    rig.sql(&misleading_index(id));
    make_statistics_stale(rig);
    let rival = insert("rival", 1);
    for rows in SIZES {
        assert_bounded(&measure(rig, id, "", rows, &rival), rows);
    }
    for settings in [
        "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "SET LOCAL enable_nestloop = off; SET LOCAL enable_tidscan = off; SET LOCAL plan_cache_mode = force_custom_plan",
    ] {
        assert_bounded(&measure(rig, id, settings, 1_000, &rival), 1_000);
    }
    let open_bulk_insert = format!("BEGIN; {}", insert("rival", 20_000));
    assert_bounded(&measure(rig, id, "", 1, &open_bulk_insert), 1);
}

#[test]
fn on_a_new_table_with_stale_statistics() {
    assert_linear(&Polling::ready("commit_cost"), "walpost_id");
}

#[test]
fn on_a_table_whose_id_is_its_primary_key() {
    assert_linear(&Polling::ordered_by_primary_key("commit_cost_key"), "id");
}

#[test]
fn without_the_index_on_the_id() {
    let rig = Polling::ready("commit_cost_index");
    make_statistics_stale(&rig);
    rig.sql("DROP INDEX outbox_walpost_id");
    assert_bounded(&measure(&rig, "walpost_id", "", 1, &insert("rival", 1)), 1);
}

#[test]
fn beside_365_partitions() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "commit_cost_partitions", &[]);
    let partition =
        |day: i32| format!("CREATE TABLE outbox_{day} PARTITION OF outbox FOR VALUES FROM ({day}) TO ({});", day + 1);
    rig.sql(&format!(
        "CREATE TABLE outbox (message_id uuid, aggregate_type text, aggregate_id text, event_type text, payload jsonb,
             headers jsonb, occurred_at timestamptz DEFAULT now(), day int DEFAULT 0) PARTITION BY RANGE (day);
         {}",
        partition(0)
    ));
    call(&rig, "init").assert_success();
    rig.sql(&String::from_iter((1..365).map(partition)));
    assert_linear(&rig, "walpost_id");
}
