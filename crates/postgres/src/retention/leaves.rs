//! Reads from the catalog what shows whether rows could enter a table or partition without passing through the stream.
//!
//! These queries take no lock on the outbox.

use std::sync::LazyLock;

use tokio_postgres::Row;
use walpost_core::continuity::Leaf;
use walpost_core::table::TableName;

use crate::catalog_sql::for_each_table;
use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};
use crate::xid;

// The catalog rows of a table's system columns never change, so they show the transaction that created it. ATTACH
// PARTITION updates the rows of all other columns, so none of those is then left from the creating command.
//
// ALTER TABLE creates a new TOAST table when it rewrites the rows, but VACUUM FULL, CLUSTER and TRUNCATE keep it
// (`swap_toast_by_content` in cluster.c). The original TOAST table is therefore older than the table's current file.
// All of them update the TOAST table's row in pg_class, which GRANT and most other changes of the table do not.
// A table that a publication lists by name cannot be made unlogged.
//
// DETACH PARTITION CONCURRENTLY updates a partition's link before it waits for the readers. That cannot be undone, so
// such a partition has already left its table.
//
// Each lookup is a subquery with OFFSET or LIMIT, because the planner would otherwise read whole catalogs for a join.
const LEAVES: &str = "
WITH RECURSIVE tree(oid) AS (
    SELECT c.oid FROM pg_class c
    WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text::name) AND c.relname = $2::text::name
    UNION ALL
    SELECT child.inhrelid FROM tree,
        LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = tree.oid AND NOT inhdetachpending OFFSET 0) AS child
    WHERE (SELECT relispartition FROM pg_class WHERE oid = child.inhrelid)
), link(leaf, parent, writer, is_attached) AS (
    SELECT oid, oid, NULL::xid, false FROM tree
    UNION ALL
    SELECT link.leaf, i.inhparent, i.xmin,
           NOT EXISTS (SELECT FROM pg_attribute sys JOIN pg_attribute own USING (attrelid)
                       WHERE attrelid = i.inhrelid AND sys.attnum = -1 AND own.attnum > 0
                         AND own.xmin = sys.xmin AND own.cmin = sys.cmin)
    FROM link, LATERAL (SELECT xmin, inhrelid, inhparent FROM pg_inherits WHERE inhrelid = link.parent OFFSET 0) AS i
), links AS (
    SELECT leaf, coalesce(string_agg(writer::text, ' ' ORDER BY parent), '') AS writers,
           max(WIDENED(writer)) FILTER (WHERE is_attached) AS attached_xid
    FROM link GROUP BY leaf
)
SELECT c.oid, (SELECT nspname::text FROM pg_namespace WHERE oid = c.relnamespace) AS schema,
       c.relname::text AS name, c.relfilenode AS file,
       created.xmin::text::int8 AS created_by, WIDENED(created.xmin) AS created_xid,
       CASE WHEN c.relfilenode <> c.oid THEN WIDENED(refiler) END AS refiled_xid,
       links.writers AS links, links.attached_xid,
       is_listed, coalesce(nullif(c.reltoastrelid, 0), c.relfilenode) AS storage,
       CASE WHEN c.relfilenode <> c.oid
             AND NOT (rewriter = created.xmin AND c.reltoastrelid BETWEEN 1 AND c.relfilenode)
            THEN WIDENED(rewriter) END AS rewritten_xid
FROM links
CROSS JOIN LATERAL (SELECT xmin, * FROM pg_class WHERE oid = links.leaf AND relkind = 'r' LIMIT 1) AS c
CROSS JOIN LATERAL (SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum = -1 LIMIT 1) AS created
LEFT JOIN LATERAL (SELECT xmin FROM pg_attribute WHERE attrelid = c.reltoastrelid AND attnum = -1 LIMIT 1) AS toast ON true,
LATERAL (SELECT coalesce(toast.xmin, c.xmin) AS rewriter,
                coalesce((SELECT xmin FROM pg_class WHERE oid = c.reltoastrelid), c.xmin) AS refiler,
                c.oid IN (SELECT prrelid FROM pg_publication_rel) AS is_listed) AS derived
ORDER BY c.oid";

const MATCHING_FILES: &str = "
WITH RECURSIVE tree(oid) AS (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname LIKE $1::text AND c.relname LIKE $2::text AND c.relkind IN ('r', 'p') AND NOT c.relispartition
      AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'walpost')
    UNION ALL
    SELECT c.oid FROM tree JOIN pg_inherits i ON i.inhparent = tree.oid
    JOIN pg_class c ON c.oid = i.inhrelid AND c.relispartition
)
SELECT c.relfilenode AS file, c.oid::regclass::text AS name
FROM tree JOIN pg_class c USING (oid) WHERE c.relkind = 'r' AND c.relpersistence = 'p'";

/// Returns the tables that store the rows of an outbox.
pub async fn leaves(session: &Session, outbox: &TableName) -> Result<Vec<Leaf>, Error> {
    Ok(leaves_of_each(session, &[outbox]).await?.pop().unwrap_or_default())
}

/// Like [`leaves`], for several outboxes in one statement.
pub async fn leaves_of_each(session: &Session, outboxes: &[&TableName]) -> Result<Vec<Vec<Leaf>>, Error> {
    static QUERY: LazyLock<String> =
        LazyLock::new(|| for_each_table(&widen(LEAVES, &["writer", "created.xmin", "refiler", "rewriter"])));
    let mut all = Vec::new();
    for rows in session.query_for_each(&QUERY, outboxes).await? {
        all.push(rows.iter().map(leaf).collect::<Result<_, _>>()?);
    }
    Ok(all)
}

fn leaf(row: &Row) -> Result<Leaf, Error> {
    Ok(Leaf {
        id: field(row, "oid")?,
        file: field(row, "file")?,
        refiled_xid: field(row, "refiled_xid")?,
        name: table_name(row, "schema", "name")?,
        created_by: field(row, "created_by")?,
        created_xid: field(row, "created_xid")?,
        links: field(row, "links")?,
        attached_xid: field(row, "attached_xid")?,
        storage: field(row, "storage")?,
        rewritten_xid: field(row, "rewritten_xid")?,
        is_listed: field(row, "is_listed")?,
        awaits_reconnect: false,
    })
}

/// Returns the `relfilenode` of each logged table that matches a `table_pattern`, or of its partitions. It takes one
/// query, however many tables match.
pub async fn matching_files(session: &Session, pattern: &TableName) -> Result<Vec<(u32, String)>, Error> {
    let rows = session.query(MATCHING_FILES, &[&like_pattern(&pattern.schema), &like_pattern(&pattern.table)]).await?;
    rows.iter().map(|row| Ok((field(row, "file")?, field(row, "name")?))).collect()
}

/// Converts a pattern in which only `*` is special to a pattern for LIKE.
fn like_pattern(pattern: &str) -> String {
    let escaped = pattern.replace('\\', r"\\").replace('%', r"\%").replace('_', r"\_");
    escaped.replace('*', "%")
}

/// Replaces `WIDENED(value)` with the 64-bit form of each of these transaction IDs.
pub(crate) fn widen(template: &str, values: &[&str]) -> String {
    let mut query = template.to_owned();
    for value in values {
        query = query.replace(&format!("WIDENED({value})"), &xid::widened(value));
    }
    query
}
