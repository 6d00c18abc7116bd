//! `init` gives the rows of an existing table their IDs without a rewrite, and in the order of their times.

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{PgBouncer, shared_kafka, shared_postgres};

use crate::support::events::{call, stop};
use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, while_locked};

const COLUMNS: &str = "message_id uuid DEFAULT gen_random_uuid(), aggregate_type text DEFAULT 'order', \
    aggregate_id text DEFAULT 'k', event_type text, payload text, headers jsonb, \
    occurred_at timestamptz DEFAULT clock_timestamp()";

/// The partitions are created in another order than that of their bounds, and one has partitions itself.
const PARTITIONS: &str = "
CREATE TABLE newer PARTITION OF outbox FOR VALUES FROM ('2020-01-02') TO (MAXVALUE) PARTITION BY HASH (payload);
CREATE TABLE rest PARTITION OF outbox DEFAULT;
CREATE TABLE newer_1 PARTITION OF newer FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE older PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-01-02');
CREATE TABLE newer_0 PARTITION OF newer FOR VALUES WITH (MODULUS 2, REMAINDER 0)";

/// Counts the rows whose time is before that of the previous ID.
const MISPLACED: &str = "
SELECT count(*) FILTER (WHERE occurred_at < previous)
FROM (SELECT occurred_at, lag(occurred_at) OVER (ORDER BY walpost_id) AS previous FROM outbox) AS rows";

fn create_table(rig: &Polling, is_partitioned: bool) {
    if is_partitioned {
        rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}) PARTITION BY RANGE (occurred_at); {PARTITIONS}"));
    } else {
        rig.sql(&format!("CREATE TABLE outbox ({COLUMNS})"));
    }
}

/// Inserts rows whose times, over four days, have no relation to their physical order.
fn insert_shuffled(rig: &Polling, rows: u32) {
    rig.sql(&format!(
        "INSERT INTO outbox (payload, occurred_at)
         SELECT repeat(md5(n::text), 6), timestamptz '2019-12-31' + (n * 7919 % 5760) * interval '1 min'
         FROM generate_series(1, {rows}) AS n"
    ));
}

#[track_caller]
fn assert_numbered_by_time(rig: &Polling) {
    rig.sql("INSERT INTO outbox (payload) VALUES ('after init')");
    assert_eq!(rig.value(MISPLACED), "0");
    assert_eq!(rig.value("SELECT count(DISTINCT walpost_id) = count(*) FROM outbox"), "t");
    assert_eq!(rig.value("SELECT min(walpost_id) > 0 FROM outbox"), "t");
}

#[test]
fn rows_are_numbered_by_time_without_a_rewrite() {
    for is_partitioned in [false, true] {
        let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering", &[]);
        create_table(&rig, is_partitioned);
        insert_shuffled(&rig, 3000);
        rig.sql("UPDATE outbox SET event_type = 'Moved' WHERE payload > 'c'");
        let files = "SELECT array_agg(relfilenode ORDER BY oid) FROM pg_class
                     WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'";
        let before = rig.value(files);
        let size = "The table public.outbox takes … with its indexes";
        call(&rig, "init --dry-run --older-rows send").assert_said(0, &[size]);
        let ended = call(&rig, "init --older-rows send");
        ended.assert_said(0, &[size, "numbers the rows"]);
        assert!(!format!("{}{}", ended.output, ended.log).says("[poll_id_order]"), "{ended:?}");
        assert!(ended.output.find("with its indexes") < ended.output.find("numbers the rows"), "{}", ended.output);
        assert_numbered_by_time(&rig);
        assert_eq!(rig.value(files), before);
        assert!(!call(&rig, "init").output.says(size));
    }
}

#[test]
fn writers_go_on_beside_the_numbering_and_an_interrupted_one_resumes() {
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    for (is_partitioned, key) in [(false, "; ALTER TABLE outbox ADD PRIMARY KEY (message_id)"), (true, "")] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_writes", &[]);
        create_table(&rig, is_partitioned);
        insert_shuffled(&rig, 3000);
        let name = rig.database.name().to_owned();
        // The second batch waits for an advisory lock.
        rig.sql(&format!(
            "ALTER DATABASE {name} SET default_transaction_isolation = 'repeatable read';
             CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
                 AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1) WHERE to_jsonb(NEW) -> ''walpost_id'' = ''1500'';
                     RETURN NEW; END';
             CREATE TRIGGER pause BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION pause(){key}"
        ));
        rig.set("source", "url", &toml_string(&pooler.endpoint().url(&name)));
        let numbering = "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
                         AND state = 'active' AND starts_with(query, '/* walpost setup */ DO')";
        while_locked(&rig.database, "SELECT pg_advisory_xact_lock(1)", || {
            let init = rig.walpost.begin(&["init", "--older-rows", "send"]).unwrap();
            rig.wait_for_count("(to_jsonb(outbox) ->> 'walpost_id')::int > 0", 999);
            rig.sql("SET lock_timeout = '2s'; INSERT INTO outbox (payload) VALUES ('new')");
            rig.sql(
                "BEGIN ISOLATION LEVEL READ COMMITTED;
                 UPDATE outbox SET event_type = 'Moved' WHERE walpost_id = 0; END",
            );
            rig.sql(&format!("SELECT pg_cancel_backend(pid) {numbering}"));
            assert_ne!(init.wait(LIMIT).unwrap().code(), Some(0));
        });
        call(&rig, "run --drain").assert_said(4, &["[poll_not_set_up]"]);
        rig.init();
        assert_numbered_by_time(&rig);
    }
}

#[test]
fn a_plain_sequence_numbers_the_rows_and_a_pooled_one_does_not() {
    for (options, expected) in [("", "1 2 3"), ("(INCREMENT 50)", "3 2 1")] {
        let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_serial", &[]);
        rig.sql(&format!(
            "CREATE TABLE outbox (position bigint GENERATED BY DEFAULT AS IDENTITY {options} PRIMARY KEY, {COLUMNS});
             INSERT INTO outbox (payload, occurred_at)
             SELECT n, now() - n * interval '1 s' FROM generate_series(1, 3) AS n"
        ));
        rig.init();
        assert_eq!(rig.value("SELECT string_agg(payload, ' ' ORDER BY walpost_id) FROM outbox"), expected);
    }
}

#[test]
fn debeziums_layout_takes_walpost_id_whatever_its_own_id_is() {
    for id in ["uuid PRIMARY KEY DEFAULT gen_random_uuid()", "bigserial PRIMARY KEY"] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_default", &[]);
        rig.configure(|config| config.outbox_key("layout", "'debezium'"));
        rig.sql(&format!(
            "CREATE TABLE outbox (id {id}, aggregatetype text, aggregateid text, type text, payload jsonb);
             INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('order', 'k', '1')"
        ));
        rig.init();
        assert_eq!(rig.value("SELECT count(*) FROM outbox WHERE to_jsonb(outbox) ? 'walpost_id'"), "1");
        call(&rig, "run --drain").assert_success();
        rig.assert_in_order([1]);
        call(&rig, "tail --last 1 --no-follow").assert_success();
    }
}

#[test]
fn restarted_sequence_is_behind_only_if_its_next_value_is_taken() {
    let rig = Polling::ordered_by_primary_key("numbering_restart");
    rig.write(1, 10, 1);
    for (next, is_behind) in [(10, true), (11, false)] {
        rig.sql(&format!("ALTER TABLE outbox ALTER id RESTART {next}"));
        assert_eq!(call(&rig, "check").output.says("[poll_id_order]"), is_behind, "{next}");
    }
}

#[test]
fn rows_that_a_policy_hides_stop_the_numbering_with_a_hint() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_policy", &[]);
    create_table(&rig, false);
    insert_shuffled(&rig, 100);
    let name = rig.database.name().to_owned();
    rig.sql(&format!(
        "CREATE ROLE {name} LOGIN; ALTER DATABASE {name} OWNER TO {name}; ALTER TABLE outbox OWNER TO {name};
         ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
         CREATE POLICY some_rows ON outbox USING (payload > '8')"
    ));
    let url = rig.database.endpoint().url_for(&name, None, &name);
    rig.set("source", "url", &toml_string(&url));
    call(&rig, "init --older-rows send").assert_said(4, &["row-level security"]);
    assert_eq!(
        rig.value("SELECT count(*) FROM pg_attribute WHERE attrelid = 'outbox'::regclass AND attname = 'walpost_id'"),
        "0"
    );
}

#[test]
#[ignore = "slow: loads 100 MB"]
fn large_table_gets_the_advice_to_prune_first() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_large", &[]);
    create_table(&rig, false);
    // Adding that column rewrites the table.
    rig.sql("ALTER TABLE outbox ALTER payload SET STORAGE EXTERNAL, DROP message_id");
    for (rows, has_advice) in [(1, false), (100, true)] {
        rig.sql(&format!("INSERT INTO outbox (payload) SELECT repeat('x', 1000000) FROM generate_series(1, {rows})"));
        assert_eq!(call(&rig, "init --dry-run --older-rows send").output.says("remove its published rows"), has_advice);
    }
}

#[test]
#[ignore = "slow: waits for a relay's checks"]
fn relay_in_wal_mode_goes_on_beside_the_numbering() {
    for is_partitioned in [false, true] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_beside", &[]);
        create_table(&rig, is_partitioned);
        rig.configure(|config| {
            config.set("source", "mode", r#""wal""#).router(&[
                ("table.field.event.id", "message_id"),
                ("table.field.event.key", "aggregate_id"),
                ("route.by.field", "aggregate_type"),
            ])
        });
        rig.init();
        let relay = rig.start_streaming();
        rig.write(1, 10, 2);
        rig.set("source", "mode", r#""poll""#);
        call(&rig, "init --older-rows send").assert_said(0, &["numbers the rows", "Next: follow the steps"]);
        rig.set("source", "mode", r#""wal""#);
        rig.write(11, 20, 2);
        call(&rig, "wait").assert_success();
        stop(relay);
        assert_eq!(rig.assert_in_order(1..=20), 0);
        let checked = call(&rig, "check");
        assert!(!checked.output.says("[outbox_rows_maybe_skipped]"), "{}", checked.output);
    }
}
