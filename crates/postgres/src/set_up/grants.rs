//! Grants privileges, and verifies that they took effect.
//!
//! If the session's role does not own an object, GRANT usually only warns, and grants nothing.

use walpost_core::table::TableName;

use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};

#[derive(Debug)]
pub(crate) struct Grants<'a> {
    role: &'a str,
    statements: Vec<String>,
    /// For each grant, an SQL row with its text and with whether the role has it.
    tests: Vec<String>,
}

impl<'a> Grants<'a> {
    pub(crate) fn to(role: &'a str) -> Self {
        Self { role, statements: Vec::new(), tests: Vec::new() }
    }

    /// Does not name the database, so that the SQL fits every environment.
    pub(crate) fn connect(&mut self) {
        let role = quote_literal(self.role);
        let grant = format!("EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), {role})");
        self.statements
            .push(if_allowed("has_database_privilege(current_database(), 'CONNECT WITH GRANT OPTION')", &grant));
        self.tests.push(
            "(format('CONNECT ON DATABASE %I', current_database()),
            has_database_privilege(grantee, current_database(), 'CONNECT'))"
                .to_owned(),
        );
    }

    pub(crate) fn schema(&mut self, name: &str) {
        let privilege = format!("USAGE ON SCHEMA {}", quote_identifier(name));
        let name = quote_literal(name);
        let grant = format!("GRANT {privilege} TO {}", quote_identifier(self.role));
        self.statements.push(if_allowed(&format!("has_schema_privilege({name}, 'USAGE WITH GRANT OPTION')"), &grant));
        self.test(&privilege, &format!("has_schema_privilege(grantee, {name}, 'USAGE')"));
    }

    /// `table` is quoted.
    pub(crate) fn table(&mut self, privileges: &str, table: &str) {
        let privilege = format!("{privileges} ON {table}");
        self.untested(&privilege);
        let test = format!(
            "(SELECT bool_and(has_table_privilege(grantee, {}, name)) FROM unnest('{{{privileges}}}'::text[]) AS name)",
            quote_literal(table)
        );
        self.test(&privilege, &test);
    }

    /// Grants a privilege on an object that has the same owner as walpost's tables.
    pub(crate) fn untested(&mut self, privilege: &str) {
        self.statements.push(format!("GRANT {privilege} TO {}", quote_identifier(self.role)));
    }

    fn test(&mut self, privilege: &str, is_granted: &str) {
        self.tests.push(format!("({}, {is_granted})", quote_literal(privilege)));
    }

    pub(crate) fn sql(&self) -> String {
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
        format!("{};\n{}", self.statements.join(";\n"), do_block(&variables, verify))
    }
}

/// Revokes the default privileges by which Supabase would show a new table to every visitor of its web API.
pub(crate) fn hide_from_web_roles(table: &TableName) -> String {
    let revoke = format!(
        "IF to_regrole('anon') IS NOT NULL AND to_regrole('authenticated') IS NOT NULL THEN
    REVOKE ALL ON {} FROM anon, authenticated;
END IF",
        quote_table(table)
    );
    do_block("", &revoke)
}

/// Skips a grant that would only warn. Most roles have that privilege through PUBLIC.
fn if_allowed(condition: &str, grant: &str) -> String {
    do_block("", &format!("IF {condition} THEN\n    {grant};\nEND IF"))
}
