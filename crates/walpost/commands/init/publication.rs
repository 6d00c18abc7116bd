//! `walpost init --alter-publication`: changes a publication in use, and records that no row was skipped.

mod backlog;

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::router::Input;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::{self, OutboxSubject, Publication};
use walpost_postgres::admin::publication_access::{Grant, PublicationAccess, owner_after_narrowing};
use walpost_postgres::admin::publication_change::{OtherReader, PublicationChange, other_readers};
use walpost_postgres::client::sql;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::hint::quoted;
use crate::operations::monitoring::slot_copy;
use crate::operations::reconfiguring::added_outboxes;
use crate::operations::recovering::continuity;
use crate::operations::setting_up::polled::require_wal;
use crate::operations::setting_up::setup::refuse_foreign_code;

/// Longer than the default `deadlock_timeout`, after which an autovacuum gives up its lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Makes the change in each configured publication that needs it, or prints its SQL.
///
/// The operator has confirmed that the readers of `unaffected_slots` use other publications.
pub(crate) async fn alter_publication(
    settings: Settings,
    change: PublicationChange,
    unaffected_slots: &[String],
    is_dry_run: bool,
) -> Outcome {
    require_wal(&settings, "--alter-publication")?;
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    sql.require_own_backend("a change of the publication")?;
    sql.limit_lock_waits(LOCK_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    let publications = affected(&sql, &settings, change).await?;
    if publications.is_empty() {
        report!("{}the publication needs no change", if is_dry_run { "-- " } else { "" });
        return Ok(Exit::Success);
    }
    let command = command_line(change, unaffected_slots, is_dry_run);
    if !is_dry_run {
        for publication in &publications {
            check_access(&sql, &publication.name, change, &command).await?;
        }
    }
    let outboxes = outbox_tables(&sql, &settings).await?;
    let mut statements = Vec::new();
    for publication in &publications {
        let mut readers = other_readers(&sql, settings.slot(), &publication.name).await?;
        readers.retain(|reader| reader.is_reading || !unaffected_slots.contains(&reader.slot));
        refuse_readers(&readers, &publication.name, change, &command)?;
        let owner = owner_after_narrowing(&sql, &publication.name, &outboxes).await?;
        statements.push(change.sql(publication, &Vec::from_iter(&outboxes), &owner));
    }
    backlog::check(&sql, &settings, &publications, change, is_dry_run).await?;
    let script = statements.join(";\n");
    if is_dry_run {
        say!("{script};\n-- dry run: nothing was changed");
        return Ok(Exit::Success);
    }
    // The new entries must not hide an earlier change. A relay that cannot start may have its records from another server.
    if slot_copy::start_state(&sql, &settings).await.is_ok() {
        continuity::record_gaps(&sql, &settings).await?;
    }
    sql.execute_batch(&script).await.map_err(|error| rejection(&error, change, &command))?;
    for publication in &publications {
        report!("the publication \"{}\" now {}", publication.name, result_of(change));
    }
    Ok(Exit::Success)
}

/// Returns the arguments of this invocation.
fn command_line(change: PublicationChange, unaffected_slots: &[String], is_dry_run: bool) -> String {
    let mut command = format!("init --alter-publication {}", change.name());
    if is_dry_run {
        command += " --dry-run";
    }
    for slot in unaffected_slots {
        command += &confirmation(slot);
    }
    command
}

fn confirmation(slot: &str) -> String {
    format!(" --unaffected-slot {}", quoted(slot))
}

fn result_of(change: PublicationChange) -> &'static str {
    match change {
        PublicationChange::OnlyOutboxes => "has only the inserts into the outboxes",
        PublicationChange::AllTables => "has the inserts into all tables",
        PublicationChange::OnlyInserts => "has only inserts",
        PublicationChange::ViaRoot => "sends the rows of a partition under the name of its root table",
    }
}

async fn affected(
    sql: &sql::Session,
    settings: &Settings,
    change: PublicationChange,
) -> Result<Vec<Publication>, CommandError> {
    let names = settings.source().publications();
    let outboxes: Vec<&str> = settings.outboxes().iter().map(|outbox| outbox.table.table.as_str()).collect();
    let mut publications = inspect::publications_around(sql, names, &outboxes).await?;
    if let Some(name) = names.iter().find(|name| publications.iter().all(|found| found.name != **name)) {
        return Err(refusal(
            codes::PUBLICATION_MISSING,
            format!("the publication \"{name}\" does not exist"),
            Hint::run("check"),
        ));
    }
    if change == PublicationChange::OnlyOutboxes && settings.reads(Input::Pattern) {
        let cause = "a table_pattern needs a publication FOR ALL TABLES".to_owned();
        return Err(refusal(codes::PATTERN_NOT_PUBLISHED, cause, Hint::new("keep it, or list each table in the file")));
    }
    // One publication for all tables is enough.
    if change == PublicationChange::AllTables {
        let mut tables = publications.iter().flat_map(|found| &found.tables);
        if let Some(table) = tables.find(|table| table.entry.restriction.is_some()) {
            let cause = format!(
                "{} has a row filter or a column list, and a publication for all tables would send what that excludes",
                table.name
            );
            let hint =
                Hint::new("replace that with a filter in the file, or publish the pattern through a second relay");
            return Err(refusal(codes::PUBLICATION_ROW_FILTER, cause, hint));
        }
        let has_one = publications.iter().any(|found| found.all_tables);
        publications.retain(|found| if has_one { found.all_tables } else { Some(&found.name) == names.first() });
    }
    publications.retain(|found| change.applies_to(found));
    Ok(publications)
}

/// Returns the existing outboxes, including those that another file of this relay lists.
async fn outbox_tables(sql: &sql::Session, settings: &Settings) -> Result<Vec<TableName>, CommandError> {
    let mut tables: Vec<TableName> = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    tables.extend(added_outboxes::unlisted(sql, settings).await?.into_iter().map(|unlisted| unlisted.table));
    let subjects: Vec<OutboxSubject> =
        tables.iter().map(|table| OutboxSubject { table: table.clone(), columns: Vec::new() }).collect();
    let missing = inspect::missing_tables(sql, &subjects).await?;
    tables.retain(|table| !missing.contains(table));
    Ok(tables)
}

/// Fails unless the role can change both the publication and the relay's records. The hint has all the steps.
async fn check_access(
    sql: &sql::Session,
    publication: &str,
    change: PublicationChange,
    command: &str,
) -> Result<(), CommandError> {
    let PublicationAccess { other_owner, missing_grant } = PublicationAccess::read(sql, publication).await?;
    let cause = match (&other_owner, &missing_grant) {
        (None, None) => return Ok(()),
        (None, Some(_)) => "the role cannot update walpost's tables, which record that no row was skipped".to_owned(),
        (Some(owner), _) => format!("the publication \"{publication}\" belongs to the role \"{owner}\""),
    };
    if change == PublicationChange::AllTables {
        return Err(refusal(codes::PUBLICATION_CHANGE_DENIED, cause, as_administrator(command)));
    }
    let mut hint = Hint::default();
    if let Some(Grant { grantor, sql }) = missing_grant {
        hint = Hint::new(format!("as the role \"{grantor}\", run: ")).sql(sql).text("; then ");
    }
    if let Some(owner) = other_owner {
        hint = hint.text(format!("put the URL of the role \"{owner}\" in WALPOST_SOURCE__URL, and "));
    }
    Err(refusal(codes::PUBLICATION_CHANGE_DENIED, cause, hint.text("run: ").walpost(command)))
}

fn as_administrator(command: &str) -> Hint {
    Hint::new("as a superuser, or as the administrator role of a managed service, run: ").walpost(command)
}

/// Fails if there is another reader. The server decodes each change with the publication of its time, so changing the
/// publication back would not repair that reader's stream.
fn refuse_readers(
    readers: &[OtherReader],
    publication: &str,
    change: PublicationChange,
    command: &str,
) -> Result<(), CommandError> {
    if let Some(OtherReader { slot, .. }) = readers.iter().find(|reader| reader.is_reading) {
        let cause = format!("the reader of the slot \"{slot}\" uses the publication \"{publication}\" too");
        let hint = Hint::new("first give that reader a publication of its own");
        return Err(refusal(codes::PUBLICATION_SHARED, cause, hint));
    }
    if readers.is_empty() {
        return Ok(());
    }
    let slots: Vec<String> = readers.iter().map(|reader| format!("\"{}\"", reader.slot)).collect();
    let cause = format!(
        "another slot may read the publication \"{publication}\" ({}), and its reader would {}",
        slots.join(", "),
        harm_of(change)
    );
    let mut confirmed = command.to_owned();
    for reader in readers {
        confirmed += &confirmation(&reader.slot);
    }
    let hint =
        Hint::new("look up the publication in each reader's configuration. If none of them uses this one, run: ");
    Err(refusal(codes::PUBLICATION_SHARED, cause, hint.walpost(confirmed)))
}

fn harm_of(change: PublicationChange) -> &'static str {
    match change {
        PublicationChange::OnlyOutboxes => "lose every later change except the inserts into the outboxes",
        PublicationChange::AllTables => "get the inserts into all tables, and lose every later update and delete",
        PublicationChange::OnlyInserts => "lose every later update, delete and truncate",
        PublicationChange::ViaRoot => "get the rows of partitions under another table name",
    }
}

/// Explains why the server has rejected the change.
fn rejection(error: &PostgresError, change: PublicationChange, command: &str) -> CommandError {
    const INSUFFICIENT_PRIVILEGE: &str = "42501";
    match error.sqlstate() {
        Some(INSUFFICIENT_PRIVILEGE) if change.is_replacement() => {
            let failure = Problem::new(codes::PUBLICATION_CHANGE_DENIED, "nothing was changed").because(error);
            CommandError::refusal(failure.hint(as_administrator(command)))
        }
        _ if error.is_lock_timeout() => {
            let failure = Problem::new(codes::WAITING_FOR_LOCK, "nothing was changed")
                .cause("another session has locked the publication or one of its tables")
                .hint(Hint::new("when its migration or maintenance has finished, run: ").walpost(command));
            CommandError::new(Exit::Unreachable, failure)
        }
        _ => error.into(),
    }
}

fn refusal(code: codes::Code, cause: String, hint: Hint) -> CommandError {
    CommandError::refusal(Problem::new(code, "nothing was changed").cause(cause).hint(hint))
}
