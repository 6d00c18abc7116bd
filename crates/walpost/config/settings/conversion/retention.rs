//! Validates the `[retention]` section.

use std::path::PathBuf;
use std::time::Duration;

use walpost_events::Key;

use super::super::Retention;
use super::{Conversion, MAX_MILLIS};
use crate::config::field::Field;
use crate::config::raw::{self, StoreKind};

const MAX_BATCH_ROWS: u64 = 100_000;
const DEFAULT_INTERVALS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_hours(1));

impl Conversion<'_> {
    pub(super) fn retention(&mut self, file: &raw::File, archive_key: Option<Key>) -> Option<Retention> {
        let section = &file.retention;
        let age = section.older_than.value.as_ref().map(|text| Retention::parse_age(&text.value)).transpose();
        let older_than = age.map_err(|reason| self.error(&section.older_than, reason)).ok();
        let is_polling = file.source.mode.value == raw::poll::Mode::Poll;
        if section.older_than.is_set() && !is_polling && file.checkpoint.store.value == StoreKind::Slot {
            let reason = "[config_conflict] with checkpoint.store = \"slot\", walpost cannot notice a recreated or \
                          advanced slot, so it cannot prove that a row was published; choose another store";
            self.error(&section.older_than, reason);
        }
        if section.older_than.is_set() && file.outboxes.iter().any(|outbox| outbox.table_pattern.is_set()) {
            self.warn(&section.older_than, "tables that match a table_pattern are not pruned");
        }
        let Field { value, key, place } = &section.interval_ms;
        let interval = match value {
            Some(value) => self.millis(&Field { value: *value, key: key.clone(), place: *place }, 1000, MAX_MILLIS),
            None => {
                Some((older_than.flatten().unwrap_or_default() / 10).clamp(DEFAULT_INTERVALS.0, DEFAULT_INTERVALS.1))
            }
        };
        let batch_rows = section.batch_rows.value;
        if !(1..=MAX_BATCH_ROWS).contains(&batch_rows) {
            self.error(&section.batch_rows, format!("[config_out_of_range] use 1 to {MAX_BATCH_ROWS} rows"));
        }
        let pause = self.millis(&section.pause_ms, 0, MAX_MILLIS);
        let archive = section.archive.value.as_ref().map(|path| PathBuf::from(&path.value));
        Some(Retention {
            older_than: older_than?,
            archive,
            archive_key,
            interval: interval?,
            batch_rows,
            pause: pause?,
        })
    }
}
