//! Remembers the events that a topic without subscribers may have discarded, until they are replayed or given up.
//!
//! Each loss is an unfinished entry of `walpost.history`.

use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history::facts::Facts;
use walpost_postgres::own_records::history::{self, Start};
use walpost_sink::{Discarded, EXEMPT_KEY, RecordLoss};

use super::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::hint::quoted;
use crate::telemetry::findings::is_raised;

const OPERATION: &str = "discarded events";

/// A row's time precedes its commit by the length of its transaction.
const MARGIN: Duration = Duration::from_mins(5);

/// How long the relay shows a loss by itself. Its checks, which run each minute, then read the entry.
const UNTIL_CHECKED: Lifetime = Lifetime::For(Duration::from_secs(70));

const MAX_ENTRIES: usize = 10_000;

/// The events of a topic from some time on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) topic: String,
    pub(crate) since: Timestamp,
}

impl Loss {
    fn finding(&self) -> Finding {
        let topic = quoted(&self.topic);
        let message = "it has lost its last subscriber, and may have discarded events that it had acknowledged";
        let hint = Hint::new("once it has a subscriber, run: ")
            .walpost(format!("replay --topic {topic} --since {} --yes", self.since.to_rfc3339()))
            .text(". To accept the loss, run: ")
            .walpost(format!("init --accept-discarded {topic}"));
        Finding::error(codes::DESTINATION_DISCARDS, Subject::other(format!("topic {}", self.topic)), message, hint)
    }
}

/// Returns the function with which a sink records its losses.
pub(crate) fn recorder(settings: &Settings) -> RecordLoss {
    let settings = Arc::new(settings.clone());
    Arc::new(move |discarded| Box::pin(record(Arc::clone(&settings), discarded)))
}

/// Returns `false` if another attempt may succeed.
async fn record(settings: Arc<Settings>, discarded: Discarded) -> bool {
    let oldest = Timestamp::from_unix_micros(discarded.oldest_timestamp_ms.saturating_mul(1000)).unwrap_or_default();
    let loss = Loss { topic: discarded.topic.to_string(), since: oldest.before(MARGIN).max(Timestamp::default()) };
    let finding = loss.finding();
    if !is_raised(&finding) {
        log_finding!(&finding);
    }
    lasting::show(finding.clone(), UNTIL_CHECKED);
    match store(&settings, &loss, discarded.events).await {
        Ok(true) => {}
        // Other checks report the missing table.
        Ok(false) => lasting::show(finding, Lifetime::UntilCleared),
        Err(error) => {
            tracing::debug!(reason = chain(&error), "cannot record the discarded events");
            return false;
        }
    }
    true
}

/// Returns `false` if the role cannot use the table.
async fn store(settings: &Settings, loss: &Loss, events: u64) -> Result<bool, PostgresError> {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    if !RelayTable::History.is_usable(&sql).await? {
        return Ok(false);
    }
    let start = Start {
        relay: settings.name(),
        operation: OPERATION,
        // An instance of 0.8.0 reads the loss from this text.
        subject: &format!("{}, since {}", loss.topic, loss.since.to_rfc3339()),
        note: None,
        operator: "walpost",
        pruned_before: None,
        facts: Some(&Facts::Discarded { topic: loss.topic.clone(), since: loss.since.postgres_micros() }),
    };
    let id = history::begin(&sql, start).await?;
    history::update(&sql, id, events, None, false).await?;
    Ok(true)
}

/// Returns the open losses with the IDs of their entries, the earliest first.
pub(crate) async fn open(sql: &Session, settings: &Settings) -> Result<Vec<(i64, Loss)>, PostgresError> {
    let mut keys = settings.destination().into_iter().flat_map(|destination| destination.kind.keys());
    let can_discard = keys.any(|key| key.name == EXEMPT_KEY.name);
    if !can_discard || !RelayTable::History.is_usable(sql).await? {
        return Ok(Vec::new());
    }
    let mut losses = Vec::new();
    for entry in history::with_events(sql, settings.name(), &[OPERATION], None, MAX_ENTRIES).await? {
        if let Some(Facts::Discarded { topic, since }) = entry.facts
            && entry.finished_at.is_none()
        {
            losses.push((entry.id, Loss { topic, since: Timestamp::from_postgres_micros(since) }));
        }
    }
    losses.sort_by_key(|(_, loss)| loss.since);
    Ok(losses)
}

/// Returns one error for each topic with an open loss.
pub(crate) async fn findings(sql: &Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let mut findings: Vec<Finding> = Vec::new();
    for (_, loss) in open(sql, settings).await? {
        let finding = loss.finding();
        if !findings.iter().any(|earlier| earlier.is_same_problem(&finding)) {
            findings.push(finding);
        }
    }
    Ok(findings)
}

/// Ends the reports about these losses.
pub(crate) async fn close(settings: &Settings, losses: &[(i64, Loss)]) -> Result<(), PostgresError> {
    if losses.is_empty() {
        return Ok(());
    }
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    for (id, _) in losses {
        history::end(&sql, *id, true).await?;
    }
    Ok(())
}
