//! `init`, `check` and `run` report every way in which an outbox row could miss the stream. `init` checks before it
//! changes anything.

mod adoption;
mod bypasses;
mod config;
mod describing;
mod destination;
mod dry_run;
mod first_events;
mod generated;
mod input;
mod marker_indexes;
mod migrations;
mod missing;
mod moves;
mod neighbours;
mod older_rows;
mod ownership;
mod production;
mod questions;
mod refusals;
mod repair;
mod routines;
mod secrets;
mod shapes;
mod shards;
mod short_migration;
mod trial;
mod tutorial;
mod updates;
mod waits;
mod writing;

use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::rig::Rig;

const COLUMNS: &str = "id int, aggregatetype text, aggregateid text, payload text";

/// Sets up an empty database and a relay that prints the rows of `public.outbox`.
fn printing(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    rig
}

/// Fails if `init` has created its schema or a slot, or has published a table.
#[track_caller]
fn assert_untouched(rig: &Rig) {
    let count = "SELECT (SELECT count(*) FROM pg_namespace WHERE nspname = 'walpost') \
                 + (SELECT count(*) FROM pg_replication_slots WHERE database = current_database()) \
                 + (SELECT count(*) FROM pg_publication_rel)";
    assert_eq!(rig.value(count), "0");
}

#[test]
fn init_changes_nothing_on_a_server_that_cannot_stream() {
    let postgres = Postgres::builder().setting("wal_level", "replica").setting("max_wal_senders", "0").start().unwrap();
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "replica");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]).set("source", "create", "true"));
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS})"));
    for command in [&["init"] as &[_], &["init", "--dry-run"], &["run"]] {
        rig.call(command).assert_said(4, &["wal_level = logical", "max_wal_senders"]);
        assert_untouched(&rig);
    }
}

#[test]
fn init_changes_nothing_for_a_table_that_run_would_refuse() {
    let mut rig = printing("unfit");
    rig.configure(|config| config.set("source", "create", "true"));
    let cases = [
        ("CREATE TABLE outbox (id int, aggregatetype text, payload text)", "aggregateid"),
        ("CREATE TABLE outbox (id int, aggregatetype numeric, aggregateid text, payload text)", "aggregatetype"),
        (
            "CREATE TABLE outbox (id int, aggregatetype text, aggregateid text GENERATED ALWAYS AS ('k') STORED, \
             payload text)",
            "aggregateid",
        ),
        ("CREATE UNLOGGED TABLE outbox (@)", "SET LOGGED"),
        ("CREATE TABLE stored (@); CREATE VIEW outbox AS TABLE stored", "view"),
        ("CREATE TABLE outbox (@) PARTITION BY LIST (id); CREATE PUBLICATION $", "--alter-publication via-root"),
    ];
    for (ddl, value) in cases {
        rig.sql(&ddl.replace('@', COLUMNS).replace('$', rig.database.name()));
        for command in ["init", "run"] {
            rig.call(&[command]).assert_said(4, &["public.outbox", value]);
            assert_untouched(&rig);
        }
        rig.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public");
    }
    rig.configure(|config| config.outbox("public.second", &[("table.field.event.key", "tenant")]));
    rig.call(&["init", "--with-outbox"]).assert_said(4, &["public.second", "tenant"]);
    assert_eq!(rig.value("SELECT to_regclass('second') IS NULL"), "t");
}

#[test]
fn init_names_row_filters_and_refuses_column_lists_that_omit_a_routed_column() {
    let rig = printing("narrowed");
    if rig.value("SELECT current_setting('server_version_num')::int < 150000") == "t" {
        return;
    }
    let name = rig.database.name();
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}); CREATE PUBLICATION {name} FOR TABLE outbox (id, payload)"));
    rig.call(&["init"]).assert_said(4, &["aggregatetype", "aggregateid"]);
    rig.sql(&format!("ALTER PUBLICATION {name} SET TABLE outbox WHERE (id > 17)"));
    rig.call(&["init"]).assert_said(0, &["(id > 17)"]);
}
