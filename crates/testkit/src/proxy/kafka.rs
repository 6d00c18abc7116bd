//! Tracks the produce and transaction requests on a Kafka connection, and matches responses to them.
//!
//! Only the start of each frame is parsed: a request has an API key and a correlation id, and its response repeats the
//! id. A test that drops responses can therefore prove that a producer was waiting for them.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use super::produce::{Batch, error_code};

/// Counts of produce and transaction requests, or of their responses, by API name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exchanges(BTreeMap<&'static str, u64>);

impl Exchanges {
    /// Returns the total over all APIs.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the increase since the snapshot `before`.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let more = |(name, count): (&&'static str, &u64)| {
            let more = count - before.0.get(name).copied().unwrap_or(0);
            (more > 0).then_some((*name, more))
        };
        Self(self.0.iter().filter_map(more).collect())
    }

    pub(super) fn add(&mut self, name: &'static str) {
        *self.0.entry(name).or_default() += 1;
    }
}

impl fmt::Display for Exchanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let kinds: Vec<String> = self.0.iter().map(|(name, count)| format!("{name} {count}")).collect();
        f.write_str(&kinds.join(", "))
    }
}

/// Returns the name of a produce or transaction API key, or `None` for any other key.
fn name_of(api: i16) -> Option<&'static str> {
    Some(match api {
        0 => "Produce",
        22 => "InitProducerId",
        24 => "AddPartitionsToTxn",
        25 => "AddOffsetsToTxn",
        26 => "EndTxn",
        28 => "TxnOffsetCommit",
        _ => return None,
    })
}

/// A produce or transaction request.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) name: &'static str,
    /// The batch of a Produce request.
    pub(super) batch: Option<Batch>,
}

/// The unanswered requests of one connection.
#[derive(Debug, Default)]
pub(super) struct Conversation {
    requests: Frames,
    responses: Frames,
    unanswered: HashMap<i32, Request>,
}

impl Conversation {
    /// Takes bytes from the client, and returns the requests that they complete.
    pub(super) fn requests(&mut self, bytes: &[u8]) -> Vec<Request> {
        let mut complete = Vec::new();
        self.requests.take(bytes, |head| {
            let Some([a, b, _, _, correlation @ ..]) = head.first_chunk::<8>().copied() else { return };
            let Some(name) = name_of(i16::from_be_bytes([a, b])) else { return };
            let request = Request { name, batch: (name == "Produce").then(|| Batch::parse(head)).flatten() };
            self.unanswered.insert(i32::from_be_bytes(correlation), request.clone());
            complete.push(request);
        });
        complete
    }

    /// Takes bytes from the broker, and returns the requests that they answer, each batch with its error code.
    pub(super) fn responses(&mut self, bytes: &[u8]) -> Vec<(Request, Option<i16>)> {
        let mut answered = Vec::new();
        self.responses.take(bytes, |head| {
            let correlation = head.first_chunk().copied().map(i32::from_be_bytes);
            let Some(request) = correlation.and_then(|id| self.unanswered.remove(&id)) else { return };
            let error = request.batch.as_ref().and_then(|_| error_code(head));
            answered.push((request, error));
        });
        answered
    }
}

/// Splits a stream into length-prefixed frames, and keeps only the start of each.
#[derive(Debug, Default)]
struct Frames {
    /// The current frame's length prefix and first bytes.
    head: Vec<u8>,
    /// How many bytes of the current frame have arrived, including the prefix.
    received: usize,
}

impl Frames {
    const PREFIX: usize = 4;
    /// Enough for a request header, the longest topic name and a batch header.
    const HEAD: usize = 1024;

    /// Calls `on_frame` with the start of each frame that these bytes complete.
    fn take(&mut self, mut bytes: &[u8], mut on_frame: impl FnMut(&[u8])) {
        while !bytes.is_empty() {
            let (more, rest) = bytes.split_at((self.size() - self.received).min(bytes.len()));
            self.head.extend(more.iter().take(Self::HEAD - self.head.len()));
            self.received += more.len();
            bytes = rest;
            if self.received == self.size() {
                on_frame(self.head.get(Self::PREFIX..).unwrap_or_default());
                *self = Self::default();
            }
        }
    }

    /// The size of the current frame, or of its prefix until that has arrived.
    fn size(&self) -> usize {
        Self::PREFIX + self.head.first_chunk().map_or(0, |prefix| u32::from_be_bytes(*prefix) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(api: i16, correlation_id: i32, body: usize) -> Vec<u8> {
        let length = u32::try_from(8 + body).unwrap();
        [&length.to_be_bytes()[..], &api.to_be_bytes(), &[0, 9], &correlation_id.to_be_bytes(), &vec![0; body]].concat()
    }

    fn response(correlation_id: i32, body: usize) -> Vec<u8> {
        let length = u32::try_from(4 + body).unwrap();
        [&length.to_be_bytes()[..], &correlation_id.to_be_bytes(), &vec![0; body]].concat()
    }

    #[test]
    fn matches_requests_and_responses_at_any_chunk_size() {
        let sent = [request(0, 1, 900), request(3, 2, 10), request(26, 3, 0)].concat();
        let answered = [response(3, 6), response(2, 70), response(1, 0)].concat();
        for chunk_size in [1, 3, 7, 5_000] {
            let mut conversation = Conversation::default();
            let requests = sent.chunks(chunk_size).flat_map(|bytes| conversation.requests(bytes));
            assert_eq!(requests.map(|request| request.name).collect::<Vec<_>>(), ["Produce", "EndTxn"], "{chunk_size}");
            let mut responses = || -> Vec<&'static str> {
                let responses = answered.chunks(chunk_size).flat_map(|bytes| conversation.responses(bytes));
                responses.map(|(request, _)| request.name).collect()
            };
            assert_eq!(responses(), ["EndTxn", "Produce"], "{chunk_size}");
            assert!(responses().is_empty(), "{chunk_size}");
        }
    }

    #[test]
    fn since_counts_increase_by_api() {
        let mut before = Exchanges::default();
        before.add("Produce");
        let mut after = before.clone();
        ["Produce", "EndTxn", "Produce"].into_iter().for_each(|name| after.add(name));
        assert_eq!(after.since(&before).to_string(), "EndTxn 1, Produce 2");
        assert_eq!((after.count(), after.since(&after).to_string().as_str()), (4, "none"));
    }
}
