//! `walpost init --alter-publication`: changes a publication in use, and records that no row was skipped.

use walpost_core::internal::{Diagnostic, Hint, codes};
use walpost_core::router::Input;
use walpost_core::table::TableName;
use walpost_postgres::admin::inspect::{self, OutboxSubject, Publication};
use walpost_postgres::client::sql;
use walpost_postgres::internal::continuity::{OtherReader, PublicationChange, other_readers};

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::polled::require_wal;
use crate::operations::rows::coverage;
use crate::operations::setup::refuse_foreign_code;
use crate::operations::{added_outboxes, continuity, slot_copy};
use crate::output;

/// Makes the change in each configured publication that needs it, or prints its SQL.
pub(crate) async fn alter_publication(settings: Settings, change: PublicationChange, is_dry_run: bool) -> Outcome {
    require_wal(&settings, "--alter-publication")?;
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    refuse_foreign_code(&sql, &settings).await?;
    let publications = affected(&sql, &settings, change).await?;
    if publications.is_empty() {
        report!("{}the publication needs no change", if is_dry_run { "-- " } else { "" });
        return Ok(Exit::Success);
    }
    let outboxes = outbox_tables(&sql, &settings).await?;
    let mut statements = Vec::new();
    for publication in &publications {
        check_other_readers(&sql, &settings, &publication.name).await?;
        statements.push(change.sql(publication, &Vec::from_iter(&outboxes)));
    }
    let script = statements.join(";\n");
    if is_dry_run {
        say!("{script};\n-- dry run: nothing was changed");
        return Ok(Exit::Success);
    }
    // The new entries must not hide an earlier change. A relay that cannot start may have its records from another server.
    if slot_copy::start_state(&sql, &settings).await.is_ok() {
        continuity::record_gaps(&sql, &settings).await?;
    }
    sql.execute_batch(&script).await?;
    for publication in &publications {
        report!("the publication \"{}\" now {}", publication.name, result_of(change));
    }
    Ok(Exit::Success)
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
    let mut publications = coverage::publications(sql, settings).await?;
    let names = settings.source().publications();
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

async fn check_other_readers(sql: &sql::Session, settings: &Settings, publication: &str) -> Result<(), CommandError> {
    for OtherReader { slot, is_reading } in other_readers(sql, settings.slot(), publication).await? {
        if is_reading {
            let cause = format!("the reader of the slot \"{slot}\" uses the publication \"{publication}\" too");
            return Err(refusal(
                codes::PUBLICATION_SHARED,
                cause,
                Hint::new("first give that reader a publication of its own"),
            ));
        }
        let what =
            format!("the reader of the slot \"{slot}\" is affected too if it uses the publication \"{publication}\"");
        let cause = "the server shows the publications only of a running reader, and only to a privileged role";
        output::warning(&Diagnostic::new(codes::PUBLICATION_SHARED, what).cause(cause));
    }
    Ok(())
}

fn refusal(code: codes::Code, cause: String, hint: Hint) -> CommandError {
    CommandError::because(Exit::SourceRefused, Diagnostic::new(code, "nothing was changed").cause(cause).hint(hint))
}
