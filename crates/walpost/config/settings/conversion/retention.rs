//! Validates the `[retention]` and `[reconcile]` sections.

use std::path::PathBuf;
use std::time::Duration;

use walpost_events::Key;

use super::super::{Reconcile, Retention};
use super::{Conversion, MAX_MILLIS};
use crate::config::problems::{conflict, no_effect, out_of_range};
use crate::config::raw::{self, StoreKind};
use crate::destinations::SinkType;

const MAX_BATCH_ROWS: u64 = 100_000;
const DEFAULT_INTERVALS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_hours(1));

/// The shortest default interval with an archive, to which each round adds a file.
const ARCHIVE_INTERVAL: Duration = Duration::from_mins(15);

const IGNORABLE: [&str; 4] = ["duplicated", "unknown", "unverifiable", "altered"];

impl Conversion<'_> {
    pub(super) fn reconcile(&mut self, file: &raw::File) -> Option<Reconcile> {
        let section = &file.reconcile;
        let interval = self.optional_millis(&section.interval_ms, 1000);
        let usual = (2 * interval.unwrap_or_default()).max(Duration::from_hours(1));
        let window = self.optional_millis(&section.window_ms, 1000).unwrap_or(usual);
        if interval.is_some_and(|interval| window <= interval) {
            self.error(&section.window_ms, conflict("some rows would never be compared").hint("exceed interval_ms"));
        }
        if section.place.is_some() && !section.interval_ms.is_set() {
            let reason = no_effect("the relay does not reconcile without interval_ms").hint("set it");
            self.findings.warn("reconcile", section.place, reason);
        }
        if let Some(obstacle) = interval.and_then(|_| reconcile_obstacle(file)) {
            self.error(&section.interval_ms, conflict(format!("cannot reconcile: {obstacle}")).hint("remove this key"));
        }
        let ignored = section.ignore.value.0.clone();
        if let Some(unknown) = ignored.iter().find(|name| !IGNORABLE.contains(&name.as_str())) {
            self.error(&section.ignore, format!("{unknown:?} cannot be ignored; choose from {}", IGNORABLE.join(", ")));
        }
        Some(Reconcile { interval, window, margin: self.millis(&section.margin_ms, 0, MAX_MILLIS)?, ignored })
    }

    pub(super) fn retention(&mut self, file: &raw::File, archive_key: Option<Key>) -> Option<Retention> {
        let section = &file.retention;
        let age = section.older_than.value.as_ref().map(|text| Retention::parse_age(&text.value)).transpose();
        let older_than = age.map_err(|reason| self.error(&section.older_than, reason)).ok();
        let is_polling = file.source.mode.value == raw::poll::Mode::Poll;
        if section.older_than.is_set() && !is_polling && file.checkpoint.store.value == StoreKind::Slot {
            let reason = conflict(
                "with checkpoint.store = \"slot\", walpost cannot notice a recreated or advanced slot, so it \
                          cannot prove that a row was published",
            )
            .hint("choose another store");
            self.error(&section.older_than, reason);
        }
        if section.older_than.is_set() && file.outboxes.iter().any(|outbox| outbox.table_pattern.is_set()) {
            self.warn(&section.older_than, "tables that match a table_pattern are not pruned");
        }
        let shortest = if section.archive.is_set() { ARCHIVE_INTERVAL } else { DEFAULT_INTERVALS.0 };
        let usual = (older_than.flatten().unwrap_or_default() / 10).clamp(shortest, DEFAULT_INTERVALS.1);
        let interval = self.optional_millis(&section.interval_ms, 1000).unwrap_or(usual);
        let batch_rows = section.batch_rows.value;
        if !(1..=MAX_BATCH_ROWS).contains(&batch_rows) {
            self.error(&section.batch_rows, out_of_range(format!("use 1 to {MAX_BATCH_ROWS} rows")));
        }
        let pause = self.millis(&section.pause_ms, 0, MAX_MILLIS);
        let archive = section.archive.value.as_ref().map(|path| PathBuf::from(&path.value));
        Some(Retention { older_than: older_than?, archive, archive_key, interval, batch_rows, pause: pause? })
    }
}

fn reconcile_obstacle(file: &raw::File) -> Option<&'static str> {
    let is_polling = file.source.mode.value == raw::poll::Mode::Poll;
    let can_read = |sink: SinkType| sink == SinkType::Kafka || sink.kind().is_some_and(|kind| kind.has_reader);
    if !file.sink.r#type.value.is_some_and(can_read) {
        Some("walpost cannot read events back from this sink")
    } else if is_polling && file.poll.after_publish.value == raw::poll::AfterPublish::Delete {
        Some("the relay deletes each published row")
    } else if file.outboxes.iter().all(|outbox| outbox.message_prefix.is_set()) {
        Some("logical messages leave no rows")
    } else {
        None
    }
}
