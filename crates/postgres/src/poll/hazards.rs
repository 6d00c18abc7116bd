//! Finds the ways in which a polled table can lose or delay events without any error.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use super::sql::{Sql, with_partitions};
use super::triggers::order::KEEP_IDS;
use super::{PolledTable, UnsentDeletes, indexes};
use crate::admin::inspect;
use crate::admin::sessions::on_standby;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::Session;
use crate::objects::functions::enqueue_name;

/// Returns a warning for each hazard. The role must be able to read the table.
pub async fn hazards(session: &Session, table: &PolledTable) -> Result<Vec<Finding>, Error> {
    let subject = Subject::outbox(&table.outbox.table);
    let tables = with_partitions(&table.outbox.table);
    let mut findings = Vec::from_iter(on_standby(session).await?);

    let unlogged = format!("SELECT oid::regclass FROM pg_class WHERE oid IN ({tables}) AND relpersistence = 'u'");
    if let Some(name) = first_text(session, &unlogged).await? {
        let message = format!("{name} is unlogged, so a crash or failover loses its unsent rows");
        findings.push(Finding::warning(
            codes::POLL_TABLE_UNLOGGED,
            &subject,
            message,
            Hint::new("run: ").sql(format!("ALTER TABLE {name} SET LOGGED")),
        ));
    }

    let cascade = format!(
        "SELECT format('%I to %s', conname, confrelid::regclass) FROM pg_constraint
         WHERE conrelid IN ({tables}) AND confdeltype = 'c' ORDER BY conparentid"
    );
    // Otherwise the trigger refuses such a delete, or another check reports that it is missing.
    if table.options.unsent_deletes == Some(UnsentDeletes::Allow)
        && let Some(key) = first_text(session, &cascade).await?
    {
        let message = format!(
            "the foreign key {key} has ON DELETE CASCADE, so deleting a row there deletes events that are not \
             published yet"
        );
        findings.push(Finding::warning(
            codes::POLL_ROWS_CASCADE,
            &subject,
            message,
            "drop the foreign key, because an event outlives the row that it is about",
        ));
    }

    if let Some(key) = key_cleared_by(session, table).await? {
        let message = format!(
            "deleting a row through the foreign key {key} clears the key of events that are not published yet, so they \
             go out in no order"
        );
        let hint = "drop the foreign key, because an event outlives the row that it is about";
        findings.push(Finding::warning(codes::POLL_ROWS_CASCADE, &subject, message, hint));
    }

    if table.options.settings.is_ordered && !table.outbox.router.mapping().is_keyless {
        findings.extend(super::id_order::finding(session, table).await?);
    }

    findings.extend(operating_hazards(session, table, &subject).await?);
    Ok(findings)
}

/// Returns a foreign key with `ON DELETE SET NULL` or `SET DEFAULT` that includes the key column.
async fn key_cleared_by(session: &Session, table: &PolledTable) -> Result<Option<String>, Error> {
    let mapping = table.outbox.router.mapping();
    if mapping.is_keyless {
        return Ok(None);
    }
    let query = format!(
        "SELECT format('%I to %s', conname, confrelid::regclass)
         FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
         WHERE conrelid IN ({}) AND confdeltype IN ('n', 'd') AND attname = {} ORDER BY conparentid",
        with_partitions(&table.outbox.table),
        quote_literal(&mapping.key_column)
    );
    first_text(session, &query).await
}

/// Returns what slows the reads, or makes rows miss their time or their relay.
async fn operating_hazards(session: &Session, table: &PolledTable, subject: &Subject) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    if !indexes::unfit(session, &table.sql).await?.is_empty() {
        let message = "the indexes were built for other settings, so each read scans the table";
        let role = inspect::role(session).await?.name;
        // The role of an observer must not get the relay's privileges.
        let repair = if session.is_observer() { Hint::as_owner("init") } else { Hint::grant_to(&role) };
        let remedy = Hint::new("give all instances these settings. Then, ").append(repair);
        findings.push(Finding::warning(codes::POLL_INDEX_UNUSED, subject, message, remedy));
    }

    if table.sql.is_partitioned {
        findings.extend(super::lock_table::finding(session, table, subject).await?);
    }

    if let Some(holder) = super::old_snapshot::old_snapshot(session, table).await? {
        let message = format!("{holder} holds an old snapshot, which makes each read of the outbox slower");
        findings.push(Finding::warning(
            codes::POLL_OLD_SNAPSHOT,
            subject,
            message,
            "let it finish, or end it if events are late",
        ));
    }

    for former in abandoned_tables(session, table).await? {
        let message = format!(
            "{former} has the outbox's indexes and unsent rows, but no relay has polled it; it may be a renamed outbox \
             or a detached partition"
        );
        // Otherwise the trigger would put them behind the newer events of their keys.
        let hint =
            Hint::new("run a relay for it, or move its unsent rows to the outbox in a transaction that begins with: ")
                .sql(format!("SET LOCAL {KEEP_IDS} = on"));
        findings.push(Finding::warning(codes::POLL_ROWS_LEFT_BEHIND, subject, message, hint));
    }

    if has_undated_schedule(session, table).await? {
        let message = "rows are scheduled more than a day ahead, but the retention of Kafka and of walpost may count \
                       from their insert, and delete them as soon as they are sent";
        findings.push(Finding::warning(
            codes::POLL_DUE_TIME_UNUSED,
            subject,
            message,
            Hint::new("set poll.due_column = \"due_at\", and run: ").walpost("init"),
        ));
    }

    if let Some(zone) = outdated_enqueue_zone(session, table).await? {
        let function = enqueue_name(&table.outbox);
        let message = format!("walpost.{function} does not write not_before in the time zone {zone}");
        findings.push(Finding::warning(codes::ENQUEUE_TIME_ZONE, subject, message, Hint::run("init --with-enqueue")));
    }
    Ok(findings)
}

/// Returns a table with events, if deleting rows of this table would delete rows there through foreign keys.
///
/// A table has events if it has the indexes of poll mode or is in a publication.
pub async fn cascade_to_events(session: &Session, table: &PolledTable) -> Result<Option<String>, Error> {
    let statement = format!(
        "WITH RECURSIVE reached (oid) AS (
             SELECT conrelid FROM pg_constraint WHERE confrelid IN ({}) AND confdeltype = 'c'
             UNION
             SELECT conrelid FROM pg_constraint JOIN reached ON confrelid = reached.oid WHERE confdeltype = 'c')
         SELECT reached.oid::regclass FROM reached
         WHERE EXISTS (SELECT FROM pg_index JOIN pg_class AS index ON index.oid = indexrelid
                       WHERE indrelid = reached.oid AND relname ~ '_walpost_ready$')
             OR EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = reached.oid)",
        with_partitions(&table.outbox.table)
    );
    first_text(session, &statement).await
}

/// Returns the other tables with unsent rows that have an index like the outbox's index of ready rows, and no leases.
async fn abandoned_tables(session: &Session, table: &PolledTable) -> Result<Vec<TableName>, Error> {
    let ours = oid_of(&table.outbox.table);
    let alike = format!(
        "SELECT DISTINCT nspname, heap.relname
         FROM pg_index AS ready
         JOIN pg_class AS index ON index.oid = ready.indexrelid
         JOIN pg_index AS other ON other.indrelid <> ready.indrelid
             AND other.indclass = ready.indclass AND other.indpred IS NOT NULL AND other.indexprs IS NOT NULL
         JOIN pg_class AS heap ON heap.oid = other.indrelid
         JOIN pg_namespace AS schema ON schema.oid = heap.relnamespace
         WHERE ready.indrelid = {ours} AND index.relname ~ '_walpost_ready$'
             AND NOT heap.relispartition AND heap.relpersistence <> 't'
             AND heap.oid NOT IN (SELECT relid::oid FROM pg_partition_ancestors({ours}))
             AND has_schema_privilege(schema.oid, 'USAGE') AND has_table_privilege(heap.oid, 'SELECT')
             AND pg_get_expr(other.indexprs, other.indrelid) = pg_get_expr(ready.indexprs, ready.indrelid)
             AND pg_get_expr(other.indpred, other.indrelid) = pg_get_expr(ready.indpred, ready.indrelid)"
    );
    let Sql { is_ready, is_timed, may_block, .. } = &table.sql;
    let mut abandoned = Vec::new();
    for row in session.text_rows(&alike).await? {
        let text = |index| row.text(index).unwrap_or_default().to_owned();
        let name = TableName { schema: text(0), table: text(1) };
        let has_rows = |condition| format!("EXISTS (SELECT FROM {} WHERE {condition})", quote_table(&name));
        let is_abandoned = format!(
            "SELECT NOT EXISTS (SELECT FROM walpost.lease WHERE outbox = {}) AND ({})",
            quote_literal(&name.to_string()),
            [is_ready, is_timed, may_block].map(has_rows).join(" OR ")
        );
        match session.text_row(&is_abandoned).await {
            Ok(row) => abandoned.extend(row.is_true(0).then_some(name)),
            // The table has other columns after all, or the lease table does not exist yet.
            Err(error) if error.sqlstate().is_some_and(|state| state.starts_with("42")) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(abandoned)
}

async fn has_undated_schedule(session: &Session, table: &PolledTable) -> Result<bool, Error> {
    let has_timestamp = table.outbox.router.mapping().timestamp_column.is_some();
    if table.options.due_column.is_some() || !(has_timestamp || table.has_time()) {
        return Ok(false);
    }
    let Sql { table: from, is_timed, is_new, columns, .. } = &table.sql;
    let exists = format!(
        "SELECT EXISTS (SELECT FROM {from} WHERE {is_timed} AND {is_new} AND {} > now() + interval '1 day')",
        columns.next_attempt_at
    );
    Ok(session.text_row(&exists).await?.is_true(0))
}

/// Returns the outbox's zone, if `walpost.enqueue` schedules its rows in another.
async fn outdated_enqueue_zone<'a>(session: &Session, table: &'a PolledTable) -> Result<Option<&'a str>, Error> {
    if table.shape.kind_of(&table.options.columns.next_attempt_at) != Some(Kind::Timestamp) {
        return Ok(None);
    }
    let zone = table.outbox.router.mapping().time_zone.as_ref().map_or("UTC", |zone| zone.name());
    let insert = format!("INSERT INTO {} ", quote_table(&table.outbox.table));
    let conversion = format!("not_before AT TIME ZONE {}", quote_literal(zone));
    let exists = format!(
        "SELECT EXISTS (SELECT FROM pg_proc JOIN pg_namespace AS schema ON schema.oid = pronamespace
             WHERE nspname = 'walpost' AND proname = {} AND strpos(prosrc, {}) > 0 AND strpos(prosrc, {}) = 0)",
        quote_literal(enqueue_name(&table.outbox)),
        quote_literal(&insert),
        quote_literal(&conversion)
    );
    Ok(session.text_row(&exists).await?.is_true(0).then_some(zone))
}

async fn first_text(session: &Session, query: &str) -> Result<Option<String>, Error> {
    let rows = session.text_rows(&format!("{query} LIMIT 1")).await?;
    Ok(rows.first().and_then(|row| row.text(0)).map(str::to_owned))
}
