//! Reads what can affect an INSERT on its way to the WAL: the outbox's partitions, rules, triggers and storage.
//!
//! These queries take no lock on the outbox, so a running relay can repeat them during a migration. That is why they
//! follow `pg_inherits` instead of calling `pg_partition_tree`, which locks every partition.

use std::collections::BTreeMap;

use tokio_postgres::Row;
use walpost_core::table::TableName;

use super::OutboxSubject;
use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};

/// An outbox with every table that can receive its rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InsertPath {
    /// The outbox.
    pub outbox: TableName,
    /// The partitioned tables that the outbox is a partition of, the nearest first.
    pub(crate) ancestors: Vec<TableName>,
    /// The outbox itself, its partitions and its inheritance children, at any depth.
    pub(crate) targets: Vec<Target>,
}

impl InsertPath {
    /// Returns the partitioned tables that the outbox is a partition of.
    #[must_use]
    pub fn ancestors(&self) -> &[TableName] {
        &self.ancestors
    }

    /// Returns the partitions of the outbox, at any depth.
    pub fn partitions(&self) -> impl Iterator<Item = &TableName> {
        self.targets.iter().filter(|target| target.link == Link::Partition).map(|target| &target.name)
    }
}

/// How a table belongs to an outbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Outbox,
    Partition,
    /// By `INHERITS`.
    Child,
}

/// A table that can receive rows of an outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: TableName,
    pub(crate) link: Link,
    /// `pg_class.relkind`.
    pub(crate) kind: char,
    pub(crate) is_unlogged: bool,
    /// `DETACH PARTITION CONCURRENTLY` has started and not finished.
    pub(crate) is_detaching: bool,
    /// The table access method, unless it is PostgreSQL's own heap.
    pub(crate) access_method: Option<String>,
    /// Enabled `ON INSERT DO INSTEAD` rules that replace every insert and refer to no other outbox.
    pub(crate) replacing_rules: Vec<String>,
    /// All enabled `ON INSERT DO INSTEAD` rules.
    pub(crate) rules: Vec<String>,
    /// Enabled `BEFORE INSERT` row triggers that may return NULL, which skips the insert.
    pub(crate) triggers: Vec<String>,
    /// The columns of its partition key, including those in expressions.
    pub(crate) partition_key: Vec<String>,
    /// Those of them that are booleans, enums, or times that start as NULL.
    pub(crate) state_columns: Vec<String>,
}

// The low bits of tgtype are ROW (1), BEFORE (2) and INSERT (4). A trigger is known to keep its row only if it is
// written in PL/pgSQL and every RETURN is RETURN NEW. Partitions hold copies of their parent's triggers (tgparentid).
// Each column of a partition key has an internal dependency on its own table (StorePartitionKey in PostgreSQL).
const TARGETS: &str = r"
WITH RECURSIVE outbox AS (
    SELECT c.oid, wanted.place FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted(schema, name, place)
    JOIN LATERAL (SELECT * FROM pg_class c WHERE c.relname = wanted.name::name
                  AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = wanted.schema::name) LIMIT 1) AS c ON true
), target(place, oid, is_outbox, is_detaching) AS (
    SELECT place, oid, true, false FROM outbox
    UNION
    SELECT t.place, i.inhrelid, false, i.inhdetachpending
    FROM target t JOIN pg_inherits i ON i.inhparent = t.oid
), rule AS (
    SELECT r.ev_class, r.rulename::text AS name, r.ev_qual::text = '<>' AND NOT EXISTS (
               SELECT FROM pg_depend d JOIN outbox o ON o.oid = d.refobjid AND o.oid <> r.ev_class
               WHERE d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass
           ) AS is_replacing
    FROM pg_rewrite r WHERE r.ev_type = '3' AND r.is_instead AND r.ev_enabled IN ('O', 'A')
), key_column AS (
    SELECT a.attrelid, a.attname::text AS name,
           y.typcategory IN ('B', 'E') OR (y.typcategory = 'D' AND NOT a.attnotnull AND NOT a.atthasdef) AS is_state
    FROM pg_partitioned_table p
    JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = p.partrelid AND d.deptype = 'i'
                    AND d.refclassid = d.classid AND d.refobjid = d.objid
    JOIN pg_attribute a ON a.attrelid = d.objid AND a.attnum = d.objsubid JOIN pg_type y ON y.oid = a.atttypid
    WHERE p.partrelid IN (SELECT oid FROM target)
)
SELECT t.place, n.nspname::text AS schema, c.relname::text AS name, t.is_outbox, c.relispartition AS is_partition,
       c.relkind::text AS kind, c.relpersistence <> 'p' AS is_unlogged, t.is_detaching,
       (SELECT amname::text FROM pg_am
        WHERE oid = c.relam AND amhandler <> 'heap_tableam_handler'::regproc) AS access_method,
       ARRAY(SELECT name FROM rule WHERE ev_class = c.oid AND is_replacing ORDER BY 1) AS replacing_rules,
       ARRAY(SELECT name FROM rule WHERE ev_class = c.oid ORDER BY 1) AS rules,
       ARRAY(SELECT g.tgname::text FROM pg_trigger g JOIN pg_proc p ON p.oid = g.tgfoid
             JOIN pg_language l ON l.oid = p.prolang
             WHERE g.tgrelid = c.oid AND g.tgtype & 7 = 7 AND g.tgenabled IN ('O', 'A')
               AND (t.is_outbox OR g.tgparentid = 0)
               AND (l.lanname <> 'plpgsql' OR p.prosrc ~* E'\\mreturn\\M(?!\\s+new\\s*;)|\\mnew\\s*:?=\\s*null\\M')
             ORDER BY 1) AS triggers,
       ARRAY(SELECT name FROM key_column WHERE attrelid = c.oid) AS partition_key,
       ARRAY(SELECT name FROM key_column WHERE attrelid = c.oid AND is_state) AS state_columns
FROM target t JOIN pg_class c ON c.oid = t.oid JOIN pg_namespace n ON n.oid = c.relnamespace
ORDER BY t.place, t.is_outbox DESC, 2, 3";

const ANCESTORS: &str = "
WITH RECURSIVE ancestor(place, oid, depth) AS (
    SELECT wanted.place, c.oid, 0 FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted(schema, name, place)
    JOIN LATERAL (SELECT * FROM pg_class c WHERE c.relname = wanted.name::name
                  AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = wanted.schema::name) LIMIT 1) AS c ON c.relispartition
    UNION ALL
    SELECT a.place, i.inhparent, a.depth + 1 FROM ancestor a JOIN pg_inherits i ON i.inhrelid = a.oid
)
SELECT a.place, n.nspname::text AS schema, c.relname::text AS name
FROM ancestor a JOIN pg_class c ON c.oid = a.oid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE a.depth > 0 ORDER BY a.place, a.depth";

/// Reads the insert path of each outbox, in their order. The path of an outbox that does not exist is empty.
pub async fn insert_paths(session: &Session, outboxes: &[OutboxSubject]) -> Result<Vec<InsertPath>, Error> {
    let schemas: Vec<&str> = outboxes.iter().map(|outbox| outbox.table.schema.as_str()).collect();
    let tables: Vec<&str> = outboxes.iter().map(|outbox| outbox.table.table.as_str()).collect();
    let mut paths = BTreeMap::new();
    for (place, outbox) in (1_i64..).zip(outboxes) {
        paths.insert(place, InsertPath { outbox: outbox.table.clone(), ancestors: Vec::new(), targets: Vec::new() });
    }
    let mut has_ancestors = false;
    for row in session.query_prepared(TARGETS, &[&schemas, &tables]).await? {
        has_ancestors |= field(&row, "is_outbox")? && field(&row, "is_partition")?;
        let target = target(&row)?;
        paths.entry(field(&row, "place")?).and_modify(|path| path.targets.push(target));
    }
    if has_ancestors {
        for row in session.query_prepared(ANCESTORS, &[&schemas, &tables]).await? {
            let ancestor = table_name(&row, "schema", "name")?;
            paths.entry(field(&row, "place")?).and_modify(|path| path.ancestors.push(ancestor));
        }
    }
    Ok(paths.into_values().collect())
}

fn target(row: &Row) -> Result<Target, Error> {
    let link = match (field(row, "is_outbox")?, field(row, "is_partition")?) {
        (true, _) => Link::Outbox,
        (false, true) => Link::Partition,
        (false, false) => Link::Child,
    };
    Ok(Target {
        name: table_name(row, "schema", "name")?,
        link,
        kind: field::<&str>(row, "kind")?.chars().next().unwrap_or('?'),
        is_unlogged: field(row, "is_unlogged")?,
        is_detaching: field(row, "is_detaching")?,
        access_method: field(row, "access_method")?,
        replacing_rules: field(row, "replacing_rules")?,
        rules: field(row, "rules")?,
        triggers: field(row, "triggers")?,
        partition_key: field(row, "partition_key")?,
        state_columns: field(row, "state_columns")?,
    })
}
