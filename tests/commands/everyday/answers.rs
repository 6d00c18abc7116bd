//! The questions of someone on call.

use walpost_testkit::destinations::{Reply, Server as _, Webhook};
use walpost_testkit::ordinary::{Mode, ROUTE, Role};
use walpost_testkit::relay::Says as _;

use super::{MODES, call, documented, prepare, shell, values};
use crate::support::rig::{LIMIT, eventually};

#[test]
fn one_event_is_seen_explained_resent_and_pruned_without_warnings() {
    for mode in MODES {
        let shop = prepare(mode);
        let mut shell = shell(&shop);
        shop.insert(ROUTE, "order-1017", "1").unwrap();
        shop.insert(ROUTE, "order-1017", "2").unwrap();
        assert_eq!(shell.run("walpost tail --last 5 --no-follow").output.lines().count(), 2);
        let stopped = call(&shop, "status");
        assert!(stopped.output.starts_with("status:"), "{}", stopped.output);
        stopped.assert_said(10, &["problem: … run: walpost run", "oldest"]);
        call(&shop, "run --drain").assert_success();

        let answer = shell.run(&documented(&shop, "explain", "--key order-1017")).output;
        assert!(
            ["published:", "type:  Changed", "current configuration"].iter().all(|text| answer.says(text)),
            "{answer}"
        );
        shell.before(&format!("EVENT_ID={}", answer.split(' ').next().unwrap()));
        for option in ["replay --id", "replay --key"] {
            let log = shell.run(&documented(&shop, "replay", option)).log;
            assert!(!log.contains("warning"), "{log}");
        }
        assert_eq!(values(&shop, ROUTE), ["1", "2", "1", "1", "2"]);
        call(&shop, "replay --id unknown").assert_said(0, &["0 events", "[replay_incomplete]"]);

        shell.run(&documented(&shop, "retention", "--with-prune"));
        call(&shop, "prune --older-than published --yes").assert_said(0, &["removed 2 rows"]);
    }
}

#[test]
#[ignore = "slow: waits for a stall"]
fn a_stall_fails_the_standby_and_is_not_called_resumed_at_a_stop() {
    let mut shop = prepare(Mode::Wal);
    let receiver = Webhook::start().unwrap();
    receiver.create_topic(&shop.topic(ROUTE)).unwrap();
    receiver.fail_keys(&[("down", Reply::Status(503))]);
    shop.configure(|config| receiver.configure(config, &receiver.ports())).unwrap();
    shop.start_instances().unwrap();
    shop.call_beside(&shop.instances[1], &["status"]).unwrap().assert_success();
    shop.insert(ROUTE, "down", "1").unwrap();
    shop.insert(ROUTE, "fine", "2").unwrap();
    shop.instances[0].wait_for_log("[delivery_stalled]", LIMIT).unwrap();
    call(&shop, "explain --key down").assert_said(0, &["next in line"]);
    call(&shop, "explain --key fine").assert_said(0, &["may have arrived"]);
    eventually("an unhealthy standby", || {
        shop.call_beside(&shop.instances[1], &["status"]).unwrap().code() == Some(10)
    });
    assert!(!shop.instances.remove(0).stop(LIMIT).unwrap().log.says("[delivery_resumed]"));
}

#[test]
fn the_forecast_of_a_fill_knows_of_a_recent_truncate() {
    let shop = prepare(Mode::Wal);
    call(&shop, "check --verbose").assert_said(0, &["ok: [failover_needs_fill]"]);
    shop.sql(Role::Owner, "TRUNCATE outbox").unwrap();
    call(&shop, "check --verbose").assert_said(0, &["[failover_unsafe] … truncated"]);
}
