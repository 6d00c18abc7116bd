//! Keys that come from a JSON column, and outboxes without a key.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::Polling;

#[test]
fn key_in_json_orders_and_blocks_rows_and_malformed_json_fails_no_insert() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_json", &[]);
    rig.sql(
        "CREATE TABLE outbox (id serial PRIMARY KEY, aggregate_type text DEFAULT 'order', meta text, payload text)",
    );
    rig.configure(|config| config.outbox_key("json_fields", r#"{ aggregate_id = "meta:$.keys[0]" }"#));
    rig.init();
    let role = rig.database.name();
    rig.sql(&format!(
        r#"CREATE ROLE {role}; GRANT ALL ON outbox, outbox_id_seq TO {role}; SET ROLE {role};
           INSERT INTO outbox (meta, payload) SELECT format('{{"n": %s, "keys": ["k%s"]}}', n, n % 2), n
           FROM generate_series(1, 20) AS n;
           UPDATE outbox SET headers = '1' WHERE id = 5;
           INSERT INTO outbox (meta) VALUES ('{{"keys'), (repeat('[', 1000000)), (' ')"#
    ));
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 12);
    rig.wait_for_count("next_attempt_at = 'infinity'", 7);
    rig.wait_for_count("last_error LIKE '[json_field_invalid]%'", 3);
    rig.sql("UPDATE outbox SET headers = NULL");
    rig.call(&["dlq", "replay", "--key", "k1", "--yes"]).assert_success();
    rig.wait_for_count("status = 'sent'", 20);
    assert_eq!(rig.assert_in_order(1..=20), 0);
    assert!(rig.records().iter().all(|record| ["k0", "k1"].contains(&&*record.key_text())));
}

#[test]
fn outbox_without_a_key_is_polled() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_keyless", &[]);
    rig.sql("CREATE TABLE outbox (id serial PRIMARY KEY, aggregate_type text DEFAULT 'order', payload text)");
    rig.configure(|config| config.outbox_key("has_key", "false"));
    rig.init();
    rig.sql("INSERT INTO outbox (payload) SELECT generate_series(1, 50); UPDATE outbox SET headers = '1' WHERE id = 1");
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 49);
    rig.call(&["dlq", "list"]).assert_said(0, &["[headers_invalid]"]);
    let records = rig.records();
    assert!(records.len() == 49 && records.iter().all(|record| record.key.is_none()));
}

#[test]
fn escapes_that_postgresql_rejects_keep_the_order_and_an_object_is_not_shown_as_a_key() {
    for (kind, value) in [("json", "document::json"), ("bytea", "convert_to(document, 'UTF8')")] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_escapes", &[]);
        rig.sql(&format!("CREATE TABLE outbox (id serial PRIMARY KEY, meta {kind}, payload text)"));
        let fields = r#"{ aggregate_id = "meta:$.key", aggregate_type = "meta:$.route" }"#;
        rig.configure(|config| config.outbox_key("json_fields", fields));
        rig.init();
        let role = rig.database.name();
        rig.sql(&format!(
            r#"CREATE ROLE {role}; GRANT ALL ON outbox, outbox_id_seq TO {role}; SET ROLE {role};
               INSERT INTO outbox (meta, payload) SELECT {value}, n
               FROM (VALUES (1, '"😀"', ''), (2, '"😀"', '\u0000'), (3, '"\uD83D\ude00"', '\ud800 \uDC00'),
                       (4, '"😀"', '\\u0000'), (5, '{{"email": "secret"}}', '')) AS rows (n, key, note),
                   format('{{"note": "%s", "key": %s, "route": "order"}}', note, key) AS document;
               UPDATE outbox SET headers = '1' WHERE id = 1"#
        ));
        let relay = rig.start_polling();
        rig.wait_for_count("next_attempt_at = 'infinity'", 3);
        rig.wait_for_count("status = 'dead'", 2);
        rig.sql("UPDATE outbox SET headers = NULL");
        rig.call(&["dlq", "replay", "1", "--yes"]).assert_success();
        rig.wait_for_count("status = 'sent'", 4);
        assert_eq!(rig.numbers(), [1, 2, 3, 4]);
        assert!(!rig.call(&["dlq", "list", "--json"]).output.says("secret") && !relay.log().says("secret"));
    }
}
