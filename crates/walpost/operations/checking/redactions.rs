//! Notices a redaction rule that has stopped matching, because the application has renamed or moved its value.
//!
//! The counts are stored, because a release often restarts the relay too, and `status` must work without the relay.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_events::redact::matches::{MAX_KINDS, Matches, Streaks};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::observation::Observation;

use crate::config::Settings;
use crate::operations::reconfiguring::publisher::source;

/// How long the last write may delay the exit.
const LIMIT: Duration = Duration::from_secs(2);

/// The streaks of each outbox, by its [`key`].
type Stored = BTreeMap<String, Streaks>;

const REDACTIONS: Observation<Stored> = Observation::new("redactions_1");

/// The name and the rules of each outbox.
type Rules = [(String, Matches)];

/// Includes the rules, so that correcting them ends the warning. A command without the keys has them in another order.
fn key(outbox: &str, matches: &Matches) -> String {
    let mut rules: Vec<&str> = matches.counts().map(|(rule, _)| rule).collect();
    rules.sort_unstable();
    format!("{outbox} {}", rules.join(" "))
}

/// Like [`record`], for a relay that is about to exit.
pub(crate) async fn record_last(settings: &Settings) {
    let rules = &settings.redaction_matches();
    let write = async { record(&settings.connect(LIMIT).await?, settings, rules).await };
    if has_unrecorded(rules)
        && let Ok(Err(error)) = timeout(LIMIT, write).await
    {
        tracing::debug!(reason = chain(&error), "cannot record the matches of the redaction rules");
    }
}

fn has_unrecorded(rules: &Rules) -> bool {
    rules.iter().any(|(_, matches)| !matches.streaks().is_empty())
}

/// Adds the events that this process has redacted since the last call.
pub(crate) async fn record(sql: &sql::Session, settings: &Settings, rules: &Rules) -> Result<(), PostgresError> {
    let mut before: Stored = REDACTIONS.load(sql, &source(settings)).await?.unwrap_or_default();
    // Another task may have stored the events during the load, and its result must stay.
    if !has_unrecorded(rules) {
        return Ok(());
    }
    let mut after = Stored::new();
    for (outbox, matches) in rules {
        let key = key(outbox, matches);
        let mut kinds = before.remove(&key).unwrap_or_default();
        for (kind, later) in std::mem::take(&mut *matches.streaks()) {
            if let Some(streaks) = kinds.get_mut(&kind) {
                for (rule, later) in later {
                    streaks.entry(rule).or_default().append(later);
                }
            } else if kinds.len() < MAX_KINDS && later.values().any(|streak| streak.matched > 0) {
                kinds.insert(kind, later);
            }
        }
        after.insert(key, kinds);
    }
    REDACTIONS.store(sql, &source(settings), &after).await
}

/// Returns a warning for each rule that has stopped matching some kind of event.
pub(crate) async fn findings(
    sql: &sql::Session,
    settings: &Settings,
    rules: &Rules,
) -> Result<Vec<Finding>, PostgresError> {
    let stored: Stored = REDACTIONS.load(sql, &source(settings)).await?.unwrap_or_default();
    let mut findings = BTreeMap::new();
    for (outbox, matches) in rules {
        for (kind, streaks) in stored.get(&key(outbox, matches)).into_iter().flatten() {
            for (rule, streak) in streaks.iter().filter(|(_, streak)| streak.has_stopped()) {
                let message = format!(
                    "the rule matched {} events of {kind:?}, but none of the last {}, so a renamed value may be going \
                     out in plain text",
                    streak.matched, streak.misses
                );
                let dismiss = REDACTIONS.reset_statement(&source(settings));
                let remedy = Hint::new("add a rule for the new name. If the events no longer have the value, run: ")
                    .sql(dismiss);
                let subject = format!("outbox {outbox}, rule {rule}");
                findings.insert(
                    subject.clone(),
                    Finding::warning(codes::REDACTION_STOPPED, Subject::other(subject), message, remedy),
                );
            }
        }
    }
    Ok(findings.into_values().collect())
}
