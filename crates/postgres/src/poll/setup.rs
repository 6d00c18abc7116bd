//! Finds what a database lacks for poll mode, and creates it.

mod checks;
mod columns;
pub(crate) mod enqueue;
mod indexes;
mod locking;
mod lost_state;
mod numbering;
mod table;

pub use enqueue::{enqueue_step, has_enqueue};
use locking::Lock;
pub use table::{REFERENCE_COLUMNS, reference_table};
pub(crate) use table::{mismatch, watched_table};
use walpost_core::diagnostics::finding::Finding;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::Options;
use super::join::records_settings;
use super::sql::oid_of;
use crate::admin::grants::Grants;
use crate::admin::inspect::{self, OutboxSubject, Table};
use crate::admin::support::CREATE_SCHEMA;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;
use crate::json_fields;

pub(crate) const LEASE_TABLES: &str = include_str!("../../../../migrations/0010_leases.sql");
pub(crate) const POLLER_SETTINGS: &str = include_str!("../../../../migrations/0020_poller_settings.sql");

/// What a step changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The columns of the outbox table, or the table itself.
    Table,
    /// An index of an existing table. The step must not run in a transaction.
    Index,
    /// walpost's own tables.
    Own,
    /// Something that the relay can run without.
    Optional,
}

/// One change to the database.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// What it changes.
    pub target: Target,
    /// What it does, as a phrase that starts with a verb.
    pub reason: String,
    /// Its statements.
    pub sql: String,
    /// The existing table that it locks first.
    lock: Option<(TableName, Lock)>,
}

/// The changes that a database needs, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The outbox table, if it exists.
    pub table: Option<Table>,
    /// The changes.
    pub steps: Vec<Step>,
    /// The problems that the steps do not solve. An error prevents the setup.
    pub findings: Vec<Finding>,
    /// The privileges that the session's role lacks to run the relay.
    pub missing_privileges: Vec<Finding>,
}

impl Plan {
    /// Inspects the database. A missing outbox table is an error, unless `with_outbox` asks for it.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub async fn new(session: &Session, outbox: &Outbox, options: &Options, with_outbox: bool) -> Result<Self, Error> {
        let subject = OutboxSubject { table: outbox.table.clone(), columns: Vec::new() };
        let inspected = inspect::inspect_table(session, &subject).await?;
        let mut plan = Self::default();
        if inspect::version(session).await? < 140_000 {
            let message = "[postgres_too_old] walpost needs PostgreSQL 14 or later";
            plan.findings.push(Finding::error("source.url", message, "upgrade the server"));
            return Ok(plan);
        }
        if json_fields::needs_functions(&outbox.router) && !json_fields::has_functions(session).await? {
            plan.step(Target::Table, json_fields::PURPOSE, in_own_schema(session, json_fields::FUNCTIONS).await?);
        }
        match &inspected.found {
            Some(shape) => table::complete(&mut plan, session, outbox, &options.for_table(shape), shape).await?,
            None if with_outbox => table::create(&mut plan, outbox, options),
            None => {
                let remedy = match &inspected.nearest {
                    Some(name) => format!("did you mean {name}? To create the table, run: walpost init --with-outbox"),
                    None => "correct outbox.table, or run: walpost init --with-outbox".to_owned(),
                };
                plan.error(outbox, "[outbox_table_missing] the table does not exist", &remedy);
            }
        }
        let access = [inspect::may_write(session, "lease").await?, inspect::may_write(session, "poller").await?];
        if access.contains(&None) {
            let sql = in_own_schema(session, LEASE_TABLES).await? + "\n" + POLLER_SETTINGS;
            plan.step(
                Target::Own,
                "creates walpost.lease and walpost.poller, through which instances share the work",
                sql,
            );
        } else if access.contains(&Some(false)) {
            let role = quote_identifier(&inspect::role(session).await?.name);
            let message = "[lease_table_denied] the role cannot read and write walpost.lease and walpost.poller";
            let remedy = format!("as their owner, run: {}", lease_grants(&role).join("; "));
            plan.missing_privileges.push(Finding::error("walpost.lease", message, remedy));
        }
        if !access.contains(&None) && !records_settings(session).await? {
            plan.add_poller_settings(session).await?;
        }
        plan.table = inspected.found;
        Ok(plan)
    }

    /// Adds a step that grants the relay's privileges to a role.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub async fn grant(&mut self, session: &Session, outbox: &Outbox, name: &str) -> Result<(), Error> {
        let role = quote_identifier(name);
        let exists = format!("SELECT EXISTS (SELECT FROM pg_roles WHERE rolname::text = {})", quote_literal(name));
        if !session.text_row(&exists).await?.is_true(0) {
            let message = format!("[role_missing] the role \"{name}\" does not exist");
            let remedy = format!("create it with: CREATE ROLE {role} LOGIN PASSWORD '…'");
            self.findings.push(Finding::error("--grant-to", message, remedy));
        } else if self.table.as_ref().is_some_and(|table| !table.is_owned) {
            // Without ownership, GRANT only prints a warning.
            let remedy = "run this command with the owner's URL in the environment variable WALPOST_SOURCE__URL";
            self.error(outbox, "[grant_needs_owner] cannot grant privileges: the role does not own the table", remedy);
        }
        let grants = grants(outbox, name).sql();
        self.step(Target::Optional, &format!("grants the relay's privileges to the role \"{name}\""), grants);
        Ok(())
    }

    /// Plans the column in which instances record their settings. They publish without it.
    async fn add_poller_settings(&mut self, session: &Session) -> Result<(), Error> {
        let message = "[poll_settings_unrecorded] walpost.poller has no column for the settings of the instances, so \
                       they cannot detect one with another sink type, key or ordering";
        self.findings.push(Finding::warning("walpost.poller", message, "as the table's owner, run: walpost init"));
        let table = TableName { schema: "walpost".to_owned(), table: "poller".to_owned() };
        let is_owned = format!("SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = {}", oid_of(&table));
        if session.text_row(&is_owned).await?.is_true(0) {
            self.steps.push(Step {
                target: Target::Optional,
                reason: "adds a column to walpost.poller, in which instances compare their settings".to_owned(),
                sql: POLLER_SETTINGS.to_owned(),
                lock: Some((table, Lock::All)),
            });
        }
        Ok(())
    }

    fn step(&mut self, target: Target, reason: &str, sql: String) {
        self.steps.push(Step { target, reason: reason.to_owned(), sql, lock: None });
    }

    /// Adds a step that locks the outbox table.
    fn alter(&mut self, table: &TableName, lock: Lock, reason: &str, sql: String) {
        let lock = Some((table.clone(), lock));
        self.steps.push(Step { target: Target::Table, reason: reason.to_owned(), sql, lock });
    }

    fn error(&mut self, outbox: &Outbox, message: &str, remedy: &str) {
        self.findings.push(Finding::error(format!("outbox {}", outbox.table), message, remedy));
    }
}

/// Returns what a relay needs in poll mode.
pub(crate) fn grants<'a>(outbox: &Outbox, role: &'a str) -> Grants<'a> {
    let mut grants = Grants::to(role);
    grants.connect();
    grants.schema("walpost");
    grants.own_table("lease");
    grants.own_table("poller");
    grants.schema(&outbox.table.schema);
    grants.table("SELECT, UPDATE, DELETE", &quote_table(&outbox.table));
    grants
}

fn lease_grants(role: &str) -> [String; 2] {
    [
        format!("GRANT USAGE ON SCHEMA walpost TO {role}"),
        format!("GRANT SELECT, INSERT, UPDATE, DELETE ON walpost.lease, walpost.poller TO {role}"),
    ]
}

fn table_grants(outbox: &Outbox, role: &str) -> [String; 2] {
    [
        format!("GRANT USAGE ON SCHEMA {} TO {role}", quote_identifier(&outbox.table.schema)),
        format!("GRANT SELECT, UPDATE, DELETE ON {} TO {role}", quote_table(&outbox.table)),
    ]
}

/// Returns a migration without the creation of the schema `walpost`, if that exists.
async fn in_own_schema(session: &Session, migration: &str) -> Result<String, Error> {
    let exists = session.text_row("SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'walpost')").await?;
    Ok(if exists.is_true(0) { migration.replace(CREATE_SCHEMA, "") } else { migration.to_owned() })
}
