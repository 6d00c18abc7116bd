//! Sends one transaction at a time to a pooler.
//!
//! tokio-postgres writes each request at once, even if earlier ones are unanswered. Supavisor's transaction mode takes
//! its server connection back when the first transaction ends, and loses the later responses (supabase/supavisor,
//! issue 1061).
//!
//! The gate is part of the socket, because a lock around each statement would be released too early. A caller stops
//! waiting at an error or a timeout, but the transaction ends only with the server's `ReadyForQuery`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

/// Ends a simple query after which the pooler keeps its server connection, such as `BEGIN`. The requests that follow
/// it do not wait, up to and including the next simple query without this comment.
pub(super) const MORE_FOLLOWS: &str = "/* more follows */";

/// A message starts with its tag and its length. The length includes itself, but not the tag.
const HEADER_BYTES: usize = 5;

/// The server answers each of these two messages with one `ReadyForQuery`.
const QUERY: u8 = b'Q';
const SYNC: u8 = b'S';
const READY_FOR_QUERY: u8 = b'Z';

/// Turns a gate on or off. Use it only while no request is being written.
#[derive(Debug, Clone, Default)]
pub(super) struct Switch(Arc<AtomicBool>);

impl Switch {
    pub(super) fn set(&self, is_on: bool) {
        self.0.store(is_on, Ordering::SeqCst);
    }

    fn is_on(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Follows the messages of one connection in both directions.
#[derive(Debug, Default)]
pub(super) struct Gate {
    switch: Switch,
    /// The unwritten bytes of the requests that may be sent now.
    admitted_bytes: usize,
    /// The number of requests that lack their `ReadyForQuery`.
    unanswered: usize,
    /// Whether the last simple query ended with [`MORE_FOLLOWS`].
    expects_more: bool,
    writer: Option<Waker>,
    /// The part of a response's header that has arrived.
    header: Vec<u8>,
    /// The missing bytes of the current response's body.
    body_bytes: usize,
}

impl Gate {
    pub(super) fn switch(&self) -> Switch {
        self.switch.clone()
    }

    /// Returns the start of `unwritten` that may be sent now. tokio-postgres buffers only whole requests.
    pub(super) fn poll_admit<'a>(&mut self, context: &Context<'_>, unwritten: &'a [u8]) -> Poll<&'a [u8]> {
        if !self.switch.is_on() {
            return Poll::Ready(unwritten);
        }
        if self.admitted_bytes == 0 {
            if self.unanswered > 0 && !self.expects_more {
                self.writer = Some(context.waker().clone());
                return Poll::Pending;
            }
            self.admit_transaction(unwritten);
        }
        Poll::Ready(&unwritten[..self.admitted_bytes.min(unwritten.len())])
    }

    pub(super) fn wrote(&mut self, bytes: usize) {
        self.admitted_bytes = self.admitted_bytes.saturating_sub(bytes);
    }

    /// Admits the messages up to the first one that can end a transaction.
    fn admit_transaction(&mut self, unwritten: &[u8]) {
        while let Some((tag, body)) = first_message(&unwritten[self.admitted_bytes..]) {
            self.admitted_bytes += HEADER_BYTES + body.len();
            if tag == QUERY {
                let text = body.strip_suffix(b"\0").unwrap_or(body);
                self.expects_more = text.ends_with(MORE_FOLLOWS.as_bytes());
            }
            if tag == QUERY || tag == SYNC {
                self.unanswered += 1;
                if !self.expects_more {
                    return;
                }
            }
        }
    }

    /// Counts the `ReadyForQuery` messages in the next bytes from the server.
    pub(super) fn received(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.body_bytes.min(bytes.len());
            self.body_bytes -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else { return };
            bytes = rest;
            self.header.push(byte);
            let Some((tag, body_bytes)) = parse_header(&self.header) else { continue };
            self.header.clear();
            self.body_bytes = body_bytes;
            if tag == READY_FOR_QUERY {
                self.count_answer();
            }
        }
    }

    fn count_answer(&mut self) {
        // The login and the requests that were sent while the gate was off are not counted.
        self.unanswered = self.unanswered.saturating_sub(1);
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }
}

/// Returns the tag of a message and the length of its body, if the header is complete.
fn parse_header(bytes: &[u8]) -> Option<(u8, usize)> {
    let (&tag, rest) = bytes.split_first()?;
    let length = usize::try_from(u32::from_be_bytes(*rest.first_chunk()?)).ok()?;
    Some((tag, length.saturating_sub(size_of::<u32>())))
}

fn first_message(bytes: &[u8]) -> Option<(u8, &[u8])> {
    let (tag, body_bytes) = parse_header(bytes)?;
    Some((tag, bytes[HEADER_BYTES..].get(..body_bytes)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(tag: u8, body: &str) -> Vec<u8> {
        let length = u32::try_from(body.len() + 4).unwrap();
        [&[tag], length.to_be_bytes().as_slice(), body.as_bytes()].concat()
    }

    fn query(text: &str) -> Vec<u8> {
        message(QUERY, &format!("{text}\0"))
    }

    fn closed_gate() -> Gate {
        let gate = Gate::default();
        gate.switch().set(true);
        gate
    }

    /// Removes from `unwritten` what the gate lets through, in short writes, and returns it.
    fn write(gate: &mut Gate, unwritten: &mut Vec<u8>) -> Vec<u8> {
        let mut written = Vec::new();
        while !unwritten.is_empty()
            && let Poll::Ready(admitted) = gate.poll_admit(&Context::from_waker(Waker::noop()), unwritten)
        {
            let count = admitted.len().min(3);
            gate.wrote(count);
            written.extend(unwritten.drain(..count));
        }
        written
    }

    #[test]
    fn next_transaction_waits_for_ready_for_query_even_after_an_error() {
        let mut gate = closed_gate();
        let extended = [message(b'P', "Q and S"), message(SYNC, "")].concat();
        let mut unwritten = [query("SELECT 1"), extended.clone(), query("SELECT 3")].concat();
        for expected in [query("SELECT 1"), extended, query("SELECT 3")] {
            assert_eq!(write(&mut gate, &mut unwritten), expected);
            // The text of this error looks like the end of a transaction.
            gate.received(&message(b'E', "Z\0\0\0\x05I"));
            assert_eq!(write(&mut gate, &mut unwritten), b"");
            for byte in message(READY_FOR_QUERY, "I") {
                gate.received(&[byte]);
            }
        }
    }

    #[test]
    fn requests_of_one_transaction_do_not_wait_for_each_other() {
        let mut gate = closed_gate();
        let mut begin = query(&format!("BEGIN {MORE_FOLLOWS}"));
        write(&mut gate, &mut begin);
        let rest = [message(b'P', ""), message(SYNC, ""), query("COMMIT")].concat();
        let mut unwritten = [rest.clone(), query("SELECT 2")].concat();
        assert_eq!(write(&mut gate, &mut unwritten), rest);
        gate.received(&message(READY_FOR_QUERY, "T").repeat(2));
        assert_eq!(write(&mut gate, &mut unwritten), b"");
        gate.received(&message(READY_FOR_QUERY, "I"));
        assert_eq!(write(&mut gate, &mut unwritten), query("SELECT 2"));
    }

    #[test]
    fn direct_connection_never_waits() {
        let mut unwritten = query("SELECT 1").repeat(3);
        write(&mut Gate::default(), &mut unwritten);
        assert_eq!(unwritten, b"");
    }
}
