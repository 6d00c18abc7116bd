//! A server that Patroni manages. A session with Patroni's `application_name` stands in for it.

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig, while_locked};

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn init_replaces_only_an_unused_slot_of_patroni_and_check_warns() {
    let postgres = Postgres::start().unwrap();
    let rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "patroni", &["public.outbox"]);
    let name = rig.database.name();
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"));
    // Decoding this row would fail, because it is older than the publication.
    rig.insert("early", 0, 1);
    let created_at = rig.slot("confirmed_flush_lsn");
    rig.call(&["init"]).assert_said(4, &[name]);

    while_locked(&rig.database, "SET application_name = 'Patroni heartbeat'", || {
        rig.sql("CREATE PUBLICATION of_another_consumer");
        rig.call(&["init"]).assert_said(4, &[name]);
        rig.sql("DROP PUBLICATION of_another_consumer");
        rig.call(&["init", "--dry-run"]).assert_said(0, &["pg_drop_replication_slot"]);
        assert_eq!(rig.slot("confirmed_flush_lsn"), created_at);
        rig.init();
        rig.call(&["check"]).assert_said(0, &["ignore_slots", name]);

        let relay = rig.start_streaming();
        rig.insert("key", 0, 10);
        let published = format!("{} WHERE aggregateid = 'key'", rig.outboxes[0].truth());
        let truth = rig.with_partitions(Truth::read(&rig.database.url(), &published).unwrap());
        rig.fatal_error(&truth).assert_clean(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();

        // A slot that has a checkpoint is never replaced.
        rig.sql(&format!("DROP PUBLICATION {name}"));
        rig.call(&["init"]).assert_said(4, &[name]);
    });
    assert!(!rig.call(&["check"]).output.contains("ignore_slots"));
}
