//! An operator pauses the relay or one topic, and resumes it.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::{Relay, Says as _};

use super::{MODES, call, prepare, values};
use crate::support::rig::{LIMIT, WALPOST, eventually};

const ORDERS: &str = "order";
const BILLING: &str = "billing";

fn start(mode: Mode) -> Ordinary {
    let shop = Ordinary::start(&*WALPOST, mode).unwrap();
    shop.create_topic(BILLING).unwrap();
    shop
}

/// Asserts that an instance is ready, and that none reports a finding. Returns the metrics of all.
#[track_caller]
fn metrics_of_ready(shop: &Ordinary) -> String {
    let mut answers = shop.instances.iter().map(|instance| instance.get("/readyz", LIMIT).unwrap());
    assert!(answers.any(|answer| answer.status == 200));
    let metrics: String = shop.instances.iter().map(|instance| instance.get("/metrics", LIMIT).unwrap().body).collect();
    let is_error =
        |line: &str| line.starts_with("walpost_findings{") && line.contains("\"error\"") && !line.ends_with(" 0");
    assert!(!metrics.lines().any(is_error), "{metrics}");
    metrics
}

#[test]
fn paused_relay_sends_nothing_across_a_rolling_update() {
    for mode in MODES {
        let mut shop = start(mode);
        shop.insert(ORDERS, "k", "1").unwrap();
        call(&shop, "wait").assert_success();
        call(&shop, "pause --note maintenance")
            .assert_said(0, &["the relay is paused, by … maintenance", "confirmed it"]);
        shop.insert(ORDERS, "k", "2").unwrap();
        shop.insert("no legal topic", "other", "3").unwrap();
        for ended in shop.roll().unwrap() {
            ended.assert_success();
        }
        call(&shop, "pause").assert_said(0, &["maintenance", "confirmed it"]);

        call(&shop, "status").assert_said(0, &["status: … paused", "paused: … all events, by … maintenance"]);
        assert!(call(&shop, "status --json").output.contains(r#""note":"maintenance""#));
        assert!(metrics_of_ready(&shop).contains("walpost_paused_seconds{topic=\"\"}"));
        for command in ["wait", "run --drain", "replay --since 1h --yes"] {
            call(&shop, command).assert_said(13, &["paused … maintenance"]);
        }
        call(&shop, "dlq list").assert_said(0, &["no dead letters match"]);
        assert_eq!(values(&shop, ORDERS), ["1"]);

        call(&shop, "resume").assert_said(0, &["resumed the relay"]);
        call(&shop, "wait").assert_said(5, &["[dead_letters_open]"]);
        assert_eq!(values(&shop, ORDERS), ["1", "2"]);
        call(&shop, "history").assert_said(0, &["pause", "maintenance", "resume"]);
    }
}

#[test]
fn paused_topic_waits_in_order_while_the_others_flow() {
    for mode in MODES {
        let mut shop = start(mode);
        let topic = shop.topic(BILLING);
        call(&shop, "pause --topic billing").assert_said(2, &["[topic_unknown]", &topic]);
        call(&shop, &format!("pause --topic {topic}")).assert_success();
        for (route, key, payload) in [(BILLING, "a", "1"), (ORDERS, "a", "2"), (BILLING, "a", "3")] {
            shop.insert(route, key, payload).unwrap();
        }
        call(&shop, "wait").assert_said(13, &[&format!("[paused] … {topic}")]);
        shop.roll().unwrap();
        for route in [BILLING, ORDERS] {
            shop.insert(route, "a", "4").unwrap();
        }
        shop.consumer(ORDERS).unwrap().read_count(2, LIMIT).unwrap();
        call(&shop, "status").assert_said(0, &["healthy, but 1 topic is paused"]);
        metrics_of_ready(&shop);
        if mode == Mode::Poll {
            call(&shop, "dlq drop --all --yes").assert_said(13, &["nothing was dropped"]);
            call(&shop, "dlq list --json").assert_said(0, &[r#""state":"paused""#]);
        }
        for command in ["dlq list", "explain --key a"] {
            let output = call(&shop, command).output;
            assert!(output.contains("deferred") && !output.contains("retrying"), "{output}");
        }
        call(&shop, "resume").assert_said(0, &["nothing was changed", &topic]);
        assert_eq!(values(&shop, BILLING), [""; 0]);

        call(&shop, &format!("resume --topic {topic}")).assert_success();
        call(&shop, "wait").assert_success();
        assert_eq!(values(&shop, BILLING), ["1", "3", "4"]);
        assert_eq!(values(&shop, ORDERS), ["2", "4"]);
        if mode == Mode::Poll {
            assert_eq!(shop.sql(Role::Owner, "SELECT 1 FROM outbox WHERE attempt_count > 0").unwrap().len(), 0);
        }
    }
}

#[test]
fn paused_poller_does_not_report_its_last_failure() {
    let shop = start(Mode::Poll);
    for payload in ["1", "2"] {
        shop.insert("refund", "a", payload).unwrap();
    }
    eventually("the failure", || call(&shop, "status").output.contains("[poll_rows_retrying]"));
    call(&shop, "pause").assert_success();
    eventually("a healthy status", || call(&shop, "status").code() == Some(0));
    call(&shop, "resume").assert_success();
    eventually("the failure again", || call(&shop, "status").output.contains("[poll_rows_retrying]"));
}

#[test]
fn status_names_the_topic_that_waits_behind_a_paused_one() {
    let mut shop = prepare(Mode::Wal);
    shop.create_topic(BILLING).unwrap();
    shop.configure(|config| config.outbox_key("order_across_topics", "true")).unwrap();
    shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
    shop.start_instances().unwrap();
    call(&shop, &format!("pause --topic {}", shop.topic(BILLING))).assert_success();
    shop.insert(BILLING, "a", "1").unwrap();
    shop.insert(ORDERS, "a", "2").unwrap();
    let delayed = format!("which delays {:?}", shop.topic(ORDERS));
    eventually("the delayed topic", || call(&shop, "status").output.contains(&delayed));
    assert_eq!(values(&shop, ORDERS), [""; 0]);
}

#[test]
fn first_start_is_paused_too() {
    for mode in MODES {
        let mut shop = prepare(mode);
        call(&shop, "pause").assert_said(0, &["no instance is active, and the next one starts paused"]);
        shop.insert(ORDERS, "k", "1").unwrap();
        shop.start_instances().unwrap();
        call(&shop, "pause").assert_said(0, &["confirmed it"]);
        assert_eq!(values(&shop, ORDERS), [""; 0]);
        call(&shop, "resume").assert_success();
        call(&shop, "wait").assert_success();
        assert_eq!(values(&shop, ORDERS), ["1"]);
    }
}

#[test]
fn pause_fails_and_names_an_instance_that_does_not_confirm() {
    for mode in MODES {
        let shop = start(mode);
        shop.instances.iter().for_each(|instance| instance.sigstop().unwrap());
        let unconfirmed = call(&shop, "pause --timeout 1s");
        let status = (mode == Mode::Wal).then(|| call(&shop, "status"));
        shop.instances.iter().for_each(|instance| instance.sigcont().unwrap());
        unconfirmed.assert_said(12, &["[pause_unconfirmed] … the instance … may still send"]);
        if let Some(status) = status {
            status.assert_said(10, &["[pause_unconfirmed]"]);
        }
        call(&shop, "pause").assert_success();
    }
}

#[test]
fn pause_outlasts_the_loss_of_the_privilege_to_read_it() {
    for mode in MODES {
        let shop = start(mode);
        call(&shop, "pause").assert_success();
        shop.insert(ORDERS, "k", "1").unwrap();
        let role = Role::Relay.name();
        shop.sql(Role::Administrator, &format!("REVOKE ALL ON walpost.destination FROM {role}")).unwrap();
        call(&shop, "wait --timeout 5s").assert_said(9, &["[events_unsettled]"]);
        assert_eq!(values(&shop, ORDERS), [""; 0]);
        for command in ["run", "replay --since 1h --yes"] {
            call(&shop, command).assert_said(4, &["[schema_incomplete] … walpost.destination"]);
        }
        assert_eq!(values(&shop, ORDERS), [""; 0]);
        shop.sql(Role::Administrator, &format!("GRANT ALL ON walpost.destination TO {role}")).unwrap();
        call(&shop, "resume").assert_success();
        call(&shop, "wait").assert_success();
    }
}

#[test]
fn damaged_pause_does_not_count_as_none() {
    for mode in MODES {
        let shop = start(mode);
        call(&shop, "pause").assert_success();
        shop.insert(ORDERS, "k", "1").unwrap();
        let set_topics = |json: &str| {
            let update = format!(
                "UPDATE walpost.destination SET place = jsonb_set(place::jsonb, '{{pause_1,topics}}', '{json}')::text
                 WHERE starts_with(source, 'notes of ')"
            );
            shop.sql(Role::Administrator, &update).unwrap();
        };
        set_topics("7");
        assert_ne!(call(&shop, "wait --timeout 5s").code(), Some(0));
        call(&shop, "status").assert_said(10, &["[schema_incomplete] … pause_1 … damaged"]);
        assert_eq!(values(&shop, ORDERS), [""; 0]);
        set_topics("{}");
        call(&shop, "resume").assert_success();
        eventually("the event", || values(&shop, ORDERS) == ["1"]);

        // The damaged note could as well be a new pause.
        set_topics("7");
        let reports_it = |instance: &Relay| instance.log().contains("pause_1");
        eventually("an instance to report it", || shop.instances.iter().any(reports_it));
    }
}

#[test]
fn running_relay_waits_while_it_cannot_read_the_pauses() {
    for mode in MODES {
        let shop = start(mode);
        let role = Role::Relay.name();
        shop.sql(Role::Administrator, &format!("REVOKE ALL ON walpost.destination FROM {role}")).unwrap();
        let is_unready = |instance: &Relay| instance.get("/readyz", LIMIT).unwrap().body.contains("schema_incomplete");
        eventually("an instance to report it", || shop.instances.iter().any(is_unready));
        let has_no_lease = "SELECT count(*) = 0 FROM walpost.lease WHERE owner IS NOT NULL AND expires_at > now()";
        if mode == Mode::Poll {
            eventually("the leases to expire", || shop.value(has_no_lease).unwrap() == "t");
        }
        shop.insert(ORDERS, "k", "1").unwrap();
        assert_ne!(call(&shop, "wait --timeout 3s").code(), Some(0));
        assert_eq!(values(&shop, ORDERS), [""; 0]);

        shop.sql(Role::Administrator, &format!("GRANT ALL ON walpost.destination TO {role}")).unwrap();
        eventually("the event", || values(&shop, ORDERS) == ["1"]);
    }
}

#[test]
fn relay_that_cannot_hold_one_topic_holds_all_or_refuses() {
    let mut shop = start(Mode::Wal);
    let pause = format!("pause --topic {}", shop.topic(BILLING));
    call(&shop, &pause).assert_success();
    shop.configure(|config| config.set("dead_letter", "on_closed_route", "'hold'")).unwrap();
    shop.roll().unwrap();
    call(&shop, &pause).assert_said(2, &["[pause_unsupported]"]);
    shop.insert(BILLING, "k", "1").unwrap();
    call(&shop, "wait").assert_said(13, &["[paused]"]);
    assert!(call(&shop, "status").output.says("status: … paused"));
    assert_eq!(values(&shop, BILLING), [""; 0]);
    call(&shop, &pause.replace("pause ", "resume ")).assert_success();
    call(&shop, "wait").assert_success();
    assert_eq!(values(&shop, BILLING), ["1"]);
}
