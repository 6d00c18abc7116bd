//! The log lines about one event, the toggle for debug logging, and the notifications for systemd.

use std::os::unix::net::UnixDatagram;
use std::process::Command;

use serde_json::json;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::shared_kafka;

use crate::support::event_log::event_fields;
use crate::support::rig::{LIMIT, Rig, eventually};

#[test]
fn lines_about_an_event_identify_it_without_its_payload() {
    let mut rig = Rig::empty("event_log");
    rig.sql("CREATE TABLE events (id int PRIMARY KEY, aggregateid text, type text, correlation_id text, payload text)");
    let topic = rig.add_table("public.events", "events", &[]);
    shared_kafka().configure_topic(&topic, &[("max.message.bytes", "5000")]).unwrap();
    rig.configure(|config| config.set("log", "format", r#""json""#).set("log", "level", r#""trace""#));
    rig.init();
    let relay = rig.start();
    rig.sql("INSERT INTO events VALUES (1, E'a\\n', 'Placed', 'c1', 'secret')");
    assert_eq!(event_fields(&relay, "event_published", "1"), json!(["a\n", "c1", "Placed", 1]));
    let large = "(SELECT string_agg(md5(n::text), 'secret') FROM generate_series(1, 900) AS n)";
    rig.sql(&format!("INSERT INTO events VALUES (2, 'b', 'Paid', 'c2', {large})"));
    assert_eq!(event_fields(&relay, "record_refused", "2"), json!(["b", "c2", "Paid", 1]));
    assert_eq!(event_fields(&relay, "row_dead_lettered", "2"), json!(["b", "c2", "Paid", 2]));
    eventually("the dead letter", || rig.value("SELECT count(*) FROM walpost.dead_letter") == "1");
    rig.call(&["dlq", "drop", "1", "--yes"]).assert_success();
    assert_eq!(event_fields(&relay, "dlq_entry_dropped", "2"), json!(["b", "c2", "Paid", 0]));
    assert!(!relay.log().contains("secret"));
}

#[test]
fn sigusr1_turns_debug_logging_on_and_off() {
    let mut rig = Rig::ready("log_toggle", &["public.outbox"]);
    rig.configure(|config| config.set("log", "level", r#""info""#));
    let relay = rig.start_streaming();
    for (round, is_debug) in [(1, true), (2, false)] {
        let lines = relay.log_lines();
        assert!(Command::new("kill").args(["-USR1", &relay.pid().to_string()]).status().unwrap().success());
        relay.wait_for_log_since(lines, "[log_level_changed]", LIMIT).unwrap();
        // A changed table is described again, which is logged at the level debug.
        rig.sql(&format!("ALTER TABLE outbox ADD COLUMN extra_{round} int"));
        rig.insert("key", round, 1);
        rig.consumer().read_count(round.try_into().unwrap(), LIMIT).unwrap();
        let described = relay.log().lines().skip(lines).any(|line| line.says("[outbox_described]"));
        assert_eq!(described, is_debug, "{}", relay.log());
    }
}

#[test]
fn systemd_is_notified_although_the_database_is_down() {
    let mut rig = Rig::ready("systemd", &["public.outbox"]);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    rig.connect_to_port(silent.local_addr().unwrap().port());
    let path = rig.walpost.folder().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    rig.walpost.set_variable("NOTIFY_SOCKET", path.to_str().unwrap());
    let relay = rig.start();
    let next = || {
        let mut message = [0; 256];
        let length = socket.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    assert_eq!(next(), "STATUS=starting\nREADY=1\nWATCHDOG=1\n");
    assert!(next().contains("WATCHDOG=1"));
    relay.stop(LIMIT).unwrap().assert_success();
}
