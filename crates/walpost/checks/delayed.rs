//! Reports the events that an operator has paused, or that a routine change has deferred in WAL mode.

use crate::operations::pausing;
use crate::report::pauses;
use indicatif::HumanDuration;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_postgres::dlq::deferred::WaitingRows;

use super::dlq::DlqStatus;
use super::{Checked, Context};
use crate::config::Settings;
use crate::output::counted;
use crate::telemetry::closed_route;

/// Routes come from rows, so there can be any number. The oldest ones are named.
const MAX_ROUTES: usize = 20;

const CONFIRMATION_TIME: Duration = Duration::from_secs(5);

pub(super) async fn deferred_rows(context: &Context) -> Checked {
    let mut findings = Vec::new();
    for rows in context.waiting_rows().await? {
        let Some(finding) = deferred_finding(&context.configured, rows) else { continue };
        // A row keeps the reason with which it was deferred, also after a pause has begun or ended.
        let pauses = context.pauses().await?;
        let is_paused = finding.topic.as_deref().is_some_and(|topic| pauses.topics.contains_key(topic));
        if !is_paused && finding.codes().all(|code| code != codes::PAUSED) && findings.len() < MAX_ROUTES {
            findings.push(finding);
        }
    }
    if let DlqStatus::Open(tally) = context.dlq().await? {
        let note = |(topic, rows): &(String, u64)| {
            let message = format!("{} behind earlier events of their keys in other topics", events_wait(*rows));
            Finding::note(codes::ROW_DEFERRED, Subject::other(format!("the topic {topic:?}")), message, "")
        };
        findings.extend(tally.following_topics.iter().map(note));
    }
    Ok(findings)
}

pub(super) async fn pauses(context: &Context) -> Checked {
    let note = |(topic, pause)| Finding::of(Severity::Note, "", pauses::problem(topic, pause));
    Ok(context.pauses().await?.all().map(note).collect())
}

/// Reports a process that may send paused events. One that has just started needs a moment to confirm.
pub(super) async fn unconfirmed_pause(context: &Context) -> Checked {
    if context.pauses().await?.is_empty() {
        return Ok(Vec::new());
    }
    let deadline = Instant::now() + CONFIRMATION_TIME;
    loop {
        let (_, names) = pausing::unconfirmed(context.sql().await?, &context.configured).await?;
        if names.is_empty() {
            return Ok(Vec::new());
        }
        if Instant::now() >= deadline {
            return Ok(vec![Finding::of(Severity::Error, "", pausing::unconfirmed_problem(&names))]);
        }
        sleep(CONFIRMATION_TIME / 20).await;
    }
}

fn deferred_finding(settings: &Settings, waiting: &WaitingRows) -> Option<Finding> {
    let deferred = Deferred::from_stored(waiting.reason.as_deref()?)?;
    let problem = closed_route::with_command(settings, deferred.problem());
    let events = counted(waiting.rows, "event");
    let wait = HumanDuration(waiting.age);
    let message = match waiting.rows {
        1 => format!("{events} has waited for {wait}"),
        _ => format!("{events} are waiting, the oldest for {wait}"),
    };
    let Deferred::Behind { is_limited, .. } = deferred else { return Some(closed_route::deferred(message, &problem)) };
    let (code, state) = match is_limited {
        true => (codes::TOPIC_RATE_LIMITED, "it is at its rate limit"),
        false => (codes::ROW_DEFERRED, "it is catching up"),
    };
    Some(Finding::note(code, &problem.subject, format!("{state}; {message}"), ""))
}

fn events_wait(count: u64) -> String {
    if count == 1 { "1 event waits".to_owned() } else { format!("{count} events wait") }
}
