//! SQL expressions for what speaks against a trigger. Each is NULL if nothing does, and locks no table.

use walpost_core::table::TableName;

use crate::catalog_sql::oid_of;
use crate::client::identifier::quote_literal;
use crate::poll::sql::with_partitions;

/// Returns the reason why an update of a new row's ID could fail the application's commit, or have side effects.
pub(super) fn of_update(table: &TableName, id: &str) -> String {
    // Bit 16 of tgtype stands for UPDATE, and so does the type 2 of a rule.
    format!(
        "(WITH id AS (SELECT attrelid, attnum, attidentity FROM pg_attribute
                      WHERE attrelid IN ({tables}) AND attname = {id}),
        outbox AS (SELECT * FROM pg_class WHERE oid = {outbox})
    SELECT concat('the trigger ', quote_ident(tgname), ' would fire on its update') FROM pg_trigger
    WHERE tgrelid IN ({tables}) AND tgtype & 16 = 16 AND tgenabled IN ('O', 'A') AND NOT tgisinternal
        AND tgname <> 'walpost_watch'
        AND (cardinality(tgattr::int2[]) = 0
            OR EXISTS (SELECT FROM id WHERE attrelid = tgrelid AND attnum = ANY (tgattr)))
    UNION ALL
    SELECT concat('the rule ', quote_ident(rulename), ' would apply to its update')
    FROM outbox JOIN pg_rewrite ON ev_class = outbox.oid WHERE ev_type = '2' AND ev_enabled IN ('O', 'A')
    UNION ALL
    SELECT 'row-level security is forced on the table' FROM outbox WHERE relrowsecurity AND relforcerowsecurity
    UNION ALL
    SELECT 'the owner of the table may not read and update it' FROM outbox
    WHERE NOT (has_table_privilege(relowner, outbox.oid, 'SELECT')
        AND has_table_privilege(relowner, outbox.oid, 'UPDATE'))
    UNION ALL
    SELECT 'the owner of the table lacks USAGE on its schema' FROM outbox
    WHERE NOT has_schema_privilege(relowner, relnamespace, 'USAGE')
    UNION ALL
    SELECT 'the owner of the table lacks USAGE on the sequence of its ID'
    FROM outbox, id JOIN pg_depend ON (refobjid, refobjsubid) = (attrelid, attnum) JOIN pg_sequence ON seqrelid = objid
    WHERE refclassid = 'pg_class'::regclass AND NOT has_sequence_privilege(relowner, seqrelid, 'USAGE')
    UNION ALL
    SELECT concat('the foreign key ', quote_ident(conname), ' refers to the ID')
    FROM id JOIN pg_constraint ON confrelid = attrelid AND attnum = ANY (confkey)
    UNION ALL
    SELECT 'the ID is GENERATED ALWAYS' FROM id WHERE attidentity = 'a'
    LIMIT 1)",
        tables = with_partitions(table),
        outbox = oid_of(table),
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
