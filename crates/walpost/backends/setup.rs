//! Creates what a relay needs: the publication, the slot, its own tables and topics, and the first checkpoint.

mod writers;

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::port::Checkpoints;
use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::wal::startup;
use walpost_core::wal::startup::StartState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::setup::{Applied, Difference, Facts, Plan, StepKind};
use walpost_postgres::admin::{failover, inspect, patroni, setup};
use walpost_postgres::checkpoint::{Error as OwnError, at_slot};
use walpost_postgres::client::sql;

use crate::backends::checkpoint::{AnyStore, Error as CheckpointError, SETTLE_LIMIT};
use crate::backends::dlq::{AnyDlq, Error as DlqError};
use crate::backends::{factory, schema_check};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::telemetry::events;

/// How long one statement may take, but for the slot's.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// `source.create = true`: the same before a run, told by the log.
///
/// # Errors
/// As [`init`]; whether trying again can help is for the caller to judge.
pub async fn create(settings: &Settings) -> Result<(), SetupError> {
    let mut preparation = Preparation::look(settings, Asker::Relay, is_out_of_order).await?;
    // With nothing to create, the start reports the same problems.
    if !preparation.plan.steps.is_empty() {
        preparation.review(settings).await?;
    }
    create_prepared(settings, preparation).await
}

/// The same for somebody who writes another checkpoint next: it need not fit the slot that is there.
///
/// # Errors
/// As [`init`].
pub(crate) async fn create_for_another_checkpoint(settings: &Settings) -> Result<(), SetupError> {
    create_prepared(settings, Preparation::look(settings, Asker::Relay, |_| false).await?).await
}

async fn create_prepared(settings: &Settings, mut preparation: Preparation) -> Result<(), SetupError> {
    preparation.refuse_obstacles()?;
    preparation.refuse_lacks()?;
    if let Some(made) = create_letters(settings).await? {
        tracing::info!(code = "dlq_topic_created", "{made}");
    }
    if preparation.plan.is_empty() {
        // Another relay reads the slot, and the topic of checkpoints is all that is missing.
        return if preparation.lacks_place { preparation.make_place().await } else { Ok(()) };
    }
    for step in &preparation.plan.steps {
        tracing::info!(code = "creating", sql = step.sql, reason = step.reason, "creating");
    }
    let (applied, _) = preparation.apply(settings).await?;
    for unpublished in &applied.unpublished {
        events::warning(&unpublished.to_string());
    }
    for warning in preparation.warnings(settings).await {
        events::warning(&warning);
    }
    Ok(())
}

/// Why the database could not be prepared.
#[derive(Debug)]
pub enum SetupError {
    /// It cannot be reached, or refuses.
    Postgres(PostgresError),
    /// The checkpoint store cannot be reached, or refuses.
    Checkpoint(CheckpointError),
    /// The store of dead letters cannot be reached, or refuses.
    Letters(DlqError),
    /// Something is in the way.
    Refused(CommandError),
}

impl From<PostgresError> for SetupError {
    fn from(error: PostgresError) -> Self {
        Self::Postgres(error)
    }
}

impl From<CheckpointError> for SetupError {
    fn from(error: CheckpointError) -> Self {
        Self::Checkpoint(error)
    }
}

impl From<DlqError> for SetupError {
    fn from(error: DlqError) -> Self {
        Self::Letters(error)
    }
}

impl From<OwnError> for SetupError {
    fn from(error: OwnError) -> Self {
        Self::Checkpoint(error.into())
    }
}

impl From<CommandError> for SetupError {
    fn from(ended: CommandError) -> Self {
        Self::Refused(ended)
    }
}

impl From<SetupError> for CommandError {
    fn from(hindrance: SetupError) -> Self {
        match hindrance {
            SetupError::Postgres(error) => postgres_refused(&error),
            SetupError::Checkpoint(error) => checkpoint_refused(&error),
            SetupError::Letters(error) => error.into(),
            SetupError::Refused(ended) => ended,
        }
    }
}

/// A relay that runs holds the slot; whatever else keeps it from starting is not mended by creating things.
pub(crate) fn is_out_of_order(state: &StartState) -> bool {
    state.start().is_none() && !matches!(state, StartState::Fresh { .. } | StartState::SlotBusy { .. })
}

/// For whom the database is prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asker {
    /// Somebody who reads what is in the way, and can have the outboxes made.
    Operator { with_outbox: bool },
    /// A relay, which waits for room for its slot: base backups and subscriptions take slots for a while, and the server says so.
    Relay,
}

/// What was found, and what follows from it.
pub(crate) struct Preparation {
    sql: sql::Session,
    pub(crate) store: AnyStore,
    setup: setup::SetupSettings,
    asker: Asker,
    facts: Facts,
    checkpoint: Option<Checkpoint>,
    pub(crate) plan: Plan,
    has_checkpoint: bool,
    /// There is no place for checkpoints yet, and PostgreSQL is not that place.
    lacks_place: bool,
}

impl Preparation {
    pub(crate) async fn look(
        settings: &Settings,
        asker: Asker,
        is_refused: fn(&StartState) -> bool,
    ) -> Result<Self, SetupError> {
        let connection = settings.source().connection();
        let sql = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
        let setup = factory::setup(settings, asker == Asker::Operator { with_outbox: true });
        let mut facts = setup::facts(&sql, &setup).await?;
        facts.role = inspect::verified_role(&sql, connection).await?;
        if asker == Asker::Relay {
            facts.no_room = None;
        }
        let mut store = factory::store(settings);
        let is_readable = !setup.with_checkpoint_table || facts.has_checkpoint_table;
        let (checkpoint, lacks_place) = if is_readable { stored(&mut store).await? } else { (None, false) };
        let replaces_slot = asker != Asker::Relay
            && store.keeps_a_checkpoint()
            && !checkpoint.as_ref().is_some_and(Checkpoint::has_begun)
            && patroni::has_created(&sql, &setup.slot).await?;
        if replaces_slot {
            (facts.slot, facts.no_room) = (None, None);
        }
        let mut plan = setup::plan(&setup, &facts, checkpoint.as_ref());
        if replaces_slot {
            patroni::replace_slot(&mut plan, &setup.slot);
        }
        let server = inspect::server_state(&sql, connection).await?;
        let wanted = factory::wanted(settings);
        let mut state = startup::compare(&server, facts.slot.as_ref(), checkpoint.as_ref(), &wanted);
        if is_refused(&state) && store.can_be_hidden() && !lacks_place {
            let checkpoint = settled(&mut store).await?;
            state = startup::compare(&server, facts.slot.as_ref(), checkpoint.as_ref(), &wanted);
        }
        // The plan does not know the server: of another one it would say that the slot is missing.
        let is_of_another_system = facts.slot.is_none() && matches!(state, StartState::OtherSystem { .. });
        if is_of_another_system || is_refused(&state) && plan.obstacles.is_empty() && plan.lacks.is_empty() {
            let sentence = events::with_remedy(&state.message(), state.remedy().as_deref());
            return Err(CommandError::with_message(Exit::of_start(&state), sentence).into());
        }
        let has_checkpoint = checkpoint.as_ref().is_some_and(Checkpoint::has_begun);
        Ok(Self { sql, store, setup, asker, facts, checkpoint, plan, has_checkpoint, lacks_place })
    }

    /// Adds to the plan the problems that applying it would leave: errors as obstacles, the rest as notes.
    pub(crate) async fn review(&mut self, settings: &Settings) -> Result<(), SetupError> {
        let mut findings = setup::review(&self.sql, &factory::subject(settings), &self.facts).await?;
        findings.extend(self.router_errors(settings));
        for finding in findings {
            match finding.severity {
                Severity::Error => self.plan.obstacles.push(finding.without_severity()),
                _ => self.plan.differences.push(Difference { sentence: finding.without_severity(), sql: None }),
            }
        }
        Ok(())
    }

    /// Checks each router against its table, or against the reference table if the plan creates it.
    fn router_errors(&self, settings: &Settings) -> Vec<Finding> {
        let reference = self.setup.with_outbox.then(setup::reference_table);
        let outboxes = settings.outboxes().iter().zip(&self.facts.tables);
        let tables =
            outboxes.filter_map(|(outbox, inspected)| Some((outbox, inspected.found.as_ref().or(reference.as_ref())?)));
        tables.flat_map(|(outbox, table)| schema_check::of_outbox(outbox, table, &self.facts.publications)).collect()
    }

    /// Names the rows that may be missed because the applied plan added tables to an existing slot's publication.
    pub(crate) async fn warnings(&self, settings: &Settings) -> Vec<String> {
        const FILL: &str = "stop the relay and run: walpost repair --fill --since TIME";
        let mut warnings = Vec::new();
        let added = setup::added_tables(&self.setup, &self.facts);
        for table in &added {
            let rows = match inspect::count_rows(&self.sql, table).await {
                Ok(0) => continue,
                Ok(rows) => format!("the table holds {rows}"),
                Err(_) => "they could not be counted".to_owned(),
            };
            let message = format!(
                "[rows_before_publication] rows committed to {table} before it was added to the publication are not published ({rows}); \
                 to publish them, {FILL}"
            );
            warnings.push(message);
        }
        let created = self.facts.tables.iter().filter(|table| table.found.is_none()).map(|table| &table.subject.table);
        let new: Vec<String> = added.iter().chain(created).map(TableName::to_string).collect();
        if let Some(pid) = self.facts.slot.as_ref().and_then(|slot| slot.active_pid).filter(|_| !new.is_empty()) {
            let message = format!(
                "[outbox_added_while_streaming] a relay is reading the slot \"{}\" (pid {pid}) and skips the rows of {} unless its configuration \
                 lists them; restart it before the application writes there; to publish skipped rows, {FILL}",
                settings.source().slot(),
                new.join(", ")
            );
            warnings.push(message);
        }
        warnings
    }

    /// Runs the plan's statements, and retries while transactions are writing to tables that it publishes.
    async fn apply_statements(&mut self) -> Result<Applied, SetupError> {
        let deadline = Instant::now() + writers::LIMIT;
        loop {
            let added = setup::added_tables(&self.setup, &self.facts);
            match setup::apply(&mut self.sql, &self.plan, &self.setup).await {
                Err(error) if !added.is_empty() && writers::is_lock_conflict(&error) => {}
                result => return Ok(result?),
            }
            let report = |message: &str| match self.asker {
                Asker::Operator { .. } => crate::output::error_line(message),
                Asker::Relay => events::warning(message),
            };
            writers::wait(&self.sql, &added, deadline, report).await?;
            // Another instance may have applied the same plan in the meantime.
            self.facts = setup::facts(&self.sql, &self.setup).await?;
            self.plan = setup::plan(&self.setup, &self.facts, self.checkpoint.as_ref());
            self.refuse_obstacles()?;
        }
    }

    /// Everything that is wrong, where the SQL would not run at all.
    pub(crate) fn refuse_obstacles(&self) -> Result<(), CommandError> {
        let Plan { obstacles, lacks, .. } = &self.plan;
        if obstacles.is_empty() {
            return Ok(());
        }
        Err(CommandError::with_messages(Exit::SourceRefused, obstacles.iter().chain(lacks)))
    }

    /// What keeps this role from running the SQL.
    pub(crate) fn refuse_lacks(&self) -> Result<(), CommandError> {
        if self.plan.lacks.is_empty() {
            return Ok(());
        }
        Err(CommandError::with_messages(Exit::SourceRefused, &self.plan.lacks))
    }

    /// Applies the plan and writes the first checkpoint, if there is none; answers where it stands.
    pub(crate) async fn apply(&mut self, settings: &Settings) -> Result<(Applied, Option<Lsn>), SetupError> {
        self.announce_slot(settings).await?;
        let applied = self.apply_statements().await?;
        if self.plan.steps.iter().any(|step| step.kind == StepKind::Carry) {
            failover::carry_over(settings.source().connection(), self.sql.endpoint(), &self.setup.slot).await?;
        }
        self.make_place().await?;
        if self.has_checkpoint || !self.store.keeps_a_checkpoint() {
            return Ok((applied, None));
        }
        let server = inspect::server_state(&self.sql, settings.source().connection()).await?;
        let first = at_slot(&server, &applied.slot, &factory::wanted(settings))?;
        self.store.claim(&first).await?;
        Ok((applied, Some(first.position)))
    }

    /// Where nothing may be published twice, a slot without a checkpoint is refused, for nobody knows what was published from it. So a checkpoint
    /// without a position is written before the slot is made: should this be broken off between the slot and the first checkpoint, it tells that
    /// nothing was. It is claimed, so that one that a second instance has written since the look keeps its position.
    async fn announce_slot(&mut self, settings: &Settings) -> Result<(), SetupError> {
        let makes_slot = self.plan.steps.iter().any(|step| step.kind == StepKind::Slot);
        if !factory::wanted(settings).is_exactly_once || self.has_checkpoint || !makes_slot {
            return Ok(());
        }
        self.make_place().await?;
        let server = inspect::server_state(&self.sql, settings.source().connection()).await?;
        let announced = factory::checkpoint_at(settings, Lsn::INVALID, None, None, &server);
        self.store.claim(&announced).await?;
        Ok(())
    }

    async fn make_place(&self) -> Result<(), SetupError> {
        if let Some(place) = self.store.create().await? {
            tracing::info!(
                code = "checkpoint_topic_created",
                place,
                "made the topic of checkpoints, with the brokers' default number of replicas"
            );
        }
        Ok(())
    }
}

/// Makes the topic of dead letters, where they are kept in one and any row may be set aside; answers with a sentence if it had to.
pub(crate) async fn create_letters(settings: &Settings) -> Result<Option<String>, SetupError> {
    if !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let place = AnyDlq::new(settings).create().await?;
    Ok(place
        .map(|place| format!("made the topic of dead letters, with the brokers' default number of replicas: {place}")))
}

/// What the store holds that nothing hides any more.
async fn settled(store: &mut AnyStore) -> Result<Option<Checkpoint>, CheckpointError> {
    store.await_open_transactions(SETTLE_LIMIT).await?;
    store.load().await
}

/// What the store holds, and whether its topic is still to be made: that holds nothing.
async fn stored(store: &mut AnyStore) -> Result<(Option<Checkpoint>, bool), CheckpointError> {
    // Who finds none makes one.
    let loaded = match store.load().await {
        Ok(None) => settled(store).await,
        loaded => loaded,
    };
    match loaded {
        #[cfg(feature = "kafka")]
        Err(CheckpointError::Kafka(walpost_kafka::CheckpointError::Read(walpost_kafka::ReadError::Missing {
            ..
        }))) => Ok((None, true)),
        loaded => Ok((loaded?, false)),
    }
}

/// The end of a command that PostgreSQL did not let go on.
pub(crate) fn postgres_refused(error: &PostgresError) -> CommandError {
    let sentence = events::with_remedy(&chain(error), error.remedy());
    CommandError::with_message(Exit::of_source(error.class()), sentence)
}

/// The end of a command that a checkpoint store did not let go on.
pub(crate) fn checkpoint_refused(error: &crate::backends::checkpoint::Error) -> CommandError {
    let sentence = events::with_remedy(&error.message(), error.remedy().as_deref());
    CommandError::with_message(error.exit(), sentence)
}
