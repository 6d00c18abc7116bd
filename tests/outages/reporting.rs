//! The output of `/metrics`, `/livez`, `/readyz` and `walpost status` while servers and networks fail.

use serde_json::Value;
use walpost::telemetry::reference;
use walpost_testkit::proxy::{Cut, Proxy};
use walpost_testkit::relay::Says;
use walpost_testkit::servers::shared_postgres;

use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually, while_locked};
use crate::support::telemetry::{metrics, value, wait_until_ready, wait_until_unready};
use crate::support::wording;

#[test]
fn streaming_relay_is_ready_and_its_metrics_match_the_server() {
    let rig = Rig::ready("figures", &["public.outbox"]);
    let relay = rig.start_streaming();
    wait_until_ready(&relay);
    rig.insert("key", 0, 50);
    eventually("fifty acknowledged records", || value(&relay, "walpost_delivered_records_total", &[]) >= 50.0);
    let topics = rig.outboxes[0].topics();
    eventually("fifty events of one topic", || {
        let page = metrics(&relay);
        let events = |topic| page.value("walpost_events_total", &[("outbox", "public.outbox"), ("topic", topic)]);
        topics.iter().any(|topic| events(topic) == Some(50.0))
    });
    // Nothing is pending and no more rows are written, so the lag drops to zero and stays there.
    eventually("the lag to reach zero", || value(&relay, "walpost_behind_seconds", &[]) == 0.0);
    eventually("the walsender's pid in the metrics", || {
        value(&relay, "walpost_slot_active_pid", &[]) == f64::from(rig.walsender().unwrap_or_default())
    });
    eventually("a checkpoint", || value(&relay, "walpost_checkpoints_total", &[("outcome", "written")]) >= 1.0);
    let page = metrics(&relay);
    let position = |name: &str| page.value(&format!("walpost_{name}_position_bytes"), &[]).unwrap();
    assert!(
        position("received") >= position("watermark")
            && position("watermark") >= position("checkpointed")
            && position("checkpointed") >= position("confirmed"),
        "{page:?}"
    );
    while_locked(&rig.database, "CREATE TABLE held ()", || {
        eventually("an open transaction", || value(&relay, "walpost_server_oldest_writer_seconds", &[]) >= 1.0);
    });
    assert_eq!(page.value("walpost_slot_wal_status", &[("status", "reserved")]), Some(1.0));
    assert!(page.value("process_resident_memory_bytes", &[]).unwrap() > 1e6);
    rig.call(&["status", "--verbose"]).assert_said(0, &[wording::STATUS_HEALTHY, "process"]);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn frozen_broker_makes_the_relay_unready_until_it_resumes() {
    let kafka = breakable_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "frozen", &["public.outbox"]);
    rig.configure(|config| config.set("http", "stalled_after_ms", "3000"));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    eventually("ten acknowledged records", || value(&relay, "walpost_delivered_records_total", &[]) >= 10.0);
    wait_until_ready(&relay);
    kafka.sigstop().unwrap();
    rig.insert("key", 10, 20);
    wait_until_unready(&relay, "streaming", "[sink_stalled]");
    assert_eq!(metrics(&relay).value("walpost_owed_records", &[]), Some(20.0));
    // The two metrics start counting at different moments.
    for metric in ["walpost_unacknowledged_seconds", "walpost_behind_seconds"] {
        eventually(metric, || value(&relay, metric, &[]) >= 3.0);
    }
    kafka.sigcont().unwrap();
    wait_until_ready(&relay);
    eventually("everything to be settled", || value(&relay, "walpost_behind_seconds", &[]) == 0.0);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn missing_topic_is_reported_as_a_hold() {
    let mut rig = Rig::empty("closed");
    rig.hold_at_closed_topics();
    rig.sql("CREATE TABLE outbox (id bigint, aggregatetype text, aggregateid text, payload text)");
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| config.outbox("outbox", &[("route.topic.replacement", &route)]));
    rig.init();
    let relay = rig.start_streaming();
    wait_until_ready(&relay);
    rig.sql("INSERT INTO outbox VALUES (1, 'missing', 'key', 'text')");
    wait_until_unready(&relay, "holding", &rig.topic("missing"));
    let page = metrics(&relay);
    assert!(page.value("walpost_undelivered_records_total", &[("class", "route")]) >= Some(1.0), "{page:?}");
    assert!(page.value("walpost_held_seconds", &[("class", "route")]).is_some(), "{page:?}");
    relay.kill9().unwrap();
}

#[test]
fn standby_relay_is_live_and_names_the_slot_holder_until_it_takes_over() {
    let rig = Rig::ready("standby", &["public.outbox"]);
    let first = rig.start_streaming();
    let holder = rig.walsender().unwrap();
    let second = rig.start();
    wait_until_unready(&second, "standing_by", &format!("process {holder}"));
    assert_eq!(metrics(&second).value("walpost_behind_seconds", &[]), None);
    eventually("the slot metrics", || value(&second, "walpost_slot_active_pid", &[]) == f64::from(holder));
    first.kill9().unwrap();
    wait_until_ready(&second);
    second.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn lost_connection_is_reported_and_counted() {
    let proxy = Proxy::to_port(shared_postgres().port()).unwrap();
    let mut rig = Rig::ready("parting", &["public.outbox"]);
    rig.connect_to_port(proxy.port());
    let relay = rig.start_streaming();
    wait_until_ready(&relay);
    proxy.refuse();
    proxy.cut(Cut::Reset);
    wait_until_unready(&relay, "reconnecting", "[reconnecting]");
    eventually("the slot query to fail", || value(&relay, "walpost_slot_query_failures_total", &[]) >= 1.0);
    eventually("the lag to grow", || value(&relay, "walpost_behind_seconds", &[]) >= 1.0);
    proxy.pass();
    wait_until_ready(&relay);
    assert!(value(&relay, "walpost_reconnects_total", &[("cause", "source_lost")]) >= 1.0, "{:?}", metrics(&relay));
    eventually("the lag to return to zero", || value(&relay, "walpost_behind_seconds", &[]) == 0.0);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn blocked_checkpoint_makes_the_relay_unready() {
    let mut rig = Rig::ready("unsaved", &["public.outbox"]);
    rig.configure(|config| config.set("http", "stalled_after_ms", "2000"));
    let relay = rig.start_streaming();
    wait_until_ready(&relay);
    while_locked(&rig.database, "LOCK TABLE walpost.checkpoint", || {
        rig.insert("key", 0, 10);
        wait_until_unready(&relay, "streaming", "[checkpoint_overdue]");
        assert!(value(&relay, "walpost_checkpoint_due_seconds", &[]) >= 2.0);
    });
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn frozen_relay_becomes_live_and_ready_again() {
    let rig = Rig::ready("iced", &["public.outbox"]);
    let relay = rig.start_streaming();
    wait_until_ready(&relay);
    relay.sigstop().unwrap();
    // The kernel stops the threads one at a time.
    eventually("the stopped process to stop responding", || relay.get("/livez", LIMIT).is_err());
    relay.sigcont().unwrap();
    eventually("the relay to be live", || relay.get("/livez", LIMIT).is_ok_and(|response| response.status == 200));
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn address_in_use_names_the_key_to_change() {
    let mut rig = Rig::ready("address", &["public.outbox"]);
    let relay = rig.start_streaming();
    let address = relay.http_address(LIMIT).unwrap();
    wait_until_ready(&relay);
    rig.configure(|config| config.set("http", "listen", &format!("\"{address}\"")));
    rig.start()
        .wait(LIMIT)
        .unwrap()
        .assert_said(3, &["http.listen", &address.to_string(), "[http_address_in_use]", "\"off\""]);
    rig.call(&["status", "--verbose"]).assert_said(0, &["ready, streaming"]);
    rig.configure(|config| config.set("http", "listen", "\"off\""));
    let second = rig.start();
    second.wait_for_log("[standing_by]", LIMIT).unwrap();
    assert!(!second.log().says("[http_listening]"), "{}", second.log());
    assert!(relay.is_running());
}

#[test]
fn status_reports_problems_and_exits_with_10() {
    let rig = Rig::ready("status", &["public.outbox"]);
    let name = rig.database.name();
    let patterns = ["[slot_inactive]", "walpost run", ", inactive, ", "dlq:        none"];
    rig.call(&["status", "--verbose"]).assert_said(10, &patterns);
    rig.sql("DROP TABLE walpost.dead_letter");
    rig.call(&["status", "--verbose"]).assert_said(10, &["[dlq_table_missing]"]);
    rig.init();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    eventually("a healthy status", || rig.call(&["status", "--verbose"]).code() == Some(0));
    let report: Value = serde_json::from_str(&rig.call(&["status", "--json"]).output).unwrap();
    assert_eq!(
        (&report["healthy"], &report["slot"]["name"], &report["relay"]),
        (&true.into(), &name.into(), &name.into())
    );
    assert!(report["slot"]["retained_bytes"].is_u64() && report["checkpoint"]["position"].is_string(), "{report}");
    let dlq_summary = |count: i64| serde_json::json!({"exists": true, "letters": count, "roots": count, "keys": count, "parked_bytes": 0, "marked": 0, "oldest_seconds": null});
    assert_eq!(report["dead_letters"], dlq_summary(0), "{report}");
    relay.stop(LIMIT).unwrap().assert_success();
    rig.sql(&format!("ALTER PUBLICATION {name} DROP TABLE outbox"));
    rig.call(&["status", "--verbose"]).assert_said(10, &["[outbox_not_published]", "walpost init"]);
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}')"));
    let ended = rig.call(&["status", "--json"]);
    ended.assert_said(10, &["\"exists\":false", "\"healthy\":false"]);
    rig.call(&["status", "--verbose"]).assert_said(10, &["slot:       ", "[slot_missing]", wording::STATUS_UNHEALTHY]);
}

#[test]
fn status_reports_an_unreachable_database() {
    let proxy = Proxy::to_port(shared_postgres().port()).unwrap();
    let mut rig = Rig::ready("unasked", &["public.outbox"]);
    rig.connect_to_port(proxy.port());
    rig.configure(|config| config.set("source", "connect_timeout_ms", "2000"));
    proxy.refuse();
    rig.call(&["status"]).assert_said(10, &["[database_unavailable]"]);
    rig.call(&["status", "--json"]).assert_said(10, &["\"healthy\":false", "\"slot\":null"]);
}

#[test]
fn manual_lists_exactly_the_existing_metrics() {
    let table = include_str!("../../docs/metrics.md");
    let [opening, closing] = reference::MARKS;
    let generated = format!("{opening}{}{closing}", reference::render());
    assert!(table.contains(&generated), "docs/metrics.md is stale; the text between its markers must be:\n{generated}");
    let pages = [table, include_str!("../../docs/monitoring.md"), include_str!("../../docs/protection.md")].join("\n");
    let is_part_of_name = |c: char| c.is_ascii_lowercase() || c == '_';
    let named = pages.split(|c| !is_part_of_name(c)).filter(|word| word.starts_with("walpost_"));
    let is_listed = |word: &str| generated.contains(&format!("\n| `{}` |", word.trim_end_matches("_bucket")));
    let unknown: Vec<_> = named.filter(|word| !is_listed(word)).collect();
    assert_eq!(unknown, Vec::<&str>::new(), "the manual names metrics that do not exist");
}
