//! Reads publications and the tables that they publish.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use walpost_core::table::TableName;

use super::names;
use crate::catalog_sql::{PUBLISHED_SCHEMAS, published_tables, row_filter};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_identifier};
use crate::client::sql::{Session, field, table_name};

/// A publication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publication {
    /// Its name, unquoted.
    pub name: String,
    /// FOR ALL TABLES.
    pub all_tables: bool,
    /// Publishes inserts.
    pub inserts: bool,
    /// Publishes updates.
    pub updates: bool,
    /// Publishes deletes.
    pub deletes: bool,
    /// Publishes truncates.
    pub truncates: bool,
    /// `publish_via_partition_root`.
    pub via_root: bool,
    /// Tables that were added by name.
    pub members: Vec<TableName>,
    /// Tables as they are published, after partitions and schemas are resolved.
    pub tables: Vec<PublishedTable>,
}

impl Publication {
    /// Whether the publication contains the table, by name, by schema or through FOR ALL TABLES.
    pub(crate) fn has(&self, table: &TableName) -> bool {
        // From PostgreSQL 19, a publication for all tables can have members: those of its EXCEPT clause.
        self.all_tables != self.members.contains(table) || self.tables.iter().any(|published| published.name == *table)
    }

    /// Returns the statement that adds inserts to the published operations.
    pub(crate) fn publish_inserts_sql(&self) -> String {
        let others = [(self.updates, ", update"), (self.deletes, ", delete"), (self.truncates, ", truncate")];
        let others: String =
            others.into_iter().filter_map(|(is_published, name)| is_published.then_some(name)).collect();
        format!("ALTER PUBLICATION {} SET (publish = 'insert{others}')", quote_identifier(&self.name))
    }

    /// Returns the statement that publishes the rows of partitions under the name of their root table.
    pub(crate) fn publish_via_root_sql(&self) -> String {
        format!("ALTER PUBLICATION {} SET (publish_via_partition_root = true)", quote_identifier(&self.name))
    }
}

/// A table as a publication publishes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedTable {
    /// Its name.
    pub name: TableName,
    /// The published columns. `None` before PostgreSQL 15, which publishes all columns.
    pub columns: Option<Vec<String>>,
    /// The row filter.
    pub row_filter: Option<String>,
    /// The catalog rows that publish the table.
    pub entry: Entry,
}

/// The catalog rows that publish a table.
///
/// Removing and adding the table again, or recreating the table or the publication, changes the OIDs. Altering the
/// publication changes `writer`.
// The field names are part of the format of `walpost.publisher`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Entry {
    /// The OID of the publication.
    pub publication: u32,
    /// The `xmin` of the `pg_publication` row. Freezing the row or rewriting the catalog does not change it.
    pub writer: i64,
    /// The columns of the `pg_publication` row, as JSON.
    pub settings: String,
    /// The OID of the table.
    pub relation: Option<u32>,
    /// The OIDs of the catalog rows that add the table or a partition ancestor to the publication, by name or by
    /// schema. Empty if the publication is FOR ALL TABLES.
    pub members: Vec<u32>,
    /// The row filter and the column list.
    pub restriction: Option<String>,
}

/// An outbox that may not have been published for all of the WAL that the slot retains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LateMember {
    /// The table.
    pub table: TableName,
    /// True if the table was added to the publication after the start of that WAL, false if the publication was
    /// altered.
    pub is_added: bool,
}

const PUBLICATION_NAMES: &str = "SELECT pubname::text AS name FROM pg_publication ORDER BY 1 LIMIT 10000";

/// Has a row for each publication, followed by one for each of its members and published tables. One statement sees them
/// all at the same moment.
///
/// `$2` limits the tables of a publication for all tables. `$3` names the tables whose row filter is wanted, because
/// printing one locks a very wide table. The columns are those of `pg_publication_tables`.
static PUBLICATIONS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT p.oid, pubname::text AS publication, puballtables, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot,
                p.xmin::text::int8 AS writer, CASE WHEN part = 'publication' THEN to_jsonb(p)::text END AS settings,
                part, c.oid AS relation, (SELECT nspname::text FROM pg_namespace WHERE oid = c.relnamespace) AS schema,
                c.relname::text AS name, row_filter,
                nullif(concat_ws(' ', row_filter, to_jsonb(r) ->> 'prattrs'), '') AS restriction,
                CASE WHEN part = 'table' THEN ARRAY(SELECT DISTINCT member FROM {members} ORDER BY 1) END AS members,
                (SELECT array_agg(attname::text ORDER BY attnum) FROM pg_attribute
                 WHERE part = 'table' AND version >= 150000 AND attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                   AND coalesce(attnum = ANY (applied.prattrs::int2[]),
                                version < 160000 OR attgenerated::text IN ('', to_jsonb(p) ->> 'pubgencols'))) AS columns
         FROM pg_publication AS p
         CROSS JOIN CAST(current_setting('server_version_num') AS int) AS version
         CROSS JOIN LATERAL (
             SELECT 'publication', NULL::oid
             UNION ALL
             SELECT 'member', prrelid FROM pg_publication_rel WHERE prpubid = p.oid
             UNION ALL
             SELECT 'table', relid FROM ({published}) AS published) AS parts (part, relid)
         LEFT JOIN LATERAL (SELECT oid, relname, relnamespace FROM pg_class WHERE oid = parts.relid LIMIT 1) AS c ON true
         LEFT JOIN pg_publication_rel AS r ON part = 'table' AND r.prpubid = p.oid AND r.prrelid = c.oid
         -- Before PostgreSQL 15, the catalog lacks prqual and prattrs, and their names then refer to the outer NULLs.
         LEFT JOIN LATERAL (
             SELECT own.* FROM (SELECT typdefaultbin AS prqual, NULL::int2vector AS prattrs FROM pg_type
                                WHERE oid = 'bool'::regtype) AS nulls,
             LATERAL (SELECT prattrs, CASE WHEN $3::text[] IS NULL OR c.relname::text = ANY ($3)
                                           THEN {row_filter} END AS row_filter
                      FROM pg_publication_rel WHERE oid = r.oid AND c.relnamespace NOT IN ({PUBLISHED_SCHEMAS})) AS own
             LIMIT 1) AS applied ON true
         WHERE pubname::text = ANY ($1)
         ORDER BY pubname, part <> 'publication', schema, name",
        row_filter = row_filter("prqual", "prrelid"),
        members = members_of("p.oid", "c.oid"),
        published = published_tables("($2::text[] IS NULL OR relname::text = ANY ($2))"),
    )
});

// A membership row depends on both the publication and its table or schema, so pg_depend covers pg_publication_rel as
// well as pg_publication_namespace, which exists only from PostgreSQL 15. A dependency is written together with its
// membership row and is never updated.
const MEMBERS_OF: &str = "
(SELECT m.objid AS member, m.xmin AS writer FROM pg_depend m JOIN pg_depend o ON o.classid = m.classid AND o.objid = m.objid
 JOIN (SELECT $relation AS oid UNION SELECT relid FROM pg_partition_ancestors($relation)) a
   ON o.refclassid = 'pg_class'::regclass AND o.refobjid = a.oid
   OR o.refclassid = 'pg_namespace'::regclass AND o.refobjid = (SELECT relnamespace FROM pg_class WHERE oid = a.oid)
 WHERE m.refclassid = 'pg_publication'::regclass AND m.refobjid = $publication) members_of";

// A catalog row that is not older than the slot's catalog_xmin did not exist for all of the slot's WAL. `age` is
// negative for a transaction that is older than half of the transaction id space.
fn late_members_sql() -> String {
    format!(
        "SELECT (SELECT nspname::text FROM pg_namespace WHERE oid = c.relnamespace) AS schema, c.relname::text AS name,
                bool_and(coalesce(m.is_added, false)) AS is_added
         FROM pg_replication_slots s, pg_publication p CROSS JOIN LATERAL ({}) AS published
         JOIN pg_class c ON c.oid = published.relid
         LEFT JOIN LATERAL (SELECT bool_and(age(writer) BETWEEN 0 AND age(s.catalog_xmin)) AS is_added FROM {}) m ON true
         WHERE s.slot_name = $1 AND p.pubname::text = ANY ($2) AND p.pubinsert GROUP BY 1, 2
         HAVING bool_and(coalesce(m.is_added, false) OR age(p.xmin) BETWEEN 0 AND age(s.catalog_xmin)) ORDER BY 1, 2",
        published_tables("true"),
        members_of("p.oid", "c.oid"),
    )
}

/// Returns a subquery for the catalog rows that add a table to a publication. The arguments are expressions for OIDs.
pub(crate) fn members_of(publication: &str, relation: &str) -> String {
    MEMBERS_OF.replace("$publication", publication).replace("$relation", relation)
}

/// Reads the publications with these names, and omits those that do not exist.
///
/// # Errors
/// The session has ended.
pub async fn publications(session: &Session, names: &[String]) -> Result<Vec<Publication>, Error> {
    read(session, names, None, None).await
}

/// Like [`publications`], but a publication FOR ALL TABLES lists only the tables with these unqualified names. That is
/// much cheaper in a large database. Only those tables have their row filter.
///
/// # Errors
/// The session has ended.
pub async fn publications_of(session: &Session, names: &[String], tables: &[&str]) -> Result<Vec<Publication>, Error> {
    read(session, names, Some(tables), Some(tables)).await
}

/// Like [`publications`], but only the tables with these unqualified names have their row filter.
pub(crate) async fn publications_around(
    session: &Session,
    names: &[String],
    outboxes: &[&str],
) -> Result<Vec<Publication>, Error> {
    read(session, names, None, Some(outboxes)).await
}

async fn read(
    session: &Session,
    names: &[String],
    listed: Option<&[&str]>,
    with_filter: Option<&[&str]>,
) -> Result<Vec<Publication>, Error> {
    let mut publications: Vec<Publication> = Vec::new();
    let mut entry = Entry::default();
    for row in &session.query_prepared(&PUBLICATIONS, &[&names, &listed, &with_filter]).await? {
        match (field(row, "part")?, publications.last_mut()) {
            ("member", Some(publication)) => publication.members.push(table_name(row, "schema", "name")?),
            ("table", Some(publication)) => publication.tables.push(published_table(row, &entry)?),
            _ => {
                entry.publication = field(row, "oid")?;
                entry.writer = field(row, "writer")?;
                entry.settings = field(row, "settings")?;
                publications.push(without_tables(row)?);
            }
        }
    }
    Ok(publications)
}

/// Returns the tables that were added to these publications, or whose publication was altered, after the start of the
/// WAL that the slot retains, as far as the catalog shows. The stream omits rows that were not published at the time of
/// their commit.
///
/// # Errors
/// The session has ended.
pub async fn late_members(
    session: &Session,
    slot: &SlotName,
    publications: &[String],
) -> Result<Vec<LateMember>, Error> {
    let statement = late_members_sql();
    let rows = session.query(&statement, &[&slot.as_str(), &publications]).await?;
    let late = |row| Ok(LateMember { table: table_name(row, "schema", "name")?, is_added: field(row, "is_added")? });
    rows.iter().map(late).collect()
}

fn without_tables(row: &Row) -> Result<Publication, Error> {
    Ok(Publication {
        name: field(row, "publication")?,
        all_tables: field(row, "puballtables")?,
        inserts: field(row, "pubinsert")?,
        updates: field(row, "pubupdate")?,
        deletes: field(row, "pubdelete")?,
        truncates: field(row, "pubtruncate")?,
        via_root: field(row, "pubviaroot")?,
        members: Vec::new(),
        tables: Vec::new(),
    })
}

fn published_table(row: &Row, publication: &Entry) -> Result<PublishedTable, Error> {
    let members: Option<Vec<u32>> = field(row, "members")?;
    let entry = Entry {
        relation: field(row, "relation")?,
        members: members.unwrap_or_default(),
        restriction: field(row, "restriction")?,
        ..publication.clone()
    };
    Ok(PublishedTable {
        entry,
        name: table_name(row, "schema", "name")?,
        columns: field(row, "columns")?,
        row_filter: field(row, "row_filter")?,
    })
}

/// Returns the names of the publications in this database.
pub(super) async fn publication_names(session: &Session) -> Result<Vec<String>, Error> {
    names(session, PUBLICATION_NAMES).await
}
