use std::time::Duration;

use super::super::application::{Kind, Table};
use super::super::evidence::{Delivery, Erasure, Gap};
use super::super::locks::Wait;
use super::*;

const NO_RULE: [Rule; 0] = [];

/// Three committed rows of one key, all in the table. Row `n` was written in second `n`.
fn evidence(published: &[&str]) -> Evidence {
    let ids = ["1", "2", "3"].map(str::to_owned);
    let write = |second| {
        let time = Duration::from_secs(second);
        Write { key: "k".to_owned(), began: time, ended: time, ..Write::default() }
    };
    let delivery = |(index, id): (usize, &&str)| Delivery { index, event_id: (*id).to_owned(), key: "k".to_owned() };
    let deliveries = published.iter().enumerate().map(delivery).collect();
    Evidence {
        tables: vec![Table { kind: Kind::Main, schemas: vec!["app".to_owned()] }],
        writes: ids.iter().cloned().zip((1..).map(write)).collect(),
        ledger: ids.to_vec(),
        in_tables: ids.into(),
        relays: vec![RelayEvidence { kinds: vec![Kind::Main], deliveries, ..RelayEvidence::default() }],
        ..Evidence::default()
    }
}

fn process(line: &str, log: &str) -> Finished {
    let ended = Duration::from_secs(9);
    Finished { line: line.to_owned(), log: log.to_owned(), code: Some(0), ended, ..Finished::default() }
}

fn broken(evidence: &Evidence, history: &History) -> Vec<Rule> {
    audit(evidence, history).iter().map(|violation| violation.rule).collect()
}

#[test]
fn duplicates_and_dead_letters_break_no_rule() {
    let mut evidence = evidence(&["1", "2", "1"]);
    assert_eq!(broken(&evidence, &History::default()), [Rule::NothingLost]);
    evidence.relays[0].open_dead_letters.insert("3".to_owned());
    assert_eq!(broken(&evidence, &History::default()), NO_RULE);
    evidence.in_tables.remove("3");
    assert_eq!(broken(&evidence, &History::default()), [Rule::NoUnpublishedRowDeleted]);
}

#[test]
fn a_missing_row_needs_both_a_gap_and_a_report() {
    let mut history = History::default();
    history.gaps.push(Gap {
        relay: None,
        table: None,
        period: Duration::from_secs(2)..Duration::from_secs(2),
        is_for_backdated_rows: false,
    });
    assert_eq!(broken(&evidence(&["1", "3"]), &history), [Rule::NothingLost]);
    history.processes.push(process("run", "12:00 ERROR rows of app.outbox may have been skipped"));
    assert_eq!(broken(&evidence(&["1", "3"]), &history), NO_RULE);
    assert_eq!(broken(&evidence(&["1"]), &history), [Rule::NothingLost]);
}

#[test]
fn a_warning_waives_the_order_only_of_its_table_and_its_records() {
    let evidence = evidence(&["1", "3", "2"]);
    for (warning, records, expected) in [
        ("[fill_order_differs] app.outbox", 1..3, &[][..]),
        ("[fill_order_differs] app.outbox", 0..1, &[Rule::OrderKept]),
        ("[fill_order_differs] other.outbox", 1..3, &[Rule::OrderKept]),
        ("[fill_ordered_by_column] app.outbox", 1..3, &[Rule::OrderKept]),
    ] {
        let processes = vec![Finished { records, ..process("repair --fill", warning) }];
        assert_eq!(broken(&evidence, &History { processes, ..History::default() }), expected, "{warning}");
    }
}

#[test]
fn an_erased_event_may_be_missing_but_not_published() {
    let events = ["2".to_owned()].into();
    let erasure = Erasure { key: "k".to_owned(), ended: Duration::from_millis(2500), events, first_record: 1 };
    let history = History { erasures: vec![erasure], ..History::default() };
    assert_eq!(broken(&evidence(&["1", "3"]), &history), NO_RULE);
    assert_eq!(broken(&evidence(&["1"]), &history), [Rule::NothingLost]);
    assert_eq!(broken(&evidence(&["1", "2", "3"]), &history), [Rule::ErasedStaysErased]);
}

#[test]
fn a_pruned_row_must_be_in_the_archive() {
    let mut evidence = evidence(&["1", "2", "3"]);
    evidence.in_tables.remove("1");
    evidence.archived = Some(BTreeSet::new());
    assert_eq!(broken(&evidence, &History::default()), [Rule::PrunedRowsArchived]);
    evidence.archived = Some(["1".to_owned()].into());
    assert_eq!(broken(&evidence, &History::default()), NO_RULE);
}

#[test]
fn a_failover_explains_a_lost_commit_but_no_rollback() {
    let mut evidence = evidence(&["1", "2", "3"]);
    evidence.ledger.pop();
    let failed_over = History { has_failed_over: true, ..History::default() };
    assert_eq!(broken(&evidence, &History::default()), [Rule::OnlyCommittedRows]);
    assert_eq!(broken(&evidence, &failed_over), NO_RULE);
    evidence.writes.get_mut("3").unwrap().is_rolled_back = true;
    assert_eq!(broken(&evidence, &failed_over), [Rule::OnlyCommittedRows]);
}

#[test]
fn a_long_wait_and_a_failure_without_a_code_are_violations() {
    let evidence = evidence(&["1", "2", "3"]);
    let refusal = Finished { code: Some(4), ..process("prune", "error: [prune_unproven] no proof") };
    let mut history = History { processes: vec![refusal], ..History::default() };
    assert_eq!(broken(&evidence, &history), NO_RULE);
    history.processes[0].log.clear();
    history.longest_wait = Some(Wait { began: Duration::ZERO, duration: 2 * MAX_WAIT, blocker: String::new() });
    assert_eq!(broken(&evidence, &history), [Rule::WritersNotBlocked, Rule::NoCrash]);
}

#[test]
fn a_replay_must_repeat_published_events_in_order() {
    let mut evidence = evidence(&["1", "2"]);
    evidence.relays[0].open_dead_letters.insert("3".to_owned());
    for (replayed, is_good) in [(["1", "2", "1"], true), (["2", "1", "2"], false), (["1", "2", "3"], false)] {
        let records = replayed.map(|id| Delivery { index: 9, event_id: id.to_owned(), key: "k".to_owned() });
        evidence.relays[0].replays.insert(String::new(), records.to_vec());
        assert_eq!(broken(&evidence, &History::default()).is_empty(), is_good, "{replayed:?}");
    }
}

#[test]
fn a_filtered_row_must_stay_in_its_table_and_out_of_sight() {
    let mut evidence = Evidence { has_filters: true, ..evidence(&["1", "2"]) };
    evidence.writes.get_mut("3").unwrap().key = "t0-k3".to_owned();
    assert_eq!(broken(&evidence, &History::default()), NO_RULE);
    evidence.in_tables.remove("3");
    let history =
        History { tailed: ["3".to_owned()].into(), missed_by_tail: vec!["1".to_owned()], ..History::default() };
    assert_eq!(broken(&evidence, &history), [Rule::NoUnpublishedRowDeleted, Rule::FiltersKept, Rule::TailShowsCommits]);
}

#[test]
fn explain_must_find_each_row_and_call_no_missing_one_published() {
    for (third, expected) in
        [(Some("dead"), &[][..]), (Some("published"), &[Rule::ExplainAgrees]), (None, &[Rule::ExplainAgrees])]
    {
        let mut evidence = evidence(&["1", "2"]);
        evidence.relays[0].open_dead_letters.insert("3".to_owned());
        let states = [("1", "published"), ("2", "unproven")].into_iter().chain(third.map(|state| ("3", state)));
        evidence.relays[0].explained = Some(states.map(|(id, state)| (id.to_owned(), state.to_owned())).collect());
        assert_eq!(broken(&evidence, &History::default()), expected, "{third:?}");
    }
}
