//! The SQL of `init --dry-run` leaves the same objects, owners and grants as `init` itself.

use std::collections::BTreeSet;
use std::fs;

use walpost_testkit::relay::{Config, Ended, Walpost, toml_string};
use walpost_testkit::servers::Postgres;

use crate::support::manual::root;
use crate::support::rig::WALPOST;

const ROLES: &str = "
CREATE ROLE app LOGIN;
CREATE ROLE billing;
CREATE ROLE relay LOGIN REPLICATION;
CREATE ROLE later_relay LOGIN;
CREATE ROLE admin LOGIN CREATEROLE REPLICATION IN ROLE app, billing";

const EVERYTHING: &[&str] = &["--with-outbox", "--with-enqueue", "--with-prune", "--grant-to", "relay"];

/// The number of each release's last migration.
const RELEASES: [(&str, u32); 5] =
    [("709a61b", 4), ("cb965a6", 11), ("870d52ee", 23), ("cf2ab83d", 27), ("80b7ab2c", 30)];

/// The migrations that `init` runs in each mode, if its release has them.
const OF_WAL_MODE: [u32; 13] = [1, 2, 4, 6, 12, 13, 14, 15, 22, 24, 25, 26, 27];
const OF_POLL_MODE: [u32; 9] = [9, 10, 11, 14, 20, 22, 26, 27, 30];

/// Two databases of the role `app`, which start alike.
struct Pair<'a> {
    postgres: &'a Postgres,
    mode: &'a str,
    /// The role that runs both the SQL and `init`.
    role: &'a str,
    change: fn(Config) -> Config,
}

impl Pair<'_> {
    #[track_caller]
    fn assert_same_result(&self, before: &str, arguments: &[&str]) {
        let [by_script, by_init] = ["by_script", "by_init"].map(|database| self.create(database, before));
        let untouched = self.catalog("by_script");
        let dry_run = init(&by_script, &[arguments, &["--dry-run"]].concat());
        assert_eq!(self.catalog("by_script"), untouched, "a dry run changes nothing");
        self.postgres.psql("by_script", &format!("SET ROLE {};\n{}", self.role, dry_run.output)).unwrap();
        init(&by_init, arguments);

        let scripted = self.catalog("by_script");
        let initialized = self.catalog("by_init");
        let missing = &initialized - &scripted;
        let added = &scripted - &initialized;
        assert!(scripted == initialized, "{}, {before}\nmissing: {missing:#?}\nadded: {added:#?}", self.mode);
        assert!(scripted != untouched, "the case changes nothing: {before}");
        let cleanup = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots;
                       DROP DATABASE by_script WITH (FORCE); DROP DATABASE by_init WITH (FORCE)";
        self.postgres.psql("postgres", cleanup).unwrap();
    }

    fn create(&self, database: &str, before: &str) -> Walpost {
        self.postgres.psql("postgres", &format!("CREATE DATABASE {database} OWNER app")).unwrap();
        self.postgres.psql(database, &before.replace("@slot", database)).unwrap();
        let url = self.postgres.endpoint().url_for(self.role, None, database);
        let config = Config::new(&url, database).stdout().outbox("public.outbox", &[]);
        let config = config.set("source", "mode", &toml_string(self.mode)).set("source", "publication", "'events'");
        Walpost::new(&*WALPOST, &(self.change)(config)).unwrap()
    }

    /// The slots of one server cannot have the same name.
    fn catalog(&self, database: &str) -> BTreeSet<String> {
        let rows = self.postgres.psql(database, include_str!("../compat/catalog.sql")).unwrap();
        rows.into_iter().flatten().map(|line| line.replace(database, "")).collect()
    }
}

#[track_caller]
fn init(walpost: &Walpost, arguments: &[&str]) -> Ended {
    let ended = walpost.call(&[&["init"], arguments].concat()).unwrap();
    ended.assert_success();
    ended
}

fn server() -> Postgres {
    let postgres = Postgres::start().unwrap();
    postgres.psql("postgres", ROLES).unwrap();
    postgres
}

fn migration(number: u32) -> String {
    // Setup now generates these triggers for each table.
    if number == 30 {
        return include_str!("../fixtures/removed_rows.sql").to_owned();
    }
    let mut files = fs::read_dir(root().join("migrations")).unwrap().map(Result::unwrap);
    let file = files.find(|file| file.file_name().to_string_lossy().starts_with(&format!("{number:04}_"))).unwrap();
    fs::read_to_string(file.path()).unwrap()
}

/// Returns the SQL for what a release's `init --with-outbox --grant-to relay` has left. Only 80b7ab2c gave everything to
/// the application's owner.
fn set_up_by(release: &str, last: u32, mode: &str) -> String {
    let numbers = if mode == "wal" { OF_WAL_MODE.as_slice() } else { &OF_POLL_MODE };
    let mut sql = String::from(if release == "80b7ab2c" { "SET ROLE app;\n" } else { "" });
    sql.extend(numbers.iter().filter(|number| **number <= last).map(|number| migration(*number)));
    sql += "GRANT USAGE ON SCHEMA walpost TO relay;
            GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost TO relay;";
    if mode == "wal" {
        sql += "CREATE PUBLICATION events FOR TABLE outbox WITH (publish = 'insert');
                RESET ROLE; SELECT pg_create_logical_replication_slot('@slot', 'pgoutput')";
    }
    sql
}

#[test]
fn new_database_gets_the_same_from_the_script() {
    let postgres = &server();
    for mode in ["wal", "poll"] {
        for role in ["postgres", "admin"] {
            Pair { postgres, mode, role, change: |config| config }.assert_same_result("SELECT", EVERYTHING);
        }
    }
    let partitioned = [EVERYTHING, &["--partitioned"]].concat();
    Pair { postgres, mode: "wal", role: "admin", change: |config| config }.assert_same_result("SELECT", &partitioned);
}

#[test]
fn existing_tables_get_the_same_from_the_script() {
    let postgres = &server();
    let old_table = "SET ROLE app;
        CREATE TABLE outbox (aggregate_type text, aggregate_id text, event_type text, payload jsonb, created_at timestamptz);
        INSERT INTO outbox VALUES ('order', '1', 'T', '{}', now())";
    let change = |config: Config| config.outbox_key("json_fields", "{ aggregate_id = 'payload:$.id' }");
    Pair { postgres, mode: "poll", role: "postgres", change }
        .assert_same_result(old_table, &["--grant-to", "relay", "--older-rows", "send"]);

    let other_service = "CREATE SCHEMA billing AUTHORIZATION billing";
    let change = |config: Config| config.outbox("billing.outbox", &[]).outbox_key("enqueue_function", "'enqueue_bill'");
    Pair { postgres, mode: "wal", role: "postgres", change }.assert_same_result(other_service, EVERYTHING);
}

#[test]
fn database_of_each_release_gets_the_same_from_the_script() {
    let postgres = &server();
    for (release, last) in RELEASES {
        // The first release had no poll mode.
        for mode in ["wal", "poll"].into_iter().filter(|mode| *mode == "wal" || release != "709a61b") {
            let pair = Pair { postgres, mode, role: "postgres", change: |config| config };
            let arguments = ["--with-enqueue", "--with-prune", "--grant-to", "later_relay"];
            pair.assert_same_result(&set_up_by(release, last, mode), &arguments);
            // The first database's `ALTER ROLE` would otherwise be missing from the next case.
            postgres.psql("postgres", "ALTER ROLE later_relay NOREPLICATION").unwrap();
        }
    }
}
