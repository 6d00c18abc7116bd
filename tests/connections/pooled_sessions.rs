//! No command leaves a trace on the backends that a pooler also lends to the application.

use std::collections::BTreeSet;
use std::fs;
use std::thread;
use std::time::Duration;

use clap::CommandFactory as _;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Database, PgBouncer, shared_kafka, shared_postgres};

use super::front::{Front, position_of};
use crate::support::credentials::set_source_url;
use crate::support::events::{call, events_rig, generate_config, ids, insert, records, stop};
use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, Rig, eventually};

const POOL_SIZE: usize = 5;

/// The command lines that can connect to PostgreSQL. Those that undo the set-up come last.
const CONNECTING: &[&str] = &[
    "config new",
    "check",
    "init",
    "init --dry-run",
    "init --with-prune --with-enqueue",
    "run --drain",
    "status",
    "wait --timeout 2s",
    "tail --last 5 --no-follow",
    "tail --key k1 --last 5",
    "explain --key k1",
    "history",
    "pause --timeout 1s",
    "resume",
    "replay --since 1h",
    "replay --key k1 --yes",
    "reconcile --since 1h --margin 0s",
    "reconcile --since 1h --margin 0s --publish-missing --yes",
    "shadow --duration 1s --wait 1s",
    "dlq list",
    "dlq show 1",
    "dlq replay --all --yes",
    "dlq unmark --all --yes",
    "dlq drop --all --yes",
    "dlq erase --key k1 --wait 1s --yes",
    "prune --older-than published",
    "prune --older-than published --yes",
    "checkpoint show",
    "checkpoint copy --to postgres",
    "repair --adopt-slot --yes",
    "repair",
    "repair --fill --yes",
    "repair --restored --yes",
    "repair --recreate --accept-gap --yes",
    "import debezium connector.json --checkpoint",
    "checkpoint forget",
    "remove",
    "remove --accept-loss --yes",
];

/// The commands that never connect to PostgreSQL.
const OFFLINE: &[&str] = &[
    "archive read",
    "completions",
    "config check",
    "config cli",
    "config codes",
    "config debezium",
    "config inbox",
    "config metrics",
    "config reference",
    "config schema",
    "config show",
    "config sql",
    "contract check",
    "man",
];

const APPLICATION_DEFAULTS: [&str; 4] = [
    "default_transaction_isolation = 'serializable'",
    "lock_timeout = '90s'",
    "idle_in_transaction_session_timeout = '100s'",
    "statement_timeout = '110s'",
];

/// Returns each thing that outlasts a transaction.
const SESSION_STATE: &str = "
SELECT name || ' = ' || setting FROM pg_settings WHERE source <> 'default' AND name <> 'application_name'
UNION ALL SELECT 'lock ' || objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
UNION ALL SELECT 'prepared ' || statement FROM pg_prepared_statements
UNION ALL SELECT 'cursor ' || statement FROM pg_cursors
UNION ALL SELECT 'channel ' || pg_listening_channels()
UNION ALL SELECT 'temporary table ' || relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()
UNION ALL SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE active_pid = pg_backend_pid()
UNION ALL SELECT 'role ' || current_user";

/// A PgBouncer that ignores `options`, and that the application uses too.
struct Pool {
    pooler: PgBouncer,
    /// Replication connections to this URL pass the pooler, as they do from PgBouncer 1.23.
    url: String,
    /// What the application's sessions had before walpost connected.
    original: BTreeSet<String>,
}

impl Pool {
    /// Starts the pooler, and makes the rig's commands use it.
    fn before(rig: &mut Rig) -> Self {
        let name = rig.database.name().to_owned();
        for default in APPLICATION_DEFAULTS {
            rig.sql(&format!("ALTER DATABASE {name} SET {default}"));
        }
        rig.sql("CREATE SEQUENCE arrivals");
        let server = rig.database.endpoint();
        let pooler = PgBouncer::start_ignoring_options(server, POOL_SIZE).unwrap();
        let front = Front { sql_port: pooler.endpoint().port(), replication_port: server.port(), edit: |_| {} };
        let url = front.start(&name);
        set_source_url(rig, &url);
        let original = state_of_all_backends(&pooler, &rig.database);
        Self { pooler, url, original }
    }

    fn logins(&self) -> usize {
        self.pooler.log().matches("login attempt").count()
    }

    fn changes(&self, rig: &Rig) -> Vec<String> {
        let state = state_of_all_backends(&self.pooler, &rig.database);
        state.symmetric_difference(&self.original).cloned().collect()
    }

    #[track_caller]
    fn assert_untouched(&self, rig: &Rig, by: &str) {
        assert_eq!(self.changes(rig), [""; 0], "{by}");
        let log = self.pooler.log();
        assert!(!log.contains("crashed") && !log.contains("when not linked"), "{by} has ended a backend:\n{log}");
    }
}

/// Opens a transaction on every backend of the pool at once, and returns what any of them has.
fn state_of_all_backends(pooler: &PgBouncer, database: &Database) -> BTreeSet<String> {
    let script = format!(
        "BEGIN;
         DO $$ BEGIN
             PERFORM nextval('arrivals');
             WHILE (SELECT last_value % {POOL_SIZE} <> 0 FROM arrivals) LOOP PERFORM pg_sleep(0.01); END LOOP;
         END $$;
         {SESSION_STATE};
         COMMIT"
    );
    thread::scope(|scope| {
        let start = |_| scope.spawn(|| pooler.endpoint().psql(database.name(), &script).unwrap());
        let sessions = Vec::from_iter((0..POOL_SIZE).map(start));
        sessions.into_iter().flat_map(|session| session.join().unwrap().concat()).collect()
    })
}

fn subcommands_of(command: &clap::Command) -> Vec<String> {
    let mut names = Vec::new();
    for subcommand in command.get_subcommands() {
        let name = subcommand.get_name();
        if subcommand.has_subcommands() {
            names.extend(subcommands_of(subcommand).iter().map(|inner| format!("{name} {inner}")));
        } else {
            names.push(name.to_owned());
        }
    }
    names
}

/// Sets up an outbox with published, failed and pending rows, over a direct connection.
fn outbox_in(mode: &str) -> Polling {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "pooled_commands", &[]);
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.configure(|config| config.set("source", "mode", mode).outbox_key("layout", r#""walpost""#));
    rig.init();
    rig.write(1, 20, 4);
    rig.sql("INSERT INTO outbox (aggregate_type, aggregate_id, event_type) VALUES ('not a topic', 'bad', 'Changed')");
    call(&rig, "run --drain");
    rig.write(21, 30, 4);
    rig
}

fn write_connector(rig: &Rig) {
    let connector = serde_json::json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": rig.database.endpoint().port().to_string(),
        "database.user": "postgres",
        "database.dbname": rig.database.name(),
        "slot.name": rig.database.name(),
        "topic.prefix": "app",
        "table.include.list": "public.outbox",
        "transforms": "outbox",
        "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
    });
    fs::write(rig.walpost.folder().join("connector.json"), connector.to_string()).unwrap();
}

/// Runs a command, whether it works or refuses. One that follows the outbox is stopped once it has printed an event.
fn run(rig: &Rig, pool: &Pool, line: &str) {
    if line == "config new" {
        generate_config(&pool.url);
        return;
    }
    let command = rig.walpost.begin(&Vec::from_iter(line.split(' '))).unwrap();
    let follows = line.starts_with("tail --key");
    let has_printed = || command.wait_for_line("k1", Duration::from_millis(100)).is_ok();
    eventually(line, || !command.is_running() || (follows && has_printed()));
    let ended = if command.is_running() { command.stop(LIMIT) } else { command.wait(LIMIT) };
    println!("{line}: {}", ended.unwrap().log);
}

#[test]
#[ignore = "slow: runs every command in both modes"]
fn no_command_changes_the_sessions_of_a_pool() {
    for command in subcommands_of(&walpost::cli::Cli::command()) {
        let is_run = CONNECTING.iter().any(|line| format!("{line} ").starts_with(&format!("{command} ")));
        assert!(is_run || OFFLINE.contains(&command.as_str()), "add `walpost {command}` to CONNECTING or OFFLINE");
    }
    let mut never_connected = BTreeSet::from_iter(CONNECTING);
    for mode in [r#""wal""#, r#""poll""#] {
        let mut rig = outbox_in(mode);
        let pool = Pool::before(&mut rig);
        write_connector(&rig);
        for line in CONNECTING {
            let logins = pool.logins();
            run(&rig, &pool, line);
            if pool.logins() > logins {
                never_connected.remove(line);
            }
            pool.assert_untouched(&rig, &format!("{line} in mode {mode}"));
        }
    }
    assert!(never_connected.is_empty(), "{never_connected:?}");
}

#[test]
fn comparison_notices_a_setting_and_a_lock_on_one_backend() {
    let mut rig = Rig::empty("pooled_probe");
    let pool = Pool::before(&mut rig);
    let script = "BEGIN; SET jit = off; SELECT pg_advisory_lock(7); COMMIT";
    pool.pooler.endpoint().psql(rig.database.name(), script).unwrap();
    assert_eq!(pool.changes(&rig), ["jit = off", "lock 7"]);
}

#[test]
fn commands_that_need_a_session_refuse_a_pooler() {
    let (mut rig, _) = events_rig("pooled_refusals");
    rig.init();
    insert(&rig, "key", 3, "0");
    rig.catch_up();
    let pool = Pool::before(&mut rig);
    for line in ["init", "prune --older-than published --yes", "replay --since 1h --yes", "remove --yes"] {
        call(&rig, line).assert_said(4, &["[pooler_detected]"]);
    }
    call(&rig, "explain --key key").assert_said(0, &["published"]);
    assert_eq!(rig.value("SELECT count(*) FROM events"), "3");
    pool.assert_untouched(&rig, "a refusal");
}

#[test]
#[ignore = "slow: waits for a relay's first checks"]
fn relay_keeps_publishing_through_a_pooler() {
    let (mut rig, topic) = events_rig("pooled_relay");
    insert(&rig, "backfilled", 2, "0");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    let pool = Pool::before(&mut rig);
    rig.configure(|config| config.set("retention", "older_than", r#""7d""#));
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "2000")]).unwrap();

    let relay = rig.start_streaming();
    insert(&rig, "streamed", 2, "0");
    rig.sql(
        "INSERT INTO events (aggregateid, payload)
         SELECT 'failed', string_agg(md5(n::text), '') FROM generate_series(1, 500) AS n",
    );
    eventually("the dead letter", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "1");
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "1000000")]).unwrap();
    eventually("the replay", || {
        call(&rig, "dlq replay --all --yes");
        records(&rig).len() == 5
    });
    relay.wait_for_log("[pooler_detected]", LIMIT).unwrap();
    pool.assert_untouched(&rig, "a running relay");
    assert!(!relay.log().says("[reconnecting]"), "{}", relay.log());
    stop(relay);
    assert_eq!(ids(&records(&rig)), ["1", "2", "3", "4", "5"]);
    pool.assert_untouched(&rig, "a stopped relay");
}

#[test]
fn streamed_values_keep_their_text_through_a_pooler() {
    /// Changes the value of each format in the start-up options, as PgBouncer does with `SET`.
    fn reset_formats(message: &mut [u8]) {
        for (pinned, default) in [
            ("-c DateStyle=ISO", "-c DateStyle=SQL"),
            ("-c TimeZone=UTC", "-c TimeZone=CET"),
            ("-c IntervalStyle=postgres", "-c IntervalStyle=iso_8601"),
        ] {
            if let Some(start) = position_of(pinned.as_bytes(), message) {
                message[start..start + pinned.len()].copy_from_slice(default.as_bytes());
            }
        }
    }
    for engine in ["'native'", "'library'"] {
        let (mut rig, _) = events_rig("pooled_formats");
        rig.sql(
            "ALTER TABLE events ADD stay tstzrange DEFAULT '[2027-01-02 00:00Z,)', ADD grace interval DEFAULT '1 day'",
        );
        rig.configure(|config| {
            config.set("source", "engine", engine).outbox_key("body", "{ stay = '{stay}', grace = '{grace}' }")
        });
        rig.init();
        let pooler = PgBouncer::start_ignoring_options(rig.database.endpoint(), POOL_SIZE).unwrap();
        let front = Front {
            sql_port: pooler.endpoint().port(),
            replication_port: rig.database.endpoint().port(),
            edit: reset_formats,
        };
        let url = front.start(rig.database.name());
        set_source_url(&mut rig, &url);
        let relay = rig.start_streaming();
        insert(&rig, "streamed", 1, "0");
        eventually("the record", || !records(&rig).is_empty());
        stop(relay);
        assert_eq!(records(&rig)[0].value_text(), r#"{"stay":"[\"2027-01-02 00:00:00+00\",)","grace":"1 day"}"#);
    }
}
