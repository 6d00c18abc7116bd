//! Subqueries that take the place of PostgreSQL's own functions, because those lock tables.
//!
//! `pg_partition_tree` locks each partition. From PostgreSQL 16, `pg_get_publication_tables` and its view lock each
//! published table. Both would therefore wait for any migration.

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

/// The OIDs of the schemas in the publication `p`. `pg_publication_namespace` exists only from PostgreSQL 15.
pub(crate) const PUBLISHED_SCHEMAS: &str = "
    SELECT of_schema.refobjid FROM pg_depend AS of_publication JOIN pg_depend AS of_schema USING (classid, objid)
    WHERE of_publication.refclassid = 'pg_publication'::regclass AND of_publication.refobjid = p.oid
      AND of_schema.refclassid = 'pg_namespace'::regclass";

/// `is_publishable_class` in `pg_publication.c`. Lower OIDs are those of the system's tables.
const IS_PUBLISHABLE: &str = "relkind IN ('r', 'p') AND relpersistence = 'p' AND class.oid >= 16384";

/// Returns a query for the tables under whose names the publication `p` sends rows, as the column `relid`.
/// If it is for all tables, only those count that meet `condition`, which can refer to `pg_class` as `class`.
pub(crate) fn published_tables(condition: &str) -> String {
    // From PostgreSQL 19, the members of a publication for all tables are its exceptions.
    format!(
        "WITH RECURSIVE schemas AS MATERIALIZED ({PUBLISHED_SCHEMAS}),
         listed (relid) AS (
             SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid
             UNION
             SELECT class.oid FROM pg_class AS class
             WHERE EXISTS (TABLE schemas) AND relnamespace = ANY (ARRAY(TABLE schemas)) AND {IS_PUBLISHABLE}),
         reached (relid, is_below) AS (
             SELECT relid, false FROM listed
             UNION
             SELECT inhrelid, true FROM reached JOIN pg_inherits ON inhparent = reached.relid
             WHERE (SELECT relispartition FROM pg_class AS class WHERE class.oid = inhrelid)
               AND NOT coalesce((to_jsonb(pg_inherits) -> 'inhdetachpending')::bool, false))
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
