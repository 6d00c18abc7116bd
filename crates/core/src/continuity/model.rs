//! A server and a relay, reduced to what the plan sees. The outbox has one partition, and gets a row after every step.
//!
//! The model cannot find a wrong belief about PostgreSQL's catalog. The tests against servers do that.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::dlq::deferral::UnlistedTable;
use crate::protocol::lsn::Lsn;
use crate::table::TableName;
use crate::time::Timestamp;

const OUTBOX: u32 = 100;
const PARTITION: u32 = 101;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The table leaves the publication, or returns.
    Membership,
    /// The publication stops publishing inserts, or starts again.
    Inserts,
    /// The partition becomes unlogged, or logged again.
    Logging,
    NewOwner,
    NewColumnType,
    /// `init --alter-publication` replaces the publication.
    OwnSql,
    /// The relay runs a check, or starts.
    Relay,
    /// Like `Relay`, and it crashes between the writes and the listings.
    RelayCrashes,
    Kill,
    /// A replay reads the rows, or ends.
    Replay,
    /// Another program deletes all rows.
    Delete,
    Accept,
    /// Another program reads the slot to its end, unless the relay has taken it over.
    OtherReader,
}

#[derive(Debug, Clone)]
struct Row {
    xid: i64,
    is_sent: bool,
    is_deleted: bool,
    is_given_up: bool,
    /// Whether the plan has had the chance to notice that it missed the stream.
    is_judged: bool,
    /// Whether a change with a harmless cause may have hidden that between two checks, as the manual says it can.
    may_be_masked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OldInstance {
    Running,
    Stopped,
}

#[derive(Debug, Clone)]
pub(super) struct World {
    xid: i64,
    entry: PublicationEntry,
    is_member: bool,
    has_inserts: bool,
    is_logged: bool,
    rewrite: Option<(i64, Step)>,
    rows: Vec<Row>,
    pub(super) records: Records,
    /// The indexes of the rows that each range lists.
    lists: BTreeMap<i64, Vec<usize>>,
    /// The last check of the relay, if it runs.
    last_check: Option<ServerPoint>,
    /// The slot's `catalog_xmin`.
    backlog_xid: i64,
    /// The state of the relay's last instance, if its file lacked the outbox.
    old_instance: Option<OldInstance>,
    has_harmless_change: bool,
    replay: Option<Reading>,
}

pub(super) fn table() -> TableName {
    TableName { schema: "public".to_owned(), table: "outbox".to_owned() }
}

fn settings(owner: i64) -> String {
    format!(r#"{{"pubname": "walpost", "pubowner": {owner}}}"#)
}

fn record() -> OutboxRecord {
    OutboxRecord {
        columns: UnlistedTable { table: table(), id_column: None, route_column: None, key_column: None },
        gap: None,
        ignored_since: None,
        is_unlisted: false,
        is_being_skipped: false,
        was_added: false,
        was_empty: false,
        recorded_at: Timestamp::default(),
    }
}

impl World {
    /// Returns a world whose relay runs, and has published a row.
    pub(super) fn new() -> Self {
        let mut world = Self::without_records();
        world.records.outboxes.push(record());
        world.after(&[Step::Relay, Step::Relay])
    }

    /// Returns a world whose relay runs with a file that lacks the outbox, and has skipped a row.
    pub(super) fn with_old_instance() -> Self {
        let mut world = Self::without_records();
        world.records.entries = Some(Entries::from([("public.other".to_owned(), Vec::new())]));
        world.old_instance = Some(OldInstance::Running);
        world.after(&[Step::OtherReader])
    }

    /// Returns a world in which the slot is another program's, and walpost has stored nothing.
    pub(super) fn without_records() -> Self {
        let entry = PublicationEntry {
            publication: 1,
            writer: 1,
            settings: settings(1),
            relation: Some(OUTBOX),
            members: vec![1],
            restriction: None,
        };
        Self {
            xid: 10,
            entry,
            is_member: true,
            has_inserts: true,
            is_logged: true,
            rewrite: None,
            rows: Vec::new(),
            records: Records { periods: Some(Vec::new()), ranges: Some(Vec::new()), ..Records::default() },
            lists: BTreeMap::new(),
            last_check: None,
            backlog_xid: 10,
            old_instance: None,
            has_harmless_change: false,
            replay: None,
        }
    }

    pub(super) fn after(mut self, steps: &[Step]) -> Self {
        for step in steps {
            self.take(*step);
            let xid = self.next_xid();
            let is_sent = self.is_streamed() && self.old_instance != Some(OldInstance::Running);
            self.rows.push(Row {
                xid,
                is_sent,
                is_deleted: false,
                is_given_up: false,
                is_judged: false,
                may_be_masked: false,
            });
        }
        self
    }

    fn next_xid(&mut self) -> i64 {
        self.xid += 1;
        self.xid
    }

    fn now(&self) -> ServerPoint {
        ServerPoint { time: Timestamp::from_postgres_micros(self.xid), xid: self.xid + 1 }
    }

    fn is_streamed(&self) -> bool {
        self.is_member && self.has_inserts && self.is_logged
    }

    fn deletes(&self) -> i64 {
        self.rows.iter().filter(|row| row.is_deleted).count().try_into().unwrap()
    }

    fn take(&mut self, step: Step) {
        let xid = self.next_xid();
        self.has_harmless_change |= matches!(step, Step::NewOwner | Step::NewColumnType);
        match step {
            Step::Membership => {
                self.is_member = !self.is_member;
                self.entry.members = vec![xid.try_into().unwrap()];
            }
            Step::Inserts => {
                self.has_inserts = !self.has_inserts;
                self.entry.writer = xid;
            }
            Step::NewOwner => {
                self.entry.settings = settings(xid);
                self.entry.writer = xid;
            }
            Step::Logging | Step::NewColumnType => {
                self.is_logged ^= step == Step::Logging;
                self.rewrite = Some((xid, step));
                self.rows.iter_mut().for_each(|row| row.xid = xid);
            }
            Step::OwnSql => self.replace_publication(xid),
            Step::Relay | Step::RelayCrashes => self.run_relay(step == Step::RelayCrashes),
            Step::Kill => self.kill(),
            Step::OtherReader => self.read_with_other_program(xid),
            Step::Replay => self.run_replay(),
            Step::Delete => self.rows.iter_mut().for_each(|row| row.is_deleted = true),
            Step::Accept => {
                let plan = self.commit(Occasion::Acceptance { table: &table(), is_watched: self.is_watched() });
                self.list(&plan);
                if plan.notices.contains(&PlanNotice::Closed(table())) {
                    self.rows.iter_mut().for_each(|row| row.is_given_up = true);
                }
            }
        }
    }

    fn is_watched(&self) -> bool {
        self.last_check.is_some() || self.old_instance == Some(OldInstance::Running)
    }

    fn kill(&mut self) {
        self.last_check = None;
        if self.old_instance.is_some() {
            self.old_instance = Some(OldInstance::Stopped);
            self.records.outboxes.iter_mut().for_each(|record| record.is_being_skipped = false);
        }
    }

    /// The rows before the slot's position are that program's concern.
    fn read_with_other_program(&mut self, xid: i64) {
        if self.records.entries.is_none() {
            self.backlog_xid = xid;
            self.rows.iter_mut().for_each(|row| row.is_given_up = true);
        }
    }

    fn replace_publication(&mut self, xid: i64) {
        let replaced = PublicationEntry { publication: xid.try_into().unwrap(), writer: xid, ..self.entry.clone() };
        let Some(stored) = self.records.entries.as_mut().and_then(|stored| stored.get_mut("public.outbox")) else {
            self.entry = replaced;
            return;
        };
        if stored[0] != self.entry {
            return;
        }
        let old = self.entry.fingerprint();
        self.entry = replaced;
        stored[0] = self.entry.clone();
        for period in self.records.periods.iter_mut().flatten() {
            period.setup = period.setup.replace(&old, &self.entry.fingerprint());
        }
    }

    fn run_relay(&mut self, crashes: bool) {
        if self.old_instance.is_some() {
            self.kill();
            if self.is_streamed() {
                self.commit(Occasion::Takeover);
                self.old_instance = None;
            }
        }
        let now = self.now();
        let dormant = &BTreeSet::new();
        let event = match self.last_check {
            Some(previous) => Occasion::Check { previous, horizon: Some(now.xid), dormant },
            None if self.is_streamed() => Occasion::Start { position: Lsn::new(1), has_checkpoint: true },
            None => Occasion::Inspection { is_watched: false },
        };
        let plan = self.commit(event);
        if !crashes {
            self.list(&plan);
        }
        self.has_harmless_change = false;
        self.last_check = (self.is_streamed() && !crashes).then_some(now);
        if self.last_check.is_some() {
            self.backlog_xid = now.xid;
        }
    }

    fn run_replay(&mut self) {
        let is_watched = self.is_watched();
        if let Some(mut reading) = self.replay.take() {
            reading.shows_removal = self.deletes() != reading.before.gap.details.deletes;
            let plan = self.commit(Occasion::Delivery { readings: &[reading], is_watched });
            return self.list(&plan);
        }
        let mut plan = self.commit(Occasion::Inspection { is_watched });
        self.list(&plan);
        let Some(before) = plan.gaps.pop() else { return };
        let proven = self.proven_rows();
        for (index, row) in self.rows.iter_mut().enumerate() {
            row.is_sent |= !row.is_deleted && row.xid >= before.gap.details.from_xid && !proven.contains(&index);
        }
        self.replay = Some(Reading {
            before,
            began_at: self.catalog().read_at.time,
            had_open_writer: false,
            remaining_rows: 0,
            shows_removal: false,
        });
    }

    pub(super) fn catalog(&self) -> CatalogFacts {
        let rewritten_xid = self.rewrite.map(|(xid, _)| xid);
        let leaf = Leaf {
            id: PARTITION,
            name: table(),
            file: 0,
            refiled_xid: rewritten_xid,
            created_by: 1,
            created_xid: 1,
            links: String::new(),
            attached_xid: None,
            awaits_reconnect: false,
            is_listed: false,
            storage: rewritten_xid.unwrap_or(1).try_into().unwrap(),
            rewritten_xid,
        };
        let outbox = OutboxFacts {
            relation: Some(OUTBOX),
            entries: Vec::from_iter((self.is_member && self.has_inserts).then(|| self.entry.clone())),
            bypass: (!self.is_logged).then_some(Bypass::Unstreamed),
            was_unlisted: self.old_instance.is_some() && self.records.outboxes.is_empty(),
            leaves: vec![leaf],
            deletes: self.deletes(),
            ..OutboxFacts::missing(table())
        };
        let member = self.entry.members[0];
        let backlog = Backlog {
            xid: self.backlog_xid,
            time: None,
            publications: BTreeMap::from([(self.entry.publication, self.entry.writer)]),
            members: BTreeMap::from([(member, i64::from(member))]),
        };
        let mut catalog = CatalogFacts {
            read_at: self.now(),
            outboxes: vec![outbox],
            publications: vec!["walpost".to_owned()],
            has_checkpoint_store: true,
            ..CatalogFacts::default()
        };
        catalog.backlog = needs_backlog(&self.records, &catalog, &catalog.outboxes[0]).then_some(backlog);
        let has_new_type = matches!(self.rewrite, Some((_, Step::NewColumnType)));
        if has_new_type && needs_details(&self.records, &catalog, &catalog.outboxes[0]) {
            catalog.outboxes[0].details.leaves_with_changed_column.insert(PARTITION);
        }
        catalog
    }

    fn commit(&mut self, event: Occasion<'_>) -> Plan {
        let plan = plan(&self.records, &self.catalog(), event);
        let may_close = matches!(event, Occasion::Delivery { .. } | Occasion::Acceptance { .. });
        assert!(may_close || !plan.writes.contains(&Write::CloseGap(table())), "{event:?} closed a gap");
        let may_be_masked = event.is_watched() && self.has_harmless_change;
        for row in self.rows.iter_mut().filter(|row| !row.is_judged) {
            row.is_judged = true;
            row.may_be_masked = may_be_masked;
        }
        for write in plan.writes.clone() {
            self.apply(write);
        }
        plan
    }

    fn apply(&mut self, write: Write) {
        let xid = self.next_xid();
        let now = self.now().time;
        if matches!(write, Write::AddRecord(_) | Write::StoreGap { .. }) && self.records.outboxes.is_empty() {
            let is_being_skipped = self.old_instance == Some(OldInstance::Running);
            self.records.outboxes.push(OutboxRecord { is_being_skipped, ..record() });
        }
        let periods = self.records.periods.as_mut().unwrap();
        let ranges = self.records.ranges.as_mut().unwrap();
        match write {
            Write::AddRecord(_) => {}
            Write::StoreEntries(entries) => self.records.entries = Some(entries),
            Write::StoreDeletes(deletes) => self.records.deletes = deletes,
            Write::StoreGap { gap: Gap { since, details }, .. } => {
                self.records.outboxes[0].gap = Some(StoredGap { since, details: Some(details) });
            }
            Write::CloseGap(_) => self.records.outboxes.iter_mut().for_each(|record| record.gap = None),
            Write::BeginPeriod { table, setup, awaits_start, is_backfilled } => {
                *periods = vec![Period {
                    table,
                    setup,
                    since: now,
                    since_xid: xid,
                    had_rows: true,
                    is_backfilled,
                    awaits_start,
                }];
            }
            Write::InterruptPeriod { setup, .. } => periods[0].setup = setup,
            Write::InsertRange(range) => ranges.push(Range { id: Some(xid), ..range }),
            Write::WatchStorage { ids, storage } => {
                for range in ranges.iter_mut().filter(|range| ids.contains(&range.id.unwrap())) {
                    range.storage = storage;
                }
            }
            Write::ExtendRanges { ids, until_xid } => {
                for range in ranges.iter_mut().filter(|range| ids.contains(&range.id.unwrap())) {
                    range.until_xid = until_xid;
                }
            }
            other => panic!("no step of the model calls for {other:?}"),
        }
    }

    fn list(&mut self, plan: &Plan) {
        if plan.listings.is_empty() {
            return;
        }
        let outbox = &self.catalog().outboxes[0];
        let mut unproven: Vec<usize> = (0..self.rows.len()).collect();
        for range in self.records.ranges.iter().flatten().filter(|range| range.is_complete) {
            unproven.retain(|index| !self.contains(range, *index, false));
        }
        let id = self.next_xid();
        let empty = Range::placeholder(outbox, &outbox.leaves[0], self.records.period(&table()).unwrap());
        let ranges = self.records.ranges.as_mut().unwrap();
        ranges.retain(|range| !range.is_complete);
        ranges.push(Range {
            id: Some(id),
            from_xid: 0,
            until_xid: id,
            list_bytes: i32::from(!unproven.is_empty()),
            ..empty
        });
        self.lists.insert(id, unproven);
    }

    fn contains(&self, range: &Range, index: usize, is_open: bool) -> bool {
        let xid = self.rows[index].xid;
        let is_listed = range.id.and_then(|id| self.lists.get(&id)).is_some_and(|list| list.contains(&index));
        xid >= range.from_xid && (is_open || xid < range.until_xid) && !is_listed
    }

    pub(super) fn proven_rows(&self) -> BTreeSet<usize> {
        let outbox = &self.catalog().outboxes[0];
        let leaf = &outbox.leaves[0];
        let stored = self.records.ranges_in_scope(outbox);
        let period = self.records.period(&table()).filter(|period| outbox.is_unchanged_in(period));
        let derived = period.and_then(|period| Range::derive(outbox, leaf, period, &stored));
        let mut proven = BTreeSet::new();
        for range in stored.iter().chain(&derived) {
            let is_open = period.is_some_and(|period| range.is_open(leaf, period));
            proven.extend((0..self.rows.len()).filter(|index| self.contains(range, *index, is_open)));
        }
        proven
    }

    /// Returns the gap that `prune --include-unproven` finds.
    pub(super) fn gap(&self) -> Option<OpenGap> {
        plan(&self.records, &self.catalog(), Occasion::Inspection { is_watched: false }).gaps.pop()
    }

    /// Returns whether `check` says that rows may be missing. Before the relay has followed the outbox, that is also a
    /// notice, or the error that the table is not published.
    fn has_alarm(&self) -> bool {
        let catalog = self.catalog();
        let plan = plan(&self.records, &catalog, Occasion::Inspection { is_watched: false });
        let is_foreseen = plan.notices.iter().any(|notice| matches!(notice, PlanNotice::Adopted { .. }));
        let is_refused = !self.is_streamed() && self.records.entries_of(&catalog.outboxes[0]).is_empty();
        !plan.gaps.is_empty() || is_foreseen || is_refused
    }

    /// Returns the promise that is broken after this step, if there is one.
    pub(super) fn violation(&self, last_step: Step) -> Option<&'static str> {
        let proven = self.proven_rows();
        if proven.iter().any(|index| !self.rows[*index].is_sent) {
            return Some("an unsent row is proven");
        }
        if last_step == Step::Relay && self.is_streamed() && !proven.contains(&(self.rows.len() - 1)) {
            return Some("a running relay does not prove a new row");
        }
        let has_missing_row = self.rows.iter().any(|row| !(row.is_sent || row.is_given_up || row.may_be_masked));
        (has_missing_row && !self.has_alarm()).then_some("a row is missing, and no gap is open")
    }
}
