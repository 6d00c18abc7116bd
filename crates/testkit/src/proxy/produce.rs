//! Follows idempotent producers on the wire, to find the batches whose outcome a producer never learned.
//!
//! Parses the start of Produce requests and responses in versions 9 to 12 (the Kafka protocol guide, "Produce API" and
//! "Record Batch"). librdkafka sends one batch of one partition per request, so only the first batch is read.

use std::collections::HashMap;
use std::ops::RangeInclusive;

/// The flexible versions that identify a topic by its name.
const VERSIONS: RangeInclusive<i16> = 9..=12;

/// After a batch is refused, a producer is expected to wait at least this long for its outstanding responses.
const GRACE_MS: i64 = 1_000;

/// A producer counts as sending for this long after a request.
const SENDING_FOR_MS: i64 = 1_000;

/// `NONE` and `DUPLICATE_SEQUENCE_NUMBER`.
const WRITTEN: [i16; 2] = [0, 46];
/// `MESSAGE_TOO_LARGE`, `RECORD_LIST_TOO_LARGE`, `INVALID_TIMESTAMP` and `INVALID_RECORD`.
const REFUSED: [i16; 4] = [10, 18, 32, 87];
/// The broker rejects the batches that follow a refused one with this code.
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

/// A producer that had unacknowledged batches when a refused batch ended it, or ended the pool that it was part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Abandoned {
    /// When the broker refused a batch, or when the producer last sent one if that is later, in Unix milliseconds.
    pub at_ms: i64,
    /// The number of records that the broker may have written without the producer learning of it.
    pub records: usize,
}

/// Identifies a batch across retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Batch {
    producer: i64,
    epoch: i16,
    topic: Vec<u8>,
    partition: i32,
    sequence: i32,
    records: usize,
}

impl Batch {
    pub(super) fn is_for(&self, topic: &str) -> bool {
        self.topic == topic.as_bytes()
    }

    /// Reads the batch from the start of a Produce request, without the frame's length.
    pub(super) fn parse(request: &[u8]) -> Option<Self> {
        let mut fields = Fields(request);
        fields.skip(2)?; // API key
        VERSIONS.contains(&i16::from_be_bytes(fields.take()?)).then_some(())?;
        fields.skip(4)?; // correlation id
        let client_id = i16::from_be_bytes(fields.take()?);
        fields.skip(usize::try_from(client_id).unwrap_or(0))?;
        fields.varint()?; // tagged fields
        fields.string()?; // transactional id
        fields.skip(2 + 4)?; // acks, timeout
        fields.varint()?; // number of topics
        let topic = fields.string()?.to_vec();
        fields.varint()?; // number of partitions
        let partition = i32::from_be_bytes(fields.take()?);
        fields.varint()?; // size of the records
        fields.skip(43)?; // the batch header, up to the producer id
        Some(Self {
            topic,
            partition,
            producer: i64::from_be_bytes(fields.take()?),
            epoch: i16::from_be_bytes(fields.take()?),
            sequence: i32::from_be_bytes(fields.take()?),
            records: usize::try_from(i32::from_be_bytes(fields.take()?)).ok()?,
        })
    }
}

/// Reads the first partition's error code from the start of a Produce response, without the frame's length.
pub(super) fn error_code(response: &[u8]) -> Option<i16> {
    let mut fields = Fields(response);
    fields.skip(4)?; // correlation id
    fields.varint()?; // tagged fields
    fields.varint()?; // number of topics
    fields.string()?;
    fields.varint()?; // number of partitions
    fields.skip(4)?; // partition
    fields.take().map(i16::from_be_bytes)
}

/// The producers seen on all connections, by producer id.
#[derive(Debug, Default)]
pub(super) struct Producers(HashMap<i64, Producer>);

#[derive(Debug, Default)]
struct Producer {
    /// For each batch without a known outcome, the number of attempts that the broker may have written.
    unacknowledged: HashMap<Batch, u32>,
    first_sent_ms: i64,
    last_sent_ms: i64,
    refused_ms: Option<i64>,
}

impl Producers {
    /// Records a request.
    pub(super) fn sent(&mut self, batch: Batch, now_ms: i64) {
        let producer =
            self.0.entry(batch.producer).or_insert_with(|| Producer { first_sent_ms: now_ms, ..Producer::default() });
        producer.last_sent_ms = now_ms;
        *producer.unacknowledged.entry(batch).or_default() += 1;
    }

    /// Records a response that was passed on to the client.
    pub(super) fn answered(&mut self, batch: &Batch, error: i16, now_ms: i64) {
        if REFUSED.contains(&error) {
            self.end_pool_of(batch.producer, now_ms);
        }
        let Some(producer) = self.0.get_mut(&batch.producer) else { return };
        let is_late = producer.refused_ms.is_some_and(|refused_ms| now_ms > refused_ms + GRACE_MS);
        let is_rejected = REFUSED.contains(&error) || error == OUT_OF_ORDER_SEQUENCE_NUMBER;
        // A rejection settles only this attempt: an earlier one may have been written.
        let is_only_attempt = producer.unacknowledged.get(batch) == Some(&1);
        if (WRITTEN.contains(&error) && !is_late) || (is_rejected && is_only_attempt) {
            producer.unacknowledged.remove(batch);
        }
    }

    /// Marks a producer as refused, together with those that were sending beside it.
    fn end_pool_of(&mut self, id: i64, now_ms: i64) {
        let Some(since_ms) = self.0.get(&id).map(|producer| producer.first_sent_ms) else { return };
        for producer in self.0.values_mut().filter(|producer| producer.last_sent_ms >= since_ms) {
            producer.refused_ms.get_or_insert(now_ms);
        }
    }

    /// Returns the number of producers that are sending side by side. One that has replaced another counts once.
    pub(super) fn sending(&self, now_ms: i64) -> usize {
        let newest_ms = self.0.values().map(|producer| producer.first_sent_ms).max().unwrap_or(0);
        let since_ms = newest_ms.max(now_ms - SENDING_FOR_MS);
        self.0.values().filter(|producer| producer.last_sent_ms >= since_ms).count()
    }

    /// Returns the producers that had a batch refused and left others unacknowledged, oldest first.
    pub(super) fn abandoned(&self) -> Vec<Abandoned> {
        let of = |producer: &Producer| {
            let at_ms = producer.refused_ms?.max(producer.last_sent_ms);
            let records = producer.unacknowledged.keys().map(|batch| batch.records).sum();
            (records > 0).then_some(Abandoned { at_ms, records })
        };
        let mut abandoned: Vec<Abandoned> = self.0.values().filter_map(of).collect();
        abandoned.sort_by_key(|abandoned| abandoned.at_ms);
        abandoned
    }
}

/// The unread part of a message.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn skip(&mut self, count: usize) -> Option<&'a [u8]> {
        let (skipped, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(skipped)
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.skip(N)?.try_into().ok()
    }

    fn varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in (0..35).step_by(7) {
            let [byte] = self.take()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// A compact string; null reads as empty.
    fn string(&mut self) -> Option<&'a [u8]> {
        let length = self.varint()?.saturating_sub(1);
        self.skip(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays events of one producer, 600 ms apart. Batch `n` has `n` records; `None` is a request, `Some` a response.
    fn records_in_doubt(events: &[(u8, Option<i16>)]) -> usize {
        let mut producers = Producers::default();
        for (now_ms, (number, error)) in (0..).step_by(600).zip(events) {
            let (sequence, records) = ((*number).into(), (*number).into());
            let batch = Batch { producer: 7, epoch: 0, topic: b"t".to_vec(), partition: 0, sequence, records };
            match error {
                None => producers.sent(batch, now_ms),
                Some(error) => producers.answered(&batch, *error, now_ms),
            }
        }
        producers.abandoned().iter().map(|abandoned| abandoned.records).sum()
    }

    #[test]
    fn a_refusal_ends_the_producers_of_one_pool_and_no_earlier_one() {
        let batch = |producer: u8| Batch {
            producer: producer.into(),
            epoch: 0,
            topic: b"t".to_vec(),
            partition: 0,
            sequence: 0,
            records: producer.into(),
        };
        let mut producers = Producers::default();
        for (now_ms, producer, sending) in [(10, 1, 1), (20, 2, 1), (30, 3, 1), (40, 2, 2)] {
            producers.sent(batch(producer), now_ms);
            assert_eq!(producers.sending(now_ms), sending);
        }
        producers.answered(&batch(3), REFUSED[0], 50);
        assert_eq!(producers.abandoned(), [Abandoned { at_ms: 50, records: 2 }]);
    }

    #[test]
    fn records_are_in_doubt_only_if_unacknowledged_at_refusal() {
        let (ok, too_large, out_of_order, timed_out) = (Some(0), Some(10), Some(45), Some(7));
        for (name, events, expected) in [
            ("a lost response without a refusal", &[(5, None)][..], 0),
            ("a refusal alone", &[(1, None), (1, too_large)], 0),
            ("a lost response and a refusal", &[(5, None), (1, None), (1, too_large)], 5),
            ("a timeout and a refusal", &[(5, None), (5, timed_out), (1, None), (1, too_large)], 5),
            ("acknowledged on retry", &[(5, None), (5, None), (5, ok), (1, None), (1, too_large)], 0),
            ("acknowledged in time", &[(1, None), (5, None), (1, too_large), (5, ok)], 0),
            ("acknowledged late", &[(1, None), (2, None), (5, None), (1, too_large), (2, ok), (5, ok)], 5),
            ("rejected after the refused batch", &[(1, None), (5, None), (1, too_large), (5, out_of_order)], 0),
            ("refused on retry", &[(5, None), (5, None), (5, too_large)], 5),
        ] {
            assert_eq!(records_in_doubt(events), expected, "{name}");
        }
    }
}
