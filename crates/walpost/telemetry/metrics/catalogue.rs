//! The definitions of all metrics, in the order of the metrics reference.

use std::collections::BTreeMap;

use walpost_core::delivery::breaker::Breaker;
use walpost_core::diagnostics::failure::Class;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::session::View;

use super::{Facts, Kind, Metric, Values, number};
use crate::telemetry::recorder::class_label;
use crate::telemetry::status::StreamSnapshot;

/// The values of `wal_status`, and `missing` for a slot that does not exist.
const WAL_STATUSES: [&str; 5] = ["reserved", "extended", "unreserved", "lost", "missing"];

const STATES: [&str; 7] =
    ["starting", "standing_by", "reconnecting", "backfilling", "streaming", "holding", "stopping"];

const RECONNECT_CAUSES: [&str; 13] = [
    "source_lost",
    "source_silent",
    "postgres",
    "no_primary",
    "lingering",
    "checkpoint",
    "checkpoint_moved",
    "dead_letters",
    "transaction",
    "fenced",
    "sink",
    "unprepared",
    "synchronous_standby",
];

const FAILURE_CLASSES: [Class; 5] = [Class::Row, Class::Route, Class::Sink, Class::Withdrawn, Class::Configuration];

/// Defines metrics as `Type "name" [labels] = reader;`. Each doc comment becomes the help text.
macro_rules! metrics {
    ($( $(#[doc = $help:literal])+ $kind:ident $name:literal [$($label:literal),*] = $read:expr; )+) => {
        /// All metrics.
        pub const METRICS: &[Metric] = &[$( Metric {
            name: $name,
            kind: Kind::$kind,
            labels: &[$($label),*],
            help: concat!($($help,)+).trim_ascii(),
            read: $read,
        }, )+];
    };
}

metrics! {
    /// Always 1. The labels identify the relay and its version.
    Gauge "walpost_info" ["relay", "slot", "database", "version"] = |facts, to| {
        let about = facts.about;
        to.of(&[&about.relay, &about.slot, &about.database, env!("CARGO_PKG_VERSION")], 1.0);
    };
    /// 1 if `/livez` would return 200, otherwise 0.
    Gauge "walpost_live" [] = |facts, to| to.put(f64::from(u8::from(facts.health.is_live())));
    /// 1 if `/readyz` would return 200, otherwise 0.
    Gauge "walpost_ready" [] = |facts, to| to.put(f64::from(u8::from(facts.health.is_ready())));
    /// 1 for the relay's current state and 0 for the others.
    Gauge "walpost_state" ["state"] = |facts, to| one_of(to, &STATES, facts.health.state);
    /// Connection attempts that ended and were retried, by cause: `source_lost`, `source_silent`, `postgres` (an error
    /// or no response), `no_primary`, `synchronous_standby` (commits would wait for the relay), `lingering` (the
    /// relay's previous connection still holds the slot), `checkpoint`, `checkpoint_moved`, `dead_letters`,
    /// `transaction`, `fenced`, `sink`, `unprepared` (setup for `source.create`).
    Counter "walpost_reconnects_total" ["cause"] = |facts, to| {
        from_zero(to, &RECONNECT_CAUSES, &facts.snapshot.totals.reconnects);
    };

    /// The relay's lag in seconds. It is the longest of: the age of the oldest received transaction that is not fully
    /// settled (which compares the server's clock with the relay's), the time since the server was first seen with
    /// unreceived WAL, and the time since the stream went down. 0 when nothing is pending and the server has no more
    /// WAL. Omitted while another relay holds the slot.
    Gauge "walpost_behind_seconds" [] = |facts, to| to.put_known(facts.behind_seconds());
    /// Age in seconds of the oldest pending event, or 0 if there is none. While the relay cannot see that event, it is
    /// the upper bound that `walpost_behind_seconds` gives.
    Gauge "walpost_oldest_pending_age_seconds" [] = |facts, to| to.put_known(facts.oldest_pending_seconds());
    /// Events that wait to be published, excluding dead letters. Poll mode counts the rows that are due or being
    /// retried. WAL mode counts the received events, and estimates the rest from the number of events per byte of
    /// recent WAL.
    Gauge "walpost_pending_events" [] = |facts, to| to.put_known(facts.pending_events());
    /// Commit time of the last settled transaction, as a Unix timestamp. An old value is normal for an idle outbox.
    Gauge "walpost_last_settled_commit_time_seconds" [] = |facts, to| {
        let micros = facts.snapshot.last.as_ref().and_then(|view| view.last_settled).map(|time| time.unix_micros());
        to.put_known(micros.and_then(|micros| u64::try_from(micros).ok()).map(|micros| number(micros) / 1e6));
    };
    /// WAL position up to which the stream was received, as a byte offset.
    Gauge "walpost_received_position_bytes" [] = |facts, to| position(facts, to, |view| view.received);
    /// WAL position before which every row is settled, as a byte offset.
    Gauge "walpost_watermark_position_bytes" [] = |facts, to| position(facts, to, |view| view.watermark);
    /// WAL position in the checkpoint store, as a byte offset.
    Gauge "walpost_checkpointed_position_bytes" [] = |facts, to| position(facts, to, |view| view.checkpointed);
    /// WAL position confirmed to the server, which may discard earlier WAL, as a byte offset.
    Gauge "walpost_confirmed_position_bytes" [] = |facts, to| position(facts, to, |view| view.confirmed);

    /// Rows read from the WAL that became records, by outbox and topic. Rows that were unsettled at a disconnect are
    /// read and counted again. After 1000 outbox and topic pairs, new topics count as `other`.
    Counter "walpost_events_total" ["outbox", "topic"] = |facts, to| {
        for flow in facts.snapshot.traffic.iter() {
            to.of(&[&flow.table.to_string(), &flow.topic], number(flow.events));
        }
    };
    /// Bytes in the keys and values of the records, by outbox and topic.
    Counter "walpost_event_bytes_total" ["outbox", "topic"] = |facts, to| {
        for flow in facts.snapshot.traffic.iter() {
            to.of(&[&flow.table.to_string(), &flow.topic], number(flow.bytes));
        }
    };
    /// Transactions received in full, including those without outbox rows.
    Counter "walpost_transactions_total" [] = |facts, to| to.put(number(facts.snapshot.totals.counters.transactions));
    /// Inserts received for tables that are not outboxes. A narrower publication would avoid this traffic.
    Counter "walpost_other_inserts_total" [] = |facts, to| to.put(number(facts.snapshot.totals.counters.other_inserts));
    /// Rows that were received again and skipped because they were already settled.
    Counter "walpost_skipped_rows_total" [] = |facts, to| to.put(number(facts.snapshot.totals.counters.skipped_rows));
    /// Column values that were published as null, as the column's DEFAULT or as a different value, because Debezium's
    /// format cannot represent them. The log event `value_lost` names the column.
    Counter "walpost_lossy_values_total" [] = |facts, to| to.put(number(facts.lossy_values));

    /// Records that the sink acknowledged. Each counts once, even if it was retried.
    Counter "walpost_delivered_records_total" [] = |facts, to| to.put(number(facts.snapshot.totals.delivered));
    /// Records that the sink rejected or failed to deliver, by class: `row`, `route` (the topic is missing, is
    /// forbidden, or rejects records of this age), `sink` (the broker is unreachable), `withdrawn` (an earlier record
    /// failed), `configuration`. These records are retried.
    Counter "walpost_undelivered_records_total" ["class"] = |facts, to| {
        from_zero(to, &FAILURE_CLASSES.map(class_label), &facts.snapshot.totals.undelivered);
    };
    /// Failed deliveries, each of which leads to a retry or a dead letter. It is the sum of the classes above.
    Counter "walpost_retries_total" [] = |facts, to| to.put(number(facts.snapshot.totals.undelivered.values().sum()));
    /// 1 for the circuit breaker's current state and 0 for the others: `closed`, `open` (the broker is failing) or
    /// `half_open` (retried records are probing it).
    Gauge "walpost_circuit_breaker_state" ["state"] = |facts, to| {
        one_of(to, &[Breaker::Closed, Breaker::Open, Breaker::HalfOpen].map(Breaker::name), facts.circuit_breaker());
    };
    /// Times that the circuit breaker left the state `closed`.
    Counter "walpost_circuit_breaker_opened_total" [] = |facts, to| {
        to.put(number(facts.measurements.publishing.breaker_openings));
    };
    /// Seconds for which records waited for the rate limits in `[limits]`.
    Counter "walpost_rate_limited_seconds_total" [] = |facts, to| {
        to.put(facts.measurements.publishing.rate_limited.as_secs_f64());
    };
    /// Times that the sink applied backpressure, because its queue was full or it was waiting for a partition's first
    /// record or for the last batch. A steady increase is normal under load.
    Counter "walpost_sink_full_total" [] = |facts, to| to.put(number(facts.snapshot.totals.full));
    /// Sink resets after a failed delivery, by outcome: `done` or `failed`.
    Counter "walpost_sink_resets_total" ["outcome"] = |facts, to| {
        to.of(&["done"], number(facts.snapshot.totals.resets));
        to.of(&["failed"], number(facts.snapshot.totals.failed_resets));
    };
    /// Pending records: read from the WAL but not yet settled.
    Gauge "walpost_owed_records" [] = |facts, to| {
        of_stream(facts, to, |stream| number(stream.view.owed.records as u64));
    };
    /// Size of the pending records in bytes, as `limits.in_flight_bytes` counts it.
    Gauge "walpost_owed_bytes" [] = |facts, to| of_stream(facts, to, |stream| number(stream.view.owed.bytes as u64));
    /// Pending records that have been passed to the sink.
    Gauge "walpost_in_flight_records" [] = |facts, to| of_stream(facts, to, |stream| number(stream.view.out as u64));
    /// Seconds since the sink's last acknowledgement while records are pending, otherwise 0.
    Gauge "walpost_unacknowledged_seconds" [] = |facts, to| {
        of_stream(facts, to, |stream| match stream.view.owed.records {
            0 => 0.0,
            _ => facts.seconds_since(stream.acknowledged_at),
        });
    };
    /// Seconds since the sink became unreachable, otherwise 0. Brokers are probed after two seconds without a response.
    Gauge "walpost_sink_away_seconds" [] = |facts, to| {
        let outage = facts.snapshot.sink_away.as_ref();
        of_stream(facts, to, |_| outage.map_or(0.0, |(_, since)| facts.seconds_since(*since)));
    };
    /// Seconds for which rows have been held after a failed delivery or because the DLQ is full, by class. Omitted
    /// while no rows are held.
    Gauge "walpost_held_seconds" ["class"] = |facts, to| {
        let stream = facts.snapshot.link.as_ref();
        if let Some((failure, since)) = stream.and_then(|stream| stream.view.trouble.as_ref().zip(stream.held_since)) {
            to.of(&[class_label(failure.class)], facts.seconds_since(since));
        }
    };

    /// Rows moved to the DLQ, by cause: `own` (the row failed) or `parked` (an earlier row with its key is in the DLQ).
    Counter "walpost_dead_letters_total" ["cause"] = |facts, to| {
        to.of(&["own"], number(facts.snapshot.totals.counters.set_aside));
        to.of(&["parked"], number(facts.snapshot.totals.counters.parked));
    };
    /// Marked dead letters that were processed, by outcome: `sent`, `returned` (the replay failed) or `dropped`.
    Counter "walpost_dead_letters_ended_total" ["outcome"] = |facts, to| {
        to.of(&["sent"], number(facts.snapshot.totals.counters.replayed));
        to.of(&["returned"], number(facts.snapshot.totals.counters.returned));
        to.of(&["dropped"], number(facts.snapshot.totals.counters.given_up));
    };
    /// Dead letters that have been neither replayed nor dropped.
    Gauge "walpost_dead_letters_open" [] = |facts, to| {
        to.put_known(facts.snapshot.letters.as_ref().map(|dlq| number(dlq.open)));
    };
    /// Keys whose later events are parked behind a dead letter.
    Gauge "walpost_parked_keys" [] = |facts, to| {
        to.put_known(facts.snapshot.letters.as_ref().map(|dlq| number(dlq.parked_keys)));
    };
    /// Seconds for which DLQ replay and drop requests have been unreadable, otherwise 0. Publishing is not affected.
    Gauge "walpost_marks_unread_seconds" [] = |facts, to| {
        let unread = facts.snapshot.marks_unread.as_ref();
        of_stream(facts, to, |_| unread.map_or(0.0, |(_, since)| facts.seconds_since(*since)));
    };

    /// In poll mode, the number of buckets that this instance has leased. The instances of a table share 16.
    Gauge "walpost_poll_leases" [] = |facts, to| to.put_known(facts.poll.map(|poll| number(poll.leases as u64)));
    /// In poll mode, batches that could not be marked because another instance had taken their bucket. Their rows are
    /// published again.
    Counter "walpost_poll_lost_leases_total" [] = |facts, to| {
        to.put_known(facts.poll.map(|poll| number(poll.fenced_writes)));
    };
    /// In poll mode, the table's rows that have failed and wait for another attempt.
    Gauge "walpost_poll_retrying_rows" [] = |facts, to| {
        to.put_known(facts.poll.and_then(|poll| poll.retrying_rows).map(number));
    };

    /// Times that an outbox was removed from its publication and added back, its publication was altered and restored,
    /// or either was recreated. Rows committed in between may have been skipped, unless the change was one transaction.
    Counter "walpost_publication_breaks_total" [] = |facts, to| {
        to.put(number(facts.snapshot.server.publication_breaks));
    };

    /// Checkpoint writes, by outcome: `written` or `failed`.
    Counter "walpost_checkpoints_total" ["outcome"] = |facts, to| {
        to.of(&["written"], number(facts.snapshot.totals.checkpoints));
        to.of(&["failed"], number(facts.snapshot.totals.failed_checkpoints));
    };
    /// Seconds since this process last wrote a checkpoint. A high value is normal on an idle server.
    Gauge "walpost_checkpoint_age_seconds" [] = |facts, to| {
        to.put_known(facts.snapshot.checkpointed_at.map(|at| facts.seconds_since(at)));
    };
    /// Seconds for which a due checkpoint has remained unwritten, otherwise 0.
    Gauge "walpost_checkpoint_due_seconds" [] = |facts, to| {
        of_stream(facts, to, |stream| stream.checkpoint_due_since.map_or(0.0, |since| facts.seconds_since(since)));
    };

    /// Bytes of WAL that the slot retains on the server's disk (after `restart_lsn`).
    Gauge "walpost_slot_retained_bytes" [] = |facts, to| {
        to.put_known(facts.usage().and_then(|usage| usage.retained()).map(number));
    };
    /// Bytes of WAL after the slot's confirmed position (`confirmed_flush_lsn`).
    Gauge "walpost_slot_unconfirmed_bytes" [] = |facts, to| {
        to.put_known(facts.usage().and_then(|usage| usage.unconfirmed()).map(number));
    };
    /// Bytes of WAL that can be written before the slot may be lost (`safe_wal_size`). Negative once the limit is
    /// exceeded. Omitted if `max_slot_wal_keep_size` is not set.
    Gauge "walpost_slot_safe_bytes" [] = |facts, to| {
        let safe = facts.slot().and_then(|slot| slot.safe_bytes);
        to.put_known(safe.map(|bytes| number(bytes.unsigned_abs()) * if bytes < 0 { -1.0 } else { 1.0 }));
    };
    /// 1 for the slot's current `wal_status` and 0 for the others. The status is `missing` if the slot does not exist.
    Gauge "walpost_slot_wal_status" ["status"] = |facts, to| {
        let Some(usage) = facts.usage() else { return };
        let status = usage.slot.as_ref().map_or(Some("missing"), |slot| slot.wal_status.as_deref());
        if let Some(status) = status {
            one_of(to, &WAL_STATUSES, status);
        }
    };
    /// PID of the walsender that reads the slot for this or another relay, or 0 if there is none.
    Gauge "walpost_slot_active_pid" [] = |facts, to| {
        to.put_known(facts.slot().map(|slot| f64::from(slot.active_pid.unwrap_or_default())));
    };
    /// Transactions by which the slot holds back VACUUM of the system catalogs.
    Gauge "walpost_slot_catalog_age_transactions" [] = |facts, to| {
        let age = facts.slot().and_then(|slot| slot.catalog_age).and_then(|age| u64::try_from(age).ok());
        to.put_known(age.map(number));
    };
    /// Age in seconds of the oldest open transaction that has written or is prepared, or 0 if there is none.
    /// `restart_lsn` cannot advance past it. Transactions of other roles are visible only with `pg_monitor`.
    Gauge "walpost_server_oldest_writer_seconds" [] = |facts, to| {
        to.put_known(facts.usage().map(|usage| usage.oldest_writer_s.unwrap_or_default()));
    };
    /// Age in seconds of the slot and server metrics, which are omitted once they are 30 s old.
    Gauge "walpost_slot_figures_age_seconds" [] = |facts, to| {
        to.put_known(facts.snapshot.server.usage.as_ref().map(|(_, at)| facts.seconds_since(*at)));
    };
    /// Failed queries for the slot and server metrics.
    Counter "walpost_slot_query_failures_total" [] = |facts, to| to.put(number(facts.snapshot.server.failures));

    /// 1 while the retained WAL or the pending rows are at or above the warning level of `[guard]`, otherwise 0.
    Gauge "walpost_guard_exceeded" [] = |facts, to| {
        to.put(f64::from(u8::from(facts.measurements.guard.as_ref().is_some_and(|guard| guard.is_exceeded))));
    };
    /// Estimated seconds until the maximum of `[guard]` is reached. Omitted while the backlog is not growing.
    Gauge "walpost_guard_seconds_left" [] = |facts, to| {
        to.put_known(facts.measurements.guard.as_ref().and_then(|guard| Some(guard.time_left?.as_secs_f64())));
    };
    /// Rows that the running backfill has published. Omitted while none is running.
    Gauge "walpost_backfill_rows" [] = |facts, to| {
        to.put_known(facts.measurements.backfill.map(|backfill| number(backfill.rows)));
    };
    /// The planner's estimate of all rows of the running backfill. Omitted while none is running.
    Gauge "walpost_backfill_estimated_rows" [] = |facts, to| {
        to.put_known(facts.measurements.backfill.and_then(|backfill| backfill.estimate).map(number));
    };
    /// Expired rows that the last round of `[retention]` kept, by reason: `unproven`, `dead_letter` or `other_relay`.
    /// Omitted in poll mode, and before the first round.
    Gauge "walpost_retention_kept_rows" ["reason"] = |facts, to| {
        let Some(kept) = facts.measurements.kept_rows else { return };
        to.of(&["unproven"], number(kept.unproven));
        to.of(&["dead_letter"], number(kept.dead_letters));
        to.of(&["other_relay"], number(kept.for_other_relays));
    };
    /// Spans by outcome: `exported`, or `dropped` because the queue was full or the receiver failed. Omitted unless
    /// spans are exported.
    Counter "walpost_spans_total" ["outcome"] = |facts, to| {
        let Some(spans) = facts.measurements.spans else { return };
        to.of(&["exported"], number(spans.exported));
        to.of(&["dropped"], number(spans.dropped));
    };

    /// Resident memory of the process in bytes.
    Gauge "process_resident_memory_bytes" [] = |facts, to| {
        to.put_known(facts.process.map(|process| number(process.resident)));
    };
    /// User and system CPU time of the process in seconds.
    Counter "process_cpu_seconds_total" [] = |facts, to| {
        to.put_known(facts.process.map(|process| process.cpu_seconds));
    };
}

/// Writes a series for each known label, also at 0: Prometheus' `increase()` misses the first value of a new series.
fn from_zero(to: &mut Values<'_>, known: &[&'static str], counts: &BTreeMap<&'static str, u64>) {
    let mut all: BTreeMap<&str, u64> = known.iter().map(|label| (*label, 0)).collect();
    all.extend(counts);
    for (label, count) in all {
        to.of(&[label], number(count));
    }
}

fn one_of(to: &mut Values<'_>, all: &[&str], current: &str) {
    for label in all {
        to.of(&[label], f64::from(u8::from(*label == current)));
    }
}

/// Writes a position of the current session, or of the last one.
fn position(facts: &Facts<'_>, to: &mut Values<'_>, which: fn(&View) -> Lsn) {
    to.put_known(facts.snapshot.last.as_ref().map(|view| number(which(view).get())));
}

/// Writes a value of the current session, or nothing if there is no stream.
fn of_stream(facts: &Facts<'_>, to: &mut Values<'_>, value: impl Fn(&StreamSnapshot) -> f64) {
    to.put_known(facts.snapshot.link.as_ref().map(value));
}
