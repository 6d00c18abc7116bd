//! Hashes a record's key as librdkafka does.
//!
//! The [batcher](super::batching) needs each record's partition in advance. The producer then passes it to librdkafka
//! explicitly, because the two might disagree about the partition count.

use walpost_core::record::Record;

use super::batching::Destination;
use crate::settings::Settings;

/// The partition number that means "not chosen" to librdkafka.
const UNASSIGNED: i32 = -1;

/// A value of librdkafka's `partitioner` property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Partitioner {
    /// `None` for `random`, which ignores keys.
    hash: Option<Hash>,
    /// Whether a record without a key may go to any partition. Otherwise it counts as having an empty key.
    is_keyless_random: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hash {
    Murmur2,
    Crc32,
    Fnv1a,
}

impl Partitioner {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self::named(settings.partitioner())
    }

    fn named(name: &str) -> Self {
        let hash = match name.trim_end_matches("_random") {
            "murmur2" => Some(Hash::Murmur2),
            "consistent" => Some(Hash::Crc32),
            "fnv1a" => Some(Hash::Fnv1a),
            // librdkafka has validated the property, and accepts no other name.
            _ => None,
        };
        Self { hash, is_keyless_random: name.ends_with("random") }
    }

    pub(crate) fn destination(self, record: &Record) -> Destination {
        match record.partition {
            None | Some(UNASSIGNED) => self.hash(record.key.as_deref()).map_or(Destination::Any, Destination::Hash),
            Some(partition) => Destination::Partition(partition),
        }
    }

    /// Returns the key's hash, or `None` if any partition will do.
    fn hash(self, key: Option<&[u8]>) -> Option<u32> {
        let hash = self.hash?;
        // Only `consistent_random` treats an empty key as no key.
        let is_keyless = key.is_none_or(|key| key.is_empty() && hash == Hash::Crc32);
        if is_keyless && self.is_keyless_random {
            return None;
        }
        let key = key.unwrap_or_default();
        Some(match hash {
            Hash::Murmur2 => murmur2(key) & 0x7fff_ffff,
            Hash::Crc32 => crc32(key),
            Hash::Fnv1a => fnv1a(key).cast_signed().unsigned_abs(),
        })
    }
}

/// Returns the value of the `partitioner` property.
#[must_use]
pub fn partitioner_name(settings: &Settings) -> &str {
    settings.partitioner()
}

/// Returns the number whose remainder by the partition count is the key's partition, or `None` if the named
/// partitioner ignores this key.
#[must_use]
pub fn key_hash(partitioner: &str, key: &[u8]) -> Option<u32> {
    Partitioner::named(partitioner).hash(Some(key))
}

/// The hash of Kafka's Java client (`org.apache.kafka.common.utils.Utils.murmur2`).
fn murmur2(bytes: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    const SEED: u32 = 0x9747_b28c;
    // Java array lengths have 32 bits, and no key is longer.
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    let (words, rest) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(SEED ^ length, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(M);
        hash.wrapping_mul(M) ^ (word ^ (word >> 24)).wrapping_mul(M)
    });
    if !rest.is_empty() {
        let word = rest.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

/// zlib's CRC-32, computed bit by bit. Speed matters little, because the default partitioner is murmur2.
fn crc32(bytes: &[u8]) -> u32 {
    let step = |crc: u32| if crc & 1 == 1 { crc >> 1 ^ 0xedb8_8320 } else { crc >> 1 };
    !bytes.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc)))
}

/// The Fowler-Noll-Vo hash. librdkafka takes its absolute value, as Sarama does.
fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From the tests of Kafka's own client (`UtilsTest.testMurmur2`).
    #[test]
    fn murmur2_matches_java_client() {
        let cases: [(&[u8], i32); 7] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            (b"abc", 479_470_107),
            (b"", 275_646_681),
        ];
        for (key, hash) in cases {
            assert_eq!(murmur2(key).cast_signed(), hash, "{}", String::from_utf8_lossy(key));
        }
    }

    /// The standard CRC-32 check value, and FNV-1a vectors from librdkafka's tests.
    #[test]
    fn crc32_and_fnv1a_match_librdkafka() {
        assert_eq!(crc32(b"123456789"), 0xcbf4_3926);
        let hashed = |key: &[u8]| fnv1a(key).cast_signed().unsigned_abs();
        for (key, hash) in
            [("kafka", 0x0d33_c4e1), ("giberish123456789", 0x77a5_8295), ("1234", 0x023b_dd03), ("", 0x7ee3_623b)]
        {
            assert_eq!(hashed(key.as_bytes()), hash, "{key}");
        }
    }

    #[test]
    fn random_partitioners_spread_records_without_a_key() {
        // Whether a key, an empty key and no key are hashed.
        for (name, expected) in [
            ("murmur2", [true, true, true]),
            ("murmur2_random", [true, true, false]),
            ("consistent", [true, true, true]),
            ("consistent_random", [true, false, false]),
            ("fnv1a_random", [true, true, false]),
            ("random", [false, false, false]),
        ] {
            let keys = [Some(&b"a"[..]), Some(b""), None];
            assert_eq!(keys.map(|key| Partitioner::named(name).hash(key).is_some()), expected, "{name}");
        }
    }
}
