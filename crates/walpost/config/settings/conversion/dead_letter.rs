//! Validates the `[dead_letter]` section, and the retry limits that precede it.

use std::time::Duration;

use walpost_core::delivery::attempts::{RetryLimit, RetryLimits};
use walpost_core::dlq::{Keep, OnBadRow, OnClosedRoute, Policy, topic_queue};

use super::super::{DeadLetter, DlqStoreKind, Sink};
use super::Conversion;
use crate::config::field::Field;
use crate::config::problems::{conflict, out_of_range};
use crate::config::raw::{self, DlqStoreChoice, StoreKind};
use crate::config::value::{Millis, Size};
use crate::destinations::SinkType;

/// The upper bound for `keep_ended_days`: ten years.
const MAX_DAYS: u64 = 3653;
const DAY: Duration = Duration::from_secs(24 * 3600);

impl Conversion<'_> {
    pub(super) fn dead_letter(&mut self, file: &raw::File, sink: Option<&Sink>) -> Option<DeadLetter> {
        let section = &file.dead_letter;
        let store = self.dlq_store(file, sink);
        let topic = self.topic(&section.topic);
        let is_shared = section.topic.value.value == file.checkpoint.topic.value.value;
        if is_shared && file.checkpoint.store.value == StoreKind::Kafka && matches!(store, Some(DlqStoreKind::Kafka(_)))
        {
            self.error(
                &section.topic,
                conflict(
                    "the DLQ cannot share the checkpoint topic, because walpost reads the whole DLQ topic at each \
                          start",
                )
                .hint("choose another topic"),
            );
        }
        let flood_limit = self.at_least_one(&section.flood_limit);
        let Size(parked_bytes) = section.parked_bytes.value;
        if parked_bytes == 0 {
            let reason = out_of_range("the limit must be at least 1 byte")
                .hint("use \"256MiB\" if unsure, or set on_bad_row = \"dead_letter\" to disable parking");
            self.error(&section.parked_bytes, reason);
        }
        let keep_ended = self.days(&section.keep_ended_days);
        let on_bad_row = match section.on_bad_row.value {
            raw::OnBadRow::Park => OnBadRow::Park,
            raw::OnBadRow::DeadLetter => OnBadRow::DeadLetter,
            raw::OnBadRow::Stop => OnBadRow::Stop,
        };
        let on_closed_route = on_closed_route(file);
        let defers = self.defers(file);
        let keep = match section.keep.value {
            raw::Keep::Row => Keep::Row,
            raw::Keep::Reference => Keep::Reference,
        };
        // Raising the setting must never leave the queues less room.
        let is_lowered = parked_bytes < Policy::default().parked_bytes;
        let queue_bytes = (!is_lowered).then_some(parked_bytes.max(topic_queue::DEFAULT_BYTES));
        let mut values = file.destinations.iter().flat_map(|options| &options.values);
        let addresses_by_key = values.any(|(_, property)| walpost_sink::uses_key(&property.name, &property.value));
        let policy = Policy { on_bad_row, on_closed_route, flood_limit: flood_limit?, parked_bytes, queue_bytes, keep };
        (parked_bytes > 0).then_some(DeadLetter {
            store: store?,
            topic: topic?,
            policy,
            defers,
            addresses_by_key,
            keep_ended: keep_ended?,
        })
    }

    /// Returns whether rows are deferred, and rejects an explicit `"defer"` if they could not be.
    fn defers(&mut self, file: &raw::File) -> bool {
        let setting = &file.dead_letter.on_closed_route;
        if file.source.mode.value == raw::poll::Mode::Poll {
            return false;
        }
        match (setting.value, conflict_with_deferral(file)) {
            (None, None) => is_deferral_harmless(file),
            (Some(raw::OnClosedRoute::Defer), None) => true,
            (Some(raw::OnClosedRoute::Defer), Some(obstacle)) => {
                self.error(setting, conflict(format!("\"defer\" {obstacle}")).hint("remove one of the two settings"));
                false
            }
            (None, Some(_)) | (Some(raw::OnClosedRoute::Hold | raw::OnClosedRoute::DeadLetter), _) => false,
        }
    }

    pub(super) fn retry_limits(&mut self, file: &raw::File) -> RetryLimits {
        let section = &file.retry;
        let policy = &file.dead_letter.on_closed_route;
        if has_route_limit(section) && policy.value == Some(raw::OnClosedRoute::Hold) {
            let reason =
                conflict("\"hold\" retries forever, but [retry] has a limit for closed topics").hint("remove one");
            self.error(policy, reason);
        }
        let limits = RetryLimits {
            row: self.retry_limit(&section.row_max_attempts, &section.row_timeout_ms),
            route: self.retry_limit(&section.route_max_attempts, &section.route_timeout_ms),
        };
        if file.source.mode.value == raw::poll::Mode::Poll && limits != RetryLimits::default() {
            let reason =
                conflict("the limits for rows and closed topics need WAL mode").hint("set poll.max_attempts instead");
            self.findings.error("retry", section.place, reason);
        }
        limits
    }

    fn retry_limit(&mut self, attempts: &Field<Option<u64>>, time: &Field<Option<Millis>>) -> RetryLimit {
        if attempts.value == Some(0) {
            self.error(attempts, out_of_range("the value must be at least 1"));
        }
        RetryLimit { attempts: attempts.value, time: self.optional_millis(time, 1) }
    }

    /// Resolves the DLQ store.
    fn dlq_store(&mut self, file: &raw::File, sink: Option<&Sink>) -> Option<DlqStoreKind> {
        let dead_letter = &file.dead_letter;
        let is_set = dead_letter.store.value.is_some();
        match (store_choice(file), sink) {
            (DlqStoreChoice::Postgres, _) => Some(DlqStoreKind::Postgres),
            (DlqStoreChoice::Kafka, Some(Sink::Kafka(kafka))) => Some(kafka).cloned().map(DlqStoreKind::Kafka),
            (DlqStoreChoice::Kafka, _) if is_set => {
                // A missing type and an invalid Kafka sink have already been reported.
                let word = file.sink.r#type.value.filter(|sink| *sink != SinkType::Kafka)?.word();
                let reason =
                    conflict(format!("the \"kafka\" store requires the \"kafka\" sink, but the sink is {word:?}"))
                        .hint("set type = \"kafka\" under [sink], or store = \"postgres\"");
                self.error(&dead_letter.store, reason);
                None
            }
            // The error was already reported for the checkpoint store or its sink.
            (DlqStoreChoice::Kafka, _) => None,
        }
    }

    /// Rejects a PostgreSQL DLQ combined with Kafka transactions. The two cannot commit atomically, so a row from an
    /// aborted transaction could end up both dead-lettered and published.
    pub(super) fn reject_postgres_dlq_with_transactions(&mut self, file: &raw::File) {
        let raw::File { checkpoint, dead_letter, .. } = file;
        if checkpoint.store.value != StoreKind::Kafka {
            return;
        }
        if uses_dlq(file) && dead_letter.store.value == Some(DlqStoreChoice::Postgres) {
            let reason = conflict(
                "checkpoint.store = \"kafka\" cannot be combined with a PostgreSQL DLQ, because the DLQ and \
                          the Kafka transaction cannot commit atomically",
            )
            .hint(
                "remove this key to store dead letters in dead_letter.topic, or set on_bad_row = \"stop\" \
                           and on_closed_route = \"hold\", or choose another checkpoint.store",
            );
            self.error(&dead_letter.store, reason);
        }
    }

    fn days(&mut self, field: &Field<u64>) -> Option<Duration> {
        let days = u32::try_from(field.value).ok().filter(|_| (1..=MAX_DAYS).contains(&field.value));
        if days.is_none() {
            self.error(
                field,
                out_of_range(format!("{} is out of range", field.value)).hint(format!("use 1 to {MAX_DAYS} days")),
            );
        }
        days.map(|days| DAY * days)
    }
}

/// Returns whether dead letters are written to Kafka.
pub(super) fn has_kafka_dlq(file: &raw::File) -> bool {
    uses_dlq(file) && store_choice(file) == DlqStoreChoice::Kafka
}

/// The store defaults to Kafka if the checkpoint is stored there, and to PostgreSQL otherwise.
fn store_choice(file: &raw::File) -> DlqStoreChoice {
    file.dead_letter.store.value.unwrap_or(match file.checkpoint.store.value {
        StoreKind::Kafka => DlqStoreChoice::Kafka,
        StoreKind::Postgres | StoreKind::File | StoreKind::Slot => DlqStoreChoice::Postgres,
    })
}

fn uses_dlq(file: &raw::File) -> bool {
    file.dead_letter.on_bad_row.value != raw::OnBadRow::Stop || on_closed_route(file) == OnClosedRoute::DeadLetter
}

fn on_closed_route(file: &raw::File) -> OnClosedRoute {
    if file.dead_letter.on_closed_route.value == Some(raw::OnClosedRoute::DeadLetter) || has_route_limit(&file.retry) {
        OnClosedRoute::DeadLetter
    } else {
        OnClosedRoute::Hold
    }
}

/// Returns why another setting excludes `"defer"`, if one does.
fn conflict_with_deferral(file: &raw::File) -> Option<&'static str> {
    let section = &file.dead_letter;
    if store_choice(file) == DlqStoreChoice::Kafka {
        Some("needs the DLQ table, but the store of the dead letters or of the checkpoint is \"kafka\"")
    } else if section.keep.value == raw::Keep::Reference {
        Some("stores whole rows, but dead_letter.keep is \"reference\"")
    } else if section.on_bad_row.value == raw::OnBadRow::Stop {
        Some("can turn a bad row into a dead letter, but dead_letter.on_bad_row is \"stop\"")
    } else if has_route_limit(&file.retry) {
        Some("retries forever, but [retry] has a limit for closed topics")
    } else {
        None
    }
}

/// Deferral copies whole rows into the DLQ table, with the values that redaction would remove. It also keeps only the
/// order of each key, so rows without a key would keep none.
fn is_deferral_harmless(file: &raw::File) -> bool {
    let has_redaction = file.steps.iter().any(|steps| !steps.redact.is_empty());
    !has_redaction && file.outboxes.iter().all(|outbox| outbox.has_key.value)
}

fn has_route_limit(retry: &raw::Retry) -> bool {
    retry.route_max_attempts.is_set() || retry.route_timeout_ms.is_set()
}
