//! Reads what the schema `walpost` contains, and which roles use it.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::Row;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;

use super::Facts;
use super::owners::name_arrays;
use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::objects::functions::enqueue_name;
use crate::objects::{Functions, RelayTable};
use crate::own_records::sequences;
use crate::relay_tables::{EVENT_NUMBERS, POLLER_SETTINGS, SETTLED_ROWS, Upgrade};
use crate::set_up::Wanted;

// The names let the server use its indexes, which matters in a catalog with thousands of tenants.
const SCHEMA: &str = "
WITH schema AS (
    SELECT oid FROM pg_namespace WHERE nspname = 'walpost'
), relations AS (
    SELECT oid, relname::text AS name, relkind, relowner, relnamespace FROM pg_class
    WHERE relname = ANY ($1::text[]::name[]) AND relnamespace = (SELECT oid FROM schema)
), functions AS (
    SELECT DISTINCT ON (proname) proname::text AS name, proowner FROM pg_proc
    WHERE proname = ANY ($2::text[]::name[]) AND pronamespace = (SELECT oid FROM schema) ORDER BY proname, oid
)
SELECT current_setting('server_version_num')::int AS version,
       EXISTS (TABLE schema) AS has_schema,
       coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM schema),
                has_database_privilege(current_database(), 'CREATE')) AS may_create,
       ARRAY(SELECT name FROM relations) AS relations,
       ARRAY(SELECT name FROM relations
             WHERE has_schema_privilege(relnamespace, 'USAGE')
                 AND has_table_privilege(oid, 'SELECT') AND has_table_privilege(oid, 'INSERT')
                 AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')) AS usable,
       ARRAY(SELECT name FROM relations WHERE pg_has_role(relowner, 'USAGE')) AS owned,
       ARRAY(SELECT name FROM relations WHERE relkind = 'r'
                 AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = relations.oid AND indisprimary)) AS keyless,
       ARRAY(SELECT attname::text FROM relations JOIN pg_attribute ON attrelid = relations.oid
             WHERE name = ANY ($3::text[]) AND attnum > 0 AND NOT attisdropped) AS columns,
       ARRAY(SELECT name FROM functions ORDER BY name) AS functions,
       ARRAY(SELECT rolname::text FROM functions JOIN pg_roles ON pg_roles.oid = proowner ORDER BY name) AS function_owners,
       ARRAY(SELECT name FROM functions WHERE pg_has_role(proowner, 'USAGE')) AS owned_functions";

const WRITERS: &str = "
SELECT DISTINCT pg_get_userbyid(acl.grantee)::text AS name
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
     aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS acl
WHERE n.nspname = 'walpost' AND c.relname = ANY ($1::text[]::name[]) AND acl.privilege_type = 'INSERT'
  AND acl.grantee <> 0 AND pg_get_userbyid(acl.grantee) <> current_user
ORDER BY 1";

/// The owner of the schema, if it owns each outbox but cannot use the objects of the session's role.
const SCHEMA_LENDER: &str = "
SELECT pg_get_userbyid(nspowner)::text FROM pg_namespace AS own
WHERE nspname = 'walpost' AND NOT pg_has_role(nspowner, current_user, 'USAGE') AND NOT pg_has_role(nspowner, 'USAGE')
    AND (SELECT bool_and(pg_has_role(own.nspowner, relowner, 'USAGE') IS TRUE)
         FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
         LEFT JOIN pg_namespace ON pg_namespace.nspname = wanted.schema::name
         LEFT JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = wanted.name::name)";

/// The owner of the relay's tables, unless that is the application or an administrator.
const OWNING_RELAY: &str = "
SELECT pg_get_userbyid(own.relowner)::text FROM pg_class AS own JOIN pg_namespace AS schema ON schema.oid = relnamespace
WHERE nspname = 'walpost' AND relname = 'publisher' AND NOT pg_has_role(own.relowner, nspowner, 'USAGE')
    AND NOT EXISTS (SELECT FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
                    JOIN pg_namespace ON pg_namespace.nspname = wanted.schema::name
                    JOIN pg_class AS outbox
                        ON outbox.relnamespace = pg_namespace.oid AND outbox.relname = wanted.name::name
                    WHERE pg_has_role(own.relowner, outbox.relowner, 'USAGE'))";

const REPLICATES: &str = "SELECT rolreplication OR rolsuper FROM pg_roles WHERE rolname::text = $1::text";

/// The declared objects that exist in the schema `walpost`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Schema {
    pub(crate) exists: bool,
    /// Whether the role may create objects in it, or else the schema itself.
    pub(crate) may_create: bool,
    /// The tables and indexes.
    pub(crate) relations: BTreeSet<String>,
    /// The tables that the role may read and write.
    usable: BTreeSet<String>,
    /// The tables that the role may alter.
    owned: BTreeSet<String>,
    /// The tables that have lost their primary key.
    pub(crate) keyless: BTreeSet<String>,
    /// The columns of the tables that have an [`Upgrade`].
    pub(crate) columns: BTreeSet<String>,
    functions: BTreeMap<String, Function>,
}

/// An existing function.
#[derive(Debug, Clone)]
pub(crate) struct Function {
    pub(crate) owner: String,
    /// Whether the role may act as its owner.
    pub(crate) is_owned: bool,
}

impl Schema {
    /// Also returns the server's version, which saves a query.
    pub(super) async fn read(session: &Session, wanted: &Wanted) -> Result<(i32, Self), Error> {
        let mut relations = vec![EVENT_NUMBERS];
        for table in RelayTable::ALL {
            relations.extend(table.declaration().names);
            relations.extend(table.declaration().indexes);
        }
        let mut functions = Functions::ALL.map(Functions::name).to_vec();
        functions.extend(wanted.enqueue.iter().map(|enqueue| enqueue_name(&enqueue.outbox)));
        let upgraded = vec![SETTLED_ROWS.table, POLLER_SETTINGS.table];
        let row = session.query_one_prepared(SCHEMA, &[&relations, &functions, &upgraded]).await?;
        let schema = Self {
            exists: field(&row, "has_schema")?,
            may_create: field(&row, "may_create")?,
            relations: names(&row, "relations")?,
            usable: names(&row, "usable")?,
            owned: names(&row, "owned")?,
            keyless: names(&row, "keyless")?,
            columns: names(&row, "columns")?,
            functions: functions_of(&row)?,
        };
        Ok((field(&row, "version")?, schema))
    }

    /// Records that a table exists with its indexes.
    #[cfg(test)]
    pub(crate) fn add(&mut self, table: RelayTable) {
        let declaration = table.declaration();
        self.relations.extend(declaration.names.iter().chain(declaration.indexes).map(|name| (*name).to_owned()));
    }

    pub(crate) fn has(&self, table: RelayTable) -> bool {
        table.declaration().names.iter().all(|name| self.relations.contains(*name))
    }

    /// Returns whether the table exists with its indexes.
    pub(crate) fn is_complete(&self, table: RelayTable) -> bool {
        self.has(table) && table.declaration().indexes.iter().all(|name| self.relations.contains(*name))
    }

    pub(crate) fn is_usable(&self, table: RelayTable) -> bool {
        table.declaration().names.iter().all(|name| self.usable.contains(*name))
    }

    /// Returns whether the table exists without the columns of this upgrade.
    pub(crate) fn lacks(&self, upgrade: Upgrade) -> bool {
        self.relations.contains(upgrade.table) && !upgrade.columns.iter().all(|name| self.columns.contains(*name))
    }

    pub(crate) fn is_owned(&self, table: &str) -> bool {
        self.owned.contains(table)
    }

    pub(crate) fn function(&self, name: &str) -> Option<&Function> {
        self.functions.get(name)
    }
}

fn names(row: &Row, column: &str) -> Result<BTreeSet<String>, Error> {
    Ok(BTreeSet::from_iter(field::<Vec<String>>(row, column)?))
}

fn functions_of(row: &Row) -> Result<BTreeMap<String, Function>, Error> {
    let existing: Vec<String> = field(row, "functions")?;
    let owners: Vec<String> = field(row, "function_owners")?;
    let owned = names(row, "owned_functions")?;
    let mut functions = BTreeMap::new();
    for (name, owner) in existing.into_iter().zip(owners) {
        let is_owned = owned.contains(&name);
        functions.insert(name, Function { owner, is_owned });
    }
    Ok(functions)
}

/// The roles that run a relay, or are about to.
#[derive(Debug, Clone, Default)]
pub(crate) struct Relays {
    /// The other roles that may write the tables without which no relay runs.
    pub(crate) writers: Vec<String>,
    /// Whether the role may grant privileges on the existing sequences.
    pub(crate) owns_sequences: bool,
    /// `None` if the role of `--grant-to` does not exist.
    pub(crate) grantee_replicates: Option<bool>,
    /// The application's owner, if it has created the schema for this role, as the short migration does. It needs
    /// privileges on the relay's tables for `pg_dump`, and for the migration of a further outbox.
    pub(crate) schema_lender: Option<String>,
    /// The relay's role that has created its tables in such a schema. It is read only for `--grant-to`.
    pub(crate) owning_relay: Option<String>,
}

impl Relays {
    pub(super) async fn read(session: &Session, wanted: &Wanted) -> Result<Self, Error> {
        let essential = RelayTable::ALL.into_iter().filter(|table| !table.declaration().is_support);
        let essential: Vec<&str> = essential.map(RelayTable::name).collect();
        let mut relays = Self { writers: session.query_values(WRITERS, &[&essential]).await?, ..Self::default() };
        if !relays.writers.is_empty() {
            relays.owns_sequences = sequences::are_owned(session).await?;
        }
        let (schemas, names) = name_arrays(wanted.outboxes());
        relays.schema_lender = session.query_values(SCHEMA_LENDER, &[&schemas, &names]).await?.pop();
        if let Some(grantee) = &wanted.grant_to {
            relays.grantee_replicates = session.query_values(REPLICATES, &[&grantee]).await?.pop();
            relays.owning_relay = session.query_values(OWNING_RELAY, &[&schemas, &names]).await?.pop();
        }
        Ok(relays)
    }
}

impl Facts {
    /// Returns an error if the relay's tables lack their keys, which a dump creates after it has loaded all rows.
    #[must_use]
    pub fn unfinished_restore(&self) -> Option<Finding> {
        let first = self.schema.keyless.first()?;
        let message = match self.schema.keyless.len() {
            1 => format!("the table walpost.{first} has no primary key"),
            _ => format!("walpost.{first} and other tables have no primary key"),
        };
        let hint = "if a restore has ended early, finish it with pg_restore --section=post-data";
        Some(Finding::error(codes::RESTORE_UNFINISHED, "schema walpost", message, hint))
    }
}
