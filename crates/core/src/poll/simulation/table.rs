//! A model of the outbox and lease tables, which executes each request atomically.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::super::{BUCKETS, Grant, Outcomes, Read, Row, Rows, Settings};
use crate::codes;
use crate::diagnostics::row_error::RowError;
use crate::dlq::OnBadRow;
use crate::pause::Paused;
use crate::position::{Identity, NO_TIMELINE};
use crate::problem::Problem;
use crate::protocol::lsn::Lsn;
use crate::record::Record;
use crate::time::Moment;

/// The topic that the broker sometimes closes.
pub(super) const FLAKY_TOPIC: &str = "flaky";

const ROW_BYTES: usize = 100;

/// Only the next attempt of a paused row is further away.
const PAUSED_BEYOND: Duration = Duration::from_hours(24);

/// Why a row can never be published. It travels as the record's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    Unroutable,
    RefusedByClient,
    RejectedByBroker,
}

impl Defect {
    pub(super) const ALL: [Self; 3] = [Self::Unroutable, Self::RefusedByClient, Self::RejectedByBroker];

    pub(super) fn is_in(self, record: &Record) -> bool {
        record.value.as_deref() == Some(&[self as u8])
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    Timed(Moment),
    Parked,
    Dead,
    Sent,
    Dropped,
}

#[derive(Debug)]
pub(super) struct TableRow {
    pub(super) key: i64,
    pub(super) commits_at: Moment,
    pub(super) scheduled: Option<Moment>,
    /// Whether the row may fail, because it was written with a defect or goes to the flaky topic.
    pub(super) may_fail: bool,
    defect: Option<Defect>,
    state: State,
    attempts: u32,
    claim: i64,
    /// Changes with each write, so that a late copy of a statement does not fail the row again.
    version: u32,
}

impl TableRow {
    pub(super) fn new(key: i64, commits_at: Moment, defect: Option<Defect>, scheduled: Option<Moment>) -> Self {
        let (state, may_fail) = (scheduled.map_or(State::Ready, State::Timed), defect.is_some() || key % 3 == 1);
        Self { key, commits_at, scheduled, may_fail, defect, state, attempts: 0, claim: 0, version: 0 }
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.state == State::Dropped
    }

    pub(super) fn bucket(&self) -> u8 {
        u8::try_from(self.key).unwrap() % BUCKETS
    }

    fn record(&self, id: i64) -> Result<Record, RowError> {
        if self.defect == Some(Defect::Unroutable) {
            return Err(RowError::new(Problem::new(codes::ROW_UNPUBLISHABLE, "unroutable")));
        }
        Ok(Record {
            identity: Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: id.cast_unsigned() },
            topic: if self.key % 3 == 1 { FLAKY_TOPIC } else { "steady" }.into(),
            key: None,
            value: self.defect.map(|defect| Bytes::from(vec![defect as u8])),
            headers: Default::default(),
            timestamp_ms: 0,
            is_dated_by_row: false,
            partition: i32::try_from(self.key % 2).ok(),
        })
    }
}

#[derive(Debug, Default)]
struct Lease {
    owner: Option<(u64, Moment)>,
    token: i64,
}

#[derive(Debug)]
pub(super) struct Table {
    settings: Settings,
    /// A row's ID is its index.
    pub(super) rows: Vec<TableRow>,
    leases: [Lease; BUCKETS as usize],
    instances: BTreeMap<u64, Moment>,
    last_claim: i64,
}

impl Table {
    pub(super) fn new(settings: Settings) -> Self {
        Self { settings, rows: Vec::new(), leases: Default::default(), instances: BTreeMap::new(), last_claim: 0 }
    }

    pub(super) fn row(&self, id: i64) -> &TableRow {
        &self.rows[usize::try_from(id).unwrap()]
    }

    pub(super) fn row_of(&self, record: &Record) -> &TableRow {
        self.row(record.identity.ordinal.cast_signed())
    }

    pub(super) fn is_drained(&self) -> bool {
        self.rows.iter().all(|row| matches!(row.state, State::Sent | State::Dropped))
    }

    /// Returns whether each of this many instances holds its share of the buckets.
    pub(super) fn is_shared_by(&self, instances: usize, now: Moment) -> bool {
        let mut held = BTreeMap::<u64, usize>::new();
        for (owner, _) in self.leases.iter().filter_map(|lease| lease.owner).filter(|(_, until)| *until > now) {
            *held.entry(owner).or_default() += 1;
        }
        let has_share = |count: &&usize| **count >= self.leases.len() / instances;
        !self.settings.is_ordered || held.values().filter(has_share).count() == instances
    }

    pub(super) fn resolve_dead_row(&mut self, drops: bool) -> bool {
        let Some(row) = self.rows.iter_mut().find(|row| row.state == State::Dead) else { return false };
        (row.state, row.attempts, row.defect) = (if drops { State::Dropped } else { State::Ready }, 0, None);
        true
    }

    /// Renews only the leases that are at least `renewal_age` old.
    pub(super) fn lease(&mut self, instance: u64, released: &[u8], renewal_age: Duration, now: Moment) -> Grant {
        let until = now.after(self.settings.lease);
        self.instances.insert(instance, until);
        self.instances.retain(|_, until| *until > now);
        let (count, rank) = (self.instances.len(), self.instances.range(..instance).count());
        let share = self.leases.len() / count + usize::from(rank < self.leases.len() % count);
        let mut grant = Grant { share: if self.settings.is_ordered { share } else { 0 }, ..Grant::default() };
        for (bucket, lease) in (0..).zip(&mut self.leases) {
            let Some((_, expires_at)) = lease.owner.filter(|(owner, _)| *owner == instance) else { continue };
            if released.contains(&bucket) {
                lease.owner = None;
                continue;
            }
            let age = until.since(expires_at);
            if age < renewal_age {
                grant.age = grant.age.max(age);
            } else {
                lease.owner = Some((instance, until));
            }
            grant.leases.push((bucket, lease.token));
        }
        for (bucket, lease) in (0..).zip(&mut self.leases) {
            if grant.leases.len() < grant.share && lease.owner.is_none_or(|(_, until)| until <= now) {
                *lease = Lease { owner: Some((instance, until)), token: lease.token + 1 };
                grant.leases.push((bucket, lease.token));
            }
        }
        grant
    }

    /// Returns the first row of each key that blocks the later ones.
    fn blockers(&self) -> BTreeMap<i64, usize> {
        let blocks = |(_, row): &(usize, &TableRow)| match row.state {
            State::Dead => self.settings.is_ordered && self.settings.on_bad_row != OnBadRow::DeadLetter,
            State::Timed(_) => self.settings.is_ordered && row.attempts > 0,
            state => state == State::Parked,
        };
        self.rows.iter().enumerate().rev().filter(blocks).map(|(index, row)| (row.key, index)).collect()
    }

    /// Leaves out the `held` rows, whose outcomes the reader has not been able to store yet.
    pub(super) fn read(&mut self, read: &Read, held: &[i64], now: Moment) -> Vec<Rows> {
        let Read { buckets, limit, skipped_keys, .. } = read;
        let (blockers, is_ordered) = (self.blockers(), self.settings.is_ordered);
        let mut result: BTreeMap<u8, Rows> = buckets.iter().map(|bucket| (*bucket, Rows::new(*bucket))).collect();
        self.last_claim += 1;
        for (index, row) in self.rows.iter_mut().enumerate() {
            let is_due = row.state == State::Ready || matches!(row.state, State::Timed(at) if at <= now);
            let is_due = is_due && !skipped_keys.contains(&row.key) && !held.contains(&i64::try_from(index).unwrap());
            let bucket = row.bucket();
            let Some(rows) = result.get_mut(&bucket).filter(|rows| is_due && row.commits_at <= now && !rows.has_more)
            else {
                continue;
            };
            let (id, is_blocked) =
                (i64::try_from(index).unwrap(), blockers.get(&row.key).is_some_and(|at| *at < index));
            let record = (!is_blocked).then(|| row.record(id));
            let mut found = Row::new(id, is_ordered.then_some(row.key), row.attempts, record);
            found.version = Some(row.version.into());
            rows.rows.push(found);
            rows.bytes += ROW_BYTES;
            rows.has_more = rows.rows.len() >= limit.records || rows.bytes >= limit.bytes;
            if !is_ordered {
                (row.state, row.claim) = (State::Timed(now.after(self.settings.lease)), self.last_claim);
                rows.claim = Some(row.claim);
            }
        }
        result.into_values().collect()
    }

    pub(super) fn is_fenced(&self, outcomes: &Outcomes) -> bool {
        self.settings.is_ordered && self.leases[usize::from(outcomes.bucket)].token != outcomes.token
    }

    pub(super) fn dead_rows(&self) -> u64 {
        self.rows.iter().filter(|row| row.state == State::Dead).count() as u64
    }

    pub(super) fn retrying_rows(&self) -> u64 {
        self.rows.iter().filter(|row| matches!(row.state, State::Timed(_)) && row.attempts > 0).count() as u64
    }

    /// Stores the outcomes, and returns whether their token was valid.
    pub(super) fn write(&mut self, outcomes: &Outcomes, now: Moment) -> bool {
        let is_ordered = self.settings.is_ordered;
        if self.is_fenced(outcomes) {
            return false;
        }
        let sent = outcomes.sent.iter().map(|id| (*id, State::Sent, None));
        let parked = outcomes.parked.iter().map(|id| (*id, State::Parked, None));
        let mut failed = outcomes.failed.clone();
        failed.retain(|failed| failed.version == Some(self.row(failed.id).version.into()));
        let failed = failed.iter().map(|failed| {
            let state = failed.retry_after.map_or(State::Dead, |delay| State::Timed(now.after(delay)));
            (failed.id, state, Some(failed.attempts))
        });
        for (id, state, attempts) in sent.chain(parked).chain(failed) {
            let row = &mut self.rows[usize::try_from(id).unwrap()];
            let is_open = matches!(row.state, State::Ready | State::Timed(_) | State::Parked);
            if is_open && (is_ordered || row.claim == outcomes.token) {
                (row.state, row.attempts) = (state, attempts.unwrap_or(row.attempts));
                row.version += 1;
            }
        }
        true
    }

    /// Releases the rows of a resumed topic, and a few rows of each key whose first blocking row is parked. Returns
    /// whether there were any.
    pub(super) fn sweep(&mut self, paused: &Paused, now: Moment) -> bool {
        let mut has_released = false;
        let is_paused = |row: &&mut TableRow| matches!(row.state, State::Timed(at) if at.since(now) > PAUSED_BEYOND);
        if paused.topics.is_empty() {
            for row in self.rows.iter_mut().filter(is_paused) {
                (row.state, row.attempts) = (State::Ready, row.attempts - 1);
                has_released = true;
            }
        }
        for (key, first) in self.blockers() {
            if self.rows[first].state == State::Parked {
                let parked = self.rows.iter_mut().filter(|row| row.key == key && row.state == State::Parked);
                parked.take(7).for_each(|row| row.state = State::Ready);
                has_released = true;
            }
        }
        has_released
    }
}
