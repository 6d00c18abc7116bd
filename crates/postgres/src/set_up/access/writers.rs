//! Finds the privileges that an application needs to write to a new outbox.

use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::set_up::facts::owners::name_arrays;

/// Has a row for each of the tables that exists. `number` is its place in the arrays, from 1.
const OUTBOXES: &str = "
SELECT number::int4, outbox.oid::regclass::text AS outbox, relowner::regrole::text AS owner,
       relnamespace::regnamespace::text AS schema, has_schema_privilege('public', relnamespace, 'USAGE') AS is_open
FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted (schema, name, number)
JOIN pg_namespace ON nspname = wanted.schema::name
JOIN pg_class AS outbox ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
ORDER BY number";

/// Returns those of the tables that do not exist.
pub async fn missing_outboxes(session: &Session, tables: &[TableName]) -> Result<Vec<TableName>, Error> {
    let (schemas, names) = name_arrays(tables);
    let mut existing: Vec<i32> = Vec::new();
    for row in session.query(OUTBOXES, &[&schemas, &names]).await? {
        existing.push(field(&row, "number")?);
    }
    let mut missing = Vec::new();
    for (number, table) in (1..).zip(tables) {
        if !existing.contains(&number) {
            missing.push(table.clone());
        }
    }
    Ok(missing)
}

/// Returns the grants that an application needs for each of these outboxes, unless it connects as the owner.
pub async fn grants(session: &Session, outboxes: &[TableName]) -> Result<Vec<Hint>, Error> {
    let (schemas, names) = name_arrays(outboxes);
    let mut hints = Vec::new();
    for row in session.query(OUTBOXES, &[&schemas, &names]).await? {
        let outbox: &str = field(&row, "outbox")?;
        let owner: &str = field(&row, "owner")?;
        let schema: &str = field(&row, "schema")?;
        let is_open: bool = field(&row, "is_open")?;
        let mut sql = format!("GRANT INSERT ON {outbox} TO its_role;");
        if !is_open {
            sql += &format!(" GRANT USAGE ON SCHEMA {schema} TO its_role;");
        }
        hints.push(Hint::new(format!("If your application's role is not {owner}, run: ")).sql(sql));
    }
    Ok(hints)
}
