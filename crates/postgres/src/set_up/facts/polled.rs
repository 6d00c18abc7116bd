//! Reads the state of an existing table that is to be polled.

use futures_util::future::try_join_all;
use walpost_core::table::TableName;

use crate::admin::inspect::{self, Table};
use crate::catalog_sql::oid_of;
use crate::catalog_sql::published_tables;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::{Session, TO_READ, field, table_name};
use crate::objects::{RelayTable, TableAccess};
use crate::poll::sql::{Sql, with_partitions};
use crate::poll::{self, Options, Statuses};
use crate::set_up::access::foreign_code::{self, ForeignCode, Part};
use crate::set_up::triggers::state::Triggers;
use crate::set_up::{Caller, PollSource, update_guard};

/// The SQLSTATE class of a value that its type rejects.
const DATA_EXCEPTION: &str = "22";

/// The SQLSTATE of a value that its domain rejects.
const CHECK_VIOLATION: &str = "23514";

const UNDEFINED_COLUMN: &str = "42703";
const UNDEFINED_FUNCTION: &str = "42883";

/// What the database says about the table, beyond its shape.
#[derive(Debug, Clone, Default)]
pub(crate) struct PolledFacts {
    /// Whether it has rows. It is read only for a table without an ID or a status.
    pub(crate) has_rows: bool,
    /// Whether a relay has polled it. It is read only for a table without a status or a schedule.
    pub(crate) was_polled: bool,
    /// A part of it that cannot be changed, because it has no replica identity.
    pub(crate) unidentified: Option<Unidentified>,
    /// The configured statuses that the column rejects.
    pub(crate) rejected_statuses: Vec<RejectedStatus>,
    /// Its indexes, and those of its partitions.
    pub(crate) indexes: Vec<ExistingIndex>,
    /// How the names of the indexes end that are missing or do not fit the settings. Only an operator's plan has these.
    pub(crate) unfit_indexes: Vec<&'static str>,
    /// Whether an instance may be running that needs other indexes. It is read only if some are unfit.
    pub(crate) has_other_instance: bool,
    /// The state of walpost's triggers. It is read only for an operator.
    pub(crate) triggers: Option<Triggers>,
    /// Whether an interrupted setup has added the ID column, and left rows without their numbers.
    pub(crate) has_unnumbered_rows: bool,
    /// Another column than the ID that a sequence fills in the order of the inserts.
    pub(crate) plain_serial: Option<String>,
    /// Whether an update fires a trigger. That of WAL mode runs as its own owner, and does not count.
    pub(crate) has_update_trigger: bool,
    /// Whether the ID's sequence starts above 1, as it does if setup has reserved numbers for the existing rows.
    has_reserved_ids: bool,
    /// The partitions that hold rows, at any depth. They are read only for an operator.
    pub(crate) partitions: Vec<TableName>,
    /// The code of other roles that an administrator's statements could run. It is read only for an operator.
    pub(crate) foreign_code: Vec<ForeignCode>,
    /// Whether the role has the privileges that polling needs.
    pub(crate) may_poll: bool,
    pub(crate) has_row_security: bool,
    /// Whether it has the trigger of WAL mode, although no publication has the table.
    pub(crate) has_unused_update_guard: bool,
    pub(crate) has_default_autovacuum: bool,
    /// Whether the ID column has a sequence of its own.
    pub(crate) has_id_sequence: bool,
    /// The sequence of the ID column, if each session takes several of its values at once.
    pub(crate) cached_sequence: Option<String>,
}

/// A table without a replica identity, in a publication that includes the relay's changes.
#[derive(Debug, Clone)]
pub(crate) struct Unidentified {
    pub(crate) table: String,
    pub(crate) publication: String,
}

#[derive(Debug, Clone)]
pub(crate) struct RejectedStatus {
    /// Its key under `[poll.statuses]`.
    pub(crate) key: &'static str,
    pub(crate) value: String,
}

#[derive(Debug, Clone)]
pub(crate) struct ExistingIndex {
    pub(crate) table: TableName,
    pub(crate) name: String,
    pub(crate) is_valid: bool,
    /// Whether it is part of the index of a partitioned table.
    pub(crate) is_attached: bool,
    pub(crate) starts_with_id: bool,
    pub(crate) is_unique_column: bool,
}

impl PolledFacts {
    pub(super) async fn read(
        session: &Session,
        source: &PollSource,
        shape: &Table,
        caller: Caller,
    ) -> Result<Self, Error> {
        let mut facts = Self::default();
        if !matches!(shape.kind, 'r' | 'p') {
            return Ok(facts);
        }
        let table = &source.outbox.table;
        let options = &source.options.for_table(shape);
        let columns = &options.columns;
        let lacks_status = shape.kind_of(&columns.status).is_none();
        if lacks_status || shape.kind_of(&columns.id).is_none() {
            facts.has_rows = inspect::has_rows(session, table).await.unwrap_or(true);
        }
        if lacks_status || shape.kind_of(&columns.next_attempt_at).is_none() {
            facts.was_polled = was_polled(session, table).await?;
        }
        if caller == Caller::Operator {
            facts.foreign_code = foreign_code::of_outbox(session, table).await?;
            facts.partitions = partitions(session, table).await?;
            facts.triggers = Some(Triggers::read(session, source, shape).await?);
            facts.has_unused_update_guard = has_unused_update_guard(session, table).await?;
            facts.read_unfit_indexes(session, &Sql::new(&source.outbox, options, Some(shape))).await?;
        }
        // Testing a status runs the column's constraints.
        let may_test = !facts.foreign_code.iter().any(|code| matches!(code.part, Part::Constraint | Part::Column));
        let rejected =
            async { if may_test { rejected_statuses(session, table, options, shape).await } else { Ok(Vec::new()) } };
        (facts.rejected_statuses, facts.unidentified, facts.indexes, ()) = tokio::try_join!(
            rejected,
            unidentified(session, table, options),
            indexes(session, table, &columns.id),
            facts.read_settings(session, table, options),
        )?;
        // The index is built once all rows have their numbers.
        let has_id_index =
            facts.indexes.iter().any(|index| index.table == *table && index.is_valid && index.starts_with_id);
        if caller == Caller::Operator && facts.has_reserved_ids && !has_id_index && shape.is_owned {
            let query = format!(
                "SELECT EXISTS (SELECT FROM {} WHERE {} = 0)",
                quote_table(table),
                quote_identifier(&columns.id)
            );
            facts.has_unnumbered_rows = session.query_value(&query, &[]).await?;
        }
        Ok(facts)
    }

    async fn read_unfit_indexes(&mut self, session: &Session, sql: &Sql) -> Result<(), Error> {
        // The planner would run a part of that code.
        if self.foreign_code.iter().any(ForeignCode::runs_in_reads) {
            return Ok(());
        }
        self.unfit_indexes = match poll::indexes::unfit(session, sql).await {
            Ok(unfit) => unfit,
            // No existing index can use a column or a function that the plan has yet to add.
            Err(error) if matches!(error.sqlstate(), Some(UNDEFINED_COLUMN | UNDEFINED_FUNCTION)) => {
                poll::indexes::SUFFIXES.to_vec()
            }
            // The plan reports a missing privilege, or a column of a wrong type.
            Err(Error::Server { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        if !self.unfit_indexes.is_empty() {
            self.has_other_instance = match session.table_access("poller", TO_READ).await? {
                TableAccess::Granted => poll::indexes::has_instance_with_others(session, sql).await?,
                TableAccess::Denied => true,
                TableAccess::Missing => false,
            };
        }
        Ok(())
    }

    async fn read_settings(&mut self, session: &Session, table: &TableName, options: &Options) -> Result<(), Error> {
        let query = format!(
            "WITH sequences AS (
                 SELECT attname::text AS name, pg_sequence.*, attidentity <> '' OR atthasdef AS fills_column
                 FROM pg_depend
                 JOIN pg_sequence ON seqrelid = objid
                 JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
                 WHERE refclassid = 'pg_class'::regclass AND refobjid = {oid})
             SELECT has_schema_privilege(relnamespace, 'USAGE')
                        AND has_table_privilege(oid, 'SELECT')
                        AND has_any_column_privilege(oid, 'UPDATE')
                        AND (NOT $1 OR has_table_privilege(oid, 'DELETE')) AS may_poll,
                    row_security_active(oid) AS has_row_security,
                    relkind = 'r' AND coalesce(reloptions::text, '') !~ 'autovacuum_vacuum_' AS has_default_autovacuum,
                    EXISTS (SELECT FROM sequences WHERE name = $2 AND fills_column) AS has_id_sequence,
                    (SELECT seqrelid::regclass::text FROM sequences WHERE name = $2 AND seqcache > 1 LIMIT 1)
                        AS cached_sequence,
                    EXISTS (SELECT FROM sequences WHERE name = $2 AND seqstart > 1) AS has_reserved_ids,
                    (SELECT min(name) FROM sequences
                     WHERE name <> $2 AND fills_column AND seqincrement = 1 AND seqcache = 1 AND NOT seqcycle)
                        AS plain_serial,
                    EXISTS (SELECT FROM pg_trigger WHERE tgrelid IN ({tables})
                                AND NOT tgisinternal AND tgtype & 16 = 16
                                AND NOT (tgname = 'walpost_updated' AND tgqual IS NULL
                                    AND (SELECT prosecdef FROM pg_proc WHERE oid = tgfoid))) AS has_update_trigger
             FROM pg_class AS outbox
             WHERE oid = {oid}",
            tables = with_partitions(table),
            oid = oid_of(table)
        );
        let row = session.query_one(&query, &[&options.deletes, &options.columns.id]).await?;
        self.may_poll = field(&row, "may_poll")?;
        self.has_row_security = field(&row, "has_row_security")?;
        self.has_default_autovacuum = field(&row, "has_default_autovacuum")?;
        self.has_id_sequence = field(&row, "has_id_sequence")?;
        self.cached_sequence = field(&row, "cached_sequence")?;
        self.has_reserved_ids = field(&row, "has_reserved_ids")?;
        self.plain_serial = field(&row, "plain_serial")?;
        self.has_update_trigger = field(&row, "has_update_trigger")?;
        Ok(())
    }
}

pub(in crate::set_up) async fn was_polled(session: &Session, table: &TableName) -> Result<bool, Error> {
    let evidence = match RelayTable::Leases.read_access(session).await? {
        TableAccess::Missing => return Ok(false),
        TableAccess::Granted => format!("walpost.lease WHERE outbox = {}", quote_literal(&table.to_string())),
        // The outbox's owner may not own the leases.
        TableAccess::Denied => format!("pg_attribute WHERE attrelid = {} AND attisdropped", oid_of(table)),
    };
    session.query_value(&format!("SELECT EXISTS (SELECT FROM {evidence})"), &[]).await
}

async fn has_unused_update_guard(session: &Session, table: &TableName) -> Result<bool, Error> {
    if update_guard::Installed::read(session, table).await?.is_none() {
        return Ok(false);
    }
    let query = format!(
        "SELECT NOT EXISTS (SELECT FROM pg_publication AS p, LATERAL ({}) AS published WHERE published.relid IN ({}))",
        published_tables("true"),
        with_partitions(table)
    );
    session.query_value(&query, &[]).await
}

async fn unidentified(session: &Session, table: &TableName, options: &Options) -> Result<Option<Unidentified>, Error> {
    let query = format!(
        "WITH unidentified AS MATERIALIZED (
             SELECT oid FROM pg_class AS leaf
             WHERE oid IN ({}) AND relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (
                 SELECT FROM pg_index WHERE indrelid = leaf.oid
                     AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END))
         SELECT unidentified.oid::regclass::text AS name, pubname::text AS publication
         FROM unidentified, pg_publication AS p
         WHERE (pubupdate OR (pubdelete AND $1)) AND EXISTS (
             SELECT FROM ({}) AS published
             WHERE published.relid = unidentified.oid
                 OR published.relid IN (SELECT ancestor.relid::oid FROM pg_partition_ancestors(unidentified.oid) AS ancestor))
         LIMIT 1",
        with_partitions(table),
        published_tables("true")
    );
    let Some(row) = session.query(&query, &[&options.deletes]).await?.pop() else { return Ok(None) };
    Ok(Some(Unidentified { table: field(&row, "name")?, publication: field(&row, "publication")? }))
}

/// Returns the status values that the column's type or its CHECK constraints reject.
async fn rejected_statuses(
    session: &Session,
    table: &TableName,
    options: &Options,
    shape: &Table,
) -> Result<Vec<RejectedStatus>, Error> {
    let name = &options.columns.status;
    let Some(column) = shape.columns.iter().find(|column| column.name == *name) else { return Ok(Vec::new()) };
    let quoted_name = quote_identifier(name);
    let constraints = check_constraints(session, table, name).await?;
    let Statuses { pending, processing, sent, dead } = &options.statuses;
    let statuses = [("pending", pending), ("processing", processing), ("sent", sent), ("dead", dead)];
    let mut tests = Vec::new();
    for (key, value) in statuses {
        let literal = quote_literal(value);
        // Ordered polling compares with this value but never writes it, so only the cast must succeed.
        let condition = if key == "processing" && options.settings.is_ordered {
            "true".to_owned()
        } else {
            format!("({constraints}) IS NOT FALSE AND {quoted_name}::text = {literal}")
        };
        let candidate = format!("SELECT {literal}::{} AS {quoted_name}", column.type_name);
        tests.push(format!("SELECT {condition} FROM ({candidate}) AS candidate"));
    }
    let results = try_join_all(tests.iter().map(|test| is_accepted(session, test))).await?;
    let mut rejected = Vec::new();
    for ((key, value), is_accepted) in statuses.into_iter().zip(results) {
        if !is_accepted {
            rejected.push(RejectedStatus { key, value: value.clone() });
        }
    }
    Ok(rejected)
}

/// Returns the CHECK constraints that read only this column, as one condition.
async fn check_constraints(session: &Session, table: &TableName, column: &str) -> Result<String, Error> {
    let query = format!(
        "SELECT coalesce(string_agg(pg_get_expr(conbin, conrelid), ' AND '), 'true') AS condition
         FROM pg_constraint
         JOIN pg_attribute ON attrelid = conrelid AND conkey = ARRAY[attnum]
         WHERE conrelid = {} AND contype = 'c' AND attname::text = $1",
        oid_of(table)
    );
    field(&session.query_one(&query, &[&column]).await?, "condition")
}

/// Runs a query that tests a value. A failed cast counts as false.
async fn is_accepted(session: &Session, test: &str) -> Result<bool, Error> {
    match session.text_row(test).await {
        Ok(row) => Ok(row.is_true(0)),
        Err(error) if error.sqlstate().is_some_and(is_rejection) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_rejection(sqlstate: &str) -> bool {
    sqlstate.starts_with(DATA_EXCEPTION) || sqlstate == CHECK_VIOLATION
}

async fn indexes(session: &Session, table: &TableName, id: &str) -> Result<Vec<ExistingIndex>, Error> {
    let query = format!(
        "SELECT nspname AS schema, heap.relname AS heap, index.relname AS name, indisvalid AS is_valid,
                index.relispartition AS is_attached, attname::text = {} AND indpred IS NULL AS starts_with_id,
                indisunique AND indnkeyatts = 1 AS is_unique_column
         FROM pg_index
         JOIN pg_class AS index ON index.oid = indexrelid
         JOIN pg_class AS heap ON heap.oid = indrelid
         JOIN pg_namespace AS schema ON schema.oid = heap.relnamespace
         LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
         WHERE indrelid IN ({})",
        quote_literal(id),
        with_partitions(table)
    );
    let mut indexes = Vec::new();
    for row in session.text_rows(&query).await? {
        indexes.push(ExistingIndex {
            table: TableName { schema: row.string("schema")?, table: row.string("heap")? },
            name: row.string("name")?,
            is_valid: row.flag("is_valid")?,
            is_attached: row.flag("is_attached")?,
            starts_with_id: row.flag("starts_with_id")?,
            is_unique_column: row.flag("is_unique_column")?,
        });
    }
    Ok(indexes)
}

async fn partitions(session: &Session, table: &TableName) -> Result<Vec<TableName>, Error> {
    let query = format!(
        "SELECT nspname::text AS schema, relname::text AS name
         FROM pg_class AS class JOIN pg_namespace ON pg_namespace.oid = relnamespace
         WHERE class.oid IN ({}) AND relkind = 'r' ORDER BY nspname, relname",
        with_partitions(table)
    );
    session.query(&query, &[]).await?.iter().map(|row| table_name(row, "schema", "name")).collect()
}
