//! Gives the objects that an administrator's setup has created to the application's owner.
//!
//! That owner could otherwise neither dump its database, nor write to a new outbox, nor run a later migration.

use super::setup::SetupSettings;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::Session;

/// The objects of the session's role, as ALTER names them. An identity's sequence follows its table.
const OWNED: &str = "
SELECT name FROM (
    SELECT 'SCHEMA walpost' AS name, nspowner AS owner FROM pg_namespace WHERE nspname = 'walpost'
    UNION ALL
    SELECT 'TABLE ' || c.oid::regclass, c.relowner
    FROM pg_class c JOIN pg_class root ON root.oid = coalesce(pg_partition_root(c.oid), c.oid)
    JOIN pg_namespace n ON n.oid = root.relnamespace
    WHERE (c.relkind IN ('r', 'p') OR c.relname = 'partition_writes')
      AND (nspname = 'walpost' OR ARRAY[nspname, root.relname]::text[] IN (SELECT parse_ident(unnest($1::text[]))))
    UNION ALL
    SELECT 'ROUTINE ' || oid::regprocedure, proowner FROM pg_proc WHERE pronamespace = to_regnamespace('walpost')
    UNION ALL
    SELECT 'PUBLICATION ' || quote_ident(pubname), pubowner FROM pg_publication
    WHERE pubname::text = ANY ($2::text[]) AND NOT puballtables
) AS objects WHERE pg_get_userbyid(owner) = current_user ORDER BY name <> 'SCHEMA walpost'";

/// The owner of an existing outbox, or else of the database. A schema `walpost` of another role stays as it is.
const OWNER: &str = "
SELECT max(quote_ident(rolname)) FROM pg_roles
WHERE oid = coalesce((SELECT min(relowner) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
                      WHERE ARRAY[nspname, relname]::text[] IN (SELECT parse_ident(unnest($1::text[])))),
                     (SELECT datdba FROM pg_database WHERE datname = current_database()))
  AND NOT pg_has_role(oid, current_user, 'USAGE')
  AND oid = ALL (SELECT nspowner FROM pg_namespace WHERE nspname = 'walpost')";

/// The state before a setup.
#[derive(Debug)]
pub struct Handover {
    session: Session,
    outboxes: Vec<String>,
    publications: Vec<String>,
    /// Its quoted name, unless it can already use this role's objects.
    owner: Option<String>,
    existing: Vec<String>,
}

impl Handover {
    /// Notes which objects exist.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn begin(session: Session, settings: &SetupSettings) -> Result<Self, Error> {
        let outboxes: Vec<String> = settings.outboxes.iter().map(quote_table).collect();
        let publications = settings.publications.clone();
        let owner = session.query_value(OWNER, &[&outboxes]).await?;
        let existing = session.query_values(OWNED, &[&outboxes, &publications]).await?;
        Ok(Self { session, outboxes, publications, owner, existing })
    }

    /// Hands over all new objects, or returns a note if the role may not, or would lose its own access.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn finish(&self) -> Result<Option<String>, Error> {
        let Some(owner) = &self.owner else { return Ok(None) };
        let mut created: Vec<String> = self.session.query_values(OWNED, &[&self.outboxes, &self.publications]).await?;
        created.retain(|name| !self.existing.contains(name));
        let statements: String = created.iter().flat_map(|name| ["ALTER ", name, " OWNER TO ", owner, ";"]).collect();
        let inherits: bool =
            self.session.query_value("SELECT pg_has_role($1::text::regrole, 'USAGE')", &[owner]).await?;
        if created.is_empty() || (inherits && self.session.execute_batch(&statements).await.is_ok()) {
            return Ok(None);
        }
        Ok(Some(format!(
            "the role {owner} cannot read the new tables, so its pg_dump fails; run: GRANT USAGE ON SCHEMA walpost TO \
             {owner}; GRANT SELECT ON ALL TABLES IN SCHEMA walpost TO {owner}; GRANT SELECT ON ALL SEQUENCES IN SCHEMA \
             walpost TO {owner}; GRANT SELECT, INSERT ON {} TO {owner}",
            self.outboxes.join(", ")
        )))
    }
}
