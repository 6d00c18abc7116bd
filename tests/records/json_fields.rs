//! Values from inside a JSON column, in WAL mode.

use walpost_testkit::relay::Says as _;

use crate::support::dlq::wait_for_open;
use crate::support::rig::{LIMIT, Rig, eventually};

const FIELDS: &str = r#"{ id = "content:$.Headers['msg-id']", aggregateid = "content:$.Value.order",
    meta = "content:$.Headers", payload = "content:$.Value" }"#;

fn rig(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.sql("CREATE TABLE outbox (id serial PRIMARY KEY, content text, created_at timestamptz DEFAULT now())");
    rig.add_table("public.outbox", "events", &[]);
    rig.configure(|config| config.outbox_key("json_fields", FIELDS).outbox_key("headers_column", r#""meta""#));
    rig
}

#[test]
fn fields_make_the_record_park_their_key_and_protect_their_rows_from_a_prune() {
    let rig = rig("json_wal");
    rig.call(&["init", "--with-prune"]).assert_success();
    let relay = rig.start_streaming();
    rig.sql(
        r#"INSERT INTO outbox (content) VALUES
           ('{"Headers": {"msg-id": "a", "kind": "Placed"}, "Value": {"order": 7, "total": 1.50}}'),
           ('{"Headers": {"msg-id": "b", "\u0000": 1}, "Value": {"order": 8}}'),
           ('{"Headers": {"msg-id": "c"}, "Value": {"order": 8, "n": 2}}'),
           ('{"Headers": {"msg-id": "d"}}'),
           ('{"secret'),
           ('{"Headers": {"msg-id": "e"}, "Value": {"order": 9}}')"#,
    );
    wait_for_open(&rig, 4);
    let entries = rig
        .sql("SELECT concat(event_id, ' ', substring(reason FROM '\\[\\w+\\]')) FROM walpost.dead_letter ORDER BY id");
    assert_eq!(entries.concat(), ["b [headers_invalid]", "c ", "d [json_field_missing]", " [json_field_invalid]"]);
    let mut consumer = rig.consumer();
    let records = consumer.read_count(2, LIMIT).unwrap();
    let first = records.iter().find(|record| record.id() == Some("a")).unwrap();
    assert_eq!((&*first.key_text(), first.header("kind")), ("7", Some("Placed")));
    assert_eq!(first.value_text(), r#"{"order": 7, "total": 1.50}"#);
    assert!(!relay.log().says("secret"));
    eventually("the published rows to be pruned", || {
        rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
        rig.value("SELECT count(*) FROM outbox WHERE id IN (1, 6)") == "0"
    });
    assert_eq!(rig.value("SELECT string_agg(id::text, ',' ORDER BY id) FROM outbox"), "2,3,4,5");
}

#[test]
fn path_that_overlaps_a_redaction_rule_is_refused() {
    let mut rig = rig("json_redacted");
    for (rule, code) in [
        (r#"path = "$.order""#, 3),
        (r#"path = "$..order""#, 3),
        (r#"path = "$.*""#, 3),
        (r#"path = "$.order.id""#, 3),
        (r#"header = "msg-id""#, 3),
        (r#"path = "$..email""#, 0),
        (r#"header = "ip""#, 0),
    ] {
        rig.configure(|config| config.outbox_key("redact", &format!(r#"[{{ {rule}, action = "mask" }}]"#)));
        let refusal: &[&str] = if code == 0 { &[] } else { &["[json_field_redacted]"] };
        rig.call(&["config", "check"]).assert_said(code, refusal);
    }
    for path in ["content", ":$.a", "content:$..a", "content:$"] {
        rig.configure(|config| config.outbox_key("json_fields", &format!(r#"{{ id = "{path}" }}"#)));
        rig.call(&["config", "check"]).assert_said(3, &["[json_field_syntax]"]);
    }
}

#[test]
fn object_as_id_or_key_is_shown_nowhere() {
    let rig = rig("json_object");
    rig.init();
    let relay = rig.start_streaming();
    rig.sql(r#"INSERT INTO outbox (content) VALUES ('{"Headers": {"msg-id": ["secret"]}, "Value": {"order": ["secret"]}}')"#);
    wait_for_open(&rig, 1);
    let listed = rig.call(&["dlq", "list", "--json"]);
    listed.assert_said(0, &["json_field_invalid"]);
    assert!(!listed.output.says("secret") && !relay.log().says("secret"));
}
