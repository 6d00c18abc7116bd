//! Reports the columns and settings of an existing table that poll mode cannot work with.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;

use super::TablePlanner;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::poll::{Columns, Options};
use crate::set_up::facts::polled::{RejectedStatus, Unidentified};

impl TablePlanner<'_> {
    /// Refuses an existing ID column that lacks a constraint, if the application's next insert could violate it. An ORM
    /// writes NULL into a nullable column even if that has a default.
    pub(super) fn check_id_column(&mut self) {
        let name = &self.options.columns.id;
        let Some(column) = self.shape.description.column(name) else { return };
        let table = quote_table(&self.outbox.table);
        let id = quote_identifier(name);
        let needs_unique_index = self.shape.kind != 'p' && !self.has_id_index();
        let (message, condition, constraint) = if !column.not_null {
            let constraint = format!("ALTER TABLE {table} ALTER COLUMN {id} SET NOT NULL");
            (format!("the ID column {id} allows NULL"), "every insert fills it", constraint)
        } else if needs_unique_index && !self.facts.has_id_sequence {
            let constraint = format!("CREATE UNIQUE INDEX CONCURRENTLY ON {table} ({id})");
            let message = format!("the ID column {id} has neither a sequence nor a unique index");
            (message, "every insert gives it a new value", constraint)
        } else {
            return;
        };
        let first_step = if name == Options::OWN_ID {
            "drop that column, so that init adds it with a sequence".to_owned()
        } else {
            format!("set id = {:?} under [poll.columns], so that init adds such a column", Options::OWN_ID)
        };
        let remedy = Hint::new(format!("{first_step}. Or, if {condition}, run: ")).sql(constraint);
        self.refuse(codes::POLL_COLUMN_TYPE, &message, remedy);
    }

    /// Reports the shapes and settings with which the relay would miss or damage rows without any error.
    pub(super) fn check_hazards(&mut self) {
        let options = self.options;
        let shape = self.shape;
        let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token } = &options.columns;
        let mut written = vec![status, attempt_count, next_attempt_at, last_error, sent_at, claim_token];
        written.extend(&options.due_column);
        written.extend(&options.sent_flag);
        let read = self.outbox.router.required_columns();
        if let Some(name) = written.iter().find(|name| read.contains(&name.as_str())) {
            let message = format!("the relay would overwrite column \"{name}\", which the router reads");
            self.refuse(codes::CONFIG_CONFLICT, &message, "name another column under [poll.columns]");
        }
        let pending = &options.statuses.pending;
        if let Some(column) = shape.description.column(status)
            && let Some(default) = &column.default
            && !is_constant(default, pending)
        {
            let message = format!("new rows get the status {default}, but the relay reads only {pending:?}");
            let remedy = "set pending under [poll.statuses], or change the column's default";
            self.report(Severity::Warning, codes::POLL_STATUS_DEFAULT, &message, remedy);
        }
        if let Some(child) = shape.heirs.first() {
            let message = format!("the relay does not read {child}, which inherits from the outbox");
            let remedy = "run another relay for that table, or use declarative partitioning";
            self.report(Severity::Warning, codes::OUTBOX_INHERITANCE_CHILD, &message, remedy);
        }
        let is_partitioned = shape.kind == 'p';
        let is_filled = self.facts.has_id_sequence || !self.has_column(id);
        if is_partitioned && shape.identity != std::slice::from_ref(id) && !is_filled {
            let message = format!("nothing keeps column \"{id}\" unique across the partitions");
            let remedy = "fill it from one sequence, because the ID gives the order and selects rows in walpost dlq";
            self.report(Severity::Warning, codes::POLL_ID_NOT_UNIQUE, &message, remedy);
        }
    }

    /// Reports the ways in which published rows would count as pending, or new rows as published.
    pub(super) fn check_sent_rows(&mut self) {
        let shape = self.shape;
        let Columns { status, sent_at, .. } = &self.options.columns;
        let Some(flag) = self.options.sent_flag.as_ref().and_then(|name| shape.description.column(name)) else {
            if self.facts.has_rows && !self.has_column(status) && self.has_column(sent_at) {
                let message = format!(
                    "a new status column would make all rows pending, including those that have a time in column \
                     \"{sent_at}\""
                );
                let remedy = format!("set status = {sent_at:?} under [poll.columns], or name a new column as sent_at");
                self.refuse(codes::POLL_ROWS_PENDING, &message, remedy);
            }
            return;
        };
        let name = &flag.name;
        let is_boolean = shape.kind_of(name) == Some(Kind::Boolean);
        if !is_boolean && flag.not_null {
            let message = format!("column \"{name}\" is NOT NULL, so every row would count as sent");
            self.refuse(codes::POLL_COLUMN_TYPE, &message, "name another column as the status under [poll.columns]");
        } else if let Some(default) =
            flag.default.as_ref().filter(|default| *default != "false" && !default.starts_with("NULL"))
        {
            let message = format!("new rows get {default} in column \"{name}\", and so count as sent");
            self.refuse(
                codes::POLL_STATUS_DEFAULT,
                &message,
                "name another column as the status under [poll.columns], or drop the default",
            );
        }
    }

    pub(super) fn check_replica_identity(&mut self) {
        let Some(Unidentified { table, publication }) = &self.facts.unidentified else { return };
        let message = format!(
            "PostgreSQL rejects the relay's changes, because {table} has no replica identity and is in the publication \
             \"{publication}\""
        );
        self.refuse(
            codes::POLL_REPLICA_IDENTITY,
            &message,
            Hint::new("add a primary key, or run: ").sql(format!("ALTER TABLE {table} REPLICA IDENTITY FULL")),
        );
    }

    pub(super) fn check_statuses(&mut self) {
        let name = &self.options.columns.status;
        for RejectedStatus { key, value } in &self.facts.rejected_statuses {
            let message = format!("the type or a constraint of column \"{name}\" rejects the value {value:?}");
            let alternative = if *key == "processing" { " (it may equal pending)" } else { "" };
            let remedy = format!(
                "set {key} under [poll.statuses] to a value that the column accepts{alternative}, or allow {} in its \
                 CHECK constraint or type",
                quote_literal(value)
            );
            self.refuse(codes::POLL_STATUS_INVALID, &message, remedy);
        }
    }
}

/// Returns whether an expression is this value: a bare number, or a quoted literal that may have a cast.
fn is_constant(expression: &str, value: &str) -> bool {
    let literal = format!("'{}'", value.replace('\'', "''"));
    expression == value || expression.starts_with(&literal)
}
