//! `init` gives the rows of an existing table their IDs in one rewrite, and in the order of their times.

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{Postgres, shared_kafka, shared_postgres};

use crate::support::events::{call, stop};
use crate::support::polling::Polling;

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
FROM (SELECT occurred_at, lag(occurred_at) OVER (ORDER BY id) AS previous FROM outbox) AS rows";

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
    assert_eq!(rig.value("SELECT count(DISTINCT id) = count(*) FROM outbox"), "t");
    let scratch = "SELECT count(*) FROM pg_class WHERE relname ~ '_walpost_(early|late)'";
    assert_eq!(rig.value(scratch), "0");
}

#[test]
fn rows_are_numbered_by_time_and_the_size_is_printed_first() {
    for is_partitioned in [false, true] {
        let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering", &[]);
        create_table(&rig, is_partitioned);
        insert_shuffled(&rig, 3000);
        rig.sql("DELETE FROM outbox WHERE payload < '2'; UPDATE outbox SET event_type = 'Moved' WHERE payload > 'c'");
        let size = "The table public.outbox takes … with its indexes";
        call(&rig, "init --dry-run").assert_said(0, &[size]);
        let ended = call(&rig, "init");
        ended.assert_said(0, &[size, "numbers the rows"]);
        assert!(!format!("{}{}", ended.output, ended.log).says("[poll_id_order]"), "{ended:?}");
        assert!(ended.output.find("with its indexes") < ended.output.find("numbers the rows"), "{}", ended.output);
        assert_numbered_by_time(&rig);
        assert!(!call(&rig, "init").output.says(size));
    }
}

#[test]
fn writes_between_the_sort_and_the_lock_are_not_blocked_and_get_their_place() {
    const WRITES: &str = "SET lock_timeout = '2s';
        INSERT INTO outbox (payload) VALUES ('new');
        INSERT INTO outbox (payload, occurred_at) VALUES ('backdated', '2020-01-02 12:00:30');
        UPDATE outbox SET event_type = 'Moved' WHERE payload > 'e' AND occurred_at > '2020-01-03';
        DELETE FROM outbox WHERE payload < '1'";
    for is_partitioned in [false, true] {
        let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_writes", &[]);
        create_table(&rig, is_partitioned);
        insert_shuffled(&rig, 3000);
        let file = rig.walpost.folder().join("writes.sql");
        std::fs::write(&file, WRITES).unwrap();
        let script = call(&rig, "init --dry-run").output;
        let (sort, rest) = script.split_once("END $$;\n").unwrap();
        assert!(sort.contains("CREATE UNLOGGED TABLE") && !sort.contains("ACCESS EXCLUSIVE"), "{sort}");
        let other_session = format!("\\! psql --no-psqlrc --quiet --file={} {}", file.display(), rig.database.url());
        rig.sql(&format!("{sort}END $$;\n{other_session}\n{rest}"));
        assert_eq!(rig.value("SELECT count(*) FROM outbox WHERE payload IN ('new', 'backdated')"), "2");
        assert_numbered_by_time(&rig);
    }
}

#[test]
fn restarted_sequence_is_behind_only_if_its_next_value_is_taken() {
    let rig = Polling::ready("numbering_restart");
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
    call(&rig, "init").assert_said(4, &["row-level security"]);
    assert_eq!(
        rig.value("SELECT count(*) FROM pg_attribute WHERE attrelid = 'outbox'::regclass AND attname = 'id'"),
        "0"
    );
}

#[test]
#[ignore = "slow: starts its own server"]
fn numbering_writes_no_more_wal_than_a_rewrite() {
    let postgres = Postgres::builder().setting("autovacuum", "off").start().unwrap();
    let rig = Polling::empty_on(postgres.endpoint(), shared_kafka(), "numbering_wal", &[]);
    create_table(&rig, false);
    insert_shuffled(&rig, 50_000);
    rig.sql("ALTER TABLE outbox ADD PRIMARY KEY (message_id), ADD status text DEFAULT 'sent'");
    rig.sql("CREATE TABLE twin (LIKE outbox INCLUDING ALL); INSERT INTO twin TABLE outbox");
    let wal_of = |work: &dyn Fn()| {
        let before = rig.value("SELECT pg_current_wal_insert_lsn()");
        work();
        rig.value(&format!("SELECT pg_current_wal_insert_lsn() - '{before}'")).parse::<f64>().unwrap()
    };
    let rewrite = wal_of(&|| drop(rig.sql("ALTER TABLE twin ADD id bigint GENERATED ALWAYS AS IDENTITY UNIQUE")));
    let numbering = wal_of(&|| rig.init());
    assert!(numbering < 1.2 * rewrite, "{numbering} and {rewrite} bytes");
    assert_numbered_by_time(&rig);
}

#[test]
#[ignore = "slow: loads 100 MB"]
fn large_table_gets_the_advice_to_prune_first() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "numbering_large", &[]);
    create_table(&rig, false);
    rig.sql("ALTER TABLE outbox ALTER payload SET STORAGE EXTERNAL");
    for (rows, has_advice) in [(1, false), (100, true)] {
        rig.sql(&format!("INSERT INTO outbox (payload) SELECT repeat('x', 1000000) FROM generate_series(1, {rows})"));
        assert_eq!(call(&rig, "init --dry-run").output.says("remove its published rows"), has_advice);
    }
}

#[test]
#[ignore = "slow: waits for a relay's checks"]
fn relay_in_wal_mode_goes_on_beside_the_rewrite() {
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
        call(&rig, "init").assert_said(0, &["numbers the rows", "Next: follow the steps"]);
        rig.set("source", "mode", r#""wal""#);
        rig.write(11, 20, 2);
        call(&rig, "wait").assert_success();
        stop(relay);
        assert_eq!(rig.assert_in_order(1..=20), 0);
        let checked = call(&rig, "check");
        assert!(!checked.output.says("[outbox_rows_maybe_skipped]"), "{}", checked.output);
    }
}
