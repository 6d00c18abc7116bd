//! Reads publications and the tables that they publish.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use walpost_core::table::TableName;

use super::names;
use crate::catalog_sql::{members_of, named_tables, published_among, published_tables, row_filter, schema_member};
use crate::client::error::Error;
use crate::client::identifier::quote_identifier;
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
    #[must_use]
    pub fn has(&self, table: &TableName) -> bool {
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

/// Reads whole publications. `$2` limits the tables of a publication for all tables. `$3` names the tables whose row
/// filter is wanted, because printing one locks a very wide table. With `$4`, only those get their members and columns.
static WHOLE: LazyLock<String> = LazyLock::new(|| {
    let has_filter = "($3::text[] IS NULL OR c.relname::text = ANY ($3))";
    publications_sql(&Extent {
        members: "SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid",
        tables: &published_tables("($2::text[] IS NULL OR relname::text = ANY ($2))"),
        has_filter,
        has_details: &format!("(NOT $4::bool OR {has_filter})"),
    })
});

/// Reads only the tables with the names in `$2`, and the exceptions of a publication for all tables.
static NAMED: LazyLock<String> = LazyLock::new(|| {
    let members = format!(
        "SELECT prrelid FROM pg_publication_rel WHERE p.puballtables AND prpubid = p.oid
         UNION ALL
         SELECT relid FROM ({}) AS candidate
         WHERE NOT p.puballtables AND (relid IN (SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid)) IS TRUE",
        named_tables("$2::text[]")
    );
    let tables = published_among("$2::text[]");
    publications_sql(&Extent { members: &members, tables: &tables, has_filter: "true", has_details: "true" })
});

/// How much to read of the publication `p`.
struct Extent<'a> {
    /// Queries for the OIDs of its members and of its published tables.
    members: &'a str,
    tables: &'a str,
    /// Conditions on the table `c`: whether to read its row filter, and whether its members and columns.
    has_filter: &'a str,
    has_details: &'a str,
}

/// Returns a query that has a row for each publication in `$1`, followed by one for each of its members and published
/// tables. One statement sees them all at the same moment. The columns are those of `pg_publication_tables`.
fn publications_sql(extent: &Extent<'_>) -> String {
    let Extent { members, tables, has_filter, has_details } = extent;
    format!(
        "SELECT p.oid, pubname::text AS publication, puballtables, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot,
                p.xmin::text::int8 AS writer, CASE WHEN part = 'publication' THEN to_jsonb(p)::text END AS settings,
                part, c.oid AS relation, n.nspname::text AS schema, c.relname::text AS name, row_filter,
                nullif(concat_ws(' ', row_filter, to_jsonb(r) ->> 'prattrs'), '') AS restriction,
                CASE WHEN part = 'table' AND {has_details}
                     THEN ARRAY(SELECT DISTINCT member FROM {members_of} ORDER BY 1) END AS members,
                (SELECT array_agg(attname::text ORDER BY attnum) FROM pg_attribute
                 WHERE part = 'table' AND {has_details} AND version >= 150000
                   AND attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                   AND coalesce(attnum = ANY (applied.prattrs::int2[]),
                                version < 160000 OR attgenerated::text IN ('', to_jsonb(p) ->> 'pubgencols'))) AS columns
         FROM pg_publication AS p
         CROSS JOIN CAST(current_setting('server_version_num') AS int) AS version
         CROSS JOIN LATERAL (
             SELECT 'publication', NULL::oid
             UNION ALL
             SELECT 'member', relid FROM ({members}) AS listed (relid)
             UNION ALL
             SELECT 'table', relid FROM ({tables}) AS published) AS parts (part, relid)
         LEFT JOIN LATERAL (SELECT oid, relname, relnamespace FROM pg_class WHERE oid = parts.relid LIMIT 1) AS c ON true
         LEFT JOIN pg_namespace AS n ON n.oid = c.relnamespace
         LEFT JOIN pg_publication_rel AS r ON part = 'table' AND r.prpubid = p.oid AND r.prrelid = c.oid
         -- Before PostgreSQL 15, the catalog lacks prqual and prattrs, and their names then refer to the outer NULLs.
         LEFT JOIN LATERAL (
             SELECT own.* FROM (SELECT (SELECT typdefaultbin FROM pg_type WHERE oid = 'bool'::regtype) AS prqual,
                                       NULL::int2vector AS prattrs) AS nulls,
             LATERAL (SELECT prattrs, CASE WHEN prqual IS NOT NULL AND {has_filter} THEN {row_filter} END AS row_filter
                      FROM (SELECT r.*) AS entry WHERE {of_schema} IS NULL) AS own
             WHERE r.oid IS NOT NULL AND {has_details}
             LIMIT 1) AS applied ON true
         WHERE pubname::text = ANY ($1)
         ORDER BY pubname, part <> 'publication', schema, name",
        row_filter = row_filter("prqual", "prrelid"),
        members_of = members_of("p.oid", "c.oid"),
        of_schema = schema_member("p.oid", "c.relnamespace"),
    )
}

/// Reads the publications with these names, and omits those that do not exist.
pub async fn publications(session: &Session, names: &[String]) -> Result<Vec<Publication>, Error> {
    let all = None::<&[&str]>;
    assemble(&session.query_prepared(&WHOLE, &[&names, &all, &all, &false]).await?)
}

/// Like [`publications`], but only the tables with these unqualified names have their row filter, their
/// columns and their entry's members.
pub async fn publications_around(
    session: &Session,
    names: &[String],
    outboxes: &[&str],
) -> Result<Vec<Publication>, Error> {
    assemble(&session.query_prepared(&WHOLE, &[&names, &None::<&[&str]>, &outboxes, &true]).await?)
}

/// Like [`publications`], but lists only the tables with these distinct, unqualified names, and the exceptions
/// of a publication for all tables. Other tables cost very little, so a relay can repeat it.
pub async fn publications_limited_to(
    session: &Session,
    names: &[String],
    tables: &[&str],
) -> Result<Vec<Publication>, Error> {
    assemble(&session.query_prepared(&NAMED, &[&names, &tables]).await?)
}

fn assemble(rows: &[Row]) -> Result<Vec<Publication>, Error> {
    let mut publications: Vec<Publication> = Vec::new();
    let mut entry = Entry::default();
    for row in rows {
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
