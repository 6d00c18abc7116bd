//! After a promotion, earlier prunes excuse no delete, and the outbox's owner still needs no REPLICATION.

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka};

use super::deletes::assert_unexplained;
use super::publication::{connect_as, create_role};
use crate::support::events::{call, insert, keys, prune_published};
use crate::support::rig::{LIMIT, Rig, eventually};

const TABLE: &str = "CREATE TABLE events (id bigserial PRIMARY KEY, aggregateid text, payload text, created_at timestamptz DEFAULT now())";

fn outbox_on(server: &Postgres, label: &str) -> Rig {
    let mut rig = Rig::empty_on(server.endpoint(), shared_kafka(), label);
    rig.sql(TABLE);
    rig.add_table("public.events", "events", &[]);
    rig
}

fn promote(server: &Postgres) {
    assert_eq!(server.endpoint().value("postgres", "SELECT pg_promote()").unwrap(), "t");
}

/// Makes a primary a standby, and promotes it again, as two switchovers do. It keeps its slots.
fn switch_over_and_back(server: &mut Postgres) {
    server.stop(Stop::Fast, LIMIT).unwrap();
    std::fs::write(server.data().join("standby.signal"), "").unwrap();
    server.start_again().unwrap();
    promote(server);
}

fn prune_five_rows(rig: &Rig) {
    insert(rig, "key", 5, "0");
    rig.catch_up();
    prune_published(rig).assert_said(0, &["removed 5 rows"]);
}

#[test]
fn a_prune_on_the_former_primary_excuses_no_delete() {
    let mut primary = Postgres::builder().start().unwrap();
    primary.psql("postgres", "SELECT pg_create_physical_replication_slot('standby', true)").unwrap();
    let mut rig = outbox_on(&primary, "promoted_deletes");
    let name = rig.database.name().to_owned();
    rig.init();
    primary.stop(Stop::Fast, LIMIT).unwrap();
    // A copy of a stopped server has the same time of the last reset, until it crashes.
    let copy = Postgres::builder().standby_of(&primary, &name);
    let mut standby = copy.start().unwrap();
    primary.start_again().unwrap();
    prune_five_rows(&rig);
    let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{}'", rig.value("SELECT pg_current_wal_flush_lsn()"));
    eventually("the standby", || standby.endpoint().value("postgres", &replayed).unwrap() == "t");
    promote(&standby);

    rig.configure(|config| config.set("source", "url", &toml_string(&standby.url(&name))));
    call(&rig, "repair --recreate --accept-gap --yes").assert_success();
    rig.catch_up();
    let delete_two = "INSERT INTO events (aggregateid) VALUES ('a'), ('b'); DELETE FROM events";
    let reports_two = || call(&rig, "repair --accept-deletes").output.says("no prune accounts for 2 deleted");
    standby.psql(&name, delete_two).unwrap();
    eventually("the deletes", reports_two);

    // This is the entry of an earlier release.
    standby.psql(&name, "UPDATE walpost.history SET progress = progress - 'counters_1'").unwrap();
    assert!(reports_two());

    standby.restart(Stop::Immediate).unwrap();
    standby.psql(&name, delete_two).unwrap();
    eventually("the deletes after a crash", reports_two);
}

#[test]
fn a_primary_that_has_kept_its_counters_still_explains_its_prunes() {
    let mut server = Postgres::builder().start().unwrap();
    let rig = outbox_on(&server, "promoted_again");
    rig.init();
    prune_five_rows(&rig);
    assert_unexplained(&rig, 5, 0);
    switch_over_and_back(&mut server);
    // PostgreSQL 14 resets the counters on a standby.
    let kept: u32 = rig.value("SELECT pg_stat_get_tuples_deleted('events'::regclass)").parse().unwrap();
    prune_five_rows(&rig);
    assert_unexplained(&rig, kept + 5, 0);
    insert(&rig, "key", 1, "0");
    rig.sql("DELETE FROM events");
    assert_unexplained(&rig, kept + 6, 1);
}

#[test]
fn the_owner_needs_no_replication_before_or_after_the_relay_has_run_on_the_new_timeline() {
    let mut server = Postgres::builder().start().unwrap();
    let mut rig = outbox_on(&server, "promoted_owner");
    let name = rig.database.name().to_owned();
    let owner = create_role(&rig, "owner", "");
    let relay = create_role(&rig, "relay", "REPLICATION");
    let observer = create_role(&rig, "observer", "IN ROLE pg_read_all_data");
    rig.sql(&format!("ALTER DATABASE {name} OWNER TO {owner}; ALTER TABLE events OWNER TO {owner}"));
    let init = format!("init --with-prune --grant-to {relay}");
    call(&rig, &init).assert_success();
    connect_as(&mut rig, &relay);
    insert(&rig, "before", 1, "0");
    rig.catch_up();
    switch_over_and_back(&mut server);

    connect_as(&mut rig, &owner);
    call(&rig, &init).assert_success();
    call(&rig, "repair --accept-deletes").assert_said(4, &["[role_lacks_replication]", "the relay's role"]);
    connect_as(&mut rig, &observer);
    call(&rig, "status").assert_said(10, &[]);
    assert!(!call(&rig, "status").output.says("[checkpoint_on_old_timeline]"));

    connect_as(&mut rig, &relay);
    rig.catch_up();
    connect_as(&mut rig, &owner);
    for command in [init.as_str(), "init --dry-run", "repair --accept-deletes", "explain --key before", "history"] {
        call(&rig, command).assert_success();
    }

    // The owner's commands have discarded no proof.
    connect_as(&mut rig, &relay);
    prune_published(&rig).assert_success();
    assert_eq!(keys(&rig), "");
}
