//! Takes each command through every state of a row, and compares what it does with the tables of `docs/explain.md`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::support::events::{call, stop};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually};

const PAGE: &str = include_str!("../../docs/explain.md");

/// A rig with one row in each state. The row's event ID is the name of its state.
pub(super) struct Staged {
    pub(super) rig: Rig,
    pub(super) mode: &'static str,
}

impl Staged {
    pub(super) fn new(mode: &'static str) -> Self {
        let mut staged = Self { rig: Rig::empty("states"), mode };
        staged.rig.sql(
            "CREATE TABLE events (id bigserial PRIMARY KEY, event_id text UNIQUE, aggregatetype text DEFAULT 'order', \
             aggregateid text, payload text, created_at timestamptz NOT NULL DEFAULT now())",
        );
        let topic = staged.use_topic("first");
        staged.rig.kafka.configure_topic(&topic, &[("max.message.bytes", "2000")]).unwrap();
        if mode == "wal" {
            staged.insert("unproven", "unproven", 1);
        }
        let rig = &staged.rig;
        rig.init();
        staged.insert("published", "published", 1);
        for key in ["dead", "dropped", "erased"] {
            staged.insert(key, key, 500);
        }
        staged.insert("parked", "dead", 1);
        let column = if mode == "wal" { "aggregatetype" } else { "status" };
        rig.sql(&format!(
            "INSERT INTO events (event_id, aggregateid, payload, {column}) VALUES ('filtered', 'f', 'f', 'other')"
        ));
        let relay = rig.start();
        eventually("the failures", || call(rig, "dlq list --json").output.matches("\"waiting\"").count() == 4);
        call(rig, "dlq drop --key dropped --yes").assert_success();
        call(rig, "dlq erase --key erased --yes").assert_success();
        eventually("the drop", || staged.listed().len() == 2);
        eventually("the confirmation", || staged.explained(&["published"])["published"] == "published");
        stop(relay);
        staged.insert("pending", "pending", 1);
        staged
    }

    /// A payload of 500 hashes is too large for the first topic, even when compressed.
    fn insert(&self, id: &str, key: &str, hashes: u32) {
        self.rig.sql(&format!(
            "INSERT INTO events (event_id, aggregateid, payload) \
             SELECT '{id}', '{key}', 'secret' || string_agg(md5(n::text), '') FROM generate_series(1, {hashes}) AS n"
        ));
    }

    /// Routes the rows to a new topic, which accepts them all.
    pub(super) fn use_topic(&mut self, name: &str) -> String {
        let topic = self.rig.topic(name);
        self.rig.kafka.create_topic(&topic, PARTITIONS).unwrap();
        let router = [("route.topic.replacement", topic.as_str()), ("table.field.event.id", "event_id")];
        let mode = self.mode;
        self.rig.configure(|config| {
            let config = config.outbox("public.events", &router).outbox_key("layout", r#""debezium""#);
            match mode {
                "wal" => config.outbox_key("exclude_routes", r#""other""#),
                _ => config.set("source", "mode", r#""poll""#).set("poll", "ignored_statuses", r#"["other"]"#),
            }
        });
        topic
    }

    fn json(&self, line: &str) -> Vec<Value> {
        let ended = call(&self.rig, line);
        ended.assert_success();
        ended.output.lines().map(|line| line.parse().unwrap()).collect()
    }

    pub(super) fn explained(&self, ids: &[&str]) -> BTreeMap<String, String> {
        let answers = self.json(&format!("explain --json --id {}", ids.join(" --id ")));
        answers.iter().map(|answer| (text(&answer["id"]), text(&answer["state"]))).collect()
    }

    fn listed(&self) -> BTreeSet<String> {
        self.json("dlq list --json").iter().map(|entry| text(&entry["event_id"])).collect()
    }

    fn ids_where(&self, condition: &str) -> BTreeSet<String> {
        self.rig.sql(&format!("SELECT event_id FROM events WHERE {condition}")).concat().into_iter().collect()
    }

    /// Returns the events that arrive in a new topic while `work` runs.
    fn sent(&mut self, topic: &str, work: impl FnOnce(&mut Rig)) -> BTreeSet<String> {
        let topic = self.use_topic(topic);
        work(&mut self.rig);
        let mut consumer = self.rig.consumer();
        let records = consumer.read_to_end(LIMIT).unwrap().iter().filter(|record| record.topic == topic);
        records.map(|record| record.id().unwrap().to_owned()).collect()
    }

    /// Returns the table's cells for this mode, by their column and their state.
    fn documented(&self) -> BTreeMap<(&'static str, &'static str), &'static str> {
        let heading = "## What each command does with a row";
        let lines = PAGE.split(heading).nth(1).unwrap().lines().skip_while(|line| !line.starts_with('|'));
        let cells = |line: &'static str| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>();
        let rows: Vec<_> = lines.take_while(|line| line.starts_with('|')).map(cells).collect();
        let mut table = BTreeMap::new();
        for row in &rows[2..] {
            for (column, cell) in rows[0].iter().zip(row).skip(1) {
                table.insert((*column, row[0].trim_matches('`')), *cell);
            }
        }
        if self.mode == "poll" {
            // These are the differences that the page states below the table.
            table.retain(|(column, state), _| !column.contains("fill") && *state != "unproven");
            for deleted in ["dropped", "erased"] {
                table.insert(("`prune` removes", deleted), "no");
            }
        }
        table
    }

    #[track_caller]
    fn assert_column(&self, column: &str, selected: &BTreeSet<String>) {
        let documented = self.documented().into_iter().filter(|((name, _), cell)| *name == column && *cell == "yes");
        let expected: BTreeSet<String> = documented.map(|((_, state), _)| state.to_owned()).collect();
        assert!(!expected.is_empty());
        assert_eq!(*selected, expected, "{column} in {} mode", self.mode);
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

fn check_commands(mode: &'static str) {
    let mut staged = Staged::new(mode);
    let states: BTreeSet<&str> = staged.documented().into_keys().map(|(_, state)| state).collect();
    let expected = states.iter().map(|state| ((*state).to_owned(), (*state).to_owned())).collect();
    assert_eq!(staged.explained(&Vec::from_iter(states)), expected);
    staged.assert_column("`dlq list` lists", &staged.listed());
    let shown = call(&staged.rig, "tail --last 99 --no-follow").records().unwrap();
    staged.assert_column("`tail --last` shows", &shown.iter().map(|record| record.id().unwrap().to_owned()).collect());
    let replayed = staged.sent("replay", |rig| call(rig, "replay --since 1h --yes").assert_success());
    staged.assert_column("`replay` sends", &replayed);

    let was_sent = if mode == "poll" { staged.ids_where("status = 'sent'") } else { BTreeSet::new() };
    let mut resent =
        staged.sent("reconcile", |rig| call(rig, "reconcile --since 1h --publish-missing --yes").assert_success());
    if mode == "poll" {
        // The command leaves the sending to the relay.
        resent = &was_sent - &staged.ids_where("status = 'sent'");
        staged.rig.sql("UPDATE events SET status = 'sent', sent_at = now() WHERE event_id = 'published'");
    }
    staged.assert_column("`reconcile` sends", &resent);

    let before = staged.ids_where("true");
    call(&staged.rig, "prune --older-than published --yes").assert_success();
    staged.assert_column("`prune` removes", &(&before - &staged.ids_where("true")));
}

#[test]
#[ignore = "slow: runs many commands"]
fn commands_treat_each_state_as_documented_in_wal_mode() {
    check_commands("wal");
}

#[test]
fn commands_treat_each_state_as_documented_in_poll_mode() {
    check_commands("poll");
}

#[test]
#[ignore = "slow: runs many commands"]
fn a_fill_treats_each_state_as_documented() {
    let mut staged = Staged::new("wal");
    staged.rig.drop_slot();
    let sent =
        staged.sent("fill", |rig| call(rig, "repair --fill --by created_at --rows-are-kept --yes").assert_success());
    staged.assert_column("a fill sends", &sent);
}

#[test]
#[ignore = "slow: runs many commands"]
fn a_backfill_treats_each_state_as_documented() {
    let mut staged = Staged::new("wal");
    let sent = staged.sent("backfill", |rig| {
        rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
        rig.init();
        rig.catch_up();
    });
    staged.assert_column("a backfill sends", &sent);
}
