//! `walpost status` in poll mode: the unsent rows, and the instances that share them.

mod progress;

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::internal::codes::POLL_NEWEST_ROWS_DEAD;
use walpost_postgres::poll::Summary;
use walpost_postgres::poll::internal::hazards;

use super::relay::{self, Readiness};
use super::{StatusFormat, guard_warning, reconcile_warning, report};
use crate::commands::dlq::{age, printable};
use crate::commands::hint::command;
use crate::exit::{CommandError, Exit};
use crate::operations::destination;
use crate::operations::polled::{Polled, STATEMENT_TIMEOUT};
use crate::operations::setup::SetupError;
use crate::operations::trial::statuses;
use crate::telemetry::guard::Assessment;

/// The output of `--json`. The field names are a stable interface, and the first five are those of WAL mode.
#[derive(Serialize)]
struct Report<'a> {
    relay: &'a str,
    healthy: bool,
    findings: &'a [String],
    notes: &'a [String],
    endpoint: Option<&'a Value>,
    /// Null if the database cannot be queried.
    poll: Option<Table<'a>>,
}

#[derive(Serialize)]
struct Table<'a> {
    pending: u64,
    scheduled: u64,
    retrying: u64,
    parked: u64,
    dead: u64,
    oldest_pending_seconds: Option<f64>,
    /// The number of buckets that each running instance holds.
    instances: BTreeMap<&'a str, u64>,
}

pub(super) async fn status(polled: Polled<'_>, format: StatusFormat) -> Exit {
    let query = async {
        let sql = polled.connect(STATEMENT_TIMEOUT).await?;
        let table = polled.open(&sql, None).await?;
        let refusal = destination::refusal(&sql, polled.settings).await?;
        let summary = table.summary(&sql).await?;
        let mut problems = Vec::from_iter(refusal);
        let mut notes = hazards(&sql, &table).await?;
        for finding in statuses::findings(&sql, polled, table.shape()).await? {
            let is_problem = finding.severity == Severity::Error || POLL_NEWEST_ROWS_DEAD.is_code_of(&finding.sentence);
            if is_problem { problems.push(finding) } else { notes.push(finding) }
        }
        problems.extend(progress::problems(&sql, polled, &table, &summary).await?);
        Ok::<_, SetupError>((summary, notes, problems))
    };
    let (summary, relay) = tokio::join!(query, relay::query(polled.settings));
    let mut notes = Vec::new();
    let (summary, mut findings) = match summary {
        Ok((summary, hazards, problems)) => {
            notes.extend(hazards.iter().map(Finding::without_severity));
            (Some(summary), problems.iter().map(Finding::without_severity).collect())
        }
        Err(error) => (None, CommandError::from(error).coded_messages()),
    };
    findings.extend(relay.reasons());
    if relay.reasons().is_empty() && summary.as_ref().is_some_and(|summary| summary.instances.is_empty()) {
        findings.push(format!(
            "[poll_no_instance] no relay is polling {}, or none can reach its sink; check the relay's log, or run: {}",
            polled.outbox.table,
            command("run")
        ));
    }
    let pending = summary.as_ref().map(|summary| summary.pending + summary.retrying + summary.parked + summary.dead);
    findings.extend(guard_warning(pending.and_then(|rows| Assessment::of_rows(polled.settings.guard(), rows)), &relay));
    findings.extend(reconcile_warning(&relay));
    match format {
        StatusFormat::Table => print_table(polled, summary.as_ref(), &relay, &findings, &notes),
        StatusFormat::Json => print_json(polled, summary.as_ref(), &relay, &findings, &notes),
    }
    if findings.is_empty() { Exit::Success } else { Exit::Unwell }
}

fn print_table(
    polled: Polled<'_>,
    summary: Option<&Summary>,
    relay: &Readiness,
    findings: &[String],
    notes: &[String],
) {
    say!("relay:      {}, polling {}", polled.settings.name(), printable(&polled.outbox.table.to_string()));
    say!("endpoint:   {}", report::endpoint(relay));
    if let Some(Summary { pending, scheduled, retrying, parked, dead, oldest_ready, instances, .. }) = summary {
        let oldest = oldest_ready.map(|oldest| format!(" (the oldest for {})", age(oldest))).unwrap_or_default();
        say!(
            "rows:       {pending} pending{oldest}, {scheduled} scheduled, {retrying} retrying, {dead} dead, \
             {parked} parked"
        );
        for (name, leases) in instances {
            let share = if polled.options.settings.is_ordered {
                format!(", holds {leases} of 16 buckets")
            } else {
                String::new()
            };
            say!("instance:   {}{share}", printable(name));
        }
    }
    findings.iter().for_each(|finding| say!("problem:    {}", printable(finding)));
    notes.iter().for_each(|note| say!("note:       {}", printable(note)));
    let health = if findings.is_empty() { "healthy" } else { "unhealthy" };
    match summary.is_some_and(|summary| summary.dead + summary.retrying > 0) {
        true => say!("status:     {health}; some rows have failed, so run: {}", command("dlq list")),
        false => say!("status:     {health}"),
    }
}

fn print_json(polled: Polled<'_>, summary: Option<&Summary>, relay: &Readiness, findings: &[String], notes: &[String]) {
    let poll = summary.map(|summary| Table {
        pending: summary.pending,
        scheduled: summary.scheduled,
        retrying: summary.retrying,
        parked: summary.parked,
        dead: summary.dead,
        oldest_pending_seconds: summary.oldest_ready.map(|age| age.as_secs_f64()),
        instances: summary.instances.iter().map(|(name, leases)| (name.as_str(), *leases)).collect(),
    });
    let endpoint = if let Readiness::Responded { response, .. } = relay { Some(response) } else { None };
    let report =
        Report { relay: polled.settings.name(), healthy: findings.is_empty(), findings, notes, endpoint, poll };
    // Converting to a `Value` sorts the keys.
    say!("{}", serde_json::to_value(report).expect("all keys are strings"));
}
