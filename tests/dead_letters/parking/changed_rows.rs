//! Rows that are older than a migration or a correction, and `dlq replay --changed`.

use walpost_testkit::relay::Says as _;

use super::busy::{exactly_once, kafka_dlq_rig};
use super::failed_replay::{open, wait_for_failed_replay};
use super::{insert_large, small_topics_rig, stop, wait_for_delivered};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::wording;

const HEADER: (&str, &str) = ("table.fields.additional.placement", "region:header");
const IGNORE: (&str, &str) = ("table.field.additional.missing", "ignore");
const ADD_REGION: &str = "ALTER TABLE outbox ADD region text DEFAULT 'eu'";
const INSERT: &str = "INSERT INTO outbox DEFAULT VALUES";

fn stdout_rig(mode: &str) -> Rig {
    let mut rig = Rig::empty("columns");
    rig.sql(
        "CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', \
         aggregateid text DEFAULT 'k', payload text DEFAULT 'p')",
    );
    rig.configure(|config| config.stdout().set("source", "mode", &format!("{mode:?}")));
    set_router(&mut rig, &[]);
    rig.init();
    rig
}

fn set_router(rig: &mut Rig, options: &[(&str, &str)]) {
    rig.configure(|config| config.outbox("public.outbox", options).outbox_key("layout", r#""debezium""#));
}

#[test]
#[ignore = "slow: restarts the relay many times"]
fn the_reference_adds_a_header_in_any_order() {
    let reference = include_str!("../../../docs/outbox-details.md");
    assert!([HEADER, IGNORE].iter().all(|(name, value)| reference.contains(&format!("{name:?} = {value:?}"))));
    for mode in ["wal", "poll"] {
        for steps in [["migrate", "stop", "start"], ["stop", "migrate", "start"], ["stop", "start", "migrate"]] {
            let mut rig = stdout_rig(mode);
            let mut relay = Some(rig.start());
            let mut output = String::new();
            rig.sql(INSERT);
            for step in steps {
                if relay.is_some() {
                    rig.call(&["wait"]).assert_success();
                }
                match step {
                    "migrate" => drop(rig.sql(ADD_REGION)),
                    "stop" => output += &relay.take().unwrap().stop(LIMIT).unwrap().output,
                    _ => {
                        set_router(&mut rig, &[HEADER, IGNORE]);
                        rig.init();
                        relay = Some(rig.start());
                    }
                }
                rig.sql(INSERT);
            }
            rig.call(&["wait"]).assert_success();
            output += &relay.unwrap().stop(LIMIT).unwrap().output;
            assert_eq!(output.matches("outbox.event.order").count(), 4, "{mode} {steps:?}: {output}");
            assert!(output.lines().last().unwrap().contains(r#""eu""#), "{mode} {steps:?}: {output}");
        }
    }
}

#[test]
#[ignore = "slow: waits for several replays"]
fn a_row_from_before_its_column_names_the_command_that_sends_it() {
    for (migration, option, advice) in [
        (ADD_REGION, HEADER, IGNORE.0),
        ("ALTER TABLE outbox RENAME aggregateid TO new", ("table.field.event.key", "new"), "do not wait"),
        ("ALTER TABLE outbox RENAME aggregatetype TO new", ("route.by.field", "new"), "do not wait"),
        ("ALTER TABLE outbox RENAME payload TO new", ("table.field.event.payload", "new"), "the value"),
        ("ALTER TABLE outbox ADD new timestamptz DEFAULT now()", ("table.field.event.timestamp", "new"), "timestamp"),
    ] {
        let mut rig = stdout_rig("wal");
        rig.sql(&format!("{INSERT}; {INSERT}; {migration}"));
        set_router(&mut rig, &[option]);
        let relay = rig.start_streaming();
        eventually("the dead letters", || open(&rig).len() == 2);
        let reason = open(&rig)[0]["reason"].to_string();
        assert!(reason.says("[column_missing] … after this row") && reason.contains(advice), "{reason}");
        let command = reason.split("run: walpost ").nth(1).unwrap().split(['.', '"']).next().unwrap();
        rig.call(&command.split(' ').chain(["--yes"]).collect::<Vec<_>>()).assert_success();
        let records = relay.wait_for_output(2, LIMIT).unwrap();
        assert_eq!([records[0].id(), records[1].id()], [Some("1"), Some("2")]);
    }
}

fn assert_changed_follows_a_plain_replay(rig: &Rig) {
    let relay = rig.start_streaming();
    for (key, selection) in [("a", "--all"), ("b", "--cause=row")] {
        for seq in 0..4 {
            insert_large(rig, key, seq);
        }
        eventually("the dead letters", || open(rig).len() == 4);
        rig.sql("UPDATE outbox SET payload = jsonb_build_object('seq', seq)");
        rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
        wait_for_failed_replay(rig, 4);
        rig.call(&["dlq", "replay", selection, "--changed", "--yes"]).assert_said(0, &[&wording::marked(4)]);
        wait_for_delivered(rig, key, &[0, 1, 2, 3]);
        eventually("an empty DLQ", || open(rig).is_empty());
    }
    stop(relay);
}

#[test]
#[ignore = "slow: waits for several replays"]
fn changed_follows_a_plain_replay_with_the_table_store() {
    for keep in ["'row'", "'reference'"] {
        let mut rig = small_topics_rig("changed");
        rig.configure(|config| config.set("dead_letter", "keep", keep));
        assert_changed_follows_a_plain_replay(&rig);
    }
}

#[test]
#[ignore = "slow: waits for several replays"]
fn changed_follows_a_plain_replay_with_the_topic_store() {
    assert_changed_follows_a_plain_replay(&kafka_dlq_rig("changedtopic", |_, _| {}));
    assert_changed_follows_a_plain_replay(&kafka_dlq_rig("changedonce", exactly_once));
}
