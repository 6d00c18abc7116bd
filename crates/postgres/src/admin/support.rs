//! Plans the tables that protect a relay's events. A relay publishes without them, and warns.

use crate::admin::grants::Grants;
use crate::admin::inspect;
use crate::admin::setup::{Plan, Step, StepKind, add_step};
use crate::client::error::Error;
use crate::client::identifier::quote_identifier;
use crate::client::sql::{Session, field};
use crate::{json_fields, sequences};

/// This statement needs the CREATE privilege on the database even if the schema exists.
pub(crate) const CREATE_SCHEMA: &str = "CREATE SCHEMA IF NOT EXISTS walpost;\n";

pub(crate) const PARTITION_DROP: &str = include_str!("../../../../migrations/0016_partition_drop.sql");

/// Lets a relay advance a [sequence](crate::sequences) that a move has left behind.
const SEQUENCES: &str = "SELECT, UPDATE ON ALL SEQUENCES IN SCHEMA walpost";

const STATE: &str = "
SELECT n.oid IS NOT NULL AS has_schema,
       coalesce(has_schema_privilege(n.oid, 'CREATE'), has_database_privilege(current_database(), 'CREATE')) AS may_create,
       EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'add_partitions'
                                     AND pg_has_role(proowner, 'USAGE')) AS owns_partition_functions,
       EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'watch_partition') AS can_watch_partitions
FROM (SELECT) AS one_row LEFT JOIN pg_namespace n ON n.nspname = 'walpost'";

const WRITERS: &str = "
SELECT DISTINCT pg_get_userbyid(acl.grantee)::text AS name
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS acl
WHERE n.nspname = 'walpost' AND c.relname = ANY ($1::text[]::name[]) AND acl.privilege_type = 'INSERT'
  AND acl.grantee <> 0 AND pg_get_userbyid(acl.grantee) <> current_user
ORDER BY 1";

/// A table in the schema `walpost`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupportTable {
    /// See [`horizon`](crate::horizon).
    Horizon,
    /// See [`Ranges`](crate::retention::ranges::Ranges).
    CoverageRange,
    /// See [`destination`](crate::destination).
    Destination,
    /// See [`erased`](crate::erased).
    Erased,
    /// See [`history`](crate::history).
    History,
    /// See [`origin`](crate::origin).
    Origin,
    /// See [`statistics`](crate::statistics).
    Statistics,
    /// See [`dropped`](crate::dropped).
    Dropped,
    /// See [`publisher`](crate::publisher).
    Publisher,
}

impl SupportTable {
    /// Returns its name, without the schema.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Horizon => "horizon",
            Self::CoverageRange => "coverage_range",
            Self::Destination => "destination",
            Self::Erased => "erased",
            Self::History => "history",
            Self::Origin => "origin",
            Self::Statistics => "statistics",
            Self::Dropped => "dropped",
            Self::Publisher => "publisher",
        }
    }

    /// Returns what walpost needs it for, as a phrase that follows "to".
    #[must_use]
    pub fn purpose(self) -> &'static str {
        match self {
            Self::Horizon => "find the rows of a gap by their transaction IDs",
            Self::CoverageRange => "prune after a repair, an update or an attached partition",
            Self::Destination => "notice a changed sink",
            Self::Erased => "keep erased events unpublished",
            Self::History => "keep an audit trail",
            Self::Origin => "keep its proof through a failover",
            Self::Statistics => "notice a reset of the statistics",
            Self::Dropped => "keep dropped events unpublished",
            Self::Publisher => "notice a changed mode or a copied relay",
        }
    }

    pub(crate) fn sql(self) -> &'static str {
        match self {
            Self::Horizon => include_str!("../../../../migrations/0012_horizon.sql"),
            Self::CoverageRange => include_str!("../../../../migrations/0013_coverage_range.sql"),
            Self::Destination => include_str!("../../../../migrations/0014_destination.sql"),
            Self::Erased => include_str!("../../../../migrations/0015_erased.sql"),
            Self::History => include_str!("../../../../migrations/0022_history.sql"),
            Self::Origin => include_str!("../../../../migrations/0024_origin.sql"),
            Self::Statistics => include_str!("../../../../migrations/0025_statistics.sql"),
            Self::Dropped => include_str!("../../../../migrations/0026_dropped.sql"),
            Self::Publisher => include_str!("../../../../migrations/0027_publisher.sql"),
        }
    }

    /// Returns whether this step of a plan creates it.
    #[must_use]
    pub fn is_created_by(self, step: &Step) -> bool {
        step.sql.contains(&format!("CREATE TABLE IF NOT EXISTS walpost.{} (", self.name()))
    }

    /// Returns whether it exists, and the role may read and write it.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn is_usable(self, session: &Session) -> Result<bool, Error> {
        Ok(inspect::may_write(session, self.name()).await? == Some(true))
    }
}

/// What setup is asked to prepare.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    /// The tables.
    pub tables: Vec<SupportTable>,
    /// Whether setup creates the functions that maintain partitions, if they are missing.
    pub is_partitioned: bool,
    /// Whether an outbox needs `walpost.json_text`.
    pub reads_json: bool,
    /// The role that receives the relay's privileges.
    pub grant_to: Option<String>,
}

impl Wanted {
    /// Returns the steps for whatever is missing and the role may create. An upgrade needs no further grant, because
    /// each role that writes walpost's other tables gets the same privileges on a new one. `is_for_any_role` means that
    /// another role may run them.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn steps(&self, session: &Session, is_for_any_role: bool) -> Result<Vec<Step>, Error> {
        let state = session.query_one(STATE, &[]).await?;
        let may_create = is_for_any_role || field(&state, "may_create")?;
        let has_schema: bool = field(&state, "has_schema")?;

        let migration = |sql: &str| if has_schema { sql.replace(CREATE_SCHEMA, "") } else { sql.to_owned() };
        let mut steps = Vec::new();
        let mut tables = Vec::new();
        let mut creates_origin = false;
        for table in &self.tables {
            let name = table.name();
            let exists = inspect::may_write(session, name).await?.is_some();
            if !exists && !may_create {
                continue;
            }
            if !exists {
                let mut sql = migration(table.sql());
                creates_origin |= *table == SupportTable::Origin;
                for role in writers(session).await? {
                    let role = quote_identifier(&role);
                    sql += &format!("GRANT SELECT, INSERT, UPDATE, DELETE ON walpost.{name} TO {role};\n");
                }
                steps.push(step(sql, format!("creates walpost.{name}, to {}", table.purpose())));
            }
            tables.push(*table);
        }
        if creates_origin && has_schema {
            steps.extend(sequence_step(session).await?);
        }
        if self.reads_json && may_create && !json_fields::has_functions(session).await? {
            steps.push(step(migration(json_fields::FUNCTIONS), json_fields::PURPOSE.to_owned()));
        }
        let has_functions = self.is_partitioned || field(&state, "owns_partition_functions")?;
        let can_watch: bool = field(&state, "can_watch_partitions")?;
        if has_functions && may_create && !can_watch {
            steps
                .push(step(migration(PARTITION_DROP), "creates the functions that drop expired partitions".to_owned()));
        }
        if let Some(name) = self.grant_to.as_ref().filter(|_| !tables.is_empty()) {
            let mut grants = Grants::to(name);
            grants.schema("walpost");
            add_grants(&mut grants, &tables);
            if has_functions && (may_create || can_watch) {
                grants.untested("EXECUTE ON FUNCTION walpost.watch_partition, walpost.drop_watched_partition");
            }
            steps.push(step(grants.sql(), format!("lets the role \"{name}\" use walpost's other objects")));
        }
        Ok(steps)
    }

    /// Adds the [steps](Self::steps) to the plan of WAL mode.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn extend(&self, session: &Session, plan: &mut Plan) -> Result<(), Error> {
        for step in self.steps(session, !plan.lacks.is_empty()).await? {
            add_step(plan, step.sql, &step.reason);
        }
        Ok(())
    }
}

pub(crate) fn add_grants(grants: &mut Grants<'_>, tables: &[SupportTable]) {
    for table in tables {
        grants.own_table(table.name());
    }
    grants.untested(SEQUENCES);
}

/// Runs a step in its own transaction.
///
/// # Errors
/// The server rejects a statement.
pub async fn apply(session: &Session, step: &Step) -> Result<(), Error> {
    session.execute_batch(&step.sql).await
}

fn step(sql: String, reason: String) -> Step {
    Step { kind: StepKind::Schema, sql, reason }
}

/// Returns the other roles that run a relay.
async fn writers(session: &Session) -> Result<Vec<String>, Error> {
    let tables = ["checkpoint", "dead_letter", "coverage", "backfill", "lease"].as_slice();
    session.query(WRITERS, &[&tables]).await?.iter().map(|row| field(row, "name")).collect()
}

/// Returns the step that gives the roles of an earlier release the privileges on walpost's sequences.
async fn sequence_step(session: &Session) -> Result<Option<Step>, Error> {
    let roles: Vec<String> = writers(session).await?.iter().map(|role| quote_identifier(role)).collect();
    let sql = format!("GRANT {SEQUENCES} TO {}", roles.join(", "));
    let is_needed = !roles.is_empty() && sequences::are_owned(session).await?;
    Ok(is_needed.then(|| step(sql, "grants the relays access to walpost's sequences".to_owned())))
}
