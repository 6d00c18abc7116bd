mod ended;

use walpost_core::dlq::admin::Mark;
use walpost_core::dlq::{Cause, DeadLetter};
use walpost_core::record::Record;

use super::super::format::MarkRecord;
use super::super::format::tests::dead_letter;
use super::super::records::RecordBuilder;
use super::*;

/// An in-memory topic that can be compacted, and an index built from it.
struct Topic {
    records: RecordBuilder,
    log: Vec<(i64, Record)>,
    index: Index,
    end: i64,
}

fn now() -> Timestamp {
    Timestamp::from_postgres_micros(800_000_001_000_000)
}

fn later(seconds: i64) -> Timestamp {
    Timestamp::from_postgres_micros(now().postgres_micros() + seconds * 1_000_000)
}

impl Topic {
    fn new() -> Self {
        // Use the minimum part size, so that each dead letter has several parts.
        Self {
            records: RecordBuilder::new("orders", "letters", "0"),
            log: Vec::new(),
            index: Index::new("orders", true),
            end: 0,
        }
    }

    /// Copies the records and reads them into a new index.
    fn clone_log(&self) -> Self {
        let (records, log) = (self.records.clone(), self.log.clone());
        let mut topic = Self { records, log, index: Index::new("orders", true), end: self.end };
        topic.read();
        topic
    }

    fn append(&mut self, records: Vec<Record>) {
        for record in records {
            self.log.push((self.end, record));
            self.end += 1;
        }
        self.read();
    }

    fn read(&mut self) {
        for (offset, record) in &self.log {
            let header = |name: &str| {
                let found = record.headers.iter().find(|header| &*header.name == name);
                found.and_then(|header| header.value.as_deref())
            };
            self.index.apply(&TopicRecord {
                offset: *offset,
                key: record.key.as_deref().unwrap(),
                value: record.value.as_deref(),
                part: header("walpost.part"),
                write_id: header("walpost.writing"),
            });
        }
    }

    /// Compacts the log as Kafka's log cleaner would, then rereads it from the beginning.
    fn compact(&mut self) {
        let last: BTreeMap<_, _> = self.log.iter().map(|(offset, record)| (record.key.clone(), *offset)).collect();
        self.log.retain(|(offset, record)| last[&record.key] == *offset);
        self.index.clear();
        self.read();
    }

    fn write_dead_letter(&mut self, dead_letter: &DeadLetter) {
        self.append(self.records.document(dead_letter, now()));
    }

    fn mark(&mut self, id: i64, mark: Mark) {
        let (row, _) = self.index.get(DeadLetterId(id)).unwrap();
        let mark_record = MarkRecord { mark, by: "alice".to_owned(), at: now() };
        self.append(vec![self.records.mark_record(row, &mark_record)]);
    }

    fn conclude(&mut self, id: i64, end: &Conclusion) -> bool {
        let Some((row, state_record)) = self.index.concluded(DeadLetterId(id), end, later(1)) else { return false };
        self.append(vec![self.records.state_record(&row, &state_record, later(1))]);
        true
    }

    fn next(&self, is_overtaking: bool) -> Vec<i64> {
        let marked = self.index.marked(100, u64::MAX, is_overtaking);
        marked.into_iter().map(|(id, _, _)| id.0).collect()
    }

    /// Returns the state of every dead letter, in order.
    fn states(&self) -> String {
        let words: Vec<_> = self.index.after(-1).map(|(id, _, entry)| self.index.state_of(id, entry).word()).collect();
        words.join(" ")
    }

    fn ids(&self) -> Vec<i64> {
        self.index.after(-1).map(|(id, _, _)| id).collect()
    }
}

fn bad() -> Cause {
    Cause::from_stored(CauseKind::Row, "bad")
}

/// Builds a topic with dead letters 0 to 2 for key `a`, 3 and 4 for key `b`, and 5 without a key.
fn queues() -> (Topic, Vec<i64>) {
    let mut topic = Topic::new();
    for dead_letter in [
        dead_letter(0, Some("a"), bad()),
        dead_letter(1, Some("a"), Cause::Parked),
        dead_letter(2, Some("a"), Cause::Parked),
        dead_letter(3, Some("b"), Cause::from_stored(CauseKind::Route, "closed")),
        dead_letter(4, Some("b"), Cause::Parked),
        dead_letter(5, None, bad()),
    ] {
        topic.write_dead_letter(&dead_letter);
    }
    let ids = topic.ids();
    (topic, ids)
}

#[test]
fn indexes_offsets_of_multi_part_dead_letters() {
    let (topic, ids) = queues();
    assert_eq!(ids.len(), 6);
    let (_, entry) = topic.index.get(DeadLetterId(ids[1])).unwrap();
    let offsets = &entry.document.as_ref().unwrap().offsets;
    assert!(offsets.len() > 1, "{offsets:?}");
    assert_eq!(offsets[0], ids[1]);
    assert!(topic.index.damaged().is_empty());
}

#[test]
fn inventory_counts_only_open_dead_letters() {
    let (mut topic, ids) = queues();
    let bytes = dead_letter(1, Some("a"), bad()).row.insert.len() as u64;
    let summary = |topic: &Topic| {
        let inventory = topic.index.inventory();
        let keys: Vec<_> = inventory.parked.iter().map(|parked| (parked.key.key.clone(), parked.entries)).collect();
        (inventory.entries, inventory.roots, inventory.parked_bytes / bytes, keys)
    };
    let firsts = |topic: &Topic| -> Vec<u64> {
        topic.index.inventory().parked.iter().map(|parked| parked.first.ordinal).collect()
    };
    assert_eq!(summary(&topic), (6, 3, 3, vec![("a".into(), 3), ("b".into(), 2)]));
    assert_eq!(firsts(&topic), [0, 3]);
    topic.mark(ids[0], Mark::Drop);
    topic.conclude(ids[0], &Conclusion::Dropped);
    assert_eq!(summary(&topic), (5, 2, 3, vec![("a".into(), 2), ("b".into(), 2)]));
    assert_eq!(firsts(&topic), [1, 3], "only open dead letters count");
    // A parked dead letter that fails on replay becomes a root.
    topic.mark(ids[1], Mark::Replay);
    topic.conclude(ids[1], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "[record_too_large] too large")));
    assert_eq!(summary(&topic), (5, 3, 2, vec![("a".into(), 2), ("b".into(), 2)]));
    assert_eq!(topic.states(), "dropped waiting waiting waiting waiting waiting");
}

#[test]
fn unmarked_dead_letter_blocks_its_key_unless_overtaking() {
    let (mut topic, ids) = queues();
    assert!(topic.next(false).is_empty());
    topic.mark(ids[1], Mark::Replay);
    topic.mark(ids[5], Mark::Drop);
    assert_eq!(topic.next(false), [ids[5]]);
    assert_eq!(topic.next(true), [ids[1], ids[5]]);
    topic.mark(ids[0], Mark::Replay);
    topic.mark(ids[3], Mark::Replay);
    assert_eq!(topic.next(false), ids, "parked dead letters follow");
    let shared = topic.index.marked(3, u64::MAX, false);
    assert_eq!(
        shared.iter().map(|(id, ..)| id.0).collect::<Vec<_>>(),
        [ids[0], ids[3], ids[5]],
        "keys share the limit"
    );
    topic.mark(ids[3], Mark::Nothing);
    assert_eq!(topic.next(false), [ids[0], ids[1], ids[2], ids[5]]);
    topic.conclude(ids[0], &Conclusion::Sent);
    assert_eq!(topic.next(false), [ids[1], ids[2], ids[5]]);
    topic.conclude(ids[1], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "again")));
    assert_eq!(topic.next(false), [ids[5]], "a failed replay blocks its key");
    topic.mark(ids[1], Mark::Replay);
    assert_eq!(topic.next(false), [ids[1], ids[2], ids[5]]);
    assert_eq!(topic.index.marked(100, 1, false).len(), 1, "one dead letter may exceed the byte limit");
    assert_eq!(topic.index.marked(1, u64::MAX, false).len(), 1);
    topic.compact();
    assert_eq!(topic.next(false), [ids[1], ids[2], ids[5]]);
    assert_eq!(topic.states(), "sent replay replay waiting waiting drop");
}

#[test]
fn duplicate_row_keeps_its_id_and_counts_an_attempt() {
    let (mut topic, ids) = queues();
    let again = dead_letter(1, Some("a"), Cause::Parked);
    let row = RowId::of(&again);
    // A relay that has indexed the dead letter writes only its state.
    topic.mark(ids[1], Mark::Replay);
    let PriorState::Open(state_record) = topic.index.prior_state(&row, later(9)) else {
        panic!("expected an open dead letter")
    };
    topic.append(vec![topic.records.state_record(&row, &state_record, later(9))]);
    assert_eq!(topic.states(), "waiting replay waiting waiting waiting waiting", "the mark is still pending");
    // A concurrent relay writes the whole document again.
    topic.write_dead_letter(&again);
    let (_, entry) = topic.index.get(DeadLetterId(ids[1])).unwrap();
    assert_eq!((entry.attempts(), entry.last_at()), (2, Some(later(9))));
    assert_eq!(topic.ids(), ids);
    topic.compact();
    assert_eq!(topic.ids(), ids);
    assert_eq!(topic.index.inventory().entries, 6);
}

#[test]
fn late_parts_from_frozen_relay_keep_order_after_compaction_and_are_purged() {
    let root = dead_letter(0, Some("a"), bad());
    let late = Topic::new().records.document(&root, now());
    for (frozen, killed) in (0..late.len()).flat_map(|frozen| (frozen..=late.len()).map(move |killed| (frozen, killed)))
    {
        let mut topic = Topic::new();
        topic.index = Index::new("orders", false);
        topic.append(late[..frozen].to_vec());
        topic.write_dead_letter(&root);
        topic.write_dead_letter(&dead_letter(1, Some("a"), Cause::Parked));
        let ids = topic.ids();
        topic.append(late[frozen..killed].to_vec());
        topic.compact();
        assert_eq!((topic.ids(), topic.states()), (ids.clone(), "waiting waiting".to_owned()), "{frozen} {killed}");
        assert!(ids.iter().all(|id| topic.conclude(*id, &Conclusion::Dropped)));
        let keys = topic.index.ended_before(later(2), 10);
        topic.append(keys.into_iter().map(|key| topic.records.tombstone(key, later(2))).collect());
        assert!(topic.index.other_part_keys.is_empty());
        topic.compact();
        assert!(topic.log.iter().all(|(_, record)| record.value.is_none()), "{frozen} {killed}");
    }
}

#[test]
fn clears_index_older_than_tombstone_retention() {
    let (mut topic, _) = queues();
    topic.index.has_read_to(topic.end);
    for (hours, next) in [(1, topic.end), (23, 0)] {
        topic.index.clear_if_stale(Instant::now() + Duration::from_hours(hours));
        assert_eq!(topic.index.next(), next);
    }
}

#[test]
fn ended_dead_letter_stays_ended() {
    let (mut topic, ids) = queues();
    topic.mark(ids[0], Mark::Replay);
    assert!(topic.conclude(ids[0], &Conclusion::Sent));
    for end in [Conclusion::Sent, Conclusion::Dropped, Conclusion::Returned(Cause::from_stored(CauseKind::Row, "late"))]
    {
        assert!(!topic.conclude(ids[0], &end));
    }
    topic.mark(ids[0], Mark::Replay);
    assert_eq!(topic.next(true), ids[1..3], "only the parked dead letters are due");
    let row = RowId::of(&dead_letter(0, Some("a"), bad()));
    assert_eq!(topic.index.prior_state(&row, now()), PriorState::Ended);
    assert_eq!(topic.index.prior_state(&RowId { commit_time: now(), ..row }, now()), PriorState::Unknown);
    // Repeating a conclusion changes nothing.
    topic.mark(ids[3], Mark::Replay);
    assert!(topic.conclude(ids[3], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "again"))));
    assert!(!topic.conclude(ids[3], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "again"))));
}

#[test]
fn incomplete_document_is_ignored_until_rewritten() {
    let (mut topic, ids) = queues();
    let broken = dead_letter(6, Some("c"), bad());
    let mut parts = topic.records.document(&broken, now());
    parts.pop();
    topic.append(parts);
    assert_eq!(topic.ids(), ids);
    assert_eq!(topic.index.prior_state(&RowId::of(&broken), now()), PriorState::Unknown);
    let place = topic.end;
    topic.write_dead_letter(&broken);
    assert_eq!(topic.ids().last(), Some(&place));
    topic.compact();
    assert_eq!(topic.ids().last(), Some(&place));
}

#[test]
fn partly_purged_dead_letter_never_looks_open() {
    let (mut topic, ids) = queues();
    topic.mark(ids[0], Mark::Drop);
    topic.conclude(ids[0], &Conclusion::Dropped);
    assert!(topic.index.ended_before(later(1), 10).is_empty());
    assert!(topic.index.ended_before(later(2), 0).is_empty());
    let keys = topic.index.ended_before(later(2), 10);
    let tombstones: Vec<_> = keys.into_iter().map(|key| topic.records.tombstone(key, later(2))).collect();
    for tombstone in tombstones {
        topic.append(vec![tombstone]);
        assert_eq!(topic.index.inventory().entries, 5);
    }
    assert_eq!(topic.ids(), ids[1..]);
    assert!(topic.index.ended_before(later(2), 10).is_empty());
    let (next, entries) = (topic.index.next(), topic.index.entries.len());
    topic.compact();
    assert_eq!((topic.index.next(), topic.index.entries.len()), (next, entries));
}

#[test]
fn ignores_other_relays_and_reports_damaged_records() {
    let (mut topic, ids) = queues();
    let builder = topic.records.clone();
    let of = |key: &str, value: &str| {
        let tombstone = builder.tombstone(key.to_owned(), now());
        Record { value: Some(bytes::Bytes::copy_from_slice(value.as_bytes())), ..tombstone }
    };
    let row = RowId::of(&dead_letter(1, Some("a"), bad()));
    let records = vec![
        of("orders2:1:0/1:0:0:state", "x"),
        of("invoices", "x"),
        of("orders:what", "x"),
        of(&key::write("orders", &row, Kind::State), "{}"),
        of(&key::write("orders", &row, Kind::Mark), "x"),
        of(&key::write("orders", &row, Kind::Part(1, key::WriteTag::default())), "{}"),
    ];
    topic.append(records);
    assert_eq!(topic.ids(), ids);
    assert_eq!(topic.states(), "waiting waiting waiting waiting waiting waiting");
    let damaged = topic.index.damaged();
    assert_eq!(damaged.len(), 3, "{damaged:?}");
    for word in ["not a valid DLQ key", "not a JSON object", "headers"] {
        assert!(damaged.iter().any(|named| named.to_string().contains(word)), "{word} in {damaged:?}");
    }
    // The damaged state record leaves it unknown whether that dead letter was sent.
    let unreadable = topic.index.unreadable();
    assert_eq!(unreadable.len(), 1, "{unreadable:?}");
    assert_eq!(unreadable[0].key, key::write("orders", &row, Kind::State));
    assert!(unreadable[0].reason.to_string().contains("format_version"), "{unreadable:?}");
    topic.append(vec![of(&key::write("orders", &row, Kind::State), SENT_STATE)]);
    assert!(topic.index.unreadable().is_empty(), "a valid state record clears the error");
}

/// The state record of a sent dead letter.
const SENT_STATE: &str = r#"{"format_version":1,"state":"sent","cause":"row","reason":null,"attempts":1,"last_at":"2026-01-31T12:00:00Z",
    "ended_at":"2026-01-31T12:00:00Z","marks_done":0}"#;

#[test]
fn undecodable_document_is_unreadable_until_rewritten_ended_or_deleted() {
    let ours = dead_letter(1, Some("a"), bad());
    let row = RowId::of(&ours);
    for (corrupt, reason) in [
        (corrupted as fn(Record) -> Record, "not a JSON object"),
        (newer, "has format version 9"),
        (|part| Record { headers: walpost_core::record::Headers::new(), ..part }, "headers"),
    ] {
        let mut topic = Topic::new();
        topic.records = RecordBuilder::new("orders", "letters", "1000000");
        topic.append(topic.records.document(&dead_letter(0, Some("b"), bad()), now()));
        let written = topic.records.document(&ours, now());
        let its_key = written[0].key.clone().unwrap();
        topic.append(written.into_iter().map(corrupt).collect());
        let unreadable = topic.index.unreadable();
        assert_eq!(unreadable.len(), 1, "{reason}");
        let Unreadable { id, key, reason: actual } = &unreadable[0];
        assert_eq!((*id, key.as_bytes()), (1, &*its_key));
        assert!(actual.to_string().contains(reason), "{reason} in {actual}");
        assert_eq!(topic.index.inventory().entries, 1, "only the readable dead letter counts");

        let mut ended = topic.clone_log();
        let state = Record {
            value: Some(SENT_STATE.into()),
            ..topic.records.tombstone(key::write("orders", &row, Kind::State), now())
        };
        ended.append(vec![state]);
        assert!(ended.index.unreadable().is_empty(), "a sent dead letter blocks nothing");

        let mut again = topic.clone_log();
        again.append(again.records.document(&ours, now()));
        assert_eq!((again.index.unreadable().len(), again.index.inventory().entries), (0, 2));

        let (keys, count) = topic.index.keys_of_unreadable(&[1, 7]);
        assert_eq!((count, keys.len()), (1, 2), "{keys:?}");
        let tombstones = keys.into_iter().map(|key| topic.records.tombstone(key, now())).collect();
        topic.append(tombstones);
        assert_eq!((topic.index.unreadable().len(), topic.index.inventory().entries), (0, 1));
    }
}

fn corrupted(part: Record) -> Record {
    Record { value: Some(bytes::Bytes::from_static(b"x")), ..part }
}

fn newer(part: Record) -> Record {
    let text = String::from_utf8(part.value.clone().unwrap().to_vec()).unwrap();
    Record { value: Some(text.replace(r#""format_version":1"#, r#""format_version":9"#).into()), ..part }
}

#[test]
fn applying_a_record_twice_changes_nothing() {
    let (mut topic, _) = queues();
    let before = format!("{:?}", topic.index);
    topic.read();
    assert_eq!(format!("{:?}", topic.index), before);
}

/// Builds a queue for key `a` and returns its ids. In `causes`, a dot is a failed row and a comma is a parked row.
fn queue_of(causes: &str) -> (Topic, Vec<i64>) {
    let mut topic = Topic::new();
    for (ordinal, cause) in (0..).zip(causes.chars()) {
        topic.write_dead_letter(&dead_letter(ordinal, Some("a"), if cause == '.' { bad() } else { Cause::Parked }));
    }
    let ids = topic.ids();
    (topic, ids)
}

impl Topic {
    /// Returns the first character of each open dead letter's state, after asserting that all ways of reading the topic
    /// agree.
    fn open_states(&mut self) -> String {
        let summary = |index: &Index| -> String {
            let states = index.after(-1).map(|(id, _, entry)| index.state_of(id, entry));
            states.filter(|state| State::OPEN.contains(state)).map(|state| &state.word()[..1]).collect()
        };
        let (ours, next) = (summary(&self.index), self.next(false));
        let mut others = self.clone_log();
        assert_eq!((summary(&others.index), others.next(false)), (ours.clone(), next.clone()), "read in one pass");
        others.compact();
        assert_eq!((summary(&others.index), others.next(false)), (ours.clone(), next), "read after compaction");
        self.read();
        assert_eq!(summary(&self.index), ours, "read twice");
        ours
    }
}

#[test]
fn parked_dead_letters_follow_once_unblocked() {
    let (mut topic, ids) = queue_of(".,,.,");
    assert_eq!(topic.open_states(), "wwwww");
    topic.mark(ids[0], Mark::Drop);
    assert_eq!(topic.open_states(), "dwwww", "the first is not dropped yet");
    topic.conclude(ids[0], &Conclusion::Dropped);
    assert_eq!(
        (topic.open_states().as_str(), topic.next(false)),
        ("rrww", ids[1..3].to_vec()),
        "up to the next failed row"
    );
    topic.mark(ids[3], Mark::Replay);
    assert_eq!((topic.open_states().as_str(), topic.next(true)), ("rrrr", ids[1..].to_vec()));
    // The parked dead letter fails on replay and becomes a root.
    assert!(topic.conclude(ids[1], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "bad too"))));
    assert!(!topic.conclude(ids[1], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "bad too"))));
    assert_eq!((topic.open_states().as_str(), topic.next(false)), ("wwrw", Vec::new()));
    topic.mark(ids[1], Mark::Replay);
    assert_eq!(topic.open_states(), "rrrr");
    for id in &ids[1..] {
        assert!(topic.conclude(*id, &Conclusion::Sent));
    }
    assert_eq!(topic.open_states(), "");
    // These rows were parked while the last replay was in flight.
    topic.write_dead_letter(&dead_letter(5, Some("a"), Cause::Parked));
    topic.write_dead_letter(&dead_letter(6, Some("a"), Cause::Parked));
    assert_eq!((topic.open_states().as_str(), topic.index.inventory().entries), ("rr", 2));
}

#[test]
fn newly_parked_row_follows_only_a_dead_letter_marked_for_replay() {
    for (mark, expected) in
        [(Mark::Replay, "rrr"), (Mark::ReplayChanged, "rrr"), (Mark::Drop, "dww"), (Mark::Nothing, "www")]
    {
        let (mut topic, ids) = queue_of(".");
        topic.mark(ids[0], mark);
        topic.write_dead_letter(&dead_letter(1, Some("a"), Cause::Parked));
        topic.write_dead_letter(&dead_letter(2, Some("a"), Cause::Parked));
        topic.write_dead_letter(&dead_letter(3, Some("b"), bad()));
        assert_eq!(topic.open_states(), format!("{expected}w"), "{mark:?}");
        topic.write_dead_letter(&dead_letter(4, Some("a"), bad()));
        topic.write_dead_letter(&dead_letter(5, Some("a"), Cause::Parked));
        assert_eq!(topic.open_states(), format!("{expected}www"), "{mark:?}");
    }
}

#[test]
fn operator_marks_override_following() {
    let (mut topic, ids) = queue_of(".,,,");
    topic.mark(ids[2], Mark::Nothing);
    topic.mark(ids[0], Mark::Replay);
    assert_eq!(topic.open_states(), "rrww", "the third was unmarked");
    topic.write_dead_letter(&dead_letter(4, Some("a"), Cause::Parked));
    topic.conclude(ids[0], &Conclusion::Sent);
    topic.conclude(ids[1], &Conclusion::Sent);
    assert_eq!((topic.open_states().as_str(), topic.next(false)), ("www", Vec::new()));
    topic.mark(ids[2], Mark::Drop);
    assert_eq!(topic.open_states(), "dww");
    topic.conclude(ids[2], &Conclusion::Dropped);
    assert_eq!(topic.open_states(), "rr");
    topic.mark(ids[3], Mark::Nothing);
    assert_eq!((topic.open_states().as_str(), topic.next(true)), ("ww", Vec::new()));
    topic.mark(ids[3], Mark::Replay);
    assert_eq!(topic.open_states(), "rr");
}

#[test]
fn mark_set_during_replay_survives_its_failure() {
    for followed in [true, false] {
        for (mark, expected) in [(Mark::Drop, "d"), (Mark::Replay, "r"), (Mark::Nothing, "w")] {
            let (mut topic, ids) = queue_of(if followed { "," } else { "." });
            if !followed {
                topic.mark(ids[0], Mark::Replay);
            }
            assert_eq!((topic.open_states().as_str(), topic.next(false)), ("r", vec![ids[0]]));
            topic.index.start_acting_on([DeadLetterId(ids[0])].into_iter());
            topic.mark(ids[0], mark);
            topic.compact();
            topic.conclude(ids[0], &Conclusion::Returned(Cause::from_stored(CauseKind::Row, "bad too")));
            assert_eq!(topic.open_states(), expected, "{mark:?}, followed: {followed}");
        }
    }
}

#[test]
fn tracks_in_progress_marks_only_for_open_dead_letters() {
    let (mut topic, ids) = queue_of("..");
    topic.mark(ids[0], Mark::Replay);
    topic.mark(ids[1], Mark::Replay);
    topic.index.start_acting_on([DeadLetterId(ids[0]), DeadLetterId(ids[1])].into_iter());
    topic.conclude(ids[0], &Conclusion::Sent);
    topic.index.start_acting_on(std::iter::empty());
    assert_eq!(topic.index.acting.keys().copied().collect::<Vec<_>>(), ids[1..]);
    topic.index.finish_acting_on(DeadLetterId(ids[1]));
    assert!(topic.index.acting.is_empty());
}

#[test]
fn queue_stays_correct_when_its_head_is_purged_or_completes_late() {
    let (mut topic, ids) = queue_of(".,,");
    topic.mark(ids[0], Mark::Drop);
    topic.conclude(ids[0], &Conclusion::Dropped);
    assert_eq!(topic.open_states(), "rr");
    for key in topic.index.ended_before(later(2), 10) {
        topic.append(vec![topic.records.tombstone(key, later(2))]);
        assert_eq!(topic.open_states(), "rr");
    }
    assert_eq!(topic.ids(), ids[1..]);
    // With two concurrent writers, the first part of one document precedes all parts of the other.
    let mut topic = Topic::new();
    let mut late = topic.records.document(&dead_letter(0, Some("a"), bad()), now());
    let rest = late.split_off(1);
    topic.append(late);
    topic.write_dead_letter(&dead_letter(1, Some("a"), Cause::Parked));
    assert_eq!(topic.open_states(), "r");
    topic.append(rest);
    assert_eq!((topic.open_states().as_str(), topic.next(false)), ("ww", Vec::new()));
}

#[test]
fn long_queue_follows_and_drains() {
    let (mut topic, ids) = queue_of(&format!(".{}", ",".repeat(300)));
    topic.mark(ids[0], Mark::Replay);
    assert_eq!(topic.index.replayable.len(), 301);
    for id in &ids {
        topic.conclude(*id, &Conclusion::Sent);
    }
    assert_eq!((topic.index.open_count, topic.index.replayable.len(), topic.index.marked.len()), (0, 0, 0));
    assert!(topic.index.ready.is_empty());
}
