//! The steps for a major upgrade in `docs/deploy.md`.

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka};

use crate::rig::{LIMIT, Rig};

/// Runs `pg_upgrade` as the owner of the data directories. Both servers are stopped.
fn pg_upgrade(old: &Postgres, new: &Postgres) {
    let owner = std::fs::metadata(new.data()).unwrap();
    let mut command = Command::new(new.programs().join("pg_upgrade"));
    command.uid(owner.uid()).gid(owner.gid()).current_dir(new.data().parent().unwrap());
    command.args(["--username=postgres", "--no-sync"]).arg("--old-bindir").arg(old.programs());
    command.arg("--old-datadir").arg(old.data()).arg("--new-datadir").arg(new.data());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "slow: runs pg_upgrade"]
fn documented_upgrade_steps_cause_no_loss_or_duplicates() {
    let mut old = Postgres::start().unwrap();
    let mut new = Postgres::builder().own_system_identifier().start().unwrap();
    let mut rig = Rig::ready_on(old.endpoint(), shared_kafka(), "upgrade", &["public.outbox"]);
    let name = rig.database.name().to_owned();
    rig.insert("before", 0, 10);

    let end = rig.value("SELECT pg_current_wal_lsn()");
    rig.call(&["run", "--until", &end]).assert_success();
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}')"));
    old.stop(Stop::Fast, LIMIT).unwrap();
    new.stop(Stop::Fast, LIMIT).unwrap();
    pg_upgrade(&old, &new);
    new.start_again().unwrap();
    rig.connect_to_port(new.endpoint().port());
    rig.call(&["run"]).assert_said(33, &[]);
    rig.call(&["checkpoint", "forget"]).assert_success();
    rig.init();

    let relay = rig.start_streaming();
    let insert = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
                  VALUES (gen_random_uuid(), 'order', 'after', 'Changed', '{\"seq\": 0}', 0)";
    new.psql(&name, insert).unwrap();
    let truth = Truth::read(&new.url(&name), &rig.outboxes[0].truth()).unwrap();
    assert_eq!(truth.rows().count(), 11);
    rig.verdict(&rig.with_partitions(truth)).assert_clean(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
