//! Reads what exists in a database. It decides nothing.

pub(super) mod owners;
pub(super) mod polled;
pub(super) mod privileges;
pub(super) mod schema;

use std::collections::BTreeMap;

use walpost_core::position::Checkpoint;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::table::TableName;
use walpost_core::wal::startup::SlotState;

use self::owners::Owners;
use self::polled::PolledFacts;
use self::privileges::Privileges;
use self::schema::{Relays, Schema};
use super::access::open_functions::OpenFunction;
use super::enqueue::installed::other_target;
use super::{Caller, Source, WalSource, Wanted};
use crate::admin::failover;
use crate::admin::inspect::{self, InspectedTable, OutboxSubject, Publication, Role, Table};
use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::objects::{Functions, RelayTable};
use crate::own_records::outbox_records::OutboxRecords;
use crate::set_up::update_guard;

/// The first version that walpost supports.
pub(super) const FIRST_VERSION: i32 = 140_000;

const OUTBOX_SCHEMAS: &str = "
SELECT nspname::text AS name, has_schema_privilege(oid, 'CREATE') AS may_create
FROM pg_namespace WHERE nspname = ANY ($1::text[]::name[])";

/// The state of a database, as far as it concerns what is wanted.
#[derive(Debug, Clone)]
pub struct Facts {
    /// `server_version_num`.
    pub version: i32,
    /// The role that will apply the plan.
    pub role: Role,
    /// The outboxes, in the order in which they are wanted.
    pub outboxes: Vec<InspectedTable>,
    /// The wanted publications that exist.
    pub publications: Vec<Publication>,
    /// The slot, if it exists.
    pub slot: Option<SlotState>,
    /// The relay's checkpoint. The caller sets it, because it may be stored elsewhere.
    pub checkpoint: Option<Checkpoint>,
    /// Whether Patroni has created the slot, and no relay has used it. The caller sets it, and clears `slot`.
    pub has_unused_slot: bool,
    /// Whether nothing was read, because the plan is for a migration that must fit every database.
    pub(super) is_assumed: bool,
    pub(super) database: Option<String>,
    pub(super) is_failover_slot: bool,
    /// What to report if all replication slots are in use.
    pub(super) no_room: Option<Problem>,
    /// The outboxes that are recorded for the slot.
    pub(super) recorded: Vec<TableName>,
    /// The triggers against updates that the outboxes have.
    pub(super) update_guards: BTreeMap<TableName, update_guard::Installed>,
    /// The existing schemas of the outboxes, and whether the role may create tables in each.
    pub(super) outbox_schemas: BTreeMap<String, bool>,
    pub(super) schema: Schema,
    pub(super) relays: Relays,
    /// `None` if no object changes hands.
    pub(super) owners: Option<Owners>,
    /// Those of the role that `--grant-to` names, or else of the session's role. They are read only for an operator.
    pub(super) privileges: Privileges,
    /// They are read only for an operator.
    pub(super) open_functions: Vec<OpenFunction>,
    /// `None` unless the polled table exists.
    pub(super) polled: Option<PolledFacts>,
    /// The wanted functions that already insert into another table, by the wanted outbox.
    pub(super) enqueue_conflicts: BTreeMap<TableName, Finding>,
}

impl Facts {
    /// Reads the facts that a plan for `wanted` needs.
    ///
    /// # Errors
    /// The session has ended, or the catalog cannot be read.
    pub async fn read(session: &Session, wanted: &Wanted) -> Result<Self, Error> {
        let subjects: Vec<OutboxSubject> =
            wanted.outboxes().iter().map(|table| OutboxSubject { table: table.clone(), columns: Vec::new() }).collect();
        let (role, (version, schema), outboxes) = tokio::try_join!(
            inspect::role(session),
            Schema::read(session, wanted),
            inspect::inspect_tables(session, &subjects)
        )?;
        let mut facts = Self { version, schema, outboxes, ..Self::empty(role) };
        if facts.outboxes.iter().any(|outbox| outbox.found.is_none()) {
            facts.outbox_schemas = outbox_schemas(session, wanted.outboxes()).await?;
        }
        match &wanted.source {
            Source::None => {}
            Source::Wal(wal) => facts.read_wal(session, wal).await?,
            Source::Poll(poll) => {
                if let Some(shape) = facts.table(&poll.outbox.table).filter(|_| facts.version >= FIRST_VERSION) {
                    facts.polled = Some(Box::pin(PolledFacts::read(session, poll, shape, wanted.caller)).await?);
                }
            }
        }
        if wanted.caller != Caller::Check {
            facts.relays = Relays::read(session, wanted).await?;
        }
        if wanted.caller == Caller::Operator {
            facts.owners = Some(Owners::read(session, wanted).await?);
            let relay_role = wanted.grant_to.as_ref().unwrap_or(&facts.role.name);
            facts.privileges = Privileges::read(session, wanted, relay_role).await?;
            facts.open_functions = OpenFunction::read_all(session).await?;
        }
        for enqueue in &wanted.enqueue {
            if let Some(conflict) = other_target(session, &enqueue.outbox).await? {
                facts.enqueue_conflicts.insert(enqueue.outbox.table.clone(), conflict);
            }
        }
        Ok(facts)
    }

    /// Returns the facts for a migration. Each of its steps then tests in SQL whether it is needed.
    #[must_use]
    pub fn of_any_database(wanted: &Wanted) -> Self {
        let role = Role { name: String::new(), is_superuser: false, may_replicate: false, may_create: true };
        let mut facts = Self::empty(role);
        facts.is_assumed = true;
        facts.schema.may_create = true;
        for table in wanted.outboxes() {
            let subject = OutboxSubject { table: table.clone(), columns: Vec::new() };
            facts.outboxes.push(InspectedTable { subject, found: None, nearest: None });
            facts.outbox_schemas.insert(table.schema.clone(), true);
        }
        facts
    }

    pub(super) fn empty(role: Role) -> Self {
        Self {
            version: FIRST_VERSION,
            role,
            outboxes: Vec::new(),
            publications: Vec::new(),
            slot: None,
            checkpoint: None,
            has_unused_slot: false,
            is_assumed: false,
            database: None,
            is_failover_slot: false,
            no_room: None,
            recorded: Vec::new(),
            update_guards: BTreeMap::new(),
            outbox_schemas: BTreeMap::new(),
            schema: Schema::default(),
            relays: Relays::default(),
            owners: None,
            privileges: Privileges::default(),
            open_functions: Vec::new(),
            polled: None,
            enqueue_conflicts: BTreeMap::new(),
        }
    }

    async fn read_wal(&mut self, session: &Session, wal: &WalSource) -> Result<(), Error> {
        let (server, _) = inspect::read_server(session).await?;
        self.no_room = server.slots_exhausted();
        self.database = Some(server.database);
        let outboxes: Vec<&str> = self.outboxes.iter().map(|outbox| outbox.subject.table.table.as_str()).collect();
        self.publications = inspect::publications_around(session, &wal.publications, &outboxes).await?;
        self.slot = inspect::slot_state(session, &wal.slot).await?;
        self.is_failover_slot = failover::look(session, &wal.slot).await?.is_failover_slot == Some(true);
        for outbox in &wal.guarded {
            let installed = update_guard::Installed::read(session, &outbox.table).await?;
            self.update_guards.extend(installed.map(|installed| (outbox.table.clone(), installed)));
        }
        if wal.records.is_some() {
            let records = OutboxRecords { session, slot: &wal.slot }.load().await?;
            self.recorded = records.into_iter().map(|record| record.columns.table).collect();
        }
        Ok(())
    }

    /// Returns an outbox, if it exists.
    #[must_use]
    pub fn table(&self, name: &TableName) -> Option<&Table> {
        self.outboxes.iter().find(|outbox| outbox.subject.table == *name)?.found.as_ref()
    }

    /// Returns whether one of the relay's tables exists.
    #[must_use]
    pub fn has(&self, table: RelayTable) -> bool {
        self.schema.has(table)
    }

    /// Returns whether any of the relay's tables exists.
    #[must_use]
    pub(crate) fn has_relay_tables(&self) -> bool {
        RelayTable::ALL.into_iter().any(|table| self.has(table))
    }

    /// Returns whether the role can read and write each existing table without which the relay cannot run.
    #[must_use]
    pub fn can_use_required_tables(&self, wanted: &Wanted) -> bool {
        let mut required = RelayTable::ALL.into_iter().filter(|table| wanted.requires(*table) && self.has(*table));
        required.all(|table| self.schema.is_usable(table))
    }

    /// Returns whether these functions exist.
    #[must_use]
    pub fn has_functions(&self, functions: Functions) -> bool {
        self.schema.function(functions.name()).is_some()
    }
}

async fn outbox_schemas(session: &Session, outboxes: &[TableName]) -> Result<BTreeMap<String, bool>, Error> {
    let names: Vec<&str> = outboxes.iter().map(|table| table.schema.as_str()).collect();
    let mut schemas = BTreeMap::new();
    for row in session.query(OUTBOX_SCHEMAS, &[&names]).await? {
        schemas.insert(field(&row, "name")?, field(&row, "may_create")?);
    }
    Ok(schemas)
}
