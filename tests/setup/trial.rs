//! `walpost check` and `init` try the newest rows of each outbox.

use walpost_testkit::relay::{Config, Says as _, toml_string};

use crate::support::rig::Rig;

fn rig(label: &str, table: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.sql(table);
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| config.outbox("public.outbox", &[("route.topic.replacement", &route)]));
    rig
}

fn table(id: &str, options: &str) -> String {
    format!("CREATE TABLE outbox (id {id}, aggregatetype text, aggregateid text, payload jsonb, meta text) {options}")
}

fn insert(rig: &Rig, route: &str, count: u32) {
    rig.sql(&format!(
        r#"INSERT INTO outbox (aggregatetype, aggregateid, payload, meta)
           SELECT '{route}', n, '{{"customer": {{"email": "secret"}}}}', (ARRAY['null', '[]', '', '{{"ip": "secret"}}'])[n % 4 + 1]
           FROM generate_series(1, {count}) AS n"#
    ));
}

#[test]
fn reports_topics_failures_and_idle_rules_without_any_payload() {
    let mut rig = rig("trial", &table("serial PRIMARY KEY", ""));
    insert(&rig, "/topic/orders.v1", 300);
    let rules = r#"[{ path = "$.email", action = "mask" }, { path = "$..email", action = "drop" },
        { header = "ip", action = "drop" }, { header = "agent", action = "drop" }]"#;
    rig.configure(|config| config.outbox_key("headers_column", r#""meta""#).outbox_key("redact", rules));
    let all_fail = "[rows_would_fail] … 200 of the newest 200 rows … /topic/orders.v1";
    rig.set_up(&[]).assert_said(0, &[all_fail]);
    rig.call(&["check"]).assert_said(5, &[all_fail]);

    insert(&rig, "order", 150);
    let topic = rig.topic("order");
    let checked = rig.call(&["check"]);
    checked.assert_said(
        5,
        &[
            "[rows_would_fail] … 50 of the newest 200",
            &format!("[rows_tried] … 150 of the newest 200 rows … {topic}"),
            "[topic_missing]",
            "[redaction_unmatched] … $.email",
            "[redaction_unmatched] … agent",
        ],
    );
    assert_eq!(checked.output.matches("[redaction_unmatched]").count(), 2, "{}", checked.output);
    assert!(!checked.output.says("secret"));
}

#[test]
fn samples_the_last_pages_without_an_index_and_passes_without_select() {
    let partitions = "PARTITION BY LIST (aggregatetype);
        CREATE TABLE old PARTITION OF outbox FOR VALUES IN ('not valid');
        CREATE TABLE new PARTITION OF outbox FOR VALUES IN ('order');
        CREATE TABLE future PARTITION OF outbox DEFAULT";
    for options in ["", partitions] {
        let mut rig = rig("trial_pages", &table("uuid DEFAULT gen_random_uuid()", options));
        rig.configure(Config::stdout);
        insert(&rig, "not valid", 30_000);
        insert(&rig, "order", 400);
        rig.set_up(&[]).assert_said(0, &["[rows_tried] … 200 of the 200 rows in the last pages"]);
        let role = rig.database.name().to_owned();
        rig.sql(&format!("CREATE ROLE {role} LOGIN REPLICATION"));
        rig.call(&["init", "--grant-to", &role]).assert_success();
        rig.sql(&format!("REVOKE SELECT ON outbox FROM {role}"));
        let url = toml_string(&rig.database.endpoint().url_for(&role, None, &role));
        rig.configure(|config| config.set("source", "url", &url));
        rig.call(&["check"]).assert_said(0, &["[rows_not_tried] … may not read"]);
    }
}

#[test]
fn payload_in_a_large_object_is_an_error() {
    let mut rig = rig("trial_oid", &table("serial PRIMARY KEY", "").replace("jsonb", "oid"));
    rig.configure(Config::stdout);
    rig.set_up(&[]).assert_said(0, &["[payload_large_object]"]);
    rig.call(&["check"]).assert_said(5, &["[payload_large_object]"]);
}

#[test]
fn small_table_without_an_index_is_sorted_by_its_time() {
    let mut rig = rig("trial_sorted", &table("serial, created_at timestamptz DEFAULT now()", ""));
    rig.configure(|config| config.stdout().outbox_key("updates_before_commit", "'allow'"));
    insert(&rig, "order", 300);
    insert(&rig, "not valid", 200);
    rig.sql("UPDATE outbox SET meta = NULL WHERE aggregatetype = 'order'");
    rig.set_up(&[]).assert_said(0, &["[rows_would_fail] … 200 of the newest 200"]);
}

#[test]
fn reports_null_payloads_and_large_objects_in_a_text_column() {
    let mut rig = rig("trial_payloads", &table("serial PRIMARY KEY", "").replace("jsonb", "text"));
    rig.configure(Config::stdout);
    rig.init();
    let insert = "INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES";
    rig.sql(&format!("{insert} ('order', 'k', NULL), ('order', 'k', '17')"));
    rig.call(&["check"]).assert_said(0, &["[rows_without_payload] … 1 of"]);
    rig.sql(&format!("{insert} ('order', 'k', lo_from_bytea(0, 'event'))"));
    rig.call(&["check"]).assert_said(5, &["[payload_large_object]"]);
}
