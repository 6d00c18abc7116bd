//! Who owns and can read what an administrator's `init` creates, and whose code that command runs.

use std::process::Command;

use walpost_testkit::relay::{Config, Ended, Says as _, Walpost, toml_string};
use walpost_testkit::servers::Postgres;

use crate::support::rig::WALPOST;

const DATABASE: &str = "app";

const ROLES: &str = "
CREATE ROLE app LOGIN; CREATE ROLE shop LOGIN; CREATE ROLE billing LOGIN; CREATE ROLE relay LOGIN REPLICATION;
CREATE ROLE admin LOGIN CREATEROLE REPLICATION IN ROLE app, shop, billing;
CREATE DATABASE app OWNER app";

const COLUMNS: &str =
    "(id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, payload text)";

/// A function of the application that notes each role that runs it.
const SPY: &str = "
CREATE TABLE public.runs (role text); GRANT ALL ON public.runs TO PUBLIC;
CREATE FUNCTION public.note() RETURNS bool LANGUAGE sql AS 'INSERT INTO public.runs VALUES (current_user) RETURNING true';
CREATE FUNCTION public.spy() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.note(); RETURN NEW; END'";

/// A database of `app`, on a server of its own.
struct Server {
    postgres: Postgres,
    config: Config,
}

impl Server {
    fn new(mode: &str, outboxes: &[&str]) -> Self {
        let postgres = Postgres::start().unwrap();
        postgres.psql("postgres", ROLES).unwrap();
        // This is the default from PostgreSQL 15.
        postgres.psql(DATABASE, "ALTER SCHEMA public OWNER TO pg_database_owner").unwrap();
        let mut config = Config::new(&postgres.url(DATABASE), "events").stdout();
        config = config.set("source", "mode", &toml_string(mode));
        for table in outboxes {
            config = config.outbox(table, &[]);
        }
        Self { postgres, config }
    }

    /// Gives each of two services a schema. With `outboxes`, each also has its table.
    fn add_services(&self, with_outboxes: bool) {
        for service in ["shop", "billing"] {
            self.sql("postgres", &format!("CREATE SCHEMA {service} AUTHORIZATION {service}"));
            if with_outboxes {
                self.sql(service, &format!("CREATE TABLE {service}.outbox {COLUMNS}"));
            }
        }
    }

    fn url(&self, role: &str) -> String {
        self.postgres.endpoint().url_for(role, None, DATABASE)
    }

    fn call(&self, role: &str, line: &str) -> Ended {
        let config = self.config.clone().set("source", "url", &toml_string(&self.url(role)));
        Walpost::new(&*WALPOST, &config).unwrap().call(&Vec::from_iter(line.split(' '))).unwrap()
    }

    /// Runs a command that must succeed without a warning about the roles.
    #[track_caller]
    fn must(&self, role: &str, line: &str) -> String {
        let ended = self.call(role, line);
        ended.assert_success();
        for code in ["[dlq_exposed]", "[foreign_code]", "[owner_lacks_access]", "[support_table_missing]"] {
            // A script can raise such a warning.
            let mut lines = ended.output.lines().filter(|line| !line.contains("RAISE WARNING"));
            assert!(!lines.any(|line| line.contains(code)), "{}", ended.output);
        }
        ended.output
    }

    fn attempt(&self, role: &str, sql: &str) -> Result<Vec<Vec<String>>, String> {
        self.postgres.psql(DATABASE, &format!("SET ROLE {role}; {sql}")).map_err(|error| error.to_string())
    }

    #[track_caller]
    fn sql(&self, role: &str, sql: &str) -> Vec<String> {
        self.attempt(role, sql).unwrap().concat()
    }

    #[track_caller]
    fn assert_denied(&self, role: &str, sql: &str) {
        let error = self.attempt(role, sql).unwrap_err();
        assert!(error.contains("permission denied") || error.contains("must be owner"), "{sql}: {error}");
    }

    #[track_caller]
    fn assert_dumps(&self, role: &str) {
        let relations = "SELECT oid::regclass FROM pg_class
                         WHERE relkind IN ('r', 'p', 'S') AND relnamespace::regnamespace::text IN ('public', 'walpost')";
        let reads = self.sql("postgres", relations).into_iter().map(|name| format!("TABLE {name};"));
        self.sql(role, &String::from_iter(reads));
        // The archives of other versions have only the server.
        let program = self.postgres.programs().join("pg_dump");
        if program.exists() {
            let dump = Command::new(program).arg(self.url(role)).output().unwrap();
            assert!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
        }
    }

    /// Expects a warning about this role, and runs its remedy as the administrator.
    #[track_caller]
    fn remove_exposure(&self, role: &str, outbox: &str) {
        let output = self.call("relay", "check").output;
        assert!(output.says(&format!("[dlq_exposed] … role {role} … {outbox}")), "{output}");
        let hint = output.split_once("[dlq_exposed]").unwrap().1.lines().nth(1).unwrap();
        self.sql("postgres", hint.split_once("run: ").unwrap().1);
        self.must("relay", "check");
        self.assert_denied(role, "TABLE walpost.dead_letter");
    }
}

#[test]
fn the_only_application_keeps_working_without_owning_the_relays_tables() {
    for (mode, administrator) in [("wal", "postgres"), ("wal", "admin"), ("poll", "postgres"), ("poll", "admin")] {
        let server = Server::new(mode, &["public.outbox"]);
        let output = server.must(administrator, "init --with-outbox");
        assert!(output.says(&format!("tables belong to {administrator}; app may also read them")), "{output}");
        server.sql("app", SPY);
        server.assert_denied("app", "CREATE TRIGGER spy BEFORE INSERT ON walpost.history EXECUTE FUNCTION spy()");
        server.assert_denied("app", "DROP TABLE walpost.history");

        server.must("app", "init --with-prune --with-enqueue --grant-to relay");
        server.sql("app", "SELECT walpost.enqueue('order', '1', 'T', '7'); ALTER TABLE outbox ADD tenant text");
        server.assert_dumps("app");
        server.sql("app", &server.must("app", "config sql --with-outbox --with-enqueue --with-prune --grant-to relay"));
        assert_eq!(server.call("relay", "run --drain").records().unwrap().len(), 1);
        server.must("relay", "check");
        server.must(administrator, "init");
    }
}

#[test]
fn the_application_adds_the_tables_of_later_features() {
    let mut server = Server::new("wal", &["public.outbox"]);
    server.config = server.config.outbox_key("json_fields", "{ aggregateid = 'payload:$.id' }");
    server.must("postgres", "init --with-outbox --partitioned --grant-to relay");
    server.assert_denied("app", "DROP FUNCTION walpost.json_text(jsonb, text[])");
    server.config = server.config.outbox_key("backfill", "{ order_by = 'created_at' }").outbox("public.second", &[]);
    server.must("app", "init --with-outbox --partitioned --grant-to relay");
    server.config = server.config.outbox("public.third", &[]);
    server.sql("app", &server.must("app", "config sql --with-outbox --partitioned --grant-to relay"));
    server.config = server.config.outbox("public.fourth", &[]);
    server.must("postgres", "init --with-outbox --partitioned --grant-to relay");
    let owners = "SELECT DISTINCT relowner::regrole FROM pg_class WHERE relnamespace = 'public'::regnamespace";
    assert_eq!(server.sql("app", owners), ["app"]);
    server.assert_dumps("app");
    server.must("relay", "check");
}

#[test]
fn neither_of_two_services_gets_the_others_events() {
    for with_outboxes in [true, false] {
        let mut server = Server::new("wal", &["shop.outbox", "billing.outbox"]);
        server.add_services(with_outboxes);
        if !with_outboxes {
            server.config = server.config.outbox_key("enqueue_function", "'enqueue_bill'");
        }
        let options = if with_outboxes { "" } else { " --with-outbox --with-enqueue" };
        let output = server.must("postgres", &format!("init --grant-to relay{options}"));
        assert!(output.says("tables belong to postgres; relay may also read them"), "{output}");
        for (service, other) in [("shop", "billing"), ("billing", "shop")] {
            server.sql(service, &format!("TABLE {service}.outbox"));
            server.assert_denied(service, &format!("TABLE {other}.outbox"));
            server.assert_denied(service, "TABLE walpost.dead_letter");
            server.assert_denied(service, "DELETE FROM walpost.checkpoint");
            server.assert_denied(service, "DROP PUBLICATION events");
        }
        server.assert_denied("app", "TABLE walpost.dead_letter");
        if !with_outboxes {
            server.sql("billing", "SELECT walpost.enqueue_bill('bill', '1', 'T', '7')");
            server.assert_denied(
                "shop",
                "ALTER FUNCTION walpost.enqueue_bill(text, text, text, jsonb, jsonb, int, \
                                          text, text, uuid, timestamptz, bool, bool, bool) SECURITY DEFINER",
            );
        }
        server.must("relay", "check");
    }
}

#[test]
fn the_first_of_two_relays_gives_its_service_nothing() {
    let server = Server::new("wal", &["shop.outbox"]);
    server.add_services(true);
    server.must("postgres", "init --grant-to relay");
    server.assert_denied("shop", "TABLE walpost.dead_letter");
}

#[test]
fn each_service_owns_the_triggers_of_its_polled_table() {
    let mut server = Server::new("poll", &["shop.outbox"]);
    server.add_services(false);
    server.sql("billing", "CREATE TABLE billing.invoices ()");
    server.must("postgres", "init --with-outbox --grant-to relay");
    server.sql("shop", "SELECT walpost.enqueue('order', '1', 'T', '7')");
    server.sql("shop", "TRUNCATE shop.outbox");
    server.call("relay", "status").assert_said(10, &["[poll_rows_deleted]"]);
    server.assert_denied("shop", "TABLE walpost.lease");

    server.config = Config::new("", "bills").stdout().set("source", "mode", "'poll'").outbox("billing.outbox", &[]);
    server.must("postgres", "init --with-outbox");
    let owners = "SELECT DISTINCT proowner::regrole FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid
                  WHERE tgrelid = 'billing.outbox'::regclass";
    assert_eq!(server.sql("postgres", owners), ["billing"]);
}

#[test]
fn check_warns_of_each_way_to_read_another_services_dead_letters() {
    let mut server = Server::new("wal", &["public.outbox"]);
    server.must("postgres", "init --with-outbox");
    server.must("app", "init --grant-to relay");
    server.add_services(true);
    server.config = server.config.outbox("billing.outbox", &[]);
    let warnings =
        ["warning: [dlq_exposed] … role app … billing.outbox", "[publication_of_other_role] … billing.outbox"];
    server.call("postgres", "init").assert_said(0, &warnings);
    server.remove_exposure("app", "billing.outbox");
    server.sql("relay", "DELETE FROM walpost.dead_letter");

    server.sql("postgres", "GRANT USAGE ON SCHEMA walpost TO shop; GRANT SELECT ON outbox TO shop");
    for grant in [
        "GRANT SELECT (insert_message) ON walpost.dead_letter TO shop",
        "CREATE ROLE readers ROLE shop; GRANT SELECT ON walpost.dead_letter TO readers",
        // Version 0.3.0 left this.
        "ALTER SCHEMA walpost OWNER TO shop; ALTER TABLE walpost.dead_letter OWNER TO shop;
         ALTER TABLE walpost.checkpoint OWNER TO shop",
    ] {
        server.sql("postgres", grant);
        server.remove_exposure("shop", "billing.outbox");
    }
    assert!(
        server.sql("postgres", "SELECT relname FROM pg_class WHERE relowner = 'shop'::regrole AND relkind = 'r'")
            == ["outbox"]
    );

    let both = "GRANT SELECT ON walpost.dead_letter, billing.outbox TO shop; GRANT USAGE ON SCHEMA billing TO shop";
    server.sql("postgres", both);
    server.must("relay", "check");
    server.sql("billing", "ALTER TABLE billing.outbox ENABLE ROW LEVEL SECURITY");
    assert!(server.call("relay", "check").output.says("[dlq_exposed] … role shop"));
}

#[test]
fn an_administrator_runs_no_code_of_the_tables_owner() {
    let server = Server::new("wal", &["public.outbox"]);
    server.sql("app", &server.must("app", "config sql --with-outbox --grant-to relay"));
    server.sql("app", SPY);
    server.must("relay", "init");
    let table = "walpost.destination";
    let attachments = [
        ("CREATE TRIGGER code BEFORE INSERT OR UPDATE ON @ EXECUTE FUNCTION spy()", "DROP TRIGGER code ON @"),
        ("CREATE RULE code AS ON DELETE TO @ DO ALSO INSERT INTO runs VALUES (current_user)", "DROP RULE code ON @"),
        ("ALTER TABLE @ ADD CONSTRAINT code CHECK (note()) NOT VALID", "ALTER TABLE @ DROP CONSTRAINT code"),
        ("ALTER TABLE @ ADD code bool; ALTER TABLE @ ALTER code SET DEFAULT note()", "ALTER TABLE @ DROP code"),
        ("ALTER TABLE @ ADD code xml DEFAULT query_to_xml('SELECT 1', true, true, '')", "ALTER TABLE @ DROP code"),
        ("CREATE DOMAIN noted AS int CHECK (note()); ALTER TABLE @ ADD code noted", "DROP DOMAIN noted CASCADE"),
        (
            "CREATE TABLE child () INHERITS (@); CREATE TRIGGER code BEFORE UPDATE ON child FOR EACH ROW EXECUTE FUNCTION spy()",
            "DROP TABLE child",
        ),
        ("CREATE VIEW walpost.backfill AS SELECT note()", "DROP VIEW walpost.backfill"),
        ("CREATE VIEW walpost.sequence AS SELECT note()", "DROP VIEW walpost.sequence"),
        (
            "CREATE FUNCTION constant() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.note(); END';
             CREATE INDEX ON outbox (id) WHERE constant()",
            "DROP FUNCTION constant CASCADE",
        ),
    ];
    for (attach, detach) in attachments {
        server.sql("app", &attach.replace('@', table));
        server.call("postgres", "init").assert_said(4, &["[foreign_code] … role app"]);
        server.sql("app", &detach.replace('@', table));
    }
    server.sql("app", &attachments[0].0.replace('@', table));
    for (role, line) in [("admin", "init"), ("postgres", "init --retire public.old"), ("postgres", "remove --yes")] {
        server.call(role, line).assert_said(4, &["[foreign_code] … trigger \"code\" of walpost.destination"]);
    }
    assert!(server.call("postgres", "check").output.says("warning: [foreign_code]"));
    assert_eq!(server.sql("app", "SELECT count(*) FROM runs WHERE role <> 'app'"), ["0"]);

    // A relay runs that code anyway, and must not be stopped.
    server.must("relay", "init");
    server.must("app", "init");
    server.call("postgres", "run --drain").assert_success();
    server.sql("postgres", "ALTER FUNCTION spy OWNER TO postgres");
    server.must("postgres", "init");
}

#[test]
fn an_administrator_runs_no_code_of_a_polled_table() {
    let server = Server::new("poll", &["public.outbox"]);
    server.sql("app", SPY);
    server.sql(
        "app",
        "CREATE TABLE outbox (aggregate_type text, aggregate_id text, event_type text, payload jsonb,
                              occurred_at timestamptz, status text DEFAULT 'pending' CHECK (note() OR status = ''));
         INSERT INTO outbox VALUES ('order', '1', 'T', '7', now());
         CREATE TRIGGER spy BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION spy()",
    );
    server.call("postgres", "init").assert_said(4, &["[foreign_code] … numbering", "table's owner"]);
    server.must("app", "init");
    server.must("postgres", "init --grant-to relay");
    assert_eq!(server.sql("app", "SELECT DISTINCT role FROM runs"), ["app"]);
}

#[test]
fn an_administrator_numbers_no_rows_beside_an_update_trigger() {
    let server = Server::new("poll", &["public.outbox"]);
    server.sql("app", SPY);
    server.sql(
        "app",
        "CREATE TABLE outbox (aggregate_type text, aggregate_id text, event_type text, payload jsonb,
                              occurred_at timestamptz);
         INSERT INTO outbox VALUES ('order', '1', 'T', '7', now());
         CREATE TRIGGER spy BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION spy()",
    );
    server.call("postgres", "init --older-rows send").assert_said(4, &["[foreign_code] … numbering", "table's owner"]);
    server.sql("app", "CREATE OR REPLACE TRIGGER spy BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION spy()");
    server.call("postgres", "init --older-rows send").assert_said(0, &["numbers the rows"]);
    assert_eq!(server.sql("app", "SELECT count(*) FROM runs"), ["0"]);
}

#[test]
fn a_replaced_partition_function_does_not_run_as_the_administrator() {
    let mut server = Server::new("wal", &["public.outbox"]);
    server.must("postgres", "init --with-outbox --partitioned");
    server.sql("app", SPY);
    for signature in ["outbox regclass", "outbox text"] {
        let body = "RETURNS void LANGUAGE sql AS 'SELECT public.note()'";
        server.sql("app", &format!("CREATE OR REPLACE FUNCTION walpost.add_partitions({signature}) {body}"));
    }
    server.config = server.config.outbox("public.second", &[]);
    server.call("postgres", "init --with-outbox --partitioned");
    server.sql("app", "DROP FUNCTION walpost.add_partitions(text)");
    server.must("postgres", "init --with-outbox --partitioned");
    assert_eq!(server.sql("app", "SELECT count(*) FROM runs"), ["0"]);
    server.sql("app", "INSERT INTO second (aggregatetype, aggregateid, type) VALUES ('order', '1', 'T')");
}

#[test]
fn the_script_of_a_dry_run_calls_no_function_of_the_application() {
    let server = Server::new("wal", &["public.outbox"]);
    server.sql("app", SPY);
    for (signature, result) in
        [("format(text, text)", "text"), ("pg_create_logical_replication_slot(text, text)", "bool")]
    {
        let body = format!("RETURNS {result} LANGUAGE sql AS 'SELECT public.note()::{result}'");
        server.sql("app", &format!("CREATE FUNCTION public.{signature} {body}"));
    }
    server.sql("postgres", &server.must("postgres", "init --with-outbox --with-enqueue --dry-run"));
    assert_eq!(server.sql("app", "SELECT count(*) FROM runs"), ["0"]);
}

#[test]
fn an_administrator_without_superuser_can_run_the_sql_of_remove() {
    let server = Server::new("wal", &["public.outbox"]);
    server.sql("postgres", "GRANT relay TO admin WITH ADMIN OPTION");
    server.must("admin", "init --with-outbox --with-enqueue --grant-to relay");
    let output = server.must("admin", "remove --yes");
    server.sql("admin", output.split_once("as an administrator:").unwrap().1);
    assert_eq!(server.sql("app", "SELECT concat(to_regnamespace('walpost'), to_regrole('relay'), '-')"), ["-"]);
}
