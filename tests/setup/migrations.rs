//! `walpost config sql`, and `init` with roles that are not superusers.

use std::fs;
use std::process::Command;

use walpost_testkit::relay::{Config, toml_string};
use walpost_testkit::servers::{Postgres, Scratch, flyway_class_path, shared_kafka};

use crate::support::rig::Rig;
use crate::support::wording::INIT_NOTHING_TO_DO;

const ALL: [&str; 4] = ["--with-outbox", "--with-enqueue", "--grant-to", "relay"];
const ENQUEUE: &str = "SELECT walpost.enqueue('order', '42', 'OrderPlaced', '1999')";

/// A database of `admin`, in which `app` may create objects. The relay connects as `relay`.
struct Hosted {
    rig: Rig,
    postgres: Postgres,
}

impl Hosted {
    fn new(mode: &str) -> Self {
        let postgres = Postgres::start().unwrap();
        let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "migration");
        let name = rig.database.name();
        rig.sql(&format!(
            "CREATE ROLE admin LOGIN CREATEROLE REPLICATION; CREATE ROLE app LOGIN; CREATE ROLE relay LOGIN REPLICATION;
             ALTER DATABASE {name} OWNER TO admin; REVOKE ALL ON DATABASE {name} FROM PUBLIC;
             GRANT CONNECT, CREATE ON DATABASE {name} TO app; GRANT CREATE ON SCHEMA public TO app"
        ));
        rig.configure(|config| config.stdout().set("source", "mode", &toml_string(mode)).outbox("public.outbox", &[]));
        let mut hosted = Self { rig, postgres };
        hosted.log_in("relay");
        hosted
    }

    fn log_in(&mut self, role: &str) {
        let url = self.postgres.endpoint().url_for(role, None, self.rig.database.name());
        self.rig.configure(|config| config.set("source", "url", &toml_string(&url)));
    }

    fn allow_relay(&self) {
        self.rig.sql(&format!(
            "SET ROLE admin; GRANT CONNECT ON DATABASE {} TO relay; RESET ROLE",
            self.rig.database.name()
        ));
    }

    /// Returns the SQL, for a database that does not exist.
    fn migration(&self, options: &[&str]) -> String {
        let offline = self.rig.config.clone().set("source", "url", "'postgres://nobody@127.0.0.1:1/elsewhere'");
        self.rig.walpost.configure(&offline).unwrap();
        let ended = self.rig.call(&[&["config", "sql"], options].concat());
        self.rig.walpost.configure(&self.rig.config).unwrap();
        ended.assert_success();
        assert!(!ended.output.contains("elsewhere"), "{}", ended.output);
        ended.output
    }

    /// Runs the migration as the application's role, and returns any error.
    fn migrate(&self, options: &[&str]) -> String {
        let script = format!("BEGIN; SET LOCAL ROLE app; {} COMMIT", self.migration(options));
        self.rig
            .database
            .endpoint()
            .psql(self.rig.database.name(), &script)
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[track_caller]
    fn assert_publishes(&self) {
        let init = self.rig.call(&["init"]);
        init.assert_success();
        assert!(!init.output.contains("warning"), "{}", init.output);
        self.rig.sql(&format!("SET ROLE app; {ENQUEUE}; RESET ROLE"));
        self.rig.call(&["check"]).assert_success();
        let records = self.rig.call(&["run", "--drain"]).records().unwrap();
        assert_eq!(records.iter().map(|record| record.value_text()).collect::<Vec<_>>(), ["1999"]);
    }
}

#[test]
fn sql_sets_up_both_modes_without_a_superuser() {
    for mode in ["wal", "poll"] {
        let hosted = Hosted::new(mode);
        let refused = hosted.migrate(&ALL);
        assert!(refused.contains("[grant_needs_owner]") && refused.contains("GRANT CONNECT"), "{refused}");
        hosted.allow_relay();
        for _ in 0..2 {
            assert_eq!(hosted.migrate(&ALL), "");
        }
        hosted.assert_publishes();
        assert_eq!(hosted.migrate(&ALL), "");
    }
}

#[test]
fn sql_leaves_only_the_slot_to_init() {
    let changes: [fn(Config) -> Config; 5] = [
        |config| config.outbox_key("backfill", "{ order_by = 'created_at' }"),
        |config| {
            config.outbox_key("json_fields", "{ aggregateid = 'payload:$.id' }").set("retention", "older_than", "'7d'")
        },
        |config| config.outbox_key("layout", "'walpost'").outbox("public.\"odd\n$walpost$'\"", &[]),
        |config| config.set("checkpoint", "store", "'slot'").set("dead_letter", "on_bad_row", "'stop'"),
        |config| config.set("source", "mode", "'poll'").set("poll", "due_column", "'due_at'"),
    ];
    for change in changes {
        let mut rig = Rig::empty("migration");
        rig.configure(|config| change(config.stdout().outbox("public.outbox", &[])));
        let ended = rig.call(&["config", "sql", "--with-outbox"]);
        ended.assert_success();
        rig.sql(&ended.output);
        let remaining = rig.call(&["init", "--with-outbox", "--dry-run"]);
        remaining.assert_success();
        let mut statements = remaining.output.lines().filter(|line| !line.is_empty() && !line.starts_with("--"));
        assert!(statements.all(|line| line.contains("pg_create_logical_replication_slot")), "{}", remaining.output);
        rig.init();
        rig.call(&["init"]).assert_said(0, &[INIT_NOTHING_TO_DO]);
    }
}

#[test]
fn sql_changes_no_existing_table() {
    let mut hosted = Hosted::new("poll");
    hosted.allow_relay();
    hosted.rig.configure(|config| config.outbox_key("layout", "'debezium'").set("poll.columns", "id", "'position'"));
    hosted.rig.sql(
        "SET ROLE app; CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid bigint, type text, payload text); RESET ROLE",
    );
    let state = "SELECT concat_ws(' ', relfilenode, relnatts, relhasindex) FROM pg_class WHERE relname = 'outbox'";
    let before = hosted.rig.value(state);
    let refused = hosted.migrate(&["--with-enqueue"]);
    assert!(refused.contains("[enqueue_unsupported]") && refused.contains("type: aggregateid"), "{refused}");
    assert_eq!(hosted.migrate(&["--grant-to", "relay"]), "");
    assert_eq!(hosted.rig.value(state), before);

    hosted.log_in("app");
    hosted.rig.call(&["init", "--with-enqueue"]).assert_success();
    hosted.log_in("relay");
    hosted.assert_publishes();
}

#[test]
fn sql_respects_an_existing_slot() {
    let mut rig = Rig::ready("migration", &["public.outbox"]);
    rig.sql("CREATE TABLE second (LIKE outbox)");
    rig.configure(|config| config.outbox("public.second", &[]));
    let script = rig.call(&["config", "sql"]).output;
    let attempt = || rig.database.endpoint().psql(rig.database.name(), &script).map_err(|error| error.to_string());
    let blocked = crate::support::rig::while_locked(&rig.database, "LOCK TABLE second IN ROW EXCLUSIVE MODE", attempt);
    assert!(blocked.unwrap_err().contains("lock timeout"));
    attempt().unwrap();
    assert_eq!(rig.value("SELECT count(*) FROM pg_publication_tables"), "2");
    rig.sql(&format!("DROP PUBLICATION {}", rig.database.name()));
    assert!(attempt().unwrap_err().contains("[publication_missing]"));
}

#[test]
fn sql_and_init_refuse_a_publication_that_would_block_deletes() {
    let mut rig = Rig::empty("migration");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    let name = rig.database.name();
    rig.sql(&format!(
        "CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, payload text); CREATE PUBLICATION {name}"
    ));
    let script = rig.call(&["config", "sql"]).output;
    let refused = rig.database.endpoint().psql(name, &script).unwrap_err().to_string();
    assert!(refused.contains("[publication_extra_operations]"), "{refused}");
    rig.call(&["init"]).assert_said(4, &["UPDATE or DELETE"]);
    rig.sql("DELETE FROM outbox; ALTER TABLE outbox ADD PRIMARY KEY (id)");
    rig.init();
}

#[test]
fn sql_verifies_each_privilege() {
    let hosted = Hosted::new("poll");
    hosted.allow_relay();
    hosted.rig.sql("CREATE TABLE outbox (); GRANT SELECT ON outbox TO app; GRANT DELETE ON outbox TO relay");
    assert!(hosted.migrate(&["--grant-to", "relay"]).contains("GRANT SELECT, UPDATE, DELETE"));
}

#[test]
fn init_fails_if_a_grant_has_no_effect() {
    for mode in ["wal", "poll"] {
        let mut hosted = Hosted::new(mode);
        hosted.rig.call(&["check"]).assert_said(5, &["needs CONNECT"]);
        hosted.rig.sql("ALTER ROLE app REPLICATION");
        hosted.log_in("app");
        let init = [&["init"], &ALL[..]].concat();
        hosted.rig.call(&init).assert_said(4, &["[grant_needs_owner]", "GRANT CONNECT"]);
        hosted.allow_relay();
        hosted.rig.call(&init).assert_success();
        hosted.log_in("relay");
        hosted.assert_publishes();
    }
}

#[test]
fn administrator_sets_up_as_a_member_of_the_owner() {
    let mut hosted = Hosted::new("wal");
    hosted.rig.sql(&format!("SET ROLE app; {} RESET ROLE", include_str!("../../migrations/0002_outbox.sql")));
    hosted.log_in("admin");
    let init = ["init", "--grant-to", "relay"];
    hosted.rig.call(&init).assert_said(4, &["[role_not_table_owner]", "config sql --grant-to"]);
    hosted.rig.sql("GRANT app TO admin");
    hosted.rig.call(&init).assert_success();
    hosted.log_in("relay");
    hosted.rig.call(&["check"]).assert_success();
}

#[test]
fn dry_run_lists_the_same_tables_for_every_role() {
    for mode in ["wal", "poll"] {
        let mut hosted = Hosted::new(mode);
        hosted.allow_relay();
        let [lacking, complete] = ["relay", "postgres"].map(|role| {
            hosted.log_in(role);
            hosted.rig.call(&["init", "--with-outbox", "--dry-run"]).output.matches("CREATE TABLE").count()
        });
        assert!(lacking == complete && complete > 5, "{mode}: {lacking} of {complete}");
    }
}

#[test]
fn check_before_a_handover_finds_the_missing_privilege() {
    let hosted = Hosted::new("wal");
    hosted.allow_relay();
    let name = hosted.rig.database.name();
    hosted.rig.sql(&format!(
        "SET ROLE app; {} CREATE PUBLICATION {name} FOR TABLE outbox; RESET ROLE",
        include_str!("../../migrations/0002_outbox.sql")
    ));
    hosted.rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"));
    hosted.rig.call(&["check"]).assert_said(5, &["[role_lacks_create]", "init --grant-to relay"]);
    assert_eq!(hosted.migrate(&ALL[1..]), "");
    hosted.assert_publishes();
}

#[test]
fn new_outbox_is_hidden_from_the_web_roles_of_supabase() {
    for mode in ["wal", "poll"] {
        let mut hosted = Hosted::new(mode);
        hosted.log_in("postgres");
        hosted.rig.sql(
            "CREATE ROLE anon; CREATE ROLE authenticated;
             ALTER DEFAULT PRIVILEGES FOR ROLE postgres, app IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated",
        );
        let is_open = "SELECT has_table_privilege('anon', 'outbox', 'SELECT, INSERT')";
        assert_eq!(hosted.migrate(&["--with-outbox"]), "");
        assert_eq!(hosted.rig.value(is_open), "f");
        hosted.rig.sql("DROP TABLE outbox");
        hosted.rig.call(&["init", "--with-outbox"]).assert_success();
        assert_eq!(hosted.rig.value(is_open), "f");
    }
}

#[test]
#[ignore = "slow: starts a JVM"]
fn flyway_runs_the_sql_twice() {
    const PROGRAM: &str = r#"
        class Migrate {
            public static void main(String[] args) {
                var flyway = org.flywaydb.core.Flyway.configure().dataSource(args[0], "app", "").locations("filesystem:.");
                System.out.println("executed " + flyway.load().migrate().migrationsExecuted);
            }
        }"#;
    for mode in ["wal", "poll"] {
        let mut hosted = Hosted::new(mode);
        hosted.allow_relay();
        hosted.rig.configure(|config| config.outbox_key("json_fields", "{ extra = 'payload:$.id' }"));
        let directory = Scratch::new("flyway").unwrap();
        let migration = hosted.migration(&ALL);
        for (name, text) in [("V1__a.sql", &*migration), ("V2__b.sql", &migration), ("Migrate.java", PROGRAM)] {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let port = hosted.postgres.endpoint().port();
        let url = format!("jdbc:postgresql://127.0.0.1:{port}/{}", hosted.rig.database.name());
        let mut java = Command::new("java");
        java.args(["-cp", &flyway_class_path().unwrap(), "Migrate.java", &url]);
        let output = java.current_dir(directory.path()).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(String::from_utf8_lossy(&output.stdout).contains("executed 2"), "{log}");
        hosted.assert_publishes();
    }
}
