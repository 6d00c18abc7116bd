//! The `walpost dlq` commands on the PostgreSQL store.

use serde_json::Value;
use walpost_testkit::relay::{Says, toml_string};

use super::*;
use crate::support::wording;

/// Parses the output of `--json`, which has one object per line.
#[track_caller]
fn objects(ended: &Ended) -> Vec<Value> {
    ended.assert_success();
    ended.output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the ids of the dead letters that match the filter options.
#[track_caller]
fn matching_ids(fixture: &TableFixture, options: &[&str]) -> Vec<i64> {
    let listed = fixture.dlq(&[&["list", "--json"], options].concat());
    objects(&listed).iter().map(|entry| entry["id"].as_i64().unwrap()).collect()
}

#[test]
fn every_command_suggests_init_when_the_table_is_missing() {
    let fixture = TableFixture::on(shared_postgres().fresh_database("without").unwrap());
    for arguments in
        [&["list"][..], &["show", "1"], &["replay", "--all"], &["drop", "--all", "--yes"], &["unmark", "--id", "1"]]
    {
        fixture.dlq(arguments).assert_said(4, &["[dlq_table_missing]", "run: walpost init"]);
    }
}

#[test]
fn piped_list_prints_one_line_with_the_full_reason_per_entry() {
    let mut fixture = TableFixture::new("listed");
    fixture.dlq(&["list"]).assert_said(20, &["[relay_not_set_up]"]);
    two_queues(&mut fixture);
    fixture.dlq(&["list", "--key", "other"]).assert_said(0, &[wording::DLQ_NO_MATCH]);
    fixture.add(&[dead_letter(7, &"東京 größe\u{1b}[2J'\"".repeat(9), row_error(&"a long reason, ".repeat(30)))]);
    let listed = fixture.dlq(&["list"]);
    listed.assert_said(
        0,
        &[
            "ID  STATE   CAUSE",
            wording::DLQ_PARKED,
            "the topic is missing",
            "東京 größe\\u{1b}",
            &wording::dead_letters(7),
        ],
    );
    assert_eq!(listed.output.lines().count(), 9, "{}", listed.output);
    assert!(listed.output.contains(&"a long reason, ".repeat(30)), "{}", listed.output);
    fixture.dlq(&["list", "--limit", "2"]).assert_said(0, &["2 … 7 … --limit"]);
}

#[test]
fn long_list_is_complete_across_pages() {
    let mut fixture = TableFixture::new("pages");
    let entries: Vec<_> = (0..2500).map(|ordinal| dead_letter(ordinal, "a", row_error("odd"))).collect();
    fixture.add(&entries);
    assert_eq!(matching_ids(&fixture, &["--limit", "100000"]), (1..=2500).collect::<Vec<_>>());
    assert_eq!(matching_ids(&fixture, &["--limit", "2000"]), (1..=2000).collect::<Vec<_>>());
    assert_eq!(matching_ids(&fixture, &[]).len(), 100);
    fixture.dlq(&["list", "--help"]).assert_said(0, &["[default: 100]"]);
    let all = fixture.dlq(&["list", "--limit", "2500"]);
    all.assert_said(0, &[&format!("\n{}", wording::dead_letters(2500))]);
    assert_eq!(all.output.lines().filter(|line| line.starts_with("ID ")).count(), 1);
    fixture.dlq(&["list", "--limit", "2499"]).assert_said(0, &["2499 … 2500 … --limit"]);
}

#[test]
fn filters_work_alone_and_combined() {
    let mut fixture = TableFixture::new("filters");
    two_queues(&mut fixture);
    let elsewhere = TableName { schema: "Order Desk".to_owned(), table: "Out\"Box".to_owned() };
    let mut quoted = dead_letter(6, "it's \"a\" \\ key", row_error("Conversion of GRÖSSE failed"));
    quoted.table = elsewhere;
    quoted.record = None;
    fixture.add(&[quoted]);
    fixture
        .database
        .psql(
            "UPDATE walpost.dead_letter SET first_at = now() - interval '3 hours' WHERE id <= 2; UPDATE \
               walpost.dead_letter SET state = 'sent', ended_at = now() WHERE id = 3; UPDATE walpost.dead_letter SET \
               state = 'drop' WHERE id = 6",
        )
        .unwrap();
    let now =
        fixture.value("SELECT to_char(now() AT TIME ZONE 'UTC' - interval '1 hour', 'YYYY-MM-DD\"T\"HH24:MI:SS\"Z\"')");
    let cases: &[(&[&str], &[i64])] = &[
        (&[], &[1, 2, 4, 5, 6, 7]),
        (&["--id", "5,1", "--id", "7"], &[1, 5, 7]),
        (&["--key", "a"], &[1, 2]),
        (&["--key", "it's \"a\" \\ key"], &[7]),
        (&["--key", "a%"], &[]),
        (&["--outbox", r#""Order Desk"."Out""Box""#], &[7]),
        (&["--outbox", "outbox"], &[1, 2, 4, 5, 6]),
        (&["--topic", "orders"], &[1, 2, 4, 5, 6]),
        (&["--reason", "TOO large"], &[1]),
        (&["--reason", "failed"], &[7]),
        (&["--cause", "route,parked"], &[2, 4, 5]),
        (&["--state", "sent", "--state", "drop"], &[3, 6]),
        (&["--state", "failed"], &[1, 4, 7]),
        (&["--state", "failed,sent", "--limit", "2"], &[1, 3]),
        (&["--state", "failed,waiting"], &[1, 2, 4, 5, 7]),
        (&["--state", "failed,unmarked"], &[1, 2, 4, 5, 7]),
        (&["--state", "failed", "--cause", "parked"], &[]),
        (&["--since", "1h"], &[4, 5, 6, 7]),
        (&["--until", &now], &[1, 2]),
        (&["--since", &now, "--until", "0s", "--key", "b"], &[4, 5]),
        (&["--limit", "2", "--since", "1h"], &[4, 5]),
    ];
    for (options, expected) in cases {
        assert_eq!(matching_ids(&fixture, options), *expected, "{options:?}");
    }
}

/// Returns two queues in which entry 4 is deferred.
fn with_a_deferred_row(name: &str) -> TableFixture {
    let mut fixture = TableFixture::new(name);
    two_queues(&mut fixture);
    let reason = r#"[row_deferred] the topic "orders" is closed: missing"#;
    let defer = format!("UPDATE walpost.dead_letter SET reason = '{reason}' WHERE id = 4");
    fixture.database.psql(&defer).unwrap();
    fixture
}

#[test]
fn drop_warns_only_if_it_selects_a_deferred_row() {
    let fixture = with_a_deferred_row("drops_deferred");
    let cases: [(&[&str], bool); 7] = [
        (&["--all"], true),
        (&["--all", "--limit", "4"], true),
        (&["--all", "--limit", "3"], false),
        (&["--reason", "closed"], true),
        (&["--state", "failed"], false),
        (&["--id", "1"], false),
        (&["--id", "4", "--yes"], true),
    ];
    for (options, is_warned) in cases {
        let dropped = fixture.dlq(&[&["drop"], options].concat());
        dropped.assert_success();
        assert_eq!(dropped.output.says("[dlq_drops_deferred]"), is_warned, "{options:?}: {}", dropped.output);
    }
}

#[test]
fn closed_topic_is_shown_as_topic_and_stored_as_route() {
    let fixture = with_a_deferred_row("cause_topic");
    for cause in ["topic", "route"] {
        assert_eq!(matching_ids(&fixture, &["--cause", cause]), [4], "{cause}");
    }
    fixture.dlq(&["show", "4"]).assert_said(0, &["topic: [row_deferred]"]);
    fixture.dlq(&["list", "--id", "4", "--json"]).assert_said(0, &[r#""cause":"route""#]);
}

#[test]
fn state_failed_selects_no_parked_or_deferred_row() {
    let fixture = with_a_deferred_row("state_failed");
    assert_eq!(matching_ids(&fixture, &["--state", "failed"]), [1, 6]);
    fixture.dlq(&["drop", "--state", "failed", "--key", "b", "--yes"]).assert_said(0, &["[dlq_no_match]"]);
    fixture.dlq(&["drop", "--state", "failed", "--yes"]).assert_said(0, &[&wording::marked(2)]);
    assert_eq!(fixture.states(), "1 drop, 2 waiting, 3 waiting, 4 waiting, 5 waiting, 6 drop");
}

#[test]
fn json_keys_are_stable() {
    let mut fixture = TableFixture::new("json");
    two_queues(&mut fixture);
    let listed = objects(&fixture.dlq(&["list", "--json", "--id", "1"])).remove(0);
    let names: Vec<&str> = listed.as_object().unwrap().keys().map(String::as_str).collect();
    let mut expected = [
        "id",
        "state",
        "cause",
        "reason",
        "attempts",
        "outbox",
        "event_id",
        "route",
        "key",
        "topic",
        "timeline",
        "commit_lsn",
        "ordinal",
        "commit_time",
        "first_at",
        "last_at",
        "marked_by",
        "marked_at",
        "ended_at",
        "bytes",
    ];
    expected.sort_unstable();
    let mut sorted = names.clone();
    sorted.sort_unstable();
    assert_eq!(sorted, expected);
    assert_eq!((&listed["key"], &listed["commit_lsn"]), (&"a".into(), &"16/B3748000".into()));
    assert_eq!(listed["commit_time"], "2025-05-08T06:13:20.123456Z");
    let shown = objects(&fixture.dlq(&["show", "1", "--json"])).remove(0);
    assert_eq!(shown["record"]["headers"], serde_json::json!([["id", "event-0"]]));
    assert_eq!(shown["record"]["payload"], "{\"n\": 0}");
    assert_eq!(shown["row"], serde_json::json!([["id", "event-0"], ["aggregateid", "a"], ["payload", "{\"n\": 0}"]]));
}

#[test]
fn show_prints_the_record_and_the_row() {
    let mut fixture = TableFixture::new("shown_letter");
    let mut unusual = dead_letter(0, "größe", row_error("the record\nis too large"));
    if let Some(record) = &mut unusual.record {
        record.value = Some(Bytes::from_static(b"\xff\x00"));
        record.headers.push(Header { name: "null".into(), value: None });
    }
    let bare = DeadLetter {
        record: None,
        parking_key: None,
        row: row("event-1", None, Some(b"p")),
        ..dead_letter(1, "", row_error("no key"))
    };
    fixture.add(&[unusual, bare]);
    let words = [
        "dlq entry:  1",
        "state:      failed",
        r"row: [row_unpublishable] the record\nis too large",
        wording::DLQ_TRIED_ONCE,
        "public.outbox",
        "event-0",
        "größe",
        "0 … 16/B3748000 … 1",
        "topic:      orders",
        "header:     id = event-0",
        "header:     null = NULL",
        "payload:    2 bytes",
        r"\xff00",
        "aggregateid: größe",
    ];
    fixture.dlq(&["show", "1"]).assert_said(0, &words);
    let second = fixture.dlq(&["show", "2"]);
    second.assert_said(0, &["key:        none", "aggregateid: NULL", "payload: p"]);
    assert!(!second.output.contains("record:"), "{}", second.output);
    fixture.dlq(&["show", "2", "--payload"]).assert_said(2, &["[dlq_entry_without_record]"]);
    fixture.dlq(&["show", "3"]).assert_said(2, &["[dlq_entry_not_found] … 3", "walpost dlq list"]);
}

#[test]
fn accepts_any_key_and_rejects_invalid_filters() {
    let mut fixture = TableFixture::new("nonsense");
    let keys = ["", "-rf", "--all", "new\nline", "esc\u{1b}[2J", "it's $HOME", "a,b", "größe"];
    let keyed = |(ordinal, key): (u64, &str)| dead_letter(ordinal, key, row_error("odd"));
    fixture.add(&(0..).zip(keys).map(keyed).collect::<Vec<_>>());
    for (id, key) in (1..).zip(keys) {
        assert_eq!(matching_ids(&fixture, &["--key", key]), [id], "{key:?}");
    }
    let before = fixture.states();
    for command in ["list", "replay", "drop"] {
        fixture.dlq(&[command, "--since", "1h", "--until", "2h"]).assert_said(2, &["[dlq_time_range_empty]"]);
        let times = ["--since", "2026-01-02T00:00:00Z", "--until", "2026-01-01T00:00:00Z"];
        fixture.dlq(&[&[command], &times[..]].concat()).assert_said(2, &["[dlq_time_range_empty]"]);
        fixture.dlq(&[command, "--reason", ""]).assert_said(2, &["--reason", "--all"]);
        fixture.dlq(&[command, "--since", "99999999d"]).assert_said(2, &["--since"]);
    }
    assert_eq!(fixture.states(), before);
    fixture.dlq(&["unmark", "--id", "1", "--state", "waiting", "--yes"]).assert_said(0, &["[dlq_unchanged]"]);
    fixture.add(&[dead_letter(20, "new\nline", Cause::Parked)]);
    let dropped = fixture.dlq(&["drop", "--id", "4"]);
    dropped.assert_said(0, &[r"walpost dlq drop --state unmarked,replay --outbox public.outbox --key $'new\nline'"]);
}

#[test]
fn marking_requires_a_selection_and_yes() {
    let mut fixture = TableFixture::new("preview");
    two_queues(&mut fixture);
    let before = fixture.states();
    for command in ["replay", "drop", "unmark"] {
        fixture.dlq(&[command]).assert_said(2, &["[dlq_selection_missing]", "--all"]);
        fixture.dlq(&[command, "--yes", "--limit", "1"]).assert_said(2, &["[dlq_selection_missing]", "--all"]);
        fixture.dlq(&[command, "--state", "sent"]).assert_said(2, &["[dlq_entry_ended]"]);
    }
    fixture.dlq(&["replay", "--all"]).assert_said(0, &[&wording::would_replay(6), "3 keys", "add --yes"]);
    fixture.dlq(&["replay", "--key", "nobody", "--yes"]).assert_said(0, &["[dlq_no_match]"]);
    assert_eq!(fixture.states(), before);
}

#[test]
fn replay_includes_parked_entries_and_reports_earlier_unmarked_ones() {
    let mut fixture = TableFixture::new("replay");
    two_queues(&mut fixture);
    let preview = fixture.dlq(&["replay", "--id", "2"]);
    preview.assert_said(
        0,
        &[&wording::would_replay(2), "1 key:", "[dlq_unmarked_in_front]", "--outbox public.outbox --key a"],
    );
    fixture
        .dlq(&["replay", "--reason", "large", "--yes"])
        .assert_said(0, &[&wording::marked(3), wording::DLQ_REPLAY_REQUESTED, "walpost dlq list"]);
    assert_eq!(fixture.states(), "1 replay, 2 replay, 3 replay, 4 waiting, 5 waiting, 6 waiting");
    fixture.dlq(&["replay", "--id", "4", "--yes"]).assert_said(0, &[&wording::marked(2)]);
    assert_eq!(fixture.next(), [1, 2, 3, 4, 5]);
    let by = fixture
        .value("SELECT DISTINCT marked_by FROM walpost.dead_letter WHERE state = 'replay' AND marked_at > first_at");
    assert!(by.starts_with("postgres (alice@"), "{by}");
}

#[test]
fn drop_reports_which_parked_entries_follow_and_how_to_drop_them() {
    let mut fixture = TableFixture::new("drop");
    two_queues(&mut fixture);
    let all_of_a = "walpost dlq drop --state unmarked,replay --outbox public.outbox --key a";
    let words = [&wording::would_drop(1), "[dlq_parked_follow] … 2", all_of_a];
    fixture.dlq(&["drop", "--id", "1"]).assert_said(0, &words);
    fixture.dlq(&["drop", "--id", "4"]).assert_said(0, &["[dlq_parked_follow] … 1"]);
    fixture.dlq(&["drop", "--id", "1,4"]).assert_said(0, &["[dlq_parked_follow] … 3", all_of_a]);
    let whole = fixture.dlq(&["drop", "--key", "a"]);
    whole.assert_said(0, &[&wording::would_drop(3)]);
    assert!(!whole.output.contains("[dlq_parked_"), "{}", whole.output);
    // Add a failed entry between parked entries of the same key.
    fixture.add(&[dead_letter(7, "a", row_error("odd")), dead_letter(8, "a", Cause::Parked)]);
    let words = [
        "[dlq_parked_follow] … 2",
        "[dlq_parked_remain] … 2",
        "walpost dlq list --state unmarked --outbox public.outbox --key a",
    ];
    fixture.dlq(&["drop", "--id", "1"]).assert_said(0, &words);
    let both = fixture.dlq(&["drop", "--id", "1,7"]);
    both.assert_said(0, &["[dlq_parked_follow] … 1"]);
    assert!(
        !both.output.says("[dlq_unmarked_in_front]") && !both.output.says("[dlq_parked_remain]"),
        "{}",
        both.output
    );
    fixture.dlq(&["drop", "--id", "7"]).assert_said(0, &["[dlq_unmarked_in_front]", "[dlq_parked_remain] … 1"]);

    fixture.dlq(&["drop", "--id", "1", "--yes"]).assert_said(0, &[&wording::marked(1), "[dlq_parked_follow] … 2"]);
    assert_eq!(fixture.states(), "1 drop, 2 waiting, 3 waiting, 4 waiting, 5 waiting, 6 waiting, 7 waiting, 8 waiting");
    // A broader replay leaves an entry that is marked to be dropped alone.
    fixture.dlq(&["replay", "--outbox", "public.outbox", "--key", "a", "--yes"]).assert_said(0, &[&wording::marked(4)]);
    assert_eq!(fixture.states(), "1 drop, 2 replay, 3 replay, 4 waiting, 5 waiting, 6 waiting, 7 replay, 8 replay");
    fixture
        .dlq(&["unmark", "--key", "a", "--state", "replay", "--yes"])
        .assert_said(0, &[&wording::unmarked(4), wording::DLQ_UNMARKED]);
    fixture.dlq(&["drop", "--id", "1", "--state", "drop"]).assert_said(0, &["[dlq_parked_remain] … 4"]);
    fixture.dlq(&["replay", "--id", "1", "--state", "drop", "--yes"]).assert_said(0, &[&wording::marked(5)]);
    fixture.conclude(1, Conclusion::Sent);
    fixture.dlq(&["unmark", "--all", "--yes"]).assert_said(0, &[&wording::unmarked(4)]);
    assert_eq!(matching_ids(&fixture, &["--state", "sent"]), [1]);
}

#[test]
fn unmarked_entries_wait_until_marked_again_even_if_the_relay_marked_them() {
    let mut fixture = TableFixture::new("unmarked");
    two_queues(&mut fixture);
    // Unmarking an entry that was never marked keeps the relay from marking it automatically.
    fixture.dlq(&["unmark", "--key", "b", "--state", "waiting", "--yes"]).assert_said(0, &[&wording::unmarked(1)]);
    fixture.dlq(&["unmark", "--key", "b", "--state", "waiting", "--yes"]).assert_said(0, &["[dlq_unchanged]"]);
    fixture
        .dlq(&["drop", "--id", "1,4", "--yes"])
        .assert_said(0, &["[dlq_parked_follow] … 2", "[dlq_parked_remain] … 1"]);
    fixture.conclude(1, Conclusion::Dropped);
    fixture.conclude(4, Conclusion::Dropped);
    assert_eq!(fixture.states(), "1 dropped, 2 replay, 3 replay, 4 dropped, 5 waiting, 6 waiting");
    fixture.dlq(&["show", "2"]).assert_said(0, &["marked: … walpost"]);
    fixture.dlq(&["unmark", "--id", "2", "--yes"]).assert_said(0, &[&wording::unmarked(1)]);
    assert_eq!(fixture.next(), [0; 0], "entry 3 is parked behind entry 2");
    let mut again = store_of(&fixture.database, fixture.database.name());
    fixture.wait(again.inventory()).unwrap();
    fixture.add(&[dead_letter(8, "b", Cause::Parked)]);
    assert_eq!(fixture.states(), "1 dropped, 2 waiting, 3 replay, 4 dropped, 5 waiting, 6 waiting, 7 waiting");
    fixture.dlq(&["replay", "--all", "--yes"]).assert_success();
    assert_eq!(fixture.next(), [2, 3, 5, 6, 7]);
}

#[test]
fn without_parking_replay_marks_only_the_selected_entries() {
    let mut fixture = TableFixture::new("overtaken");
    let config = Config::new(&fixture.database.url(), fixture.database.name())
        .stdout()
        .outbox("public.outbox", &[])
        .set("dead_letter", "on_bad_row", &toml_string("dead_letter"));
    fixture.walpost.configure(&config).unwrap();
    two_queues(&mut fixture);
    fixture.dlq(&["replay", "--id", "2", "--yes"]).assert_said(0, &[&wording::marked(1)]);
    assert_eq!(fixture.states(), "1 waiting, 2 replay, 3 waiting, 4 waiting, 5 waiting, 6 waiting");
}

#[test]
fn init_creates_the_dlq_table_when_needed_and_restores_a_missing_index() {
    let mut rig = crate::support::rig::Rig::with_tables("lettertable", &["public.outbox"]);
    rig.configure(|config| config.set("dead_letter", "on_bad_row", &toml_string("stop")));
    let dry = rig.call(&["init", "--dry-run"]);
    dry.assert_success();
    assert!(!dry.output.contains("walpost.dead_letter"), "{}", dry.output);
    rig.init();
    rig.call(&["check"]).assert_said(0, &[wording::CHECK_PASSED]);
    rig.configure(|config| config.unset("dead_letter", "on_bad_row"));
    rig.call(&["check"])
        .assert_said(5, &["walpost.dead_letter", "[dlq_table_missing]", "run: walpost init --grant-to"]);
    rig.call(&["init", "--dry-run"]).assert_said(0, &["CREATE TABLE IF NOT EXISTS walpost.dead_letter"]);
    rig.call(&["init"]).assert_said(0, &[wording::INIT_CHECKPOINT_KEPT]);
    rig.call(&["check"]).assert_said(0, &[wording::CHECK_PASSED]);
    rig.sql("DROP INDEX walpost.dead_letter_open");
    rig.call(&["init", "--dry-run"]).assert_said(0, &["CREATE INDEX IF NOT EXISTS dead_letter_open"]);
    rig.init();
    assert_eq!(rig.value("SELECT to_regclass('walpost.dead_letter_open') IS NOT NULL"), "t");
    rig.call(&["init"]).assert_said(0, &[wording::INIT_NOTHING_TO_DO]);
}

#[test]
fn unknown_id_is_reported_and_nothing_is_marked() {
    let mut fixture = TableFixture::new("missing");
    two_queues(&mut fixture);
    let before = fixture.states();
    for (arguments, words) in [
        (&["replay", "--id", "1", "--id", "99", "--yes"][..], "[dlq_entry_not_found] … 99"),
        (&["drop", "--id", "98,1,99"], "[dlq_entry_not_found] … 98, 99"),
        (&["unmark", "--id", "99", "--yes"], "[dlq_entry_not_found] … 99"),
    ] {
        fixture.dlq(arguments).assert_said(2, &[words, "walpost dlq list"]);
        assert_eq!(fixture.states(), before);
    }
    fixture.dlq(&["replay", "--id", "1,1", "--yes"]).assert_success();
}
