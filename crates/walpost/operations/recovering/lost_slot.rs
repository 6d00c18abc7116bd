//! Diagnoses a mismatch between the server, the slot and the checkpoint, for `walpost repair` and the automatic fill.

pub(crate) mod analysis;
pub(crate) mod backfills;
pub(crate) mod dead_letters;
pub(crate) mod facts;
mod start;
pub(crate) mod unfinished;

use std::time::Duration;

use walpost_core::codes;
use walpost_core::continuity::Occasion;
use walpost_core::position::Checkpoint;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::quoting::shell_word;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_core::wal::startup;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::{checks, failover, inspect};
use walpost_postgres::client::connection::Endpoint;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::horizon::Horizon;
use walpost_postgres::own_records::origin::horizon_before_upgrade;
use walpost_postgres::set_up::Facts;

use crate::backends::checkpoint::AnyStore;
use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::start_problem;
use crate::operations::recovering::continuity;
use crate::operations::rows::origin;
use crate::operations::setting_up::{setup, wanted};

/// Long, because counting the rows of a large outbox table is slow.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(600);

/// The settings of `walpost repair --fill`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fill {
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
    /// Whether the database was restored, so that the rows may have the commit times of the restore.
    pub is_restored: bool,
}

impl Fill {
    /// Returns the arguments of the command that runs this fill.
    pub(crate) fn arguments(&self) -> String {
        let mut arguments = if self.is_restored { "repair --restored" } else { "repair --fill" }.to_owned();
        if let Some(since) = self.since {
            arguments.push_str(&format!(" --since {}", since.to_rfc3339()));
        }
        if self.margin != Self::default().margin {
            arguments.push_str(&format!(" --margin {}s", self.margin.as_millis().div_ceil(1000)));
        }
        if let Some(by) = &self.by {
            arguments.push_str(&format!(" --by {}", shell_word(by)));
        }
        if self.rows_are_kept {
            arguments.push_str(" --rows-are-kept");
        }
        if self.skips_bad {
            arguments.push_str(" --skip-bad");
        }
        arguments
    }
}

impl Default for Fill {
    fn default() -> Self {
        let margin = Duration::from_secs(300);
        Self { margin, since: None, by: None, rows_are_kept: false, skips_bad: false, is_restored: false }
    }
}

/// How a diagnosis treats a damaged checkpoint, or a missing topic for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDamage {
    Fail,
    /// It counts as absent, because the caller replaces it.
    Ignore,
}

/// The state of the server, the slot and the checkpoint, with the connections used to read it.
pub(crate) struct Diagnosis {
    /// The settings before their table patterns were expanded.
    pub(crate) configured: Settings,
    pub(crate) sql: sql::Session,
    pub(crate) store: AnyStore,
    pub(crate) facts: Facts,
    pub(crate) server: ServerState,
    pub(crate) slot: Option<SlotState>,
    pub(crate) stored: Option<Checkpoint>,
    /// The relay's horizon. Without a checkpoint, the operator decides where a fill starts.
    pub(crate) horizon: Option<Horizon>,
    /// The horizon from before `pg_upgrade`. It adds the unsettled rows to a fill, and proves nothing for a prune.
    pub(crate) horizon_before_upgrade: Option<i64>,
    /// Whether the store has a checkpoint that cannot be read.
    pub(crate) is_damaged: bool,
    /// Why a newer checkpoint than `stored` may exist.
    pub(crate) stale_warning: Option<Problem>,
    pub(crate) state: StartState,
    /// The state without the checkpoint, whose problems would hide those of the slot.
    slot_alone: StartState,
    /// Whether the checkpoint table exists or is not needed.
    can_store_checkpoint: bool,
    /// Whether the relay fills by itself, so that no operator can add an option.
    pub(crate) is_automatic: bool,
}

impl Diagnosis {
    /// Returns the reason why the stream would miss rows of an outbox, if there is one.
    pub(crate) fn publication_problem(&self, settings: &Settings) -> Option<Finding> {
        let dropped = self.facts.outboxes.iter().filter(|table| table.found.is_none());
        let missing: Vec<TableName> = dropped.map(|table| table.subject.table.clone()).collect();
        let slot = setup::slot_condition(&self.state);
        checks::unpublished_outbox(&self.facts.publications, &missing, &factory::subject(settings), slot)
    }

    /// Reads the state of the primary, or of the given server.
    pub(crate) async fn read(
        configured: &Settings,
        settings: &Settings,
        endpoint: Option<&Endpoint>,
        on_damage: OnDamage,
    ) -> Result<Self, CommandError> {
        let connection = settings.connection();
        let sql = match endpoint {
            Some(endpoint) => sql::Session::connect_to(connection, endpoint, STATEMENT_TIMEOUT).await?,
            None => sql::Session::connect(connection, STATEMENT_TIMEOUT).await?,
        };
        let wanted = wanted::by_check(settings);
        let mut facts = Facts::read(&sql, &wanted).await?;
        facts.role = inspect::verified_role(&sql, connection).await?;
        let slot = inspect::slot_state(&sql, settings.slot()).await?;
        let mut store = factory::store(settings);
        let can_store_checkpoint = !wanted.requires(RelayTable::Checkpoint) || facts.has(RelayTable::Checkpoint);
        let peeked = if can_store_checkpoint { store.peek().await } else { Ok((None, None)) };
        let is_damaged = peeked.as_ref().is_err_and(|error| error.problem().code == codes::CHECKPOINT_DAMAGED);
        // The new checkpoint creates its topic.
        let lacks_topic = peeked.as_ref().is_err_and(|error| error.is_missing_topic());
        let is_replaced = (is_damaged || lacks_topic) && on_damage == OnDamage::Ignore;
        let (stored, stale_warning) = if is_replaced { (None, None) } else { peeked? };
        let server = inspect::server_state(&sql, connection).await?;
        let state = unfinished::start_state(&sql, settings, &server, slot.as_ref(), stored.as_ref()).await?;
        let slot_alone = startup::compare(&server, slot.as_ref(), None, &factory::wanted(settings));
        let horizon = origin::horizon(&sql, settings, &server, stored.as_ref()).await?;
        let horizon = horizon.filter(|_| stored.is_some());
        let horizon_before_upgrade = match stored {
            Some(_) => horizon_before_upgrade(&sql, settings.name(), &server).await?,
            None => None,
        };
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
            horizon_before_upgrade,
            is_damaged,
            stale_warning,
            state,
            slot_alone,
            can_store_checkpoint,
            is_automatic: false,
        })
    }

    /// Returns the checkpoint, unless it belongs to a WAL history other than this server's.
    pub(crate) fn checkpoint_in_this_history(&self) -> Option<&Checkpoint> {
        let is_elsewhere = matches!(self.state, StartState::Promoted { .. } | StartState::OtherCheckpoint { .. });
        self.stored.as_ref().filter(|stored| !is_elsewhere && self.server.has_checkpoint(stored))
    }

    /// Returns the WAL range of the gap, if both ends are known.
    pub(crate) fn lost_range(&self) -> Option<(Lsn, Lsn)> {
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
    pub(crate) fn is_for_standbys(&self, settings: &Settings) -> bool {
        settings.source().is_for_standbys() && self.facts.version >= failover::FIRST_VERSION
    }

    /// Returns the reason why no recovery option may change the slot, if there is one.
    pub(crate) fn slot_blocker(&self) -> Option<Problem> {
        let problem = || start_problem(&self.slot_alone);
        match &self.slot_alone {
            StartState::SlotBusy { in_creation: true, .. } => {
                Some(problem().hint("wait until the slot has been created"))
            }
            StartState::SlotBusy { .. } => {
                Some(problem().hint("first stop all instances of the relay, or any other reader"))
            }
            StartState::InRecovery => Some(problem().without_hint()),
            StartState::WrongDatabase { .. } => Some(problem().hint("a copy of a database needs its own source.slot")),
            StartState::SlotPhysical { .. } | StartState::SlotTemporary { .. } | StartState::WrongPlugin { .. } => {
                let mut problem = problem();
                problem.what += ", so it belongs to another application";
                Some(problem.hint("set source.slot to a different name"))
            }
            _ => {
                let slot = self.slot.as_ref()?;
                let what = format!("the slot \"{}\" is in use by server process {}", slot.name, slot.active_pid?);
                Some(
                    Problem::new(codes::SLOT_BUSY, what)
                        .hint("first stop all instances of the relay, or any other reader"),
                )
            }
        }
    }

    /// Fails if the slot must not be changed.
    pub(crate) fn ensure_slot_can_change(&self) -> Result<(), CommandError> {
        match self.slot_blocker() {
            None => Ok(()),
            Some(problem) if self.state.start().is_some() || self.state.exit_code() == 0 => {
                Err(CommandError::new(Exit::SlotBusy, problem))
            }
            Some(problem) => Err(CommandError::new(Exit::of_start(&self.state), problem)),
        }
    }

    /// Updates the coverage periods: the periods in which the relay followed an outbox without a break.
    ///
    /// With `may_skip_rows`, ends all those periods, so that pruning does not take skipped rows for published ones.
    pub(crate) async fn begin_repair(&self, may_skip_rows: bool) -> Result<(), CommandError> {
        let Self { sql, configured, .. } = self;
        continuity::claim(sql, configured, &self.server, self.stored.as_ref()).await?;
        if may_skip_rows {
            continuity::record_gaps(sql, configured).await?;
        }
        continuity::apply(sql, configured, if may_skip_rows { Occasion::Skip } else { Occasion::Fill }).await?;
        Ok(())
    }
}

/// Returns the error for a recovery option that is not possible.
pub(crate) fn impossible(reasons: &[Problem]) -> CommandError {
    CommandError::of_all(Exit::SourceRefused, reasons)
}
