//! A prune beside other relays, other prunes, the application and its migrations.

use walpost_testkit::relay::{Config, Relay};
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::archive::{archive_directory, archived};
use crate::support::events::{events_rig, insert, keys, prune_published, stop};
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};

/// Makes the rig's configuration that of another relay on the same tables.
pub(super) fn use_relay(rig: &mut Rig, suffix: &str) {
    let name = format!("\"{}{suffix}\"", rig.database.name());
    rig.configure(|config| config.set("", "name", &name).set("source", "slot", &name));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn keeps_the_rows_that_a_second_relay_has_not_published() {
    let (mut rig, topic) = events_rig("beside_relay");
    rig.init();
    use_relay(&mut rig, "_b");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events VALUES (-1, 'dead_letter', '', '1')");
    insert(&rig, "published", 1, "0");
    let is_released =
        "SELECT max(released_xid) % 4294967296 > (SELECT max(xmin::text::int8) FROM events) FROM walpost.horizon";
    eventually("the second relay's horizon", || rig.value(is_released) == "t");
    stop(relay);
    insert(&rig, "waiting", 1, "0");
    use_relay(&mut rig, "");
    rig.configure(|config| config.outbox("public.events", &[("route.topic.replacement", &topic)]));
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 1 row", "1 row: in the DLQ", "1 row: the relay … _b"]);
    assert_eq!(keys(&rig), "dead_letter waiting");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn keeps_the_rows_that_a_second_relay_has_missed() {
    let (mut rig, _) = events_rig("beside_missed");
    let first = rig.config.clone();
    rig.init();
    insert(&rig, "before_second", 1, "0");
    use_relay(&mut rig, "_b");
    rig.configure(|config| config.set("source", "publication", r#""second""#));
    rig.init();
    insert(&rig, "published", 1, "0");
    let is_released =
        "SELECT max(released_xid) % 4294967296 > (SELECT max(xmin::text::int8) FROM events) FROM walpost.horizon";
    eventually("the second relay's horizon", || rig.catch_up().status.success() && rig.value(is_released) == "t");
    rig.sql("ALTER PUBLICATION second SET (publish = '')");
    insert(&rig, "missed", 1, "0");
    rig.sql("ALTER PUBLICATION second SET (publish = 'insert')");
    insert(&rig, "seen", 1, "0");
    eventually("the second relay's horizon", || rig.catch_up().status.success() && rig.value(is_released) == "t");
    rig.configure(|_| first);
    rig.catch_up();
    // The second relay cannot know whether its publication was restored before the last row.
    prune_published(&rig).assert_said(0, &["removed 2 rows", "2 rows: the relay … _b"]);
    assert_eq!(keys(&rig), "missed seen");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn rolls_back_a_deletion_that_reaches_other_outbox_rows() {
    const TRIGGER: &str = "CREATE FUNCTION sweep() RETURNS trigger LANGUAGE plpgsql AS \
         'BEGIN DELETE FROM public.events WHERE cause = OLD.id; RETURN NULL; END'; \
         CREATE CONSTRAINT TRIGGER sweep AFTER DELETE ON events INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION sweep()";
    for hazard in [
        "ALTER TABLE events ADD FOREIGN KEY (cause) REFERENCES events ON DELETE CASCADE",
        "ALTER TABLE events ADD FOREIGN KEY (cause) REFERENCES events ON DELETE SET NULL",
        TRIGGER,
    ] {
        let (rig, _) = events_rig("beside_cascade");
        rig.sql(&format!("ALTER TABLE events ADD cause bigint; {hazard}"));
        rig.init();
        insert(&rig, "published", 1, "0");
        rig.catch_up();
        rig.sql("INSERT INTO events (aggregateid, cause) VALUES ('unconfirmed', 1)");
        prune_published(&rig).assert_said(4, &["[prune_cascade] … rolled back"]);
        assert_eq!(rig.value("SELECT count(*) || ' ' || count(cause) FROM events"), "2 1", "{hazard}");
    }
}

#[test]
fn preview_decodes_no_large_backlog() {
    let (rig, _) = events_rig("beside_backlog");
    rig.init();
    rig.catch_up();
    rig.sql(
        "INSERT INTO events (aggregateid, payload) SELECT 'backlog', repeat('x', 1000) FROM generate_series(1, 12000)",
    );
    rig.sql(&format!("ALTER DATABASE {} SET temp_file_limit = '1MB'", rig.database.name()));
    rig.call(&["prune", "--older-than", "published"])
        .assert_said(0, &["0 rows to remove", "12000 rows: not confirmed"]);
}

/// Creates the partitioned reference table, with a published row in a partition of 2020.
fn with_an_expired_partition(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.add_table("public.events", "events", &[]);
    rig.call(&["init", "--with-outbox", "--partitioned"]).assert_success();
    rig.sql("CREATE TABLE old PARTITION OF events FOR VALUES FROM ('2020-01-01Z') TO ('2020-01-02Z')");
    rig.sql(&insert_expired("published"));
    rig.catch_up();
    rig
}

fn insert_expired(key: &str) -> String {
    format!("INSERT INTO events VALUES (DEFAULT, 'order', '{key}', 'x', '1', '2020-01-01 12:00Z')")
}

#[test]
fn a_second_prune_waits_for_the_first() {
    let rig = with_an_expired_partition("beside_prune");
    let directory = archive_directory(&rig);
    let arguments = ["prune", "--older-than", "7d", "--yes", "--archive", directory.to_str().unwrap()];
    let lock = "SELECT pg_advisory_lock(hashtextextended('walpost prune of ' || 'events'::regclass::oid, 0))";
    let prunes = while_locked(&rig.database, lock, || {
        [(); 2].map(|()| {
            let prune = rig.walpost.begin(&arguments).unwrap();
            prune.wait_for_log("[waiting_for_prune]", LIMIT).unwrap();
            prune
        })
    });
    for prune in prunes {
        prune.wait(LIMIT).unwrap().assert_success();
    }
    assert_eq!((keys(&rig).as_str(), archived(&directory).len()), ("", 1));
}

#[test]
fn a_partition_is_dropped_without_a_scan_and_only_if_nothing_was_written() {
    let rig = with_an_expired_partition("beside_watch");
    let drop = |counter: &str| {
        let read = "SELECT pg_stat_get_xact_numscans('old'::regclass)";
        rig.sql(&format!("BEGIN; SELECT walpost.drop_watched_partition('old', {counter}); ROLLBACK; {read}")).concat()
    };
    let counter = rig.value("SELECT walpost.watch_partition('old')");
    assert_eq!(drop(&counter), ["t", "0"]);
    rig.sql(&format!("SET session_replication_role = replica; {}", insert_expired("late")));
    assert_eq!(drop(&counter), ["f", "0"]);
}

#[test]
fn dropping_a_partition_gives_up_before_the_application_does() {
    let rig = with_an_expired_partition("beside_drop");
    let prune = || rig.call(&["prune", "--older-than", "7d", "--yes"]);
    // A drop that locked the partition first would deadlock with this transaction's next statement.
    while_locked(&rig.database, "LOCK TABLE ONLY events IN ROW EXCLUSIVE MODE", || {
        prune().assert_said(12, &["[waiting_for_lock] … lock timeout … pid … end that transaction"]);
    });
    prune().assert_said(0, &["dropped 1 partition"]);
}

#[test]
fn a_prune_waits_for_a_reader_of_its_partition() {
    let rig = with_an_expired_partition("beside_reader");
    let prune = while_locked(&rig.database, "SELECT count(*) FROM events", || {
        let prune = rig.walpost.begin(&["prune", "--older-than", "7d", "--yes"]).unwrap();
        let waiting = "SELECT count(*) FROM pg_stat_activity
                       WHERE datname = current_database() AND starts_with(query, 'SELECT DISTINCT coalesce(pid, 0)')";
        eventually("the wait for the reader", || rig.value(waiting) == "1");
        prune
    });
    prune.wait(LIMIT).unwrap().assert_said(0, &["dropped 1 partition"]);
}

#[test]
fn deletes_rows_and_warns_until_init_has_added_the_functions() {
    let rig = with_an_expired_partition("beside_upgrade");
    rig.sql("DROP FUNCTION walpost.watch_partition, walpost.drop_watched_partition");
    let prune = || rig.call(&["prune", "--older-than", "7d", "--yes"]);
    prune().assert_said(0, &["[partitions_not_dropped]", "removed 1 row"]);
    rig.init();
    prune().assert_said(0, &["dropped 1 partition"]);
}

#[test]
fn creates_no_partition_beside_a_large_default_partition() {
    let mut rig = Rig::empty("beside_default");
    rig.add_table("public.events", "events", &[]);
    rig.call(&["init", "--with-outbox", "--partitioned"]).assert_success();
    let last = rig.value("SELECT max(tablename) FROM pg_tables WHERE tablename LIKE 'events_2%'");
    rig.sql(&format!(
        "DROP TABLE {last}; INSERT INTO events SELECT gen_random_uuid(), 'order', 'k', repeat('x', 250), NULL, \
         '2020-01-01' FROM generate_series(1, 8000)"
    ));
    rig.call(&["check"]).assert_said(0, &["warning: [partitions_not_created]", "walpost.add_partitions"]);
    let relay = rig.start_streaming();
    relay.wait_for_log("[partitions_not_created] … too large", LIMIT).unwrap();
    assert_eq!(rig.value(&format!("SELECT to_regclass('{last}') IS NULL")), "t");
    stop(relay);
}

/// Creates an outbox with a published row, whose deletion takes ten minutes.
fn with_a_slow_deletion(label: &str) -> Rig {
    let (rig, _) = events_rig(label);
    rig.sql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
         CREATE TRIGGER slow AFTER DELETE ON events EXECUTE FUNCTION slow()",
    );
    rig.init();
    insert(&rig, "published", 1, "0");
    rig.catch_up();
    rig
}

/// Starts a prune, and waits until it is deleting the row and its watcher is looping on the server.
fn begin_slow_prune(rig: &Rig) -> Relay {
    let prune = rig.walpost.begin(&["prune", "--older-than", "published", "--yes"]).unwrap();
    // The copy of the slot also sleeps, before the deletion begins.
    let sleeping = "SELECT count(*) FROM pg_stat_activity \
                    WHERE datname = current_database() AND wait_event = 'PgSleep' AND query ~ '^(BEGIN;|DO) '";
    eventually("the deletion and its watcher", || rig.value(sleeping) == "2");
    prune
}

#[test]
fn a_long_read_yields_to_a_migration() {
    let rig = with_a_slow_deletion("beside_migration");
    let prune = begin_slow_prune(&rig);
    rig.sql("SET lock_timeout = '60s'; ALTER TABLE events ADD note text");
    prune.wait(LIMIT).unwrap().assert_said(12, &["[read_yielded]"]);
    assert_eq!(keys(&rig), "published");
}

#[test]
fn a_renamed_table_keeps_the_rows_of_its_dead_letters_and_gets_a_warning() {
    let (mut rig, topic) = events_rig("beside_renamed");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    rig.sql("INSERT INTO events VALUES (-1, 'dead_letter', '', '1')");
    rig.catch_up();
    rig.sql("ALTER TABLE events RENAME TO renamed");
    let name = rig.database.name().to_owned();
    let config = Config::new(&rig.database.url(), &name).kafka(shared_kafka().bootstrap());
    rig.configure(|_| config.outbox("public.renamed", &[("route.topic.replacement", &topic)]));
    rig.call(&["check"]).assert_said(0, &["warning: [dlq_table_renamed] … public.events"]);
    let relay = rig.start_streaming();
    relay.wait_for_log("[dlq_table_renamed]", LIMIT).unwrap();
    stop(relay);
    prune_published(&rig).assert_success();
    assert_eq!(rig.value("SELECT count(*) FROM renamed"), "1");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn refuses_to_prune_while_a_backfill_is_unfinished() {
    let (mut rig, _) = events_rig("beside_backfill");
    rig.init();
    insert(&rig, "published", 1, "0");
    rig.catch_up();
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    prune_published(&rig).assert_said(4, &["[prune_unproven] … its backfill has not finished"]);
    rig.catch_up();
    rig.sql("INSERT INTO walpost.backfill VALUES ('other', 'public', 'events', 1, '{id}', false)");
    prune_published(&rig).assert_said(4, &["[prune_unproven] … \"other\" has not finished its backfill"]);
    rig.sql("UPDATE walpost.backfill SET finished_at = now()");
    prune_published(&rig).assert_said(0, &["removed 1 row"]);
}

#[test]
fn each_mode_keeps_the_rows_that_a_stopped_relay_in_the_other_mode_needs() {
    let mut rig = Rig::empty("beside_modes");
    let use_mode = |rig: &mut Rig, mode: &str| {
        let name = format!("{}_{mode}", rig.database.name());
        let config = Config::new(&rig.database.url(), &name).stdout().set("source", "mode", &format!("{mode:?}"));
        let router = [("table.field.event.key", "aggregate_id"), ("route.by.field", "aggregate_id")];
        rig.configure(|_| config.outbox("public.outbox", if mode == "wal" { &router } else { &[] }));
    };
    use_mode(&mut rig, "poll");
    rig.call(&["init", "--with-outbox"]).assert_success();
    use_mode(&mut rig, "wal");
    rig.init();
    rig.sql("SELECT walpost.enqueue('order', key, 'E', '{}') FROM unnest(ARRAY['good', 'not a topic']) AS key");
    rig.catch_up();
    prune_published(&rig).assert_said(4, &["[prune_unproven] … poll mode", "DELETE FROM walpost.destination"]);
    use_mode(&mut rig, "poll");
    rig.sql("UPDATE outbox SET status = 'sent', sent_at = now()");
    prune_published(&rig).assert_said(4, &["[prune_unproven] … dead letters"]);
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!("CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA walpost TO {role}"));
    rig.sql(&format!("GRANT ALL ON outbox, walpost.lease, walpost.poller TO {role}"));
    let url = shared_postgres().url_for(&role, None, rig.database.name());
    rig.configure(|config| config.set("source", "url", &format!("{url:?}")));
    prune_published(&rig).assert_said(4, &["[prune_unproven] … cannot use walpost."]);
    rig.sql("DELETE FROM walpost.destination WHERE source = 'table public.outbox'");
    use_mode(&mut rig, "wal");
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 1 row"]);
}

#[test]
fn warns_if_nothing_can_end_a_long_read() {
    let mut rig = with_a_slow_deletion("beside_unwatched");
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!("CREATE ROLE {role} SUPERUSER LOGIN"));
    let url = shared_postgres().url_for(&role, None, rig.database.name());
    rig.configure(|config| config.set("source", "url", &format!("{url:?}")));
    let prune = begin_slow_prune(&rig);
    let sessions = format!("FROM pg_stat_activity WHERE usename = '{role}'");
    rig.sql(&format!("ALTER ROLE {role} NOLOGIN"));
    rig.sql(&format!("SELECT pg_terminate_backend(pid) {sessions} AND query LIKE 'DO %'"));
    prune.wait_for_log("[read_unwatched]", LIMIT).unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend(pid) {sessions}"));
}
