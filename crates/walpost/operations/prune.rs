//! Removes the expired outbox rows that are proven to be published. `walpost prune` and `[retention]` both use it.
//!
//! [`rows`](super::rows) says which those are.

pub(crate) mod archive;
mod audit;
mod locks;
mod other_readers;
mod poll;
mod target;
mod unproven_rows;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use archive::Archive;
pub(crate) use poll::PolledTarget;
pub(crate) use target::Target;
pub(crate) use unproven_rows::unproven_hint;
use walpost_core::codes;
use walpost_core::continuity::OpenGap;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::quoting::shell_word;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::identifier::{quote_identifier, quote_literal, quote_table};
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::retention::other_relays::{self, OtherRelay};
use walpost_postgres::retention::partitions::upkeep::{self, Obstacle, Upcoming};
use walpost_postgres::retention::proof::{Confirmed, Proof};
use walpost_postgres::retention::side_effects::{self, SideEffects};
use walpost_postgres::retention::{Criteria, may_delete, partitions};
use walpost_postgres::snapshot::local_time::earliest_from;
use walpost_postgres::snapshot::{Table, Time};

use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::rows::coverage;
use crate::operations::rows::dead_letters::DeadLetters;
use crate::operations::rows::discarded::Expiring;
use crate::operations::rows::proof::{Prover, set_up_hint, unproven};
use crate::operations::rows::tables::{self, Readable};
use crate::operations::setting_up::support;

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
    /// The only outbox to prune.
    pub(crate) outbox: Option<&'a TableName>,
    /// Whether an operator also gives up the rows that may never have been sent.
    pub(crate) includes_unproven: bool,
    /// How long to try again while another transaction's lock keeps a partition or a batch.
    pub(crate) lock_wait: Duration,
}

impl<'a> Request<'a> {
    /// Requests the published rows of all outboxes.
    pub(crate) fn of(older_than: Duration, archive: Option<&'a Path>) -> Self {
        Self { older_than, by: None, archive, outbox: None, includes_unproven: false, lock_wait: Duration::ZERO }
    }
}

/// What the relay is known to have settled.
#[derive(Debug)]
pub(crate) struct Settled {
    pub(crate) confirmed: Confirmed,
    /// The open dead letters. They must be read after the horizon.
    pub(crate) dead_letters: DeadLetters,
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
    let prover = Prover::load(sql, settings).await?;
    let outboxes: Vec<TableName> = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    let side_effects = SideEffects::watch(sql, &outboxes).await?;
    let server = inspect::server_state(sql, settings.connection()).await?;
    let now = repair::now(sql).await?;
    let gaps = if request.includes_unproven { unproven_rows::open_gaps(sql, settings).await? } else { Vec::new() };
    let inspector = Inspector { sql, settings, request, settled, prover, side_effects, gaps, server, now };
    let mut targets = Vec::new();
    for outbox in settings.outboxes().iter().filter(|outbox| request.outbox.is_none_or(|only| *only == outbox.table)) {
        targets.push(inspector.target(outbox).await.map_err(CommandError::from));
    }
    Ok(targets)
}

/// Reports the problems that would keep the relay from pruning. It keeps the periods itself, so those are not checked.
pub(crate) async fn findings(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let Some(older_than) = settings.retention().older_than else { return Ok(Vec::new()) };
    let request = Request::of(older_than, None);
    let publications = coverage::publications(sql, settings).await?;
    let mut problems = Vec::new();
    for outbox in settings.outboxes().iter() {
        match open(sql, settings, outbox, &publications, request).await {
            Err(SetupError::Postgres(error)) => return Err(error),
            opened => {
                problems.extend(opened.err().into_iter().flat_map(|error| CommandError::from(error).problems));
            }
        }
    }
    if !settings.source().may_create() && !RelayTable::Coverage.is_usable(sql).await? {
        let what = "the role cannot read and write walpost.coverage";
        problems.push(Problem::new(codes::PRUNE_UNPROVEN, what).hint(set_up_hint(settings)));
    }
    Ok(problems.into_iter().map(|problem| Finding::of(Severity::Warning, "retention", problem)).collect())
}

/// Warns about what keeps a prune or the maintenance of partitions from doing its work on an existing outbox.
pub(crate) async fn table_findings(
    sql: &sql::Session,
    table: &TableName,
    is_pruned: bool,
) -> Result<Vec<Finding>, PostgresError> {
    let subject = Subject::outbox(table);
    let mut findings = Vec::new();
    if is_pruned && let Some(key) = side_effects::cascading_key(sql, table).await? {
        let message = format!(
            "the foreign key \"{key}\" changes other rows of the table when one is deleted, and a prune stops when \
             that happens"
        );
        findings.push(Finding::warning(codes::PRUNE_CASCADE, &subject, message, "remove its ON DELETE action"));
    }
    if !partitions::is_maintained(sql, table).await? {
        return Ok(findings);
    }
    if is_pruned && !upkeep::can_drop(sql).await? {
        let message = "the role cannot run walpost.drop_watched_partition, so a prune deletes the rows of expired \
                       partitions and leaves them empty";
        let hint = match upkeep::owner_without_usage(sql).await? {
            Some(owner) => Hint::new("the function's owner cannot use its schema, so run: ")
                .sql(format!("GRANT USAGE ON SCHEMA walpost TO {owner}")),
            None => support::remedy(sql).await?,
        };
        findings.push(Finding::warning(codes::PARTITIONS_NOT_DROPPED, &subject, message, hint));
    }
    if let Some(obstacle) = upkeep::obstacle(sql, table).await? {
        findings.push(partitions_obstructed(table, obstacle));
    } else if upkeep::upcoming(sql, table).await? == Upcoming::Blocked {
        findings.push(partitions_blocked(table));
    }
    Ok(findings)
}

fn partitions_obstructed(table: &TableName, obstacle: Obstacle) -> Finding {
    let (cause, hint) = match obstacle {
        Obstacle::Owner(role) => (
            "it has another owner than walpost's functions",
            Hint::new("give its partitions and the partition functions in the schema walpost to its owner, or run: ")
                .sql(format!("ALTER TABLE {} OWNER TO {role}", quote_table(table))),
        ),
        Obstacle::Names(statements) => {
            ("it was renamed or moved without its partitions", Hint::new("as its owner, run: ").sql(statements))
        }
    };
    let message = format!("the relay cannot create its daily partitions, because {cause}");
    Finding::warning(codes::PARTITIONS_NOT_CREATED, Subject::outbox(table), message, hint)
}

/// Returns the warning about a default partition that is too large for new partitions.
fn partitions_blocked(table: &TableName) -> Finding {
    let message = "new rows go to the default partition, which is too large to create daily partitions beside it: the \
                   server would block all writers while it reads that partition";
    let remedy = Hint::new("at a quiet time, run: ")
        .sql(format!("SELECT walpost.add_partitions({})", quote_literal(&quote_table(table))))
        .text(", and repeat that weekly until pruning has emptied the default partition");
    Finding::warning(codes::PARTITIONS_NOT_CREATED, Subject::outbox(table), message, remedy)
}

/// Explains why rows stay for another relay, and how to release them.
pub(crate) fn other_relay_reason(relay: &OtherRelay) -> Hint {
    let name = quote_literal(&relay.name);
    let reason = format!(
        "the relay {:?} has not confirmed them, has missed them, or has open dead letters in Kafka. If it is retired, \
         use the command `remove` with its file. Without that file, run: ",
        relay.name
    );
    Hint::new(reason).sql(format!(
        "DELETE FROM walpost.coverage WHERE relay = {name}; DELETE FROM walpost.coverage_range WHERE relay = {name}"
    ))
}

/// Checks the privileges and the time column.
async fn open(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    publications: &[Publication],
    request: Request<'_>,
) -> Result<Readable, SetupError> {
    let readable = tables::open(sql, settings, outbox, publications, request.by).await?;
    require_delete(sql, settings, outbox).await?;
    if !request.older_than.is_zero() {
        readable.require_time()?;
    }
    Ok(readable)
}

async fn require_delete(sql: &sql::Session, settings: &Settings, outbox: &Outbox) -> Result<(), SetupError> {
    let Some(access) = repair::outbox(sql, &outbox.table).await? else { return Ok(()) };
    if may_delete(sql, access.id).await? {
        return Ok(());
    }
    let role = inspect::role(sql).await?.name;
    let hint = match settings.pattern_of(&outbox.table) {
        // `init` grants nothing on the tables of a pattern.
        Some(_) => {
            let role = quote_identifier(&role);
            Hint::new("as the owner, run: ").sql(format!("GRANT DELETE ON {} TO {role}", quote_table(&outbox.table)))
        }
        None => Hint::as_owner(format!("init --with-prune --grant-to {}", shell_word(&role))),
    };
    let what = format!("the role cannot delete the rows of {}", outbox.table);
    Err(CommandError::refusal(Problem::new(codes::OUTBOX_DELETE_DENIED, what).hint(hint)).into())
}

fn cascade_error(table: &TableName) -> SetupError {
    let cause = "deleting its published rows also deletes or changes other outbox rows, which may be unpublished, so \
                 the batch was rolled back";
    let hint = "remove the foreign key's ON DELETE action, or the trigger or rule that does this. If there is none, \
                turn track_counts on";
    let problem = Problem::new(codes::PRUNE_CASCADE, format!("cannot prune {table}")).cause(cause).hint(hint);
    CommandError::refusal(problem).into()
}

struct Inspector<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    request: Request<'a>,
    settled: &'a Settled,
    prover: Prover<'a>,
    side_effects: SideEffects,
    /// The open gaps, if the request includes unproven rows.
    gaps: Vec<OpenGap>,
    server: ServerState,
    now: Timestamp,
}

impl Inspector<'_> {
    async fn target(&self, outbox: &Outbox) -> Result<Target, SetupError> {
        let Self { sql, settings, request, settled, .. } = *self;
        let readable = open(sql, settings, outbox, &self.prover.publications, request).await?;
        let proven = self.prover.proof(outbox, &readable).await?.state(settled.confirmed);
        let Readable { table, zone, .. } = &readable;
        let drops_partitions = table.time == Time::Column(partitions::COLUMN.to_owned())
            && partitions::is_maintained(sql, &table.name).await?
            && upkeep::can_drop(sql).await?;
        // Dropping a partition leaves no dead tuples, so its rows wait until the whole day has expired.
        let unit = if drops_partitions && request.older_than >= DAY { DAY_MICROS } else { 1 };
        let cutoff = self.now.before(request.older_than).postgres_micros();
        let cutoff = Timestamp::from_postgres_micros(cutoff - cutoff.rem_euclid(unit));
        let has_cutoff = !request.older_than.is_zero();
        let mut criteria = Criteria {
            cutoff: has_cutoff.then_some(earliest_from(sql, cutoff, zone.as_deref()).await?),
            id_column: tables::id_path(outbox),
            ..Criteria::default()
        };
        // The DLQ table is read last, because another relay may release a row as soon as its entry is there.
        let slot = settings.slot();
        let mut other_relays =
            other_relays::other_relays(sql, settings.name(), slot, &self.server, table, &criteria.id_column).await?;
        other_relays.sort_by_key(|relay| relay.released_xid);
        other_readers::in_wal_mode(sql, settings, &table.name, other_relays.first()).await?;
        criteria.dead_letters = self.dead_letters(table, other_relays.first()).await?;
        let mut state = proven.clone();
        if request.includes_unproven {
            unproven_rows::ensure_removable(sql, table, &criteria, &self.gaps).await?;
            state = Proof::waived().state(settled.confirmed);
        }

        let open = |directory| Archive::open(directory, &table.name, self.now, settings.archive_key());
        Ok(Target {
            state,
            proven,
            expiring: Expiring::new(sql, settings, outbox, &readable, criteria.cutoff).await?,
            archive: request.archive.map(open).transpose()?,
            table: table.clone(),
            criteria,
            side_effects: self.side_effects.clone(),
            cutoff: has_cutoff.then_some(cutoff),
            other_relays,
            lock_wait: request.lock_wait,
            partitions_before: drops_partitions.then_some(cutoff),
        })
    }

    /// Returns the event IDs of the open dead letters of this relay and of others.
    async fn dead_letters(&self, table: &Table, other: Option<&OtherRelay>) -> Result<Vec<String>, SetupError> {
        let mut ids: BTreeSet<String> =
            self.settled.dead_letters.of_table(self.settings, &table.name).into_keys().collect();
        match (other_relays::open_event_ids(self.sql, &table.name, table.id).await?, other) {
            (Some(in_table), _) => ids.extend(in_table),
            (None, None) => {}
            (None, Some(OtherRelay { name, .. })) => {
                let cause = format!("the role cannot read the dead letters of the relay {name:?}");
                return Err(unproven(&table.name, &cause, "grant it all privileges on walpost.dead_letter"));
            }
        }
        Ok(ids.into_iter().collect())
    }
}
