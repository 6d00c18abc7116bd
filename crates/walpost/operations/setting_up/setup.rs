//! Creates what a relay needs in WAL mode: the publication, the slot, its own tables and topics, and the first checkpoint.

mod lost_records;
pub(in crate::operations) mod writers;

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::codes;
use walpost_core::continuity::{Change, Occasion};
use walpost_core::port::Checkpoints;
use walpost_core::position::Checkpoint;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::log_finding;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::Input;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::wal::startup;
use walpost_core::wal::startup::Part;
use walpost_core::wal::startup::{SlotState, StartState};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::checks::SlotCondition;
use walpost_postgres::admin::{failover, inspect, patroni, repair};
use walpost_postgres::checkpoint::at_slot;
use walpost_postgres::client::sql;
use walpost_postgres::continuity::is_slot_read;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::set_up::access::foreign_code;
use walpost_postgres::set_up::{self, Caller, Facts, Plan, Source, Wanted};

use crate::backends::checkpoint::{AnyStore, Error as CheckpointError, SETTLE_LIMIT};
use crate::backends::dlq::AnyDlq;
use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::hint::quoted;
use crate::operations::checking::schema_check;
use crate::operations::earlier;
use crate::operations::error::{SetupError, start_error};
use crate::operations::reconfiguring::{added_outboxes, destination, switch};
use crate::operations::recovering::backfill;
use crate::operations::recovering::continuity::{self, Continuity, report};
use crate::operations::rows::coverage;
use crate::operations::rows::lineage::Lineage;
use crate::operations::rows::origin;
use crate::operations::setting_up::older_rows::ahead::Joining;
use crate::operations::setting_up::wanted::{self, Extras};
use crate::operations::setting_up::{older_rows, patterns, support};
use crate::telemetry::events;

/// The timeout for each statement, except the one that creates the slot.
pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(60);

const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// Inspects the database for a caller that is about to replace the checkpoint. The current checkpoint need not match the
/// slot.
///
/// # Errors
/// Fails if a server is unreachable.
pub(crate) async fn inspect_for_another_checkpoint(settings: &Settings) -> Result<Preparation, SetupError> {
    refuse_foreign_code(&settings.connect(STATEMENT_TIMEOUT).await?, settings).await?;
    Preparation::inspect(settings, Caller::Relay, &Extras::default(), |_| false).await
}

/// Applies the plan, and logs each step.
pub(crate) async fn create_prepared(settings: &Settings, mut preparation: Preparation) -> Result<(), SetupError> {
    preparation.check_obstacles()?;
    preparation.check_privileges()?;
    if let Some(message) = create_dlq_topic(settings).await? {
        tracing::info!(code = "dlq_topic_created", "{message}");
    }
    if preparation.plan.is_empty() {
        // Another relay is reading the slot, and at most the checkpoint topic is missing.
        return if preparation.is_topic_missing { preparation.create_checkpoint_topic().await } else { Ok(()) };
    }
    for step in &preparation.plan.steps {
        tracing::info!(code = "creating", sql = step.sql, reason = step.reason(), "creating");
    }
    let prepared = preparation.apply(settings).await?;
    for warning in &prepared.warnings {
        log_finding!(warning);
    }
    for warning in preparation.warnings(settings).await {
        events::warning(&warning);
    }
    Ok(())
}

/// Fails if an administrator would run another role's code by using the relay's tables, or by reading its outboxes.
pub(crate) async fn refuse_foreign_code(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    let outboxes: Vec<&TableName> = settings.outboxes().iter().map(|outbox| &outbox.table).collect();
    let mut findings = Vec::from_iter(foreign_code::foreign_code(sql, Severity::Error).await?);
    findings.extend(foreign_code::foreign_code_of_reads(sql, &outboxes).await?);
    if findings.is_empty() { Ok(()) } else { Err(refusal(&findings).into()) }
}

/// How far a relay has got before a setup.
#[derive(Debug, Clone)]
pub(crate) struct Newness {
    pub(crate) has_published: bool,
    /// The existing tables that the setup adds to the relay.
    pub(crate) added_tables: Vec<TableName>,
    pub(crate) is_first_set_up: bool,
    pub(crate) lacks_outbox: bool,
}

impl Newness {
    pub(crate) fn is_before_first_event(&self, outbox: &TableName) -> bool {
        !self.has_published || self.added_tables.contains(outbox)
    }
}

/// What an applied plan has left to report.
pub(crate) struct Prepared {
    /// The position of the first checkpoint, if the setup has written it.
    pub(crate) first_position: Option<Lsn>,
    /// The warnings about events that the stream will not have.
    pub(crate) warnings: Vec<Finding>,
}

/// Returns whether `state` prevents a start and setup cannot fix it. A busy slot does not count, because a running
/// relay holds its slot.
pub(crate) fn needs_repair(state: &StartState) -> bool {
    state.start().is_none() && !matches!(state, StartState::Fresh { .. } | StartState::SlotBusy { .. })
}

/// Returns whether `init` can still add a table to the publication, or would refuse because of the slot.
pub(crate) fn slot_condition(state: &StartState) -> SlotCondition {
    if needs_repair(state) { SlotCondition::Lost } else { SlotCondition::Usable }
}

/// The inspected state of the database, and the plan derived from it.
pub(crate) struct Preparation {
    sql: sql::Session,
    pub(crate) store: AnyStore,
    wanted: Wanted,
    facts: Facts,
    pub(crate) plan: Plan,
    /// Whether the checkpoint topic still has to be created.
    is_topic_missing: bool,
}

impl Preparation {
    /// Inspects the database and the checkpoint, and plans the setup. Fails if `is_refused` rejects the start state.
    pub(crate) async fn inspect(
        settings: &Settings,
        caller: Caller,
        extras: &Extras,
        is_refused: fn(&StartState) -> bool,
    ) -> Result<Self, SetupError> {
        let sql = sql::Session::connect(settings.connection(), STATEMENT_TIMEOUT).await?;
        Self::inspect_in(sql, settings, caller, extras, is_refused).await
    }

    pub(crate) async fn inspect_in(
        sql: sql::Session,
        settings: &Settings,
        caller: Caller,
        extras: &Extras,
        is_refused: fn(&StartState) -> bool,
    ) -> Result<Self, SetupError> {
        let mut wanted = wanted::of(settings, caller, extras);
        if let (Source::Wal(source), Caller::Operator) = (&mut wanted.source, caller) {
            source.matching_tables = patterns::matching_tables(&sql, settings).await?;
        }
        let mut facts = read_facts(&sql, settings, &wanted).await?;
        let mut store = factory::store(settings);
        let mut is_topic_missing = false;
        if set_up::plan_without_slot(&wanted, &facts).is_some() && !facts.can_use_required_tables(&wanted) {
            // The checkpoint is hidden from this role, so the relay's role will compare it with the slot.
            let plan = set_up::plan(&wanted, &facts);
            return Ok(Self { sql, store, wanted, facts, plan, is_topic_missing });
        }
        let has_checkpoint_table = wanted.requires(RelayTable::Checkpoint) && facts.has(RelayTable::Checkpoint);
        if caller == Caller::Operator && has_checkpoint_table && !RelayTable::Checkpoint.is_usable(&sql).await? {
            return Err(refusal([&denied_checkpoint(wanted.grant_to.as_ref(), &facts.role.name)]).into());
        }
        if has_checkpoint_table || !wanted.requires(RelayTable::Checkpoint) {
            (facts.checkpoint, is_topic_missing) = load_checkpoint(&mut store).await?;
        }
        let is_first = store.keeps_a_checkpoint() && !facts.checkpoint.as_ref().is_some_and(Checkpoint::has_begun);
        if caller == Caller::Operator && is_first && patroni::has_created(&sql, settings.slot()).await? {
            facts.has_unused_slot = true;
            facts.slot = None;
        }
        let plan = set_up::plan(&wanted, &facts);
        let mut preparation = Self { sql, store, wanted, facts, plan, is_topic_missing };
        preparation.check_start(settings, is_refused).await?;
        Ok(preparation)
    }

    async fn check_start(
        &mut self,
        settings: &Settings,
        is_refused: fn(&StartState) -> bool,
    ) -> Result<(), SetupError> {
        let server = Lineage::read(&self.sql, settings, self.facts.checkpoint.as_ref()).await?.known_or_assumed();
        let expected = factory::wanted(settings);
        let slot = self.facts.slot.as_ref();
        let mut state = startup::compare(&server, slot, self.facts.checkpoint.as_ref(), &expected);
        if is_refused(&state) && self.store.can_be_hidden() && !self.is_topic_missing {
            let checkpoint = load_after_open_transactions(&mut self.store).await?;
            state = startup::compare(&server, slot, checkpoint.as_ref(), &expected);
        }
        // The plan checks neither the system identifier nor the database, so it would only report a missing slot.
        let is_elsewhere =
            matches!(state, StartState::OtherSystem { .. } | StartState::OtherCheckpoint { part: Part::Database, .. });
        let is_unexplained = self.plan.errors().next().is_none() && self.plan.missing_privileges.is_empty();
        if (is_elsewhere && slot.is_none()) || (is_refused(&state) && is_unexplained) {
            return Err(start_error(&state).into());
        }
        Ok(())
    }

    /// Adds to the plan the problems that applying it would leave: those that its own facts show, and those that
    /// `run_checks` finds in this session.
    pub(crate) async fn review(
        mut self,
        settings: &Settings,
        run_checks: impl AsyncFnOnce(sql::Session, Newness) -> Result<(sql::Session, Vec<Finding>), PostgresError>,
    ) -> Result<Self, SetupError> {
        let mut findings = set_up::review(&self.sql, &factory::subject(settings), &self.facts).await?;
        findings.extend(self.router_errors(settings));
        findings.extend(patterns::uncovered(settings, &self.facts.publications));
        if settings.reads(Input::Pattern) {
            findings.retain(|finding| !patterns::is_cost_warning(finding));
        }
        findings.extend(self.slot_of_other_outbox(settings).await?);
        let newness = self.newness();
        let (sql, checked) = run_checks(self.sql, newness).await?;
        self.sql = sql;
        self.plan.findings.extend(findings.into_iter().chain(checked));
        Ok(self)
    }

    fn newness(&self) -> Newness {
        let has_published = match &self.facts.checkpoint {
            Some(checkpoint) if self.store.keeps_a_checkpoint() => checkpoint.commit_time.is_some(),
            // Without a checkpoint, only the slot shows that a relay may have run.
            _ => self.facts.slot.is_some() && !self.store.keeps_a_checkpoint(),
        };
        Newness {
            has_published,
            added_tables: self.plan.added_tables.clone(),
            is_first_set_up: self.plan.creates_slot() && self.facts.checkpoint.is_none(),
            lacks_outbox: self.facts.outboxes.iter().any(|table| table.found.is_none()),
        }
    }

    /// Refuses a second file that has the slot of another relay by default. One of the two relays would stand by for
    /// ever. A renamed outbox is still published, so it does not count.
    async fn slot_of_other_outbox(&self, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
        let outboxes = settings.outboxes();
        let is_published = |table: &TableName| self.facts.publications.iter().any(|publication| publication.has(table));
        let are_new = !outboxes.is_empty() && !outboxes.iter().any(|outbox| is_published(&outbox.table));
        if self.wanted.caller != Caller::Operator || self.facts.slot.is_none() || !are_new {
            return Ok(None);
        }
        let records = added_outboxes::records(&self.sql, settings).load().await?;
        let shares_an_outbox = records.iter().any(|record| added_outboxes::is_listed(settings, &record.columns.table));
        let Some(record) = records.first().filter(|_| !shares_an_outbox) else { return Ok(None) };
        let other = record.columns.table.to_string();
        let message =
            format!("the slot \"{}\" belongs to the relay of {other}, which this file does not list", settings.slot());
        let hint = Hint::new(
            "add this [[outbox]] to that relay's file, or give this relay its own slot and publication under \
             [source]. If this table replaces that one, first run: ",
        )
        .walpost(format!("init --retire {}", quoted(&other)));
        Ok(Some(Finding::error(codes::SLOT_OF_OTHER_OUTBOX, "source.slot", message, hint)))
    }

    /// Warns of the rows that the relay will miss because it takes over an existing slot, or an outbox that it has skipped.
    pub(crate) async fn adoption_warnings(&self, settings: &Settings) -> Result<Vec<Finding>, SetupError> {
        if self.plan.creates_slot() {
            return Ok(Vec::new());
        }
        let mut warnings = continuity::foresee_adoption(&self.sql, settings).await?;
        // The plan of gaps sees such a table only once it is published.
        if self.store.keeps_a_checkpoint() && !self.has_checkpoint() {
            for table in &self.plan.added_tables {
                if added_outboxes::records(&self.sql, settings).was_written(table).await? {
                    let has_reader = self.facts.slot.as_ref().is_some_and(|slot| slot.active_pid.is_some());
                    warnings.push(report::adoption(table, Change::NewerThanBacklog, has_reader));
                }
            }
        }
        Ok(warnings)
    }

    /// Warns about the tables that the role could neither create nor use.
    pub(crate) async fn missing_support(&self, settings: &Settings) -> Result<Vec<Finding>, SetupError> {
        Ok(support::findings(&self.sql, settings).await?)
    }

    /// Checks each router against its table, or against the reference table if the plan creates it.
    fn router_errors(&self, settings: &Settings) -> Vec<Finding> {
        let reference = set_up::reference_table();
        let mut findings = Vec::new();
        for outbox in settings.outboxes().iter() {
            let gets_reference = self.wanted.with_outbox && !settings.has_walpost_layout(&outbox.table);
            if let Some(table) = self.facts.table(&outbox.table).or(gets_reference.then_some(&reference)) {
                findings.extend(schema_check::mismatches(outbox, table, &self.facts.publications));
            }
        }
        findings
    }

    /// Names the rows that may be missed because the applied plan added tables to an existing slot's publication.
    pub(crate) async fn warnings(&self, settings: &Settings) -> Vec<Problem> {
        let mut warnings = Vec::new();
        let added = &self.plan.added_tables;
        for table in added.iter().filter(|table| !backfill::is_configured(settings, table)) {
            let rows = match inspect::count_rows(&self.sql, table).await {
                Ok(0) => continue,
                Ok(rows) => format!("the table holds {rows}"),
                Err(_) => "they could not be counted".to_owned(),
            };
            let mut hint = backfill::suggestion();
            let gaps = continuity::open_gaps(&self.sql, settings).await.unwrap_or_default();
            if gaps.iter().any(|gap| gap.table == *table) {
                hint = hint.also(Hint::new("to replay or accept them instead, see: ").walpost("status"));
            }
            let what =
                format!("rows committed to {table} while it was outside the publication are not published ({rows})");
            warnings.push(Problem::new(codes::ROWS_BEFORE_PUBLICATION, what).hint(hint));
        }
        let created =
            self.facts.outboxes.iter().filter(|table| table.found.is_none()).map(|table| &table.subject.table);
        let mut new: Vec<String> = added.iter().chain(created).map(TableName::to_string).collect();
        let records = added_outboxes::records(&self.sql, settings).load().await.unwrap_or_default();
        for record in records.iter().filter(|record| !record.is_being_skipped) {
            new.retain(|name| *name != record.columns.table.to_string());
        }
        if let Some(pid) = self.facts.slot.as_ref().and_then(|slot| slot.active_pid).filter(|_| !new.is_empty()) {
            let what = format!(
                "the relay that reads the slot \"{}\" (pid {pid}) skips the rows of {} unless its file lists them, \
                 because it is another program or the outboxes are not recorded",
                settings.slot(),
                new.join(", ")
            );
            let hint = "restart it before the application writes there";
            warnings.push(Problem::new(codes::OUTBOX_ROWS_MAYBE_SKIPPED, what).hint(hint));
        }
        if settings.reads(Input::Messages) && matches!(switch::active_instance(&self.sql, settings).await, Ok(Some(_)))
        {
            let what = "the running relay has another file, and skips the messages of a prefix that its file lacks";
            let hint = "restart it before the application emits them";
            warnings.push(Problem::new(codes::OUTBOX_ROWS_MAYBE_SKIPPED, what).hint(hint));
        }
        warnings
    }

    /// Runs the plan's statements, and retries while transactions are writing to tables that it publishes.
    async fn apply_statements(&mut self, settings: &Settings) -> Result<SlotState, SetupError> {
        let source =
            self.wanted.wal().ok_or(PostgresError::Unexpected { what: "the mode", value: "poll".to_owned() })?;
        let deadline = Instant::now() + writers::LIMIT;
        let publishes_all_tables = source.needs_all_tables && self.facts.publications.is_empty();
        loop {
            match set_up::apply(&mut self.sql, &self.plan, source).await {
                Err(error) if !self.plan.added_tables.is_empty() && writers::is_lock_conflict(&error) => {}
                Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) && publishes_all_tables => {
                    let problem =
                        Problem::new(codes::PUBLICATION_ALL_TABLES, "cannot create a publication FOR ALL TABLES")
                            .because(error)
                            .hint("run this command as a superuser, or as the administrator role of a managed service");
                    return Err(CommandError::refusal(problem).into());
                }
                result => return Ok(result?),
            }
            let is_relay = self.wanted.caller == Caller::Relay;
            let report = |wait: &Problem| {
                if is_relay { events::warning(wait) } else { crate::output::error_line(wait.to_line()) }
            };
            writers::wait(&self.sql, &self.plan.added_tables, deadline, report).await?;
            // Another instance may have applied the same plan in the meantime.
            let checkpoint = self.facts.checkpoint.take();
            self.facts = read_facts(&self.sql, settings, &self.wanted).await?;
            self.facts.checkpoint = checkpoint;
            self.plan = set_up::plan(&self.wanted, &self.facts);
            self.check_obstacles()?;
        }
    }

    /// Fails if no role could apply the plan. The error also lists any missing privileges.
    pub(crate) fn check_obstacles(&self) -> Result<(), CommandError> {
        if self.plan.errors().next().is_none() {
            return Ok(());
        }
        let problems = self.plan.errors().chain(&self.plan.missing_privileges);
        Err(refusal(problems))
    }

    /// Fails if this role lacks a privilege that the plan needs.
    pub(crate) fn check_privileges(&self) -> Result<(), CommandError> {
        if self.plan.missing_privileges.is_empty() {
            return Ok(());
        }
        Err(refusal(&self.plan.missing_privileges))
    }

    /// Returns whether the slot exists without a checkpoint or a reader, as it does after a reset of the schema.
    pub(crate) fn takes_over_idle_slot(&self) -> bool {
        let is_idle = self.facts.slot.as_ref().is_some_and(|slot| slot.active_pid.is_none());
        is_idle && self.store.keeps_a_checkpoint() && !self.has_checkpoint()
    }

    fn has_checkpoint(&self) -> bool {
        self.facts.checkpoint.as_ref().is_some_and(Checkpoint::has_begun)
    }

    /// Returns the outboxes that the plan adds to the stream.
    pub(crate) fn joining(&self) -> Joining<'_> {
        if self.creates_first_slot() { Joining::All } else { Joining::Tables(&self.plan.added_tables) }
    }

    fn creates_first_slot(&self) -> bool {
        self.plan.creates_slot() && !self.has_checkpoint()
    }

    /// Drops the slot that [`apply`](Self::apply) has created before it failed, unless a relay has read it since.
    pub(crate) async fn drop_new_slot(&self, settings: &Settings) -> Result<(), PostgresError> {
        // Patroni keeps its own slot.
        if !self.creates_first_slot() || self.facts.has_unused_slot || is_slot_read(&self.sql, settings.slot()).await? {
            return Ok(());
        }
        repair::drop_slot(&self.sql, settings.slot()).await
    }

    pub(crate) fn session(&self) -> &sql::Session {
        &self.sql
    }

    /// Leaves the slot and the checkpoint to the role that `--grant-to` names, and returns `true`, if this role cannot
    /// create them.
    pub(crate) fn leave_slot_to_relay(&mut self) -> bool {
        let Some(plan) = set_up::plan_without_slot(&self.wanted, &self.facts) else { return false };
        self.plan.steps = plan.steps;
        true
    }

    /// Applies what [`leave_slot_to_relay`](Self::leave_slot_to_relay) has kept of the plan.
    pub(crate) async fn apply_without_slot(&mut self) -> Result<(), SetupError> {
        Ok(set_up::apply_without_slot(&mut self.sql, &self.plan).await?)
    }

    /// Applies the plan. If there is no checkpoint yet, writes the first one.
    pub(crate) async fn apply(&mut self, settings: &Settings) -> Result<Prepared, SetupError> {
        let lost_records = self.lost_records(settings).await?;
        self.write_placeholder_checkpoint(settings).await?;
        let before_slot = origin::sample(&self.sql, settings).await?;
        if self.creates_first_slot() {
            older_rows::begin(&self.sql, settings).await?;
        }
        let slot = self.apply_statements(settings).await?;
        if self.wanted.caller == Caller::Operator {
            // The statements have waited for open transactions, which may have added a trigger.
            refuse_foreign_code(&self.sql, settings).await?;
        }
        let mut prepared = Prepared { first_position: None, warnings: Vec::new() };
        let is_new_slot = self.plan.creates_slot();
        destination::set_up(&self.sql, settings, is_new_slot).await?;
        if self.plan.enables_failover() {
            failover::enable(settings.connection(), self.sql.endpoint(), settings.slot()).await?;
        }
        self.create_checkpoint_topic().await?;
        let Lineage::Known(server) = Lineage::read(&self.sql, settings, self.facts.checkpoint.as_ref()).await? else {
            // The relay's next start finds out whether its records are valid here, and then brings them up to date.
            return Ok(prepared);
        };
        continuity::claim(&self.sql, settings, &server, self.facts.checkpoint.as_ref()).await?;
        if self.has_checkpoint() && settings.dead_letter().is_used() && self.wanted.caller != Caller::Relay {
            earlier::record_drops(&self.sql, settings).await?;
        }
        if is_new_slot && !self.has_checkpoint() {
            continuity::apply(&self.sql, settings, Occasion::NewSlot).await?;
        }
        if let Some(lost_records) = lost_records {
            prepared.warnings.extend(lost_records.report(&self.sql, settings).await?);
        }
        // A relay that is reading the slot keeps the periods itself, and another program moves it past the checkpoint.
        let is_idle = self.facts.slot.as_ref().is_none_or(|slot| slot.active_pid.is_none());
        if self.has_checkpoint() || !self.store.keeps_a_checkpoint() {
            match &self.facts.checkpoint {
                Some(checkpoint) if is_idle => self.record_setup(settings, checkpoint.position, false).await?,
                _ => drop(continuity::record_gaps(&self.sql, settings).await?),
            }
            return Ok(prepared);
        }
        let first = at_slot(&server, &slot, &factory::wanted(settings))?;
        if is_idle {
            self.record_setup(settings, first.position, true).await?;
        }
        if is_new_slot {
            origin::store_horizon(&self.sql, settings, &server, &before_slot, false).await?;
        }
        self.store.claim(&first).await?;
        prepared.first_position = Some(first.position);
        Ok(prepared)
    }

    async fn record_setup(
        &self,
        settings: &Settings,
        position: Lsn,
        is_first_checkpoint: bool,
    ) -> Result<(), PostgresError> {
        let attachments = coverage::attachments_at_slot(&self.sql, settings).await?;
        let lists_all = self.wanted.caller != Caller::Relay;
        let continuity =
            Continuity { attachments: Some(&attachments), lists_all, ..Continuity::new(&self.sql, settings) };
        Box::pin(continuity.apply(Occasion::SetUp { position, is_first_checkpoint })).await.map(drop)
    }

    /// Writes a checkpoint without a position before the slot is created, in exactly-once mode.
    ///
    /// That mode rejects a slot without a checkpoint, because it cannot know what was published from it. If setup is
    /// interrupted between creating the slot and writing the first checkpoint, this placeholder shows that nothing was
    /// published. It is written with a claim, so that a checkpoint from a concurrent instance keeps its position.
    async fn write_placeholder_checkpoint(&mut self, settings: &Settings) -> Result<(), SetupError> {
        if !factory::wanted(settings).is_exactly_once || self.has_checkpoint() || !self.plan.creates_slot() {
            return Ok(());
        }
        self.create_checkpoint_topic().await?;
        let server = inspect::server_state(&self.sql, settings.connection()).await?;
        let placeholder = factory::checkpoint_at(settings, Lsn::INVALID, None, None, &server);
        self.store.claim(&placeholder).await?;
        Ok(())
    }

    async fn create_checkpoint_topic(&self) -> Result<(), SetupError> {
        if let Some(place) = self.store.create().await? {
            tracing::info!(code = "checkpoint_topic_created", place, "created the checkpoint topic");
        }
        Ok(())
    }
}

async fn read_facts(sql: &sql::Session, settings: &Settings, wanted: &Wanted) -> Result<Facts, PostgresError> {
    let mut facts = Facts::read(sql, wanted).await?;
    facts.role = inspect::verified_role(sql, settings.connection()).await?;
    Ok(facts)
}

fn denied_checkpoint(grantee: Option<&String>, role: &str) -> Finding {
    let message = format!("the role \"{role}\" cannot read and write the table");
    let hint = match grantee {
        Some(grantee) => Hint::grant_to(grantee),
        None => Hint::new("use the relay's role. If this is that role, then ").append(Hint::grant_to(role)),
    };
    Finding::error(codes::CHECKPOINT_TABLE_DENIED, "walpost.checkpoint", message, hint)
}

fn refusal<'a>(problems: impl IntoIterator<Item = &'a Finding>) -> CommandError {
    CommandError::of_all(Exit::SourceRefused, problems)
}

/// Creates the DLQ topic if the configuration needs one. Returns a message if this call created it.
pub(crate) async fn create_dlq_topic(settings: &Settings) -> Result<Option<String>, SetupError> {
    if !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let place = AnyDlq::new(settings).create().await?;
    Ok(place.map(|place| format!("created the DLQ topic: {place}")))
}

/// Loads the checkpoint after other producers' open transactions have ended.
async fn load_after_open_transactions(store: &mut AnyStore) -> Result<Option<Checkpoint>, CheckpointError> {
    store.await_open_transactions(SETTLE_LIMIT).await?;
    store.load().await
}

/// Loads the checkpoint, and also returns whether the checkpoint topic is missing.
async fn load_checkpoint(store: &mut AnyStore) -> Result<(Option<Checkpoint>, bool), CheckpointError> {
    // The caller writes a checkpoint if there is none, so first rule out that an open transaction hides one.
    let loaded = match store.load().await {
        Ok(None) => load_after_open_transactions(store).await,
        loaded => loaded,
    };
    match loaded {
        Err(error) if error.is_missing_topic() => Ok((None, true)),
        loaded => Ok((loaded?, false)),
    }
}
