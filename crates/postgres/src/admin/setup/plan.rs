//! Computes the setup plan from the settings and the state of the database, without any I/O.

use walpost_core::position::Checkpoint;
use walpost_core::table::TableName;
use walpost_core::wal::startup::{SlotKind, SlotState};

use super::{Difference, Facts, Plan, SetupSettings, Step, StepKind};
use crate::admin::inspect::Publication;
use crate::admin::publication_sql::{self, table_list};
use crate::admin::{failover, preflight};
use crate::client::identifier::{SlotName, quote_identifier, quote_literal, quote_table};

pub(crate) const CHECKPOINT_TABLE: &str = include_str!("../../../../../migrations/0001_checkpoint.sql");
const SETTLED_ROWS: &str = include_str!("../../../../../migrations/0003_settled_rows.sql");
pub(crate) const DEAD_LETTER_TABLE: &str = include_str!("../../../../../migrations/0004_dead_letter.sql");
pub(super) const OUTBOX_TABLE: &str = include_str!("../../../../../migrations/0002_outbox.sql");
/// The name that the reference table has in its migration.
pub(super) const OUTBOX_NAME: &str = "\"public\".\"outbox\"";

/// New writers queue behind a waiting `LOCK TABLE`, so the wait is short. It is also below the default
/// `deadlock_timeout`, so that this transaction gives up before the server aborts one of the application's.
pub(crate) const LIMIT_LOCK_WAIT: &str = "SET LOCAL lock_timeout = '500ms';";

/// Plans the creation of missing objects. `checkpoint` is the relay's stored checkpoint, if any.
#[must_use]
pub fn plan(settings: &SetupSettings, facts: &Facts, checkpoint: Option<&Checkpoint>) -> Plan {
    build(settings, facts, checkpoint, None)
}

/// Like [`plan`], but also refuses the slot of another database. [`Facts`] does not include the database's name.
#[must_use]
pub fn plan_for_database(
    settings: &SetupSettings,
    facts: &Facts,
    checkpoint: Option<&Checkpoint>,
    database: &str,
) -> Plan {
    build(settings, facts, checkpoint, Some(database))
}

fn build(settings: &SetupSettings, facts: &Facts, checkpoint: Option<&Checkpoint>, database: Option<&str>) -> Plan {
    let mut plan = Plan::default();
    let slot_database = facts.slot.as_ref().and_then(|slot| slot.database.as_deref());
    if let Some((owner, database)) = slot_database.zip(database)
        && owner != database
    {
        // Any other advice would assume that the slot is this relay's.
        plan.obstacles.push(format!(
            "[slot_wrong_database] the slot \"{}\" belongs to the database \"{owner}\", not to \"{database}\"; slot \
             names are unique on a server, so set source.slot to another name, or correct the database in source.url",
            settings.slot
        ));
        return plan;
    }
    outboxes(settings, facts, &mut plan);
    for finding in preflight::heirs(&facts.tables) {
        plan.difference(finding.without_severity(), None);
    }
    publications(settings, facts, &mut plan);
    checkpoint_table(settings, facts, &mut plan);
    dead_letter_table(settings, facts, &mut plan);
    lock_out_writers(settings, facts, &mut plan);
    slot(settings, facts, checkpoint, &mut plan);
    privileges(settings, facts, &mut plan);
    plan
}

impl Plan {
    /// Whether the database is already set up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.obstacles.is_empty() && self.lacks.is_empty()
    }

    fn schema(&mut self, sql: String, reason: impl Into<String>) {
        self.steps.push(Step { kind: StepKind::Schema, sql, reason: reason.into() });
    }

    fn difference(&mut self, message: String, sql: Option<String>) {
        self.differences.push(Difference { sentence: message, sql });
    }
}

fn outboxes(settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    for inspected in facts.tables.iter().filter(|inspected| inspected.found.is_none()) {
        let table = &inspected.subject.table;
        if settings.with_outbox && facts.missing_schemas.contains(&table.schema) {
            plan.obstacles.push(format!(
                "[outbox_schema_missing] the schema of the outbox table {table} does not exist; correct \
                 outbox.table, or run: CREATE SCHEMA {}",
                quote_identifier(&table.schema)
            ));
        } else if settings.with_outbox {
            plan.schema(
                OUTBOX_TABLE.replace(OUTBOX_NAME, &quote_table(table)),
                format!("creates the outbox table {table}"),
            );
        } else {
            let hint = inspected.nearest.as_ref().map(|name| format!(" (did you mean {name}?)")).unwrap_or_default();
            plan.obstacles.push(format!(
                "[outbox_table_missing] the outbox table {table} does not exist{hint}; correct outbox.table, or \
                 run: walpost init --with-outbox"
            ));
        }
    }
}

fn publications(settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    for publication in &facts.publications {
        check_publication(publication, settings, facts, plan);
    }
    let missing: Vec<&TableName> = unpublished(settings, facts).collect();
    for (index, name) in settings.publications.iter().enumerate() {
        let tables = if index == 0 { missing.as_slice() } else { &[] };
        match facts.publications.iter().find(|publication| publication.name == *name) {
            // A slot decodes WAL with the catalog as it was at the time, so it would not find a new publication.
            None if facts.slot.is_some() => plan.obstacles.push(format!(
                "[publication_missing] the publication \"{name}\" does not exist, but the slot \"{slot}\" does: a \
                 slot cannot decode WAL that is older than the publication; set source.publication to the \
                 publication that was used with this slot, or {}",
                publication_sql::dropped_hint(name, &settings.outboxes),
                slot = settings.slot
            )),
            None => create_publication(name, tables, plan),
            Some(_) if tables.is_empty() => {}
            Some(publication) if publication.all_tables => plan.obstacles.push(format!(
                "[outbox_not_published] the publication \"{name}\" excludes an outbox; remove that table from its \
                 EXCEPT clause"
            )),
            Some(_) => add_tables(name, tables, plan),
        }
    }
}

fn unpublished<'a>(settings: &'a SetupSettings, facts: &'a Facts) -> impl Iterator<Item = &'a TableName> {
    settings.outboxes.iter().filter(|table| !facts.publications.iter().any(|found| found.has(table)))
}

/// Returns the existing tables that the plan adds to the publication of an existing slot.
#[must_use]
pub fn added_tables(settings: &SetupSettings, facts: &Facts) -> Vec<TableName> {
    let exists = |table: &&TableName| {
        facts.tables.iter().any(|inspected| inspected.subject.table == **table && inspected.found.is_some())
    };
    let first = settings.publications.first();
    let is_streamed = facts.slot.is_some() && facts.publications.iter().any(|found| Some(&found.name) == first);
    unpublished(settings, facts).filter(|_| is_streamed).filter(exists).cloned().collect()
}

/// `ALTER PUBLICATION` does not wait for writers, and pgoutput decides row by row whether a table was published. A
/// transaction that spans the change would lose its earlier rows, so no writer may be open when the change commits.
/// A new slot needs no lock, because creating it waits for all open transactions.
fn lock_out_writers(settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    let added = added_tables(settings, facts);
    if !added.is_empty() {
        plan.schema(
            format!("{LIMIT_LOCK_WAIT}\nLOCK TABLE {} IN SHARE MODE", table_list(&added.iter().collect::<Vec<_>>())),
            "waits for open writers, so that no transaction is published in part; after a lock timeout, retry",
        );
    }
}

fn create_publication(name: &str, tables: &[&TableName], plan: &mut Plan) {
    plan.schema(publication_sql::create(name, tables), "creates the publication for inserts into the outboxes");
}

fn add_tables(name: &str, tables: &[&TableName], plan: &mut Plan) {
    plan.schema(
        publication_sql::add_tables(name, tables),
        "adds the new outboxes to the publication; rows committed before this are not published",
    );
}

/// Reports how an existing publication differs from the one that `init` would create.
fn check_publication(publication: &Publication, settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    let Publication { name, .. } = publication;
    let quoted = quote_identifier(name);
    if publication.all_tables {
        let sql = publication_sql::recreate(name, &settings.outboxes.iter().collect::<Vec<_>>());
        plan.difference(publication_sql::ALL_TABLES_COST.to_owned(), Some(sql));
    }
    if !publication.inserts {
        plan.obstacles.push(format!(
            "[publication_without_inserts] the publication \"{name}\" does not publish inserts; run: {}",
            publication.publish_inserts_sql()
        ));
    } else if publication.updates || publication.deletes || publication.truncates {
        plan.difference(
            format!(
                "[publication_extra_operations] the publication \"{name}\" publishes more than inserts, which adds \
                 server load although walpost uses only inserts"
            ),
            Some(format!("ALTER PUBLICATION {quoted} SET (publish = 'insert')")),
        );
    }
    let is_partitioned = |table: &TableName| {
        facts.tables.iter().any(|inspected| {
            inspected.subject.table == *table && inspected.found.as_ref().is_some_and(|found| found.kind == 'p')
        })
    };
    if !publication.via_root && settings.outboxes.iter().any(is_partitioned) {
        plan.difference(
            format!(
                "[publication_by_partition] the publication \"{name}\" sends rows under the names of the \
                 partitions, so walpost would skip the rows of a partitioned outbox"
            ),
            Some(publication.publish_via_root_sql()),
        );
    }
    // Another relay, or this one's other instances, may need them, and would lose their rows for good.
    if publication.members.iter().any(|member| !settings.outboxes.contains(member)) {
        let message =
            format!("[publication_extra_tables] this relay ignores some tables of the publication \"{name}\"");
        plan.difference(message, None);
    }
}

fn checkpoint_table(settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    if settings.with_checkpoint_table && !facts.has_checkpoint_table {
        plan.schema(CHECKPOINT_TABLE.to_owned(), "creates the checkpoint table");
    }
    if settings.with_checkpoint_table && facts.has_former_checkpoint_table {
        plan.schema(SETTLED_ROWS.to_owned(), "upgrades the checkpoint table; running relays are not interrupted");
    }
}

fn dead_letter_table(settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    if settings.with_dead_letter_table && !facts.has_dead_letter_table {
        plan.schema(DEAD_LETTER_TABLE.to_owned(), "creates the DLQ table for rows that cannot be delivered");
    }
}

/// Returns the statement that creates the slot, optionally as a failover slot.
pub(crate) fn slot_sql(slot: &SlotName, failover: bool) -> String {
    let arguments = if failover { ", false, false, true" } else { "" };
    format!(
        "SELECT pg_create_logical_replication_slot({}, 'pgoutput'{arguments})",
        quote_literal(slot.as_str()).trim_start()
    )
}

/// Returns the error message for a checkpoint that exists although the slot `name` does not.
///
/// If the checkpoint belongs to another slot, no rows are missing while that slot exists. Forgetting the checkpoint
/// would then lose the rows that the other slot still retains.
fn missing_slot_message(checkpoint: &Checkpoint, name: &str) -> String {
    const FORGET: &str = "run: walpost checkpoint forget, then walpost init";
    let Checkpoint { slot, database, system, position, .. } = checkpoint;
    if slot == name {
        return format!(
            "[slot_missing] the checkpoint is at {position}, but the slot \"{name}\" does not exist: rows committed \
             since then may be unpublished; to see the recovery options, including filling the gap from the outbox \
             table, run: walpost repair; to skip those rows, {FORGET}"
        );
    }
    format!(
        "[checkpoint_of_other_relay] the slot \"{name}\" does not exist, and the checkpoint is at {position} of the \
         slot \"{slot}\" (database \"{database}\", system identifier {}): a new slot would skip the rows that are \
         still pending in \"{slot}\"; to keep using that slot, set slot = \"{slot}\" under [source]; if none of its \
         rows need to be published, {FORGET}",
        system.0
    )
}

fn slot(settings: &SetupSettings, facts: &Facts, checkpoint: Option<&Checkpoint>, plan: &mut Plan) {
    let name = &settings.slot;
    if settings.failover && facts.version < failover::FIRST_VERSION {
        plan.obstacles.push(format!(
            "{}; {}",
            failover::unsupported_message(facts.version),
            failover::UNSUPPORTED_HINT
        ));
    }
    match &facts.slot {
        None => {
            if let Some(checkpoint) = checkpoint.filter(|checkpoint| checkpoint.has_begun()) {
                plan.obstacles.push(missing_slot_message(checkpoint, name.as_str()));
                return;
            }
            if let Some(no_room) = &facts.no_room {
                plan.obstacles.push(format!("[slots_exhausted] cannot create the slot \"{name}\": {no_room}"));
                return;
            }
            let failover = settings.failover && facts.version >= failover::FIRST_VERSION;
            plan.steps.push(Step {
                kind: StepKind::Slot,
                sql: slot_sql(name, failover),
                reason: "creates the slot, which retains WAL until you run: walpost remove".to_owned(),
            });
        }
        Some(slot) => {
            let is_compatible =
                slot.kind == SlotKind::Logical && !slot.temporary && slot.plugin.as_deref() == Some("pgoutput");
            if !is_compatible || slot.lost.is_some() {
                let repair =
                    if is_compatible { "to publish the missed rows, run: walpost repair; to skip them, " } else { "" };
                plan.obstacles.push(format!(
                    "[slot_unusable] the slot \"{name}\" exists, but walpost cannot read it{}; {repair}set \
                     source.slot to another name, or run: SELECT pg_drop_replication_slot('{name}')",
                    slot.lost.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default()
                ));
            } else if settings.failover && facts.version >= failover::FIRST_VERSION && !facts.is_carried {
                enable_failover(name, slot, plan);
            }
        }
    }
}

/// Plans to turn an existing slot into a failover slot, which is possible only while it is inactive.
fn enable_failover(name: &SlotName, slot: &SlotState, plan: &mut Plan) {
    match slot.active_pid {
        Some(pid) => plan.obstacles.push(format!(
            "[slot_failover_off] cannot turn the slot \"{name}\" into a failover slot: process {pid} is reading it; \
             stop the relay and run walpost init again"
        )),
        None => plan.steps.push(Step {
            kind: StepKind::Carry,
            sql: failover::command(name),
            reason: "turns the slot into a failover slot".to_owned(),
        }),
    }
}

/// Reports the privileges that the role lacks, so that the server does not reject the plan halfway through.
fn privileges(settings: &SetupSettings, facts: &Facts, plan: &mut Plan) {
    let Facts { role, .. } = facts;
    let (name, quoted) = (&role.name, quote_identifier(&role.name));
    let alters = |step: &Step| step.sql.starts_with("ALTER") || step.sql == SETTLED_ROWS;
    let creates = |step: &Step| step.kind == StepKind::Schema && !alters(step) && !step.is_lock();
    if !role.may_create && plan.steps.iter().any(creates) {
        let lacks_outbox = facts.tables.iter().any(|inspected| inspected.found.is_none());
        let option = if lacks_outbox { " --with-outbox" } else { "" };
        plan.lacks.push(format!(
            "[role_lacks_create] the role \"{name}\" lacks the CREATE privilege on this database; let the owner run \
             the SQL from: walpost config sql{option} --grant-to {quoted}, with any other options that you gave \
             init, then run: walpost init"
        ));
    }
    for table in unpublished(settings, facts).filter(|table| has_other_owner(facts, table)) {
        plan.lacks.push(format!(
            "[role_not_table_owner] the role \"{name}\" does not own {table}, so it cannot publish the table; let \
             the owner run the SQL from: walpost config sql --grant-to {quoted}"
        ));
    }
    if !role.may_replicate && plan.steps.iter().any(|step| step.kind == StepKind::Slot) {
        plan.lacks.push(format!(
            "[role_lacks_replication] the role \"{name}\" lacks the REPLICATION attribute; as a superuser, run: ALTER ROLE {quoted} \
             REPLICATION. If it is the application's role, let it run the SQL from walpost config sql instead, and run \
             this command as the relay's role"
        ));
    }
}

/// Whether the table exists and the role does not own it.
fn has_other_owner(facts: &Facts, table: &TableName) -> bool {
    let inspected = facts.tables.iter().find(|inspected| inspected.subject.table == *table);
    inspected.and_then(|inspected| inspected.found.as_ref()).is_some_and(|found| !found.is_owned)
}

#[cfg(test)]
mod tests;
