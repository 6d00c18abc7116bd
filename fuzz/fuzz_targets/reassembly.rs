//! Fuzzes the reassembler with a sequence of messages, each preceded by its length in one byte.
#![no_main]

use std::collections::BTreeSet;

use libfuzzer_sys::fuzz_target;
use walpost_core::protocol::frame::Frame;
use walpost_core::wal::reassembly::Reassembler;

const OUTBOX: u32 = 1;
const BUDGET: usize = 2_000;

fn message_of(frame: &Frame) -> &[u8] {
    match frame {
        Frame::XLogData(frame) => &frame.data,
        Frame::Keepalive(_) => unreachable!("the input has no keepalives"),
    }
}

/// A streamed insert into the outbox.
struct Row<'a> {
    transaction: &'a [u8],
    writer: u32,
    body: &'a [u8],
}

fuzz_target!(|data: &[u8]| {
    let mut reassembler = Reassembler::new([].into(), [OUTBOX].into(), BUDGET, 150_000);
    let mut rest = data;
    let mut block = None;
    let mut rows: Vec<Row<'_>> = Vec::new();
    let mut has_savepoint_abort = false;
    while let Some((length, tail)) = rest.split_first()
        && let Some((message, tail)) = tail.split_at_checked(usize::from(*length))
    {
        rest = tail;
        let frame = Frame::parse([&b"w"[..], &[0; 24], message].concat().into()).expect("the header is valid");
        let mut output = Vec::new();
        let Ok(committed) = reassembler.push(frame, &mut output) else { return };
        assert!(block.is_none() || output.is_empty(), "a change was passed on before its commit");
        match (message.first(), block) {
            (Some(b'S'), _) => block = Some(&message[1..5]),
            (Some(b'E'), _) => block = None,
            (Some(b'A'), _) if message[1..5] == message[5..] => rows.retain(|row| row.transaction != &message[1..5]),
            (Some(b'A'), _) => has_savepoint_abort = true,
            (Some(b'I'), Some(transaction)) if message[5..9] == OUTBOX.to_be_bytes() => {
                let writer = u32::from_be_bytes(message[1..5].try_into().expect("four bytes"));
                rows.push(Row { transaction, writer, body: &message[5..] });
            }
            _ => {}
        }
        let Some(committed) = committed else { continue };
        let aborted: BTreeSet<u32> = committed.subtransactions().into_iter().filter(|xid| xid % 2 == 1).collect();
        reassembler.emit(*committed, &aborted, &mut output);
        let emitted: Vec<&[u8]> = output.iter().filter_map(|frame| message_of(frame).strip_prefix(b"I")).collect();
        let own = rows.extract_if(.., |row| row.transaction == &message[1..5]);
        let expected: Vec<&[u8]> = own.filter(|row| !aborted.contains(&row.writer)).map(|row| row.body).collect();
        assert!(emitted.concat().len() <= BUDGET);
        assert!(emitted.iter().all(|row| expected.contains(row)));
        assert!(has_savepoint_abort || emitted == expected);
    }
});
