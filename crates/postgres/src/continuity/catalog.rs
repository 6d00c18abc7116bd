//! Reads what the catalog and the statistics show about an outbox.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use tokio_postgres::Row;
use walpost_core::continuity::{
    Details, FormerTable, Leaf, OutboxFacts, PublicationEntry, Records, ServerPoint, leaves_to_inspect,
};
use walpost_core::table::TableName;

use super::RecordStore;
use crate::admin::inspect::{Entry, Publication};
use crate::catalog_sql::{for_each_table, members_of};
use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::table_name;
use crate::client::sql::{Session, field};
use crate::retention::leaves::{leaves_of_each, widen};
use crate::xid;

const MOMENT: &str = "SELECT now() AS time, pg_snapshot_xmin(pg_current_snapshot())::text::int8 AS xid";

// ALTER TABLE … SET SCHEMA updates the table's dependency on its schema.
const TABLE: &str = "
SELECT class.oid AS relation,
       (SELECT WIDENED(link.xmin) FROM pg_depend AS link, pg_attribute AS created
        WHERE link.classid = 'pg_class'::regclass AND link.objid = class.oid AND link.refclassid = 'pg_namespace'::regclass
          AND created.attrelid = class.oid AND created.attnum = -1 AND NOT link.xmin = created.xmin
          AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = class.oid OFFSET 0)) AS moved_xid,
       (WITH RECURSIVE tree(id) AS (
            SELECT class.oid
            UNION ALL
            SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = id WHERE class.relkind = 'p')
        SELECT sum(pg_stat_get_tuples_deleted(id))::int8 FROM tree) AS deletes
FROM pg_class AS class
WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text::name) AND relname = $2::text::name";

const FOR_ALL_TABLES: &str = "
SELECT oid, xmin::text::int8 AS writer, to_jsonb(publication)::text AS settings FROM pg_publication AS publication
WHERE pubname::text = ANY ($1) AND puballtables AND pubinsert ORDER BY pubname";

// A change of a column also rewrites a table, and it updates the column's row in the same transaction.
const CHANGED_LEAVES: &str = "
SELECT id, (CASE WHEN pg_stat_get_tuples_inserted(id) = 0 THEN pg_relation_size(id) = 0 END) IS TRUE AS is_unused,
       EXISTS (SELECT FROM pg_attribute
               WHERE attrelid = id AND attnum > 0 AND xmin::text::int8 = rewriter AND rewriter <> creator) AS has_changed_column
FROM unnest($1::oid[], $2::int8[], $3::int8[]) AS leaf(id, rewriter, creator)";

/// Returns the current moment.
pub async fn moment(session: &Session) -> Result<ServerPoint, Error> {
    let row = session.query_one_prepared(MOMENT, &[]).await?;
    Ok(ServerPoint { time: field::<ServerTime>(&row, "time")?.0, xid: field(&row, "xid")? })
}

/// Reads the facts about each table, apart from its bypasses and its configuration. This takes no lock on them.
pub async fn table_facts(
    session: &Session,
    tables: &[&TableName],
    publications: &[Publication],
) -> Result<Vec<OutboxFacts>, Error> {
    static QUERY: LazyLock<String> = LazyLock::new(|| for_each_table(&widen(TABLE, &["link.xmin"])));
    let (rows, leaves) = tokio::try_join!(session.query_for_each(&QUERY, tables), leaves_of_each(session, tables))?;
    let mut all = Vec::new();
    for ((table, rows), leaves) in tables.iter().zip(rows).zip(leaves) {
        all.push(facts_from(table, &rows, leaves, publications)?);
    }
    Ok(all)
}

fn facts_from(
    table: &TableName,
    rows: &[Row],
    leaves: Vec<Leaf>,
    publications: &[Publication],
) -> Result<OutboxFacts, Error> {
    let missing = OutboxFacts::missing(table.clone());
    let Some(row) = rows.first() else { return Ok(missing) };
    let relation = field(row, "relation")?;
    let entries = entries_of_table(table, publications);
    // The table was replaced since the publications were read, so the next check judges it.
    if entries.iter().any(|entry| entry.relation != relation) {
        return Ok(missing);
    }
    Ok(OutboxFacts {
        relation,
        entries,
        leaves,
        moved_xid: field(row, "moved_xid")?,
        deletes: field(row, "deletes")?,
        ..missing
    })
}

/// Returns the entries that publish a table's inserts.
#[must_use]
pub fn entries_of_table(table: &TableName, publications: &[Publication]) -> Vec<PublicationEntry> {
    let mut entries = Vec::new();
    for found in publications.iter().filter(|publication| publication.inserts) {
        for published in found.tables.iter().filter(|published| published.name == *table) {
            let Entry { publication, writer, settings, relation, members, restriction } = published.entry.clone();
            entries.push(PublicationEntry { publication, writer, settings, relation, members, restriction });
        }
    }
    entries
}

/// Returns the entries by which these publications publish every table of a pattern.
pub async fn entries_of_patterns(session: &Session, publications: &[String]) -> Result<Vec<PublicationEntry>, Error> {
    let mut entries = Vec::new();
    for row in session.query_prepared(FOR_ALL_TABLES, &[&publications]).await? {
        entries.push(PublicationEntry {
            publication: field(&row, "oid")?,
            writer: field(&row, "writer")?,
            settings: field(&row, "settings")?,
            ..PublicationEntry::default()
        });
    }
    Ok(entries)
}

/// Returns the tables that have had a row, and that are unlogged or have an unlogged partition.
pub async fn written_unlogged_tables(session: &Session) -> Result<Vec<TableName>, Error> {
    const UNLOGGED: &str = "
        SELECT (SELECT nspname::text FROM pg_namespace WHERE oid = root.relnamespace) AS schema, root.relname::text AS name
        FROM pg_class AS root WHERE oid = ANY (ARRAY(
            SELECT coalesce(pg_partition_root(oid)::oid, oid) FROM pg_class
            WHERE CASE WHEN relpersistence = 'u' AND relkind = 'r' THEN pg_stat_get_tuples_inserted(oid) > 0 END))";
    session.query_prepared(UNLOGGED, &[]).await?.iter().map(|row| table_name(row, "schema", "name")).collect()
}

/// Returns whether a relation is a view that passes each insert on to this table, or else rejects it. Only a further
/// rule or a trigger can take the rows elsewhere.
pub async fn is_view_of(session: &Session, view: u32, table: u32) -> Result<bool, Error> {
    const IS_VIEW_OF: &str = "
        SELECT EXISTS (SELECT FROM pg_class WHERE oid = $1::oid AND relkind = 'v')
           AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = $1::oid)
           AND NOT EXISTS (SELECT FROM pg_rewrite WHERE ev_class = $1::oid AND rulename <> '_RETURN')
           AND ARRAY[$2::oid] = ARRAY(
               SELECT DISTINCT refobjid FROM pg_rewrite AS rule JOIN pg_depend ON objid = rule.oid
               WHERE ev_class = $1::oid AND classid = 'pg_rewrite'::regclass AND refclassid = 'pg_class'::regclass
                 AND refobjid <> ev_class)";
    session.query_value(IS_VIEW_OF, &[&view, &table]).await
}

/// Returns the name of each table with one of these OIDs, or `None` for a dropped one.
pub async fn names_of_tables(session: &Session, ids: &[u32]) -> Result<BTreeMap<u32, Option<String>>, Error> {
    const NAMES: &str =
        "SELECT id, oid::regclass::text AS name FROM unnest($1::oid[]) AS id LEFT JOIN pg_class ON oid = id";
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }
    let rows = session.query_prepared(NAMES, &[&ids]).await?;
    rows.iter().map(|row| Ok((field(row, "id")?, field(row, "name")?))).collect()
}

/// Reads the facts about an outbox that has changed. If the statistics show no insert, this waits for an exclusive lock
/// on it.
pub async fn details(store: RecordStore<'_>, records: &Records, outbox: &OutboxFacts) -> Result<Details, Error> {
    let mut details = Details {
        never_had_rows: !store.outboxes().was_written(&outbox.table).await?,
        former_table: former_table(store.session, records.entries_of(outbox), outbox).await?,
        ..Details::default()
    };
    let changed = leaves_to_inspect(records, outbox);
    if !changed.is_empty() {
        add_leaves(store.session, &changed, &mut details).await?;
    }
    Ok(details)
}

async fn add_leaves(session: &Session, leaves: &[&Leaf], details: &mut Details) -> Result<(), Error> {
    let ids: Vec<u32> = leaves.iter().map(|leaf| leaf.id).collect();
    let rewriters: Vec<i64> = leaves.iter().map(|leaf| leaf.rewritten_xid.unwrap_or(0) % xid::EPOCH).collect();
    let creators: Vec<i64> = leaves.iter().map(|leaf| leaf.created_by).collect();
    for row in session.query(CHANGED_LEAVES, &[&ids, &rewriters, &creators]).await? {
        let id = field(&row, "id")?;
        if field(&row, "is_unused")? {
            details.unused_leaves.insert(id);
        }
        if field(&row, "has_changed_column")? {
            details.leaves_with_changed_column.insert(id);
        }
    }
    Ok(())
}

async fn former_table(
    session: &Session,
    stored: &[PublicationEntry],
    outbox: &OutboxFacts,
) -> Result<Option<FormerTable>, Error> {
    let mut best = None;
    for old in stored.iter().filter(|old| old.relation != outbox.relation) {
        let new = outbox.entries.iter().find(|new| new.publication == old.publication);
        let new_members = new.map_or(&[][..], |new| &new.members);
        let row = session
            .query_one(&former_table_sql(), &[&old.relation, &old.publication, &old.members, &new_members])
            .await?;
        let state = if !field::<bool>(&row, "exists")? {
            FormerTable::Dropped
        } else if field(&row, "is_swapped")? {
            FormerTable::SwappedAtomically
        } else if old.members.is_empty() || field(&row, "is_member")? {
            FormerTable::Published
        } else {
            FormerTable::Unpublished
        };
        best = best.max(Some(state));
    }
    Ok(best)
}

// The row of a system column shows the transaction that created a table. The row of its type shows the last one that
// renamed it, which GRANT does not change. If that is the same for both tables, no third one had the name in between.
fn former_table_sql() -> String {
    format!(
        "SELECT EXISTS (SELECT FROM pg_class WHERE oid = $1::oid) AS exists,
                EXISTS (SELECT FROM {} WHERE member = ANY ($3::oid[])) AS is_member,
                EXISTS (
                    SELECT FROM pg_publication_rel AS old, pg_publication_rel AS new, pg_type AS old_type,
                                pg_type AS new_type, pg_attribute AS created
                    WHERE old.oid = ANY ($3::oid[]) AND new.oid = ANY ($4::oid[])
                      AND old_type.typrelid = old.prrelid AND new_type.typrelid = new.prrelid
                      AND created.attrelid = new.prrelid AND created.attnum = -1
                      AND {} AND ({} OR {})) AS is_swapped",
        members_of("$2::oid", "$1::oid"),
        is_one_transaction("new_type", "old_type"),
        is_one_transaction("new", "new_type"),
        is_one_transaction("new", "created"),
    )
}

/// A savepoint has a transaction ID of its own, and only its commit time shows to which transaction it belongs.
fn is_one_transaction(first_row: &str, second_row: &str) -> String {
    format!(
        "CASE WHEN {first_row}.xmin = {second_row}.xmin THEN true
              WHEN current_setting('track_commit_timestamp')::bool
              THEN pg_xact_commit_timestamp({first_row}.xmin) = pg_xact_commit_timestamp({second_row}.xmin) END"
    )
}
