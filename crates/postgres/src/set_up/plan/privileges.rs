//! Plans the grants for the relay's role and the application's owner, and finds what the session's role lacks.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::quoting::shell_word;
use walpost_core::table::TableName;

use super::relay_tables::is_in_schema;
use super::{Difference, Planner, Runner};
use crate::client::identifier::{quote_identifier, quote_table};
use crate::objects::functions::enqueue_name;
use crate::objects::{Functions, Object, RelayTable};
use crate::relay_tables::{ADVANCE_SEQUENCE, EVENT_NUMBERS, READ_AND_WRITE};
use crate::set_up::facts::privileges::{Privileges, Target};
use crate::set_up::grants::Grants;
use crate::set_up::step::Execution;
use crate::set_up::{Action, Step};

impl<'a> Planner<'a> {
    /// Returns the grants on the new schema for the application's owner. The grant option lets it admit other roles.
    pub(super) fn schema_privileges(&mut self) -> Option<Step> {
        if let Some(name) = self.ownership.excluded() {
            self.report(self.excluded_owner(name));
        }
        let name = self.ownership.sharer()?;
        let role = quote_identifier(name);
        let sql = format!(
            "GRANT USAGE ON SCHEMA walpost TO {role} WITH GRANT OPTION;\nGRANT CREATE ON SCHEMA walpost TO {role}"
        );
        Some(grant(name, "lets the application's owner use the schema, and add to it", &sql))
    }

    fn excluded_owner(&self, name: &str) -> Finding {
        let role = quote_identifier(name);
        let message = format!("the role \"{name}\" cannot read the new tables, so its pg_dump fails");
        let mut grants = format!(
            "GRANT USAGE ON SCHEMA walpost TO {role}; GRANT SELECT ON ALL TABLES IN SCHEMA walpost TO {role}; GRANT \
             SELECT ON ALL SEQUENCES IN SCHEMA walpost TO {role}"
        );
        for table in self.wanted.outboxes().iter().filter(|table| self.facts.table(table).is_none()) {
            grants += &format!("; GRANT SELECT, INSERT ON {} TO {role}", quote_table(table));
        }
        Finding::note(codes::OWNER_LACKS_ACCESS, "schema walpost", message, Hint::new("run: ").sql(grants))
    }

    /// Plans the grants on the new tables and functions for the applications' owners.
    pub(super) fn application_privileges(&mut self) {
        match self.ownership.sharer().or(self.facts.relays.schema_lender.as_deref()) {
            Some(name) => self.share_new_tables(name),
            None => {
                for name in self.callers_of_new_functions() {
                    self.admit_caller(name);
                }
            }
        }
    }

    /// The privileges exclude TRIGGER and REFERENCES, with which the role could attach its own code.
    fn share_new_tables(&mut self, name: &str) {
        let mut tables = Vec::new();
        let mut sequences = Vec::new();
        for table in RelayTable::ALL {
            if self.will_have(table) && !self.facts.has(table) {
                tables.extend(table.qualified_names());
                sequences.extend(table.declaration().sequence.map(|sequence| format!("walpost.{sequence}")));
            }
        }
        let plans_enqueue = self.plan.steps.iter().any(|step| matches!(step.object, Object::Enqueue(_)));
        if plans_enqueue && !self.facts.schema.relations.contains(EVENT_NUMBERS) {
            tables.push(format!("walpost.{EVENT_NUMBERS}"));
        }
        if tables.is_empty() {
            return;
        }
        let role = quote_identifier(name);
        let mut sql = format!("GRANT {READ_AND_WRITE} ON {} TO {role} WITH GRANT OPTION", tables.join(", "));
        if !sequences.is_empty() {
            sql += &format!(";\nGRANT {ADVANCE_SEQUENCE} ON {} TO {role} WITH GRANT OPTION", sequences.join(", "));
        }
        self.add(grant(name, "lets the application's owner dump the new tables, and repeat the set-up", &sql));
    }

    fn callers_of_new_functions(&self) -> BTreeSet<&'a str> {
        let mut tables = Vec::new();
        for enqueue in &self.wanted.enqueue {
            if self.plan.creates(&Object::Enqueue(enqueue_name(&enqueue.outbox).to_owned())) {
                tables.push(&enqueue.outbox.table);
            }
        }
        if self.hands_over(Functions::Partitions) {
            tables.extend(self.wanted.outboxes().iter().filter(|table| self.facts.table(table).is_none()));
        }
        tables.into_iter().filter_map(|table| self.ownership.caller_of_functions(table)).collect()
    }

    /// Grants one of several services only what its own functions need.
    fn admit_caller(&mut self, name: &str) {
        if !self.ownership.creates_in_own_schema(name) {
            let sql = format!("GRANT USAGE ON SCHEMA walpost TO {} WITH GRANT OPTION", quote_identifier(name));
            self.add(grant(name, &format!("lets the role \"{name}\" use the functions of its outbox"), &sql));
        }
    }

    fn hands_over(&self, functions: Functions) -> bool {
        let object = Object::Functions(functions);
        self.plan.steps.iter().any(|step| step.action == Action::HandOver && step.object == object)
    }

    /// Plans `--grant-to`.
    pub(super) fn relay_privileges(&mut self) {
        let Some(name) = &self.wanted.grant_to else { return self.note_own_privileges() };
        let role = quote_identifier(name);
        let replicates = self.facts.relays.grantee_replicates;
        if replicates.is_none() && !self.facts.is_assumed {
            let attribute = if self.wanted.is_polling() { "" } else { " REPLICATION" };
            let message = format!("the role \"{name}\" does not exist");
            let remedy = Hint::new("create it with: ").sql(format!("CREATE ROLE {role} LOGIN{attribute} PASSWORD '…'"));
            return self.report(Finding::error(codes::ROLE_MISSING, "--grant-to", message, remedy));
        }
        self.grant_to_relay(name);
        self.note_former_relay(name);
        if replicates != Some(false) || self.wanted.wal().is_none() {
            return;
        }
        let replication = format!("ALTER ROLE {role} REPLICATION");
        if self.facts.role.is_superuser {
            let description = format!("lets the role \"{name}\" read the WAL");
            self.add(Step::new(Action::Alter, Object::Role(name.clone()), description, &replication).optional());
        } else {
            let what = format!("the role \"{name}\" lacks the REPLICATION attribute");
            let problem = Problem::new(codes::ROLE_LACKS_REPLICATION, what)
                .hint("on a managed service, grant it the provider's replication role instead");
            self.plan.differences.push(Difference { problem, sql: Some(replication), change: None });
        }
    }

    /// Plans the grants that the session's role may make, and reports the others.
    fn grant_to_relay(&mut self, name: &str) {
        let unknown = Privileges::default();
        let known = if self.runner == Runner::Administrator { &unknown } else { &self.facts.privileges };
        let grants = self.relay_grants(name, known);
        if let Some(sql) = grants.sql() {
            self.plan.repeats_grants = grants.has_all;
            self.add(grant(name, &format!("grants the relay's privileges to the role \"{name}\""), &sql));
        }
        for (owner, statements) in &grants.for_owners {
            let message = format!(
                "the role \"{name}\" lacks privileges that the role \"{}\" may not grant",
                self.facts.role.name
            );
            let hint = Hint::new(format!(
                "run this command with the URL of the role \"{owner}\" in WALPOST_SOURCE__URL, or let that role run: "
            ));
            let finding =
                Finding::error(codes::GRANT_NEEDS_OWNER, "--grant-to", message, hint.sql(statements.join("; ")));
            self.plan.missing_privileges.push(finding);
        }
    }

    fn relay_grants<'r>(&self, role: &'r str, known: &'r Privileges) -> Grants<'r> {
        let mut grants = Grants::to(role, known);
        grants.connect();
        let mut tables: Vec<RelayTable> = self.wanted.tables.iter().map(|(table, _)| *table).collect();
        tables.retain(|table| self.will_have(*table));
        let functions = self.functions_of_relay();
        if !tables.is_empty() || !functions.is_empty() {
            grants.schema("USAGE", "walpost");
        }
        // After the short migration, the relay's role also creates the tables of later releases.
        if self.facts.relays.owning_relay.is_some() {
            grants.schema("CREATE", "walpost");
        }
        for name in tables.iter().flat_map(|table| table.declaration().names) {
            grants.own_table(READ_AND_WRITE, name);
        }
        // Every relay must skip the events that these list. PUBLIC may read them, unless a restore has dropped that.
        for table in [RelayTable::Erased, RelayTable::Dropped] {
            let target = Target::Table(TableName { schema: "walpost".to_owned(), table: table.name().to_owned() });
            let is_hidden = self.facts.privileges.on(&target, "SELECT").iter().any(|privilege| !privilege.is_held);
            if is_hidden && !tables.contains(&table) {
                grants.own_table("SELECT", table.name());
            }
        }
        if tables.iter().any(|table| table.declaration().is_support) {
            grants.sequences(&Vec::from_iter(tables.iter().filter_map(|table| table.declaration().sequence)));
        }
        for name in functions {
            grants.function(name);
        }
        for table in self.wanted.outboxes() {
            grants.schema("USAGE", &table.schema);
            grants.outbox(self.wanted.privileges_on_outbox(), table);
            if self.wanted.is_polling() {
                grants.id_sequences(table);
            }
        }
        grants
    }

    /// Returns the functions that exist after the plan, and that the relay calls.
    fn functions_of_relay(&self) -> Vec<&'static str> {
        let mut names = Vec::new();
        for (functions, is_called) in [
            (Functions::Partitions, self.wanted.wal().is_some()),
            (Functions::PartitionDrop, self.controls_partitions()),
        ] {
            if is_called && (self.facts.has_functions(functions) || self.plan.creates(&Object::Functions(functions))) {
                names.extend(functions.declaration().called_by_relay);
            }
        }
        names
    }

    /// Says how to retire a role that owns the relay's tables. Setup itself changes no owner.
    fn note_former_relay(&mut self, name: &str) {
        let Some(owner) = self.facts.relays.owning_relay.as_ref().filter(|owner| *owner != name) else { return };
        let message = format!(
            "the role \"{owner}\" owns the relay's tables, so DROP OWNED BY that role would drop them, with all failed \
             and deferred events"
        );
        let hint = Hint::new("before you drop that role, let a member of both roles run this in this database: ")
            .sql(format!("REASSIGN OWNED BY {} TO {}", quote_identifier(owner), quote_identifier(name)));
        self.report(Finding::note(codes::TABLES_OF_OTHER_ROLE, "schema walpost", message, hint));
    }

    /// Notes the first outbox on which the session's role lacks a relay's privileges. WAL mode streams without them.
    fn note_own_privileges(&mut self) {
        let known = &self.facts.privileges;
        let needed = self.wanted.privileges_on_outbox();
        let lacks_any = |table: &&TableName| {
            let mut all = known.on(&Target::Table((*table).clone()), needed);
            all.extend(known.on(&Target::Schema(table.schema.clone()), "USAGE"));
            all.iter().any(|privilege| !privilege.is_held)
        };
        let Some(table) = self.wanted.wal().and_then(|wal| wal.outboxes.iter().find(lacks_any)) else { return };
        let role = &self.facts.role.name;
        let message = format!(
            "the role \"{role}\" lacks {needed} on the table, or USAGE on its schema, so commands such as replay and \
             prune fail"
        );
        self.report_unfinished(Finding::note(
            codes::OUTBOX_SELECT_DENIED,
            Subject::outbox(table),
            message,
            Hint::grant_to(role),
        ));
    }

    /// Reports the privileges that the role lacks, so that the server does not reject the plan halfway through.
    pub(super) fn find_missing_privileges(&mut self) {
        if self.facts.is_assumed {
            return;
        }
        let mut missing = Vec::from_iter(self.missing_create());
        missing.extend(self.missing_ownership());
        let name = &self.facts.role.name;
        if !self.facts.role.may_replicate && self.plan.creates_slot() {
            let message = format!("the role \"{name}\" lacks the REPLICATION attribute");
            let remedy = Hint::new("as a superuser, run: ")
                .sql(format!("ALTER ROLE {} REPLICATION", quote_identifier(name)))
                .text(". If it is the application's role, let it run the SQL from ")
                .walpost("config sql")
                .text(" instead, and run this command as the relay's role");
            missing.push(Finding::error(codes::ROLE_LACKS_REPLICATION, "source.url", message, remedy));
        }
        missing.append(&mut self.plan.missing_privileges);
        self.plan.missing_privileges = missing;
    }

    fn missing_create(&self) -> Option<Finding> {
        let place = self.plan.steps.iter().find_map(|step| self.forbidden_place(step))?;
        let message = format!("the role \"{}\" lacks the CREATE privilege on {place}", self.facts.role.name);
        let lacks_outbox = self.facts.outboxes.iter().any(|inspected| inspected.found.is_none());
        let is_first = !self.facts.schema.exists && self.facts.slot.is_none() && self.facts.publications.is_empty();
        let is_repair = self.facts.schema.exists && !self.facts.publications.is_empty();
        if (self.wanted.is_polling() || is_repair) && !lacks_outbox {
            let schema = self.facts.privileges.on(&Target::Schema("walpost".to_owned()), "CREATE").pop();
            let owner = schema.map(|privilege| privilege.owner.as_str());
            return Some(Finding::error(codes::ROLE_LACKS_CREATE, "source.url", message, self.as_owner(owner)));
        }
        let remedy = Hint::new("let the owner run the SQL from: ")
            .walpost(format!(
                "config sql{}{} --grant-to {}",
                if is_first && self.wanted.fits_short_migration() { " --short" } else { "" },
                if lacks_outbox { " --with-outbox" } else { "" },
                shell_word(self.relay_role())
            ))
            .text(", with any other options that you gave init, then run: ")
            .walpost("init");
        Some(Finding::error(codes::ROLE_LACKS_CREATE, "source.url", message, remedy))
    }

    /// Returns where a step creates an object, if the role may not do that.
    fn forbidden_place(&self, step: &Step) -> Option<String> {
        let facts = self.facts;
        match (&step.object, step.action) {
            (Object::Schema | Object::Publication(_), Action::Create) if !facts.role.may_create => {
                Some("this database".to_owned())
            }
            (Object::Outbox(table), Action::Create) if facts.outbox_schemas.get(&table.schema) == Some(&false) => {
                Some(format!("the schema {}", quote_identifier(&table.schema)))
            }
            (object, Action::Create) if is_in_schema(object) && !facts.schema.may_create => {
                Some("the schema walpost".to_owned())
            }
            _ => None,
        }
    }

    fn missing_ownership(&self) -> Vec<Finding> {
        let name = &self.facts.role.name;
        let mut missing = Vec::new();
        for table in self.wanted.outboxes() {
            if self.facts.table(table).is_none_or(|found| found.is_owned) {
                continue;
            }
            let is_altered = self.wanted.is_polling() && self.plan.steps.iter().any(changes_outbox);
            let mut message = format!("the role \"{name}\" does not own {table}");
            let remedy = if self.is_unpublished(table) {
                message += ", so it cannot publish it";
                Hint::new("let the owner run the SQL from: ")
                    .walpost(format!("config sql --grant-to {}", shell_word(self.relay_role())))
                    .text(format!(", or grant the owner's role to \"{name}\""))
            } else if self.plans_enqueue_for(table) {
                message += ", so it must not own the function with which the application writes there";
                Hint::new(with_url_of(self.ownership.service_of(table)))
                    .walpost("init --with-enqueue")
                    .text(", or let that role run the SQL from: ")
                    .walpost(format!("config sql --with-enqueue --grant-to {}", shell_word(self.relay_role())))
            } else if is_altered {
                self.as_owner(self.ownership.service_of(table))
            } else {
                continue;
            };
            missing.push(Finding::error(codes::ROLE_NOT_TABLE_OWNER, "source.url", message, remedy));
        }
        missing
    }

    fn plans_enqueue_for(&self, table: &TableName) -> bool {
        let mut wanted = self.wanted.enqueue.iter().filter(|enqueue| enqueue.outbox.table == *table);
        let Some(name) = wanted.next().map(|enqueue| enqueue_name(&enqueue.outbox)) else { return false };
        self.plan.steps.iter().any(|step| matches!(&step.object, Object::Enqueue(other) if other == name))
    }

    /// Returns the role that `--grant-to` names. Without it, the session's role is taken for the relay's.
    pub(super) fn relay_role(&self) -> &str {
        self.wanted.grant_to.as_deref().unwrap_or(&self.facts.role.name)
    }

    /// Returns the hint to let an owner apply the plan.
    fn as_owner(&self, owner: Option<&str>) -> Hint {
        Hint::new(with_url_of(owner))
            .walpost(format!("init --grant-to {}", shell_word(self.relay_role())))
            .text(", with any other options that you gave. With --dry-run, this command prints the SQL instead")
    }
}

/// Introduces a command that another role must run.
pub(super) fn with_url_of(owner: Option<&str>) -> String {
    match owner {
        Some(owner) => format!("with the URL of the role \"{owner}\" in WALPOST_SOURCE__URL, run: "),
        None => "with the owner's URL in WALPOST_SOURCE__URL, run: ".to_owned(),
    }
}

fn changes_outbox(step: &Step) -> bool {
    matches!(step.object, Object::Outbox(_) | Object::Index(_)) && step.execution != Execution::Shared
}

fn grant(role: &str, description: &str, sql: &str) -> Step {
    Step::new(Action::Grant, Object::Role(role.to_owned()), description, sql).optional()
}
