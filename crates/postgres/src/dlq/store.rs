//! Implements the relay's access to the DLQ table, on a separate session that never blocks the stream.
//!
//! The session has a statement timeout and commits synchronously, regardless of the role's default. If the connection
//! is lost, a statement times out or a call is canceled, the next call reconnects.

mod adoption;
mod clearing;
mod page_reader;
mod probing;
mod rerouting;
mod restart;
pub(super) mod topics;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use page_reader::PageReader;
use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, ToSql};
use transaction::{Sending, transact, transact_at_once};
use walpost_core::codes;
use walpost_core::dlq::TableNames;
use walpost_core::dlq::admin::{CauseKind, FOLLOWS};
use walpost_core::dlq::deferral::Deferral;
use walpost_core::dlq::probes::Probes;
use walpost_core::dlq::topic_queue::{Page, QueueStep};
use walpost_core::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, ParkingKey, Request};
use walpost_core::port::DeadLetters;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding, raise};
use walpost_core::problem::{Problem, logged};
use walpost_core::table::TableName;
use walpost_core::util::counted::counted;

use self::clearing::FailedQueues;
use super::parked::{self, KeyEntries};
use super::row::{Batch, field};
use super::statements::{self, Blocking, PURGE};
use super::text::{self, Charset};
use super::{Error, LARGE_ROW, row};
use crate::admin::failover;
use crate::client::connection::ConnectionSettings;
use crate::client::error::Error as SqlError;
use crate::client::server_time::ServerTime;
use crate::client::sql::Session;

/// The statement timeout. It is generous, because an entry is as large as its row.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The subject of the findings about the table.
const TABLE: &str = "walpost.dead_letter";

/// How long to wait for standbys before reporting that they lag.
const STANDBY_LIMIT: Duration = Duration::from_secs(5);

/// The size limit for one result of [`DeadLetters::marked`]. The first entry is returned even if it is larger.
const MAX_MARKED_BYTES: i64 = 16 << 20;

/// The interval between purges. If a purge deletes a full batch, the next one is not delayed.
const PURGE_INTERVAL: Duration = Duration::from_secs(60);
const PURGE_BATCH: i64 = 500;

/// The size from which a row is named before it is read or written.
const HUGE_ROW: i32 = 16 << 20;

const SERVER_ENCODING: &str = "SELECT current_setting('server_encoding') AS server_encoding";

/// How many parked entries are marked for automatic replay at once, across all queues. More are marked when these have
/// been sent, so concluding the first entry of a long queue is as fast as for a short one.
const RELEASE_BATCH: i64 = 1000;

/// The DLQ of one relay, stored in `walpost.dead_letter`.
#[derive(Debug)]
pub struct DlqTable {
    connection: ConnectionSettings,
    relay: String,
    keep_ended: Duration,
    is_for_standbys: bool,
    session: Option<Session>,
    page_reader: PageReader,
    /// The WAL flush position after the last new entry, as seen by the current session.
    written_lsn: Option<PgLsn>,
    charset: Option<Charset>,
    purged: Option<Instant>,
    has_purge_failed: bool,
    /// The entries that [`DeadLetters::marked`] has returned and that are not concluded yet.
    polled: BTreeMap<DeadLetterId, Polled>,
    failed_queues: FailedQueues,
    earlier_entries: Option<restart::EarlierEntries>,
    table_names: TableNames,
    deferral: Deferral,
    /// Whether the policy lets rows overtake a failed one.
    is_overtaking: bool,
    probes: Probes,
    /// The hash of the routing, if the store can count topic queues.
    routing: Option<Vec<u8>>,
    /// The time of the first inventory, from which the probes' clock runs.
    opened_at: Option<Instant>,
}

/// What a poll has returned about an entry.
#[derive(Debug, Clone, Copy)]
struct Polled {
    marked_at: Option<ServerTime>,
    /// Whether it had passed the filters when it was stored, and is to be sent.
    is_expected: bool,
}

/// A statement and its parameters.
type Statement<'a> = (&'a str, Vec<&'a (dyn ToSql + Sync)>);

impl DlqTable {
    /// Creates the store for a relay. It connects on first use, and deletes sent and dropped entries after
    /// `keep_ended`.
    #[must_use]
    pub fn new(connection: ConnectionSettings, relay: impl Into<String>, keep_ended: Duration) -> Self {
        Self {
            connection,
            relay: relay.into(),
            keep_ended,
            is_for_standbys: false,
            session: None,
            page_reader: PageReader::default(),
            written_lsn: None,
            charset: None,
            purged: None,
            has_purge_failed: false,
            polled: BTreeMap::new(),
            failed_queues: FailedQueues::new(),
            earlier_entries: None,
            table_names: TableNames::new(),
            deferral: Deferral::default(),
            is_overtaking: false,
            probes: Probes::default(),
            routing: None,
            opened_at: None,
        }
    }

    /// Returns the table names of the keys in the last inventory.
    #[must_use]
    pub fn table_names(&self) -> TableNames {
        self.table_names.clone()
    }

    /// Sets whether a write waits until the standbys in `synchronized_standby_slots` have the entry. Their copy of the
    /// slot follows the primary's. Without the wait, a failover could leave the row neither published nor in the DLQ.
    #[must_use]
    pub fn for_standbys(self, is_for_standbys: bool) -> Self {
        Self { is_for_standbys, ..self }
    }

    /// Waits until the standbys have the entries. Without new entries it waits for the same LSN as before, because a
    /// standby with constant lag would never reach a moving target.
    async fn wait_for_standbys(&mut self, has_new: bool) -> Result<(), Error> {
        // Use the session that wrote the entries. A new one might reach a standby that was promoted without them.
        let session = self.session.take().ok_or(SqlError::Ended)?;
        let written_lsn = match self.written_lsn.filter(|_| !has_new) {
            Some(written_lsn) => written_lsn,
            None => *self.written_lsn.insert(failover::flushed(&session).await?),
        };
        let has_arrived = failover::wait_for_standbys(&session, written_lsn, STANDBY_LIMIT).await?;
        self.session = Some(session);
        if has_arrived { Ok(()) } else { Err(Error::StandbyLags) }
    }

    /// Runs statements atomically and returns their rows. Retries once if an idle connection turns out to be closed, so
    /// the statements must be idempotent.
    async fn execute(&mut self, statements: &[Statement<'_>]) -> Result<Vec<Row>, Error> {
        self.execute_sending(Sending::InTurn, statements).await
    }

    async fn execute_sending(&mut self, sending: Sending, statements: &[Statement<'_>]) -> Result<Vec<Row>, Error> {
        let was_open = self.session.is_some();
        match self.attempt(sending, statements).await {
            Err(Error::Postgres { source }) if was_open && source.is_end_of_session() => {
                self.attempt(sending, statements).await
            }
            result => result,
        }
    }

    /// Takes the session out of `self` while it runs. If the call fails or is canceled, the session is closed, and the
    /// server rolls back unless the `COMMIT` was sent.
    async fn attempt(&mut self, sending: Sending, statements: &[Statement<'_>]) -> Result<Vec<Row>, Error> {
        let session = self.take_session().await?;
        let rows = match (statements, sending) {
            ([(statement, parameters)], _) => session.query(statement, parameters).await?,
            (_, Sending::InTurn) => transact(&session, statements).await?,
            (_, Sending::AtOnce) => transact_at_once(&session, statements).await?,
        };
        self.session = Some(session);
        Ok(rows)
    }

    async fn take_session(&mut self) -> Result<Session, SqlError> {
        self.page_reader.close_if_idle();
        match self.session.take().filter(|session| !session.is_closed()) {
            Some(session) => Ok(session),
            None => {
                self.written_lsn = None;
                connect(&self.connection).await
            }
        }
    }

    /// Closes the connection if one of these rows has enlarged its buffers. The next call reconnects.
    fn release_buffers<'a>(&mut self, mut entries: impl Iterator<Item = &'a DeadLetter>) {
        if entries.any(|entry| entry.row.insert.len() >= LARGE_ROW) {
            self.session = None;
        }
    }

    /// Returns the characters that the database can store. The result is cached, because the encoding never changes.
    async fn charset(&mut self) -> Result<Charset, Error> {
        if let Some(charset) = self.charset {
            return Ok(charset);
        }
        let rows = self.execute(&[(SERVER_ENCODING, Vec::new())]).await?;
        let row = rows.first().ok_or(SqlError::Ended)?;
        Ok(*self.charset.insert(Charset::of(field(row, "server_encoding")?)))
    }

    /// Deletes a batch of sent and dropped entries that are older than `keep_ended`.
    ///
    /// If the row of a purged entry is delivered again, it is treated as new. For that, the relay would have to stop
    /// right after concluding the entry and stay down for the whole retention period. The result is a duplicate, not a
    /// loss.
    async fn purge(&mut self) {
        if self.purged.is_some_and(|at| at.elapsed() < PURGE_INTERVAL) {
            return;
        }
        self.purged = Some(Instant::now());
        let relay = self.relay.clone();
        let seconds = self.keep_ended.as_secs_f64();
        let purged = self.execute(&[(PURGE, vec![&relay, &seconds, &PURGE_BATCH])]).await;
        let has_failed_before = std::mem::replace(&mut self.has_purge_failed, purged.is_err());
        match purged {
            Ok(rows) => {
                lasting::clear(codes::DLQ_CLEANUP_FAILED, TABLE);
                if i64::try_from(rows.len()).is_ok_and(|count| count >= PURGE_BATCH) {
                    self.purged = None;
                }
            }
            // A single lock timeout is normal.
            Err(error) if !has_failed_before => {
                tracing::debug!(reason = logged::reason(&error), "cannot purge the DLQ");
            }
            Err(error) => {
                let hint = "the relay retries each minute; check the role's DELETE privilege, and pg_locks";
                let finding = Finding::warning(codes::DLQ_CLEANUP_FAILED, TABLE, "cannot delete expired entries", hint);
                raise!(finding.because(error.problem().without_hint()), Lifetime::UNLESS_RENEWED);
            }
        }
    }
}

async fn connect(connection: &ConnectionSettings) -> Result<Session, SqlError> {
    let session = Session::connect(connection, STATEMENT_TIMEOUT).await?;
    session.commit_durably().await?;
    // This ties each lookup of a queue to the index that has its order, whatever the statistics say.
    session.set(&[("enable_sort", "off")]).await?;
    Ok(session)
}

impl DeadLetters for DlqTable {
    type Error = Error;

    async fn inventory(&mut self) -> Result<Inventory, Error> {
        let relay = self.relay.clone();
        let mut inventory = Inventory::default();
        let is_first = self.opened_at.is_none();
        self.load_deferred().await?;
        if is_first {
            self.load_failed_queues().await?;
        }
        let rows = self.execute(&[(&statements::parked_keys(self.blocking()), vec![&relay])]).await?;
        self.table_names = table_names(&rows)?;
        // Each row is freed once it is read, because there can be tens of thousands.
        inventory.parked = parked::keys(rows.into_iter().map(|row| key_entries(&row)).collect::<Result<_, _>>()?)?;
        // Release parked entries only after every entry's key has been validated.
        self.execute(&[(&statements::release_all(self.blocking()), vec![&relay, &FOLLOWS, &RELEASE_BATCH])]).await?;
        if let Some(row) = self.execute(&[(&statements::totals(), vec![&relay, &HUGE_ROW])]).await?.first() {
            inventory.entries = count(row, "entries")?;
            inventory.roots = count(row, "failed_entries")?;
            inventory.parked_bytes = count(row, "parked_bytes")?;
            if let Some(id) = field::<Option<i64>>(row, "large_id")?.filter(|_| is_first) {
                warn_about_memory(
                    &format!("DLQ entry {id}"),
                    Hint::new("drop it: ").walpost(format!("dlq drop --id {id}")),
                );
            }
        }
        self.purge().await;
        Ok(inventory)
    }

    async fn are_unparked(&mut self, keys: &[ParkingKey]) -> Result<bool, Error> {
        let relay = self.relay.clone();
        let queues: Vec<Vec<u8>> = keys.iter().map(row::queue).collect();
        Ok(self.execute(&[(&statements::any_head(self.blocking()), vec![&relay, &queues])]).await?.is_empty())
    }

    async fn write(&mut self, entries: &[DeadLetter]) -> Result<Vec<bool>, Error> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let relay = self.relay.clone();
        for entry in
            entries.iter().filter(|entry| i32::try_from(entry.row.insert.len()).unwrap_or(i32::MAX) >= HUGE_ROW)
        {
            let id = entry.event_id.as_deref().unwrap_or_default();
            let row = format!("the row {id:?} of {}, committed at {},", entry.table, entry.identity.commit_lsn);
            warn_about_memory(&row, Hint::new("set dead_letter.keep = \"reference\""));
        }
        self.forget_sent(entries).await?;
        let batches = Batch::split(entries, self.charset().await?)?;
        let insert = statements::insert_entries(self.blocking());
        let append = topics::append();
        let routing = self.routing.clone();
        let mut statements: Vec<Statement<'_>> = Vec::new();
        for batch in &batches {
            let (statement, mut parameters): Statement<'_> =
                if batch.is_queued() { (&append, vec![&relay, &routing]) } else { (&insert, vec![&relay, &FOLLOWS]) };
            parameters.extend(batch.parameters());
            statements.push((statement, parameters));
        }
        let mut new = BTreeSet::new();
        let mut is_sequence_behind = false;
        for row in self.execute(&statements).await? {
            // An appended row comes without its reason, because its topic's queue has the probes.
            if field::<Option<&str>>(&row, "reason")?.is_some() {
                self.probes.add(DeadLetterId(field(&row, "id")?), &cause_for_probes(&row)?);
            }
            if field(&row, "is_new")? {
                new.insert(row::identity(&row)?);
                is_sequence_behind |= field::<bool>(&row, "is_before_others")?;
            }
        }
        if is_sequence_behind {
            let message = "new dead letters got lower IDs than earlier ones, so a replay may reorder a key";
            let hint = Hint::new("as the owner, run: ").walpost("init");
            raise!(Finding::error(codes::SEQUENCE_BEHIND, TABLE, message, hint), Lifetime::HOUR);
        }
        if self.is_for_standbys {
            self.wait_for_standbys(!new.is_empty()).await?;
        }
        self.release_buffers(entries.iter());
        // If a row occurs twice, only the first occurrence is new.
        Ok(entries.iter().map(|entry| new.remove(&entry.identity)).collect())
    }

    async fn marked(&mut self, limit: usize, is_overtaking: bool) -> Result<Vec<Marked>, Error> {
        let relay = self.relay.clone();
        let is_overtaking = is_overtaking && !self.deferral.is_active;
        let blocking = if is_overtaking { Blocking::None } else { self.blocking() };
        let statement = statements::marked(blocking, self.routing.is_some());
        let deferred = self.due_deferred(limit).await?;
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = self.execute(&[(&statement, vec![&relay, &limit, &MAX_MARKED_BYTES, &deferred])]).await?;
        self.purge().await;
        let marked = read_marked(&rows, is_overtaking)?;
        self.release_buffers(marked.iter().map(|marked| &marked.letter));
        for row in &rows {
            let id = DeadLetterId(field(row, "id")?);
            let is_expected = field::<&str>(row, "state")? != "drop" && field::<Option<&str>>(row, "topic")?.is_some();
            self.polled.insert(id, Polled { marked_at: field(row, "marked_at")?, is_expected });
            if let Ok(index) = marked.binary_search_by_key(&id, |marked| marked.id) {
                self.note_leaving(row, &marked[index].letter.cause)?;
            }
            if field::<i32>(row, "attempts")? > 0 {
                self.probes.marked(id, &cause_for_probes(row)?);
            }
        }
        Ok(marked)
    }

    async fn conclude(&mut self, outcomes: &[(DeadLetterId, Conclusion)]) -> Result<(), Error> {
        if outcomes.is_empty() {
            return Ok(());
        }
        let relay = self.relay.clone();
        let charset = self.charset().await?;
        let mut ids = Vec::new();
        let mut states = Vec::new();
        let mut reasons = Vec::new();
        let mut clears_any_mark = Vec::new();
        let mut marked_at = Vec::new();
        let mut ended_ids = Vec::new();
        for (id, outcome) in outcomes {
            ids.push(id.0);
            states.push(state_of(outcome));
            reasons.push(match outcome {
                Conclusion::Returned(cause) => {
                    cause.stored_reason().map(|reason| text::write(reason.as_bytes(), charset))
                }
                Conclusion::Sent | Conclusion::Dropped => None,
            });
            let polled = self.polled.get(id);
            clears_any_mark.push(polled.is_none());
            marked_at.push(polled.and_then(|polled| polled.marked_at));
            if outcome.is_final() || self.blocking() == Blocking::ExceptFailed {
                ended_ids.push(id.0);
            }
        }
        let conclude = statements::conclude();
        let release = statements::release_after_concluded(self.blocking());
        let may_defer = self.deferral.is_active;
        let failed_queues = Vec::from_iter(self.failed_queues.iter().cloned());
        let dropped = outcomes.iter().filter(|(_, outcome)| *outcome == Conclusion::Dropped);
        let dropped_ids: Vec<i64> = dropped.map(|(id, _)| id.0).collect();
        let mut filtered = self.count_unmarked_in_queues(&dropped_ids).await?;
        let uncount = topics::uncount("true");
        let mut transaction: Vec<Statement<'_>> = Vec::new();
        if self.routing.is_some() && !dropped_ids.is_empty() {
            transaction.push((&uncount, vec![&relay, &dropped_ids]));
        }
        transaction.push((
            &conclude,
            vec![&relay, &ids, &states, &reasons, &clears_any_mark, &marked_at, &may_defer, &failed_queues],
        ));
        // This must be a separate statement, so that it sees the new states.
        if !ended_ids.is_empty() {
            transaction.push((&release, vec![&relay, &FOLLOWS, &RELEASE_BATCH, &ended_ids]));
        }
        self.execute(&transaction).await?;
        for (id, outcome) in outcomes {
            self.probes.concluded(*id, outcome);
            let was_expected = self.polled.remove(id).is_some_and(|polled| polled.is_expected);
            filtered += u64::from(was_expected && *outcome == Conclusion::Dropped);
        }
        if filtered > 0 {
            warn_about_filter(filtered);
        }
        self.purge().await;
        Ok(())
    }

    async fn separate(&mut self, rows: &[(DeadLetterId, DeadLetter)]) -> Result<Vec<bool>, Error> {
        self.separate_from_topics(rows).await
    }

    async fn step(&mut self, step: &QueueStep) -> Result<Page, Error> {
        self.step_topic(step).await
    }

    async fn tidy(&mut self) {
        self.page_reader.close_if_idle();
        self.purge().await;
    }
}

/// Names a row before the relay reads or writes it, because a lack of memory ends the process without a message.
fn warn_about_memory(row: &str, other_way: Hint) {
    let message = format!("{row} has over {} MiB, and the DLQ needs several times that in memory", HUGE_ROW >> 20);
    let hint = Hint::new("if the relay now runs out of memory, raise its limit, or ").append(other_way);
    log_finding!(&Finding::warning(codes::DLQ_ROW_LARGE, "", message, hint));
}

fn warn_about_filter(rows: u64) {
    let message = format!("dropped {} from the DLQ that the filters now exclude", counted(rows, "row"));
    let hint = Hint::new("to list them, run: ").walpost("dlq list --state dropped");
    log_finding!(&Finding::warning(codes::DLQ_ROWS_FILTERED, "", message, hint));
}

fn state_of(outcome: &Conclusion) -> &'static str {
    match outcome {
        Conclusion::Sent => "sent",
        Conclusion::Dropped => "dropped",
        Conclusion::Returned(_) => "waiting",
    }
}

/// Reads a row of [`statements::parked_keys`].
fn key_entries(row: &Row) -> Result<KeyEntries, Error> {
    let key = match row::parking_key(row, field(row, "id")?) {
        Ok(key) => Ok(key),
        Err(Error::Value { field, .. }) => Err(field),
        Err(error) => return Err(error),
    };
    Ok(KeyEntries {
        queue: field::<Option<&[u8]>>(row, "queue")?.map(<[u8]>::to_vec),
        key,
        first_kept: field(row, "first_kept_id")?,
        entries: count(row, "entries")?,
        first: row::place(row)?,
        has_failed: field::<Option<bool>>(row, "has_failed")?.unwrap_or(true),
    })
}

/// Reads marked entries in order. Unless overtaking is allowed, a damaged entry blocks later entries with the same key.
fn read_marked(rows: &[Row], is_overtaking: bool) -> Result<Vec<Marked>, Error> {
    let mut damaged: BTreeSet<&[u8]> = BTreeSet::new();
    let mut all = Vec::with_capacity(rows.len());
    for row in rows {
        let queue: Option<&[u8]> = field(row, "queue")?;
        if queue.is_some_and(|queue| damaged.contains(queue)) {
            continue;
        }
        let one = marked(row)?;
        if one.fetched.is_some() && one.request != Request::Drop && !is_overtaking {
            damaged.extend(queue);
        }
        all.push(one);
    }
    Ok(all)
}

/// Reads a marked entry. A damaged entry carries the reason why it cannot be replayed, but can still be dropped.
fn marked(row: &Row) -> Result<Marked, Error> {
    let id = DeadLetterId(field(row, "id")?);
    let (entry, fetched) = match row::read(row) {
        Ok((_, entry)) => (entry, None),
        Err(Error::Value { field, .. }) => (row::read_damaged(row)?, Some(Err(damaged_entry(id, field)))),
        Err(error) => return Err(error),
    };
    let request = match field(row, "state")? {
        "replay" if field(row, "accepts_changed")? => Request::ReplayChanged,
        // A deferred entry needs no mark.
        "replay" | "waiting" => Request::Replay,
        "drop" => Request::Drop,
        _ => return Err(Error::Value { id: id.0, field: "state" }),
    };
    Ok(Marked { id, request, letter: entry, fetched })
}

fn damaged_entry(id: DeadLetterId, column: &str) -> Problem {
    let what = format!("the column {column} of the dead letter has an invalid value");
    let hint = Hint::new("correct it in walpost.dead_letter and replay the entry, or drop it with: ")
        .walpost(format!("dlq drop --id {}", id.0));
    Problem::new(codes::DLQ_ENTRY_DAMAGED, what).hint(hint)
}

/// Reads an entry's cause from its reason alone. That shows whether it is deferred, and [`Probes`] ignores all others.
fn cause_for_probes(row: &Row) -> Result<Cause, Error> {
    let bytes = field::<Option<&str>>(row, "reason")?.and_then(text::read);
    let reason = String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default();
    Ok(Cause::from_stored(CauseKind::Route, &reason))
}

/// Reads a count, which is never negative.
fn count(row: &Row, column: &'static str) -> Result<u64, Error> {
    let number: i64 = field(row, column)?;
    Ok(u64::try_from(number).unwrap_or_default())
}

fn table_names(keys: &[Row]) -> Result<TableNames, Error> {
    let mut names = TableNames::new();
    for key in keys {
        let name = TableName { schema: field(key, "outbox_schema")?, table: field(key, "outbox_table")? };
        let ids: Vec<&[u8]> = field(key, "relation_ids")?;
        for id in ids.into_iter().filter_map(<[u8]>::first_chunk) {
            names.entry(u32::from_be_bytes(*id)).or_default().insert(name.clone());
        }
    }
    Ok(names)
}
