//! Reports the rows that may have missed the stream, and a slot that cannot be read past a dropped publication.

use walpost_core::codes;
use walpost_core::continuity::{Occasion, OpenGap, PlanNotice};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::wal::startup::StartState;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::has_rows;
use walpost_postgres::admin::repair::{self, TracksCommits};
use walpost_postgres::wal::temporary::unreadable::precedes_publication;

use super::{Checked, Context, User};
use crate::config::Settings;
use crate::operations::reconfiguring::added_outboxes;
use crate::operations::recovering::backfill;
use crate::operations::recovering::continuity::report::{self, Circumstances, SlotCondition};
use crate::operations::recovering::continuity::{self, Continuity, closing};
use crate::operations::rows::tables::time_column;

pub(crate) async fn skipped_rows(context: &Context) -> Checked {
    let settings = &context.configured;
    let sql = context.sql().await?;
    let mut findings = Vec::new();
    // A running relay records its gaps itself, so it need not read the catalog again.
    if matches!(context.user, User::Start | User::Relay) {
        let records = added_outboxes::records(sql, settings).load().await?;
        if records.iter().all(|record| record.gap.is_none()) {
            return Ok(findings);
        }
    }
    let is_watched = continuity::is_watched(sql, settings).await?;
    let planned = Continuity::new(sql, settings).preview(Occasion::Inspection { is_watched }).await?;
    for open in &planned.plan.gaps {
        if has_other_report(context, open).await? {
            continue;
        }
        let has_deletes =
            planned.catalog.outboxes.iter().any(|outbox| outbox.table == open.table && outbox.deletes > 0);
        let circumstances = Circumstances {
            slot: if is_watched { SlotCondition::Streaming } else { idle_slot(context).await? },
            can_compare: settings.can_read_back(),
            has_new_deletes: has_deletes && closing::has_new_deletes(sql, settings, &open.table, &open.gap).await?,
            awaits_backfill: backfill::is_unfinished(sql, settings, &open.table).await?,
        };
        findings.push(report::finding(open, &circumstances));
    }
    let mut foreseen = planned.plan.notices.clone();
    foreseen.retain(|notice| {
        matches!(notice, PlanNotice::Adopted { table, .. } if planned.plan.gaps.iter().all(|open| open.table != *table))
    });
    // Only the checkpoint shows whether the relay has taken over already.
    if !foreseen.is_empty() && context.position().await?.stored.is_ok() {
        findings.extend(report::adoptions(&foreseen, is_watched));
    }
    Ok(findings)
}

/// Completes the warnings of a command that is about to take over a slot. Before PostgreSQL 18, the relay does not skip the
/// rows that are older than their publication, but fails at them.
pub(crate) async fn with_unreadable_slot(settings: &Settings, mut warnings: Vec<Finding>) -> Checked {
    if !warnings.is_empty() {
        warnings.extend(unreadable_slot(&Context::new(settings, User::BeforeSetUp)).await?);
    }
    Ok(warnings)
}

/// Returns whether another finding, or a backfill, takes the place of a gap's report.
async fn has_other_report(context: &Context, open: &OpenGap) -> Result<bool, PostgresError> {
    let settings = &context.configured;
    if open.is_new && !open.is_unlisted {
        // Another server has other OIDs, which say nothing about a gap.
        if open.is_ongoing || matches!(context.position().await?.start, Some(StartState::OtherSystem { .. })) {
            return Ok(true);
        }
    }
    Ok(backfill::is_configured(settings, &open.table)
        && backfill::may_be_pending(context.sql().await?, settings).await?)
}

async fn idle_slot(context: &Context) -> Result<SlotCondition, PostgresError> {
    if context.position().await?.start.as_ref().is_some_and(|state| state.start().is_none()) {
        return Ok(SlotCondition::Unusable(Hint::new("for the options, run: ").walpost("repair")));
    }
    Ok(unreadable_slot(context)
        .await?
        .pop()
        .map_or(SlotCondition::Idle, |finding| SlotCondition::Unusable(finding.problem.hint)))
}

pub(crate) async fn unreadable_slot(context: &Context) -> Checked {
    let source = context.configured.source();
    let sql = context.sql().await?;
    let probe = || precedes_publication(sql, source.connection(), source.slot(), source.publications());
    if !*context.is_slot_unreadable.get_or_try_init(probe).await? {
        return Ok(Vec::new());
    }
    let message = "the relay cannot read the slot any further, because its publication did not exist at that position";
    let mut hint = new_slot_hint(context).await?;
    if are_outboxes_empty(context).await? {
        hint = hint.also(Hint::new("to reset a development database, run: ").walpost("remove --accept-loss --yes"));
    }
    Ok(vec![Finding::error(codes::SLOT_BEFORE_PUBLICATION, "source.slot", message, hint)])
}

/// Returns whether a reset would give up no row that the tables could still supply.
async fn are_outboxes_empty(context: &Context) -> Result<bool, PostgresError> {
    let sql = context.sql().await?;
    for outbox in context.expanded().await?.outboxes().iter() {
        // A table that the role cannot read may have rows.
        if has_rows(sql, &outbox.table).await.unwrap_or(true) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn new_slot_hint(context: &Context) -> Result<Hint, PostgresError> {
    let stored = context.position().await?.stored.as_ref().ok().and_then(Option::as_ref);
    // A fill starts from the relay's own progress, which a relay lacks after a handover.
    let Some(last_commit) = stored.and_then(|stored| stored.commit_time) else {
        let keep = "if another program has read this slot, set source.publication to the publication that it used, \
                    which loses nothing. Otherwise ";
        return Ok(recreate_hint(keep));
    };
    if !can_fill(context).await? {
        return Ok(recreate_hint("a fill is not possible here, so "));
    }
    // The fill also selects every row that the relay has not settled, whatever its time is.
    let since = last_commit.to_rfc3339();
    Ok(Hint::new("to replace the slot, and send the missed rows from the table, run: ")
        .walpost(format!("repair --fill --since {since} --yes")))
}

fn recreate_hint(introduction: &str) -> Hint {
    Hint::new(format!("{introduction}record the gap with: "))
        .walpost("init")
        .text(", replace the slot with: ")
        .walpost("repair --recreate --accept-gap --yes")
        .text(", and send the rows with: ")
        .walpost("replay --gap --yes")
}

/// Returns whether the relay has a checkpoint, and each outbox has something that gives its rows a time.
async fn can_fill(context: &Context) -> Result<bool, PostgresError> {
    let settings = context.expanded().await?;
    if !settings.checkpoint().is_beside_the_slot() {
        return Ok(false);
    }
    for (outbox, inspected) in settings.outboxes().iter().zip(&context.inspection().await?.tables) {
        if let Some(table) = &inspected.found
            && !matches!(time_column(settings, outbox, table, None), Ok(Some(_)))
        {
            return Ok(repair::tracks_commits(context.sql().await?).await? != TracksCommits::No);
        }
    }
    Ok(true)
}
