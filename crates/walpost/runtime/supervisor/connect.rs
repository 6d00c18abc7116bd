//! Acquires the slot, the sink's transactions and the checkpoint, in an order that prevents another instance from
//! making progress unnoticed.
//!
//! 1. Read and compare the slot, the checkpoint and the server, without acquiring anything.
//! 2. Take the slot by streaming from it.
//! 3. Initialize the sink's transactions, which ends those of the previous producer.
//! 4. Claim the checkpoint, which must be unchanged since step 1.
//! 5. Read the DLQ, which no other instance can add to from now on.

use std::sync::Arc;

use walpost_core::diagnostics::finding::Severity;
use walpost_core::dlq::Inventory;
use walpost_core::internal::continuity::Event;
use walpost_core::internal::deferral::UnlistedTable;
use walpost_core::internal::lasting::{self, Lifetime, log_finding};
use walpost_core::internal::{Finding, codes};
use walpost_core::port::{Checkpoints, DeadLetters};
use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::wal::internal::Reassembler;
use walpost_core::wal::session;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::internal::report::Walsender;
use walpost_postgres::internal::retention::Attachments;
use walpost_postgres::internal::sessions::announce_different_standby;
use walpost_postgres::internal::{erased, preflight, streaming};
use walpost_postgres::wal::stream::Stream;

use super::continuity::{Checker, report_adoptions};
use super::decide::AttemptEnd;
use super::progress::LastSession;
use super::{Supervisor, attachments, publications, synchronous};
use crate::backends::checkpoint::AnyStore;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::dlq::AnyDlq;
use crate::backends::{checkpoint, dlq, factory};
use crate::operations::backfill::Pending;
use crate::operations::continuity;
use crate::operations::error::SetupError;
use crate::operations::gap::unfinished;
use crate::operations::orphaned_dlq::LookupError;
use crate::operations::reused_ids;
use crate::operations::rows::discarded;
use crate::operations::rows::origin;
use crate::operations::switch;
use crate::operations::{added_outboxes, backfill, destination, orphaned_dlq, schema_check};
use crate::telemetry::events;
use crate::telemetry::findings::raise_once;

/// A started stream and a claimed checkpoint.
pub(super) struct Connection {
    /// The SQL session, which also detects a server shutdown.
    pub(super) sql: Arc<sql::Session>,
    pub(super) stream: Stream,
    /// Set if the stream uses protocol 2.
    pub(super) reassembler: Option<Reassembler>,
    pub(super) store: AnyStore,
    /// The DLQ store, if the policy uses one.
    pub(super) dlq_store: Option<AnyDlq>,
    /// The checkpoint as it was claimed.
    pub(super) checkpoint: Checkpoint,
    pub(super) beginning: session::Start,
    pub(super) server: ServerState,
    /// The first candidate for the horizon.
    pub(super) sample: origin::Sample,
    /// The attached partitions that the stream includes.
    pub(super) attachments: Attachments,
    /// The backfill that must finish before streaming starts.
    pub(super) backfill: Option<Box<Pending>>,
    pub(super) unlisted: Vec<UnlistedTable>,
    /// The outboxes whose setup has not run yet.
    pub(super) awaited: Vec<TableName>,
}

/// The state that was read before anything was acquired.
struct Observed {
    sql: Arc<sql::Session>,
    store: AnyStore,
    stored: Option<Checkpoint>,
    server: ServerState,
    /// The last session's progress, if it still applies.
    last_session: Option<LastSession>,
    /// The stored checkpoint, advanced to the last session's progress.
    known: Option<Checkpoint>,
    /// The position at which the session starts.
    position: Lsn,
    /// The slot's confirmed position.
    acknowledged: Lsn,
}

impl Observed {
    /// Returns where the divergence check starts, if one is needed. See [`session::Start::retraces_from`].
    fn retraces_from(&self) -> Option<Lsn> {
        let is_dated = self.known.as_ref().is_some_and(|known| known.commit_time.is_some());
        (is_dated && self.acknowledged < self.position).then_some(self.acknowledged)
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

/// Returns whether the claim stored the expected position. A claim keeps any progress that another instance wrote just
/// before it, and this session would then start from an outdated position.
fn is_as_expected(kept: Option<&Checkpoint>, claimed: &Checkpoint) -> bool {
    kept.is_some_and(|kept| (kept.position, kept.settled_rows) == (claimed.position, claimed.settled_rows))
}

impl Supervisor {
    /// Acquires the slot and the checkpoint.
    pub(super) async fn connect(&mut self) -> Result<Connection, AttemptEnd> {
        self.prepare().await?;
        let mut observed = self.observe().await?;
        let awaited = added_outboxes::awaited(&observed.sql, &self.configured).await?;
        self.settings = self.configured.without_tables(&awaited);
        // Before this relay writes any WAL, so that even the shortest session can pass the sample.
        let sample = origin::sample(&observed.sql, &self.settings).await?;
        self.check_outboxes(&observed).await?;
        let Observed { sql, server, stored, position, .. } = &observed;
        let horizon = origin::horizon(sql, &self.settings, server, stored.as_ref()).await?;
        let attachments = attachments::at_start(sql, &self.settings, horizon, *position, &self.attached);
        let attachments = attachments.await?;
        let unlisted = added_outboxes::unlisted(sql, &self.configured).await?;
        let (stream, mut reassembler) = self.take_slot(&observed).await?;
        if let Some(reassembler) = &mut reassembler {
            reassembler.kept_tables = unlisted.iter().map(|unlisted| unlisted.table.table.clone()).collect();
        }
        self.renew_unused_sink();
        let (sql, walsender) = (Arc::clone(&observed.sql), self.walsender_pid);
        // Before the claim, whose commit would wait for this relay.
        if let Some(conflict) = synchronous::check(&sql, walsender).await? {
            return Err(self.pause_for(conflict));
        }
        let (connection, is_transactional) = (self.settings.connection().clone(), self.sink.is_transactional());
        let taken = {
            let mut take = std::pin::pin!(async {
                self.record_start(&observed, &attachments).await?;
                let checkpoint = self.take_checkpoint(&mut observed).await?;
                self.standby_dlq = None;
                let backfill = self.next_backfill(&sql).await?;
                // After the claim, the DLQ includes the entries of other instances and of unanswered transactions.
                let dlq = self.take_inventory(backfill.is_none()).await?;
                Ok::<_, AttemptEnd>((checkpoint, backfill, dlq))
            });
            tokio::select! {
                taken = &mut take => Ok((stream, taken?)),
                conflict = synchronous::watch(&sql, &connection, walsender) => {
                    drop(stream);
                    // The next attempt reuses the producer, so its transaction calls must finish.
                    if is_transactional {
                        let _ = take.await;
                    }
                    Err(conflict)
                }
            }
        };
        let (stream, (checkpoint, backfill, (dlq_store, inventory))) =
            taken.map_err(|conflict| self.pause_for(conflict))?;
        let mut beginning = self.session_start(&observed, &checkpoint, inventory);
        self.skip_erased(&observed, &mut beginning).await?;
        let Observed { sql, store, server, .. } = observed;
        sql.forget_facts();
        if backfill.is_some() && reassembler.is_some() {
            // An operator restarted the backfill after the protocol was chosen.
            return Err(AttemptEnd::CheckpointMoved);
        }
        Ok(Connection {
            sql,
            stream,
            reassembler,
            store,
            dlq_store,
            checkpoint,
            beginning,
            server,
            sample,
            attachments,
            backfill,
            unlisted,
            awaited,
        })
    }

    /// Records that this instance publishes from now on.
    async fn record_start(&self, observed: &Observed, attachments: &Attachments) -> Result<(), AttemptEnd> {
        let sql = &observed.sql;
        let records = added_outboxes::records(sql, &self.settings).load().await?;
        let lacks_record = |outbox: &Outbox| {
            outbox.input() != Input::Messages && records.iter().all(|record| record.columns.table != outbox.table)
        };
        let follows_old_version = records.iter().any(|record| record.ignored_since.is_some());
        if follows_old_version || self.settings.all_outboxes().iter().any(lacks_record) {
            report_adoptions(&continuity::apply(sql, &self.settings, Event::Takeover).await?);
        }
        destination::adopt(sql, &self.configured, self.walsender_pid).await?;
        continuity::claim(sql, &self.settings, &observed.server, observed.stored.as_ref()).await?;
        for finding in
            reused_ids::after_lost_commits(sql, &self.settings, &observed.server, observed.stored.as_ref()).await?
        {
            raise_once(finding, Lifetime::HOUR);
        }
        discarded::record_drops_in_table(sql, &self.settings).await;
        // Before the claim, which would hide that there was no checkpoint.
        let start = Event::Start { position: observed.position, has_checkpoint: observed.stored.is_some() };
        let status = self.recorder.status();
        let checker = Checker { sql, settings: &self.settings, attachments, status, last: &self.last_check };
        Ok(checker.start(start).await?)
    }

    async fn next_backfill(&self, sql: &sql::Session) -> Result<Option<Box<Pending>>, AttemptEnd> {
        let pending = backfill::pending(sql, &self.settings, false).await?;
        let pending: Vec<Pending> = pending.into_iter().collect::<Result<_, _>>().map_err(AttemptEnd::Unpublished)?;
        Ok(pending.into_iter().next().map(Box::new))
    }

    /// Creates the missing objects once, if `source.create` is set.
    async fn prepare(&mut self) -> Result<(), AttemptEnd> {
        if self.settings.source().may_create() && !self.is_prepared {
            let created = crate::operations::setup::create(&self.settings).await;
            // The setup refuses a lost slot, which a fill replaces.
            if matches!(created, Err(SetupError::Refused(_)))
                && self.settings.source().fills_lost_slot()
                && let Err(AttemptEnd::Start(state)) = self.observe().await
                && !matches!(state, StartState::Fresh { .. })
            {
                return Err(AttemptEnd::Start(state));
            }
            created?;
            self.is_prepared = true;
        }
        Ok(())
    }

    /// Reads and compares the slot, the checkpoint and the server.
    async fn observe(&mut self) -> Result<Observed, AttemptEnd> {
        let source = &self.settings.source().clone();
        let sql = sql::Session::connect(source.connection(), STATEMENT_TIMEOUT).await?;
        sql.keep_facts();
        self.check_synchronous_before_connecting(&sql).await?;
        // A standby must not wait for its turn only to refuse it.
        if let Some(refusal) = destination::refusal(&sql, &self.settings).await? {
            return Err(AttemptEnd::Unpublished(refusal));
        }
        let difference = switch::active_instance(&sql, &self.configured).await?;
        let differs = difference.is_some();
        match difference {
            Some(finding) if finding.severity == Severity::Error => return Err(AttemptEnd::Unpublished(finding)),
            Some(finding) => {
                if !std::mem::replace(&mut self.has_logged_difference, true) {
                    // The active instance warns if the difference outlasts a rolling update.
                    log_finding!(&Finding { severity: Severity::Note, ..finding.clone() });
                }
                lasting::show_setting(finding, Lifetime::UNLESS_RENEWED);
            }
            None => lasting::clear(codes::INSTANCE_DIFFERS, "name"),
        }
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
        if let (StartState::SlotBusy { .. }, Some(own), Some(stored)) = (&state, &mut self.last_session, &stored) {
            own.hand_over(stored);
        }
        let (Some(position), Some(slot)) = (state.start(), slot) else {
            if let StartState::SlotBusy { pid: Some(pid), .. } = state {
                if differs {
                    // The warning is not worth a standby that cannot take over.
                    let _ = announce_different_standby(&sql, source.slot()).await;
                }
                self.slot_watch.begin(sql, pid);
            }
            return Err(self.no_start(state));
        };
        events::start(&state);
        let acknowledged = slot.confirmed.unwrap_or(position);
        Ok(Observed { sql: Arc::new(sql), store, stored, server, last_session, known, position, acknowledged })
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
        let last_session =
            self.last_session.filter(|last_session| last_session.applies_to(stored.as_ref(), &server, store));
        let known = stored
            .clone()
            .map(|stored| last_session.map_or_else(|| stored.clone(), |last_session| last_session.advance(&stored)));
        let state = unfinished::start_state(sql, &self.settings, &server, slot, known.as_ref()).await?;
        Ok(Compared { stored, server, last_session, known, state })
    }

    /// Waits until no open transaction hides a checkpoint.
    async fn await_open_transactions(&self, store: &AnyStore) -> Result<(), AttemptEnd> {
        store.await_open_transactions(checkpoint::SETTLE_LIMIT).await.map_err(|error| self.classify_store_error(error))
    }

    /// Classifies a state that prevents a start, taking earlier connections of this process into account.
    fn no_start(&self, state: StartState) -> AttemptEnd {
        match state {
            StartState::InRecovery if self.has_seen_primary() => AttemptEnd::NoPrimary(state),
            StartState::SlotBusy { pid: Some(pid), .. } if self.walsender_pid == Some(pid) => {
                AttemptEnd::Lingering(state)
            }
            state => AttemptEnd::Start(state),
        }
    }

    /// Checks that the publications cover the outboxes. Before the first stream, also checks their schemas and searches
    /// for orphaned dead letters.
    async fn check_outboxes(&mut self, observed: &Observed) -> Result<(), AttemptEnd> {
        let sql = &observed.sql;
        let subject = factory::subject(&self.settings);
        let published =
            match publications::read(sql, &self.settings, &mut self.bypasses, self.recorder.status()).await? {
                Ok(published) => published,
                Err(finding) => {
                    // A rollback of the change could hide it.
                    continuity::record_gaps(sql, &self.settings).await?;
                    return Err(AttemptEnd::Unpublished(finding));
                }
            };
        self.coverage = Some(preflight::Coverage::of(&published, &subject));
        if self.has_streamed {
            return Ok(());
        }
        for filter in preflight::filters(&published, &subject) {
            log_finding!(&filter);
        }
        let encoding = inspect::encoding(sql).await?;
        if let Some(finding) = preflight::encoding(&encoding) {
            log_finding!(&finding);
        }
        let mismatches = schema_check::of_outboxes(sql, &self.settings, &published).await?;
        if !mismatches.is_empty() {
            return Err(AttemptEnd::SchemaMismatch(mismatches));
        }
        let unreferable = schema_check::of_references(sql, &self.settings, &published).await?;
        if let Some(finding) = unreferable {
            return Err(AttemptEnd::Unpublished(finding));
        }
        match orphaned_dlq::orphans(sql, &self.settings).await {
            Ok(None) => Ok(()),
            Ok(Some(finding)) => Err(AttemptEnd::OrphanedDlq(finding)),
            Err(LookupError::Postgres(error)) => Err(AttemptEnd::Postgres(error)),
            Err(LookupError::Letters(error)) => Err(self.classify_dlq_error(error)),
        }
    }

    /// Starts the stream, which acquires the slot.
    async fn take_slot(&mut self, observed: &Observed) -> Result<(Stream, Option<Reassembler>), AttemptEnd> {
        let Observed { sql, position, acknowledged, .. } = observed;
        let source = self.settings.source();
        let version = inspect::version(sql).await?;
        let settings =
            source.stream(observed.retraces_from().unwrap_or(*position), *acknowledged).with_server_version(version);
        let settings = settings.with_messages(self.configured.reads(Input::Messages));
        // A backfill reads the stream without a reassembler, and the relay reconnects after it.
        let needs_protocol_1 = backfill::may_be_pending(sql, &self.settings).await?;
        let reassembler = self.reassembler(version).filter(|_| !needs_protocol_1);
        let settings = if reassembler.is_some() { streaming::enable(settings) } else { settings };
        let stream = Stream::connect(source.connection(), sql.endpoint(), &settings).await?;
        let reading = inspect::slot_state(sql, source.slot()).await?;
        self.walsender_pid = reading.and_then(|slot| slot.active_pid);
        // Without it, the relay reports no progress, and commands decode a copy of the slot.
        let walsender = Walsender::of(sql, self.walsender_pid.unwrap_or(0)).await.ok();
        self.recorder.status().measurements().walsender = walsender;
        Ok((stream, reassembler))
    }

    /// Claims the checkpoint, provided that it is unchanged since it was observed.
    async fn take_checkpoint(&mut self, observed: &mut Observed) -> Result<Checkpoint, AttemptEnd> {
        let Observed { store, stored, server, last_session, known, position, acknowledged, .. } = observed;
        // The previous holder of the slot may have advanced since we read the checkpoint. In exactly-once mode it may
        // also have left a transaction open, which hides all later records.
        self.sink.open_transactions().await.map_err(AttemptEnd::Transaction)?;
        // Any transaction that is still open belongs to another relay.
        self.await_open_transactions(store).await?;
        if store.keeps_a_checkpoint()
            && store.load().await.map_err(|error| self.classify_store_error(error))? != *stored
        {
            return Err(AttemptEnd::CheckpointMoved);
        }
        // At-least-once mode can fall back on the last session or the slot. In exactly-once mode both may lag behind
        // what consumers have read, which would cause duplicates.
        if self.sink.is_transactional()
            && self.last_session.is_some_and(|last_session| last_session.is_gone(stored.as_ref()))
        {
            return Err(AttemptEnd::CheckpointGone { place: store.place(), confirmed: *acknowledged });
        }
        let commit_time = known.as_ref().and_then(|known| known.commit_time);
        // On another timeline the same LSN may belong to another transaction.
        let is_of_timeline = |known: &&Checkpoint| known.timeline == server.timeline;
        let settled_rows = known.as_ref().filter(is_of_timeline).and_then(|known| known.settled_rows);
        let checkpoint = factory::checkpoint_at(&self.settings, *position, commit_time, settled_rows, server);
        // Keep the last session's progress valid after the claim, even if this attempt fails.
        let mut remembered = self.last_session.as_mut().filter(|_| last_session.is_some());
        if let Some(last_session) = &mut remembered {
            last_session.begin_claim(stored.as_ref(), *position);
        }
        let epoch = if self.sink.is_transactional() {
            self.sink.claim(stored.as_ref(), &checkpoint).await.map_err(AttemptEnd::Transaction)?.epoch
        } else {
            match store.claim(&checkpoint).await {
                Ok(epoch) => epoch,
                Err(error) => return Err(self.classify_store_error(error)),
            }
        };
        if let Some(last_session) = &mut self.last_session
            && observed.last_session.is_some()
        {
            last_session.claimed(epoch);
        }
        if !self.sink.is_transactional() && store.keeps_a_checkpoint() {
            let kept = store.load().await.map_err(|error| self.classify_store_error(error))?;
            if !is_as_expected(kept.as_ref(), &checkpoint.claimed(stored.as_ref())) {
                return Err(AttemptEnd::CheckpointMoved);
            }
        }
        Ok(Checkpoint { epoch, ..checkpoint })
    }

    /// Classifies a checkpoint store error. A store that worked before may come back, but one that never worked needs
    /// an operator.
    pub(super) fn classify_store_error(&self, error: checkpoint::Error) -> AttemptEnd {
        let has_worked = self.has_streamed || (self.is_standby() && !self.has_taken_slot);
        if has_worked && !error.is_retried() && error.is_retried_while_streaming() {
            return AttemptEnd::CheckpointUnavailable(error);
        }
        AttemptEnd::Checkpoint(error)
    }

    /// Classifies a DLQ store error in the same way.
    fn classify_dlq_error(&self, error: dlq::Error) -> AttemptEnd {
        if self.has_streamed && error.is_retried_while_streaming() {
            return AttemptEnd::DlqUnavailable(error);
        }
        AttemptEnd::Dlq(error)
    }

    /// Opens the DLQ store and reads its inventory, if the policy uses one.
    async fn take_inventory(&self, will_stream: bool) -> Result<(Option<AnyDlq>, Inventory), AttemptEnd> {
        if !self.session_settings.poison.needs_store() {
            return Ok((None, Inventory::default()));
        }
        let mut dlq_store = self.open_dlq();
        // The rows of a backfill are older than the deferred ones, and go first.
        if will_stream {
            dlq_store.adopt(self.settings.all_outboxes()).await.map_err(|error| self.classify_dlq_error(error))?;
        }
        let inventory = dlq_store.inventory().await.map_err(|error| self.classify_dlq_error(error))?;
        Ok((Some(dlq_store), inventory))
    }

    /// Makes the session treat the erased events after its position as settled, because their dead letters are gone.
    async fn skip_erased(&self, observed: &Observed, start: &mut session::Start) -> Result<(), AttemptEnd> {
        let erased = erased::in_stream(&observed.sql, self.settings.name(), &observed.server, start.position);
        let mut settled = erased.await?;
        // A failing key can keep the checkpoint before another key's dead letter until long after that is dropped.
        if self.settings.destination().is_some() && self.session_settings.poison.needs_store() {
            let dropped =
                erased::dropped_in_stream(&observed.sql, self.settings.name(), &observed.server, start.position);
            settled.extend(dropped.await?);
        }
        settled.extend(start.settled_ahead.iter());
        settled.sort_unstable();
        settled.dedup();
        start.settled_ahead = settled.into();
        Ok(())
    }

    /// Returns the start state of a session that resumes from this checkpoint.
    fn session_start(&self, observed: &Observed, checkpoint: &Checkpoint, inventory: Inventory) -> session::Start {
        let position = observed.position;
        let last_session = observed.last_session.as_ref().filter(|last_session| last_session.is_at(position));
        session::Start {
            position,
            // The claim wrote it.
            checkpointed: position,
            timeline: observed.server.timeline,
            commit_time: checkpoint.commit_time,
            retraces_from: observed.retraces_from(),
            relations: self.coverage.as_ref().map(preflight::Coverage::relations).unwrap_or_default(),
            first_owed: last_session.and_then(LastSession::first_pending),
            settled_ahead: last_session.map(|_| Arc::clone(&self.settled_ahead)).unwrap_or_default(),
            settled_rows: checkpoint.settled_rows,
            lessons: self.bisection.clone(),
            inventory,
            first_ticket: self.next_ticket,
            seed: self.seed ^ self.next_ticket.0,
        }
    }
}
