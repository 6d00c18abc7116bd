//! Finds the ways in which a row inserted into an outbox can stay out of the WAL or out of the stream.
//!
//! A bypass is an error if it certainly loses rows. It is a warning if that depends on the application.

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use super::{missed_rows_hint, row_movement};
use crate::admin::inspect::{InsertPath, Link, Publication, Target};
use crate::client::identifier::{quote_identifier, quote_table};

/// Lists every bypass of these outboxes, and the updates that reach the stream as inserts. `publications` are the
/// relay's publications that exist.
#[must_use]
pub fn bypasses(paths: &[InsertPath], publications: &[Publication]) -> Vec<Finding> {
    let is_outbox = |name: &TableName| paths.iter().any(|path| path.outbox == *name);
    let is_published = |name: &TableName| {
        publications.iter().flat_map(|publication| &publication.tables).any(|table| table.name == *name)
    };
    let mut found = Vec::new();
    for path in paths {
        let mut report = Report { outbox: &path.outbox, found: &mut found };
        // pgoutput sends a row under the name of the topmost published ancestor of its partition.
        if let Some(ancestor) = path.ancestors.iter().rfind(|name| is_published(name) || is_outbox(name)) {
            report.error(
                codes::OUTBOX_PUBLISHED_AS_ANCESTOR,
                format!("the table is a partition of {ancestor}, and its rows are published under that name"),
                format!("configure {ancestor} as the outbox instead of its partition"),
            );
        }
        for target in &path.targets {
            match target.link {
                Link::Child if is_outbox(&target.name) => {}
                Link::Child => report.child(target),
                Link::Outbox if !matches!(target.kind, 'r' | 'p') => report.not_a_table(target),
                Link::Outbox | Link::Partition => {
                    report.storage(target);
                    report.diversions(target);
                }
            }
        }
        found.extend(row_movement::finding(path));
    }
    found
}

/// Collects the bypasses of one outbox.
struct Report<'a> {
    outbox: &'a TableName,
    found: &'a mut Vec<Finding>,
}

impl Report<'_> {
    fn error(&mut self, code: Code, message: String, remedy: impl Into<Hint>) {
        self.add(Severity::Error, code, message, remedy);
    }

    fn warning(&mut self, code: Code, message: String, remedy: impl Into<Hint>) {
        self.add(Severity::Warning, code, message, remedy);
    }

    fn add(&mut self, severity: Severity, code: Code, message: String, remedy: impl Into<Hint>) {
        self.found.push(Finding::new(severity, code, Subject::outbox(self.outbox), message, remedy));
    }

    fn child(&mut self, Target { name, .. }: &Target) {
        self.warning(
            codes::OUTBOX_INHERITANCE_CHILD,
            format!("{name} inherits from the outbox, and rows inserted into it are not published"),
            format!("configure {name} as an outbox too, or use PARTITION BY instead of INHERITS"),
        );
    }

    fn not_a_table(&mut self, target: &Target) {
        let kind = match target.kind {
            'v' => "a view",
            'm' => "a materialized view",
            'f' => "a foreign table",
            _ => "not a table",
        };
        self.error(
            codes::OUTBOX_NOT_A_TABLE,
            format!("the outbox is {kind}, and PostgreSQL can publish only local tables"),
            "set outbox.table to the table that stores the rows",
        );
    }

    fn storage(&mut self, target: &Target) {
        let (table, quoted, outbox) = (describe_target(target), quote_table(&target.name), quote_table(self.outbox));
        // A partitioned table stores no rows, so the persistence of one in the middle of the tree does not matter.
        if target.is_unlogged && (target.link == Link::Outbox || target.kind == 'r') {
            self.error(
                if target.link == Link::Outbox { codes::OUTBOX_UNLOGGED } else { codes::OUTBOX_PARTITION_UNLOGGED },
                format!("{table} is unlogged, so its rows never reach the WAL"),
                Hint::new("run: ").sql(format!("ALTER TABLE {quoted} SET LOGGED")).also(missed_rows_hint()),
            );
        }
        if target.kind == 'f' {
            self.error(
                codes::OUTBOX_PARTITION_FOREIGN,
                format!("{table} is a foreign table, so its rows never reach this server's WAL"),
                format!("detach it from {outbox}, or replace it with a local partition"),
            );
        }
        if target.is_detaching {
            self.warning(
                codes::OUTBOX_PARTITION_DETACHING,
                format!("{table} is being detached, and rows inserted directly into it will not be published"),
                format!(
                    "insert into the outbox instead; if the detach was interrupted, finish it by running ALTER TABLE \
                     on the parent with DETACH PARTITION {quoted} FINALIZE"
                ),
            );
        }
        if let Some(method) = target.access_method.as_ref().filter(|_| target.kind == 'r') {
            self.warning(
                codes::OUTBOX_ACCESS_METHOD,
                format!(
                    "{table} uses the access method {}, which may not support logical decoding",
                    quote_identifier(method)
                ),
                "check that a test row is published, or store the table with the heap access method",
            );
        }
    }

    fn diversions(&mut self, target: &Target) {
        let (table, quoted) = (describe_target(target), quote_table(&target.name));
        for name in &target.rules {
            let rule = quote_identifier(name);
            let drop = Hint::new("run: ").sql(format!("DROP RULE {rule} ON {quoted}"));
            // A rule on a partition does not apply to rows that are inserted through its parent.
            if target.link == Link::Outbox && target.replacing_rules.contains(name) {
                self.error(
                    codes::OUTBOX_RULE_REPLACES_INSERTS,
                    format!("the DO INSTEAD rule {rule} replaces every INSERT, so no row reaches the table"),
                    drop.text(", or set outbox.table to the table that receives the rows"),
                );
            } else {
                self.warning(
                    codes::OUTBOX_RULE_DIVERTS_INSERTS,
                    format!("the DO INSTEAD rule {rule} diverts inserts from {table}"),
                    Hint::new("diverted rows are published only if they go to another outbox; to keep them here, ")
                        .append(drop),
                );
            }
        }
        for trigger in &target.triggers {
            self.warning(
                codes::OUTBOX_TRIGGER_MAY_SKIP_ROWS,
                format!(
                    "the BEFORE INSERT trigger {} on {table} may return NULL, which skips the row without an error",
                    quote_identifier(trigger)
                ),
                "make sure that its function returns NEW for every row that must be published",
            );
        }
    }
}

fn describe_target(target: &Target) -> String {
    match target.link {
        Link::Outbox => "the table".to_owned(),
        Link::Partition | Link::Child => format!("the partition {}", target.name),
    }
}
