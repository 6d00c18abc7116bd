//! Plans the publications, and the records of the outboxes in them.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::router::outbox::Outbox;
use walpost_core::router::{Input, outbox};
use walpost_core::table::TableName;

use super::{Difference, Planner};
use crate::admin::inspect::Publication;
use crate::admin::publication_change::PublicationChange;
use crate::admin::publication_sql::{self, table_list};
use crate::admin::recorded_sql;
use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};
use crate::objects::{Object, RelayTable};
use crate::own_records::outbox_records::record_sql;
use crate::set_up::step::Execution;
use crate::set_up::{Action, Caller, Facts, Step, WalSource};

/// New writers queue behind a waiting `LOCK TABLE`, so the wait is short. It is also below the default
/// `deadlock_timeout`, so that this transaction gives up before the server aborts one of the application's.
const LIMIT_LOCK_WAIT: &str = "SET LOCAL lock_timeout = '500ms';";

const SUBJECT: &str = "source.publication";

impl Planner<'_> {
    pub(super) fn publications(&mut self, wal: &WalSource) {
        if self.facts.is_assumed {
            let name = wal.publications.first().cloned().unwrap_or_default();
            let sql = for_any_database(wal);
            return self.add(Step::new(Action::Alter, Object::Publication(name), "publishes the outboxes", &sql));
        }
        for publication in &self.facts.publications {
            self.check_publication(publication, wal);
        }
        let unpublished: Vec<&TableName> = wal.outboxes.iter().filter(|table| self.is_unpublished(table)).collect();
        for (index, name) in wal.publications.iter().enumerate() {
            let tables = if index == 0 { unpublished.as_slice() } else { &[] };
            match self.facts.publications.iter().find(|publication| publication.name == *name) {
                None if self.facts.slot.is_some() => self.report(newer_than_slot(name, wal)),
                None if index == 0 && wal.needs_all_tables => self.publish_all_tables(name),
                None => self.create_publication(name, tables),
                Some(_) if tables.is_empty() => {}
                Some(publication) if publication.all_tables => {
                    let message = format!("the publication \"{name}\" excludes {}", table_list(tables));
                    let hint = "remove the outbox from its EXCEPT clause. The rows that it gets until then are not in \
                                the stream, and the catalog shows no trace of that, so also add [outbox.backfill] to \
                                publish them";
                    self.report(Finding::error(codes::OUTBOX_NOT_PUBLISHED, SUBJECT, message, hint));
                }
                Some(_) => self.extend_publication(name, tables),
            }
        }
        self.lock_out_writers(wal);
    }

    pub(super) fn is_unpublished(&self, table: &TableName) -> bool {
        self.wanted.wal().is_some() && !is_published(self.facts, table)
    }

    fn create_publication(&mut self, name: &str, tables: &[&TableName]) {
        let description = "the publication for inserts into the outboxes";
        let sql = publication_sql::create(name, tables);
        let step = Step::new(Action::Create, Object::Publication(name.to_owned()), description, &sql);
        let target = format!("PUBLICATION {}", quote_identifier(name));
        self.add_with_owner(step, self.ownership.recipient_of_publication(), &[target]);
    }

    /// Only a superuser can own such a publication, so its creator keeps it.
    fn publish_all_tables(&mut self, name: &str) {
        let description = "the publication for inserts into all tables, which covers new tables from their creation";
        let sql = publication_sql::create_for_all_tables(name);
        self.add(Step::new(Action::Create, Object::Publication(name.to_owned()), description, &sql));
        if !self.facts.role.is_superuser {
            let what = "creating a publication FOR ALL TABLES needs a superuser, or the administrator role of a \
                        managed service";
            self.differ(Problem::new(codes::PUBLICATION_ALL_TABLES, what), None);
        }
    }

    fn extend_publication(&mut self, name: &str, tables: &[&TableName]) {
        let description = "adds the new outboxes to the publication";
        let sql = publication_sql::add_tables(name, tables);
        self.add(Step::new(Action::Alter, Object::Publication(name.to_owned()), description, &sql));
        let Some(owner) = self.facts.owners.as_ref().and_then(|owners| owners.publications.get(name)) else { return };
        if let Some(table) = tables.iter().find(|table| self.ownership.service_of(table) != Some(owner)) {
            let what = format!(
                "the role \"{owner}\" owns the publication \"{name}\", so it can stop the events of {table}, \
                         which belongs to another role"
            );
            let sql = format!("ALTER PUBLICATION {} OWNER TO CURRENT_USER", quote_identifier(name));
            self.differ(Problem::new(codes::PUBLICATION_OF_OTHER_ROLE, what), Some(sql));
        }
    }

    /// `ALTER PUBLICATION` does not wait for writers, and pgoutput decides row by row whether a table was published. A
    /// transaction that spans the change would lose its earlier rows, so no writer may be open when the change commits.
    /// A new slot needs no lock, because creating it waits for all open transactions.
    fn lock_out_writers(&mut self, wal: &WalSource) {
        self.plan.added_tables = added_tables(wal, self.facts);
        let Some(name) = wal.publications.first().filter(|_| !self.plan.added_tables.is_empty()) else { return };
        let tables = table_list(&Vec::from_iter(&self.plan.added_tables));
        let sql = format!("{LIMIT_LOCK_WAIT}\nLOCK TABLE {tables} IN SHARE MODE");
        let description =
            "waits for open writers, so that no transaction is published in part; after a lock timeout, retry";
        self.add(Step::new(Action::Lock, Object::Publication(name.clone()), description, &sql));
    }

    /// Reports how an existing publication differs from the one that setup would create.
    fn check_publication(&mut self, publication: &Publication, wal: &WalSource) {
        let name = &publication.name;
        if publication.all_tables && !wal.needs_all_tables {
            let sql = publication_sql::recreate(name, &Vec::from_iter(&wal.outboxes));
            let problem = Problem::new(codes::PUBLICATION_ALL_TABLES, publication_sql::ALL_TABLES_COST);
            self.suggest(problem, sql, PublicationChange::OnlyOutboxes);
        }
        if !publication.inserts {
            let message = format!("the publication \"{name}\" does not publish inserts");
            self.report(Finding::error(
                codes::PUBLICATION_WITHOUT_INSERTS,
                SUBJECT,
                message,
                Hint::new("run: ").sql(publication.publish_inserts_sql()),
            ));
        } else if publication.updates || publication.deletes || publication.truncates {
            let what = format!(
                "the publication \"{name}\" publishes more than inserts, which adds server load although \
                         walpost uses only inserts"
            );
            let sql = format!("ALTER PUBLICATION {} SET (publish = 'insert')", quote_identifier(name));
            self.suggest(Problem::new(codes::PUBLICATION_EXTRA_OPERATIONS, what), sql, PublicationChange::OnlyInserts);
        }
        let mut tables = self.facts.outboxes.iter().filter_map(|outbox| outbox.found.as_ref());
        if !publication.via_root && tables.any(|table| table.kind == 'p') {
            let what = format!(
                "the publication \"{name}\" sends rows under the names of the partitions, so walpost would \
                         skip the rows of a partitioned outbox"
            );
            self.suggest(
                Problem::new(codes::PUBLICATION_BY_PARTITION, what),
                publication.publish_via_root_sql(),
                PublicationChange::ViaRoot,
            );
        }
        let creates_partitions = wal.is_partitioned && self.facts.outboxes.iter().any(|outbox| outbox.found.is_none());
        if creates_partitions && !publication.via_root && wal.publications.first() == Some(name) {
            let message = format!("the publication \"{name}\" would send the rows under the names of the partitions");
            let hint = Hint::new("first ").append(PublicationChange::ViaRoot.hint());
            self.report(Finding::error(codes::PUBLICATION_BY_PARTITION, SUBJECT, message, hint));
        }
        // The members of a publication for all tables are those of its EXCEPT clause.
        let has_others =
            !publication.all_tables && publication.members.iter().any(|table| !wal.outboxes.contains(table));
        // Another relay, or this one's other instances, may need them, so there is no statement that removes them.
        if has_others && !self.has_unlisted_outbox(wal) {
            let what = format!("this relay ignores some tables of the publication \"{name}\"");
            self.differ(Problem::new(codes::PUBLICATION_EXTRA_TABLES, what), None);
        }
    }

    /// Returns whether the file lacks a recorded outbox, as after a rollback. Its rows must stay in the publication.
    fn has_unlisted_outbox(&self, wal: &WalSource) -> bool {
        let Some(records) = &wal.records else { return false };
        self.facts.recorded.iter().any(|table| outbox::of_table(&records.outboxes, table).is_none())
    }

    fn differ(&mut self, problem: Problem, sql: Option<String>) {
        self.plan.differences.push(Difference { problem, sql, change: None });
    }

    fn suggest(&mut self, problem: Problem, sql: String, change: PublicationChange) {
        self.plan.differences.push(Difference { problem, sql: Some(sql), change: Some(change) });
    }

    /// Records the outboxes that have no record, in the transaction that adds them to the publication.
    pub(super) fn records(&mut self, wal: &WalSource) {
        let Some(records) = &wal.records else { return };
        // A relay that has nothing else to create must not be refused for what a review finds.
        if self.wanted.caller == Caller::Relay && self.plan.steps.is_empty() {
            return;
        }
        let object = Object::Table(RelayTable::Publisher);
        let mut outboxes: Vec<Outbox> = records.outboxes.clone();
        outboxes.retain(|outbox| outbox.input() != Input::Messages && !self.facts.recorded.contains(&outbox.table));
        if outboxes.is_empty() || !(self.plan.creates(&object) || self.facts.schema.is_usable(RelayTable::Publisher)) {
            return;
        }
        let description = "records the outboxes, so that no instance skips one unnoticed";
        // Unlike `init`, a migration cannot ask about the rows of a table that it adds.
        let mut must_be_empty = if self.facts.is_assumed { wal.outboxes.clone() } else { Vec::new() };
        must_be_empty.retain(|table| !records.backfilled.contains(table));
        let mut sql = record_sql(&records.relay, &wal.slot, &outboxes, &must_be_empty);
        // `init` compares and stores the entries itself.
        if self.facts.is_assumed
            && !wal.outboxes.is_empty()
            && let Some(publication) = wal.publications.first()
        {
            sql = format!("{sql};\n{}", recorded_sql::of_added_tables(&wal.slot, publication, &wal.outboxes));
        }
        let step = Step::new(Action::Record, object, description, &sql);
        let before_slot = self.plan.steps.partition_point(|step| step.execution == Execution::Shared);
        self.plan.steps.insert(before_slot, step.optional());
    }
}

fn is_published(facts: &Facts, table: &TableName) -> bool {
    facts.publications.iter().any(|publication| publication.has(table))
}

/// Returns the existing tables that a plan adds to the publication of an existing slot.
pub(crate) fn added_tables(wal: &WalSource, facts: &Facts) -> Vec<TableName> {
    let first = wal.publications.first();
    if facts.slot.is_none() || facts.publications.iter().all(|publication| Some(&publication.name) != first) {
        return Vec::new();
    }
    wal.outboxes.iter().filter(|table| facts.table(table).is_some() && !is_published(facts, table)).cloned().collect()
}

/// A slot decodes WAL with the catalog as it was at the time, so it would not find a new publication.
fn newer_than_slot(name: &str, wal: &WalSource) -> Finding {
    let message = format!(
        "the publication \"{name}\" does not exist, but the slot \"{}\" does: a slot cannot decode WAL that is older \
         than the publication",
        wal.slot
    );
    let remedy = Hint::new("set source.publication to the publication that was used with this slot, or ")
        .append(publication_sql::dropped_hint(name, &wal.outboxes));
    Finding::error(codes::PUBLICATION_MISSING, SUBJECT, message, remedy)
}

/// Returns SQL that applies the rules of [`Planner::publications`] when it runs.
fn for_any_database(wal: &WalSource) -> String {
    let variables = format!(
        "    has_slot boolean := EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {} AND database = current_database());
    timeout text := current_setting('lock_timeout');",
        quote_literal(wal.slot.as_str())
    );
    let mut statements = Vec::new();
    for (index, name) in wal.publications.iter().enumerate() {
        let create = match index {
            0 if wal.needs_all_tables => publication_sql::create_for_all_tables(name),
            _ => publication_sql::create(name, &[]),
        };
        statements.push(format!(
            "IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = {}) THEN
    IF has_slot THEN
        RAISE SQLSTATE 'WP001' USING HINT = 'After a migration down, run: walpost remove --accept-loss --yes. Otherwise run: walpost check',
            MESSAGE = '[publication_missing] the slot exists, and cannot be read with a newer publication';
    END IF;
    {create};
END IF",
            quote_literal(name)
        ));
    }
    statements.extend(wal.outboxes.iter().map(|table| publish_if_needed(table, &wal.publications)));
    do_block(&variables, &statements.join(";\n"))
}

fn publish_if_needed(table: &TableName, publications: &[String]) -> String {
    let quoted = quote_table(table);
    let names: Vec<String> = publications.iter().map(|name| quote_literal(name)).collect();
    let first = names.first().map_or("NULL", String::as_str);
    let relation = quote_literal(&quoted);
    format!(
        "IF NOT EXISTS (SELECT FROM pg_publication_tables WHERE pubname IN ({}) AND schemaname = {} AND tablename = {}) THEN
    IF EXISTS (SELECT FROM pg_class, pg_publication
               WHERE pg_class.oid = {relation}::regclass AND relkind = 'p' AND pubname = {first} AND NOT pubviaroot) THEN
        RAISE SQLSTATE 'WP001' USING HINT = 'First run: walpost init --alter-publication via-root',
            MESSAGE = '[publication_by_partition] the publication would send the rows under the names of the partitions';
    END IF;
    IF has_slot THEN
        -- An open transaction would be published in part.
        {LIMIT_LOCK_WAIT}
        LOCK TABLE {quoted} IN SHARE MODE;
        PERFORM set_config('lock_timeout', timeout, true);
        IF EXISTS (TABLE {quoted}) THEN
            RAISE WARNING '[rows_before_publication] the existing rows of % are not published', {relation};
        END IF;
    END IF;
    {};
END IF",
        names.join(", "),
        quote_literal(&table.schema),
        quote_literal(&table.table),
        publication_sql::add_tables(publications.first().map_or("", String::as_str), &[table])
    )
}
