//! The definitions of all metrics, in the order of the metrics reference.

use std::collections::BTreeMap;

use walpost_core::delivery::breaker::Breaker;
use walpost_core::diagnostics::failure::Class;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Moment;
use walpost_core::wal::session::{Counters, View};

use super::{Facts, Kind, Metric, Values, number};
use crate::telemetry::findings::severity_name;
use crate::telemetry::recorder::class_label;
use crate::telemetry::status::{StreamSnapshot, Totals};
use crate::telemetry::takeover::Server;

/// The values of `wal_status`, and `missing` for a slot that does not exist.
const WAL_STATUSES: [&str; 5] = ["reserved", "extended", "unreserved", "lost", "missing"];

const STATES: [&str; 9] =
    ["starting", "standing_by", "reconnecting", "backfilling", "filling", "streaming", "holding", "paused", "stopping"];

const RECONNECT_CAUSES: [&str; 14] = [
    "fill",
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
        pub(crate) const METRICS: &[Metric] = &[$( Metric {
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
    Gauge "walpost_live" [] = |facts, to| to.flag(facts.health.is_live());
    /// 1 if `/readyz` would return 200, otherwise 0.
    Gauge "walpost_ready" [] = |facts, to| to.flag(facts.health.is_ready());
    /// 1 for the relay's current state and 0 for the others.
    Gauge "walpost_state" ["state"] = |facts, to| one_of(to, &STATES, facts.health.state);
    /// Seconds for which an operator has paused a topic, or the whole relay if `topic` is empty. Omitted without a
    /// pause.
    Gauge "walpost_paused_seconds" ["topic"] = |facts, to| {
        for (topic, pause) in facts.snapshot.pauses.all() {
            let age = facts.wall.since(pause.start()).unwrap_or_default();
            to.of(&[topic.unwrap_or_default()], age.as_secs_f64());
        }
    };
    /// 1 if the last takeover check failed for this server, otherwise 0: `postgres`, `broker` or `registry`. A standby
    /// repeats the check. An active instance stops after its first success.
    Gauge "walpost_takeover_check_failed" ["server"] = |facts, to| {
        let Some(obstacles) = &facts.snapshot.takeover.obstacles else { return };
        for server in Server::ALL {
            let has_failed = obstacles.iter().any(|obstacle| obstacle.server == server);
            to.of(&[server.label()], f64::from(has_failed));
        }
    };
    /// Connection attempts that ended and were retried, by cause: `source_lost`, `source_silent`, `postgres` (an error
    /// or no response), `no_primary`, `synchronous_standby` (commits would wait for the relay), `lingering` (the
    /// relay's previous connection still holds the slot), `checkpoint`, `checkpoint_moved`, `dead_letters`,
    /// `transaction`, `fenced`, `sink`, `unprepared` (setup for `source.create`), `fill` (an automatic fill).
    Counter "walpost_reconnects_total" ["cause"] = |facts, to| {
        from_zero(to, &RECONNECT_CAUSES, &facts.totals().reconnects);
    };

    /// The relay's lag in seconds. It is the longest of: the age of the oldest received transaction that is not fully
    /// settled (which compares the server's clock with the relay's), the time since the server was first seen with
    /// unreceived WAL, and the time since the stream went down. 0 when nothing is pending and the server has no more
    /// WAL. A standby omits it, even while it reconnects.
    Gauge "walpost_behind_seconds" [] = |facts, to| to.put_known(facts.behind_seconds());
    /// Age in seconds of the oldest pending event, or 0 if there is none. While the relay cannot see that event, it is
    /// the upper bound that `walpost_behind_seconds` gives.
    Gauge "walpost_oldest_pending_age_seconds" [] = |facts, to| to.put_known(facts.oldest_pending_seconds());
    /// Events that wait to be published, excluding dead letters. Poll mode counts the rows that are due or being
    /// retried. WAL mode counts the received events, and estimates the rest from the number of events per byte of
    /// recent WAL. It is absent in the middle of a large transaction, whose rest the relay cannot estimate.
    Gauge "walpost_pending_events" [] = |facts, to| {
        to.put_known(facts.pending_events().filter(|_| !facts.is_in_large_transaction()));
    };
    /// Commit time of the last settled transaction, as a Unix timestamp. An old value is normal for an idle outbox.
    Gauge "walpost_last_settled_commit_time_seconds" [] = |facts, to| {
        if let Some(view) = &facts.snapshot.last
            && let Some(time) = view.last_settled
            && let Ok(micros) = u64::try_from(time.unix_micros())
        {
            to.put(number(micros) / 1e6);
        }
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
    Counter "walpost_transactions_total" [] = |facts, to| to.count(facts.counters().transactions);
    /// Inserts received for tables that are not outboxes. A narrower publication would avoid this traffic.
    Counter "walpost_other_inserts_total" [] = |facts, to| to.count(facts.counters().other_inserts);
    /// Rows that were received again and skipped because they were already settled.
    Counter "walpost_skipped_rows_total" [] = |facts, to| to.count(facts.counters().skipped_rows);
    /// Rows that an outbox's filters excluded from the stream.
    Counter "walpost_filtered_rows_total" [] = |facts, to| to.count(facts.counters().dropped);
    /// Column values that were published as null, as the column's DEFAULT or as a different value, because Debezium's
    /// format cannot represent them. The log event `value_lost` names the column.
    Counter "walpost_lossy_values_total" [] = |facts, to| to.count(facts.snapshot.lossy_values);

    /// Records that the sink acknowledged. Each counts once, even if it was retried.
    Counter "walpost_delivered_records_total" [] = |facts, to| to.count(facts.totals().delivered);
    /// Records that the sink rejected or failed to deliver, by class: `row`, `route` (the topic is missing, is
    /// forbidden, or rejects records of this age), `sink` (the sink is unreachable), `withdrawn` (an earlier record
    /// failed), `configuration`. These records are retried.
    Counter "walpost_undelivered_records_total" ["class"] = |facts, to| {
        from_zero(to, &FAILURE_CLASSES.map(class_label), &facts.totals().undelivered);
    };
    /// Failed deliveries, each of which leads to a retry or a dead letter. It is the sum of the classes above.
    Counter "walpost_retries_total" [] = |facts, to| to.count(facts.totals().undelivered.values().sum());
    /// Records that are sent again although the sink may have them: after a failure, a reconnect or a lost lease.
    /// No process knows how many it repeats after a crash; `walpost_reconcile_events` counts those too.
    Counter "walpost_resent_records_total" [] = |facts, to| to.count(facts.snapshot.publishing.resent);
    /// 1 for the circuit breaker's current state and 0 for the others: `closed`, `open` (the sink is failing) or
    /// `half_open` (retried records are probing it).
    Gauge "walpost_circuit_breaker_state" ["state"] = |facts, to| {
        let states = [Breaker::Closed, Breaker::Open, Breaker::HalfOpen];
        one_of(to, &states.map(Breaker::name), facts.circuit_breaker());
    };
    /// Times that the circuit breaker left the state `closed`.
    Counter "walpost_circuit_breaker_opened_total" [] = |facts, to| {
        to.count(facts.snapshot.publishing.breaker_openings);
    };
    /// Seconds for which records waited for the rate limits in `[limits]`.
    Counter "walpost_rate_limited_seconds_total" [] = |facts, to| {
        to.put(facts.snapshot.publishing.rate_limited.as_secs_f64());
    };
    /// Times that the sink applied backpressure, because its queue was full or it was waiting for a partition's first
    /// record or for the last batch. A steady increase is normal under load.
    Counter "walpost_sink_full_total" [] = |facts, to| to.count(facts.totals().full);
    /// Sink resets after a failed delivery, by outcome: `done` or `failed`.
    Counter "walpost_sink_resets_total" ["outcome"] = |facts, to| {
        to.count_of(&["done"], facts.totals().resets);
        to.count_of(&["failed"], facts.totals().failed_resets);
    };
    /// Pending records: read from the WAL but not yet settled.
    Gauge "walpost_owed_records" [] = |facts, to| {
        of_stream(facts, to, |stream| number(stream.view.pending.records as u64));
    };
    /// Size of the pending records in bytes, as `limits.in_flight_bytes` counts it.
    Gauge "walpost_owed_bytes" [] = |facts, to| of_stream(facts, to, |stream| number(stream.view.pending.bytes as u64));
    /// Pending records that have been passed to the sink.
    Gauge "walpost_in_flight_records" [] = |facts, to| of_stream(facts, to, |stream| number(stream.view.in_flight as u64));
    /// Seconds since the sink's last acknowledgement while records are pending, otherwise 0.
    Gauge "walpost_unacknowledged_seconds" [] = |facts, to| {
        of_stream(facts, to, |stream| match stream.view.pending.records {
            0 => 0.0,
            _ => facts.seconds_since(stream.acknowledged_at),
        });
    };
    /// Seconds since the sink became unreachable, otherwise 0. Kafka is probed after two seconds without a response.
    Gauge "walpost_sink_away_seconds" [] = |facts, to| {
        let since = facts.snapshot.sink_outage.as_ref().map(|(_, since)| *since);
        of_stream(facts, to, |_| facts.age_or_zero(since));
    };
    /// Seconds for which rows have been held after a failed delivery or because the DLQ is full, by class. Omitted
    /// while no rows are held.
    Gauge "walpost_held_seconds" ["class"] = |facts, to| {
        if let Some(stream) = &facts.snapshot.link
            && let Some(failure) = &stream.view.stall_reason
            && let Some(since) = stream.held_since
        {
            to.of(&[class_label(failure.class)], facts.seconds_since(since));
        }
    };

    /// Rows moved to the DLQ, by cause: `own` (the row failed, or its topic is closed or paused) or `parked` (it waits
    /// for earlier rows, or for its topic's rate limit).
    Counter "walpost_dead_letters_total" ["cause"] = |facts, to| {
        to.count_of(&["own"], facts.counters().failed);
        to.count_of(&["parked"], facts.counters().parked);
    };
    /// Marked dead letters that were processed, by outcome: `sent`, `returned` (the replay failed) or `dropped`.
    Counter "walpost_dead_letters_ended_total" ["outcome"] = |facts, to| {
        to.count_of(&["sent"], facts.counters().replayed);
        to.count_of(&["returned"], facts.counters().returned);
        to.count_of(&["dropped"], facts.counters().given_up);
    };
    /// Dead letters that have been neither replayed nor dropped, except those that wait for a topic's rate limit.
    Gauge "walpost_dead_letters_open" [] = |facts, to| {
        let Some(dlq) = &facts.snapshot.dlq else { return };
        to.count(dlq.open.saturating_sub(facts.snapshot.rate_limited_rows));
    };
    /// Those of them that have failed, and so wait for an operator. The others are deferred, or follow one of these.
    Gauge "walpost_dead_letters_failed" [] = |facts, to| {
        if facts.snapshot.dlq.is_some() {
            to.count(facts.events().dlq.failed);
        }
    };
    /// The age of the oldest open dead letter, or 0 if there is none. In poll mode, it is the age of the failed row.
    Gauge "walpost_oldest_dead_letter_age_seconds" [] = |facts, to| {
        let Some(dlq) = &facts.snapshot.dlq else { return };
        let age = facts.snapshot.oldest_dead_letter.and_then(|time| facts.wall.since(time));
        to.put_known(if dlq.open <= facts.snapshot.rate_limited_rows { Some(0.0) } else { age.map(|age| age.as_secs_f64()) });
    };
    /// Keys whose later events are parked behind a dead letter.
    Gauge "walpost_parked_keys" [] = |facts, to| {
        let Some(dlq) = &facts.snapshot.dlq else { return };
        to.count(dlq.parked_keys);
    };
    /// Seconds for which DLQ replay and drop requests have been unreadable, otherwise 0. Publishing is not affected.
    Gauge "walpost_marks_unread_seconds" [] = |facts, to| {
        let since = facts.snapshot.marks_unread.as_ref().map(|(_, since)| *since);
        of_stream(facts, to, |_| facts.age_or_zero(since));
    };

    /// In poll mode, the number of buckets that this instance has leased. The instances of a table share 16.
    Gauge "walpost_poll_leases" [] = |facts, to| to.put_known(facts.snapshot.poll.map(|poll| number(poll.leases as u64)));
    /// In poll mode, batches that could not be marked because another instance had taken their bucket. Their rows are
    /// published again.
    Counter "walpost_poll_lost_leases_total" [] = |facts, to| {
        to.put_known(facts.snapshot.poll.map(|poll| number(poll.fenced_writes)));
    };
    /// In poll mode, 1 for the session, prepared transaction or slot whose old snapshot slows each read, if there is
    /// one.
    Gauge "walpost_poll_old_snapshot" ["holder"] = |facts, to| {
        if let Some(holder) = &facts.snapshot.old_snapshot {
            to.of(&[holder], 1.0);
        }
    };
    /// In poll mode, the table's rows that wait for another attempt after an error.
    Gauge "walpost_poll_retrying_rows" [] = |facts, to| {
        to.put_known(facts.snapshot.poll.and_then(|poll| poll.retrying_rows).map(number));
    };

    /// Times that an outbox was removed from its publication and added back, or either was recreated. Rows committed
    /// in between may have been skipped, unless the change was one transaction.
    Counter "walpost_publication_breaks_total" [] = |facts, to| {
        to.count(facts.snapshot.server.publication_breaks);
    };

    /// Checkpoint writes, by outcome: `written` or `failed`.
    Counter "walpost_checkpoints_total" ["outcome"] = |facts, to| {
        to.count_of(&["written"], facts.totals().checkpoints);
        to.count_of(&["failed"], facts.totals().failed_checkpoints);
    };
    /// Seconds since this process last wrote a checkpoint. A high value is normal on an idle server.
    Gauge "walpost_checkpoint_age_seconds" [] = |facts, to| {
        to.put_known(facts.snapshot.checkpointed_at.map(|at| facts.seconds_since(at)));
    };
    /// Seconds for which a due checkpoint has remained unwritten, otherwise 0.
    Gauge "walpost_checkpoint_due_seconds" [] = |facts, to| {
        of_stream(facts, to, |stream| facts.age_or_zero(stream.checkpoint_due_since));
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
        let Some(bytes) = facts.slot().and_then(|slot| slot.safe_bytes) else { return };
        let magnitude = number(bytes.unsigned_abs());
        to.put(if bytes < 0 { -magnitude } else { magnitude });
    };
    /// 1 for the slot's current `wal_status` and 0 for the others. The status is `missing` if the slot does not exist.
    Gauge "walpost_slot_wal_status" ["status"] = |facts, to| {
        let Some(usage) = facts.usage() else { return };
        let Some(slot) = &usage.slot else { return one_of(to, &WAL_STATUSES, "missing") };
        if let Some(status) = &slot.wal_status {
            one_of(to, &WAL_STATUSES, status);
        }
    };
    /// PID of the walsender that reads the slot for this or another relay, or 0 if there is none.
    Gauge "walpost_slot_active_pid" [] = |facts, to| {
        let Some(slot) = facts.slot() else { return };
        to.put(slot.active_pid.unwrap_or_default().into());
    };
    /// Transactions by which the slot holds back VACUUM of the system catalogs.
    Gauge "walpost_slot_catalog_age_transactions" [] = |facts, to| {
        if let Some(slot) = facts.slot()
            && let Some(age) = slot.catalog_age
            && let Ok(age) = u64::try_from(age)
        {
            to.count(age);
        }
    };
    /// Age in seconds of the oldest open transaction that has written or is prepared, or 0 if there is none.
    /// `restart_lsn` cannot advance past it. Transactions of other roles are visible only with `pg_monitor`.
    Gauge "walpost_server_oldest_writer_seconds" [] = |facts, to| {
        to.put_known(facts.usage().map(|usage| usage.oldest_writer_s.unwrap_or_default()));
    };
    /// Age in seconds of the slot and server metrics, which are omitted once they are 30 s old.
    Gauge "walpost_slot_figures_age_seconds" [] = |facts, to| {
        let Some((_, measured_at)) = &facts.snapshot.server.usage else { return };
        to.put(facts.seconds_since(*measured_at));
    };
    /// Failed queries for the slot and server metrics.
    Counter "walpost_slot_query_failures_total" [] = |facts, to| to.count(facts.snapshot.server.failures);

    /// 1 while the retained WAL or the pending rows are at or above the warning level of `[guard]`, otherwise 0.
    Gauge "walpost_guard_exceeded" [] = |facts, to| {
        let guard = facts.snapshot.guard.as_ref();
        to.flag(guard.is_some_and(|guard| guard.is_exceeded));
    };
    /// Estimated seconds until the maximum of `[guard]` is reached. Omitted while the backlog is not growing.
    Gauge "walpost_guard_seconds_left" [] = |facts, to| {
        let Some(guard) = &facts.snapshot.guard else { return };
        to.put_known(guard.time_left.map(|left| left.as_secs_f64()));
    };
    /// When this process last began an automatic fill, as a Unix time. Omitted until then.
    Gauge "walpost_fill_time_seconds" [] = |facts, to| {
        let Some(time) = facts.snapshot.filled_at else { return };
        to.count(time.unix_millis().unsigned_abs() / 1000);
    };
    /// With `source.failover`, how long each reachable database replica has had no synchronized copy of the slot.
    Gauge "walpost_standby_without_slot_seconds" ["host"] = |facts, to| {
        for (host, time) in &facts.snapshot.standbys {
            to.of(&[host], time.as_secs_f64());
        }
    };
    /// Rows that the running backfill has published. Omitted while none is running.
    Gauge "walpost_backfill_rows" [] = |facts, to| {
        let Some(backfill) = facts.snapshot.backfill else { return };
        to.count(backfill.rows);
    };
    /// The planner's estimate of all rows of the running backfill. Omitted while none is running.
    Gauge "walpost_backfill_estimated_rows" [] = |facts, to| {
        let Some(backfill) = facts.snapshot.backfill else { return };
        to.put_known(backfill.estimate.map(number));
    };
    /// Expired rows that the last round of `[retention]` kept, by reason: `unproven`, `dead_letter` or `other_relay`.
    /// Omitted in poll mode, and before the first round.
    Gauge "walpost_retention_kept_rows" ["reason"] = |facts, to| {
        let Some(kept) = facts.snapshot.kept_rows else { return };
        to.count_of(&["unproven"], kept.unproven);
        to.count_of(&["dead_letter"], kept.dead_letters);
        to.count_of(&["other_relay"], kept.for_other_relays);
    };
    /// 1 for the result of the last round of `[reconcile]` and 0 for the others: `matching`, `different` or `failed`.
    /// Like the next three metrics, it is omitted before the first round.
    Gauge "walpost_reconcile_result" ["result"] = |facts, to| {
        let Some(last) = &facts.snapshot.reconciliation else { return };
        let result = match last.problem {
            None => "matching",
            Some(_) if last.counts.is_empty() => "failed",
            Some(_) => "different",
        };
        one_of(to, &["matching", "different", "failed"], result);
    };
    /// The events of that round by their result, such as `matching`, `missing` or `duplicated`.
    Gauge "walpost_reconcile_events" ["result"] = |facts, to| {
        for (result, count) in facts.snapshot.reconciliation.iter().flat_map(|last| &last.counts) {
            to.count_of(&[result], *count);
        }
    };
    /// The Unix time at which that round ended.
    Gauge "walpost_reconcile_time_seconds" [] = |facts, to| {
        let Some(last) = &facts.snapshot.reconciliation else { return };
        to.count(last.ended_at.unix_millis().unsigned_abs() / 1000);
    };
    /// The configured time between two rounds.
    Gauge "walpost_reconcile_interval_seconds" [] = |facts, to| {
        to.put_known(facts.snapshot.reconciliation.as_ref().map(|last| last.interval.as_secs_f64()));
    };
    /// Lasting conditions. The severity is `error` if events are lost or stopped, `warning`, or `note` for a weak
    /// setting.
    Gauge "walpost_findings" ["code", "severity"] = |facts, to| {
        let mut counts = BTreeMap::new();
        for finding in facts.conditions().iter() {
            *counts.entry([finding.code.name(), severity_name(finding.severity())]).or_default() += 1;
        }
        for (labels, count) in counts {
            to.of(&labels, number(count));
        }
    };
    /// Values that each redaction rule has matched. A rule that stays at 0 may be misspelled.
    Counter "walpost_redaction_matches_total" ["outbox", "rule"] = |facts, to| {
        for (outbox, matches) in &facts.snapshot.redactions {
            // Two rules can have the same path.
            let mut counts = BTreeMap::new();
            for (rule, count) in matches.counts() {
                counts.entry(rule).or_insert(count);
            }
            for (rule, count) in counts {
                to.count_of(&[outbox, rule], count);
            }
        }
    };
    /// Spans by outcome: `exported`, or `dropped` because the queue was full or the receiver failed. Omitted unless
    /// spans are exported.
    Counter "walpost_spans_total" ["outcome"] = |facts, to| {
        let Some(spans) = facts.snapshot.spans else { return };
        to.count_of(&["exported"], spans.exported);
        to.count_of(&["dropped"], spans.dropped);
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

impl Facts<'_> {
    fn totals(&self) -> &Totals {
        &self.snapshot.totals
    }

    fn counters(&self) -> &Counters {
        &self.snapshot.totals.counters
    }

    fn age_or_zero(&self, since: Option<Moment>) -> f64 {
        since.map_or(0.0, |since| self.seconds_since(since))
    }
}

impl Values<'_> {
    fn count(&mut self, count: u64) {
        self.put(number(count));
    }

    fn count_of(&mut self, labels: &[&str], count: u64) {
        self.of(labels, number(count));
    }

    /// Writes 1 or 0.
    fn flag(&mut self, is_set: bool) {
        self.put(is_set.into());
    }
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
        to.of(&[label], f64::from(*label == current));
    }
}

/// Writes a position of the current session, or of the last one.
fn position(facts: &Facts<'_>, to: &mut Values<'_>, which: fn(&View) -> Lsn) {
    if let Some(view) = &facts.snapshot.last {
        to.count(which(view).get());
    }
}

/// Writes a value of the current session, or nothing if there is no stream.
fn of_stream(facts: &Facts<'_>, to: &mut Values<'_>, value: impl Fn(&StreamSnapshot) -> f64) {
    to.put_known(facts.snapshot.link.as_ref().map(value));
}
