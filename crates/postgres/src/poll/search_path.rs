//! Finds the application's functions that an update of a polled row calls, and that depend on the search path.
//!
//! PostgreSQL evaluates a table's CHECK constraints, index expressions, partition key and `BEFORE UPDATE` triggers for
//! each updated row. A function there may use other objects without their schema, which works under the application's
//! path, but not under walpost's.

use walpost_core::table::TableName;

use super::sql::with_partitions;
use crate::catalog_sql::oid_of;

/// A query for the quoted schemas that `ALTER DATABASE` and `ALTER ROLE` have put on a search path in this database.
const ON_DEFAULT_PATHS: &str = "
SELECT string_to_table(substr(setting, length('search_path=') + 1), ', ')
FROM pg_db_role_setting, unnest(setconfig) AS setting
WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    AND starts_with(setting, 'search_path=')";

/// The condition that a trigger fires before each updated row, whichever columns change. The bits 1, 2 and 16 of
/// `tgtype` stand for ROW, BEFORE and UPDATE.
pub(crate) const BEFORE_EACH_UPDATE: &str = "tgtype & 19 = 19 AND cardinality(tgattr::int2[]) = 0";

/// Returns a query for the `oid` and `pronamespace` of each such function. `tables` lists the OIDs of a table and its
/// partitions. `pg_depend` has no entry for a built-in function.
pub(crate) fn dependent_functions(tables: &str) -> String {
    format!(
        "SELECT called.oid, pronamespace
         FROM ({tables}) AS tables (relid), LATERAL (
             SELECT 'pg_class'::regclass, relid
             UNION ALL
             SELECT 'pg_constraint', oid FROM pg_constraint WHERE conrelid = relid AND contype = 'c' AND conislocal
             UNION ALL
             SELECT 'pg_trigger', oid FROM pg_trigger WHERE tgrelid = relid AND {BEFORE_EACH_UPDATE}
             UNION ALL
             SELECT 'pg_class', indexrelid FROM pg_index
             WHERE indrelid = relid AND (indexprs IS NOT NULL OR indpred IS NOT NULL)) AS parts (class, id),
         LATERAL (
             SELECT CASE refclassid WHEN 'pg_proc'::regclass THEN refobjid
                 WHEN 'pg_operator'::regclass THEN (SELECT oprcode::oid FROM pg_operator WHERE oid = refobjid) END
             FROM pg_depend WHERE classid = class AND objid = id OFFSET 0) AS used (function),
         LATERAL (SELECT * FROM pg_proc WHERE oid = function OFFSET 0) AS called
         WHERE prolang NOT IN (SELECT oid FROM pg_language WHERE lanname IN ('c', 'internal'))
             AND strpos(concat(proconfig), 'search_path=') = 0
             AND pronamespace IS DISTINCT FROM to_regnamespace('walpost')"
    )
}

/// Returns a query for the schemas in which those functions may look for an object: their own, the table's and `public`.
/// It has no row if there is no such function.
///
/// A schema `is_open` if a role without the privileges of the table's owner can create objects in it. Such an object
/// could replace a built-in one, so the owner's trigger must not search there.
///
/// The schemas on the default path of the database or of a role count too. Any role can set its own path, so they count
/// only if no such role owns them or can create objects in them.
pub(crate) fn schemas(table: &TableName) -> String {
    format!(
        "WITH functions AS MATERIALIZED ({functions})
         SELECT name, (SELECT min(oid::regprocedure::text) FROM functions) AS function, is_open
         FROM pg_namespace AS schema, pg_class AS outbox, quote_ident(nspname) AS name, LATERAL (
             SELECT EXISTS (SELECT FROM aclexplode(nspacl) WHERE privilege_type = 'CREATE' AND grantee <> nspowner
                            AND (grantee = 0 OR NOT pg_has_role(grantee, relowner, 'USAGE')))) AS access (is_open)
         WHERE outbox.oid = {outbox} AND EXISTS (TABLE functions) AND nspname <> 'pg_catalog'
             AND (schema.oid IN (SELECT pronamespace FROM functions) OR schema.oid = relnamespace OR nspname = 'public'
                 OR name IN ({ON_DEFAULT_PATHS}) AND NOT is_open AND pg_has_role(nspowner, relowner, 'USAGE'))",
        functions = dependent_functions(&with_partitions(table)),
        outbox = oid_of(table),
    )
}
