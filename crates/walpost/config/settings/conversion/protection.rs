//! Validates the `[limits]` and `[guard]` sections, and `source.on_slot_lost`.

use std::num::NonZeroU64;

use walpost_core::delivery::throttle::RateLimit;
use walpost_core::delivery::topic_queues::TopicLimits;
use walpost_core::util::topic_name;

use super::super::{Guard, Limits, Settings};
use super::Conversion;
use crate::config::field::Field;
use crate::config::problems::{conflict, out_of_range};
use crate::config::raw::poll::Mode;
use crate::config::raw::{self, StoreKind};
use crate::config::value::{Property, Size};

/// A healthy slot retains one or two WAL segments, so a lower maximum would drop it.
const MIN_DROPPED_BYTES: u64 = 64 << 20;

impl Conversion<'_> {
    pub(super) fn limits(&mut self, limits: &raw::Limits) -> Option<Limits> {
        let rate = RateLimit {
            events: self.positive(&limits.events_per_second, limits.events_per_second.value),
            bytes: self.positive(&limits.bytes_per_second, limits.bytes_per_second.value.map(|Size(bytes)| bytes)),
        };
        let records = self.at_least_one(&limits.in_flight_records);
        let Size(bytes) = limits.in_flight_bytes.value;
        if bytes == 0 {
            self.error(
                &limits.in_flight_bytes,
                out_of_range("the limit must be at least 1 byte").hint("use \"16MiB\" if unsure"),
            );
            return None;
        }
        // Reading more than two seconds ahead of the rate would only delay a stop.
        let within = |limit: u64, rate: Option<NonZeroU64>| {
            usize::try_from(rate.map_or(limit, |rate| limit.min(rate.get().saturating_mul(2)))).ok()
        };
        Some(Limits {
            in_flight_records: within(records?, rate.events)?,
            in_flight_bytes: within(bytes, rate.bytes)?,
            rate,
        })
    }

    pub(super) fn topic_limits(&mut self, limits: &raw::Limits) -> TopicLimits {
        let mut valid = TopicLimits::default();
        for Property { name, value, place, .. } in &limits.topics.value.0 {
            let key = format!("limits.topics.{name:?}");
            let start = name.strip_suffix('*').map_or(name.clone(), |prefix| format!("{prefix}x"));
            match value.parse() {
                _ if topic_name::broken_rule(&start).is_some() => {
                    let reason = out_of_range("no topic can have this name")
                        .hint("write a topic's whole name, or its start and a final *");
                    self.findings.error(&key, *place, reason);
                }
                Ok(limit) => drop(valid.0.insert(name.clone(), limit)),
                Err(_) => {
                    let reason = out_of_range("the limit must be a whole number of events a second, and at least 1");
                    self.findings.error(&key, *place, reason.hint("for no limit, remove the key"));
                }
            }
        }
        valid
    }

    /// Rejects a limit under which a topic's events could not wait alone, or that names no topic of this relay.
    pub(super) fn reject_unusable_topic_limits(&mut self, file: &raw::File, settings: &Settings) {
        let obstacle = if settings.is_polling {
            Some("it needs WAL mode")
        } else if !settings.dead_letter.defers {
            Some("it needs dead_letter.on_closed_route = \"defer\"")
        } else {
            settings.orders_across_topics().then_some("it needs order_across_topics = false in each outbox")
        };
        for Property { name, place, .. } in &file.limits.topics.value.0 {
            let key = format!("limits.topics.{name:?}");
            if let Some(obstacle) = obstacle {
                let reason =
                    conflict(format!("the topic's events could not wait while the others flow, because {obstacle}"));
                return self.findings.error(&key, *place, reason.hint("change that, or use limits.events_per_second"));
            }
            if !name.ends_with('*') && !settings.all_outboxes().iter().any(|outbox| outbox.router.may_publish_to(name))
            {
                let reason = conflict("the relay publishes to no such topic").hint("write the topic's whole name");
                self.findings.error(&key, *place, reason);
            }
        }
    }

    pub(super) fn guard(&mut self, file: &raw::File) -> Option<Guard> {
        let section = &file.guard;
        let wal = self.positive(&section.max_retained_wal, section.max_retained_wal.value.map(|Size(bytes)| bytes));
        let rows = self.positive(&section.max_pending_rows, section.max_pending_rows.value);
        let is_polling = file.source.mode.value == Mode::Poll;
        match (is_polling, wal, rows) {
            (true, Some(_), None) => {
                self.warn(&section.max_retained_wal, "this key has no effect in poll mode; set max_pending_rows");
            }
            (false, None, Some(_)) => {
                self.warn(&section.max_pending_rows, "this key has no effect in WAL mode; set max_retained_wal");
            }
            _ => {}
        }
        if let Some(obstacle) = drop_obstacle(file).filter(|_| section.drop_slot.value) {
            self.error(&section.drop_slot, conflict(obstacle));
        }
        let warn_percent = u8::try_from(section.warn_percent.value).ok().filter(|percent| (1..=100).contains(percent));
        if warn_percent.is_none() {
            self.error(&section.warn_percent, out_of_range("use a percentage from 1 to 100"));
        }
        Some(Guard {
            max: if is_polling { rows } else { wal }.map(NonZeroU64::get),
            warn_percent: warn_percent?,
            drops_slot: section.drop_slot.value,
            rows_are_kept: section.rows_are_kept.value,
        })
    }

    pub(super) fn on_slot_lost(&mut self, file: &raw::File) {
        let field = &file.source.on_slot_lost;
        if field.value == raw::OnSlotLost::Stop {
            return;
        }
        if file.source.mode.value == Mode::Poll {
            return self.warn(field, "this key has no effect in poll mode, which has no slot; remove it");
        }
        let reason = if let Some(obstacle) = fill_obstacle(file) {
            obstacle
        } else if file.checkpoint.store.value == StoreKind::Kafka {
            "a fill sends duplicates outside Kafka transactions, which would break exactly-once delivery \
             (checkpoint.store = \"kafka\"); remove this key, and use a failover slot"
        } else if file.guard.drop_slot.value {
            "the relay would recreate the slot that guard.drop_slot has dropped to save the disk; remove one of them"
        } else {
            return;
        };
        self.error(field, conflict(reason));
    }

    fn positive<T>(&mut self, field: &Field<T>, value: Option<u64>) -> Option<NonZeroU64> {
        if value == Some(0) {
            self.error(field, out_of_range("the limit must be at least 1").hint("for no limit, remove the key"));
        }
        NonZeroU64::new(value?)
    }
}

/// Returns why no fill could publish a gap with this configuration.
fn fill_obstacle(file: &raw::File) -> Option<&'static str> {
    if file.outboxes.iter().any(|outbox| outbox.message_prefix.is_set()) {
        return Some("logical messages exist only in the WAL, so a fill cannot recover them; remove this key");
    }
    let is_slot = file.checkpoint.store.value == StoreKind::Slot;
    is_slot.then_some("with checkpoint.store = \"slot\", the gap cannot be filled; choose another store")
}

/// Returns why the guard must not drop the slot with this configuration.
fn drop_obstacle(file: &raw::File) -> Option<&'static str> {
    Some(if file.source.mode.value == Mode::Poll {
        "poll mode has no slot; remove this key"
    } else if let Some(obstacle) = fill_obstacle(file) {
        obstacle
    } else if !file.guard.rows_are_kept.value {
        "the gap can be filled only from rows that still exist; if nothing deletes unpublished outbox rows, set \
         rows_are_kept = true"
    } else if file.guard.max_retained_wal.value.is_none_or(|Size(bytes)| bytes < MIN_DROPPED_BYTES) {
        "dropping the slot needs a max_retained_wal of at least 64MiB; set it, as in max_retained_wal = \"50GiB\""
    } else {
        return None;
    })
}
