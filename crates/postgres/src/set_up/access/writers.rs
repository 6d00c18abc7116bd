//! Finds the outboxes for which nobody has granted `INSERT` yet.

use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::set_up::facts::owners::name_arrays;

/// A relay's role gets `INSERT` on no outbox, so any such grant is for a writer.
const WITHOUT_WRITERS: &str = "
SELECT outbox.oid::regclass::text AS outbox, relowner::regrole::text AS owner
FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted (schema, name, position)
JOIN pg_namespace ON nspname = wanted.schema::name
JOIN pg_class AS outbox ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
WHERE NOT EXISTS (SELECT FROM aclexplode(relacl) WHERE privilege_type = 'INSERT' AND grantee <> relowner)
ORDER BY position";

/// Returns the grant that an application needs for each of these outboxes, unless it connects as the owner.
pub async fn missing_grants(session: &Session, outboxes: &[TableName]) -> Result<Vec<Hint>, Error> {
    let (schemas, names) = name_arrays(outboxes);
    let mut hints = Vec::new();
    for row in session.query(WITHOUT_WRITERS, &[&schemas, &names]).await? {
        let outbox: &str = field(&row, "outbox")?;
        let owner: &str = field(&row, "owner")?;
        let condition = format!("If your application's role is not {owner}, run: ");
        hints.push(Hint::new(condition).sql(format!("GRANT INSERT ON {outbox} TO its_role;")));
    }
    Ok(hints)
}
