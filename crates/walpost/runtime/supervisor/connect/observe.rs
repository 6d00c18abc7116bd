//! Step 1: reads and compares the slot, the checkpoint and the server, without acquiring anything.

use std::sync::Arc;

use walpost_core::codes;
use walpost_core::port::Checkpoints;
use walpost_core::position::Checkpoint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::sessions::announce_different_standby;
use walpost_postgres::client::sql;

use crate::backends::checkpoint::AnyStore;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::{checkpoint, factory};
use crate::exit::CommandError;
use crate::operations::reconfiguring::{confirmation, switch};
use crate::operations::recovering::lost_slot::unfinished;
use crate::runtime::supervisor::Supervisor;
use crate::runtime::supervisor::decide::AttemptEnd;
use crate::runtime::supervisor::progress::LastSession;
use crate::telemetry::events;

use super::outboxes::CheckedOutboxes;

/// The state that was read before anything was acquired.
pub(super) struct Observed {
    pub(super) point: ResumePoint,
    pub(super) outboxes: CheckedOutboxes,
}

/// Where the session will start, and the state from which that follows.
pub(super) struct ResumePoint {
    pub(super) sql: Arc<sql::Session>,
    pub(super) store: AnyStore,
    pub(super) stored: Option<Checkpoint>,
    pub(super) server: ServerState,
    /// The last session's progress, if it still applies.
    pub(super) last_session: Option<LastSession>,
    /// The stored checkpoint, advanced to the last session's progress.
    pub(super) known: Option<Checkpoint>,
    /// The position at which the session starts.
    pub(super) position: Lsn,
    /// The slot's confirmed position.
    pub(super) acknowledged: Lsn,
}

impl ResumePoint {
    /// Returns where the divergence check starts, if one is needed. See [`session::Start::retraces_from`].
    pub(super) fn retraces_from(&self) -> Option<Lsn> {
        let is_dated = self.known.as_ref().is_some_and(|known| known.commit_time.is_some());
        if is_dated && self.acknowledged < self.position { Some(self.acknowledged) } else { None }
    }
}

/// The checkpoint and server state, and the result of comparing them with the slot.
struct Compared {
    stored: Option<Checkpoint>,
    server: ServerState,
    last_session: Option<LastSession>,
    known: Option<Checkpoint>,
    state: StartState,
}

/// Returns whether the relay cannot start, but might with a different checkpoint.
fn may_depend_on_checkpoint(state: &StartState) -> bool {
    state.start().is_none() && !matches!(state, StartState::SlotBusy { .. } | StartState::InRecovery)
}

impl Supervisor {
    pub(super) async fn observe(&mut self) -> Result<Observed, AttemptEnd> {
        let point = self.read_resume_point().await?;
        let outboxes = self.check_outboxes(&point).await?;
        Ok(Observed { point, outboxes })
    }

    /// Finds where a session can start. Fails if the slot is busy, or does not fit the checkpoint.
    pub(super) async fn read_resume_point(&mut self) -> Result<ResumePoint, AttemptEnd> {
        let source = &self.settings.source().clone();
        let sql = sql::Session::connect(source.connection(), STATEMENT_TIMEOUT).await?;
        sql.keep_facts();
        self.check_synchronous_before_connecting(&sql).await?;
        // A standby must not wait for its turn only to refuse it.
        match confirmation::obstacle(&sql, &self.configured).await? {
            Some(change) if change.is_uncertain => return Err(AttemptEnd::SinkUnidentified(change.finding)),
            Some(change) => return Err(AttemptEnd::Unpublished(change.finding)),
            None => {}
        }
        let differs = self.compare_with_active_instance(&sql).await?;
        let mut store = factory::store(&self.settings);
        // Read the slot first: a relay that stops between the two reads then advances only the checkpoint.
        let slot = inspect::slot_state(&sql, source.slot()).await?;
        let mut compared = self.compare(&sql, &mut store, slot.as_ref()).await?;
        if store.can_be_hidden() && may_depend_on_checkpoint(&compared.state) {
            // Another relay's open transaction may hide this relay's last checkpoint. Wait only if the start depends on
            // that checkpoint, because opening the sink aborts a transaction left by a killed relay of the same name.
            self.await_open_transactions(&store).await?;
            compared = self.compare(&sql, &mut store, slot.as_ref()).await?;
        }
        let Compared { stored, server, last_session, known, state } = compared;
        if matches!(state, StartState::SlotBusy { .. })
            && let Some(own) = &mut self.carryover.last_session
            && let Some(stored) = &stored
        {
            own.hand_over(stored);
        }
        let (Some(position), Some(slot)) = (state.start(), slot) else {
            if matches!(state, StartState::SlotBusy { .. }) && !self.has_seen_primary() {
                // A rollout must keep the instance that has the slot.
                self.require_schema(&sql).await?;
            }
            if let StartState::SlotBusy { pid: Some(pid), .. } = state {
                if differs {
                    // The warning is not worth a standby that cannot take over.
                    let _ = announce_different_standby(&sql, source.slot()).await;
                }
                self.standby.begin(sql, pid);
            }
            return Err(self.no_start(state));
        };
        self.require_schema(&sql).await?;
        events::start(&state);
        let acknowledged = slot.confirmed.unwrap_or(position);
        Ok(ResumePoint { sql: Arc::new(sql), store, stored, server, last_session, known, position, acknowledged })
    }

    /// Fails unless the role can use all of the relay's tables. A new instance then exits, and any other one waits.
    pub(in crate::runtime::supervisor) async fn require_schema(
        &mut self,
        sql: &sql::Session,
    ) -> Result<(), AttemptEnd> {
        match self.schema.read_again(sql, &self.settings).await? {
            Ok(schema) => {
                self.schema = schema;
                Ok(())
            }
            Err(finding) if self.has_seen_primary() => Err(AttemptEnd::SchemaUnavailable(finding)),
            Err(finding) => Err(AttemptEnd::SetupRefused(CommandError::refusal(&finding))),
        }
    }

    /// Returns whether the active instance has other settings.
    async fn compare_with_active_instance(&mut self, sql: &sql::Session) -> Result<bool, AttemptEnd> {
        let Some(finding) = switch::active_instance(sql, &self.configured).await? else {
            lasting::clear(codes::INSTANCE_DIFFERS, "name");
            return Ok(false);
        };
        if !self.milestones.has_logged_difference {
            self.milestones.has_logged_difference = true;
            // The active instance warns if the difference outlasts a rolling update.
            log_finding!(&finding.clone().at_most(Severity::Note));
        }
        lasting::show_setting(finding, Lifetime::UNLESS_RENEWED);
        Ok(true)
    }

    /// Reads the checkpoint and the server state, and compares them with the slot.
    async fn compare(
        &self,
        sql: &sql::Session,
        store: &mut AnyStore,
        slot: Option<&SlotState>,
    ) -> Result<Compared, AttemptEnd> {
        let stored = store.load().await.map_err(|error| self.classify_store_error(error))?;
        let connection = self.settings.connection();
        let server = inspect::server_state(sql, connection).await?;
        let last_session = self.carryover.last_session.filter(|last| last.applies_to(stored.as_ref(), &server, store));
        let known = match (&stored, &last_session) {
            (Some(stored), Some(last_session)) => Some(last_session.advance(stored)),
            _ => stored.clone(),
        };
        let state = unfinished::start_state(sql, &self.settings, &server, slot, known.as_ref()).await?;
        Ok(Compared { stored, server, last_session, known, state })
    }

    /// Waits until no open transaction hides a checkpoint.
    pub(super) async fn await_open_transactions(&self, store: &AnyStore) -> Result<(), AttemptEnd> {
        store.await_open_transactions(checkpoint::SETTLE_LIMIT).await.map_err(|error| self.classify_store_error(error))
    }

    /// Classifies a state that prevents a start, taking earlier connections of this process into account.
    fn no_start(&self, state: StartState) -> AttemptEnd {
        match state {
            StartState::InRecovery if self.has_seen_primary() => AttemptEnd::NoPrimary(state),
            StartState::SlotBusy { pid: Some(pid), .. } if self.walsender.pid == Some(pid) => {
                AttemptEnd::Lingering(state)
            }
            state => AttemptEnd::Start(state),
        }
    }
}
