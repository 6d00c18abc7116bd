//! `walpost init` leaves the same objects, owners and grants as in the releases, apart from [`corrected`].

use std::collections::BTreeSet;
use std::fs;

use walpost_testkit::relay::{Config, Walpost, toml_string};
use walpost_testkit::servers::Postgres;

use super::{fixture_paths, save};
use crate::support::rig::WALPOST;

const DATABASE: &str = "shop";
const ADMINISTRATOR: &str = "postgres";
const OWNER: &str = "shop_owner";

const CREATE_DATABASE: &str = "
CREATE ROLE shop_owner LOGIN REPLICATION;
CREATE ROLE orders;
CREATE ROLE relay LOGIN REPLICATION;
CREATE DATABASE shop OWNER shop_owner";

/// The outbox of a service whose role does not own the database.
const CREATE_OUTBOX: &str = "
CREATE TABLE outbox (
    id bigserial PRIMARY KEY, message_id uuid, aggregate_type text, aggregate_id text, event_type text, payload jsonb,
    headers jsonb, occurred_at timestamptz DEFAULT now());
ALTER TABLE outbox OWNER TO orders";

/// One way to run `init`.
struct Setup {
    /// Part of the fixture's name.
    name: &'static str,
    role: &'static str,
    has_outbox: bool,
    arguments: &'static [&'static str],
}

impl Setup {
    /// Runs `init` on a new server, because the names of the roles must be the same in every run.
    fn catalog(&self, mode: &str) -> BTreeSet<String> {
        let postgres = Postgres::start().unwrap();
        postgres.psql("postgres", CREATE_DATABASE).unwrap();
        let url = postgres.endpoint().url_for(self.role, None, DATABASE);
        let mut config = Config::new(&url, "compat").stdout().outbox("public.outbox", &[]);
        config = config.set("source", "mode", &toml_string(mode));
        if self.has_outbox {
            postgres.psql(DATABASE, CREATE_OUTBOX).unwrap();
            config = config.outbox_key("layout", "'walpost'");
        }
        let walpost = Walpost::new(&*WALPOST, &config).unwrap();
        walpost.call(&[&["init"], self.arguments].concat()).unwrap().assert_success();
        postgres.psql(DATABASE, include_str!("catalog.sql")).unwrap().into_iter().flatten().collect()
    }

    /// Up to version 0.8.0, a new polled table was ordered by its primary key.
    fn with_own_id(&self, released: &BTreeSet<String>) -> BTreeSet<String> {
        let owner = if self.has_outbox { "orders" } else { OWNER };
        let mut lines = BTreeSet::from([
            "table public.outbox: column walpost_id bigint NOT NULL IDENTITY".to_owned(),
            "table public.outbox: CREATE UNIQUE INDEX outbox_walpost_id ON public.outbox USING btree (walpost_id)"
                .to_owned(),
            format!("sequence public.outbox_walpost_id_seq: owner {owner}"),
        ]);
        if self.arguments.contains(&"--grant-to") {
            // The sequence of an existing table's own key is not walpost's.
            let columns: &[&str] = if self.has_outbox { &["walpost_id"] } else { &["id", "walpost_id"] };
            for column in columns {
                lines.insert(format!("sequence public.outbox_{column}_seq: grant SELECT, UPDATE to relay"));
            }
        }
        for line in released {
            let is_index = line.contains("CREATE INDEX outbox_walpost_");
            lines.insert(if is_index { line.replace(", id)", ", walpost_id)") } else { line.clone() });
        }
        lines
    }

    fn assert_unchanged_in(&self, modes: &[&str]) {
        for mode in modes {
            let file = format!("catalogs/{mode}_{}.txt", self.name);
            let catalog = self.catalog(mode);
            save(&file, Vec::from_iter(catalog.clone()).join("\n") + "\n");
            for path in fixture_paths(&file) {
                let text = fs::read_to_string(&path).unwrap();
                let mut released: BTreeSet<String> = text.lines().flat_map(|line| corrected(line, self.role)).collect();
                let mut catalog = catalog.clone();
                if text.contains("walpost.lease") && !text.contains("keep_unsent") {
                    released.retain(|line| !is_about_triggers(line));
                    catalog.retain(|line| !is_about_triggers(line));
                }
                if text.contains("keep_unsent") {
                    released.retain(|line| !is_trigger_code(line));
                    catalog.retain(|line| !is_trigger_code(line));
                }
                if text.contains("keep_unsent") && !text.contains("keep_order") {
                    let is_of_order =
                        |line: &String| line.contains("keep_order") || line.contains("INITIALLY DEFERRED");
                    let trigger: Vec<String> = catalog.extract_if(.., is_of_order).collect();
                    assert_eq!(trigger.len(), 2, "a table with a serial ID has the order trigger: {trigger:#?}");
                }
                if *mode == "wal" && !self.has_outbox && !text.contains("keep_values") {
                    let trigger: Vec<String> = catalog.extract_if(.., |line| line.contains("keep_values")).collect();
                    assert_eq!(trigger.len(), 3, "a new table has the trigger against updates: {trigger:#?}");
                }
                if *mode == "wal" && !text.contains("deferred_topic") {
                    // Version 2 of the schema has added that table, with the privileges of the DLQ, and four indexes.
                    let privileges = released.iter().filter(|line| is_privilege_on_dlq(line));
                    let expected = Vec::from_iter(privileges.map(|line| line.replace("dead_letter", "deferred_topic")));
                    assert!(expected.iter().all(|line| catalog.contains(line)), "{expected:#?}");
                    catalog.retain(|line| !line.contains("deferred_topic") && !line.contains("AND (attempts "));
                }
                if *mode == "poll" && !text.contains("walpost_id") {
                    released = self.with_own_id(&released);
                }
                let missing = &released - &catalog;
                let added = &catalog - &released;
                assert!(catalog == released, "{}\nmissing: {missing:#?}\nadded: {added:#?}", path.display());
            }
        }
    }
}

/// Version 0.3.0 gave the schema and the relay's tables to the application's owner. They now stay with the role that runs
/// `init`, and that owner gets privileges instead.
fn corrected(line: &str, creator: &str) -> Vec<String> {
    let Some((object, owner)) = line.split_once(": owner ").filter(|(_, owner)| *owner != creator) else {
        return vec![line.to_owned()];
    };
    let privileges = match object {
        "schema walpost" => "CREATE, USAGE",
        _ if object.starts_with("table walpost.") => "DELETE, INSERT, SELECT, UPDATE",
        _ if object.starts_with("sequence walpost.") && object.ends_with("_id_seq") => "SELECT, UPDATE",
        _ => return vec![line.to_owned()],
    };
    vec![format!("{object}: owner {creator}"), format!("{object}: grant {privileges} to {owner}")]
}

/// Up to version 0.7.0, only a new polled table had triggers, and they only recorded its removed rows. The owner of an
/// existing one now needs to see whether a poller has started.
fn is_about_triggers(line: &str) -> bool {
    let functions = ["walpost.record_removed_rows", "walpost.keep_order_", "walpost.keep_unsent_"];
    let others = [
        "table public.outbox: TRIGGER DEFERRABLE INITIALLY DEFERRED",
        "schema walpost: grant USAGE to orders",
        "column walpost.publisher.source: grant SELECT to orders",
    ];
    functions.iter().any(|name| line.contains(name)) || others.contains(&line)
}

fn is_privilege_on_dlq(line: &str) -> bool {
    line.starts_with("table walpost.dead_letter: grant ") || line.starts_with("table walpost.dead_letter: owner ")
}

/// `init` replaces the code of the triggers in an upgrade, which other tests show. Their owners and grants stay.
fn is_trigger_code(line: &str) -> bool {
    let is_body = line.starts_with("function walpost.keep_") && line.contains(": body ");
    is_body
        || line.contains("CREATE CONSTRAINT TRIGGER walpost_order")
        || line.contains("CREATE TRIGGER walpost_deleted")
}

#[test]
fn administrator_creates_the_released_objects() {
    let arguments = &["--with-outbox", "--with-enqueue", "--with-prune", "--grant-to", "relay"];
    let setup = Setup { name: "administrator", role: ADMINISTRATOR, has_outbox: false, arguments };
    setup.assert_unchanged_in(&["wal", "poll"]);
}

#[test]
fn database_owner_creates_the_released_objects() {
    let setup = Setup { name: "owner", role: OWNER, has_outbox: false, arguments: &["--with-outbox"] };
    setup.assert_unchanged_in(&["wal", "poll"]);
}

#[test]
fn existing_outbox_gets_the_released_objects() {
    let setup = Setup { name: "existing", role: ADMINISTRATOR, has_outbox: true, arguments: &["--grant-to", "relay"] };
    setup.assert_unchanged_in(&["wal", "poll"]);
}

#[test]
fn partitioned_outbox_gets_the_released_objects() {
    let arguments = &["--with-outbox", "--partitioned", "--grant-to", "relay"];
    let setup = Setup { name: "partitioned", role: ADMINISTRATOR, has_outbox: false, arguments };
    setup.assert_unchanged_in(&["wal"]);
}
