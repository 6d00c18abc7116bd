//! Implements `walpost init`: plans the SQL that a relay needs in the source database, displays it, and applies it.
//!
//! Setup is idempotent and leaves suitable existing objects alone. It never narrows a publication, because other
//! subscribers may use it. If a publication publishes more than walpost needs, the plan only shows the statement that
//! would change it.
//!
//! The order matters. A slot that is older than its publication would decode WAL from a time when the publication did
//! not exist. So the publication and tables are committed first, then the slot is created, and then the first
//! checkpoint is written.

mod additions;
mod plan;
mod review;

use std::collections::BTreeSet;
use std::time::Duration;

pub use additions::{Additions, Need};
pub(crate) use additions::{BACKFILL_TABLE, COVERAGE_TABLE, PARTITION_FUNCTIONS, add_step};
pub(crate) use plan::{CHECKPOINT_TABLE, DEAD_LETTER_TABLE, LIMIT_LOCK_WAIT, slot_sql};
pub use plan::{added_tables, plan, plan_for_database};
pub use review::{reference_table, review};
use walpost_core::diagnostics::code;
use walpost_core::table::TableName;
use walpost_core::wal::startup::SlotState;

use crate::admin::inspect::{InspectedTable, OutboxSubject, Publication, Role};
use crate::admin::{failover, inspect};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::long_reads;
use crate::client::sql::{Session, field};

/// The objects that a relay needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetupSettings {
    /// The slot.
    pub slot: SlotName,
    /// The publications. Outboxes that none of them contains are added to the first.
    pub publications: Vec<String>,
    /// The outboxes.
    pub outboxes: Vec<TableName>,
    /// Whether to create missing outboxes with the columns of the reference table.
    pub with_outbox: bool,
    /// Whether the checkpoint is stored in the source database.
    pub with_checkpoint_table: bool,
    /// Whether to create the DLQ table.
    pub with_dead_letter_table: bool,
    /// Whether the slot is a failover slot, which PostgreSQL 17 and later can synchronize to standbys.
    pub failover: bool,
}

/// The current state of the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// `server_version_num`.
    pub version: i32,
    /// The role that will apply the plan.
    pub role: Role,
    /// The configured publications that exist.
    pub publications: Vec<Publication>,
    /// The outboxes, in the order of the settings.
    pub tables: Vec<InspectedTable>,
    /// The outbox schemas that do not exist.
    pub missing_schemas: Vec<String>,
    /// Whether `walpost.checkpoint` exists.
    pub has_checkpoint_table: bool,
    /// Whether `walpost.checkpoint` exists but lacks the columns `settled_commit_lsn` and `settled_through`.
    pub has_former_checkpoint_table: bool,
    /// Whether `walpost.dead_letter` exists, with its indexes.
    pub has_dead_letter_table: bool,
    /// The slot, if it exists.
    pub slot: Option<SlotState>,
    /// Whether the slot is a failover slot.
    pub is_carried: bool,
    /// The message and hint to report if all replication slots are in use.
    pub no_room: Option<String>,
}

/// What a step does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// Creates or alters tables and publications. All of these steps run in one transaction.
    Schema,
    /// Creates the slot, after the schema steps have committed.
    Slot,
    /// Turns the slot into a failover slot. This needs a replication connection, so the caller runs it with
    /// [`crate::admin::failover::carry_over`].
    Carry,
}

/// One statement of the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The kind of step, which determines when it runs.
    pub kind: StepKind,
    /// The SQL, as it is shown and run.
    pub sql: String,
    /// The purpose of the step, shown as an SQL comment.
    pub reason: String,
}

impl Step {
    /// Whether this is the step that locks out writers while tables are added to a publication.
    fn is_lock(&self) -> bool {
        self.sql.starts_with(plan::LIMIT_LOCK_WAIT)
    }
}

/// A difference from the recommended setup, which `init` reports but does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The description of the difference.
    pub sentence: String,
    /// The statement that would remove the difference, if there is one.
    pub sql: Option<String>,
}

/// The steps to run, the differences to report, and the errors that prevent setup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, in execution order.
    pub steps: Vec<Step>,
    /// The differences, which are only displayed.
    pub differences: Vec<Difference>,
    /// Error messages, with hints, for problems that would make the SQL fail for any role. If there are any, the plan
    /// must not be applied.
    pub obstacles: Vec<String>,
    /// Error messages, with hints, for privileges that the role lacks. If there are any, the plan must not be applied,
    /// but another role could run its SQL.
    pub lacks: Vec<String>,
}

/// The rows that an outbox contained before the slot was created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unpublished {
    /// The outbox.
    pub table: TableName,
    /// The number of rows, or `None` if the role cannot read the table.
    pub rows: Option<i64>,
}

/// The result of applying a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The current state of the slot.
    pub slot: SlotState,
    /// The rows that were committed before the new slot and will not be published. Empty if the slot already existed.
    pub unpublished: Vec<Unpublished>,
}

impl std::fmt::Display for Unpublished {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.rows {
            Some(1) => {
                write!(f, "[rows_before_slot] 1 row in {} is older than the slot and will not be published", self.table)
            }
            Some(rows) => write!(
                f,
                "[rows_before_slot] {rows} rows in {} are older than the slot and will not be published",
                self.table
            ),
            None => write!(
                f,
                "[rows_before_slot] any rows in {} that are older than the slot will not be published (counting \
                 them needs SELECT on the table)",
                self.table
            ),
        }
    }
}

impl std::fmt::Display for Plan {
    /// Formats the plan as an SQL script, with the reasons and differences as comments.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // LOCK TABLE works only in a transaction block.
        let has_lock = self.steps.iter().any(Step::is_lock);
        let last_schema_step = self.steps.iter().rfind(|step| step.kind == StepKind::Schema);
        if has_lock {
            writeln!(f, "BEGIN;\n")?;
        }
        for step @ Step { kind, sql, reason } in &self.steps {
            let sql = sql.trim_end().trim_end_matches(';');
            match kind {
                StepKind::Schema | StepKind::Slot => writeln!(f, "-- {}\n{sql};\n", commented(reason))?,
                StepKind::Carry => {
                    writeln!(f, "-- {reason} (needs a connection with replication=database):\n-- {sql};\n")?;
                }
            }
            if has_lock && Some(step) == last_schema_step {
                writeln!(f, "COMMIT;\n")?;
            }
        }
        if self.is_empty() {
            writeln!(f, "-- the database is already set up")?;
        }
        for Difference { sentence, sql } in &self.differences {
            writeln!(f, "-- note: {}", commented(sentence))?;
            if let Some(sql) = sql {
                writeln!(f, "-- left unchanged; to change it, run: {};", commented(sql))?;
            }
        }
        Ok(())
    }
}

/// Continues an SQL comment after each line break, which a table name may contain.
pub(crate) fn commented(text: &str) -> String {
    text.replace(['\n', '\r'], "\n-- ")
}

/// Reads what [`plan()`] needs.
///
/// # Errors
/// The session has ended.
pub async fn facts(session: &Session, settings: &SetupSettings) -> Result<Facts, Error> {
    let mut tables = Vec::new();
    for table in &settings.outboxes {
        let subject = OutboxSubject { table: table.clone(), columns: Vec::new() };
        tables.push(inspect::inspect_table(session, &subject).await?);
    }
    let (server, _) = inspect::read_server(session).await?;
    Ok(Facts {
        version: server.version,
        no_room: server.no_room_for_a_slot().map(|(message, remedy)| format!("{}; {remedy}", code::split(&message).1)),
        role: inspect::role(session).await?,
        publications: inspect::publications(session, &settings.publications).await?,
        tables,
        missing_schemas: missing_schemas(session, &settings.outboxes).await?,
        has_checkpoint_table: is_true(session, HAS_CHECKPOINT_TABLE).await?,
        has_former_checkpoint_table: is_true(session, HAS_OUTDATED_CHECKPOINT_TABLE).await?,
        has_dead_letter_table: is_true(session, HAS_DEAD_LETTER_TABLE).await?,
        slot: inspect::slot_state(session, &settings.slot).await?,
        is_carried: failover::look(session, &settings.slot).await?.is_carried == Some(true),
    })
}

async fn missing_schemas(session: &Session, tables: &[TableName]) -> Result<Vec<String>, Error> {
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let schemas: Vec<&str> = schemas.into_iter().collect();
    let missing = "SELECT name FROM unnest($1::text[]) AS name \
                   WHERE name NOT IN (SELECT nspname::text FROM pg_namespace) ORDER BY name";
    session.query_values(missing, &[&schemas]).await
}

const HAS_CHECKPOINT_TABLE: &str = "SELECT to_regclass('walpost.checkpoint') IS NOT NULL";

const HAS_OUTDATED_CHECKPOINT_TABLE: &str = "
SELECT to_regclass('walpost.checkpoint') IS NOT NULL AND count(*) < 2 FROM pg_attribute
WHERE attrelid = to_regclass('walpost.checkpoint') AND attname IN ('settled_commit_lsn', 'settled_through') AND NOT attisdropped";

const HAS_DEAD_LETTER_TABLE: &str = "
SELECT bool_and(to_regclass('walpost.dead_letter' || part) IS NOT NULL) FROM unnest(ARRAY['', '_open', '_marked', '_ended']) AS part";

async fn is_true(session: &Session, query: &str) -> Result<bool, Error> {
    let row = session.query_one(query, &[]).await?;
    field(&row, 0)
}

/// The timeout for creating the slot. The server first waits for all running transactions.
const SLOT_TIMEOUT: Duration = Duration::from_secs(300);

/// Makes the server stop waiting once the client is gone. It would otherwise create the slot of an interrupted command,
/// and retain WAL for it. Servers on some platforms reject the setting.
const WATCH_CLIENT: &str = "
DO $$ BEGIN
    SET LOCAL client_connection_check_interval = 100;
EXCEPTION WHEN invalid_parameter_value THEN NULL;
END $$";

/// Applies a plan. The caller must first report any [`Plan::obstacles`] or [`Plan::lacks`] and stop.
///
/// # Errors
/// The server rejected a statement. The tables and publications are then either unchanged, or complete with only the
/// slot missing. In both cases `init` can be run again. SQLSTATE 55P03 means that a transaction is still writing to one
/// of the [`added_tables`]: retry when it has ended.
pub async fn apply(session: &mut Session, plan: &Plan, settings: &SetupSettings) -> Result<Applied, Error> {
    let schema = plan.steps.iter().filter(|step| step.kind == StepKind::Schema);
    session.transact(schema.map(|step| (step.sql.as_str(), None))).await?;
    let mut unpublished = Vec::new();
    let slot_step = plan.steps.iter().find(|step| step.kind == StepKind::Slot);
    if let Some(step) = slot_step {
        long_reads::mark(session).await?;
        for table in &settings.outboxes {
            let rows = inspect::count_rows(session, table).await.ok();
            if rows != Some(0) {
                unpublished.push(Unpublished { table: table.clone(), rows });
            }
        }
        long_reads::unmark(session).await?;
        create_slot(session, &step.sql).await?;
    }
    let slot = inspect::slot_state(session, &settings.slot).await?;
    let slot = slot.ok_or_else(|| Error::Unexpected { what: "the newly created slot", value: "absent".to_owned() })?;
    Ok(Applied { slot, unpublished })
}

/// Runs a statement that creates a slot, with the longer [`SLOT_TIMEOUT`].
pub(crate) async fn create_slot(session: &mut Session, sql: &str) -> Result<(), Error> {
    create_slot_within(session, sql, SLOT_TIMEOUT).await
}

async fn create_slot_within(session: &mut Session, sql: &str, limit: Duration) -> Result<(), Error> {
    let timeout = format!("SET LOCAL statement_timeout = {}; {WATCH_CLIENT}", limit.as_millis());
    session.transact([(timeout.as_str(), None), (sql, Some(limit))]).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::error::{Class, Phase};
    use crate::client::sql::tests::{DONE, scripted};

    fn settings() -> SetupSettings {
        SetupSettings {
            slot: SlotName::new("walpost").unwrap(),
            publications: Vec::new(),
            outboxes: Vec::new(),
            with_outbox: false,
            with_checkpoint_table: false,
            with_dead_letter_table: false,
            failover: false,
        }
    }

    /// Applies a plan with two tables against a server that answers only the first `answered` statements.
    async fn outcome(answered: usize) -> Error {
        let step = |kind, sql: &str| Step { kind, sql: sql.to_owned(), reason: String::new() };
        let steps = vec![step(StepKind::Schema, "CREATE TABLE a ()"), step(StepKind::Schema, "CREATE TABLE b ()")];
        let mut session = scripted(vec![DONE.to_vec(); answered]).await;
        let plan = Plan { steps, ..Plan::default() };
        apply(&mut session, &plan, &settings()).await.expect_err("the server does not answer")
    }

    #[tokio::test]
    async fn apply_times_out_at_any_statement() {
        // BEGIN, two tables, COMMIT.
        let (begin, first, second, commit) = tokio::join!(outcome(0), outcome(1), outcome(2), outcome(3));
        for error in [begin, first, second, commit] {
            assert!(matches!(error, Error::Deadline { phase: Phase::Query, .. }), "{error}");
            assert_eq!(error.class(), Class::Transient);
        }
    }

    #[tokio::test]
    async fn slot_creation_has_its_own_timeout() {
        let limit = Duration::from_millis(100);
        let mut session = scripted(vec![DONE.to_vec(); 2]).await;
        let error = create_slot_within(&mut session, "SELECT 1", limit).await.expect_err("the server does not answer");
        // The normal statement timeout is shorter.
        assert!(matches!(error, Error::Deadline { after, .. } if after > limit), "{error}");
    }
}
