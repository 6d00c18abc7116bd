//! Schemas are renamed under a relay. PostgreSQL 14 and 15 do not report that in the stream, and later versions do.

use walpost_testkit::consumer::Received;
use walpost_testkit::relay::{Relay, Says};
use walpost_testkit::servers::{Postgres, shared_kafka, wait_until};

use crate::support::rig::{LIMIT, Rig, eventually};

const COLUMNS: &str = "(id text, aggregateid text, payload text)";

/// Configures a pattern whose topics have the names of their schemas.
fn with_tenants(mut rig: Rig) -> Rig {
    let route = rig.topic("${schema}");
    rig.configure(|config| {
        let config = config.outbox("", &[("route.topic.replacement", &route)]);
        config.outbox_key("table_pattern", r#""tenant_*.outbox""#).stdout()
    });
    rig
}

fn tenants_rig(label: &str, schemas: &[&str]) -> Rig {
    let rig = with_tenants(Rig::empty(label));
    create(&rig, schemas);
    rig.init();
    rig
}

/// Configures the outbox of each of these schemas, with a topic of the schema's name. Also creates `staging.outbox`.
fn plain_rig(label: &str, schemas: &[&str]) -> Rig {
    let mut rig = Rig::empty(label);
    create(&rig, &[schemas, &["staging"]].concat());
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    for schema in schemas {
        let topic = rig.topic(schema);
        rig.configure(|config| {
            config.outbox(&format!("{schema}.outbox"), &[("route.topic.replacement", &topic)]).stdout()
        });
    }
    rig.init();
    rig
}

fn create(rig: &Rig, schemas: &[&str]) {
    for schema in schemas {
        rig.sql(&format!("CREATE SCHEMA {schema}; CREATE TABLE {schema}.outbox {COLUMNS}"));
    }
}

fn insert(schema: &str, id: &str) -> String {
    format!("INSERT INTO {schema}.outbox VALUES ('{id}', 'key', 'x');")
}

fn rename(from: &str, to: &str) -> String {
    format!("ALTER SCHEMA {from} RENAME TO {to};")
}

fn swap(one: &str, other: &str) -> String {
    format!("BEGIN; {} {} {} COMMIT;", rename(one, "spare"), rename(other, one), rename("spare", other))
}

/// Runs each statement in its own transaction.
fn run(rig: &Rig, statements: &[String]) {
    for statement in statements {
        rig.sql(statement);
    }
}

/// Returns each record as `id@schema`, where the schema is the end of its topic.
fn routes(records: &[Received]) -> Vec<String> {
    let route = |record: &Received| format!("{}@{}", record.id().unwrap(), record.topic.rsplit('.').next().unwrap());
    records.iter().map(route).collect()
}

#[track_caller]
fn assert_published(relay: &Relay, expected: &[&str]) {
    assert_eq!(routes(&relay.wait_for_output(expected.len(), LIMIT).unwrap()), expected);
}

fn reports_renames(rig: &Rig) -> bool {
    rig.value("SELECT current_setting('server_version_num')::int >= 160000") == "t"
}

#[test]
fn running_relay_follows_renames_into_and_within_a_pattern() {
    let rig = tenants_rig("rename_live", &["tenant_a", "staging"]);
    let relay = rig.start_streaming();
    run(&rig, &[insert("staging", "seed"), insert("tenant_a", "1")]);
    assert_published(&relay, &["1@tenant_a"]);
    run(&rig, &[rename("staging", "tenant_b"), insert("tenant_b", "2")]);
    rig.sql(&format!("BEGIN; {} {} COMMIT", rename("tenant_a", "tenant_c"), insert("tenant_c", "3")));
    assert_published(&relay, &["1@tenant_a", "2@tenant_b", "3@tenant_c"]);
    relay.wait_for_log("[rows_before_rename] … tenant_b.outbox", LIMIT).unwrap();
    run(&rig, &[swap("tenant_b", "tenant_c"), insert("tenant_b", "4"), insert("tenant_c", "5")]);
    assert_published(&relay, &["1@tenant_a", "2@tenant_b", "3@tenant_c", "4@tenant_b", "5@tenant_c"]);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn rows_survive_renames_and_drops_while_the_relay_is_stopped() {
    let rig = tenants_rig("rename_stopped", &["tenant_a", "tenant_left", "tenant_gone", "staging", "passing", "back"]);
    run(&rig, &[insert("tenant_a", "1"), rename("tenant_a", "tenant_b"), insert("tenant_b", "2")]);
    run(&rig, &[insert("staging", "3"), rename("staging", "tenant_c"), insert("tenant_c", "4")]);
    run(&rig, &[insert("tenant_left", "5"), rename("tenant_left", "archive")]);
    run(&rig, &[insert("tenant_gone", "6"), "DROP SCHEMA tenant_gone CASCADE".to_owned()]);
    run(&rig, &[insert("passing", "seed"), rename("passing", "tenant_d"), rename("tenant_d", "passed")]);
    run(&rig, &[insert("back", "seed"), rename("back", "tenant_e"), rename("tenant_e", "back")]);
    let ended = rig.catch_up();
    let first = if reports_renames(&rig) { "1@tenant_a" } else { "1@tenant_b" };
    let expected = [first, "2@tenant_b", "3@tenant_c", "4@tenant_c", "5@tenant_left", "6@tenant_gone"];
    assert_eq!(routes(&ended.records().unwrap()), expected);
    for warning in [
        "[outbox_renamed] … archive.outbox",
        "[skipped_table_renamed] … passing.outbox",
        "[skipped_table_renamed] … back.outbox",
    ] {
        assert_eq!(ended.log.says(warning), !reports_renames(&rig), "{warning}: {}", ended.log);
    }
}

#[test]
fn partitions_follow_the_schema_of_their_root() {
    let rig = tenants_rig("rename_partitions", &["tenant_a"]);
    rig.sql(&format!(
        "CREATE SCHEMA staging; CREATE TABLE staging.outbox {COLUMNS} PARTITION BY LIST (id); \
         CREATE TABLE staging.used PARTITION OF staging.outbox FOR VALUES IN ('seed', '2', '4'); \
         CREATE TABLE public.unused PARTITION OF staging.outbox DEFAULT"
    ));
    let relay = rig.start_streaming();
    run(&rig, &[insert("staging", "seed"), insert("tenant_a", "1")]);
    assert_published(&relay, &["1@tenant_a"]);
    rig.sql(&rename("staging", "tenant_b"));
    run(&rig, &["2", "3", "4"].map(|id| insert("tenant_b", id)));
    assert_published(&relay, &["1@tenant_a", "2@tenant_b", "3@tenant_b", "4@tenant_b"]);
}

#[test]
fn table_that_takes_over_an_outbox_name_is_published() {
    let rig = plain_rig("rename_takeover", &["app"]);
    let relay = rig.start_streaming();
    run(&rig, &[insert("staging", "seed"), insert("app", "1")]);
    assert_published(&relay, &["1@app"]);
    run(&rig, &[swap("app", "staging"), insert("app", "2")]);
    assert_published(&relay, &["1@app", "2@app"]);
}

#[test]
fn outboxes_whose_schemas_swap_names_swap_their_routers() {
    let rig = plain_rig("rename_swap", &["blue", "green"]);
    let relay = rig.start_streaming();
    run(&rig, &[insert("blue", "1"), insert("green", "2")]);
    assert_published(&relay, &["1@blue", "2@green"]);
    run(&rig, &[swap("blue", "green"), insert("blue", "3"), insert("green", "4")]);
    let records = relay.wait_for_output(4, LIMIT).unwrap();
    assert_eq!(routes(&records[2..]), ["3@blue", "4@green"]);
}

#[test]
fn renamed_tenant_is_published_exactly_once() {
    let mut rig = with_tenants(Rig::empty("rename_once"));
    rig.configure(|config| config.kafka(shared_kafka().bootstrap()));
    rig.keep_all_in_kafka();
    create(&rig, &["tenant_a", "staging"]);
    shared_kafka().create_topics(&[(&rig.topic("tenant_a"), 1), (&rig.topic("tenant_b"), 1)]).unwrap();
    rig.init();
    let relay = rig.start_streaming();
    let mut consumer = rig.consumer();
    run(&rig, &[insert("staging", "seed"), insert("tenant_a", "1")]);
    consumer.read_count(1, LIMIT).unwrap();
    let rows = [insert("tenant_a", "2"), rename("staging", "tenant_b"), insert("tenant_b", "3")];
    rig.sql(&format!("BEGIN; {} COMMIT", rows.concat()));
    consumer.read_count(3, LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    rig.catch_up();
    let mut published = routes(consumer.read_to_end(LIMIT).unwrap());
    published.sort();
    assert_eq!(published, ["1@tenant_a", "2@tenant_a", "3@tenant_b"]);
}

/// Renames a tenant with a parked key, first under a running relay and then under a stopped one.
fn assert_key_stays_parked(mut rig: Rig) {
    rig.configure(|config| config.kafka(shared_kafka().bootstrap()).outbox_key("headers_column", r#""headers""#));
    create(&rig, &["tenant_a", "tenant_other"]);
    rig.sql("ALTER TABLE tenant_a.outbox ADD headers text; ALTER TABLE tenant_other.outbox ADD headers text");
    for schema in ["tenant_a", "tenant_b", "tenant_c", "tenant_other"] {
        shared_kafka().create_topics(&[(&rig.topic(schema), 1)]).unwrap();
    }
    rig.init();
    let mut consumer = rig.consumer();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO tenant_a.outbox VALUES ('bad', 'key', 'x', 'no JSON')");
    relay.wait_for_log("[row_dead_lettered]", LIMIT).unwrap();
    run(&rig, &[rename("tenant_a", "tenant_b"), insert("tenant_b", "1"), insert("tenant_other", "2")]);
    consumer.read_count(1, LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    run(&rig, &[rename("tenant_b", "tenant_c"), insert("tenant_c", "3")]);
    rig.catch_up();
    assert_eq!(routes(consumer.read_to_end(LIMIT).unwrap()), ["2@tenant_other"]);

    rig.call(&["dlq", "drop", "--cause", "row", "--yes"]).assert_success();
    let relay = rig.start_streaming();
    let mut published = routes(consumer.read_count(3, LIMIT).unwrap());
    published.sort();
    assert_eq!(published, ["1@tenant_b", "2@tenant_other", "3@tenant_c"]);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn key_of_a_renamed_tenant_stays_parked() {
    assert_key_stays_parked(with_tenants(Rig::empty("rename_parked")));
}

#[test]
fn key_of_a_renamed_tenant_stays_parked_in_a_dlq_topic() {
    let mut rig = with_tenants(Rig::empty("rename_parked_topic"));
    rig.keep_all_in_kafka();
    assert_key_stays_parked(rig);
}

/// While a commit waits for a synchronous standby, the server has sent it, and the catalog still shows the old name.
#[test]
fn rename_that_is_not_yet_visible_loses_no_row() {
    let server = Postgres::builder().setting("synchronous_standby_names", "absent");
    let server = server.setting("synchronous_commit", "local").start().unwrap();
    let mut rig = with_tenants(Rig::empty_on(server.endpoint(), shared_kafka(), "rename_invisible"));
    // A checkpoint in the database would wait for the standby too.
    rig.configure(|config| config.set("checkpoint", "store", r#""slot""#));
    create(&rig, &["tenant_a", "staging"]);
    rig.init();
    let relay = rig.start_streaming();
    run(&rig, &[insert("staging", "seed"), insert("tenant_a", "1")]);
    assert_published(&relay, &["1@tenant_a"]);
    let work = [rename("staging", "tenant_b"), insert("tenant_b", "2")].concat();
    let waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    std::thread::scope(|scope| {
        scope.spawn(|| rig.database.psql(&format!("BEGIN; SET LOCAL synchronous_commit = on; {work} COMMIT")));
        eventually("the commit to wait", || rig.value(&format!("SELECT count(*) {waiting}")) == "1");
        rig.wait_until_sent();
        let sent_at = rig.value("SELECT now()");
        let lookups = format!(
            "SELECT count(*) FROM pg_stat_activity \
             WHERE query_start > '{sent_at}' AND query LIKE '%pg_snapshot_xip%' AND pid <> pg_backend_pid()"
        );
        let looked_up = wait_until("a lookup", LIMIT, || reports_renames(&rig) || rig.value(&lookups) == "1");
        // Release the commit even after a timeout, because the scope waits for it.
        rig.sql(&format!("SELECT pg_cancel_backend(pid) {waiting}"));
        looked_up.unwrap();
    });
    assert_published(&relay, &["1@tenant_a", "2@tenant_b"]);
}
