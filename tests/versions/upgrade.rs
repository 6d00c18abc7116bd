//! The steps for a major upgrade in `docs/changes.md`.

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig};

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
    new.upgrade_from(&mut old).unwrap();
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
    rig.fatal_error(&rig.with_partitions(truth)).assert_clean(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
