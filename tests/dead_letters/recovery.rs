//! An operator finds dead letters of a running relay, corrects their rows and replays them.

use crate::support::rig::{LIMIT, Rig, eventually};

/// A relay that writes to standard output, for an outbox without a primary key.
fn keyless_outbox(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.sql("CREATE TABLE outbox (id serial, aggregatetype text, aggregateid text, payload text)");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    rig.init();
    rig
}

fn wait_for_count(rig: &Rig, condition: &str, count: usize) {
    let query = format!("SELECT count(*) FROM walpost.dead_letter WHERE {condition}");
    eventually(&query, || rig.value(&query) == count.to_string());
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn replay_changed_sends_corrected_rows_and_status_counts_open_entries() {
    let rig = keyless_outbox("corrected");
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO outbox SELECT n, NULL, 'k', 'old' FROM generate_series(1, 200) AS n");
    rig.sql("INSERT INTO outbox VALUES (201, NULL, 'gone', 'old')");
    wait_for_count(&rig, "state = 'waiting'", 201);
    let status = rig.call(&["status"]);
    status.assert_said(10, &["[rows_would_fail]"]);
    status.assert_said(10, &["status: … 2 events have failed", "199 events are parked", "walpost dlq list"]);

    rig.sql("UPDATE outbox SET aggregatetype = 'order', payload = 'new'; DELETE FROM outbox WHERE id = 201");
    rig.call(&["dlq", "replay", "--all", "--changed", "--yes"]).assert_success();
    let records = relay.wait_for_output(200, LIMIT).unwrap();
    for (id, record) in (1..).zip(&records) {
        let expected = (Some(id.to_string()), "outbox.event.order", "new".to_owned());
        assert_eq!((record.id().map(str::to_owned), record.topic.as_str(), record.value_text()), expected);
    }
    wait_for_count(&rig, "state = 'sent'", 200);
    wait_for_count(&rig, "state = 'waiting' AND reason LIKE '%walpost dlq replay --id 201'", 1);

    let log = relay.stop(LIMIT).unwrap().log;
    assert!(log.contains(r#"code="dlq_summary""#), "{log}");
    assert!(log.lines().filter(|line| line.contains(" letter=")).count() < 100, "{log}");
}

#[test]
fn replay_changed_reads_the_columns_that_the_table_has_now() {
    for keep in ["row", "reference"] {
        let mut rig = Rig::empty(&format!("added_{keep}"));
        rig.sql("CREATE TABLE outbox (id serial PRIMARY KEY, old int, aggregatetype text, aggregateid text, payload text, kind text)");
        let router = [("table.fields.additional.placement", "kind:header")];
        rig.configure(|config| {
            config.stdout().outbox("public.outbox", &router).set("dead_letter", "keep", &format!("{keep:?}"))
        });
        rig.init();
        let relay = rig.start_streaming();
        let insert = "INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES ('o', 'k', 'x')";
        rig.sql(insert);
        relay.wait_for_output(1, LIMIT).unwrap();
        rig.sql(&format!("ALTER TABLE outbox DROP kind; {insert}"));
        wait_for_count(&rig, "true", 1);
        rig.sql(&format!("ALTER TABLE outbox DROP old, ADD kind text DEFAULT 'added'; {insert}"));
        wait_for_count(&rig, "true", 2);
        rig.call(&["dlq", "replay", "--all", "--changed", "--yes"]).assert_success();
        wait_for_count(&rig, "state = 'sent'", 2);
        let records = relay.wait_for_output(3, LIMIT).unwrap();
        assert_eq!(records.iter().map(|record| record.id().unwrap()).collect::<Vec<_>>(), ["1", "2", "3"]);
        assert_eq!(relay.stop(LIMIT).unwrap().output.matches(r#""added""#).count(), 2);
    }
}

#[test]
#[ignore = "slow: writes many megabytes"]
fn memory_is_released_after_a_large_row_is_dead_lettered() {
    const ROW_BYTES: u64 = 40 << 20;
    let rig = keyless_outbox("large_dead_letter");
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO outbox VALUES (1, NULL, 'a', 'small')");
    wait_for_count(&rig, "true", 1);
    let before = relay.memory_now().unwrap();
    rig.sql(&format!("INSERT INTO outbox VALUES (2, NULL, 'b', repeat('x', {ROW_BYTES}))"));
    wait_for_count(&rig, "true", 2);
    eventually("the memory of the row to be released", || relay.memory_now().unwrap() < before + ROW_BYTES / 2);
    rig.sql("INSERT INTO outbox VALUES (3, NULL, 'c', 'small')");
    wait_for_count(&rig, "true", 3);
}
