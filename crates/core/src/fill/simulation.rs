//! Plans fills for typical tables, and for every combination of facts.

use std::collections::BTreeSet;

use super::*;
use crate::rows::{Changed, Sequence};

const BOTH: [bool; 2] = [false, true];

/// Replaces each case with one for each value.
fn vary<T: Clone, V: Copy>(cases: &mut Vec<T>, values: &[V], set: impl Fn(&mut T, V)) {
    for case in std::mem::take(cases) {
        for value in values {
            let mut case = case.clone();
            set(&mut case, *value);
            cases.push(case);
        }
    }
}

fn all_relays() -> Vec<Facts> {
    let mut all = vec![Facts::default()];
    vary(&mut all, &[(false, false), (false, true), (true, true)], |facts, (is_automatic, rows_are_kept)| {
        facts.is_automatic = is_automatic;
        facts.rows_are_kept = rows_are_kept;
    });
    vary(&mut all, &BOTH, |facts, value| facts.has_horizon = value);
    vary(&mut all, &[CommitTimes::Off, CommitTimes::Complete], |facts, value| facts.commit_times = value);
    all
}

fn all_tables() -> Vec<TableFacts> {
    let mut all = vec![own_table()];
    vary(&mut all, &BOTH, |table, value| column(table).is_guessed = value);
    vary(&mut all, &[(false, false), (false, true), (true, false)], |table, (is_insert_time, is_optional)| {
        column(table).is_insert_time = is_insert_time;
        column(table).is_optional = is_optional;
    });
    vary(&mut all, &BOTH, |table, value| table.has_clock = value);
    all.push(TableFacts { time_column: None, ..older_table() });
    all.extend(BOTH.map(|has_reference| TableFacts { has_reference, ..debezium_table() }));
    vary(&mut all, &BOTH, |table, value| table.has_key = value);
    vary(&mut all, &BOTH, |table, value| table.has_seen_updates = value);
    vary(&mut all, &[None, Some(Serial::Cached), Some(Serial::Ordered)], |table, value| table.serial = value);
    vary(&mut all, &[Deleted::Unknown, Deleted::Pruned, Deleted::Unexplained], |table, value| table.deleted = value);
    all
}

/// Returns every gap that the application can write to this table.
fn all_gaps(facts: &Facts, table: &TableFacts) -> Vec<TableFacts> {
    let up_to = |is_possible: bool| &[0, 2][..=usize::from(is_possible)];
    let mut all = vec![Counts { rows: 5, ..Counts::default() }];
    let updates = [Changed::No, Changed::Unknown, Changed::Yes];
    vary(&mut all, &updates[..2 + usize::from(table.has_seen_updates)], |counts, value| counts.updated = value);
    vary(&mut all, up_to(true), |counts, value| counts.older = value);
    vary(&mut all, up_to(table.has_key), |counts, value| counts.shared_keys = value);
    vary(&mut all, up_to(table.has_key && table.has_reference), |counts, value| counts.contradicted = value);
    vary(&mut all, up_to(table.has_key && !table.has_clock), |counts, value| counts.split_keys = value);
    all.push(Counts::default());
    let mut gaps: Vec<TableFacts> = all.iter().map(|counts| with_gap(table.clone(), counts)).collect();
    vary(&mut gaps, &[5, 9], |table, value| table.inserts = value);
    vary(&mut gaps, up_to(table.time_column.as_ref().is_some_and(|column| column.is_optional)), |table, value| {
        table.by_column.without_time = value;
        table.by_column.unknown = value;
        table.by_column.has_commit_times = facts.commit_times == CommitTimes::Complete;
    });
    gaps
}

#[test]
fn the_forecast_is_never_better_than_the_fill() {
    let mut outcomes = BTreeSet::new();
    for facts in all_relays() {
        for table in all_tables() {
            let risks = forecast(&facts, std::slice::from_ref(&table));
            assert!(risks.values().all(|causes| !causes.is_empty()));
            for (concern, _) in plan(&facts, &all_gaps(&facts, &table)).concerns {
                let is_foreseen = concern.effect() == Effect::Note || risks.contains_key(&concern.effect());
                assert!(is_foreseen, "{concern:?} is missing from {risks:?}: {facts:?}, {table:?}");
            }
            outcomes.insert(Vec::from_iter(risks.into_keys()));
        }
    }
    assert_eq!(outcomes.len(), 8, "each combination of the three risks occurs, and so does none");
}

fn column(table: &mut TableFacts) -> &mut TimeColumn {
    table.time_column.as_mut().unwrap()
}

fn debezium_table() -> TableFacts {
    TableFacts { has_key: true, deleted: Deleted::No, ..TableFacts::default() }
}

/// Its `created_at` has the default `now()`.
fn older_table() -> TableFacts {
    let name = "created_at".to_owned();
    TableFacts {
        timestamp_columns: vec![name.clone()],
        time_column: Some(TimeColumn { name, is_guessed: true, is_insert_time: false, is_optional: false }),
        has_reference: true,
        ..debezium_table()
    }
}

fn own_table() -> TableFacts {
    let mut table = TableFacts { has_clock: true, ..older_table() };
    column(&mut table).is_insert_time = true;
    table
}

fn with_gap(table: TableFacts, counts: &Counts) -> TableFacts {
    TableFacts { by_commit: counts.clone(), by_column: counts.clone(), ..table }
}

fn server(commit_times: CommitTimes) -> Facts {
    Facts { has_horizon: true, commit_times, ..Facts::default() }
}

fn gap() -> Counts {
    Counts { rows: 5, older: 7, shared_keys: 2, updated: Changed::No, ..Counts::default() }
}

/// Returns the order of a key's rows, and the concerns apart from notes.
fn outcome(facts: &Facts, table: TableFacts, counts: &Counts) -> (Option<Sequence>, Vec<Concern>) {
    let plan = plan(facts, [&with_gap(table, counts)]);
    let concerns = plan.concerns.into_iter().map(|(concern, _)| concern);
    (plan.choices[0].map(|choice| choice.sequence), concerns.filter(|found| found.effect() != Effect::Note).collect())
}

#[test]
fn the_forecast_trusts_the_own_table_and_not_the_others() {
    for facts in all_relays().into_iter().filter(|facts| facts.has_horizon) {
        assert!(forecast(&facts, &[own_table()]).is_empty(), "{facts:?}");
        assert!(forecast(&facts, &[older_table()]).contains_key(&Effect::Reordering), "{facts:?}");
        assert!(!forecast(&facts, &[debezium_table()]).is_empty(), "{facts:?}");
        assert!(forecast(&Facts { reads_messages: true, ..facts.clone() }, &[]).contains_key(&Effect::Loss));
        assert!(forecast(&Facts { lacks_checkpoint_store: true, ..facts }, &[]).contains_key(&Effect::Refusal));
    }
}

#[test]
fn without_commit_times_only_an_insert_time_or_an_ordered_serial_proves_the_order() {
    let facts = server(CommitTimes::Off);
    let serial = |serial| TableFacts { serial: Some(serial), ..older_table() };
    let unordered = (Some(Sequence::Time), vec![Concern::TransactionsUnordered(2)]);
    assert_eq!(outcome(&facts, own_table(), &gap()), (Some(Sequence::Time), vec![]));
    assert_eq!(outcome(&facts, own_table(), &Counts { tied_keys: 2, ..gap() }), unordered);
    assert_eq!(outcome(&facts, older_table(), &gap()), unordered);
    assert_eq!(outcome(&facts, serial(Serial::Cached), &gap()), unordered);
    assert_eq!(outcome(&facts, serial(Serial::Ordered), &gap()), (Some(Sequence::Serial), vec![]));
    assert_eq!(outcome(&facts, debezium_table(), &gap()), (None, vec![Concern::TimeColumnNeeded]));
}

#[test]
fn a_wraparound_is_reported_only_without_a_time_column() {
    let facts = server(CommitTimes::Complete);
    let wrapped = Counts { is_past_wraparound: true, ..gap() };
    assert_eq!(outcome(&facts, debezium_table(), &wrapped), (Some(Sequence::Commit), vec![Concern::AgeUnknown]));
    assert_eq!(outcome(&facts, own_table(), &wrapped).1, []);
}

#[test]
fn commit_order_is_kept_unless_rows_may_have_been_updated() {
    let facts = server(CommitTimes::Complete);
    let automatic = Facts { is_automatic: true, ..facts.clone() };
    let updated = Counts { updated: Changed::Yes, ..gap() };
    let reset = Counts { updated: Changed::Unknown, ..gap() };
    let contradicted = Counts { contradicted: 1, ..reset.clone() };
    assert_eq!(outcome(&facts, debezium_table(), &gap()), (Some(Sequence::Commit), vec![]));
    assert_eq!(outcome(&facts, debezium_table(), &reset).1, [Concern::UpdatesUnknown]);
    assert_eq!(outcome(&facts, debezium_table(), &updated).1, [Concern::OrderOfUpdates]);
    assert_eq!(outcome(&facts, older_table(), &Counts { split_keys: 1, ..gap() }).1, [Concern::StatementUnordered(1)]);
    assert_eq!(outcome(&facts, older_table(), &updated).1[0], Concern::OrderUndecided);
    assert_eq!(outcome(&facts, own_table(), &updated), (Some(Sequence::Time), vec![]));
    assert_eq!(outcome(&facts, own_table(), &contradicted).0, Some(Sequence::Time));
    assert_eq!(outcome(&automatic, own_table(), &contradicted).0, Some(Sequence::Commit));
    let updating = TableFacts { has_seen_updates: true, ..own_table() };
    assert_eq!(outcome(&automatic, updating, &contradicted).0, Some(Sequence::Time));
}

#[test]
fn a_row_that_may_belong_to_the_gap_is_never_left_out() {
    let untimed = Counts { without_time: 1, ..gap() };
    let only_untimed = Counts { unknown: 3, older: 0, ..gap() };
    let partial = server(CommitTimes::Partial);
    assert_eq!(outcome(&partial, debezium_table(), &untimed).1, [Concern::CommitTimesNeeded]);
    assert_eq!(outcome(&partial, debezium_table(), &only_untimed).1, [Concern::CommitTimesNeeded]);
    assert_eq!(outcome(&partial, debezium_table(), &Counts { unknown: 3, ..gap() }).1, []);
    assert_eq!(outcome(&server(CommitTimes::Off), own_table(), &untimed).1, [Concern::TimeIsNull(1)]);

    let without_horizon = Facts::default();
    assert_eq!(outcome(&without_horizon, own_table(), &only_untimed).1, [Concern::TimeIsNull(3)]);
    assert_eq!(outcome(&without_horizon, own_table(), &gap()).1, [Concern::OlderRowsUnproven(7)]);
    let emptied = TableFacts { inserts: 6, ..own_table() };
    assert_eq!(outcome(&without_horizon, emptied, &Counts { older: 0, ..gap() }).1, [Concern::Emptied]);
}

#[test]
fn the_setting_vouches_only_for_prunes_and_the_flag_for_every_loss() {
    let plain = server(CommitTimes::Off);
    let kept = Facts { rows_are_kept: true, ..plain.clone() };
    let truncated = Facts { removed: Some("outbox".to_owned()), ..kept.clone() };
    for (facts, deleted, expected) in [
        (&plain, Deleted::Pruned, Some((Effect::Refusal, true))),
        (&plain, Deleted::Unexplained, Some((Effect::Loss, true))),
        (&kept, Deleted::Pruned, None),
        (&kept, Deleted::Unexplained, Some((Effect::Loss, false))),
        (&truncated, Deleted::No, Some((Effect::Loss, true))),
    ] {
        let concern = outcome(facts, TableFacts { deleted, ..own_table() }, &gap()).1.pop();
        assert_eq!(concern.as_ref().map(|concern| (concern.effect(), concern.prevents_fill(false))), expected);
        assert!(concern.is_none_or(|concern| !concern.prevents_fill(true)));
    }
    assert!(Concern::TimeColumnNeeded.prevents_fill(true));
}
