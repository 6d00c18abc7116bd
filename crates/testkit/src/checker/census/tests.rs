use super::*;
use crate::checker::Repeats;

const PARTITIONS: i32 = 3;

fn row(number: i64) -> Expected {
    let id = format!("00000000-0000-4000-8000-{number:012}");
    Expected {
        headers: vec![("id".to_owned(), Some(id.clone().into_bytes()))],
        id,
        topic: "orders".to_owned(),
        key: Some(format!("key-{}", number % 4).into_bytes()),
        value: Some(format!("{{\"number\": {number}}}").into_bytes()),
        sequence: Some(number / 4),
        timestamp_ms: Some(1_000 + number),
        is_misfit: None,
    }
}

fn record(number: i64) -> Received {
    let row = row(number);
    Received {
        partition: partition_of(row.key.as_deref().unwrap(), PARTITIONS),
        topic: row.topic,
        offset: 0,
        key: row.key,
        value: row.value,
        headers: row.headers,
        timestamp_ms: row.timestamp_ms,
    }
}

fn records() -> Vec<Received> {
    (0..40).map(record).collect()
}

/// Counts the records, assigning offsets in slice order.
fn census(records: &[Received]) -> Census {
    let mut census = Census::default();
    for (offset, record) in (0..).zip(records) {
        census.count(&Received { offset, ..record.clone() }, 9_000);
    }
    census
}

/// Returns the number of lost, duplicate, out-of-order, phantom and altered records.
fn counts(records: &[Received]) -> [usize; 5] {
    let census = census(records);
    let repeated = census.repeats().len();
    let mut audit = census.audit(PARTITIONS);
    let mut rows: Vec<_> = (0..40).map(row).collect();
    rows.sort_by_key(|row| (row.key.clone(), row.sequence));
    rows.iter().for_each(|row| audit.take(row));
    let verdict = audit.finish();
    assert_eq!((verdict.committed, verdict.received), (40, records.len()));
    [verdict.lost.count(), repeated, verdict.out_of_order.count(), verdict.phantom.count(), verdict.altered.count()]
}

#[test]
fn classifies_each_kind_of_problem() {
    type Fault = (&'static str, fn(&mut Vec<Received>), [usize; 5]);
    let faults: [Fault; 12] = [
        ("none", |_| {}, [0, 0, 0, 0, 0]),
        ("dropped", |records| drop(records.remove(17)), [1, 0, 0, 0, 0]),
        ("duplicated", |records| records.push(record(12)), [0, 1, 0, 0, 0]),
        ("same key swapped", |records| records.swap(8, 12), [0, 0, 1, 0, 0]),
        ("different keys swapped", |records| records.swap(8, 9), [0, 0, 0, 0, 0]),
        ("range resent", |records| drop(records.splice(20..20, (10..20).map(record))), [0, 10, 0, 0, 0]),
        ("never written", |records| records.push(record(99)), [0, 0, 0, 1, 0]),
        ("without an id", |records| records.push(Received { headers: Vec::new(), ..record(1) }), [0, 0, 0, 1, 0]),
        ("wrong value", |records| records[5].value = None, [0, 0, 0, 0, 1]),
        ("wrong timestamp", |records| records[5].timestamp_ms = Some(5), [0, 0, 0, 0, 1]),
        ("wrong partition", |records| records[39].partition = (records[39].partition + 1) % 3, [0, 0, 0, 0, 1]),
        ("altered duplicate", |records| records.push(Received { key: None, ..record(3) }), [0, 1, 0, 0, 1]),
    ];
    for (name, fault, expected) in faults {
        let mut records = records();
        fault(&mut records);
        assert_eq!(counts(&records), expected, "{name}");
    }
}

#[test]
fn no_records_means_all_rows_lost() {
    assert_eq!(counts(&[]), [40, 0, 0, 0, 0]);
}

#[test]
fn duplicate_keeps_commit_and_read_times() {
    let mut records = records();
    records.push(record(7));
    assert_eq!(
        census(&records).repeats(),
        [Repeat { id: parse_uuid(&row(7).id).unwrap(), committed_ms: 1_007, read_ms: 9_000, first_read_ms: 9_000 }]
    );
}

/// Returns a dead letter in this state for the row with this number.
fn dead_letter(number: i64, state: LetterState) -> (i64, Letter) {
    let marked_ms = (state != LetterState::Open).then_some(5_000);
    (number, Letter { state, is_parked: false, marked_ms })
}

fn dead_letters(entries: &[(i64, Letter)]) -> Letters {
    let mut all = Letters::default();
    entries.iter().for_each(|(number, entry)| all.add(&row(*number).id, *entry, "it is too large"));
    all
}

/// Checks rows 0 to 11 against the records with these numbers, in this order, and these dead letters.
fn check_rows(numbers: &[i64], entries: &[(i64, Letter)], windows: &[Window]) -> Verdict {
    let records: Vec<Received> = numbers.iter().map(|number| record(*number)).collect();
    let mut audit = census(&records).audit(PARTITIONS).with_letters(dead_letters(entries), windows);
    // The tests focus on one key, which has rows 1, 5 and 9.
    let mut rows: Vec<_> = (0..12).map(row).collect();
    rows.sort_by_key(|row| (row.key.clone(), row.sequence));
    rows.iter().for_each(|row| audit.take(row));
    audit.finish()
}

/// Returns the valid rows that were dead-lettered as failed, if only `bad_rows` among rows 0 to 11 are bad.
fn false_failures(bad_rows: &[i64], entries: &[(i64, Letter)]) -> Cases {
    let mut audit = census(&(0..12).map(record).collect::<Vec<_>>()).audit(PARTITIONS);
    audit = audit.with_letters(dead_letters(entries), &[crash()]);
    for number in 0..12 {
        audit.take(&Expected { is_misfit: Some(bad_rows.contains(&number)), ..row(number) });
    }
    let verdict = audit.finish();
    assert_eq!(verdict.is_clean(Repeats::Allowed), verdict.blamed.is_empty(), "{verdict}");
    verdict.blamed
}

#[test]
fn valid_row_may_be_parked_but_never_failed() {
    use LetterState::{Dropped, Open, Sent};
    let parked = |number, state| (number, Letter { is_parked: true, ..dead_letter(number, state).1 });
    for state in [Open, Sent, Dropped] {
        assert!(
            false_failures(&[5], &[dead_letter(5, state), parked(9, state)]).is_empty(),
            "{state:?}: only the bad row failed"
        );
        let found = false_failures(&[5], &[dead_letter(5, state), dead_letter(9, state)]);
        let [example] = found.examples() else { panic!("{state:?}: {found:?}") };
        assert!(example.contains(&row(9).id) && example.ends_with("it is too large"), "{example}");
    }
    let failed: Vec<(i64, Letter)> = (0..12).map(|number| dead_letter(number, Dropped)).collect();
    assert_eq!((false_failures(&[], &failed).count(), false_failures(&[1], &failed).count()), (12, 11));
}

#[test]
fn reports_failed_valid_row_without_a_record() {
    let mut audit = Census::default().audit(PARTITIONS);
    audit = audit.with_letters(dead_letters(&[dead_letter(5, LetterState::Dropped)]), &[]);
    audit.take(&Expected { is_misfit: Some(false), ..row(5) });
    let verdict = audit.finish();
    assert_eq!((verdict.lost.count(), verdict.blamed.count()), (0, 1), "{verdict}");
}

#[test]
fn does_not_report_failed_rows_of_unknown_validity() {
    let verdict = check_rows(&[others(), vec![1, 9]].concat(), &[dead_letter(5, LetterState::Dropped)], &[]);
    assert!(verdict.blamed.is_empty(), "{verdict}");
}

/// Returns all rows except those of the key under test.
fn others() -> Vec<i64> {
    (0..12).filter(|number| number % 4 != 1).collect()
}

/// Returns the window of a crash at which rows 0 to 11 were committed but not checkpointed.
fn crash() -> Window {
    Window { cause: "a kill".to_owned(), checkpoint_ms: 1_000, crash_ms: 6_000, until_ms: None, most: None, count: 0 }
}

#[test]
fn checks_records_against_dead_letters() {
    use LetterState::{Dropped, Open, Sent};
    type Case<'a> = (&'static str, &'a [i64], &'a [(i64, Letter)], [usize; 3]);
    // The expected counts are: lost, out of order, delivered and dead-lettered.
    let cases: [Case<'_>; 10] = [
        ("all delivered", &[1, 5, 9], &[], [0, 0, 0]),
        ("two open dead letters", &[1], &[dead_letter(5, Open), dead_letter(9, Open)], [0, 0, 0]),
        ("replayed in order", &[1, 5, 9], &[dead_letter(5, Sent), dead_letter(9, Sent)], [0, 0, 0]),
        ("dropped", &[1, 9], &[dead_letter(5, Dropped), dead_letter(9, Sent)], [0, 0, 0]),
        ("overtakes a dead letter", &[1, 9], &[dead_letter(5, Open)], [0, 1, 0]),
        ("replayed out of order", &[1, 9, 5], &[dead_letter(5, Sent)], [0, 1, 0]),
        ("reported as sent, but missing", &[1, 9], &[dead_letter(5, Sent)], [1, 0, 0]),
        ("neither delivered nor dead-lettered", &[1, 9], &[], [1, 0, 0]),
        ("delivered and open", &[1, 5, 9], &[dead_letter(5, Open)], [0, 0, 1]),
        ("delivered and dropped", &[1, 5, 9], &[dead_letter(5, Dropped)], [0, 0, 1]),
    ];
    for (name, numbers, entries, expected) in cases {
        let verdict = check_rows(&[others(), numbers.to_vec()].concat(), entries, &[]);
        let found = [&verdict.lost, &verdict.out_of_order, &verdict.double].map(Cases::count);
        assert_eq!(found, expected, "{name}: {verdict}");
        assert_eq!(verdict.is_clean(Repeats::Allowed), expected == [0; 3], "{name}");
        assert_eq!(verdict.letters.all(), entries.len(), "{name}");
    }
}

#[test]
fn crash_allows_row_to_be_delivered_and_dead_lettered() {
    let numbers = [others(), vec![1, 5, 9]].concat();
    let entries = [dead_letter(5, LetterState::Open), dead_letter(9, LetterState::Dropped)];
    assert!(check_rows(&numbers, &entries, &[crash()]).is_clean(Repeats::Allowed));
    let late = Window { checkpoint_ms: 3_000, ..crash() };
    assert_eq!(check_rows(&numbers, &entries, &[late]).double.count(), 2);
}

#[test]
fn reports_uncommitted_unmarked_and_duplicate_dead_letters() {
    let all: Vec<i64> = (0..12).collect();
    assert_eq!(check_rows(&all, &[dead_letter(99, LetterState::Open)], &[]).phantom.count(), 1);
    let unmarked = Letter { marked_ms: None, ..dead_letter(5, LetterState::Sent).1 };
    assert_eq!(check_rows(&all, &[(5, unmarked)], &[]).phantom.count(), 1);
    let twice = [dead_letter(5, LetterState::Sent), dead_letter(5, LetterState::Sent)];
    assert_eq!(check_rows(&all, &twice, &[]).phantom.count(), 1);
}

#[test]
fn crash_during_replay_allows_a_duplicate() {
    let marked_again = (6, Letter { state: LetterState::Sent, is_parked: false, marked_ms: Some(8_000) });
    let entries = dead_letters(&[dead_letter(5, LetterState::Sent), marked_again, dead_letter(9, LetterState::Open)]);
    let repeat = |number: i64, read_ms| Repeat {
        id: parse_uuid(&row(number).id).unwrap(),
        committed_ms: 1,
        read_ms,
        first_read_ms: 5_200,
    };
    for (name, repeat, is_allowed) in [
        ("marked, crashed, sent again", repeat(5, 7_000), true),
        ("before the crash", repeat(5, 5_500), false),
        ("sent, crashed, marked again, sent again", repeat(6, 9_000), true),
        ("crashed, marked, sent twice", Repeat { first_read_ms: 8_500, ..repeat(6, 9_000) }, false),
        ("never marked", repeat(9, 7_000), false),
        ("no dead letter", repeat(1, 7_000), false),
    ] {
        let mut windows = [crash()];
        assert_eq!(entries.excuse(&repeat, &mut windows), is_allowed, "{name}");
        assert_eq!(windows[0].count, usize::from(is_allowed), "{name}");
    }
}

#[test]
fn counts_dead_lettered_and_replayed_rows_separately() {
    let mut census = census(&(0..8).map(record).collect::<Vec<_>>());
    [3, 8, 9].into_iter().for_each(|number| census.set_aside(&row(number).id));
    census.set_aside("no id of ours");
    assert_eq!((census.rows(), census.streamed(), census.accounted()), (8, 8, 10));
    census.count(&Received { offset: 8, ..record(8) }, 9_000);
    assert_eq!((census.rows(), census.streamed(), census.accounted()), (9, 8, 10));
}

#[test]
fn counts_rows_committed_after_a_time() {
    let mut census = census(&(0..8).map(record).collect::<Vec<_>>());
    census.count_since(1_010);
    for (offset, number) in [(8, 9), (9, 11), (10, 12), (11, 11)] {
        census.count(&Received { offset, ..record(number) }, 9_000);
    }
    assert_eq!(census.since(), 2);
}

#[test]
fn tracks_read_positions() {
    let census = census(&records());
    assert_eq!((census.rows(), census.received(), census.latest_ms()), (40, 40, 1_039));
    assert_eq!(census.position("orders", record(39).partition), 40);
    assert_eq!(census.position("orders", 7), 0);
}

#[test]
fn allows_late_replay_of_row_published_in_doubt() {
    let entries = dead_letters(&[dead_letter(5, LetterState::Sent)]);
    let id = parse_uuid(&row(5).id).unwrap();
    for (committed_ms, first_read_ms, is_allowed) in [(4_000, 4_100, true), (4_000, 8_000, false), (500, 4_100, false)]
    {
        let mut windows = [Window { checkpoint_ms: 3_000, until_ms: Some(7_000), ..crash() }];
        let repeat = Repeat { id, committed_ms, first_read_ms, read_ms: 60_000 };
        assert_eq!(entries.excuse(&repeat, &mut windows), is_allowed, "{repeat:?}");
    }
}
