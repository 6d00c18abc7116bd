//! Runs the relay's [continuity checks](crate::operations::recovering::continuity), and logs and counts what they find.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::Mutex;
use walpost_core::codes;
use walpost_core::continuity::{
    Assessment, Certainty, Change, Entries, LateEntry, Occasion, OutboxFacts, PlanNotice, ServerPoint,
};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_postgres::Error;
use walpost_postgres::admin::inspect::LateMember;
use walpost_postgres::client::sql;
use walpost_postgres::retention::attachments::Attachments;

use crate::config::Settings;
use crate::operations::recovering::continuity::{Continuity, Planned, report};
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;

/// The session also shows that the server is alive, so once the relay streams, it must not wait for a migration.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// What the last check of this process has seen.
#[derive(Debug, Default)]
pub(super) struct LastCheck {
    read_at: ServerPoint,
    entries: Option<Entries>,
}

/// The checks of one connection. They run one at a time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checker<'a> {
    pub(super) sql: &'a sql::Session,
    pub(super) settings: &'a Settings,
    pub(super) attachments: &'a Attachments,
    pub(super) status: &'a SharedStatus,
    pub(super) last: &'a Mutex<LastCheck>,
}

impl Checker<'_> {
    /// Judges what has happened since a relay last streamed.
    pub(super) async fn start(self, event: Occasion<'_>) -> Result<(), Error> {
        let mut last = self.last.lock().await;
        let is_first_start = last.entries.is_none();
        let planned = self.run(&mut last, event).await?;
        report_adoptions(&planned);
        for notice in &planned.plan.notices {
            match notice {
                // A running relay reports a detach when it happens.
                PlanNotice::Detached(partition) => tracing::warn!(
                    code = "outbox_partition_detached",
                    partition,
                    "a partition was detached while the relay was stopped; rows that are inserted into it are not \
                     published"
                ),
                PlanNotice::Late { table, entry, has_gap } if is_first_start => {
                    let member = LateMember { table: table.clone(), is_added: *entry == LateEntry::Joined };
                    let with_gap = if *has_gap { std::slice::from_ref(table) } else { &[] };
                    events::late_members(&[member], self.settings.outboxes(), with_gap);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Judges what has happened since the last check, and extends the ranges to the horizon. Returns whether every outbox
    /// is streamed.
    pub(super) async fn check(self, horizon: Option<i64>, dormant: &BTreeSet<u32>) -> Result<bool, Error> {
        let mut last = self.last.lock().await;
        let event = Occasion::Check { previous: last.read_at, horizon, dormant };
        let planned = self.run(&mut last, event).await?;
        Ok(planned.catalog.outboxes.iter().all(OutboxFacts::is_streamed))
    }

    /// Returns whether the last check has seen these entries.
    pub(super) async fn knows(self, entries: &Entries) -> bool {
        let last = self.last.lock().await;
        last.entries.as_ref().is_some_and(|known| entries.iter().all(|(name, now)| known.get(name) == Some(now)))
    }

    async fn run(self, last: &mut LastCheck, event: Occasion<'_>) -> Result<Planned, Error> {
        let continuity = Continuity { attachments: Some(self.attachments), ..Continuity::new(self.sql, self.settings) };
        let planned = Box::pin(Continuity { remembered: last.entries.as_ref(), ..continuity }.commit(event)).await?;
        // At the first start, the checks of `status` follow at once.
        if last.entries.is_some() || !planned.stored.keeps_gaps {
            for notice in &planned.plan.notices {
                if let PlanNotice::Changed { table, change, assessment } = notice {
                    self.report_change(table, *change, *assessment, planned.stored.keeps_gaps);
                }
            }
        }
        self.status.lock().open_gaps = planned.plan.gaps.len();
        *last = LastCheck { read_at: planned.catalog.read_at, entries: planned.entries().cloned() };
        let is_start = matches!(event, Occasion::Start { .. });
        if is_start {
            self.sql.limit_lock_waits(LOCK_TIMEOUT).await?;
        }
        match Box::pin(continuity.list(&planned)).await {
            // A range proves nothing until it is listed, and the next check tries again.
            Err(error) if is_start && error.is_lock_timeout() => Ok(planned),
            listed => listed.map(|()| planned),
        }
    }

    fn report_change(self, table: &TableName, change: Change, assessment: Assessment, is_recorded: bool) {
        match (assessment, change) {
            // The first is an ordinary migration, and the others stop the relay with an error of their own.
            (Assessment::Harmless, Change::Rewritten)
            | (_, Change::Unpublished | Change::Bypassed | Change::Diverted) => {}
            (Assessment::Harmless, _) => {
                let message = "its publication was altered, and still includes it";
                log_finding!(&Finding::warning(codes::PUBLICATION_ALTERED, Subject::outbox(table), message, ""), %table);
            }
            (Assessment::Gap(Certainty::Probable), _) => {
                self.status.publication_broke(1);
                events::publication_interrupted(table, is_recorded);
            }
            (Assessment::Gap(Certainty::Possible), _) => {
                report_gap(table, report::describe(table, change, Certainty::Possible), is_recorded);
            }
        }
    }
}

/// Logs the gaps that have opened because the relay takes over, before it streams.
pub(super) fn report_adoptions(planned: &Planned) {
    for notice in &planned.plan.notices {
        let PlanNotice::Adopted { table, change } = notice else { continue };
        let finding = report::describe(table, *change, change.certainty());
        report_gap(table, finding.at_most(Severity::Warning), planned.stored.keeps_gaps);
    }
}

fn report_gap(table: &TableName, finding: Finding, is_recorded: bool) {
    if is_recorded {
        log_finding!(&finding.also(events::recorded_gap_hint()), %table);
    } else {
        let finding = finding.also(Hint::new("if so, stop the relay and run: ").walpost("repair --fill --since TIME"));
        log_finding!(&finding, %table);
        lasting::show(finding, Lifetime::UntilCleared);
    }
}
