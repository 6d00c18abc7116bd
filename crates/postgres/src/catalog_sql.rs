//! Subqueries that take the place of PostgreSQL's own functions, because those lock tables or need a privilege.
//!
//! `pg_partition_tree` locks each partition. From PostgreSQL 16, `pg_get_publication_tables` and its view lock each
//! published table. Both would therefore wait for any migration.

use walpost_core::table::TableName;

use crate::client::identifier::quote_literal;

/// Returns a subquery for a table's OID. Unlike a cast to `regclass`, it needs no privilege.
pub(crate) fn oid_of(table: &TableName) -> String {
    format!(
        "(SELECT c.oid FROM pg_class c \
         WHERE relnamespace = (SELECT n.oid FROM pg_namespace n WHERE nspname = {}::name) AND relname = {}::name)",
        quote_literal(&table.schema),
        quote_literal(&table.table)
    )
}

/// Returns a query for the OIDs of a table and of its partitions, as the column `relid`.
pub(crate) fn partition_tree(table_oid: &str) -> String {
    format!(
        "WITH RECURSIVE tree (relid) AS (
             SELECT {table_oid}
             UNION ALL
             SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = tree.relid
             WHERE (SELECT child.relispartition FROM pg_class AS child WHERE child.oid = inhrelid))
         TABLE tree"
    )
}

/// The schemas that publications list. `pg_publication_namespace` exists only from PostgreSQL 15, so this reads the two
/// dependencies of each of its rows instead.
const SCHEMA_MEMBERS: &str = "
    SELECT objid AS member, max(refobjid) FILTER (WHERE refclassid = 'pg_publication'::regclass) AS publication_id,
           max(refobjid) FILTER (WHERE refclassid = 'pg_namespace'::regclass) AS schema_id
    FROM pg_depend WHERE classid = to_regclass('pg_catalog.pg_publication_namespace') GROUP BY objid";

/// Returns an expression for the OID of the catalog row that adds a schema to a publication, or NULL. The arguments are
/// expressions for OIDs. The server reads the memberships once for the whole statement.
pub(crate) fn schema_member(publication: &str, schema: &str) -> String {
    format!(
        "((SELECT jsonb_object_agg(publication_id || ' ' || schema_id, member) FROM ({SCHEMA_MEMBERS}) AS memberships)
          ->> ({publication} || ' ' || {schema}))::oid"
    )
}

/// Returns a subquery for the catalog rows that add a table or one of its ancestors to a publication, by name or by
/// schema. The arguments are expressions for OIDs. It has the columns `member`, a row's OID, and `writer`, its `xmin`.
pub(crate) fn members_of(publication: &str, relation: &str) -> String {
    let of_schema = schema_member(publication, "(SELECT relnamespace FROM pg_class WHERE pg_class.oid = level.relid)");
    // A dependency is written together with its membership row, and is never updated.
    format!(
        "(SELECT member, (SELECT pg_depend.xmin FROM pg_depend WHERE classid = catalog_id AND objid = member LIMIT 1) AS writer
          FROM (SELECT {relation} AS relid UNION SELECT relid FROM pg_partition_ancestors({relation})) AS level,
          LATERAL (
              VALUES ('pg_publication_rel'::regclass,
                      (SELECT pg_publication_rel.oid FROM pg_publication_rel
                       WHERE prrelid = level.relid AND prpubid = {publication})),
                     (to_regclass('pg_catalog.pg_publication_namespace'), {of_schema})
          ) AS membership (catalog_id, member)
          WHERE member IS NOT NULL) AS members_of"
    )
}

/// `is_publishable_class` in `pg_publication.c`. Lower OIDs are those of the system's tables.
const IS_PUBLISHABLE: &str = "relkind IN ('r', 'p') AND relpersistence = 'p' AND class.oid >= 16384";

/// Whether a row of `pg_inherits` attaches a partition that is not being detached.
const IS_PARTITION_LINK: &str = "(SELECT relispartition FROM pg_class AS class WHERE class.oid = inhrelid)
    AND NOT coalesce((to_jsonb(pg_inherits) -> 'inhdetachpending')::bool, false)";

/// Returns a query for the tables with some unqualified names, in any schema, as the column `relid`. `names` is an
/// expression for an array of distinct texts.
pub(crate) fn named_tables(names: &str) -> String {
    // OFFSET makes the server look each name up in the index, and not read all of `pg_class`.
    format!(
        "SELECT named.relid FROM unnest({names}) AS wanted (name), LATERAL (
             SELECT class.oid AS relid FROM pg_class AS class
             WHERE relname = wanted.name::name AND relkind IN ('r', 'p', 'f') OFFSET 0) AS named"
    )
}

/// Like [`published_tables`], but only for the [tables with some names](named_tables). It goes up from each of them to
/// its ancestors, and reads nothing about other tables but their entries in the publication.
pub(crate) fn published_among(names: &str) -> String {
    format!(
        "WITH RECURSIVE ancestry (relid, ancestor) AS (
             SELECT relid, relid FROM ({named}) AS candidate
             UNION ALL
             SELECT relid, link.inhparent FROM ancestry, LATERAL (
                 SELECT inhparent FROM pg_inherits WHERE inhrelid = ancestry.ancestor AND {IS_PARTITION_LINK} OFFSET 0) AS link),
         listed AS MATERIALIZED (
             SELECT relid, ancestor,
                    ancestor IN (SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid)
                    OR (SELECT {IS_PUBLISHABLE} AND {of_schema} IS NOT NULL
                        FROM pg_class AS class WHERE class.oid = ancestor) AS is_listed
             FROM ancestry),
         reach AS (
             SELECT relid, bool_or(is_listed) AS is_reached, bool_or(is_listed AND ancestor <> relid) AS is_below
             FROM listed GROUP BY relid)
         SELECT relid FROM reach WHERE (
             SELECT CASE WHEN NOT p.puballtables
                         THEN is_reached AND CASE WHEN p.pubviaroot THEN NOT is_below ELSE relkind <> 'p' END
                         ELSE NOT is_reached AND {IS_PUBLISHABLE}
                              AND CASE WHEN p.pubviaroot THEN NOT relispartition ELSE relkind = 'r' END END
             FROM pg_class AS class WHERE class.oid = relid)",
        named = named_tables(names),
        of_schema = schema_member("p.oid", "relnamespace"),
    )
}

/// Returns a statement that runs a query about one table for several. The query has the table's schema and name as `$1`
/// and `$2`, and the statement has an array of each. Its further column `place` is the table's index in them, from 1.
pub(crate) fn for_each_table(query: &str) -> String {
    let query = query.replace("$1", "each_table.schema_name").replace("$2", "each_table.table_name");
    format!(
        "SELECT each_table.place, found.*
         FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS each_table (schema_name, table_name, place),
         LATERAL (SELECT * FROM ({query}) AS one_table OFFSET 0) AS found"
    )
}

/// Returns a query for the tables under whose names the publication `p` sends rows, as the column `relid`.
/// If it is for all tables, only those count that meet `condition`, which can refer to `pg_class` as `class`.
pub(crate) fn published_tables(condition: &str) -> String {
    // From PostgreSQL 19, the members of a publication for all tables are its exceptions.
    format!(
        "WITH RECURSIVE schemas AS MATERIALIZED (
             SELECT schema_id FROM ({SCHEMA_MEMBERS}) AS memberships WHERE publication_id = p.oid),
         listed (relid) AS (
             SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid
             UNION
             SELECT class.oid FROM pg_class AS class
             WHERE EXISTS (TABLE schemas) AND relnamespace = ANY (ARRAY(TABLE schemas)) AND {IS_PUBLISHABLE}),
         reached (relid, is_below) AS (
             SELECT relid, false FROM listed
             UNION
             SELECT inhrelid, true FROM reached JOIN pg_inherits ON inhparent = reached.relid
             WHERE {IS_PARTITION_LINK})
         SELECT relid FROM reached WHERE NOT p.puballtables GROUP BY relid
         HAVING CASE WHEN p.pubviaroot THEN NOT bool_or(is_below)
                     ELSE (SELECT relkind <> 'p' FROM pg_class AS class WHERE class.oid = relid) END
         UNION ALL
         SELECT class.oid FROM pg_class AS class
         WHERE p.puballtables AND {condition} AND {IS_PUBLISHABLE}
           AND class.oid <> ALL (ARRAY(SELECT relid FROM reached))
           AND CASE WHEN p.pubviaroot THEN NOT relispartition ELSE relkind = 'r' END"
    )
}

/// Returns an expression for the text of a publication's row filter. The arguments are expressions for its tree and for
/// the OID of its table.
///
/// `pg_get_expr` locks the table, although it needs only the names of the columns. So this prints the filter for a
/// system view with 82 columns, and then replaces their names outside quotes. A filter can use only built-in functions
/// and types, and none of those has such a name. Only a table with more columns is locked.
pub(crate) fn row_filter(tree: &str, table_oid: &str) -> String {
    format!(
        r#"coalesce(
            (SELECT string_agg(coalesce(quote_ident(of_table.attname), token[1]), '' ORDER BY place)
             FROM (SELECT oid FROM pg_class
                   WHERE relname = 'routines'
                     AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'information_schema')
                     AND relnatts >= (SELECT relnatts FROM pg_class AS filtered WHERE filtered.oid = {table_oid})
                     AND {tree} IS NOT NULL
                   LIMIT 1) AS stand_in
             CROSS JOIN regexp_matches(pg_get_expr({tree}, stand_in.oid), $$'[^']*'|"[^"]*"|\w+|.$$, 'g')
                 WITH ORDINALITY AS tokens (token, place)
             LEFT JOIN LATERAL (
                 SELECT own.attname FROM pg_attribute AS printed JOIN pg_attribute AS own USING (attnum)
                 WHERE (printed.attrelid, printed.attname, own.attrelid) = (stand_in.oid, token[1]::name, {table_oid})
                 LIMIT 1) AS of_table ON true),
            pg_get_expr({tree}, {table_oid}))"#
    )
}
