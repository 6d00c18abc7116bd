//! Warns where two events may get the same ID or number, because consumers would discard the second one.

use walpost_core::codes;
use walpost_core::position::Checkpoint;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::{Outbox, covers};
use walpost_core::router::topic::uses_schema;
use walpost_core::table::TableName;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::sequences;

use crate::config::Settings;
use crate::operations::setting_up::patterns;

/// The first tables stand for the other tenants.
const MAX_FINDINGS: usize = 5;
const MAX_COMPARED: usize = 20;

const NUMBERS: &str = "walpost.sequence";
const RAISE_NUMBERS: &str = "raise each aggregate's last_sequence to the last number that its consumers have seen";

/// Says what a failover or a restore could do.
pub(crate) async fn risks(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings = Vec::new();
    for (outbox, sequence) in id_sequences(sql, settings).await? {
        let subject = Subject::outbox(&outbox.table);
        let message = format!(
            "the event IDs come from the sequence {sequence}, so they can repeat after a failover, a restore or a \
             restart of the sequence"
        );
        findings.push(match outbox.router.mapping().id_is_unique {
            true => Finding::warning(
                codes::EVENT_IDS_MAY_REPEAT,
                subject,
                message,
                "remove id_is_unique, or the destination discards such events",
            ),
            false => Finding::note(
                codes::EVENT_IDS_MAY_REPEAT,
                subject,
                message + ", and in other tables",
                "if consumers deduplicate, use UUIDs",
            ),
        });
    }
    // A poller has no checkpoint by which it could notice a restore.
    if settings.is_polling() && sequences::has_event_numbers(sql).await? {
        let message = "event numbers repeat if a failover or a restore loses commits";
        findings.push(Finding::note(
            codes::EVENT_IDS_MAY_REPEAT,
            NUMBERS,
            message,
            format!("in that case, {RAISE_NUMBERS}"),
        ));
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
    let message = "the server was promoted or restored. If it has lost commits, this sequence repeats the values of \
                   published events, and consumers discard the new events";
    for (_, sequence) in id_sequences(sql, &patterns::expand_to(sql, settings, |_| true).await?).await? {
        let name = quote_literal(&sequence);
        let remedy = Hint::new("advance each such sequence as its owner: ")
            .sql(format!("SELECT setval({name}, nextval({name}) + 1000000)"));
        findings.push(Finding::warning(codes::EVENT_IDS_MAY_REPEAT, Subject::other(sequence), message, remedy));
    }
    if sequences::has_event_numbers(sql).await? {
        findings.push(Finding::warning(codes::EVENT_IDS_MAY_REPEAT, NUMBERS, message, RAISE_NUMBERS));
    }
    Ok(findings)
}

/// Two outboxes that take their event IDs from different sequences, and may publish to the same topic.
pub(crate) struct NumberedPair<'a> {
    first: &'a Outbox,
    second: &'a Outbox,
}

/// Returns the first such pair.
pub(crate) async fn separately_numbered<'a>(
    sql: &sql::Session,
    settings: &'a Settings,
) -> Result<Option<NumberedPair<'a>>, PostgresError> {
    if settings.outboxes().len() < 2 {
        return Ok(None);
    }
    let mut numbered: Vec<(&Outbox, String)> = Vec::new();
    for second in settings.outboxes().iter().take(MAX_COMPARED) {
        let id = &second.router.mapping().id_column;
        let Some(sequence) = sequences::of_column(sql, &second.table, id).await? else { continue };
        let is_rival = |(first, other): &&(&Outbox, String)| *other != sequence && may_share_topics(first, second);
        if let Some((first, _)) = numbered.iter().find(is_rival) {
            return Ok(Some(NumberedPair { first, second }));
        }
        numbered.push((second, sequence));
    }
    Ok(None)
}

fn may_share_topics(first: &Outbox, second: &Outbox) -> bool {
    let topic = &first.router.mapping().topic_replacement;
    let differs_by_schema = uses_schema(first.router.mapping()) && first.table.schema != second.table.schema;
    let has_fixed_topic = |outbox: &Outbox| outbox.router.only_topic().is_some();
    let is_same_template = *topic == second.router.mapping().topic_replacement;
    let maps_routes = [first, second].iter().any(|outbox| !outbox.router.mapping().route_mapping.is_empty());
    let is_joined = [first, second].iter().any(|outbox| outbox.router.mapping().shape.topic.is_some());
    ((is_same_template || is_joined) && !differs_by_schema)
        || has_fixed_topic(first) != has_fixed_topic(second)
        || maps_routes
}

impl NumberedPair<'_> {
    pub(crate) fn tables(&self) -> [&TableName; 2] {
        [&self.first.table, &self.second.table]
    }

    /// Returns whether the tables have a fixed topic, or are tenants of one pattern. Otherwise their rows decide.
    pub(crate) fn always_shares_topics(&self, settings: &Settings) -> bool {
        let is_pattern_of_both = |outbox: &Outbox| self.tables().iter().all(|table| covers(&outbox.table, table));
        let is_fixed = self.first.router.only_topic().is_some() && self.second.router.only_topic().is_some();
        is_fixed || settings.all_outboxes().iter().any(is_pattern_of_both)
    }

    pub(crate) fn warning(&self) -> Finding {
        let message = format!(
            "its event IDs come from another sequence than those of {}, and both can go to one topic, where a consumer \
             that deduplicates discards events",
            self.first.table
        );
        let hint = "use UUIDs or one sequence for all tables, or let consumers deduplicate by table and ID";
        Finding::warning(codes::EVENT_IDS_COLLIDE, Subject::outbox(&self.second.table), message, hint)
    }
}

async fn id_sequences<'a>(
    sql: &sql::Session,
    settings: &'a Settings,
) -> Result<Vec<(&'a Outbox, String)>, PostgresError> {
    let mut found = Vec::new();
    for outbox in settings.outboxes().iter() {
        let id = &outbox.router.mapping().id_column;
        if found.len() < MAX_FINDINGS
            && let Some(sequence) = sequences::of_column(sql, &outbox.table, id).await?
        {
            found.push((outbox, sequence));
        }
    }
    Ok(found)
}
