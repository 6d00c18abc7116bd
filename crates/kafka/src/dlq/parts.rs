//! Splits a document that exceeds the record size limit into parts, and reassembles them.
//!
//! Each part's headers give its number, the total count and a write id. A document may be written twice, first by a
//! relay that was killed midway and then by its successor. Parts from different writes are never combined.

use std::collections::BTreeMap;
use std::process;
use std::sync::atomic::{AtomicU64, Ordering};

use walpost_core::time::Timestamp;

/// The maximum size of a part's value. With its key, headers and batch framing, the part stays below Kafka's default
/// `max.message.bytes` of 1048588.
pub(super) const PART_BYTES: usize = 900_000;

/// The space reserved for a part's key, headers and batch framing.
pub(super) const OVERHEAD_BYTES: usize = 4096;

/// The names of a part's headers.
pub(super) const PART_HEADER: &str = "walpost.part";
pub(super) const WRITE_ID_HEADER: &str = "walpost.writing";

/// Returns the part size for a producer with this `message.max.bytes`.
pub(super) fn part_bytes(message_max_bytes: usize) -> usize {
    // librdkafka allows no limit below 1000, and a part must have room for a whole character.
    message_max_bytes.saturating_sub(OVERHEAD_BYTES).clamp(512, PART_BYTES)
}

/// Splits text at character boundaries into parts of at most `max_bytes` bytes. Returns at least one part.
pub(super) fn split(text: &str, max_bytes: usize) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = text;
    while rest.len() > max_bytes {
        let boundary = (1..=max_bytes).rev().find(|boundary| rest.is_char_boundary(*boundary)).unwrap_or(rest.len());
        let (part, tail) = rest.split_at(boundary);
        parts.push(part);
        rest = tail;
    }
    parts.push(rest);
    parts
}

/// Returns a unique write id.
pub(super) fn new_write_id(now: Timestamp) -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("{:x}.{:x}.{:x}", now.unix_micros(), process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// The decoded headers of a part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PartHeaders {
    pub(super) count: u32,
    pub(super) write_id: String,
}

impl PartHeaders {
    /// Decodes the headers of part `number`. Returns `None` if they are invalid or give another number.
    pub(super) fn read(number: u32, part: Option<&[u8]>, write_id: Option<&[u8]>) -> Option<Self> {
        let (header_number, count) = std::str::from_utf8(part?).ok()?.split_once('/')?;
        let count: u32 = count.parse().ok()?;
        let is_valid = header_number.parse() == Ok(number) && (1..=count).contains(&number);
        is_valid.then_some(Self { count, write_id: std::str::from_utf8(write_id?).ok()?.to_owned() })
    }

    /// Encodes the value of the [`PART_HEADER`] header.
    pub(super) fn header(number: u32, count: u32) -> String {
        format!("{number}/{count}")
    }
}

/// A part's offset and value.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Part {
    offset: i64,
    bytes: Vec<u8>,
}

/// Collects the parts of a document until one write is complete.
#[derive(Debug, Default)]
pub(super) struct Assembler {
    writes: BTreeMap<String, (u32, BTreeMap<u32, Part>)>,
}

/// A reassembled document.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Assembled {
    /// The offsets of the parts, in part order.
    pub(super) offsets: Vec<i64>,
    /// The document.
    pub(super) bytes: Vec<u8>,
}

impl Assembler {
    /// Adds a part. If that completes a write, returns the document and discards all incomplete writes.
    pub(super) fn take(&mut self, offset: i64, number: u32, of: PartHeaders, bytes: &[u8]) -> Option<Assembled> {
        let PartHeaders { count, write_id } = of;
        let (expected, parts) = self.writes.entry(write_id.clone()).or_default();
        *expected = count;
        parts.insert(number, Part { offset, bytes: bytes.to_vec() });
        parts.retain(|number, _| *number <= count);
        if parts.len() < usize::try_from(count).unwrap_or(usize::MAX) {
            return None;
        }
        let (_, parts) = self.writes.remove(&write_id)?;
        self.writes.clear();
        let offsets = parts.values().map(|part| part.offset).collect();
        // Free each part as soon as it is copied, because a document may be large.
        let mut bytes = Vec::with_capacity(parts.values().map(|part| part.bytes.len()).sum());
        parts.into_values().for_each(|part| bytes.extend_from_slice(&part.bytes));
        Some(Assembled { offsets, bytes })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.writes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_at_character_boundaries_without_loss() {
        for (text, max_bytes, expected) in [
            ("", 4, vec![""]),
            ("abcd", 4, vec!["abcd"]),
            ("abcde", 4, vec!["abcd", "e"]),
            ("abcdefgh", 4, vec!["abcd", "efgh"]),
            ("äöüß", 3, vec!["ä", "ö", "ü", "ß"]),
            ("a𝄞b", 4, vec!["a", "𝄞", "b"]),
        ] {
            assert_eq!(split(text, max_bytes), expected, "{text}");
        }
        let long = "größe ✓ 𝄞".repeat(1000);
        for max_bytes in [4, 5, 97, 4096] {
            let parts = split(&long, max_bytes);
            assert!(parts.iter().all(|part| part.len() <= max_bytes));
            assert_eq!(parts.concat(), long);
        }
    }

    #[test]
    fn part_size_fits_producer_and_topic_limits() {
        assert_eq!(part_bytes(1_048_576), PART_BYTES);
        assert_eq!(part_bytes(100_000_000), PART_BYTES);
        assert_eq!(part_bytes(500_000), 500_000 - OVERHEAD_BYTES);
        assert_eq!(part_bytes(1000), 512);
    }

    fn of(count: u32, write_id: &str) -> PartHeaders {
        PartHeaders { count, write_id: write_id.to_owned() }
    }

    #[test]
    fn assembles_document_from_parts_of_one_write() {
        let mut assembler = Assembler::default();
        // Write `a` is interrupted, and write `b` completes before it resumes.
        assert_eq!(assembler.take(1, 1, of(2, "a"), b"A1"), None);
        assert_eq!(assembler.take(2, 1, of(3, "b"), b"B1"), None);
        assert_eq!(assembler.take(4, 3, of(3, "b"), b"B3"), None);
        let assembled = assembler.take(5, 2, of(3, "b"), b"B2").unwrap();
        assert_eq!((assembled.offsets, assembled.bytes), (vec![2, 5, 4], b"B1B2B3".to_vec()));
        assert!(assembler.is_empty());
        assert_eq!(assembler.take(6, 2, of(2, "a"), b"A2"), None, "incomplete writes are discarded");
        let single = assembler.take(7, 1, of(1, "c"), b"C").unwrap();
        assert_eq!((single.offsets, single.bytes), (vec![7], b"C".to_vec()));
    }

    #[test]
    fn rejects_headers_that_disagree_with_the_key() {
        assert_eq!(PartHeaders::read(2, Some(b"2/3"), Some(b"w")), Some(of(3, "w")));
        for (part, write_id) in [
            (None, Some(&b"w"[..])),
            (Some(&b"2/3"[..]), None),
            (Some(b"1/3"), Some(b"w")),
            (Some(b"2/1"), Some(b"w")),
            (Some(b"2"), Some(b"w")),
            (Some(b"2/x"), Some(b"w")),
            (Some(b"\xff"), Some(b"w")),
        ] {
            assert_eq!(PartHeaders::read(2, part, write_id), None, "{part:?}");
        }
    }

    #[test]
    fn write_ids_are_unique() {
        let now = Timestamp::default();
        assert_ne!(new_write_id(now), new_write_id(now));
    }
}
