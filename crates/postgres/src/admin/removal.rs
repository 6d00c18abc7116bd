//! Finds and deletes the progress that one relay has stored in its database.

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, TO_READ};
use crate::objects::{RelayTable, TableAccess};

/// The tables in which WAL mode stores its progress under the relay's name.
const OF_RELAY: [&str; 7] = ["backfill", "coverage", "coverage_range", "horizon", "origin", "statistics", "checkpoint"];

/// The roles that can only be a relay's: they own nothing, have no members, belong to no group except those for
/// monitoring, and can only read and clean outboxes. A privilege to insert can also be a column's, or that of `PUBLIC`.
/// A privilege on a column's sequence counts as one on its table.
/// With $2, a role may own the objects in the schema `walpost`, as it does after the short migration.
const ROLES: &str = "
SELECT DISTINCT grantee::regrole::text
FROM pg_class own, aclexplode(coalesce(own.relacl, acldefault('r', own.relowner))) JOIN pg_roles r ON r.oid = grantee
WHERE own.oid = to_regclass('walpost.publisher') AND privilege_type = 'INSERT' AND NOT rolsuper
  AND NOT EXISTS (SELECT FROM pg_shdepend LEFT JOIN pg_database ON pg_database.oid = dbid
                  WHERE refobjid = grantee AND CASE
                      WHEN datname <> current_database() THEN true
                      WHEN deptype = 'o'
                          THEN NOT $2 OR (pg_identify_object(classid, objid, 0)).schema IS DISTINCT FROM 'walpost'
                  END)
  AND NOT EXISTS (SELECT FROM pg_auth_members WHERE roleid = grantee AND NOT admin_option)
  AND NOT EXISTS (SELECT FROM pg_auth_members WHERE member = grantee AND NOT pg_has_role('pg_monitor', roleid, 'MEMBER'))
  AND NOT EXISTS (SELECT FROM pg_class c WHERE relnamespace <> own.relnamespace AND relkind IN ('r', 'p', 'v')
                    AND has_any_column_privilege(r.oid, c.oid, 'INSERT'))
  AND NOT EXISTS (SELECT FROM pg_class c, aclexplode(c.relacl) AS other, pg_class AS used
                  WHERE other.grantee = r.oid AND c.relnamespace <> own.relnamespace
                    AND used.oid = coalesce((SELECT refobjid FROM pg_depend
                                             WHERE (classid, objid, refclassid) = (c.tableoid, c.oid, c.tableoid)
                                               AND c.relkind = 'S' LIMIT 1), c.oid)
                    AND format('%s.%I', used.relnamespace::regnamespace, used.relname) <> ALL (string_to_array($1, ', ')))";

/// Whether the relay's last operation is an unfinished removal, and the relay has not started since.
const WAS_INTERRUPTED: &str = "
SELECT EXISTS (
    SELECT FROM walpost.history AS removal WHERE (relay, operation) = ($1, 'remove') AND finished_at IS NULL
      AND NOT EXISTS (SELECT FROM walpost.history WHERE relay = $1 AND started_at > removal.started_at)
      AND NOT EXISTS (SELECT FROM walpost.publisher WHERE relay = $1 AND started_at > removal.started_at))";

const SLOTS: &str = "
SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE database = current_database() AND NOT temporary";

/// One relay in one database. Each method fails if the session has ended, or the role lacks a privilege.
#[derive(Debug)]
pub struct Removal<'a> {
    /// The session for the queries.
    pub session: &'a Session,
    /// The relay's name.
    pub relay: &'a str,
    /// Its slot or its polled table, as in `walpost.publisher`.
    pub source: String,
}

impl Removal<'_> {
    /// Returns the statements that delete its progress, which are empty if it has none.
    pub async fn deletes(&self) -> Result<String, Error> {
        let mut places = vec![("publisher", "source", self.source.as_str())];
        match self.source.strip_prefix("table ") {
            Some(outbox) => places.extend(["lease", "poller"].map(|table| (table, "outbox", outbox))),
            None => places.extend(OF_RELAY.map(|table| (table, "relay", self.relay))),
        }
        let mut statements = String::new();
        for (table, column, value) in places {
            let rows = format!("FROM walpost.{table} WHERE {column} = {}", quote_literal(value));
            if self.session.table_access(table, TO_READ).await? != TableAccess::Missing
                && self.session.query_value(&format!("SELECT EXISTS (SELECT {rows})"), &[]).await?
            {
                statements += &format!("DELETE {rows};");
            }
        }
        Ok(statements)
    }

    /// Returns whether an interrupted removal explains a missing slot.
    pub async fn was_interrupted(&self) -> Result<bool, Error> {
        self.session.query_value(WAS_INTERRUPTED, &[&self.relay]).await
    }

    /// Marks its open entries in `walpost.dead_letter` as dropped.
    pub async fn drop_dead_letters(&self) -> Result<(), Error> {
        let update = "UPDATE walpost.dead_letter SET state = 'dropped', ended_at = now()
                      WHERE relay = $1 AND state IN ('waiting', 'replay', 'drop')";
        if RelayTable::DeadLetter.is_usable(self.session).await? {
            self.session.query(update, &[&self.relay]).await?;
        }
        Ok(())
    }

    /// Describes the relays that have its source under another name, or its name and another slot.
    pub async fn namesakes(&self) -> Result<Vec<String>, Error> {
        self.relays(&format!(
            "(relay = $1) <> (source = $2) AND (source = $2 OR $2 LIKE 'slot %' AND source IN ({SLOTS}))"
        ))
        .await
    }

    /// Describes the other relays of this outbox.
    pub async fn readers_of(&self, outbox: &str) -> Result<Vec<String>, Error> {
        let outbox = quote_literal(outbox);
        self.relays(&format!("profile -> 'filters' ? {outbox} OR observed ? ('outbox ' || {outbox})")).await
    }

    /// Returns whether another relay or subscriber may use the publication or the schema.
    pub async fn has_neighbours(&self) -> Result<bool, Error> {
        let slots: Vec<String> = self.session.query_values(SLOTS, &[]).await?;
        Ok(slots.iter().any(|slot| *slot != self.source) || !self.relays("true").await?.is_empty())
    }

    /// Returns the quoted names of the roles that have no other use. `outboxes` is a list with commas.
    pub async fn roles(&self, outboxes: &str) -> Result<Vec<String>, Error> {
        self.session.query_values(ROLES, &[&outboxes, &false]).await
    }

    /// Like [`roles`](Self::roles), for a removal that drops every object in the schema `walpost`.
    pub async fn roles_with_own_tables(&self, outboxes: &str) -> Result<Vec<String>, Error> {
        self.session.query_values(ROLES, &[&outboxes, &true]).await
    }

    async fn relays(&self, condition: &str) -> Result<Vec<String>, Error> {
        if !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(Vec::new());
        }
        let query = format!(
            "SELECT format('the relay %s of the %s', to_json(relay), source) FROM walpost.publisher
             WHERE (relay, source) <> ($1::text, $2::text) AND ({condition})"
        );
        self.session.query_values(&query, &[&self.relay, &self.source]).await
    }
}
