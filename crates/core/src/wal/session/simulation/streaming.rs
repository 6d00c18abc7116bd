//! Rewrites some transactions for protocol 2, adds changes that are rolled back, and reassembles the result.
//!
//! Keepalives reach the session between the blocks, so a connection can fail in the middle of a streamed transaction.

use std::collections::{BTreeSet, VecDeque};

use super::world::outboxes;
use crate::protocol::frame::{Frame, Keepalive, XLogData};
use crate::protocol::pgoutput::{Begin, Message};
use crate::util::random::Random;
use crate::wal::reassembly::Reassembler;
use crate::wal::reassembly::tests::{abort, insert, shape, start, stop, streamed};

#[derive(Debug)]
pub(super) struct Streaming {
    pub(super) is_enabled: bool,
    random: Random,
    reassembler: Reassembler,
    /// The transaction that is being streamed.
    open: Option<Begin>,
    last_xid: u32,
    aborted: BTreeSet<u32>,
    /// The frames for the session.
    pub(super) output: VecDeque<Frame>,
}

impl Streaming {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            is_enabled: true,
            random: Random::new(seed),
            reassembler: Reassembler::new(outboxes(), BTreeSet::new(), usize::MAX, 140_000),
            open: None,
            last_xid: 100,
            aborted: BTreeSet::new(),
            output: VecDeque::new(),
        }
    }

    /// Takes a frame of protocol 1. Returns whether it starts a streamed transaction, which needs its own relations.
    pub(super) fn send(&mut self, frame: Frame) -> bool {
        match (self.open, &frame) {
            (Some(begin), Frame::Keepalive(keepalive)) => {
                // The walsender has not decoded the commit yet.
                let wal_end = keepalive.wal_end.min(begin.final_lsn);
                self.push([Frame::Keepalive(Keepalive { wal_end, ..*keepalive })]);
            }
            (Some(begin), Frame::XLogData(data)) => self.stream(begin.xid, data),
            (None, Frame::XLogData(data))
                if self.is_enabled && data.data.starts_with(b"B") && self.random.one_in(4) =>
            {
                let Ok(Message::Begin(begin)) = Message::parse(&data.data) else { unreachable!("it has that tag") };
                self.open = Some(begin);
                self.push([start(begin.xid, true), stop()]);
                return true;
            }
            (None, _) => self.push([frame]),
        }
        false
    }

    fn stream(&mut self, xid: u32, data: &XLogData) {
        let frame = Frame::XLogData(data.clone());
        match data.data[0] {
            b'C' => {
                self.open = None;
                self.push([streamed(xid, frame)]);
            }
            b'O' => self.push([start(xid, false), frame, stop()]),
            // An unknown message would end the connection.
            b'~' => {}
            tag => {
                if tag == b'I' && self.random.one_in(3) {
                    self.insert_and_roll_back(xid, frame.clone());
                }
                let writer = if self.random.one_in(2) { xid } else { self.next_xid() };
                self.push([start(xid, false), streamed(writer, frame), stop()]);
            }
        }
    }

    fn insert_and_roll_back(&mut self, xid: u32, row: Frame) {
        let other = self.next_xid();
        self.aborted.insert(other);
        if self.random.one_in(3) {
            let changes = [shape(0, 1), insert(0, "never")].map(|change| streamed(other, change));
            self.push([start(other, true)]);
            self.push(changes);
            return self.push([stop(), abort(other, other)]);
        }
        self.push([start(xid, false), streamed(other, row), stop()]);
        if self.random.one_in(2) {
            self.push([abort(xid, other)]);
        }
    }

    fn next_xid(&mut self) -> u32 {
        self.last_xid += 1;
        self.last_xid
    }

    fn push(&mut self, frames: impl IntoIterator<Item = Frame>) {
        let mut output = Vec::new();
        for frame in frames {
            if let Some(committed) = self.reassembler.push(frame, &mut output).unwrap() {
                let aborted = &committed.subtransactions() & &self.aborted;
                self.reassembler.emit(*committed, &aborted, &mut output);
            }
        }
        self.output.extend(output);
    }
}
