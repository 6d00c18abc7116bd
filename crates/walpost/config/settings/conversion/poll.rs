//! Validates the `[poll]` section, and the keys that poll mode cannot honour.

use std::time::Duration;

use walpost_core::port::Window;
use walpost_postgres::poll::{Columns, Options, Statuses, UnsentDeletes};

use super::super::{DeadLetter, Limits, Retry};
use super::{Conversion, pairs};
use crate::config::field::Field;
use crate::config::problems::{conflict, out_of_range};
use crate::config::raw::poll::{AfterPublish, Mode, Ordering};
use crate::config::raw::{self, DlqStoreChoice, StoreKind};
use crate::config::settings::destination::Destination;
use crate::config::table_name::MAX_NAME_BYTES;
use crate::config::value::{Names, Properties};

const MAX_COUNT: u64 = 10_000;

/// The factor by which a batch may grow, unless `batch_rows` is set. A larger factor gains little.
const BATCH_GROWTH: usize = 4;

/// Makes a claim outlast a request. A claim is never renewed, so a slow event would otherwise be withdrawn and sent
/// again without end.
pub(super) fn extend_claims(options: &mut Options, destination: &Destination) {
    let settings = &mut options.settings;
    if !settings.is_ordered {
        let timeout = Duration::from_millis(destination.values.number("timeout_ms"));
        settings.lease = settings.lease.max(2 * timeout);
    }
}

impl Conversion<'_> {
    pub(super) fn poll(&mut self, file: &raw::File, shared: Option<(Limits, Retry, &DeadLetter)>) -> Option<Options> {
        if file.source.mode.value == Mode::Poll {
            self.reject_wal_features(file);
        }
        let (section, mut options) = (&file.poll, Options::default());
        let lease = self.millis(&section.lease_ms, 1000, 3_600_000);
        let idle_interval = self.millis(&section.idle_interval_ms, 1, 60_000);
        let batch_rows = section.batch_rows.value.map(|rows| self.count(&section.batch_rows, rows));
        let max_attempts = section.max_attempts.value.map(|attempts| self.count(&section.max_attempts, attempts));
        options.may_use_integer_id = pairs(&section.columns.value.0).all(|(key, _)| key != "id");
        let (columns, statuses) = (&mut options.columns, &mut options.statuses);
        let names = [
            ("id", &mut columns.id),
            ("status", &mut columns.status),
            ("attempt_count", &mut columns.attempt_count),
            ("next_attempt_at", &mut columns.next_attempt_at),
            ("last_error", &mut columns.last_error),
            ("sent_at", &mut columns.sent_at),
            ("claim_token", &mut columns.claim_token),
        ];
        self.map_names(&section.columns, names);
        let values = [
            ("pending", &mut statuses.pending),
            ("processing", &mut statuses.processing),
            ("sent", &mut statuses.sent),
            ("dead", &mut statuses.dead),
        ];
        self.map_names(&section.statuses, values);
        options.ignored_statuses = self.ignored_statuses(&section.ignored_statuses, &options.statuses);
        options.due_column = self.due_column(file, &options);
        options.deletes = section.after_publish.value == AfterPublish::Delete;
        options.orders_at_commit = section.order_at_commit.value;
        options.unsent_deletes = section.unsent_deletes.value.map(|choice| match choice {
            raw::poll::Guard::Refuse => UnsentDeletes::Refuse,
            raw::poll::Guard::Allow => UnsentDeletes::Allow,
        });
        let (limits, retry, dead_letter) = shared?;
        let settings = &mut options.settings;
        settings.is_ordered = section.ordering.value == Ordering::Key;
        (settings.lease, settings.idle_interval) = (lease?, idle_interval?);
        match batch_rows {
            Some(rows) => settings.batch_rows = rows?.into(),
            None => settings.batch_growth = BATCH_GROWTH,
        }
        settings.max_attempts = match max_attempts {
            Some(attempts) => attempts?.into(),
            None => u32::MAX,
        };
        settings.isolates_keys = file.sink.r#type.value.is_some_and(|sink| sink.kind().is_some());
        settings.flood_limit = dead_letter.policy.flood_limit;
        settings.limits = Window { records: limits.in_flight_records, bytes: limits.in_flight_bytes };
        settings.rate_limit = limits.rate;
        (settings.retry_initial, settings.retry_ceiling) = (retry.initial, retry.max);
        settings.on_bad_row = dead_letter.policy.on_bad_row;
        settings.on_closed_route = dead_letter.policy.on_closed_route;
        Some(options)
    }

    fn ignored_statuses(&mut self, key: &Field<Option<Names>>, statuses: &Statuses) -> Vec<String> {
        let Some(Names(ignored)) = &key.value else { return Vec::new() };
        let Statuses { pending, processing, sent, dead, .. } = statuses;
        if let Some(value) = ignored.iter().find(|value| [pending, processing, sent, dead].contains(value)) {
            self.error(key, conflict(format!("{value:?} is one of poll.statuses")).hint("remove it here"));
        }
        ignored.clone()
    }

    fn due_column(&mut self, file: &raw::File, options: &Options) -> Option<String> {
        let key = &file.poll.due_column;
        let name = self.column(key)?;
        let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token, .. } =
            &options.columns;
        if [id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token].contains(&&name) {
            self.error(key, conflict(format!("{name:?} is one of poll.columns")).hint("name a new column"));
        }
        if name.len() > MAX_NAME_BYTES {
            self.error(key, format!("the name has more than {MAX_NAME_BYTES} bytes; shorten it"));
        }
        Some(name)
    }

    fn count<T>(&mut self, field: &Field<T>, value: u64) -> Option<u16> {
        let count = u16::try_from(value).ok().filter(|_| (1..=MAX_COUNT).contains(&value));
        if count.is_none() {
            self.error(field, out_of_range(format!("{value} is out of range")).hint(format!("use 1 to {MAX_COUNT}")));
        }
        count
    }

    /// Replaces the names that a section sets, and checks that they all differ.
    fn map_names<const N: usize>(&mut self, section: &Field<Properties<true>>, mut names: [(&str, &mut String); N]) {
        let given = self.options(section, names.each_ref().map(|(key, _)| (*key, false)));
        for ((key, name), given) in names.iter_mut().zip(given) {
            let Some(given) = given else { continue };
            if !(1..=MAX_NAME_BYTES).contains(&given.len()) || given.contains('\0') {
                self.error(section, format!("{key} must have 1 to {MAX_NAME_BYTES} bytes, and no zero byte"));
            }
            **name = given;
        }
        for (index, (key, name)) in names.iter().enumerate() {
            // A status column may have one value for both `pending` and `processing`, or be the time of publishing.
            let may_be_equal = |other: &str| [("pending", "processing"), ("status", "sent_at")].contains(&(other, key));
            let same = names[..index].iter().find(|other| other.1 == *name && !may_be_equal(other.0));
            if let Some((other, _)) = same {
                self.error(section, conflict(format!("{other} and {key} are both {name:?}")).hint("change one"));
            }
        }
    }

    fn reject_wal_features(&mut self, file: &raw::File) {
        let conflict = |what: &str, hint: &str| conflict(format!("with source.mode = \"poll\", {what}")).hint(hint);
        if let Some(second) = file.outboxes.get(1) {
            let reason = conflict("a relay reads one table", "run another relay for each further table");
            self.findings.error("outbox[1]", second.place, reason);
        }
        for outbox in &file.outboxes {
            for key in [&outbox.table_pattern, &outbox.message_prefix].into_iter().filter(|key| key.is_set()) {
                self.error(key, conflict("an outbox must be one table", "set table instead, or use WAL mode"));
            }
            if outbox.backfill.is_set() {
                self.error(&outbox.backfill, conflict("every pending row is published anyway", "remove this section"));
            }
        }
        if file.checkpoint.store.value == StoreKind::Kafka {
            self.error(
                &file.checkpoint.store,
                conflict("delivery is at least once", "remove this key, or use WAL mode"),
            );
        }
        if file.dead_letter.store.value == Some(DlqStoreChoice::Kafka) {
            self.error(&file.dead_letter.store, conflict("failed rows stay in the outbox table", "remove this key"));
        }
    }
}
