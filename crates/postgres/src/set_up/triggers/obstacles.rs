//! SQL expressions for what speaks against a trigger. Each is NULL if nothing does, and locks no table.

use walpost_core::table::TableName;

use crate::catalog_sql::oid_of;
use crate::client::identifier::quote_literal;
use crate::poll::search_path::{self, BEFORE_EACH_UPDATE};
use crate::poll::sql::with_partitions;

/// Returns the reason why an update of a new row's ID could fail the application's commit, or have side effects.
///
/// The usual trigger for `updated_at` is no such reason, because each of the relay's marks fires it too. Its function
/// runs as the table's owner here, so it must belong to a role that has those privileges anyway. It must also have no
/// statement that rejects or skips an update.
pub(super) fn of_update(table: &TableName, id: &str) -> String {
    // Bit 16 of tgtype stands for UPDATE, and so does the type 2 of a rule.
    format!(
        "(WITH id AS (SELECT attrelid, attnum, attidentity FROM pg_attribute
                      WHERE attrelid IN ({tables}) AND attname = {id}),
        outbox AS (SELECT relowner AS owner FROM pg_class WHERE oid = {outbox}),
        parts AS (SELECT pg_class.*, owner FROM pg_class, outbox WHERE oid IN ({tables}))
    SELECT concat('the trigger ', quote_ident(tgname), ' would fire on its update') FROM pg_trigger
    WHERE tgrelid IN ({tables}) AND tgtype & 16 = 16 AND tgenabled IN ('O', 'A') AND NOT tgisinternal
        AND tgname NOT IN ('walpost_watch', 'walpost_updated')
        AND NOT ({BEFORE_EACH_UPDATE}
            AND EXISTS (SELECT FROM outbox, pg_proc WHERE pg_proc.oid = tgfoid AND pg_has_role(proowner, owner, 'USAGE')
                AND regexp_replace(regexp_replace(lower(prosrc), '[^a-z0-9_]+', ' ', 'g'),
                    'raise (debug|log|info|notice|warning) ', '', 'g') !~ ' (raise|assert|return null) '))
        AND (cardinality(tgattr::int2[]) = 0
            OR EXISTS (SELECT FROM id WHERE attrelid = tgrelid AND attnum = ANY (tgattr)))
    UNION ALL
    SELECT concat('the rule ', quote_ident(rulename), ' would apply to its update')
    FROM parts JOIN pg_rewrite ON ev_class = parts.oid WHERE ev_type = '2' AND ev_enabled IN ('O', 'A')
    UNION ALL
    SELECT concat('row-level security is forced on ', oid::regclass) FROM parts
    WHERE relrowsecurity AND relforcerowsecurity
    UNION ALL
    SELECT concat('the owner of the table may not read and update ', oid::regclass) FROM parts
    WHERE NOT (has_table_privilege(owner, oid, 'SELECT') AND has_table_privilege(owner, oid, 'UPDATE'))
    UNION ALL
    SELECT concat('the owner of the table lacks USAGE on its schema ', relnamespace::regnamespace) FROM parts
    WHERE NOT has_schema_privilege(owner, relnamespace, 'USAGE')
    UNION ALL
    SELECT 'the owner of the table lacks USAGE on the sequence of its ID'
    FROM outbox, id JOIN pg_depend ON (refobjid, refobjsubid) = (attrelid, attnum) JOIN pg_sequence ON seqrelid = objid
    WHERE refclassid = 'pg_class'::regclass AND NOT has_sequence_privilege(owner, seqrelid, 'USAGE')
    UNION ALL
    SELECT concat('the function ', function, ' in a constraint, an index or a trigger has no SET search_path, and ',
        'other roles can create objects in the schema ', name) FROM ({schemas}) AS schemas WHERE is_open
    UNION ALL
    SELECT concat('the foreign key ', quote_ident(conname), ' refers to the ID')
    FROM id JOIN pg_constraint ON confrelid = attrelid AND attnum = ANY (confkey)
    UNION ALL
    SELECT 'each writer would call set_config, which has been revoked from PUBLIC'
    WHERE NOT has_function_privilege('public', 'set_config(text, text, boolean)', 'EXECUTE')
    UNION ALL
    SELECT 'the ID is GENERATED ALWAYS' FROM id WHERE attidentity = 'a'
    LIMIT 1)",
        tables = with_partitions(table),
        outbox = oid_of(table),
        schemas = search_path::schemas(table),
        id = quote_literal(id),
    )
}

/// Returns one of these columns that is part of a partition key, at any level. Changing it can move a row, which fires
/// the triggers for a delete and an insert.
pub(super) fn in_partition_key(table: &TableName, columns: &[&String]) -> String {
    let names: Vec<String> = columns.iter().map(|name| quote_literal(name)).collect();
    // The columns of a partition key, including those in its expressions, depend on their table.
    format!(
        "(SELECT min(attname::text) FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (objid, objsubid)
          WHERE classid = 'pg_class'::regclass AND objid IN ({}) AND refobjid = objid AND deptype = 'i'
              AND attname IN ({}))",
        with_partitions(table),
        names.join(", ")
    )
}

/// Returns a foreign key by which a delete from another table deletes rows of this one.
pub(super) fn cascading_key(table: &TableName) -> String {
    format!(
        "(SELECT min(quote_ident(conname)) FROM pg_constraint WHERE conrelid IN ({}) AND confdeltype = 'c')",
        with_partitions(table)
    )
}
