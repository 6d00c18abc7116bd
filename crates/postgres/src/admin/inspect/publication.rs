//! Reads publications and the tables that they publish.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use walpost_core::table::TableName;

use super::names;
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

const PUBLICATIONS: &str = "
SELECT oid, pubname::text AS name, puballtables, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot,
       xmin::text::int8 AS writer, to_jsonb(p)::text AS settings
FROM pg_publication p WHERE pubname::text = ANY ($1) ORDER BY pubname";

const PUBLICATION_NAMES: &str = "SELECT pubname::text AS name FROM pg_publication ORDER BY 1 LIMIT 10000";

const MEMBERS: &str = "
SELECT n.nspname::text AS schema, c.relname::text AS name
FROM pg_publication_rel r JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE r.prpubid = $1 ORDER BY 1, 2";

const PUBLISHED: &str = "
SELECT schemaname::text AS schema, tablename::text AS name,
       (SELECT array_agg(c) FROM jsonb_array_elements_text(
           CASE WHEN jsonb_typeof(to_jsonb(t) -> 'attnames') = 'array' THEN to_jsonb(t) -> 'attnames' END) c) AS columns,
       to_jsonb(t) ->> 'rowfilter' AS row_filter, c.oid AS relation, m.members,
       nullif(concat_ws(' ', to_jsonb(t) ->> 'rowfilter', to_jsonb(r) ->> 'prattrs'), '') AS restriction
FROM pg_publication_tables t
LEFT JOIN LATERAL (SELECT c.oid FROM pg_class c WHERE c.relname = t.tablename
    AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = t.schemaname) LIMIT 1) AS c ON true
LEFT JOIN pg_publication_rel r ON r.prpubid = $2 AND r.prrelid = c.oid
LEFT JOIN LATERAL (SELECT array_agg(DISTINCT member ORDER BY member) AS members FROM MEMBERS_OF($2, c.oid)) m ON true
WHERE pubname::text = $1 AND ($3::text[] IS NULL OR t.tablename::text = ANY ($3)) ORDER BY 1, 2";

// A membership row depends on both the publication and its table or schema, so pg_depend covers pg_publication_rel as
// well as pg_publication_namespace, which exists only from PostgreSQL 15. A dependency is written together with its
// membership row and is never updated.
const MEMBERS_OF: &str = "
(SELECT m.objid AS member, m.xmin AS writer FROM pg_depend m JOIN pg_depend o ON o.classid = m.classid AND o.objid = m.objid
 JOIN (SELECT $relation AS oid UNION SELECT relid FROM pg_partition_ancestors($relation)) a
   ON o.refclassid = 'pg_class'::regclass AND o.refobjid = a.oid
   OR o.refclassid = 'pg_namespace'::regclass AND o.refobjid = (SELECT relnamespace FROM pg_class WHERE oid = a.oid)
 WHERE m.refclassid = 'pg_publication'::regclass AND m.refobjid = $publication) members_of";

static PUBLISHED_WITH_MEMBERS: LazyLock<String> = LazyLock::new(|| with_members(PUBLISHED, "$2"));

// A catalog row that is not older than the slot's catalog_xmin did not exist for all of the slot's WAL. `age` is
// negative for a transaction that is older than half of the transaction id space.
const LATE_MEMBERS: &str = "
SELECT t.schemaname::text AS schema, t.tablename::text AS name, bool_and(coalesce(m.is_added, false)) AS is_added
FROM pg_replication_slots s, pg_publication p JOIN pg_publication_tables t ON t.pubname = p.pubname
JOIN LATERAL (SELECT c.oid FROM pg_class c WHERE c.relname = t.tablename
    AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = t.schemaname) LIMIT 1) AS c ON true
LEFT JOIN LATERAL (SELECT bool_and(age(writer) BETWEEN 0 AND age(s.catalog_xmin)) AS is_added FROM MEMBERS_OF(p.oid, c.oid)) m ON true
WHERE s.slot_name = $1 AND p.pubname::text = ANY ($2) AND p.pubinsert GROUP BY 1, 2
HAVING bool_and(coalesce(m.is_added, false) OR age(p.xmin) BETWEEN 0 AND age(s.catalog_xmin)) ORDER BY 1, 2";

/// Replaces the `MEMBERS_OF(…)` call in a statement with the subquery [`MEMBERS_OF`].
fn with_members(statement: &str, publication: &str) -> String {
    statement.replace(&format!("MEMBERS_OF({publication}, c.oid)"), &members_of(publication, "c.oid"))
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
    read(session, names, None).await
}

/// Like [`publications`], but a publication FOR ALL TABLES lists only the tables with these unqualified names. That is
/// much cheaper in a large database.
///
/// # Errors
/// The session has ended.
pub async fn publications_of(session: &Session, names: &[String], tables: &[&str]) -> Result<Vec<Publication>, Error> {
    read(session, names, Some(tables)).await
}

async fn read(session: &Session, names: &[String], tables: Option<&[&str]>) -> Result<Vec<Publication>, Error> {
    let mut publications = Vec::new();
    for row in session.query_prepared(PUBLICATIONS, &[&names]).await? {
        let is_for_all_tables: bool = field(&row, "puballtables")?;
        publications.push(publication(session, &row, tables.filter(|_| is_for_all_tables)).await?);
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
    let statement = with_members(LATE_MEMBERS, "p.oid");
    let rows = session.query(&statement, &[&slot.as_str(), &publications]).await?;
    let late = |row| Ok(LateMember { table: table_name(row, "schema", "name")?, is_added: field(row, "is_added")? });
    rows.iter().map(late).collect()
}

async fn publication(session: &Session, row: &Row, only: Option<&[&str]>) -> Result<Publication, Error> {
    let oid: u32 = field(row, "oid")?;
    let name: String = field(row, "name")?;
    let entry = Entry {
        publication: oid,
        writer: field(row, "writer")?,
        settings: field(row, "settings")?,
        ..Entry::default()
    };
    let members = session.query_prepared(MEMBERS, &[&oid]).await?;
    let published = match only {
        Some([]) => Vec::new(),
        _ => session.query_prepared(&PUBLISHED_WITH_MEMBERS, &[&name, &oid, &only]).await?,
    };
    Ok(Publication {
        name,
        all_tables: field(row, "puballtables")?,
        inserts: field(row, "pubinsert")?,
        updates: field(row, "pubupdate")?,
        deletes: field(row, "pubdelete")?,
        truncates: field(row, "pubtruncate")?,
        via_root: field(row, "pubviaroot")?,
        members: members.iter().map(|row| table_name(row, "schema", "name")).collect::<Result<_, _>>()?,
        tables: published.iter().map(|row| published_table(row, &entry)).collect::<Result<_, _>>()?,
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
