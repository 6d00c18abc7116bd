-- Lists the objects of a database with their definitions, owners and grants, alike on every version of PostgreSQL.
WITH schemas AS (
    SELECT * FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)'
), relations AS (
    -- The name of a daily partition has its date.
    SELECT pg_class.*, regexp_replace(nspname || '.' || relname, '\d{4}_?\d\d_?\d\d', 'DAY') AS name
    FROM pg_class JOIN schemas ON schemas.oid = relnamespace
), functions AS (
    SELECT pg_proc.*, pg_proc.oid::regprocedure::text AS name FROM pg_proc JOIN schemas ON schemas.oid = pronamespace
), objects (object, owner, acl) AS (
    SELECT 'schema ' || nspname, nspowner, nspacl FROM schemas WHERE nspname <> 'public'
    UNION ALL
    SELECT 'table ' || name, relowner, relacl FROM relations WHERE relkind NOT IN ('i', 'I', 'S')
    UNION ALL
    SELECT 'sequence ' || name, relowner, relacl FROM relations WHERE relkind = 'S'
    UNION ALL
    SELECT 'function ' || name, proowner, coalesce(proacl, acldefault('f', proowner)) FROM functions
    UNION ALL
    SELECT 'publication ' || pubname, pubowner, NULL FROM pg_publication
), acls (object, owner, acl) AS (
    TABLE objects
    UNION ALL
    SELECT format('column %s.%s', name, attname), relowner, attacl
    FROM pg_attribute JOIN relations ON relations.oid = attrelid
    UNION ALL
    SELECT format('default of %s for %s in %s', defaclrole::regrole, defaclobjtype, defaclnamespace::regnamespace),
           defaclrole, defaclacl
    FROM pg_default_acl
)
SELECT format('%s: owner %s', object, owner::regrole) FROM objects
UNION
SELECT format('%s: grant %s to %s', object, string_agg(DISTINCT privilege_type, ', '),
              CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
FROM acls, aclexplode(acl) WHERE grantee <> owner AND privilege_type <> 'MAINTAIN' GROUP BY object, grantee
UNION
SELECT concat_ws(' ', format('table %s: column', name), attname, format_type(atttypid, atttypmod),
                 CASE WHEN attnotnull THEN 'NOT NULL' END,
                 CASE WHEN attidentity <> '' THEN 'IDENTITY' END,
                 'DEFAULT ' || pg_get_expr(adbin, adrelid))
FROM relations JOIN pg_attribute ON attrelid = relations.oid
LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
WHERE relkind IN ('r', 'p') AND NOT relispartition AND attnum > 0 AND NOT attisdropped
UNION
SELECT format('table %s: options %s', name, reloptions) FROM relations WHERE reloptions IS NOT NULL
UNION
SELECT format('table %s: %s', name, pg_get_constraintdef(pg_constraint.oid))
FROM relations JOIN pg_constraint ON conrelid = relations.oid WHERE NOT relispartition AND contype <> 'n'
UNION
SELECT format('table %s: %s', name, pg_get_indexdef(indexrelid))
FROM relations JOIN pg_index ON indrelid = relations.oid WHERE NOT relispartition
UNION
SELECT format('table %s: %s', name, regexp_replace(pg_get_triggerdef(pg_trigger.oid), '\s+', ' ', 'g'))
FROM relations JOIN pg_trigger ON tgrelid = relations.oid WHERE NOT relispartition AND NOT tgisinternal
UNION
-- Releases up to 0.5.0 call jsonb_exists by its operator, which some migration tools take for a parameter.
SELECT concat_ws(' ', format('function %s: body %s', name,
                             md5(regexp_replace(prosrc, 'jsonb_exists[(]headers, ([^)]+)[)]', 'headers ? \1', 'g'))),
                 CASE WHEN prosecdef THEN 'SECURITY DEFINER' END, proconfig)
FROM functions
UNION
SELECT format('publication %s: insert %s, update %s, delete %s, truncate %s, via root %s',
              pubname, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot)
FROM pg_publication
UNION
SELECT format('publication %s: table %s.%s', pubname, schemaname, tablename) FROM pg_publication_tables
UNION
SELECT format('slot %s: plugin %s', slot_name, plugin) FROM pg_replication_slots WHERE database = current_database();
