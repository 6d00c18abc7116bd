//! Validates the `[checkpoint]` section.

use std::path::PathBuf;

use super::super::{Checkpoint, Idle, Sink, Store, TransactionLimits, adapters};
use super::{Conversion, MAX_MILLIS};
use crate::config::field::Field;
use crate::config::problems::{conflict, missing_key, no_effect};
use crate::config::raw::{self, StoreKind};
use crate::destinations::SinkType;

impl Conversion<'_> {
    pub(super) fn checkpoint(
        &mut self,
        file: &raw::File,
        sink: Option<&Sink>,
        name: Option<&str>,
    ) -> Option<Checkpoint> {
        let checkpoint = &file.checkpoint;
        let store = match checkpoint.store.value {
            StoreKind::Kafka => self.kafka_store(file, sink, name),
            _ => self.store(checkpoint),
        };
        let topic = self.topic(&checkpoint.topic);
        let transaction_limits = self.transaction_limits(checkpoint, store.as_ref());
        let interval = self.millis(&checkpoint.interval_ms, 1, MAX_MILLIS);
        let events = self.at_least_one(&checkpoint.events);
        let idle_interval = self.millis(&checkpoint.idle_interval_ms, 1, MAX_MILLIS);
        let max_age = self.millis(&checkpoint.idle_max_age_ms, 1, MAX_MILLIS);
        Some(Checkpoint {
            store: store?,
            topic: topic?,
            transaction_limits: transaction_limits?,
            interval: interval?,
            events: events?,
            idle: Idle { interval: idle_interval?, bytes: checkpoint.idle_bytes.value.0, max_age: max_age? },
        })
    }

    fn store(&mut self, checkpoint: &raw::Checkpoint) -> Option<Store> {
        let path = &checkpoint.path;
        if self.findings.has_error_for(&checkpoint.store.key) {
            return None;
        }
        match (checkpoint.store.value, &path.value) {
            (StoreKind::File, Some(file)) if file.value.is_empty() => {
                self.error(path, "the path is empty; set it, as in path = \"/var/lib/walpost/checkpoint\"");
                None
            }
            (StoreKind::File, Some(file)) => Some(Store::File(PathBuf::from(&file.value))),
            (StoreKind::File, None) => {
                if !self.findings.has_error_for(&path.key) {
                    let reason = missing_key("the \"file\" store requires a path")
                        .hint("set it, as in path = \"/var/lib/walpost/checkpoint\"");
                    self.findings.error(&path.key, checkpoint.store.place, reason);
                }
                None
            }
            (StoreKind::Postgres | StoreKind::Slot | StoreKind::Kafka, _) if path.is_set() => {
                let word = checkpoint.store.value.word();
                self.error(
                    path,
                    conflict(format!("the {word:?} store does not use a path"))
                        .hint("remove this key, or set store = \"file\""),
                );
                None
            }
            (StoreKind::Postgres, _) => Some(Store::Postgres),
            (StoreKind::Slot, _) => Some(Store::Slot),
            (StoreKind::Kafka, _) => None,
        }
    }

    /// Validates the `kafka` store, which the sink writes. `sink` is `None` if its errors were already reported.
    fn kafka_store(&mut self, file: &raw::File, sink: Option<&Sink>, name: Option<&str>) -> Option<Store> {
        let raw::File { checkpoint, sink: raw_sink, .. } = file;
        if checkpoint.path.is_set() {
            return self.store(checkpoint);
        }
        for (key, place) in [
            (&checkpoint.interval_ms.key, checkpoint.interval_ms.is_set().then_some(checkpoint.interval_ms.place)),
            (&checkpoint.events.key, checkpoint.events.is_set().then_some(checkpoint.events.place)),
        ] {
            if let Some(place) = place {
                let reason = no_effect(
                    "this key has no effect, because the \"kafka\" store writes a checkpoint in every Kafka \
                     transaction",
                )
                .hint("remove it, and use group_interval_ms or group_events instead");
                self.findings.warn(key, place, reason);
            }
        }
        match sink {
            Some(Sink::Kafka(kafka)) => {
                let validation = adapters::transactions(kafka, name.unwrap_or_default());
                let place = raw_sink.kafka.place.or(raw_sink.r#type.place);
                let section = Field { value: (), key: raw_sink.kafka.key.clone(), place };
                self.record(validation, &section, &raw_sink.kafka.value.0).map(|()| Store::Kafka(kafka.clone()))
            }
            _ => {
                // A missing type and an invalid Kafka sink have already been reported.
                let word = raw_sink.r#type.value.filter(|sink| *sink != SinkType::Kafka)?.word();
                let reason =
                    conflict(format!("the \"kafka\" store requires the \"kafka\" sink, but the sink is {word:?}"))
                        .hint("set type = \"kafka\" under [sink], or choose another store");
                self.error(&checkpoint.store, reason);
                None
            }
        }
    }

    fn transaction_limits(&mut self, checkpoint: &raw::Checkpoint, store: Option<&Store>) -> Option<TransactionLimits> {
        let raw::Checkpoint { group_interval_ms, group_events, group_bytes, .. } = checkpoint;
        if !matches!(store, None | Some(Store::Kafka(_))) {
            for (key, place, is_set) in [
                (&group_interval_ms.key, group_interval_ms.place, group_interval_ms.is_set()),
                (&group_events.key, group_events.place, group_events.is_set()),
                (&group_bytes.key, group_bytes.place, group_bytes.is_set()),
            ] {
                if is_set {
                    let reason = no_effect("this key applies only to the \"kafka\" store").hint("remove it");
                    self.findings.warn(key, place, reason);
                }
            }
        }
        let max = adapters::max_transaction_interval(store).unwrap_or(MAX_MILLIS);
        let interval = self.millis(group_interval_ms, 0, max);
        let events = self.at_least_one(group_events);
        Some(TransactionLimits { interval: interval?, events: events?, bytes: group_bytes.value.0 })
    }
}
