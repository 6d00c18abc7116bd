//! The facts that several checks need. Each is read at most once, when the first check asks for it.

use crate::operations::pausing;
use std::time::Duration;
use walpost_postgres::own_records::pause::Pauses;

use tokio::sync::OnceCell;
use walpost_core::codes;
use walpost_core::position::Checkpoint;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::router::Input;
use walpost_core::table::TableName;
use walpost_core::wal::startup::{ServerState, SlotState, StartState};
use walpost_events::redact::matches::Matches;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::failover::{self, Failover};
use walpost_postgres::admin::inspect::{self, Inspection, Publication};
use walpost_postgres::admin::sessions::{self, Observer};
use walpost_postgres::admin::usage::{Usage, usage};
use walpost_postgres::client::sql;
use walpost_postgres::dlq::deferred::WaitingRows;
use walpost_postgres::poll::{PolledTable, Summary};
use walpost_postgres::set_up::Caller;

use super::User;
use super::dlq::DlqStatus;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::{checkpoint, factory};
use crate::config::Settings;
use crate::operations::checking::trial::Trial;
use crate::operations::recovering::lost_slot::unfinished::start_state;
use crate::operations::rows::coverage;
use crate::operations::rows::lineage::Lineage;
use crate::operations::setting_up::patterns;
use crate::operations::setting_up::polled::{Inspected, Polled};
use crate::operations::setting_up::setup::Newness;
use crate::operations::setting_up::wanted::Extras;

/// How long a statement of `status`, `check` or the running relay waits for a lock. The statements behind it wait too.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// `status` must answer soon, even if the server is slow.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// The most pages of a table that a search for values reads, and the most in the relay and in `wait`.
const COMMAND_PAGES: u32 = 20_000;
pub(crate) const SAMPLED_PAGES: u32 = 1000;

/// One run of checks.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) configured: Settings,
    pub(crate) user: User,
    /// Whether the user has also asked for advice that does not apply today.
    pub(crate) is_verbose: bool,
    /// The findings of an earlier run. If it is set, a pattern stands only for the tables that they name.
    pub(crate) rechecked: Option<Vec<Finding>>,
    /// Whether the running relay has dead letters that have failed.
    pub(crate) has_failed_events: bool,
    /// How far the relay has got, for the checks before a setup.
    pub(super) newness: Option<Newness>,
    /// The redaction rules of each outbox, which `configured` lacks for some users.
    pub(super) redactions: Vec<(String, Matches)>,
    sql: OnceCell<sql::Session>,
    observer: OnceCell<Observer>,
    expanded: OnceCell<Settings>,
    pauses: OnceCell<Pauses>,
    publications: OnceCell<Vec<Publication>>,
    inspection: OnceCell<Inspection>,
    position: OnceCell<Position>,
    failover: OnceCell<Failover>,
    dlq: OnceCell<DlqStatus>,
    inspected: OnceCell<Inspected>,
    summary: OnceCell<Summary>,
    pub(super) trial: OnceCell<Trial>,
    pub(super) is_slot_unreadable: OnceCell<bool>,
}

/// The slot, the checkpoint and the server.
#[derive(Debug)]
pub(crate) struct Position {
    pub(crate) usage: Usage,
    pub(crate) server: ServerState,
    pub(crate) stored: Result<Option<Checkpoint>, checkpoint::Error>,
    /// Why a newer checkpoint than `stored` may exist.
    pub(crate) stale_warning: Option<Problem>,
    /// What a relay would find once the slot is free, or `None` if the checkpoint cannot be read.
    pub(crate) start: Option<StartState>,
}

impl Context {
    pub(crate) fn new(settings: &Settings, user: User) -> Self {
        // These commands load no keys and no contracts, and ask no registry.
        let routes_only = matches!(user, User::Status | User::Wait | User::Drain);
        Self {
            configured: if routes_only { settings.without_transforms() } else { settings.clone() },
            user,
            is_verbose: false,
            rechecked: None,
            has_failed_events: false,
            newness: None,
            redactions: settings.redaction_matches(),
            sql: OnceCell::new(),
            observer: OnceCell::new(),
            expanded: OnceCell::new(),
            pauses: OnceCell::new(),
            publications: OnceCell::new(),
            inspection: OnceCell::new(),
            position: OnceCell::new(),
            failover: OnceCell::new(),
            dlq: OnceCell::new(),
            inspected: OnceCell::new(),
            summary: OnceCell::new(),
            trial: OnceCell::new(),
            is_slot_unreadable: OnceCell::new(),
        }
    }

    /// Creates the context for the checks before a setup, which lends its session and what it has read.
    pub(super) fn before_set_up(
        settings: &Settings,
        sql: sql::Session,
        newness: Newness,
        inspected: Option<Inspected>,
    ) -> Self {
        Self {
            newness: Some(newness),
            sql: OnceCell::new_with(Some(sql)),
            inspected: OnceCell::new_with(inspected),
            ..Self::new(settings, User::BeforeSetUp)
        }
    }

    pub(super) fn into_session(self) -> Result<sql::Session, PostgresError> {
        self.sql.into_inner().ok_or(PostgresError::Ended)
    }

    pub(crate) async fn sql(&self) -> Result<&sql::Session, PostgresError> {
        self.sql.get_or_try_init(|| self.connect()).await
    }

    async fn connect(&self) -> Result<sql::Session, PostgresError> {
        let settings = &self.configured;
        let timeout = if self.user == User::Status { STATUS_TIMEOUT } else { STATEMENT_TIMEOUT };
        let mut sql = settings.connect(timeout).await?;
        sql.keep_facts();
        if matches!(self.user, User::Status | User::Check | User::Start | User::Relay) {
            sql.limit_lock_waits(LOCK_TIMEOUT).await?;
        }
        if matches!(self.user, User::Status | User::Wait)
            && let Some(observer) = sessions::observer(&sql, (!settings.is_polling()).then(|| settings.slot())).await?
        {
            sql.become_observer();
            self.observer.get_or_init(async || observer).await;
        }
        Ok(sql)
    }

    /// Returns the role of `status` or `wait`, if it has connected with another one than the relay's.
    pub(crate) fn observer(&self) -> Option<&Observer> {
        self.observer.get()
    }

    /// Returns the rows that leave the DLQ without an operator, by route.
    pub(crate) async fn waiting_rows(&self) -> Result<&[WaitingRows], PostgresError> {
        if !self.configured.dead_letter().is_used_table() {
            return Ok(&[]);
        }
        // Another check reports a DLQ that cannot be read.
        Ok(if let DlqStatus::Open(tally) = self.dlq().await? { &tally.routes } else { &[] })
    }

    /// Returns the slot's retained WAL. A command needs the whole position anyway.
    pub(super) async fn usage(&self) -> Result<Usage, PostgresError> {
        match self.user {
            User::Start | User::Relay => usage(self.sql().await?, self.configured.slot()).await,
            _ => Ok(self.position().await?.usage.clone()),
        }
    }

    /// Returns whether the checks before a setup concern this outbox. Those of any other user concern all.
    pub(super) fn concerns(&self, outbox: &TableName) -> bool {
        self.newness.as_ref().is_none_or(|newness| newness.is_before_first_event(outbox))
    }

    /// Returns the session, if an earlier check has connected.
    pub(crate) fn connected(&self) -> Option<&sql::Session> {
        self.sql.get().filter(|sql| !sql.is_closed())
    }

    /// Returns the settings with an outbox for each table of a pattern. One tenant's table must not prevent a takeover.
    pub(super) async fn expanded(&self) -> Result<&Settings, PostgresError> {
        if self.user == User::Takeover || !self.configured.reads(Input::Pattern) {
            return Ok(&self.configured);
        }
        let sql = self.sql().await?;
        self.expanded
            .get_or_try_init(|| patterns::expand_to(sql, &self.configured, |table| self.is_checked(table)))
            .await
    }

    pub(crate) async fn pauses(&self) -> Result<&Pauses, PostgresError> {
        self.pauses.get_or_try_init(async || pausing::load(self.sql().await?, &self.configured).await).await
    }

    fn is_checked(&self, table: &TableName) -> bool {
        let Some(findings) = &self.rechecked else { return true };
        let name = table.to_string();
        findings.iter().any(|finding| finding.subject.to_string().contains(&name) || finding.what.contains(&name))
    }

    /// Returns the publications, as far as they concern the outboxes that name a table.
    pub(super) async fn publications(&self) -> Result<&Vec<Publication>, PostgresError> {
        let read = async || coverage::publications(self.sql().await?, &self.configured).await;
        self.publications.get_or_try_init(read).await
    }

    pub(super) async fn inspection(&self) -> Result<&Inspection, PostgresError> {
        let read = async {
            let subject = factory::subject(self.expanded().await?);
            inspect::inspect(self.sql().await?, self.configured.connection(), &subject).await
        };
        self.inspection.get_or_try_init(|| read).await
    }

    pub(crate) async fn position(&self) -> Result<&Position, PostgresError> {
        self.position.get_or_try_init(|| self.read_position()).await
    }

    pub(crate) async fn dlq(&self) -> Result<&DlqStatus, PostgresError> {
        let sql = self.sql().await?;
        Ok(self.dlq.get_or_init(|| DlqStatus::read(sql, &self.configured)).await)
    }

    pub(super) async fn failover(&self) -> Result<&Failover, PostgresError> {
        let sql = self.sql().await?;
        self.failover.get_or_try_init(|| failover::look(sql, self.configured.slot())).await
    }

    /// Returns the settings of poll mode. Only the checks of that mode may call it.
    pub(super) fn polled(&self) -> Result<Polled<'_>, PostgresError> {
        Polled::of(&self.configured).ok_or(PostgresError::Unexpected { what: "the mode", value: "wal".to_owned() })
    }

    pub(super) async fn inspected(&self) -> Result<&Inspected, PostgresError> {
        // An administrator's `init` must not run the table's constraints, as a relay would.
        let caller = if self.user == User::AfterSetUp { Caller::Operator } else { Caller::Check };
        let read = async { self.polled()?.inspect(self.sql().await?, caller, &Extras::default()).await };
        self.inspected.get_or_try_init(|| read).await
    }

    /// Returns the polled table, if it is set up.
    pub(crate) async fn table(&self) -> Result<Option<PolledTable>, PostgresError> {
        Ok(self.polled()?.table_of(self.inspected().await?))
    }

    /// Counts the unsent rows of the polled table, if it is set up.
    pub(crate) async fn summary(&self) -> Result<Option<&Summary>, PostgresError> {
        let Some(table) = self.table().await? else { return Ok(None) };
        let sql = self.sql().await?;
        self.summary.get_or_try_init(|| table.summary(sql)).await.map(Some)
    }

    /// Routes the newest rows of each table.
    pub(crate) async fn trial(&self) -> &Trial {
        let attempt = async { Trial::run(self.sql().await?, self.expanded().await?).await };
        let or_warning = async {
            attempt.await.unwrap_or_else(|error| {
                let warning = Finding::warning(codes::ROWS_NOT_TRIED, "source.url", "no rows were tried", "try again");
                Trial::failed(warning.because(&error))
            })
        };
        self.trial.get_or_init(|| or_warning).await
    }

    pub(super) fn page_limit(&self) -> u32 {
        if matches!(self.user, User::Start | User::Relay | User::Wait | User::Drain) {
            SAMPLED_PAGES
        } else {
            COMMAND_PAGES
        }
    }

    async fn read_position(&self) -> Result<Position, PostgresError> {
        let sql = self.sql().await?;
        let source = self.configured.source();
        // Read the slot first, then the checkpoint, then the server's WAL position, as the relay does. All three advance
        // while a relay runs, so in another order the slot could appear to be ahead of the checkpoint.
        let slot = inspect::slot_state(sql, source.slot()).await?;
        let (stored, stale_warning) = match factory::store(&self.configured).peek().await {
            Ok((stored, stale_warning)) => (Ok(stored), stale_warning),
            Err(error) => (Err(error), None),
        };
        let checkpoint = stored.as_ref().ok().and_then(Option::as_ref);
        // With an assumption, no relay runs on this server yet, and a check reports that or the role.
        let server = Lineage::read(sql, &self.configured, checkpoint).await?.known_or_assumed();
        // A slot that is still being created counts as busy.
        let idle = slot.map(|slot| SlotState { active_pid: slot.active_pid.filter(|_| slot.is_in_creation()), ..slot });
        let start = match &stored {
            Ok(stored) => Some(start_state(sql, &self.configured, &server, idle.as_ref(), stored.as_ref()).await?),
            Err(_) => None,
        };
        Ok(Position { usage: usage(sql, source.slot()).await?, server, stored, stale_warning, start })
    }
}
