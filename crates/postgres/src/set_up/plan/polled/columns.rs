//! Plans the columns that an existing table lacks, and reports those of a wrong type.

use walpost_core::codes;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::problem::hint::Hint;

use super::TablePlanner;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::set_up::state_columns::{StateColumn, state_columns};
use crate::set_up::step::Lock;

/// The columns that the default router needs, and that can be added to a table because they have a default.
const EVENT_COLUMNS: [(&str, &str); 3] = [
    ("message_id", "uuid NOT NULL DEFAULT gen_random_uuid()"),
    ("headers", "jsonb"),
    ("occurred_at", "timestamptz NOT NULL DEFAULT now()"),
];

/// A constraint that proves that the ID is never NULL, so that `SET NOT NULL` need not scan the table under its lock.
const ID_CHECK: &str = "walpost_id_not_null";

const REWRITES: &str = "which rewrites the table: all its readers and writers wait until that is done";

/// The clauses of one `ALTER TABLE`, and what they do.
#[derive(Default)]
struct Changes {
    clauses: Vec<String>,
    /// The quoted names of the new columns.
    added: Vec<String>,
    /// The other changes, each as a phrase that starts with a verb.
    others: Vec<String>,
}

impl Changes {
    fn add_column(&mut self, name: &str, definition: &str) {
        let name = quote_identifier(name);
        self.clauses.push(format!("ADD COLUMN {name} {definition}"));
        self.added.push(name);
    }

    fn alter_column(&mut self, name: &str, clause: &str, description: &str) {
        let name = quote_identifier(name);
        self.clauses.push(format!("ALTER COLUMN {name} {clause}"));
        self.others.push(format!("{description} {name}"));
    }

    fn description(&self) -> String {
        let mut parts = Vec::new();
        match self.added.as_slice() {
            [] => {}
            [only] => parts.push(format!("adds the column {only}")),
            several => parts.push(format!("adds the columns {}", several.join(", "))),
        }
        parts.extend(self.others.iter().cloned());
        parts.join(", and ")
    }
}

impl TablePlanner<'_> {
    /// Plans one `ALTER TABLE` for all missing columns and defaults, apart from the ID.
    pub(super) fn columns(&mut self) {
        let names = &self.options.columns;
        let existing = &self.shape.description;
        let mut changes = Changes::default();
        self.add_state_columns(&mut changes);
        self.add_event_columns(&mut changes);
        if existing.column(&names.next_attempt_at).is_some_and(|column| column.not_null) {
            changes.alter_column(&names.next_attempt_at, "DROP NOT NULL", "allows NULL in");
        }
        if existing.column(&names.status).is_some_and(|column| column.default.is_none()) {
            let clause = format!("SET DEFAULT {}", quote_literal(&self.options.statuses.pending));
            changes.alter_column(&names.status, &clause, "sets the default of");
        }
        if existing.column(&names.id).is_some_and(|column| !column.not_null) {
            self.forbid_null_ids();
        }
        let adds_message_id =
            self.outbox.router.required_columns().contains(&"message_id") && !self.has_column("message_id");
        // That column gets another value in each row.
        self.alter_columns(&changes, adds_message_id);
        if !self.has_column(&names.status) && self.options.sent_flag.is_none() {
            self.note_pending_rows();
        }
    }

    fn alter_columns(&mut self, changes: &Changes, rewrites: bool) {
        if changes.clauses.is_empty() {
            return;
        }
        let table = &self.outbox.table;
        let sql = format!("ALTER TABLE {}\n    {}", quote_table(table), changes.clauses.join(",\n    "));
        let mut description = format!("alters {table} for polling: it {}", changes.description());
        if rewrites {
            description += &format!(", {REWRITES}");
        }
        self.alter(if rewrites { Lock::Rewrite } else { Lock::All }, &description, &sql);
    }

    /// Adds the relay's own columns apart from the ID, and reports those of a wrong type.
    fn add_state_columns(&mut self, changes: &mut Changes) {
        for StateColumn { key, name, definition, accepts } in state_columns(self.options) {
            let Some(kind) = self.shape.kind_of(name) else {
                if key != "id" {
                    changes.add_column(name, &definition);
                }
                continue;
            };
            if !accepts(kind) {
                let section = if key == "due_column" { "[poll]" } else { "[poll.columns]" };
                let message = format!("column \"{name}\" has a type that poll mode cannot use as its {key}");
                let remedy = Hint::new(format!("name a new column, as in {key} = \"walpost_{key}\" under {section}; "))
                    .walpost("init")
                    .text(" adds it");
                self.refuse(codes::POLL_COLUMN_TYPE, &message, remedy);
            }
        }
    }

    /// Adds the router's columns, and reports those that cannot be added.
    fn add_event_columns(&mut self, changes: &mut Changes) {
        let mut missing = self.outbox.router.required_columns();
        missing.retain(|name| !self.has_column(name));
        for (name, definition) in EVENT_COLUMNS {
            if missing.contains(&name) {
                changes.add_column(name, definition);
                missing.retain(|other| *other != name);
            }
        }
        // The ID column has a step of its own.
        missing.retain(|name| *name != self.options.columns.id);
        for name in missing {
            let message = format!("the table has no column \"{name}\", which the router needs");
            self.refuse(
                codes::COLUMN_MISSING,
                &message,
                "name the right column in [[outbox]], or choose another outbox.layout",
            );
        }
    }

    fn note_pending_rows(&mut self) {
        let message = "the new status column makes all existing rows pending";
        let remedy = Hint::new("if some are already published, mark them before the first run: ").sql(format!(
            "UPDATE {} SET {} = {} WHERE …",
            quote_table(&self.outbox.table),
            quote_identifier(&self.options.columns.status),
            quote_literal(&self.options.statuses.sent)
        ));
        self.report(Severity::Note, codes::POLL_ROWS_PENDING, message, remedy);
    }

    /// Makes the ID column NOT NULL, and scans the table only while writers can continue.
    fn forbid_null_ids(&mut self) {
        let table = quote_table(&self.outbox.table);
        let id = quote_identifier(&self.options.columns.id);
        // Without this test, a failed validation would leave the constraint behind, and it would reject the next insert.
        let test = format!(
            "BEGIN IF EXISTS (SELECT FROM {table} WHERE {id} IS NULL) THEN \
             RAISE not_null_violation USING MESSAGE = 'the ID column contains NULL'; END IF; END"
        );
        let test = format!("DO {}", quote_literal(&test));
        self.alter(Lock::Maintenance, &format!("checks that every row has an {id}"), &test);
        let add = format!(
            "ALTER TABLE {table} DROP CONSTRAINT IF EXISTS {ID_CHECK}, \
             ADD CONSTRAINT {ID_CHECK} CHECK ({id} IS NOT NULL) NOT VALID"
        );
        self.alter(Lock::All, &format!("adds the temporary constraint {ID_CHECK}"), &add);
        let validate = format!("ALTER TABLE {table} VALIDATE CONSTRAINT {ID_CHECK}");
        self.alter(Lock::Maintenance, "validates that constraint", &validate);
        let replace = format!(
            "ALTER TABLE {table} ALTER COLUMN {id} SET NOT NULL;\nALTER TABLE {table} DROP CONSTRAINT {ID_CHECK}"
        );
        self.alter(Lock::All, "replaces that constraint with NOT NULL", &replace);
    }
}
