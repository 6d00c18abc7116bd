//! Keeps a changed sink from consuming events that the previous one still expects.
//!
//! A slot and a polled table each have one position, whichever sink reads from it. Events that go to `stdout` or `null`
//! therefore never reach the broker, so that change needs a confirmation. Any other change is only logged.

use walpost_core::codes;
use walpost_core::continuity::Occasion;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};

use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::destination::{self, Destination};

use super::publisher::source;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::config::settings::{Backfill, Sink};
use crate::exit::CommandError;
use crate::operations::reconfiguring::observed::{self, ADDRESS_PARTITIONS};
use crate::operations::reconfiguring::switch;
use crate::operations::recovering::{backfill, continuity};
use crate::operations::rows::coverage;

/// Returns an error for each change of the sink or the mode that needs a confirmation, and a warning for any other.
pub(crate) async fn changes(sql: &sql::Session, settings: &Settings) -> Result<Vec<Finding>, PostgresError> {
    let previous = previous(sql, settings).await?;
    let has_left_kafka = has_left_kafka(settings, previous.as_ref());
    let mut findings = Vec::from_iter(sink_change(settings, previous));
    findings.extend(switch::findings(sql, settings, has_left_kafka).await?);
    for finding in findings.iter_mut().filter(|_| settings.confirms_change) {
        finding.severity = Severity::Warning;
        finding.hint = Hint::default();
    }
    findings.extend(partition_change(sql, settings).await?);
    Ok(findings)
}

/// Warns that `{partition}` in an address now moves keys.
async fn partition_change(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    let Some(destination) = settings.destination() else { return Ok(None) };
    let now = destination.partitions();
    let before: Option<u32> = observed::load(sql, settings, ADDRESS_PARTITIONS).await?;
    let Some(before) = before.filter(|before| *before != now) else { return Ok(None) };
    let message = format!(
        "the setting was {before} and is now {now}, so a consumer that has not caught up can read a key's new events \
         before its old ones"
    );
    let subject = format!("sink.{}.partitions", settings.sink_type());
    Ok(Some(Finding::warning(
        codes::TOPIC_PARTITIONS_CHANGED,
        subject,
        message,
        "let the consumers read the older events first",
    )))
}

/// Returns the error for open dead letters in Kafka that this configuration cannot reach.
pub(crate) async fn abandoned_dead_letters(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Option<Finding>, PostgresError> {
    let has_left_kafka = has_left_kafka(settings, previous(sql, settings).await?.as_ref());
    switch::abandoned_topic(sql, settings, has_left_kafka).await
}

fn has_left_kafka(settings: &Settings, previous: Option<&Destination>) -> bool {
    settings.kafka().is_none() && previous.is_some_and(|previous| previous.sink == "kafka")
}

fn sink_change(settings: &Settings, previous: Option<Destination>) -> Option<Finding> {
    let current = current(settings);
    let previous = previous.filter(|previous| *previous != current)?;
    if previous.sink == current.sink && !settings.knows_sink_address() {
        return None;
    }
    let source = source(settings);
    let moved = format!("the events of {source} went to {}, and would now go to {}", previous.place, current.place);
    if is_broker(&previous) && !is_broker(&current) {
        let message = format!("{moved}, so the broker would never receive them");
        let remedy = Hint::new(
            "restore sink.type, or confirm the change by adding --confirm-sink-change once. To look at records, run: ",
        )
        .walpost("tail");
        return Some(Finding::error(codes::SINK_CHANGE_UNCONFIRMED, "sink.type", message, remedy));
    }
    let message = format!("{moved}, and earlier events are not published again");
    Some(Finding::warning(codes::SINK_CHANGED, "sink", message, backfill_remedy(settings)))
}

/// A backfill keeps its progress, so the new sink lacks the rows that it has already published.
fn backfill_remedy(settings: &Settings) -> String {
    let restart = |configured: &Backfill| backfill::restart_statement(settings, &configured.table);
    let statements: Vec<String> = settings.backfills().into_iter().map(restart).collect();
    if statements.is_empty() {
        return String::new();
    }
    format!("to backfill the new sink from the start, run this and restart the relay: {}", statements.join("; "))
}

/// Returns the error for a change that needs a confirmation.
pub(crate) async fn refusal(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    Ok(changes(sql, settings).await?.into_iter().find(|finding| finding.severity == Severity::Error))
}

/// Records the sink and the mode of a relay that is about to publish, and logs a change. The caller has checked for a
/// [`refusal`]. `walsender` is the process that streams to it.
pub(crate) async fn adopt(
    sql: &sql::Session,
    settings: &Settings,
    walsender: Option<u32>,
) -> Result<(), PostgresError> {
    for finding in changes(sql, settings).await? {
        log_finding!(&finding);
        // The operator has made the change, and usually on purpose.
        lasting::show_setting(finding, Lifetime::HOUR);
    }
    if destination::load(sql, &source(settings)).await? != Some(current(settings)) {
        destination::store(sql, &source(settings), &current(settings)).await?;
    }
    switch::adopt(sql, settings, walsender).await?;
    let Some(destination) = settings.destination() else { return Ok(()) };
    observed::store(sql, settings, ADDRESS_PARTITIONS, &destination.partitions()).await
}

/// Records the sink during setup. A source that is not new keeps the one that it had.
pub(crate) async fn set_up(sql: &sql::Session, settings: &Settings, is_new: bool) -> Result<(), PostgresError> {
    let previous = previous(sql, settings).await?.filter(|_| !is_new);
    // The relay records it at its first start.
    if previous.is_none() && !settings.knows_sink_address() {
        return Ok(());
    }
    destination::store(sql, &source(settings), &previous.unwrap_or_else(|| current(settings))).await
}

/// Records the configured sink, whatever the previous one was, and lets this process make any other change.
pub(crate) async fn confirm(settings: &mut Settings) -> Result<(), CommandError> {
    settings.confirms_change = true;

    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    destination::store(&sql, &source(settings), &current(settings)).await?;
    // Without walpost.destination, the periods are the only record.
    if !settings.is_polling() && sink_change(settings, previous(&sql, settings).await?).is_some() {
        continuity::apply(&sql, settings, Occasion::Skip).await?;
    }
    Ok(())
}

fn current(settings: &Settings) -> Destination {
    Destination { sink: settings.sink_type().to_owned(), place: settings.sink_place() }
}

async fn previous(sql: &sql::Session, settings: &Settings) -> Result<Option<Destination>, PostgresError> {
    let stored = destination::load(sql, &source(settings)).await?;
    if stored.is_some() || settings.is_polling() {
        return Ok(stored);
    }
    // Earlier releases recorded the sink type only in walpost.coverage.
    let periods = coverage::periods(sql, settings).await?;
    let sink = periods.iter().find_map(|period| coverage::sink_of(period, settings));
    let other = sink.filter(|sink| *sink != settings.sink_type());
    Ok(other.map(|sink| Destination { sink: sink.to_owned(), place: sink.to_owned() }))
}

fn is_broker(destination: &Destination) -> bool {
    ![Sink::Stdout.word(), Sink::Null.word()].contains(&destination.sink.as_str())
}
