//! Checks that a relay's index, which summarizes ended dead letters, agrees with a detailed index.

use super::*;

/// Reads the topic into a relay's index.
fn relay_index(topic: &Topic) -> Index {
    let (records, log) = (topic.records.clone(), topic.log.clone());
    let mut relay = Topic { records, log, index: Index::new("orders", false), end: topic.end };
    relay.read();
    relay.index
}

/// Formats everything that a relay can observe in the index.
fn observed(index: &Index) -> String {
    let row = |ordinal, key| RowId::of(&dead_letter(ordinal, key, bad()));
    let rows = [row(0, Some("a")), row(1, Some("a")), row(3, Some("b")), row(5, None), row(9, None)];
    format!(
        "{:?}\n{:?}\n{:?}\n{:?}\n{:?}",
        index.inventory(),
        index.marked(100, u64::MAX, true),
        rows.map(|row| index.prior_state(&row, later(9)) == PriorState::Ended),
        index.ended_before(later(9), 100).into_iter().collect::<BTreeSet<_>>(),
        (index.next(), index.unreadable(), index.damaged()),
    )
}

#[test]
fn summarized_index_matches_detailed_index_at_each_step() {
    let (mut topic, ids) = queues();
    let mut relay = Index::new("orders", false);
    let mut summarized = BTreeSet::new();
    let mut compare = |topic: &Topic| {
        assert_eq!(observed(&relay_index(topic)), observed(&topic.index), "read in one pass");
        // Read incrementally, as a running relay does.
        let mut one =
            Topic { records: topic.records.clone(), log: topic.log.clone(), index: take_index(&mut relay), end: 0 };
        one.read();
        assert_eq!(observed(&one.index), observed(&topic.index), "read incrementally");
        summarized.insert(one.index.summarized());
        relay = one.index;
    };
    compare(&topic);
    topic.mark(ids[0], Mark::Replay);
    topic.conclude(ids[0], &Conclusion::Sent);
    compare(&topic);
    topic.mark(ids[5], Mark::Drop);
    topic.conclude(ids[5], &Conclusion::Dropped);
    compare(&topic);
    // A writer that missed the end writes the document again, and an operator marks it too late.
    topic.write_dead_letter(&dead_letter(0, Some("a"), bad()));
    compare(&topic);
    topic.mark(ids[0], Mark::Replay);
    compare(&topic);
    for key in topic.index.ended_before(later(9), 1) {
        topic.append(vec![topic.records.tombstone(key, later(9))]);
        compare(&topic);
    }
    topic.compact();
    assert_eq!(observed(&relay_index(&topic)), observed(&topic.index), "compacted");
    assert_eq!(summarized, BTreeSet::from([0, 1, 2]));
}

fn take_index(index: &mut Index) -> Index {
    std::mem::replace(index, Index::new("orders", false))
}

#[test]
fn reopened_dead_letter_triggers_a_reread() {
    let (mut topic, ids) = queues();
    topic.mark(ids[0], Mark::Replay);
    let (row, before) = {
        let (row, entry) = topic.index.get(DeadLetterId(ids[0])).unwrap();
        (*row, entry.current_state_record(later(3)))
    };
    topic.conclude(ids[0], &Conclusion::Sent);
    topic.index = relay_index(&topic);
    assert_eq!((topic.index.summarized(), topic.index.inventory().entries), (1, 5));
    // A relay that was frozen during the replay now records that the replay failed.
    let (generation, returned) = (topic.index.generation(), topic.records.state_record(&row, &before, later(3)));
    topic.append(vec![returned]);
    assert_eq!(topic.index.generation(), generation + 1);
    topic.read();
    assert_eq!((topic.index.summarized(), topic.index.inventory().entries), (0, 6));
    // The parked dead letters follow, as they do after any replay mark.
    assert_eq!(topic.next(false), ids[..3]);
    // The index keeps the full entry even after the dead letter ends again.
    topic.conclude(ids[0], &Conclusion::Sent);
    assert_eq!((topic.index.generation(), topic.index.inventory().entries), (generation + 1, 5));
    assert_eq!(topic.index.prior_state(&row, now()), PriorState::Ended);
}

#[test]
fn damaged_state_of_ended_dead_letter_is_reported_after_a_reread() {
    let (mut topic, ids) = queues();
    topic.mark(ids[0], Mark::Drop);
    topic.conclude(ids[0], &Conclusion::Dropped);
    topic.index = relay_index(&topic);
    let row = RowId::of(&dead_letter(0, Some("a"), bad()));
    let key = key::write("orders", &row, Kind::State);
    topic.append(vec![Record { value: Some("{}".into()), ..topic.records.tombstone(key, now()) }]);
    topic.read();
    assert_eq!(topic.index.unreadable().len(), 1);
}

/// Returns all permutations of the numbers.
fn permutations(numbers: &[usize]) -> Vec<Vec<usize>> {
    if numbers.is_empty() {
        return vec![Vec::new()];
    }
    let mut all = Vec::new();
    for first in numbers {
        let rest: Vec<usize> = numbers.iter().copied().filter(|number| number != first).collect();
        all.extend(permutations(&rest).into_iter().map(|order| [vec![*first], order].concat()));
    }
    all
}

#[test]
fn sent_dead_letter_stays_ended_in_any_record_order() {
    let (mut source, ids) = queues();
    let ours = dead_letter(0, Some("a"), bad());
    let row = RowId::of(&ours);
    let made = source.log.len();
    source.mark(ids[0], Mark::Replay);
    source.conclude(ids[0], &Conclusion::Sent);
    let written: Vec<Record> = source.log.drain(made..).map(|(_, record)| record).collect();
    let [mark, sent] = written.as_slice() else { panic!("{written:?}") };
    let parts = source.records.document(&ours, now());
    // A second relay also wrote the document and the final state.
    let blocks = [
        parts.clone(),
        vec![mark.clone()],
        vec![sent.clone()],
        source.records.document(&ours, later(1)),
        vec![sent.clone()],
    ];
    for order in permutations(&[0, 1, 2, 3, 4]) {
        let mut topic = Topic::new();
        let mut relay = Index::new("orders", false);
        for block in &order {
            topic.append(blocks[*block].clone());
            let (records, log) = (topic.records.clone(), topic.log.clone());
            let mut one = Topic { records, log, index: take_index(&mut relay), end: 0 };
            one.read();
            relay = one.index;
            assert_eq!(observed(&relay), observed(&topic.index), "{order:?} to {block}, read incrementally");
            assert_eq!(
                observed(&relay_index(&topic)),
                observed(&topic.index),
                "{order:?} to {block}, read in one pass"
            );
        }
        assert_eq!((relay.summarized(), relay.prior_state(&row, now())), (1, PriorState::Ended), "{order:?}");
        assert!(topic.next(true).is_empty(), "{order:?}");
        topic.compact();
        assert_eq!(observed(&relay_index(&topic)), observed(&topic.index), "{order:?}, compacted");
        assert_eq!(topic.index.prior_state(&row, now()), PriorState::Ended, "{order:?}, compacted");
    }
}

#[test]
fn summary_fits_in_48_bytes() {
    assert!(size_of::<(RowId, Ended)>() <= 48, "{}", size_of::<(RowId, Ended)>());
}
