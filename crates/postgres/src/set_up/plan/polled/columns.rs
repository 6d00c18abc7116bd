//! Plans the columns that an existing table lacks, and reports those of a wrong type.

use walpost_core::codes;
use walpost_core::problem::hint::Hint;

use super::TablePlanner;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::poll::Statuses;
use crate::set_up::state_columns::{StateColumn, state_columns};
use crate::set_up::step::Lock;

/// The columns that the default router needs, and that can be added to a table because they have a default.
const EVENT_COLUMNS: [(&str, &str); 3] = [
    ("message_id", "uuid NOT NULL DEFAULT gen_random_uuid()"),
    ("headers", "jsonb"),
    ("occurred_at", "timestamptz NOT NULL DEFAULT now()"),
];

const REWRITES: &str = "which rewrites the table: all its readers and writers wait until that is done";

/// The clauses of one `ALTER TABLE`, and what they do.
#[derive(Default)]
struct Changes {
    clauses: Vec<String>,
    /// The names of the new columns.
    added: Vec<String>,
    /// The other changes, each as a phrase that starts with a verb.
    others: Vec<String>,
}

impl Changes {
    fn add_column(&mut self, name: &str, definition: &str) {
        self.clauses.push(format!("ADD COLUMN {} {definition}", quote_identifier(name)));
        self.added.push(name.to_owned());
    }

    fn alter_column(&mut self, name: &str, clause: &str, description: &str) {
        let name = quote_identifier(name);
        self.clauses.push(format!("ALTER COLUMN {name} {clause}"));
        self.others.push(format!("{description} {name}"));
    }

    fn description(&self) -> String {
        let mut parts = Vec::new();
        let added: Vec<String> = self.added.iter().map(|name| quote_identifier(name)).collect();
        match added.as_slice() {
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
        let needs_status = !self.has_column(&names.status) && self.options.sent_flag.is_none();
        self.plan.decides_about_rows = needs_status && self.facts.has_rows && !self.facts.was_polled;
        self.add_state_columns(&mut changes);
        self.add_event_columns(&mut changes);
        if existing.column(&names.next_attempt_at).is_some_and(|column| column.not_null) {
            changes.alter_column(&names.next_attempt_at, "DROP NOT NULL", "allows NULL in");
        }
        if existing.column(&names.status).is_some_and(|column| column.default.is_none()) {
            let clause = format!("SET DEFAULT {}", quote_literal(&self.options.statuses.pending));
            changes.alter_column(&names.status, &clause, "sets the default of");
        }
        let adds_message_id =
            self.outbox.router.required_columns().contains(&"message_id") && !self.has_column("message_id");
        // That column gets another value in each row.
        self.alter_columns(&changes, adds_message_id);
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
        self.alter(if rewrites { Lock::Rewrite } else { Lock::All }, &description, &sql, changes.added.clone());
    }

    /// Adds the relay's own columns apart from the ID, and reports those of a wrong type.
    fn add_state_columns(&mut self, changes: &mut Changes) {
        for StateColumn { key, name, definition, accepts } in state_columns(self.options) {
            let Some(kind) = self.shape.kind_of(name) else {
                if key == "status" && self.plan.decides_about_rows && self.leaves_older_rows {
                    self.add_status_of_sent_rows(changes);
                } else if key != "id" {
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

    /// The existing rows keep the default with which a column was added, so this writes no row.
    fn add_status_of_sent_rows(&self, changes: &mut Changes) {
        let Statuses { pending, sent, .. } = &self.options.statuses;
        let status = &self.options.columns.status;
        changes.add_column(status, &format!("text NOT NULL DEFAULT {}", quote_literal(sent)));
        let clause = format!("SET DEFAULT {}", quote_literal(pending));
        changes.alter_column(status, &clause, "marks the existing rows as sent in");
    }
}
