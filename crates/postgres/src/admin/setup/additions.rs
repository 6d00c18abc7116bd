//! Adds the steps of optional features to a setup plan.

use walpost_core::internal::codes;
use walpost_core::table::TableName;

use super::plan::{OUTBOX_NAME, OUTBOX_TABLE};
use super::{Difference, Facts, Plan, SetupSettings, Step, StepKind};
use crate::admin::grants::{Grants, hide_from_web_roles};
use crate::admin::{inspect, publication_sql};
use crate::client::error::Error;
use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};
use crate::client::sql::{Session, field};

pub(crate) const BACKFILL_TABLE: &str = include_str!("../../../../../migrations/0005_backfill.sql");
pub(crate) const COVERAGE_TABLE: &str = include_str!("../../../../../migrations/0006_coverage.sql");
const PARTITIONED_OUTBOX: &str = include_str!("../../../../../migrations/0007_partitioned_outbox.sql");
pub(crate) const PARTITION_FUNCTIONS: &str = include_str!("../../../../../migrations/0008_partition_functions.sql");

const STATE: &str = "
SELECT current_setting('is_superuser')::bool AS is_superuser,
       coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM pg_namespace WHERE nspname = 'walpost'), true) AS may_create,
       EXISTS (SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
               WHERE n.nspname = 'walpost' AND p.proname = 'add_partitions') AS has_functions,
       (SELECT rolreplication OR rolsuper FROM pg_roles WHERE rolname::text = $1) AS grantee_replicates";

/// Whether one of walpost's tables is created if it is missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// It is not created.
    #[default]
    No,
    /// It is created if the role may do so.
    Optional,
    /// Setup fails without it.
    Required,
}

/// The optional features that setup prepares.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Additions {
    /// The table `walpost.backfill`.
    pub backfill: Need,
    /// The table `walpost.coverage`. If it is required, the grantee may also delete outbox rows.
    pub coverage: Need,
    /// Whether new outbox tables are partitioned by day.
    pub is_partitioned: bool,
    /// The outboxes that get another table than Debezium's if they are created, each with its SQL.
    pub tables: Vec<(TableName, String)>,
    /// Whether the first publication must be FOR ALL TABLES.
    pub needs_all_tables: bool,
    /// The role that receives the relay's privileges.
    pub grant_to: Option<String>,
}

/// The facts that only the additions depend on.
struct State {
    is_superuser: bool,
    /// Whether the role may create tables in the schema `walpost`.
    may_create: bool,
    has_functions: bool,
    /// `None` if the grantee does not exist.
    grantee_replicates: Option<bool>,
}

impl Additions {
    /// Extends a plan that was made for these settings and facts.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn extend(
        &self,
        session: &Session,
        plan: &mut Plan,
        (settings, facts): (&SetupSettings, &Facts),
    ) -> Result<(), Error> {
        if *self == Self::default() && !settings.with_outbox {
            return Ok(());
        }
        let row = session.query_one(STATE, &[&self.grant_to]).await?;
        let mut state = State {
            is_superuser: field(&row, "is_superuser")?,
            // If this role cannot apply the plan, it is a plan for an administrator.
            may_create: (field(&row, "may_create")? && facts.role.may_create) || !plan.lacks.is_empty(),
            has_functions: field(&row, "has_functions")?,
            grantee_replicates: field(&row, "grantee_replicates")?,
        };
        let mut tables = Vec::new();
        tables.extend(settings.with_checkpoint_table.then_some("checkpoint"));
        tables.extend(settings.with_dead_letter_table.then_some("dead_letter"));
        for (name, need, sql, reason) in [
            ("backfill", self.backfill, BACKFILL_TABLE, "creates walpost.backfill, for the progress of backfills"),
            ("coverage", self.coverage, COVERAGE_TABLE, "creates walpost.coverage, on which pruning relies"),
        ] {
            let is_wanted = need == Need::Required || (need == Need::Optional && state.may_create);
            let exists = inspect::may_write(session, name).await?.is_some();
            if is_wanted && !exists {
                add_step(plan, sql.to_owned(), reason);
                plan.lacks.extend((!state.may_create && plan.lacks.is_empty()).then(|| cannot_create(name, facts)));
            }
            tables.extend((is_wanted || exists).then_some(name));
        }
        for (table, sql) in &self.tables {
            let plain = OUTBOX_TABLE.replace(OUTBOX_NAME, &quote_table(table));
            let Some(step) = plan.steps.iter_mut().find(|step| step.sql == plain) else { continue };
            step.sql.clone_from(sql);
            plan.obstacles.extend(self.is_partitioned.then(|| {
                format!("[config_conflict] cannot partition {table}, whose layout is \"walpost\"; omit --partitioned")
            }));
        }
        if self.is_partitioned {
            partition(plan, settings, &mut state);
        }
        for inspected in facts.tables.iter().filter(|inspected| settings.with_outbox && inspected.found.is_none()) {
            let table = &inspected.subject.table;
            add_step(
                plan,
                hide_from_web_roles(table),
                &format!("hides {table} from Supabase's web roles, if they exist"),
            );
        }
        if self.needs_all_tables {
            publish_all_tables(plan, settings, &state);
        }
        if let Some(role) = &self.grant_to {
            self.grant(plan, role, (settings, &tables), &state);
            plan.lacks.extend(cannot_grant(facts));
        }
        Ok(())
    }

    /// Returns what a relay needs in WAL mode. `tables` are those in the schema `walpost`.
    pub(crate) fn grants<'a>(&self, role: &'a str, settings: &SetupSettings, tables: &[&str]) -> Grants<'a> {
        let mut grants = Grants::to(role);
        grants.connect();
        if !tables.is_empty() {
            grants.schema("walpost");
        }
        for table in tables {
            grants.own_table(table);
        }
        let privileges = if self.coverage == Need::Required { "SELECT, DELETE" } else { "SELECT" };
        for table in &settings.outboxes {
            grants.schema(&table.schema);
            grants.table(privileges, &quote_table(table));
        }
        grants
    }

    /// Returns the SQL that creates an outbox. A partitioned one needs [`PARTITION_FUNCTIONS`].
    pub(crate) fn outbox_sql(&self, table: &TableName) -> String {
        let quoted = quote_table(table);
        match self.tables.iter().find(|(other, _)| other == table) {
            Some((_, sql)) => sql.clone(),
            None if self.is_partitioned => {
                PARTITIONED_OUTBOX.replace(OUTBOX_NAME, &quoted) + &first_partitions(&quoted)
            }
            None => OUTBOX_TABLE.replace(OUTBOX_NAME, &quoted),
        }
    }

    fn grant(&self, plan: &mut Plan, name: &str, (settings, tables): (&SetupSettings, &[&str]), state: &State) {
        let role = quote_identifier(name);
        let Some(replicates) = state.grantee_replicates else {
            return plan.obstacles.push(format!(
                "[role_missing] the role \"{name}\" does not exist; create it with: CREATE ROLE {role} LOGIN \
                 REPLICATION PASSWORD '…'"
            ));
        };
        let mut grants = self.grants(name, settings, tables);
        if state.has_functions {
            grants.schema("walpost");
            grants.untested("EXECUTE ON FUNCTION walpost.add_partitions, walpost.drop_partition");
        }
        add_step(plan, grants.sql(), &format!("grants the relay's privileges to the role \"{name}\""));
        let replication = format!("ALTER ROLE {role} REPLICATION");
        if !replicates && state.is_superuser {
            add_step(plan, replication, &format!("lets the role \"{name}\" read the WAL"));
        } else if !replicates {
            let sentence = format!(
                "[role_lacks_replication] the role \"{name}\" lacks the REPLICATION attribute; on a managed service, \
                 grant it the provider's replication role instead"
            );
            plan.differences.push(Difference { sentence, sql: Some(replication) });
        }
    }
}

/// Adds a schema step, before the step that locks out writers and the slot's steps.
pub(crate) fn add_step(plan: &mut Plan, sql: String, reason: &str) {
    let index = plan.steps.iter().take_while(|step| step.kind == StepKind::Schema && !step.is_lock()).count();
    plan.steps.insert(index, Step { kind: StepKind::Schema, sql, reason: reason.to_owned() });
}

/// Without ownership, GRANT only prints a warning and grants nothing.
fn cannot_grant(facts: &Facts) -> Option<String> {
    let table = facts.tables.iter().find(|table| table.found.as_ref().is_some_and(|found| !found.is_owned))?;
    Some(format!(
        "[grant_needs_owner] cannot grant privileges on {}: the role \"{}\" does not own it; run this command with the \
         owner's URL in the environment variable WALPOST_SOURCE__URL",
        table.subject.table, facts.role.name
    ))
}

fn cannot_create(table: &str, facts: &Facts) -> String {
    format!(
        "[role_lacks_create] the role \"{}\" cannot create the table walpost.{table}; use a role with the CREATE \
         privilege on the database and on the schema walpost to run walpost init",
        facts.role.name
    )
}

/// Replaces each step that creates an outbox with one that creates it with partitions.
fn partition(plan: &mut Plan, settings: &SetupSettings, state: &mut State) {
    for table in &settings.outboxes {
        let quoted = quote_table(table);
        let plain = OUTBOX_TABLE.replace(OUTBOX_NAME, &quoted);
        let Some(step) = plan.steps.iter_mut().find(|step| step.sql == plain) else {
            let sentence = format!("[outbox_exists] {table} already exists, so --partitioned does not change it");
            plan.differences.push(Difference { sentence, sql: None });
            continue;
        };
        step.sql = PARTITIONED_OUTBOX.replace(OUTBOX_NAME, &quoted);
        step.reason = format!("creates the outbox table {table}, partitioned by day");
        if !std::mem::replace(&mut state.has_functions, true) {
            add_step(plan, PARTITION_FUNCTIONS.to_owned(), "creates the functions that maintain partitions");
        }
        add_step(plan, first_partitions(&quoted), &format!("adds the first partitions of {table}"));
    }
}

fn first_partitions(quoted: &str) -> String {
    do_block("", &format!("PERFORM walpost.add_partitions({})", quote_literal(quoted)))
}

/// Makes the step that creates the first publication create it for all tables.
fn publish_all_tables(plan: &mut Plan, settings: &SetupSettings, state: &State) {
    plan.differences.retain(|difference| !codes::PUBLICATION_ALL_TABLES.is_code_of(&difference.sentence));
    let Some(name) = settings.publications.first() else { return };
    let start = format!("CREATE PUBLICATION {} ", quote_identifier(name));
    let Some(step) = plan.steps.iter_mut().find(|step| step.sql.starts_with(&start)) else { return };
    step.sql = publication_sql::create_for_all_tables(name);
    "creates the publication for inserts into all tables, which covers new tables from their creation"
        .clone_into(&mut step.reason);
    if !state.is_superuser {
        let sentence = "[publication_all_tables] creating a publication FOR ALL TABLES needs a superuser, or the \
                        administrator role of a managed service";
        plan.differences.push(Difference { sentence: sentence.to_owned(), sql: None });
    }
}
