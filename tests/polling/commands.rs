//! The commands, through a pooler and with few privileges.

use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{PgBouncer, Postgres, shared_kafka};

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, eventually};

#[test]
fn everything_works_through_pgbouncer_with_a_plain_role_and_no_logical_wal() {
    let postgres = Postgres::builder().setting("wal_level", "replica").start().unwrap();
    let pooler = PgBouncer::start(postgres.endpoint()).unwrap();
    let mut rig = Polling::empty_on(postgres.endpoint(), shared_kafka(), "poll_pooler", &[]);
    let name = rig.database.name().to_owned();
    rig.sql(&format!(
        "CREATE ROLE relay LOGIN; ALTER ROLE relay SET default_transaction_isolation = serializable; \
         ALTER DATABASE {name} SET DateStyle = 'German'; ALTER DATABASE {name} SET TimeZone = 'Asia/Tokyo'"
    ));
    rig.set("source", "url", &toml_string(&pooler.url(&name)));
    rig.call(&["init", "--with-outbox"]).assert_success();
    let as_relay = toml_string(&pooler.endpoint().url_for("relay", None, &name));
    rig.set("source", "url", &as_relay);
    rig.call(&["check"]).assert_said(5, &["[outbox_update_denied]", "[lease_table_denied]"]);
    rig.set("source", "url", &toml_string(&pooler.url(&name)));
    rig.call(&["init", "--grant-to", "relay"]).assert_success();
    rig.set("source", "url", &as_relay);
    rig.call(&["check"]).assert_success();
    rig.call(&["status"]).assert_said(10, &["[poll_no_instance]"]);

    rig.write(1, 2000, 20);
    rig.sql("UPDATE outbox SET headers = '[1]' WHERE id = 1999; UPDATE outbox SET status = 'sent' WHERE id = 2000");
    let relays = [rig.start_polling(), rig.start_polling()];
    rig.wait_for_count("status = 'sent'", 1999);
    let status: serde_json::Value = serde_json::from_str(&rig.status_of(&relays[0], &["--json"]).output).unwrap();
    assert_eq!((&status["healthy"], &status["poll"]["dead"]), (&true.into(), &1.into()), "{status}");
    let reconciled = rig.call(&["reconcile", "--since", "1h", "--json"]);
    let counts = &serde_json::from_str::<serde_json::Value>(&reconciled.output).unwrap()["counts"];
    let expected = [1998, 1, 1].map(serde_json::Value::from);
    assert_eq!([&counts["matching"], &counts["dead_lettered"], &counts["missing"]], expected.each_ref(), "{counts}");
    rig.call(&["reconcile", "--since", "1h", "--publish-missing", "--yes"]).assert_success();
    rig.sql("UPDATE outbox SET headers = NULL WHERE id = 1999");
    rig.call(&["dlq", "replay", "1999", "--yes"]).assert_success();
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=2000), 0);
    rig.call(&["reconcile", "--since", "1h"]).assert_success();

    for relay in relays {
        let ended = relay.stop(LIMIT).unwrap();
        ended.assert_success();
        assert!(!ended.log.contains("poll_statement_failed"), "{}", ended.log);
    }
    rig.write(2001, 2010, 1);
    rig.sql("UPDATE outbox SET occurred_at = now() - interval '2 days' WHERE id > 500");
    rig.set("retention", "batch_rows", "400");
    let archive = rig.walpost.folder().display().to_string();
    rig.call(&["prune", "--older-than", "1d"]).assert_said(0, &["1500 rows to remove", "dry run"]);
    rig.call(&["prune", "--older-than", "1d", "--archive", &archive, "--yes"]).assert_said(0, &["removed 1500 rows"]);
    rig.wait_for_count("id <= 500 OR status = 'pending'", 510);
    let files = std::fs::read_dir(&archive).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    assert_eq!(files.filter(|name| name.ends_with(".jsonl.gz")).count(), 4);
    rig.set("retention", "older_than", r#""published""#);
    rig.set("retention", "interval_ms", "1000");
    let _relay = rig.start_polling();
    eventually("the relay to prune", || rig.value("SELECT count(*) FROM outbox") == "0");
    rig.assert_in_order(1..=2010);
}

#[test]
fn features_of_wal_mode_are_refused_by_name() {
    let mut rig = Polling::ready("poll_refusals");
    for command in [
        &["checkpoint", "show"][..],
        &["repair"],
        &["run", "--until", "0/1"],
        &["init", "--with-outbox", "--partitioned"],
        &["dlq", "unmark", "--all"],
    ] {
        let ended = rig.call(command);
        assert!(ended.code() == Some(2) && ended.log.contains("needs_wal_mode"), "{command:?}: {}", ended.log);
    }
    rig.configure(|config| {
        let config = config.outbox("public.other", &[]).outbox_key("backfill", r#"{ order_by = "id" }"#);
        config.set("checkpoint", "store", r#""kafka""#).set("poll.statuses", "dead", r#""sent""#)
    });
    let keys = ["outbox[1]: ", "outbox[1].backfill", "checkpoint.store", "poll.statuses"];
    rig.call(&["config", "check"]).assert_said(3, &keys);
}
