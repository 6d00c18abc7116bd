//! Removes the expired outbox rows that are proven to be published. `walpost prune` and `[retention]` both use it.
//!
//! [`walpost_postgres::retention`] describes the proof.

pub(crate) mod archive;
mod poll;

use std::path::Path;
use std::time::Duration;

use archive::Archive;
pub(crate) use poll::PolledTarget;
use tokio::time::sleep;
use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::{OutboxSubject, Publication};
use walpost_postgres::admin::{inspect, preflight, repair};
use walpost_postgres::client::identifier::{quote_identifier, quote_table};
use walpost_postgres::client::sql;
use walpost_postgres::retention::coverage::{Period, Periods};
use walpost_postgres::retention::partitions::{self, Partition};
use walpost_postgres::retention::{Criteria, Pruner, Removed, Tally, may_delete};
use walpost_postgres::snapshot::{Table, Time};

use crate::backends::coverage;
use crate::backends::dlq_admin::EventIds;
use crate::backends::setup::{SetupError, postgres_error, writers};
use crate::backends::tables::Readable;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};

const SET_UP: &str = "run: walpost init --with-coverage (add --grant-to ROLE for another role), and restart the relay";

const DAY: Duration = Duration::from_hours(24);
const DAY_MICROS: i64 = 24 * 3600 * 1_000_000;

/// Which rows to remove, and where to archive them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    /// With zero, every row has expired.
    pub(crate) older_than: Duration,
    /// The time column, in place of the configured or usual one.
    pub(crate) by: Option<&'a str>,
    pub(crate) archive: Option<&'a Path>,
}

/// What the relay is known to have settled.
#[derive(Debug)]
pub(crate) struct Settled {
    /// The relay has confirmed every transaction that is older than this one.
    pub(crate) horizon: u32,
    /// The open dead letters. They must be read after the horizon.
    pub(crate) dead_letters: EventIds,
}

/// An outbox that may be pruned.
#[derive(Debug)]
pub(crate) struct Target {
    table: Table,
    pub(crate) period: Period,
    criteria: Criteria,
    /// The time before which whole partitions are dropped, if walpost maintains them.
    partitions_before: Option<Timestamp>,
    archive: Option<Archive>,
}

/// What a prune has removed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pruned {
    pub(crate) rows: u64,
    pub(crate) partitions: u64,
}

/// Inspects each outbox table, and returns it or the reason why it must not be pruned.
pub(crate) async fn targets(
    sql: &sql::Session,
    settings: &Settings,
    request: Request<'_>,
    settled: &Settled,
) -> Result<Vec<Result<Target, CommandError>>, PostgresError> {
    let periods = match Periods::open(sql, settings.name()).await? {
        Some(periods) => periods.load().await?,
        None => Vec::new(),
    };
    let publications = coverage::publications(sql, settings).await?;
    let inspector = Inspector { sql, settings, request, settled, periods, publications, now: repair::now(sql).await? };
    let mut targets = Vec::new();
    for outbox in settings.outboxes().iter() {
        targets.push(inspector.target(outbox).await.map_err(CommandError::from));
    }
    Ok(targets)
}

/// Reports the problems that would keep the relay from pruning. It keeps the periods itself, so those are not checked.
pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let Some(older_than) = settings.retention().older_than else { return Ok(Vec::new()) };
    let request = Request { older_than, by: None, archive: None };
    let (publications, mut messages) = (coverage::publications(sql, settings).await?, Vec::new());
    for outbox in settings.outboxes().iter() {
        match open(sql, (settings, outbox), &publications, request).await {
            Err(SetupError::Postgres(error)) => return Err(error),
            opened => messages.extend(opened.err().map(|error| CommandError::from(error).to_string())),
        }
    }
    if !settings.source().may_create() && Periods::open(sql, settings.name()).await?.is_none() {
        messages.push(format!("[prune_unproven] the role cannot read and write walpost.coverage; {SET_UP}"));
    }
    let finding = |message: &String| {
        let (problem, remedy) = message.split_once("; ").unwrap_or((message, ""));
        Finding::warning("retention", problem, remedy)
    };
    Ok(messages.iter().map(finding).collect())
}

/// Checks the privileges and the time column. Also returns whether the table has such a column.
async fn open(
    sql: &sql::Session,
    (settings, outbox): (&Settings, &Outbox),
    publications: &[Publication],
    request: Request<'_>,
) -> Result<(Readable, bool), SetupError> {
    let refused = |message| CommandError::with_message(Exit::SourceRefused, message);
    let usage = |message| CommandError::with_message(Exit::Usage, message);
    let readable = Readable::open(sql, outbox, publications).await?;
    let mut readable = readable.map_err(|finding| refused(finding.without_severity()))?;
    require_delete(sql, outbox).await?;
    let has_time = readable.choose_time(settings, outbox, request.by).map_err(usage)?;
    if !has_time && !request.older_than.is_zero() {
        return Err(usage(readable.no_time_column()).into());
    }
    Ok((readable, has_time))
}

async fn require_delete(sql: &sql::Session, outbox: &Outbox) -> Result<(), SetupError> {
    let Some(access) = repair::outbox(sql, &outbox.table).await? else { return Ok(()) };
    if may_delete(sql, access.id).await? {
        return Ok(());
    }
    let (table, role) = (quote_table(&outbox.table), quote_identifier(&inspect::role(sql).await?.name));
    let message = format!(
        "[outbox_delete_denied] the role cannot delete the rows of {}; as the owner, run: GRANT DELETE ON {table} TO \
         {role}",
        outbox.table
    );
    Err(CommandError::with_message(Exit::SourceRefused, message).into())
}

/// Reads all deleted rows, archives them if there is an archive, and returns their number.
async fn consume(mut removed: Removed, archive: Option<&Archive>) -> Result<u64, SetupError> {
    if let Some(archive) = archive {
        return Ok(archive.write(removed).await?.rows);
    }
    let mut rows = 0;
    while removed.next().await?.is_some() {
        rows += 1;
    }
    Ok(rows)
}

struct Inspector<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    request: Request<'a>,
    settled: &'a Settled,
    periods: Vec<Period>,
    publications: Vec<Publication>,
    now: Timestamp,
}

impl Inspector<'_> {
    async fn target(&self, outbox: &Outbox) -> Result<Target, SetupError> {
        let Self { sql, settings, request, settled, .. } = *self;
        let refused = |message| CommandError::with_message(Exit::SourceRefused, message);
        let (readable, has_time) = open(sql, (settings, outbox), &self.publications, request).await?;
        let subject = OutboxSubject { table: outbox.table.clone(), columns: Vec::new() };
        let bypasses = preflight::bypasses(&inspect::insert_paths(sql, &[subject]).await?, &self.publications);
        if let Some(bypass) = bypasses.iter().find(|bypass| bypass.finding.severity == Severity::Error) {
            return Err(refused(bypass.finding.without_severity()).into());
        }
        let (table, period) = (readable.table, self.period(&outbox.table).map_err(refused)?);
        let is_maintained = table.time == Time::Column(partitions::COLUMN.to_owned())
            && partitions::is_maintained(sql, &table.name).await?;
        // Dropping a partition leaves no dead tuples, so its rows wait until the whole day has expired.
        let unit = if is_maintained && request.older_than >= DAY { DAY_MICROS } else { 1 };
        let cutoff = self.now.before(request.older_than).postgres_micros();
        let cutoff = Timestamp::from_postgres_micros(cutoff - cutoff.rem_euclid(unit));
        let mut criteria = Criteria::default();
        criteria.cutoff = Some(cutoff).filter(|_| !request.older_than.is_zero());
        (criteria.has_time, criteria.horizon) = (has_time, settled.horizon);
        criteria.id_column.clone_from(&outbox.router.options().table_field_event_id);
        criteria.dead_letters = settled.dead_letters.get(&table.name).into_iter().flatten().cloned().collect();
        let open = |directory| Archive::open(directory, &table.name, self.now, settings.archive_key());
        let archive = request.archive.map(open).transpose()?;
        Ok(Target { table, period, criteria, partitions_before: is_maintained.then_some(cutoff), archive })
    }

    /// Returns the outbox's period, if it is valid.
    fn period(&self, table: &TableName) -> Result<Period, String> {
        const START: &str = "start the relay with this configuration";
        let (cause, remedy) = match self.periods.iter().find(|period| period.table == *table) {
            None if !self.settings.checkpoint().is_beside_the_slot() => {
                ("checkpoint.store = \"slot\" cannot reveal a recreated or advanced slot", "choose another store")
            }
            None => ("walpost.coverage has no record of the table, or the role cannot read and write it", SET_UP),
            Some(period) if period.setup != coverage::setup_of(self.settings, &self.publications, table) => {
                ("the publication, slot, sink type or ID column differs from what the relay last used", START)
            }
            Some(period) if period.awaits_start.is_some() => ("the relay has not read the table yet", START),
            Some(period) => return Ok(period.clone()),
        };
        Err(format!("[prune_unproven] cannot prove that the rows of {table} were published: {cause}; {remedy}"))
    }
}

impl Target {
    pub(crate) fn name(&self) -> &TableName {
        &self.table.name
    }

    /// Returns the time before which rows have expired, or `None` if all have.
    pub(crate) fn cutoff(&self) -> Option<Timestamp> {
        self.criteria.cutoff
    }

    /// Counts the expired rows.
    pub(crate) async fn tally(&self, sql: &sql::Session) -> Result<Tally, CommandError> {
        let tally = async { self.pruner(sql).await?.tally(None).await };
        tally.await.map_err(|error| postgres_error(&error))
    }

    /// Removes the rows, and reports the totals after each commit. After an error, the session must not be used again.
    pub(crate) async fn prune(
        &self,
        sql: &sql::Session,
        settings: &Settings,
        mut report: impl FnMut(Pruned),
    ) -> Result<Pruned, SetupError> {
        let (pruner, retention, mut pruned) = (self.pruner(sql).await?, settings.retention(), Pruned::default());
        if let Some(before) = self.partitions_before {
            for partition in partitions::expired(sql, self.table.id, before).await? {
                if let Some(rows) = self.drop_partition(&pruner, &partition).await? {
                    pruned = Pruned { rows: pruned.rows + rows, partitions: pruned.partitions + 1 };
                    report(pruned);
                }
            }
        }
        pruner.find().await?;
        while let Some(removed) = pruner.delete(retention.batch_rows, self.archive.is_some()).await? {
            pruned.rows += consume(removed, self.archive.as_ref()).await?;
            pruner.commit().await?;
            report(pruned);
            sleep(retention.pause).await;
        }
        Ok(pruned)
    }

    /// Drops a partition if all of its rows may be removed, and returns their number.
    async fn drop_partition(&self, pruner: &Pruner<'_>, partition: &Partition) -> Result<Option<u64>, SetupError> {
        let Tally { published, unconfirmed, unproven, filtered, dead_letters, .. } =
            pruner.tally(Some(partition)).await?;
        if unconfirmed + unproven + filtered + dead_letters > 0 {
            return Ok(None);
        }
        let archived = match &self.archive {
            Some(archive) => Some(archive.write(pruner.rows_of(partition).await?).await?),
            None => None,
        };
        let is_archived = archived.as_ref().is_none_or(|archived| archived.rows == published.unsigned_abs());
        let dropped = if is_archived { pruner.drop_partition(partition, published).await } else { Ok(false) };
        // The rows are certainly still there, and will be archived again.
        if dropped.as_ref().map_or_else(writers::is_lock_conflict, |is_dropped| !is_dropped) {
            archived.into_iter().for_each(archive::Archived::discard);
        }
        Ok(dropped?.then_some(published.unsigned_abs()))
    }

    async fn pruner<'a>(&'a self, sql: &'a sql::Session) -> Result<Pruner<'a>, PostgresError> {
        Pruner::new(sql, &self.table, &self.period, self.criteria.clone()).await
    }
}
