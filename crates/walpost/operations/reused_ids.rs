//! Warns where two events may get the same ID or number, because consumers would discard the second one.

use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::position::Checkpoint;
use walpost_core::router::outbox::Outbox;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::internal::sequences;

use super::patterns;
use crate::config::Settings;

/// The first tables stand for the other tenants.
const MAX_FINDINGS: usize = 5;

const NUMBERS: &str = "walpost.sequence";
const RAISE_NUMBERS: &str = "raise each aggregate's last_sequence to the last number that its consumers have seen";

/// Says what a failover or a restore could do.
pub(crate) async fn risks(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    for (outbox, sequence) in id_sequences(sql, settings).await? {
        let subject = format!("outbox {}", outbox.table);
        let message = format!(
            "{} the event IDs come from the sequence {sequence}, so they can repeat after a failover, a restore or a \
             restart of the sequence",
            codes::EVENT_IDS_MAY_REPEAT
        );
        findings.push(match outbox.router.extensions().id_is_unique {
            true => Finding::warning(subject, message, "remove id_is_unique, or the destination discards such events"),
            false => Finding::note(subject, message + ", and in other tables", "if consumers deduplicate, use UUIDs"),
        });
    }
    // A poller has no checkpoint by which it could notice a restore.
    if settings.is_polling() && sequences::has_event_numbers(sql).await? {
        let message = "[event_ids_may_repeat] event numbers repeat if a failover or a restore loses commits";
        findings.push(Finding::note(NUMBERS, message, format!("in that case, {RAISE_NUMBERS}")));
    }
    Ok(findings)
}

/// Returns warnings if the server was promoted, restored or replaced since the checkpoint. It may lack commits whose
/// events were published, and a checkpoint in its own table cannot show that.
pub(crate) async fn after_lost_commits(
    sql: &sql::Session,
    settings: &Settings,
    server: &ServerState,
    checkpoint: Option<&Checkpoint>,
) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    if checkpoint.is_none_or(|stored| stored.timeline == server.timeline && server.has_checkpoint(stored)) {
        return Ok(findings);
    }
    let message = "[event_ids_may_repeat] the server was promoted or restored. If it has lost commits, this sequence \
                   repeats the values of published events, and consumers discard the new events";
    for (_, sequence) in id_sequences(sql, &patterns::expand_to(sql, settings, |_| true).await?).await? {
        let name = quote_literal(&sequence);
        let remedy =
            format!("advance each such sequence as its owner: SELECT setval({name}, nextval({name}) + 1000000)");
        findings.push(Finding::warning(sequence, message, remedy));
    }
    if sequences::has_event_numbers(sql).await? {
        findings.push(Finding::warning(NUMBERS, message, RAISE_NUMBERS));
    }
    Ok(findings)
}

async fn id_sequences<'a>(
    sql: &sql::Session,
    settings: &'a Settings,
) -> Result<Vec<(&'a Outbox, String)>, PostgresError> {
    let mut found = Vec::new();
    for outbox in settings.outboxes().iter() {
        let id = &outbox.router.options().table_field_event_id;
        if found.len() < MAX_FINDINGS
            && let Some(sequence) = sequences::of_column(sql, &outbox.table, id).await?
        {
            found.push((outbox, sequence));
        }
    }
    Ok(found)
}
