//! Grants privileges, and verifies that they took effect.
//!
//! If the session's role does not own an object, GRANT usually only warns, and grants nothing. Setup therefore leaves
//! out what that role may not grant, and a migration, which cannot know that, tests the result.

use std::collections::BTreeMap;

use walpost_core::table::TableName;

use super::facts::privileges::{Privileges, Target};
use crate::catalog_sql::oid_of;
use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};
use crate::own_records::sequences;
use crate::relay_tables::ADVANCE_SEQUENCE;

#[derive(Debug)]
pub(crate) struct Grants<'a> {
    role: &'a str,
    known: &'a Privileges,
    statements: Vec<String>,
    /// For each grant, an SQL row with its text and with whether the role has it.
    tests: Vec<String>,
    /// The grants that the role lacks and that the session's role may not make, by the role that can.
    pub(crate) for_owners: BTreeMap<&'a str, Vec<String>>,
    /// Whether the role is known to have each of the privileges already.
    pub(crate) has_all: bool,
}

impl<'a> Grants<'a> {
    pub(crate) fn to(role: &'a str, known: &'a Privileges) -> Self {
        Self { role, known, statements: Vec::new(), tests: Vec::new(), for_owners: BTreeMap::new(), has_all: true }
    }

    /// Does not name the database, so that the SQL fits every environment.
    pub(crate) fn connect(&mut self) {
        let role = quote_literal(self.role);
        let grant = format!("EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), {role})");
        if !self.may_grant(
            &Target::Database,
            "CONNECT",
            &format!("DO {}", quote_literal(&format!("BEGIN {grant}; END"))),
        ) {
            return;
        }
        self.statements
            .push(if_allowed("has_database_privilege(current_database(), 'CONNECT WITH GRANT OPTION')", &grant));
        self.tests.push(
            "(format('CONNECT ON DATABASE %I', current_database()),
            has_database_privilege(grantee, current_database(), 'CONNECT'))"
                .to_owned(),
        );
    }

    /// `privilege` is `USAGE` or `CREATE`.
    pub(crate) fn schema(&mut self, privilege: &str, name: &str) {
        let text = format!("{privilege} ON SCHEMA {}", quote_identifier(name));
        let grant = self.grant(&text);
        if !self.may_grant(&Target::Schema(name.to_owned()), privilege, &grant) {
            return;
        }
        let name = quote_literal(name);
        let is_allowed = format!("has_schema_privilege({name}, '{privilege} WITH GRANT OPTION')");
        self.statements.push(if_allowed(&is_allowed, &grant));
        self.test(&text, &format!("has_schema_privilege(grantee, {name}, '{privilege}')"));
    }

    /// Grants privileges on a table in the schema `walpost`.
    pub(crate) fn own_table(&mut self, privileges: &str, name: &str) {
        let table = TableName { schema: "walpost".to_owned(), table: name.to_owned() };
        self.table(privileges, table, &format!("walpost.{name}"));
    }

    pub(crate) fn outbox(&mut self, privileges: &str, table: &TableName) {
        self.table(privileges, table.clone(), &quote_table(table));
    }

    fn table(&mut self, privileges: &str, table: TableName, quoted: &str) {
        let text = format!("{privileges} ON {quoted}");
        if !self.add(&Target::Table(table), privileges, &text) {
            return;
        }
        let test = format!(
            "(SELECT bool_and(has_table_privilege(grantee, {}, name)) FROM unnest('{{{privileges}}}'::text[]) AS name)",
            quote_literal(quoted)
        );
        self.test(&text, &test);
    }

    /// Lets the role advance walpost's sequences. `names` are those that it needs.
    pub(crate) fn sequences(&mut self, names: &[&str]) {
        let existing =
            Vec::from_iter(self.known.sequences().flat_map(|sequence| self.known.on(sequence, ADVANCE_SEQUENCE)));
        if existing.iter().all(|privilege| privilege.may_grant) {
            self.has_all &= existing.iter().all(|privilege| privilege.is_held);
            let grant = self.grant(&format!("{ADVANCE_SEQUENCE} ON ALL SEQUENCES IN SCHEMA walpost"));
            return self.statements.push(grant);
        }
        for name in names {
            let text = format!("{ADVANCE_SEQUENCE} ON SEQUENCE walpost.{name}");
            self.add(&Target::Sequence((*name).to_owned()), ADVANCE_SEQUENCE, &text);
        }
    }

    /// Lets the role advance the sequences that walpost has added to a polled table. A relay can run without that, so
    /// nothing verifies it.
    pub(crate) fn id_sequences(&mut self, table: &TableName) {
        let grant = format!(
            "FOR name IN SELECT sequence FROM ({}) AS sequences
    WHERE has_sequence_privilege(oid, 'UPDATE WITH GRANT OPTION') AND may_use_schema
LOOP
    EXECUTE concat('GRANT {ADVANCE_SEQUENCE} ON SEQUENCE ', name, ' TO ', {});
END LOOP",
            sequences::of_outboxes(&format!("SELECT {}", oid_of(table))),
            quote_literal(&quote_identifier(self.role))
        );
        self.statements.push(do_block("    name text;", &grant));
    }

    /// Lets the role call a function in the schema `walpost`.
    pub(crate) fn function(&mut self, name: &str) {
        self.add(&Target::Function(name.to_owned()), "EXECUTE", &format!("EXECUTE ON FUNCTION walpost.{name}"));
    }

    /// Adds a plain GRANT, and returns whether the session's role may run it.
    fn add(&mut self, target: &Target, privileges: &str, text: &str) -> bool {
        let grant = self.grant(text);
        let may_grant = self.may_grant(target, privileges, &grant);
        if may_grant {
            self.statements.push(grant);
        }
        may_grant
    }

    /// Returns whether the session's role may run a grant. Otherwise it is left to the owner, if the role lacks it.
    fn may_grant(&mut self, target: &Target, privileges: &str, grant: &str) -> bool {
        let known = self.known.on(target, privileges);
        self.has_all &= !known.is_empty() && known.iter().all(|privilege| privilege.is_held);
        if known.iter().all(|privilege| privilege.may_grant) {
            return true;
        }
        if let Some(missing) = known.into_iter().find(|privilege| !privilege.is_held) {
            let of_owner = self.for_owners.entry(&missing.owner).or_default();
            if of_owner.iter().all(|other| other != grant) {
                of_owner.push(grant.to_owned());
            }
        }
        false
    }

    fn grant(&self, text: &str) -> String {
        format!("GRANT {text} TO {}", quote_identifier(self.role))
    }

    fn test(&mut self, privilege: &str, is_granted: &str) {
        self.tests.push(format!("({}, {is_granted})", quote_literal(privilege)));
    }

    /// Returns the statements that the session's role may run, if there are any.
    pub(crate) fn sql(&self) -> Option<String> {
        let grants = self.statements.join(";\n");
        if self.tests.is_empty() {
            return (!grants.is_empty()).then_some(grants);
        }
        let variables = format!(
            "    grantee name := {};
    missing text := (SELECT string_agg(format('GRANT %s TO %I', privilege, grantee), '; ') FROM (VALUES
        {}
    ) AS needed (privilege, is_granted) WHERE NOT is_granted);",
            quote_literal(self.role),
            self.tests.join(",\n        ")
        );
        let verify = "IF missing IS NOT NULL THEN
    RAISE SQLSTATE 'WP001' USING HINT = 'As the owner, run: ' || missing,
        MESSAGE = '[grant_needs_owner] cannot grant privileges on objects of another owner';
END IF";
        Some(format!("{grants};\n{}", do_block(&variables, verify)))
    }
}

/// Revokes the default privileges by which Supabase would show a new table to every visitor of its web API.
///
/// The short migration has it too, so it has no dollar quotes, and no line of it ends with a semicolon.
pub(crate) fn hide_from_web_roles(table: &TableName) -> String {
    let block = format!(
        "BEGIN IF to_regrole('anon') IS NOT NULL AND to_regrole('authenticated') IS NOT NULL THEN
    REVOKE ALL ON {} FROM anon, authenticated; END IF; END",
        quote_table(table)
    );
    format!("DO {}", quote_literal(&block))
}

/// Skips a grant that would only warn. Most roles have that privilege through PUBLIC.
fn if_allowed(condition: &str, grant: &str) -> String {
    do_block("", &format!("IF {condition} THEN\n    {grant};\nEND IF"))
}
