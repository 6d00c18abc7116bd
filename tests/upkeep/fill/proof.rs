//! A fill selects rows by their transaction IDs, keeps their order, and works beside tenants, backfills and migrations.

use walpost_testkit::relay::{Ended, Says};
use walpost_testkit::servers::{PostgresEndpoint, shared_kafka, shared_postgres};

use crate::support::lost_slot::tracking;
use crate::support::rig::{LIMIT, Rig, eventually};

pub(super) const SERIAL: &str = "id bigserial PRIMARY KEY";
pub(super) const UUID: &str = "id uuid DEFAULT gen_random_uuid() PRIMARY KEY";
const COLUMNS: &str = "aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', payload text, \
                       created_at timestamptz DEFAULT now()";
const BY_COLUMN: &[&str] = &["--by", "created_at", "--margin", "0s"];

/// Sets up a relay that prints its records, and has published one row and then lost its slot.
pub(super) fn without_slot(postgres: &PostgresEndpoint, label: &str, id: &str) -> Rig {
    let mut rig = Rig::empty_on(postgres, shared_kafka(), label);
    rig.sql(&format!("CREATE TABLE outbox ({id}, {COLUMNS})"));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    publish_one_row_and_lose_the_slot(&rig, "outbox");
    rig
}

fn publish_one_row_and_lose_the_slot(rig: &Rig, table: &str) {
    rig.init();
    rig.sql(&format!("INSERT INTO {table} (aggregateid, payload) VALUES ('earlier', 'earlier')"));
    run_until_now(rig);
    rig.drop_slot();
}

fn run_until_now(rig: &Rig) -> Vec<String> {
    payloads(&rig.run_until_now())
}

fn fill(rig: &Rig, options: &[&str]) -> Ended {
    rig.call(&[&["repair", "--fill", "--rows-are-kept", "--yes"], options].concat())
}

#[track_caller]
pub(super) fn payloads(ended: &Ended) -> Vec<String> {
    ended.assert_success();
    let records = ended.records().unwrap();
    records.iter().map(|record| record.value_text()).filter(|payload| payload != "earlier").collect()
}

/// Runs `work` while a transaction that has run `first` is open. The transaction then runs `second`, and commits.
pub(super) fn during_transaction<T>(rig: &Rig, first: &str, second: &str, work: impl FnOnce() -> T) -> T {
    const SLEEPER: &str = "FROM pg_stat_activity \
        WHERE datname = current_database() AND application_name = 'psql' AND wait_event = 'PgSleep'";
    struct Wake<'a>(&'a Rig);
    impl Drop for Wake<'_> {
        fn drop(&mut self) {
            let _ = self.0.database.psql(&format!("SELECT pg_cancel_backend(pid) {SLEEPER}"));
        }
    }
    let sleep = "DO $$ BEGIN PERFORM pg_sleep(600); EXCEPTION WHEN query_canceled THEN END $$";
    std::thread::scope(|scope| {
        scope.spawn(|| rig.sql(&format!("BEGIN; {first}; {sleep}; {second}; COMMIT")));
        let _wake = Wake(rig);
        eventually("the transaction", || rig.value(&format!("SELECT count(*) {SLEEPER}")) == "1");
        work()
    })
}

#[test]
fn publishes_the_row_of_a_transaction_that_outlasted_the_margin() {
    let mut rig = Rig::empty("fill_long");
    rig.sql(&format!("CREATE TABLE outbox ({UUID}, {COLUMNS})"));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    rig.init();
    during_transaction(&rig, "SAVEPOINT s; INSERT INTO outbox (payload) VALUES ('long')", "RELEASE s", || {
        rig.sql("INSERT INTO outbox (aggregateid, payload) VALUES ('earlier', 'earlier')");
        run_until_now(&rig);
        rig.drop_slot();
    });
    assert_eq!(payloads(&fill(&rig, BY_COLUMN)), ["long"]);
}

#[test]
fn asks_for_a_start_time_if_nothing_proves_the_older_rows() {
    let rig = without_slot(shared_postgres(), "fill_unproven", SERIAL);
    rig.sql("DROP TABLE walpost.horizon; INSERT INTO outbox (payload, created_at) VALUES ('long', now() - interval '1 hour')");
    fill(&rig, BY_COLUMN).assert_said(4, &["[fill_rows_left_out]", "--since TIME"]);
    assert_eq!(payloads(&fill(&rig, &["--by", "created_at", "--since", "2h"])), ["long"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn keeps_the_order_of_transactions_that_took_turns_or_warns() {
    let tracking = tracking().start().unwrap();
    for (postgres, id, is_known) in
        [(shared_postgres(), SERIAL, true), (tracking.endpoint(), UUID, true), (shared_postgres(), UUID, false)]
    {
        let rig = without_slot(postgres, "fill_turns", id);
        during_transaction(&rig, "SELECT", "INSERT INTO outbox (payload) VALUES ('second')", || {
            rig.sql("INSERT INTO outbox (payload) VALUES ('first')");
        });
        let inserts = "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'outbox'";
        eventually("the statistics", || rig.value(inserts) == "3");
        let filled = fill(&rig, BY_COLUMN);
        assert_eq!(filled.log.says("[fill_order_unproven] … 1 key"), !is_known, "{id}: {}", filled.log);
        assert_eq!(payloads(&filled) == ["first", "second"], is_known, "{id}");
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn keeps_the_order_within_a_statement_or_warns() {
    let postgres = tracking().start().unwrap();
    for id in [SERIAL, UUID] {
        let rig = without_slot(postgres.endpoint(), "fill_statement", id);
        // The last row finds room on an earlier page.
        rig.sql(
            "ALTER TABLE outbox ALTER payload SET STORAGE PLAIN;
             INSERT INTO outbox (payload) VALUES (repeat('a', 5000)), (repeat('b', 7900)), (repeat('c', 2000))",
        );
        let filled = fill(&rig, &[]);
        let order: String = payloads(&filled).iter().filter_map(|payload| payload.chars().next()).collect();
        assert_eq!((order == "abc", filled.log.says("[fill_order_unproven]")), (id == SERIAL, id == UUID), "{order}");
    }
}

#[test]
fn reads_a_local_time_column_in_its_zone() {
    let mut rig = without_slot(shared_postgres(), "fill_zone", SERIAL);
    rig.configure(|config| config.outbox_key("time_zone", r#""Asia/Kolkata""#));
    rig.sql("ALTER TABLE outbox ADD local timestamp DEFAULT '2030-01-01 05:30'");
    rig.call(&["repair", "--fill", "--rows-are-kept", "--by", "local"]).assert_said(0, &["from 2030-01-01T00:00:00"]);
}

pub(super) fn tenants(label: &str, count: u32) -> Rig {
    let mut rig = Rig::empty(label);
    create_tenants(&rig, count);
    rig.configure(|config| config.stdout().outbox("tenants", &[]).outbox_key("table_pattern", r#""tenant_*.outbox""#));
    publish_one_row_and_lose_the_slot(&rig, "tenant_0.outbox");
    rig
}

pub(super) fn create_tenants(rig: &Rig, count: u32) {
    let tenant = |n| format!("CREATE SCHEMA tenant_{n}; CREATE TABLE tenant_{n}.outbox ({SERIAL}, {COLUMNS});");
    rig.sql(&(0..count).map(tenant).collect::<String>());
}

#[test]
fn fills_more_tenants_than_the_role_has_connections() {
    let mut rig = tenants("fill_tenants", 20);
    let insert = |n| format!("INSERT INTO tenant_{n}.outbox (payload) VALUES ('{n}');");
    for n in (0..20).rev() {
        rig.sql(&insert(n));
    }
    let role = rig.database.name().to_owned();
    rig.sql(&format!(
        "CREATE ROLE {role} LOGIN REPLICATION CONNECTION LIMIT 10 IN ROLE pg_read_all_data, pg_write_all_data"
    ));
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &shared_postgres().url_for(&role, None, &role));
    assert_eq!(payloads(&fill(&rig, BY_COLUMN)), (0..20).rev().map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn publishes_a_tenant_that_is_created_while_the_fill_waits() {
    let rig = tenants("fill_new_tenant", 1);
    let sign_up = "CREATE SCHEMA tenant_new; CREATE TABLE tenant_new.outbox (LIKE tenant_0.outbox INCLUDING ALL)";
    let filling = during_transaction(&rig, sign_up, "INSERT INTO tenant_new.outbox (payload) VALUES ('new')", || {
        let filling =
            rig.walpost.begin(&[&["repair", "--fill", "--rows-are-kept", "--yes"], BY_COLUMN].concat()).unwrap();
        filling.wait_for_log("[waiting_for_lock]", LIMIT).unwrap();
        filling
    });
    assert_eq!(payloads(&filling.wait(LIMIT).unwrap()), ["new"]);
}

#[test]
fn interrupted_wait_leaves_no_slot() {
    let rig = without_slot(shared_postgres(), "fill_interrupted", SERIAL);
    during_transaction(&rig, "INSERT INTO outbox DEFAULT VALUES", "SELECT", || {
        let filling =
            rig.walpost.begin(&[&["repair", "--fill", "--rows-are-kept", "--yes"], BY_COLUMN].concat()).unwrap();
        eventually("the unfinished slot", || rig.walsender().is_some());
        filling.stop(LIMIT).unwrap().assert_said(9, &["[fill_interrupted]"]);
        eventually("the slot to disappear", || rig.sql("SELECT 1 FROM pg_replication_slots").is_empty());
    });
}

#[test]
fn leaves_a_table_to_its_unfinished_backfill() {
    let mut rig = Rig::empty("fill_backfill");
    rig.sql(&format!("CREATE TABLE outbox ({SERIAL}, {COLUMNS}); CREATE TABLE other (LIKE outbox INCLUDING ALL)"));
    rig.sql("INSERT INTO outbox (payload, created_at) VALUES ('old', '2020-01-01')");
    let backfill = |rig: &mut Rig, section| rig.configure(|config| config.outbox_key("backfill", section));
    rig.configure(|config| config.stdout().outbox("public.other", &[]).outbox("public.outbox", &[]));
    backfill(&mut rig, r#"{ order_by = "id", where = "payload = 'old'" }"#);
    rig.init();
    rig.drop_slot();
    rig.sql("INSERT INTO outbox (payload) VALUES ('gap'); INSERT INTO other (payload) VALUES ('other')");
    let options = ["--by", "created_at", "--since", "1h"];
    fill(&rig, &options).assert_said(4, &["[fill_backfill_unfinished] … excludes 1 row"]);
    backfill(&mut rig, r#"{ order_by = "id" }"#);
    assert_eq!(payloads(&fill(&rig, &options)), ["other"]);
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_said(4, &["[prune_unproven]"]);
    assert_eq!(run_until_now(&rig), ["old", "gap"]);
}

#[test]
fn notices_a_partition_that_was_truncated_or_dropped_in_the_gap() {
    for removal in ["TRUNCATE gap", "DROP TABLE gap"] {
        let mut rig = Rig::empty("fill_truncated");
        rig.sql(&format!(
            "CREATE TABLE outbox (id serial, {COLUMNS}) PARTITION BY LIST (aggregateid);
             CREATE TABLE gap PARTITION OF outbox FOR VALUES IN ('k'); CREATE TABLE rest PARTITION OF outbox DEFAULT"
        ));
        rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
        publish_one_row_and_lose_the_slot(&rig, "outbox");
        rig.sql(&format!("INSERT INTO outbox DEFAULT VALUES; {removal}"));
        let preview = rig.call(&[&["repair", "--fill"], BY_COLUMN].concat());
        preview.assert_said(4, &["[fill_rows_maybe_deleted] … truncated"]);
    }
}

#[test]
fn a_key_ends_with_its_newest_event_although_an_old_row_was_updated() {
    let mut rig = Rig::empty("fill_updated_old");
    rig.sql(&format!(
        "CREATE TABLE outbox ({SERIAL}, {COLUMNS});
         INSERT INTO outbox (aggregateid, payload, created_at) VALUES
             ('k', 'first', now() - interval '9 days'), ('k', 'second', now() - interval '8 days'),
             ('k', 'third', now() - interval '7 days'), ('other', 'other', now() - interval '7 days')"
    ));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    publish_one_row_and_lose_the_slot(&rig, "outbox");
    rig.sql("UPDATE outbox SET payload = 'changed' WHERE payload = 'second'");
    let ended = fill(&rig, BY_COLUMN);
    ended.assert_said(0, &["[fill_older_rows]"]);
    assert_eq!(payloads(&ended), ["changed", "third"]);
}

#[test]
fn a_fill_without_a_margin_sends_no_settled_row() {
    let server = tracking().start().unwrap();
    let rig = without_slot(server.endpoint(), "fill_exact", UUID);
    rig.sql("INSERT INTO outbox (payload) VALUES ('missed')");
    let filled = fill(&rig, &["--margin", "0s"]);
    assert_eq!(payloads(&filled), ["missed"]);
    assert_eq!(filled.records().unwrap().len(), 1);
}
