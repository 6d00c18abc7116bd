//! Inspects and opens the outbox table of poll mode.

use walpost_core::codes;
use walpost_core::dlq::OnBadRow;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;

use walpost_core::router::outbox::Outbox;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::poll::waiting::RetryReason;

use walpost_postgres::client::identifier::quote_identifier;
use walpost_postgres::client::sql;
use walpost_postgres::objects::Object;
use walpost_postgres::poll::join::{Conflict, SharedSettings, profiles, records_settings};
use walpost_postgres::poll::{Options, PolledTable};
use walpost_postgres::set_up::triggers::state::Triggers;
use walpost_postgres::set_up::{self, Action, Batch, Caller, Facts, Plan, PollSource, Source, Step};

use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::checking::schema_check;
use crate::operations::checking::schema_check::local_time;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::reconfiguring::profile::Profile;
use crate::operations::rows::tables;
use crate::operations::setting_up::neighbours::Harms;
use crate::operations::setting_up::wanted::{self, Choice, Extras};

/// The settings of a relay in poll mode.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Polled<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) outbox: &'a Outbox,
    pub(crate) options: &'a Options,
}

/// The polled table as it is, and what it lacks.
#[derive(Debug, Clone)]
pub(crate) struct Inspected {
    /// The table, if it exists.
    pub(crate) table: Option<inspect::Table>,
    pub(crate) plan: Plan,
}

impl<'a> Polled<'a> {
    /// Returns `None` in WAL mode.
    pub(crate) fn of(settings: &'a Settings) -> Option<Self> {
        let outbox = settings.outboxes().first().filter(|_| settings.is_polling())?;
        Some(Self { settings, outbox, options: settings.poll() })
    }

    /// Plans the setup, and adds the router's errors that the plan would not fix.
    pub(crate) async fn inspect(
        self,
        sql: &sql::Session,
        caller: Caller,
        extras: &Extras,
    ) -> Result<Inspected, PostgresError> {
        let mut wanted = wanted::of(self.settings, caller, extras);
        let facts = Facts::read(sql, &wanted).await?;
        let Some(table) = facts.table(&self.outbox.table) else {
            return Ok(Inspected { table: None, plan: set_up::plan(&wanted, &facts) });
        };
        let lacks_id = table.kind_of(self.options.id_of(table)).is_none();
        if let Source::Poll(source) = &mut wanted.source {
            let time = tables::time_column(self.settings, self.outbox, table, None).unwrap_or_default();
            source.options.order_column = time.map(str::to_owned);
        }
        let mut plan = set_up::plan(&wanted, &facts);
        if sql.is_observer() {
            plan.missing_relay_privileges = Vec::from_iter(self.hidden_rows(sql).await?);
        }
        if plan.decides_about_rows && extras.older_rows.is_none() && caller == Caller::Operator {
            plan.findings.push(self.undecided_rows(extras));
        }
        // Refuse before the existing rows are numbered in the wrong order.
        if lacks_id {
            plan.findings.extend(self.time_column_error(table));
        }
        // The router can be bound only once the plan has added its columns.
        if self.outbox.router.required_columns().iter().all(|name| table.description.column(name).is_some()) {
            plan.findings.extend(schema_check::mismatches(self.outbox, table, &[]));
        }
        Ok(Inspected { table: Some(table.clone()), plan })
    }

    /// The rows may be the history of another relay, or events that nobody has published.
    fn undecided_rows(self, extras: &Extras) -> Finding {
        let with_choice = |choice| Extras { older_rows: Some(choice), ..extras.clone() }.command();
        let message = "the table has rows and no status column, so nothing is set up until you decide about them";
        let send = Hint::new("to send them first, run: ").walpost(with_choice(Choice::Send));
        let leave = Hint::new("to mark them as sent, as when another relay has published them, run: ")
            .walpost(with_choice(Choice::Leave));
        Finding::error(codes::POLL_ROWS_PENDING, Subject::outbox(&self.outbox.table), message, send.also(leave))
    }

    /// Returns the error for an observer to whom the table may look empty.
    async fn hidden_rows(self, sql: &sql::Session) -> Result<Option<Finding>, PostgresError> {
        let table = &self.outbox.table;
        if repair::outbox(sql, table).await?.is_none_or(|found| !found.hides_rows) {
            return Ok(None);
        }
        let role = quote_identifier(self.settings.connection().user());
        let message =
            "row-level security may hide rows from this role, so walpost cannot tell whether events are stuck";
        let hint = Hint::new("use the relay's role, or run: ").sql(format!("ALTER ROLE {role} BYPASSRLS"));
        Ok(Some(Finding::error(codes::STATUS_LIMITED, Subject::outbox(table), message, hint)))
    }

    pub(crate) fn time_column_error(self, shape: &inspect::Table) -> Option<Finding> {
        let problem = tables::time_column(self.settings, self.outbox, shape, None).err()?;
        Some(Finding::of(Severity::Error, "outbox.time_column", problem))
    }

    /// Returns why some rows wait for a retry. Their table stores only the text of that problem.
    pub(crate) fn retry_problem(self, retry: &RetryReason) -> Problem {
        let topic = self.outbox.router.topic_of(retry.route.as_deref().map(str::as_bytes));
        Problem { topic, ..Problem::from_stored(codes::ROW_UNPUBLISHABLE, &retry.reason) }
    }

    /// Returns the table, unless a relay cannot poll it.
    pub(crate) fn table_of(self, inspected: &Inspected) -> Option<PolledTable> {
        refuse_errors(&self.findings(inspected, false)).ok()?;
        let shape = inspected.table.as_ref()?;
        let time = tables::time_column(self.settings, self.outbox, shape, None).unwrap_or_default();
        Some(PolledTable::new(self.outbox.clone(), self.options.clone(), shape.clone(), time))
    }

    /// Reads the state of the table's triggers.
    pub(crate) async fn triggers(self, sql: &sql::Session, table: &PolledTable) -> Result<Triggers, PostgresError> {
        let source =
            PollSource { outbox: self.outbox.clone(), options: self.options.clone(), leaves_older_rows: false };
        Triggers::read(sql, &source, table.shape()).await
    }

    pub(crate) fn shared_settings(self, table: &PolledTable) -> SharedSettings {
        SharedSettings::new(table, self.settings.sink_type(), Profile::of(self.settings).to_json())
    }

    /// Warns if a running instance differs from this one.
    pub(crate) async fn difference(
        self,
        sql: &sql::Session,
        table: &PolledTable,
    ) -> Result<Option<Finding>, PostgresError> {
        if !records_settings(sql).await? {
            return Ok(None);
        }
        let profile = Profile::of(self.settings);
        Ok(profiles(sql, table).await?.iter().find_map(|running| profile.compare(&running.profile)))
    }

    /// Opens the table, or fails with the reasons why a relay cannot poll it. `by` overrides its time column.
    pub(crate) async fn open(self, sql: &sql::Session, by: Option<&str>) -> Result<PolledTable, SetupError> {
        let inspected = self.inspect(sql, Caller::Check, &Extras::default()).await?;
        refuse_errors(&self.findings(&inspected, false))?;
        refuse_errors(local_time::unknown_zone(sql, self.settings, self.outbox).await?.as_slice())?;
        let shape =
            inspected.table.ok_or(PostgresError::Unexpected { what: "the outbox table", value: "none".to_owned() })?;
        let time = tables::time_column(self.settings, self.outbox, &shape, by).map(|time| time.map(str::to_owned));
        let time = time.map_err(CommandError::usage)?;
        Ok(PolledTable::new(self.outbox.clone(), self.options.clone(), shape, time.as_deref()))
    }

    /// Creates walpost's own tables, for `source.create`. Only `walpost init` changes the outbox table.
    pub(crate) async fn create(self, sql: &sql::Session) -> Result<(), SetupError> {
        let mut steps = self.inspect(sql, Caller::Relay, &Extras::default()).await?.plan.steps;
        // The grants let the schema's owner read the new tables.
        steps.retain(|step| is_created_by_relay(step) || step.action == Action::Grant);
        Harms::of(sql, self.settings, &steps, &Extras::default()).await?.refuse()?;
        for step in &steps {
            tracing::info!(code = "creating", sql = step.sql, reason = step.reason(), "creating");
        }
        for batch in Batch::of(steps) {
            batch.apply(sql).await?;
        }
        Ok(())
    }

    /// Returns the plan's findings, and an error if it has steps that a relay cannot run without.
    pub(crate) fn findings(self, inspected: &Inspected, may_create: bool) -> Vec<Finding> {
        let plan = &inspected.plan;
        let all = plan.findings.iter().chain(&plan.missing_relay_privileges);
        let mut findings: Vec<Finding> = all.filter(|finding| finding.severity() != Severity::Note).cloned().collect();
        let needs_init = plan.steps.iter().any(|step| step.is_required && !(may_create && is_created_by_relay(step)));
        let needs_operator = findings.iter().any(|finding| finding.code == codes::POLL_STATE_LOST);
        if inspected.table.is_some() && needs_init && !needs_operator {
            let message = "columns, indexes or lease tables for poll mode are missing";
            let remedy = Hint::grant_to(self.settings.connection().user()).text(" (with --dry-run, it prints the SQL)");
            findings.push(Finding::error(codes::POLL_NOT_SET_UP, Subject::outbox(&self.outbox.table), message, remedy));
        }
        findings
    }
}

fn is_created_by_relay(step: &Step) -> bool {
    step.action == Action::Create && matches!(step.object, Object::Schema | Object::Table(_))
}

/// Returns why this instance must not join the running ones.
pub(crate) fn conflict_problem(Conflict { instance, difference, .. }: &Conflict) -> Problem {
    let what = format!("the running instance {instance} polls the same rows with {difference}");
    Problem::new(codes::POLL_SETTINGS_DIFFER, what).hint("to change this setting, stop all instances first")
}

/// Returns the error of an instance that must not join the running ones.
pub(crate) fn refuse_to_join(conflict: &Conflict) -> CommandError {
    CommandError::refusal(conflict_problem(conflict))
}

/// Fails in poll mode if the table is not set up.
pub(crate) async fn require_setup(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    if let Some(polled) = Polled::of(settings) {
        polled.open(sql, None).await?;
    }
    Ok(())
}

/// Fails in poll mode, for a command or option that needs the WAL.
pub(crate) fn require_wal(settings: &Settings, what: &str) -> Result<(), CommandError> {
    if !settings.is_polling() {
        return Ok(());
    }
    let message = format!("{what} works only in WAL mode, but source.mode is \"poll\"");
    let hint = Hint::new("to see the state of the table, run: ").walpost("status");
    Err(CommandError::usage(Problem::new(codes::NEEDS_WAL_MODE, message).hint(hint)))
}

/// Returns whether the later rows of a key wait behind a failed row.
pub(crate) fn keeps_order(options: &Options) -> bool {
    options.settings.is_ordered && options.settings.on_bad_row != OnBadRow::DeadLetter
}
