//! Reports the events that an operator has paused, or that a routine change has deferred in WAL mode.

use crate::operations::pausing;
use crate::report::pauses;
use indicatif::HumanDuration;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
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

const FURTHER_ROUTES: &str = "further topics";

const CONFIRMATION_TIME: Duration = Duration::from_secs(5);

pub(super) async fn deferred_rows(context: &Context) -> Checked {
    let mut findings = Vec::new();
    for rows in context.waiting_rows().await? {
        let Some(finding) = deferred_finding(&context.configured, rows) else { continue };
        // A row keeps the reason with which it was deferred, also after a pause has begun or ended.
        let pauses = context.pauses().await?;
        let is_paused = finding.topic.as_deref().is_some_and(|topic| pauses.topics.contains_key(topic));
        if !is_paused && finding.codes().all(|code| code != codes::PAUSED) {
            findings.push(finding);
        }
    }
    shorten(&mut findings);
    if let DlqStatus::Open(tally) = context.dlq().await? {
        let note = |(topic, rows): &(String, u64)| {
            let message = format!("{} behind earlier events of their keys in other topics", events_wait(*rows));
            Finding::note(codes::ROW_DEFERRED, Subject::other(format!("the topic {topic:?}")), message, "")
        };
        findings.extend(tally.following_topics.iter().map(note));
    }
    Ok(findings)
}

/// Replaces the findings after the first [`MAX_ROUTES`] with one that counts them. It is an error if one of them is.
fn shorten(findings: &mut Vec<Finding>) {
    if findings.len() <= MAX_ROUTES {
        return;
    }
    let further = findings.split_off(MAX_ROUTES);
    let subject = Subject::other(FURTHER_ROUTES);
    let message = format!("events also wait for {}", counted(further.len() as u64, "other topic"));
    let hint = Hint::new("to see them, run: ").walpost("dlq list");
    if further.iter().any(|finding| finding.code == codes::ROWS_DEFERRED) {
        findings.push(Finding::error(codes::ROWS_DEFERRED, subject, message, hint));
    } else {
        findings.push(Finding::note(codes::ROW_DEFERRED, subject, message, hint));
    }
}

/// Returns whether these findings leave out some topics whose events wait.
pub(crate) fn omits_waiting_topics(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.subject.is_same(&Subject::other(FURTHER_ROUTES)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_topic_after_the_named_ones_is_counted_and_stays_an_error() {
        let catching_up = |number| Finding::note(codes::ROW_DEFERRED, Subject::other(format!("{number}")), "", "");
        let mut findings = Vec::from_iter((0..MAX_ROUTES).map(catching_up));
        shorten(&mut findings);
        assert!(!omits_waiting_topics(&findings));

        findings.push(catching_up(MAX_ROUTES));
        findings.push(Finding::error(codes::ROWS_DEFERRED, "closed", "", ""));
        shorten(&mut findings);
        assert!(omits_waiting_topics(&findings));
        let [further] = &findings[MAX_ROUTES..] else { panic!("{findings:?}") };
        assert_eq!(further.severity(), Severity::Error);
        assert!(further.to_string().contains("2 other topics"), "{further}");
    }
}
