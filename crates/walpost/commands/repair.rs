//! `walpost repair`: diagnoses a mismatch between the server, the slot and the checkpoint, lists the recovery options,
//! and runs one of them.
//!
//! The command changes nothing unless it is given an option and `--yes`. It prints what an option loses or duplicates
//! before running it. It never runs alongside a relay: if a process is using the slot or holds the checkpoint file, the
//! command names that process and stops.

mod backfills;
mod dead_letters;
mod fill;
mod gap;
mod json;
mod options;
mod order;
mod recreate;
mod show;

use std::time::Duration;

use tokio::task::LocalSet;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::wal::startup;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::setup::Facts;
use walpost_postgres::admin::{failover, inspect, preflight, setup};
use walpost_postgres::client::sql;
use walpost_postgres::internal::horizon::Horizon;

use super::Outcome;
use crate::backends::checkpoint::AnyStore;
use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::coverage::Occasion;
use crate::operations::history::Audit;
use crate::operations::rows::origin;
use crate::operations::{coverage, long_reads, patterns};

/// Long, because counting the rows of a large outbox table is slow.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(600);

/// The arguments of `walpost repair`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The recovery option to run. `None` lists all options.
    pub way: Option<RecoveryOption>,
    /// The settings for filling the gap, which also apply to previews.
    pub fill: Fill,
    /// Whether to print the report as JSON.
    pub is_json: bool,
    /// Whether to apply the option (`--yes`) instead of previewing it.
    pub is_agreed: bool,
}

/// A way to recover when the relay refuses to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryOption {
    /// Continue from the slot's confirmed position.
    AdoptSlot,
    /// Recreate the slot and accept the loss of the rows in the gap.
    Recreate,
    /// Recreate the slot and publish the rows in the gap from the outbox tables.
    Fill,
}

/// The settings of `walpost repair --fill`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fill {
    /// How long before the checkpoint's commit time the fill starts.
    pub margin: Duration,
    /// `--since`: the fill includes the rows from this time on. It starts earlier if the gap does.
    pub since: Option<Timestamp>,
    /// The column that holds each row's insert time.
    pub by: Option<String>,
    /// Whether to skip the check for deleted rows, because the operator knows that none were deleted.
    pub rows_are_kept: bool,
    /// Whether to skip rows that cannot be published.
    pub skips_bad: bool,
}

impl Default for Fill {
    fn default() -> Self {
        let margin = Duration::from_secs(300);
        Self { margin, since: None, by: None, rows_are_kept: false, skips_bad: false }
    }
}

/// Prints the diagnosis, or previews or runs a recovery option.
///
/// # Errors
/// The database is unreachable, or the chosen option is not possible.
pub async fn repair(settings: Settings, request: Repair) -> Outcome {
    repair_with(settings, request, None).await
}

/// Like [`repair`], with a note for the audit trail.
pub(crate) async fn repair_with(settings: Settings, request: Repair, note: Option<String>) -> Outcome {
    let audit = Audit::new(&settings, note.as_deref(), &[]);
    crate::operations::polled::require_wal(&settings, "walpost repair")?;
    LocalSet::new().run_until(long_reads::command(&settings, run(&settings, request, &audit))).await
}

async fn run(configured: &Settings, request: Repair, audit: &Audit<'_>) -> Outcome {
    let settings = patterns::expand(configured.clone()).await?;
    let mut diagnosis = Diagnosis::read(configured, &settings).await?;
    if let Some(warning) = &diagnosis.stale_warning {
        // A report may use a checkpoint that could be stale, but a recovery option must not.
        if request.way.is_some() {
            return Err(CommandError::with_message(Exit::Unreachable, warning));
        }
        complain!("{warning}");
    }
    match request.way {
        None => show::report(&settings, &diagnosis, &request).await,
        Some(RecoveryOption::AdoptSlot) => recreate::adopt(&settings, &mut diagnosis, request.is_agreed).await,
        Some(RecoveryOption::Recreate) => recreate::recreate(&settings, &mut diagnosis, request.is_agreed).await,
        Some(RecoveryOption::Fill) => fill::fill(settings, diagnosis, &request, audit).await,
    }
}

/// The state of the server, the slot and the checkpoint, with the connections used to read it.
struct Diagnosis {
    /// The settings before their table patterns were expanded.
    configured: Settings,
    sql: sql::Session,
    store: AnyStore,
    facts: Facts,
    server: ServerState,
    slot: Option<SlotState>,
    stored: Option<Checkpoint>,
    /// The relay's horizon. Without a checkpoint, the operator decides where a fill starts.
    horizon: Option<Horizon>,
    /// Why a newer checkpoint than `stored` may exist.
    stale_warning: Option<String>,
    state: StartState,
    /// The state without the checkpoint, whose problems would hide those of the slot.
    slot_alone: StartState,
    /// Whether the checkpoint table exists or is not needed.
    can_store_checkpoint: bool,
}

impl Diagnosis {
    /// Returns the reason why the stream would miss rows of an outbox, if there is one.
    fn publication_problem(&self, settings: &Settings) -> Option<Finding> {
        let dropped = self.facts.tables.iter().filter(|table| table.found.is_none());
        let missing: Vec<TableName> = dropped.map(|table| table.subject.table.clone()).collect();
        preflight::gap(&self.facts.publications, &missing, &factory::subject(settings))
    }

    async fn read(configured: &Settings, settings: &Settings) -> Result<Self, CommandError> {
        let connection = settings.source().connection();
        let sql = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
        let setup = factory::setup(settings, false);
        let facts = setup::facts(&sql, &setup).await?;
        let slot = inspect::slot_state(&sql, settings.source().slot()).await?;
        let mut store = factory::store(settings);
        let can_store_checkpoint = !setup.with_checkpoint_table || facts.has_checkpoint_table;
        let (stored, stale_warning) = match can_store_checkpoint {
            true => store.peek().await?,
            false => (None, None),
        };
        let server = inspect::server_state(&sql, connection).await?;
        let state = startup::compare(&server, slot.as_ref(), stored.as_ref(), &factory::wanted(settings));
        let slot_alone = startup::compare(&server, slot.as_ref(), None, &factory::wanted(settings));
        let horizon = origin::horizon(&sql, settings, &server, stored.as_ref()).await?;
        let horizon = horizon.filter(|_| stored.is_some());
        let configured = configured.clone();
        Ok(Self {
            configured,
            sql,
            store,
            facts,
            server,
            slot,
            stored,
            horizon,
            stale_warning,
            state,
            slot_alone,
            can_store_checkpoint,
        })
    }

    /// Returns the checkpoint, unless it belongs to a WAL history other than this server's.
    fn checkpoint_in_this_history(&self) -> Option<&Checkpoint> {
        let is_elsewhere = matches!(self.state, StartState::Promoted { .. } | StartState::OtherCheckpoint { .. });
        self.stored.as_ref().filter(|stored| !is_elsewhere && self.server.has_checkpoint(stored))
    }

    /// Returns the WAL range of the gap, if both ends are known.
    fn gap_range(&self) -> Option<(Lsn, Lsn)> {
        let stored = self.stored.as_ref()?;
        match &self.state {
            StartState::SlotMissing { position, .. } => Some((*position, self.server.flushed)),
            StartState::SlotLost { .. } | StartState::SlotUnfinished { .. } => {
                Some((stored.position, self.server.flushed))
            }
            StartState::SlotAhead { confirmed, position, .. } => Some((*position, *confirmed)),
            _ => None,
        }
        .filter(|(from, to)| from <= to)
    }

    /// Returns whether to create a failover slot: the configuration asks for one and the server supports it.
    fn is_for_standbys(&self, settings: &Settings) -> bool {
        settings.source().is_for_standbys() && self.facts.version >= failover::FIRST_VERSION
    }

    /// Returns the reason why no recovery option may change the slot, if there is one.
    fn slot_blocker(&self) -> Option<String> {
        let message = self.slot_alone.message();
        match &self.slot_alone {
            StartState::SlotBusy { in_creation: true, .. } => {
                Some(format!("{message}; wait until the slot has been created"))
            }
            StartState::SlotBusy { .. } => Some(format!("{message}; stop it first")),
            StartState::InRecovery => Some(message),
            StartState::WrongDatabase { .. } => {
                Some(format!("{message}; a copy of a database needs its own source.slot"))
            }
            StartState::SlotPhysical { .. } | StartState::SlotTemporary { .. } | StartState::WrongPlugin { .. } => {
                Some(format!("{message}, so it belongs to another application; set source.slot to a different name"))
            }
            _ => {
                let slot = self.slot.as_ref()?;
                let pid = slot.active_pid?;
                Some(format!("[slot_busy] the slot \"{}\" is in use by server process {pid}; stop it first", slot.name))
            }
        }
    }

    /// Fails if the slot must not be changed.
    fn ensure_slot_can_change(&self) -> Result<(), CommandError> {
        match self.slot_blocker() {
            None => Ok(()),
            Some(message) if self.state.start().is_some() || self.state.exit_code() == 0 => {
                Err(CommandError::with_message(Exit::SlotBusy, message))
            }
            Some(message) => Err(CommandError::with_message(Exit::of_start(&self.state), message)),
        }
    }

    /// Takes the lock that excludes other repairs of this slot, and updates the coverage periods: the periods in which
    /// the relay followed an outbox without a break.
    ///
    /// With `may_skip_rows`, ends all those periods, so that pruning does not take skipped rows for published ones.
    async fn lock(&self, settings: &Settings, may_skip_rows: bool) -> Result<(), CommandError> {
        let slot = settings.source().slot();
        let locked = walpost_postgres::admin::repair::lock(&self.sql, slot).await?;
        locked.map_err(|pid| {
            let process = pid.map(|pid| format!(" (server process {pid})")).unwrap_or_default();
            CommandError::with_message(
                Exit::SlotBusy,
                format!("[repair_in_progress] another session{process} is repairing the slot \"{slot}\""),
            )
        })?;
        origin::claim(&self.sql, &self.configured, &self.server, self.stored.as_ref()).await?;
        let updated = match may_skip_rows {
            true => coverage::end_all(&self.sql, settings).await,
            false => coverage::update(&self.sql, &self.configured, Occasion::Change).await,
        };
        updated.map_err(CommandError::from)
    }
}

/// Returns the error for a recovery option that is not possible.
fn impossible(reasons: &[String]) -> CommandError {
    CommandError::with_messages(Exit::SourceRefused, reasons)
}
