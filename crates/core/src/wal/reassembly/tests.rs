use bytes::Bytes;

use super::transaction::MAX_COUNTS;
use super::*;
use crate::protocol::pgoutput::Insert;
use crate::time::Timestamp;
use crate::wal::session::simulation::server::{TABLES, frame, relation, row};
use crate::wal::session::simulation::world::outboxes;

const OUTBOX: usize = 0;
const ORDERS: usize = 2;

fn raw(parts: &[&[u8]]) -> Frame {
    let wal = Lsn::new(0);
    let data = parts.concat().into();
    Frame::XLogData(XLogData { wal_start: wal, wal_end: wal, server_time: Timestamp::default(), data })
}

pub(in crate::wal) fn start(xid: u32, is_first: bool) -> Frame {
    raw(&[b"S", &xid.to_be_bytes(), &[u8::from(is_first)]])
}

pub(in crate::wal) fn stop() -> Frame {
    raw(&[b"E"])
}

pub(in crate::wal) fn abort(xid: u32, subtransaction: u32) -> Frame {
    raw(&[b"A", &xid.to_be_bytes(), &subtransaction.to_be_bytes()])
}

/// Returns a change or a Commit of protocol 1 in its streamed form.
pub(in crate::wal) fn streamed(xid: u32, frame: Frame) -> Frame {
    let Frame::XLogData(frame) = frame else { panic!("a keepalive has no streamed form") };
    let tag = if frame.data[0] == b'C' { b'c' } else { frame.data[0] };
    let data = [&[tag][..], &xid.to_be_bytes(), &frame.data[1..]].concat().into();
    Frame::XLogData(XLogData { data, ..frame })
}

pub(in crate::wal) fn shape(table: usize, shape: u8) -> Frame {
    frame(0, &relation(table, shape))
}

pub(in crate::wal) fn insert(table: usize, id: &str) -> Frame {
    frame(8, &Message::Insert(Insert { relation: TABLES[table].0, new: row(0, id, "order", "1", &Bytes::new()) }))
}

fn commit(xid: u32) -> Frame {
    raw(&[b"c", &xid.to_be_bytes(), &[0; 25]])
}

/// Returns a transaction's first block. Each change has the ID of its subtransaction.
fn block(xid: u32, changes: impl IntoIterator<Item = (u32, Frame)>) -> Vec<Frame> {
    let mut frames = vec![start(xid, true)];
    frames.extend(changes.into_iter().map(|(xid, change)| streamed(xid, change)));
    frames.push(stop());
    frames
}

fn reassembler(budget: usize) -> Reassembler {
    Reassembler::new(outboxes(), BTreeSet::new(), budget, 150_000)
}

/// Returns a word for each frame that the session receives.
fn run(mut reassembler: Reassembler, parts: &[Vec<Frame>], aborted: &[u32]) -> Result<String, Fallback> {
    let mut output = Vec::new();
    for frame in parts.concat() {
        if reassembler.can_bypass(std::slice::from_ref(&frame)) {
            output.push(frame);
        } else if let Some(committed) = reassembler.push(frame, &mut output)? {
            let mut found = committed.subtransactions();
            found.retain(|xid| aborted.contains(xid));
            reassembler.emit(*committed, &found, &mut output);
        }
    }
    assert!(!reassembler.has_open_transaction() && reassembler.open_bytes == 0);
    Ok(output.iter().map(word).collect::<Vec<_>>().join(" "))
}

fn word(frame: &Frame) -> String {
    let Frame::XLogData(frame) = frame else { return "keepalive".to_owned() };
    match Message::parse(&frame.data).unwrap() {
        Message::Begin(begin) => format!("begin{}", begin.xid),
        Message::Commit(_) => "commit".to_owned(),
        Message::Relation(relation) => format!("{}({})", relation.name, relation.columns.len()),
        Message::Insert(insert) => String::from_utf8(insert.new.cells[0].bytes().unwrap().to_vec()).unwrap(),
        _ => format!("skip{}", Skipped::parse(&frame.data).unwrap().inserts),
    }
}

fn with_row(xid: u32, id: &str) -> Vec<Frame> {
    block(xid, [(xid, shape(OUTBOX, 0)), (xid, insert(OUTBOX, id))])
}

#[test]
fn interleaved_transactions_appear_in_commit_order() {
    let ends = vec![abort(6, 6), abort(99, 99), abort(99, 100), commit(7), commit(5)];
    let output = run(reassembler(10_000), &[with_row(5, "a"), with_row(6, "b"), with_row(7, "c"), ends], &[]);
    assert_eq!(output.unwrap(), "begin7 outbox(5) c commit begin5 outbox(5) a commit outbox(5)");
}

#[test]
fn savepoints_are_rolled_back_with_or_without_notice_across_a_wraparound() {
    let top = u32::MAX - 1;
    let changes = [
        (top, shape(ORDERS, 0)),
        (top, insert(ORDERS, "")),
        (u32::MAX, insert(ORDERS, "")),
        (u32::MAX, shape(OUTBOX, 0)),
        (u32::MAX, insert(OUTBOX, "silent")),
        (top, insert(OUTBOX, "kept")),
        (3, shape(OUTBOX, 1)),
        (4, insert(OUTBOX, "reported")),
    ];
    let output = run(reassembler(10_000), &[block(top, changes), vec![abort(top, 3), commit(top)]], &[u32::MAX]);
    assert_eq!(output.unwrap(), format!("begin{top} orders(5) skip1 outbox(5) kept commit"));
}

#[test]
fn newer_shape_is_restored_after_a_transaction_with_an_older_one() {
    let output = run(reassembler(10_000), &[with_row(5, "a"), vec![shape(OUTBOX, 1), commit(5)]], &[]);
    assert_eq!(output.unwrap(), "outbox(6) begin5 outbox(5) a commit outbox(6)");
}

#[test]
fn empty_transaction_appears_only_on_postgresql_14() {
    for (version, expected) in [(140_020, "begin5 commit"), (150_000, "")] {
        let reassembler = Reassembler::new(outboxes(), BTreeSet::new(), 0, version);
        assert_eq!(run(reassembler, &[block(5, []), vec![commit(5)]], &[]).unwrap(), expected);
    }
}

#[test]
fn rows_of_a_renamed_outbox_or_schema_are_kept() {
    let reassembler = Reassembler::new(outboxes(), [TABLES[ORDERS].0].into(), 10_000, 150_000);
    let changes = [shape(ORDERS, 0), insert(ORDERS, "a"), shape(3, 0), insert(3, "b")].map(|change| (5, change));
    let output = run(reassembler, &[block(5, changes), vec![commit(5)]], &[]);
    assert_eq!(output.unwrap(), "begin5 orders(5) a outbox(5) b commit");
}

#[test]
fn open_transactions_share_the_budget() {
    let [first, second] = [5, 6].map(|xid| with_row(xid, &"x".repeat(6_000)));
    assert_eq!(run(reassembler(10_000), &[first.clone(), second.clone()], &[]), Err(Fallback::Memory));
    run(reassembler(10_000), &[first, vec![abort(5, 5)], second, vec![commit(6)]], &[]).unwrap();
}

#[test]
fn savepoint_for_each_row_needs_protocol_1_only_before_an_outbox_row() {
    let mut changes = vec![(5, shape(ORDERS, 0))];
    changes.extend((6..).take(3 * MAX_COUNTS).map(|xid| (xid, insert(ORDERS, ""))));
    run(reassembler(2 << 20), &[block(5, changes.clone()), vec![commit(5)]], &[]).unwrap();
    changes.extend([(5, shape(OUTBOX, 0)), (5, insert(OUTBOX, "a"))]);
    assert_eq!(run(reassembler(2 << 20), &[block(5, changes)], &[]), Err(Fallback::Savepoints));
}

#[test]
fn unexpected_messages_need_protocol_1() {
    for frames in [
        vec![start(5, false)],
        vec![commit(5)],
        vec![stop()],
        vec![raw(&[b"S"])],
        vec![start(5, true), commit(5)],
        vec![start(5, true), stop(), start(5, true)],
        vec![start(5, true), stop(), raw(&[b"p"])],
        block(5, [(5, insert(OUTBOX, "undescribed"))]),
    ] {
        assert_eq!(run(reassembler(10_000), &[frames], &[]), Err(Fallback::Unexpected));
    }
}
