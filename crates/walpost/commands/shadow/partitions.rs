//! Compares the partition that walpost's partitioner chooses for a key with the one that the other relay chose.

use std::collections::HashMap;
use std::sync::Arc;

use walpost_core::record::Record;
use walpost_kafka::producer::partitioner::key_hash;

/// The partitioners that hash keys, and the clients whose default each one is.
const PARTITIONERS: [(&str, &str); 3] =
    [("murmur2_random", "Kafka's Java client"), ("consistent_random", "librdkafka"), ("fnv1a_random", "Sarama")];

/// The hashes of one key.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyHashes {
    /// `None` if the configured partitioner ignores keys.
    configured: Option<u32>,
    /// In the order of [`PARTITIONERS`].
    candidates: [u32; 3],
}

/// The events whose partitions were compared.
pub(super) struct Partitions {
    partitioner: String,
    counts: HashMap<Arc<str>, usize>,
    compared: u64,
    moved: u64,
    /// Whether each of [`PARTITIONERS`] explains every record so far.
    fits: [bool; 3],
}

impl Partitions {
    pub(super) fn new(partitioner: &str) -> Self {
        Self { partitioner: partitioner.to_owned(), counts: HashMap::new(), compared: 0, moved: 0, fits: [true; 3] }
    }

    pub(super) fn set_count(&mut self, topic: &Arc<str>, count: usize) {
        self.counts.insert(Arc::clone(topic), count);
    }

    /// Returns the number of a topic's partitions, or 0 if it does not exist.
    pub(super) fn count(&self, topic: &str) -> usize {
        self.counts.get(topic).copied().unwrap_or_default()
    }

    /// Hashes the record's key, if the key determines its partition. Clients disagree on whether an empty key does.
    pub(super) fn hashes(&self, record: &Record) -> Option<KeyHashes> {
        let key = record.key.as_deref().filter(|key| !key.is_empty() && record.partition.is_none())?;
        let candidates = PARTITIONERS.map(|(name, _)| key_hash(name, key).unwrap_or_default());
        Some(KeyHashes { configured: key_hash(&self.partitioner, key), candidates })
    }

    /// Returns walpost's partition for the key if it is not `found`. It is -1 if walpost would choose at random.
    pub(super) fn compare(&mut self, topic: &str, hashes: KeyHashes, found: i32) -> Option<i32> {
        let count = u32::try_from(self.count(topic)).ok().filter(|count| *count > 1)?;
        let partition = |hash: u32| (hash % count).cast_signed();
        for (fits, hash) in self.fits.iter_mut().zip(hashes.candidates) {
            *fits &= partition(hash) == found;
        }
        let own = hashes.configured.map_or(-1, partition);
        self.compared += 1;
        self.moved += u64::from(own != found);
        (own != found).then_some(own)
    }

    /// Explains the moved keys, if there are any.
    pub(super) fn note(&self) -> Option<String> {
        let Self { partitioner, compared, moved, .. } = self;
        if *moved == 0 {
            return None;
        }
        let fitting = PARTITIONERS.iter().zip(self.fits).filter(|(_, fits)| *fits);
        let fitting: Vec<_> = fitting.map(|(partitioner, _)| partitioner).collect();
        let remedy = match fitting.as_slice() {
            [(name, client)] => format!(
                "the other relay hashes keys as {client} does; to keep the partitions, set \"partitioner\" = \
                 \"{name}\" under [sink.kafka]"
            ),
            [] => "no value of \"partitioner\" keeps these partitions; supply them from a column with \
                   table.fields.additional.placement, or let the consumers catch up before walpost starts"
                .to_owned(),
            _ => {
                "several values of \"partitioner\" fit these keys; compare more events to find the right one".to_owned()
            }
        };
        Some(format!(
            "walpost's partitioner, {partitioner}, puts {moved} of {compared} events on another partition, so a \
             consumer could read a key's new events before its old ones; {remedy}"
        ))
    }
}
