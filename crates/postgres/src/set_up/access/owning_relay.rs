//! Finds what goes wrong because the relay's role owns objects in the schema `walpost`, as after the short migration.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};
use crate::objects::functions::enqueue_name;
use crate::objects::{Functions, RelayTable};
use crate::set_up::facts::owners::name_arrays;

/// Default privileges apply only to the objects of one role, so those of the schema's owner miss the relay's tables. A
/// role that they let use the schema, and only read, is taken for a backup role. An operator may hide the dead letters
/// from any role on purpose. The database's owner often makes the backups too, but nothing shows whether it does.
const FAILING_DUMPS: &str = "
WITH schema AS (
    SELECT oid, nspowner FROM pg_namespace WHERE nspname = 'walpost'
), readers (role, only_reads) AS (
    SELECT grantee, true
    FROM schema JOIN pg_default_acl ON defaclrole = nspowner AND defaclnamespace IN (0, schema.oid),
        aclexplode(defaclacl)
    WHERE defaclobjtype = 'r' AND grantee NOT IN (0, nspowner) AND has_schema_privilege(grantee, schema.oid, 'USAGE')
    GROUP BY grantee HAVING bool_and(privilege_type = 'SELECT')
    UNION
    SELECT nspowner, false FROM schema JOIN pg_database ON datname = current_database() AND datdba = nspowner
)
SELECT role::regrole::text AS reader, min(relowner::regrole::text) AS owner, bool_or(only_reads) AS only_reads
FROM readers, schema JOIN pg_class ON relnamespace = schema.oid AND relname = ANY ($1::text[]::name[])
WHERE relowner <> nspowner AND NOT has_table_privilege(role, pg_class.oid, 'SELECT')
GROUP BY role ORDER BY role LIMIT 5";

/// The owner of the schema or of the outbox, and their administrators, can change what the application runs anyway.
const FUNCTIONS_OF_RELAY: &str = "
SELECT proowner::regrole::text AS owner, relowner::regrole::text AS outbox_owner, min(proname::text) AS name,
       array_agg(DISTINCT 'FUNCTION ' || pg_proc.oid::regprocedure)
           || ARRAY(SELECT 'TABLE walpost.sequence' FROM pg_class AS numbers
                    WHERE relname = 'sequence' AND relnamespace = own.oid AND numbers.relowner = proowner) AS objects
FROM unnest($1::text[], $2::text[], $3::text[]) AS wanted (schema, name, function)
JOIN pg_namespace AS schema ON schema.nspname = wanted.schema::name
JOIN pg_class AS outbox ON relnamespace = schema.oid AND relname = wanted.name::name
JOIN pg_namespace AS own ON own.nspname = 'walpost'
JOIN pg_proc ON pronamespace = own.oid AND proname = wanted.function::name
WHERE NOT pg_has_role(proowner, relowner, 'USAGE') AND NOT pg_has_role(proowner, own.nspowner, 'USAGE')
GROUP BY proowner, relowner, own.oid";

/// SELECT on a table is of no use without USAGE on its schema.
const CLOSED_SCHEMA: &str = "
SELECT wanted.schema, wanted.name, current_user::text AS role
FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
JOIN pg_namespace ON nspname = wanted.schema::name
JOIN pg_class AS outbox ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
WHERE has_table_privilege(outbox.oid, 'SELECT') AND NOT has_schema_privilege(relnamespace, 'USAGE') LIMIT 1";

/// Reports the roles that may make backups, and cannot read the relay's tables: a backup role with a warning, and the
/// database's owner with a note.
pub async fn failing_dumps(session: &Session) -> Result<Vec<Finding>, Error> {
    let mut names = RelayTable::all_names();
    names.retain(|name| *name != RelayTable::DeadLetter.name());
    let mut findings = Vec::new();
    for row in session.query(FAILING_DUMPS, &[&names]).await? {
        let reader: &str = field(&row, "reader")?;
        let owner: &str = field(&row, "owner")?;
        let message = format!("it cannot read the relay's tables, which belong to {owner}, so its pg_dump fails");
        let mut statements = Vec::new();
        for kind in ["TABLES", "SEQUENCES"] {
            statements.push(format!("GRANT SELECT ON ALL {kind} IN SCHEMA walpost TO {reader}"));
            statements.push(format!("ALTER DEFAULT PRIVILEGES IN SCHEMA walpost GRANT SELECT ON {kind} TO {reader}"));
        }
        let hint = Hint::new(format!("as the role {owner}, run: ")).sql(statements.join("; "));
        let report = if field(&row, "only_reads")? { Finding::warning } else { Finding::note };
        findings.push(report(codes::BACKUP_LACKS_ACCESS, Subject::other(format!("role {reader}")), message, hint));
    }
    Ok(findings)
}

/// Warns about the functions that the application runs, and that another role could replace. `indexes_read_json` is
/// whether poll mode's indexes call `walpost.json_text`.
pub async fn functions_of_relay(
    session: &Session,
    outboxes: &[&Outbox],
    indexes_read_json: bool,
) -> Result<Vec<Finding>, Error> {
    let mut tables = Vec::new();
    let mut functions = Vec::new();
    for outbox in outboxes {
        let json = if indexes_read_json { Functions::Json.declaration().names } else { &[] };
        for name in json.iter().copied().chain([enqueue_name(outbox)]) {
            tables.push(outbox.table.clone());
            functions.push(name);
        }
    }
    let (schemas, names) = name_arrays(&tables);
    let mut findings = Vec::new();
    for row in session.query(FUNCTIONS_OF_RELAY, &[&schemas, &names, &functions]).await? {
        let owner: &str = field(&row, "owner")?;
        let outbox_owner: &str = field(&row, "outbox_owner")?;
        let objects: Vec<&str> = field(&row, "objects")?;
        let message = format!("the role {owner} owns the function, so it could run its own code as the application");
        let statements = Vec::from_iter(objects.iter().map(|object| format!("ALTER {object} OWNER TO {outbox_owner}")));
        let hint = Hint::new("as an administrator who is a member of both roles, run: ").sql(statements.join("; "));
        let subject = format!("walpost.{}", field::<&str>(&row, "name")?);
        findings.push(Finding::warning(codes::FUNCTION_OF_OTHER_ROLE, Subject::other(subject), message, hint));
    }
    Ok(findings)
}

/// Warns if the role has SELECT on an outbox, but lacks USAGE on its schema.
pub async fn closed_schema(session: &Session, outboxes: &[TableName]) -> Result<Option<Finding>, Error> {
    let (schemas, names) = name_arrays(outboxes);
    let Some(row) = session.query(CLOSED_SCHEMA, &[&schemas, &names]).await?.pop() else { return Ok(None) };
    let table = table_name(&row, "schema", "name")?;
    let message = "the role lacks USAGE on the table's schema, so no replay, fill or prune can read the table";
    let hint = Hint::grant_to(field(&row, "role")?);
    Ok(Some(Finding::warning(codes::OUTBOX_SELECT_DENIED, Subject::outbox(&table), message, hint)))
}
