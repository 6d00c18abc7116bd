//! Turns an inspection into findings, each with a remedy.

mod bypass;
mod coverage;
pub mod failover;
mod row_movement;
mod tables;

pub use bypass::bypasses;
pub use coverage::Coverage;
pub(crate) use failover::failover_unsupported;
pub use failover::{failover, patroni, synchronous_name};
pub(crate) use tables::heirs;
pub use tables::{filters, unreferable};
use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::util::nearest::nearest;

use crate::admin::inspect::{
    Inspection, OutboxSubject, OwnTable, Publication, PublishedTable, RelaySubject, Role, Server,
};
use crate::admin::publication_change::PublicationChange;
use crate::admin::publication_sql;
use crate::client::identifier::{quote_identifier, quote_table};

/// Returns all findings for an inspection, the most severe first.
#[must_use]
pub fn findings(inspection: &Inspection, subject: &RelaySubject) -> Vec<Finding> {
    let mut found = Vec::new();
    server(&inspection.server, &mut found);
    capacity(inspection, &mut found);
    role(inspection, &mut found);
    checkpoint_table(inspection, subject, &mut found);
    dead_letter_table(inspection, subject, &mut found);
    publications(inspection, subject, &mut found);
    tables::tables(inspection, subject.with_references, &mut found);
    found.sort_by_key(|finding| std::cmp::Reverse(finding.severity()));
    found
}

fn server(server: &Server, found: &mut Vec<Finding>) {
    if server.version < 140_000 {
        let version = format!("the server is PostgreSQL {}", format_version(server.version));
        found.push(Finding::error(
            codes::POSTGRES_TOO_OLD,
            "server version",
            version,
            "upgrade to PostgreSQL 14 or later",
        ));
    }
    if server.in_recovery {
        found.push(crate::admin::sessions::standby_finding());
    }
    found.extend(no_logical_wal(server));
    if !server.is_direct {
        let message = "the connection goes through a pooler, but WAL mode needs server connections of its own";
        let remedy = "connect directly to PostgreSQL's own port, or use poll mode";
        found.push(Finding::error(codes::POOLER_DETECTED, "source.url", message, remedy));
    }
    found.extend(encoding(&server.encoding));
    if server.max_slot_wal_keep_mb < 0 {
        let message = "WAL retention is unlimited, so the disk fills up if walpost stays down";
        let remedy = Hint::new(
            "a slot that exceeds a limit is lost, so choose a size that covers your longest outage, and run: ",
        )
        .sql("ALTER SYSTEM SET max_slot_wal_keep_size = '20GB'")
        .text(", then separately run: ")
        .sql("SELECT pg_reload_conf()");
        found.push(Finding::warning(codes::WAL_RETENTION_UNLIMITED, "max_slot_wal_keep_size", message, remedy));
    }
    if !server.fsync {
        let message = "fsync is off, so an operating system crash can lose committed rows";
        let remedy = Hint::new("run: ")
            .sql("ALTER SYSTEM SET fsync = on")
            .text(", then separately run: ")
            .sql("SELECT pg_reload_conf()");
        found.push(Finding::warning(codes::FSYNC_OFF, "fsync", message, remedy));
    }
    if server.synchronous_commit == "off" {
        let message =
            "synchronous_commit is off by default, so a crash can lose the latest commits before they are published";
        found.push(Finding::note(
            codes::SYNCHRONOUS_COMMIT_OFF,
            "synchronous_commit",
            message,
            "set it to on for transactions that write to the outbox",
        ));
    }
    found.extend(crate::admin::synchronous::wildcard_finding(&server.synchronous_standbys));
    if server.wal_sender_timeout_ms == 0 {
        let message = "wal_sender_timeout is 0, so walpost sets a timeout for its own session";
        found.push(Finding::note(codes::WAL_SENDER_TIMEOUT_OFF, "wal_sender_timeout", message, ""));
    }
}

/// Reports a database encoding that may not convert to UTF8, which the stream always uses. The server sends nothing
/// after a row that it cannot convert.
#[must_use]
pub fn encoding(name: &str) -> Option<Finding> {
    const SUBJECT: &str = "server_encoding";
    match name {
        // Every LATIN1 byte has a UTF8 equivalent.
        "UTF8" | "LATIN1" => None,
        "SQL_ASCII" => Some(Finding::warning(
            codes::ENCODING_SQL_ASCII,
            SUBJECT,
            "the database encoding is SQL_ASCII, which accepts any bytes as text, and a row that is not valid UTF-8 \
             stops the stream permanently",
            "make sure that all applications write UTF-8 to the outboxes, or move to a UTF8 database",
        )),
        name => Some(Finding::note(
            codes::ENCODING_CONVERTED,
            SUBJECT,
            format!(
                "the database encoding is {name}, so text is converted to UTF8, and a row with bytes that have no UTF8 \
                 equivalent stops the stream permanently"
            ),
            "",
        )),
    }
}

/// Reports a `wal_level` that does not allow logical decoding.
pub(crate) fn no_logical_wal(server: &Server) -> Option<Finding> {
    let message = format!("wal_level is {}, which does not allow logical decoding", server.wal_level);
    let remedy = Hint::new("run: ")
        .sql("ALTER SYSTEM SET wal_level = logical")
        .text(", and restart PostgreSQL, or use poll mode, which needs neither: ")
        .shell("walpost config new --poll --layout debezium --url URL");
    (server.wal_level != "logical").then(|| Finding::error(codes::WAL_LEVEL_NOT_LOGICAL, "wal_level", message, remedy))
}

/// Reports a server that allows no replication connection.
pub(crate) fn no_walsenders(server: &Server) -> Option<Finding> {
    let message = "max_wal_senders is 0, so the server accepts no replication connections";
    let remedy = Hint::new("run: ").sql("ALTER SYSTEM SET max_wal_senders = 10").text(", and restart PostgreSQL");
    (server.max_senders == 0).then(|| Finding::error(codes::WALSENDERS_DISABLED, "max_wal_senders", message, remedy))
}

pub(crate) fn no_room_for_a_slot(server: &Server) -> Option<Finding> {
    Some(Finding::of(Severity::Error, "max_replication_slots", server.slots_exhausted()?))
}

fn capacity(inspection: &Inspection, found: &mut Vec<Finding>) {
    let server = &inspection.server;
    found.extend(no_room_for_a_slot(server).filter(|_| inspection.slot.is_none()));
    // If the relay is streaming, one of the walsenders is its own.
    let is_streaming = inspection.slot.as_ref().is_some_and(|slot| slot.active_pid.is_some());
    if let Some(finding) = no_walsenders(server) {
        found.push(finding);
    } else if !is_streaming && server.senders >= server.max_senders {
        let message = format!("all {} walsenders are in use", server.max_senders);
        found.push(Finding::error(
            codes::WALSENDERS_EXHAUSTED,
            "max_wal_senders",
            message,
            "raise max_wal_senders and restart PostgreSQL",
        ));
    }
}

/// Reports a role that lacks the replication privilege.
#[must_use]
pub fn no_replication(role: &Role) -> Option<Finding> {
    let message = format!("the role \"{}\" lacks the REPLICATION attribute", role.name);
    let remedy = Hint::new("run: ")
        .sql(format!("ALTER ROLE {} REPLICATION", quote_identifier(&role.name)))
        .text(", or grant the provider's replication role on a managed service");
    (!role.may_replicate).then(|| Finding::error(codes::ROLE_LACKS_REPLICATION, "source.url", message, remedy))
}

fn role(inspection: &Inspection, found: &mut Vec<Finding>) {
    if let Some(mut finding) = no_replication(&inspection.role) {
        // With REPLICATION, the application could decode every table of the server.
        if inspection.tables.iter().any(|table| table.found.as_ref().is_some_and(|table| table.is_owned)) {
            finding.hint = Hint::new(
                "this role owns the outbox, so name the relay's own role in source.url instead. If there is none yet, \
                 create it with: ",
            )
            .sql("CREATE ROLE walpost LOGIN REPLICATION PASSWORD '…'")
            .text(", and then, ")
            .append(Hint::grant_to("walpost"));
        }
        found.push(finding);
    } else if let Some(error) = &inspection.replication_refused {
        // The SQL connection works, so the hint for an unreachable server does not fit.
        let cause = if error.needs_operator() { error.problem() } else { error.problem().without_hint() };
        let message = "cannot open a replication connection";
        let hint = if inspection.server.senders >= inspection.server.max_senders {
            "raise max_wal_senders and restart PostgreSQL"
        } else {
            "connect directly to PostgreSQL, and check that the server and the network allow a second connection"
        };
        found.push(Finding::error(codes::REPLICATION_REFUSED, "source.url", message, hint).because(cause));
    }
}

/// Checks the privileges on the checkpoint table. The startup comparison reports a missing table.
fn checkpoint_table(inspection: &Inspection, subject: &RelaySubject, found: &mut Vec<Finding>) {
    let Some(table) = inspection.checkpoint_table.as_ref().filter(|_| subject.with_checkpoint_table) else { return };
    found.extend(denied(codes::CHECKPOINT_TABLE_DENIED, "walpost.checkpoint", table, &inspection.role));
}

fn dead_letter_table(inspection: &Inspection, subject: &RelaySubject, found: &mut Vec<Finding>) {
    const NAME: &str = "walpost.dead_letter";
    if !subject.with_dead_letter_table {
        return;
    }
    let Some(table) = &inspection.dead_letter_table else {
        let message = "the table does not exist, so rows cannot be dead-lettered";
        let remedy = match inspection.slot {
            Some(_) => Hint::grant_to(&inspection.role.name)
                .text(". If the table was dropped, that says how to send its failed and deferred events again"),
            None => {
                Hint::run("init").text("; to stop at a bad row instead, set on_bad_row = \"stop\" under [dead_letter]")
            }
        };
        found.push(Finding::error(codes::DLQ_TABLE_MISSING, NAME, message, remedy));
        return;
    };
    found.extend(denied(codes::DLQ_TABLE_DENIED, NAME, table, &inspection.role));
}

/// Reports one of walpost's own tables that the role cannot use.
fn denied(code: Code, name: &str, table: &OwnTable, role: &Role) -> Option<Finding> {
    if table.is_reachable && table.is_writable {
        return None;
    }
    let message = format!("the role \"{}\" cannot read and write the table", role.name);
    Some(Finding::error(code, Subject::other(name), message, Hint::grant_to(&role.name)))
}

/// Whether the relay has lost its slot. `walpost init` then refuses to run, so a hint must not suggest it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotCondition {
    /// The slot is usable, as far as the caller knows.
    Usable,
    /// The slot is missing or invalidated.
    Lost,
}

/// Reports an outbox whose rows the stream would silently skip. The relay must then refuse to start, or its position
/// would advance past those rows.
///
/// If a publication is missing, PostgreSQL 18 only logs a warning and sends nothing. Earlier versions end the stream at
/// the first row. `missing` lists the outboxes whose tables do not exist.
#[must_use]
pub fn unpublished_outbox(
    publications: &[Publication],
    missing: &[TableName],
    subject: &RelaySubject,
    slot: SlotCondition,
) -> Option<Finding> {
    let finding = match first_unpublished(publications, subject)? {
        Absent::Publication(name) => no_publication(name, &[], Some(subject)),
        Absent::Outbox(table) if missing.contains(table) => {
            let message = "the table no longer exists, so its rows would be skipped";
            let remedy =
                Hint::new("recreate the table (if it was renamed, rename it back or correct outbox.table), then run: ")
                    .walpost("init")
                    .text(", which publishes it");
            Finding::error(codes::OUTBOX_TABLE_MISSING, Subject::outbox(table), message, remedy)
                .also(missed_rows_hint())
        }
        Absent::Outbox(table) => {
            let message = "no publication in source.publication publishes inserts under this table's name, so its rows \
                           would be skipped";
            let remedy = publish_hint(table, publications, subject, slot);
            Finding::error(codes::OUTBOX_NOT_PUBLISHED, Subject::outbox(table), message, remedy)
        }
    };
    Some(finding)
}

/// Only the report of the gap knows which command fits the table, the slot and the destination.
fn missed_rows_hint() -> Hint {
    Hint::new("to see how to send the missed rows, then run: ").walpost("status")
}

/// Like [`unpublished_outbox`], for a relay that has no slot and no checkpoint yet.
///
/// No rows have been skipped, so no repair is needed.
#[must_use]
pub fn unprepared(publications: &[Publication], missing: &[TableName], subject: &RelaySubject) -> Option<Finding> {
    let absent = first_unpublished(publications, subject)?;
    if let Some(table) = missing.first() {
        let remedy =
            Hint::new("correct outbox.table, or create the reference table with: ").walpost("init --with-outbox");
        return Some(Finding::error(
            codes::OUTBOX_TABLE_MISSING,
            Subject::outbox(table),
            "the table does not exist",
            remedy,
        ));
    }
    Some(match absent {
        Absent::Publication(name) => no_publication(name, &[], None),
        Absent::Outbox(table) => {
            let message = "no publication in source.publication publishes inserts under this table's name";
            Finding::error(
                codes::OUTBOX_NOT_PUBLISHED,
                Subject::outbox(table),
                message,
                publish_hint(table, publications, subject, SlotCondition::Usable),
            )
        }
    })
}

/// A publication that does not exist, or an outbox that no publication covers.
enum Absent<'a> {
    Publication(&'a str),
    Outbox(&'a TableName),
}

fn first_unpublished<'a>(publications: &[Publication], subject: &'a RelaySubject) -> Option<Absent<'a>> {
    let missing = subject.publications.iter().find(|name| !publications.iter().any(|found| found.name == **name));
    if let Some(name) = missing {
        return Some(Absent::Publication(name));
    }
    let is_published = |outbox: &&OutboxSubject| {
        let carries = |published: &PublishedTable| published.name == outbox.table;
        publications.iter().any(|publication| publication.inserts && publication.tables.iter().any(carries))
    };
    subject.outboxes.iter().find(|outbox| !is_published(outbox)).map(|outbox| Absent::Outbox(&outbox.table))
}

/// Returns the hint for an outbox that none of these publications covers.
fn publish_hint(outbox: &TableName, publications: &[Publication], subject: &RelaySubject, slot: SlotCondition) -> Hint {
    if let Some(publication) = publications.iter().find(|publication| !publication.inserts && publication.has(outbox)) {
        return Hint::new("run: ").sql(publication.publish_inserts_sql());
    }
    if let Some(by_leaf) = publications.iter().find(|publication| !publication.via_root && publication.has(outbox)) {
        return Hint::new("run: ").sql(by_leaf.publish_via_root_sql());
    }
    if publications.iter().any(|publication| publication.has(outbox)) {
        // The table may be a partition, unlogged or a view. Only its own catalog entry shows which.
        return Hint::new("to see why PostgreSQL does not publish this table, run: ").walpost("check");
    }
    match subject.publications.first() {
        Some(first) if slot == SlotCondition::Lost => {
            let add = format!("ALTER PUBLICATION {} ADD TABLE {}", quote_identifier(first), quote_table(outbox));
            Hint::new("run: ").sql(add)
        }
        _ => Hint::run("init").text(", which adds it"),
    }
}

/// Reports a missing publication. `known` lists the existing publications, and `read_by` is set if the slot exists.
fn no_publication(name: &str, known: &[String], read_by: Option<&RelaySubject>) -> Finding {
    let message = format!("the publication \"{name}\" does not exist");
    let tables =
        |subject: &'_ RelaySubject| subject.outboxes.iter().map(|outbox| outbox.table.clone()).collect::<Vec<_>>();
    let remedy = read_by.map_or(Hint::run("init"), |subject| publication_sql::dropped_hint(name, &tables(subject)));
    let remedy = meant_or(name, known, "source.publication", remedy);
    Finding::error(codes::PUBLICATION_MISSING, "source.publication", message, remedy)
}

/// Returns the hint for a name that does not exist: `remedy`, preceded by a suggestion if a similar name is known.
#[must_use]
pub fn meant_or(name: &str, known: &[String], key: &str, remedy: Hint) -> Hint {
    match nearest(name, known.iter().map(String::as_str)) {
        Some(meant) => Hint::new(format!("if you meant \"{meant}\", correct {key}; otherwise ")).append(remedy),
        None => remedy,
    }
}

fn publications(inspection: &Inspection, subject: &RelaySubject, found: &mut Vec<Finding>) {
    for name in &subject.publications {
        match inspection.publications.iter().find(|publication| publication.name == *name) {
            Some(publication) => self::publication(publication, found),
            None => {
                let slot_database = inspection.slot.as_ref().and_then(|slot| slot.database.as_ref());
                let read_by = (slot_database == Some(&inspection.server.database)).then_some(subject);
                found.push(no_publication(name, &inspection.publication_names, read_by));
            }
        }
    }
}

fn publication(publication: &Publication, found: &mut Vec<Finding>) {
    let subject = Subject::Publication(publication.name.as_str().into());
    if publication.all_tables {
        let remedy = Hint::new("if no other subscriber uses it, ").append(PublicationChange::OnlyOutboxes.hint());
        found.push(Finding::warning(codes::PUBLICATION_ALL_TABLES, &subject, publication_sql::ALL_TABLES_COST, remedy));
    }
    // The members of such a publication are those of its EXCEPT clause.
    if publication.all_tables && !publication.members.is_empty() {
        let message = "the publication has an EXCEPT clause. If an outbox is in it even briefly, its rows are skipped \
                       without a trace, and a prune removes them";
        let remedy =
            Hint::new("give walpost a publication without exceptions, or ").append(PublicationChange::AllTables.hint());
        found.push(Finding::warning(codes::PUBLICATION_HAS_EXCEPTIONS, &subject, message, remedy));
    }
    if !publication.inserts {
        let remedy = Hint::new("run: ").sql(publication.publish_inserts_sql());
        found.push(Finding::error(
            codes::PUBLICATION_WITHOUT_INSERTS,
            &subject,
            "the publication does not publish inserts, so walpost would receive no rows",
            remedy,
        ));
    }
    let extra: Vec<&str> =
        [(publication.updates, "update"), (publication.deletes, "delete"), (publication.truncates, "truncate")]
            .into_iter()
            .filter_map(|(is_published, name)| is_published.then_some(name))
            .collect();
    if publication.inserts && !extra.is_empty() {
        let message = format!(
            "the publication also publishes {}, which adds server load although walpost uses only inserts",
            extra.join(", ")
        );
        let remedy = Hint::new("if no other subscriber uses it, ").append(PublicationChange::OnlyInserts.hint());
        found.push(Finding::warning(codes::PUBLICATION_EXTRA_OPERATIONS, &subject, message, remedy));
    }
}

/// Formats a `server_version_num`, for example 150018 as `15.18`.
fn format_version(version: i32) -> String {
    if version >= 100_000 {
        format!("{}.{}", version / 10_000, version % 10_000)
    } else {
        format!("{}.{}.{}", version / 10_000, version / 100 % 100, version % 100)
    }
}

#[cfg(test)]
mod tests;
