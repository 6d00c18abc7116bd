//! Checks the server, the publications and the outbox tables of WAL mode.

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::router::Input;
use walpost_core::severity::Severity;
use walpost_postgres::admin::checks::SlotCondition;
use walpost_postgres::admin::repair::{self, TracksCommits};
use walpost_postgres::admin::{checks, inspect, patroni};

use super::{Checked, Context, User, is_error};
use crate::backends::factory;
use crate::operations::checking::schema_check;
use crate::operations::prune;
use crate::operations::reconfiguring::added_outboxes;
use crate::operations::recovering::backfill;
use crate::operations::rows::changes;
use crate::operations::rows::coverage;
use crate::operations::rows::tables::time_column;
use crate::operations::setting_up::older_rows;
use crate::operations::setting_up::patterns;
use crate::operations::setting_up::setup::slot_condition;

/// The preflight errors about what the relay stores, which stop its first stream.
const STORAGE_ERRORS: [Code; 5] = [
    codes::CHECKPOINT_TABLE_DENIED,
    codes::DLQ_TABLE_DENIED,
    codes::DLQ_TABLE_MISSING,
    codes::OUTBOX_KEY_MISSING,
    codes::OUTBOX_KEY_NOT_PUBLISHED,
];

/// Reports the ways in which an insert into an outbox can miss the stream.
pub(super) async fn bypasses(context: &Context) -> Checked {
    let subject = factory::subject(context.expanded().await?);
    let paths = inspect::insert_paths(context.sql().await?, &subject.outboxes).await?;
    let publications = coverage::publications_on(context.sql().await?, &subject.publications, &paths).await?;
    let bypasses = checks::bypasses(&paths, &publications);
    // The preflight names all inheriting tables in one warning.
    Ok(bypasses.into_iter().filter(|bypass| bypass.code != codes::OUTBOX_INHERITANCE_CHILD).collect())
}

/// Reports the first outbox that is not published, with the fill that then becomes necessary.
pub(super) async fn unpublished_outbox(context: &Context) -> Checked {
    let subject = factory::subject(&context.configured);
    let missing = inspect::missing_tables(context.sql().await?, &subject.outboxes).await?;
    let mut is_prepared = added_outboxes::awaited(context.sql().await?, &context.configured).await?.is_empty();
    let mut slot = SlotCondition::Usable;
    if context.user == User::Status {
        let position = context.position().await?;
        is_prepared &= position.usage.slot.is_some() || matches!(position.stored, Ok(Some(_)));
        slot = position.start.as_ref().map_or(slot, slot_condition);
    }
    let publications = context.publications().await?;
    if !is_prepared {
        return Ok(Vec::from_iter(checks::unprepared(publications, &missing, &subject)));
    }
    Ok(Vec::from_iter(checks::unpublished_outbox(publications, &missing, &subject, slot)))
}

pub(super) async fn pattern_publication(context: &Context) -> Checked {
    Ok(Vec::from_iter(patterns::uncovered(&context.configured, context.publications().await?)))
}

pub(super) async fn pattern_tables(context: &Context) -> Checked {
    patterns::unpublished(context.sql().await?, &context.configured).await
}

async fn preflight(context: &Context, is_wanted: impl Fn(&Finding) -> bool) -> Checked {
    let mut findings = checks::findings(context.inspection().await?, &factory::subject(context.expanded().await?));
    findings.retain(is_wanted);
    Ok(findings)
}

pub(super) async fn preflight_errors(context: &Context) -> Checked {
    preflight(context, is_error).await
}

pub(super) async fn dead_letter_access(context: &Context) -> Checked {
    preflight(context, |finding| STORAGE_ERRORS.contains(&finding.code)).await
}

pub(super) async fn row_filters(context: &Context) -> Checked {
    Ok(checks::filters(context.publications().await?, &factory::subject(&context.configured)))
}

pub(super) async fn preflight_advice(context: &Context) -> Checked {
    let settings = &context.configured;
    let is_unavoidable = |finding: &Finding| settings.reads(Input::Pattern) && patterns::is_cost_warning(finding);
    let mut findings = preflight(context, |finding| !is_error(finding) && !is_unavoidable(finding)).await?;
    // The guard limits the WAL too.
    if settings.guard().max.is_some() {
        for finding in findings.iter_mut().filter(|finding| finding.code == codes::WAL_RETENTION_UNLIMITED) {
            *finding = finding.clone().at_most(Severity::Note);
        }
    }
    Ok(findings)
}

/// Reports the columns that a router cannot use. The preflight has a better remedy for a missing one.
pub(super) async fn schemas(context: &Context) -> Checked {
    // The relay has compared them at its start, and this grows with the outboxes. So it waits until an event fails.
    if context.user == User::Start && !context.has_failed_events {
        return Ok(Vec::new());
    }
    let inspection = context.inspection().await?;
    let mut findings = Vec::new();
    for (outbox, inspected) in context.expanded().await?.outboxes().iter().zip(&inspection.tables) {
        let Some(table) = &inspected.found else { continue };
        let has = |required: &&str| table.columns.iter().any(|column| column.name == **required);
        if matches!(context.user, User::Takeover | User::Start) || outbox.router.required_columns().iter().all(has) {
            findings.extend(schema_check::mismatches(outbox, table, &inspection.publications));
        }
    }
    Ok(findings)
}

/// Reports settings that would lose the slot in a failover, or make commits wait for the relay.
pub(super) async fn standbys(context: &Context) -> Checked {
    let sql = context.sql().await?;
    let source = context.configured.source();
    let mut findings = checks::failover(context.failover().await?, source.is_for_standbys());
    if source.fills_lost_slot() {
        for note in findings.iter_mut().filter(|finding| finding.code == codes::SLOT_NOT_ON_STANDBYS) {
            let keep = Hint::new("to keep the slot instead, set source.failover = true and run: ").walpost("init");
            note.hint = Hint::new("the relay then fills the gap by itself").also(keep);
        }
    }
    findings.extend(checks::synchronous_name(sql).await?);
    if patroni::is_present(sql).await? {
        findings.push(checks::patroni(source.slot()));
    }
    Ok(findings)
}

pub(super) async fn local_times(context: &Context) -> Checked {
    let tables = &context.inspection().await?.tables;
    schema_check::local_time::of_tables(context.sql().await?, context.expanded().await?, tables).await
}

/// Warns about each table whose gap no fill could publish after the guard has dropped the slot.
pub(super) async fn unfillable_tables(context: &Context) -> Checked {
    let settings = context.expanded().await?;
    let mut findings = Vec::new();
    if !settings.guard().drops_slot || repair::tracks_commits(context.sql().await?).await? != TracksCommits::No {
        return Ok(findings);
    }
    for (outbox, inspected) in settings.outboxes().iter().zip(&context.inspection().await?.tables) {
        let Some(table) = &inspected.found else { continue };
        if !matches!(time_column(settings, outbox, table, None), Ok(Some(_))) {
            let problem = format!(
                "the rows of {} have no time, so a fill could not find those in the gap after a drop",
                outbox.table
            );
            let remedy = "turn track_commit_timestamp on, or set outbox.time_column";
            findings.push(Finding::warning(codes::TIME_COLUMN_NEEDED, "guard.drop_slot", problem, remedy));
        }
    }
    Ok(findings)
}

/// Reports each backfill that cannot run. Validating one reads its table, so `status` skips one that is running.
pub(super) async fn backfills(context: &Context) -> Checked {
    let inspection = context.inspection().await?;
    let is_running = inspection.slot.as_ref().is_some_and(|slot| slot.active_pid.is_some());
    if inspection.tables.iter().any(|table| table.found.is_none()) || (is_running && context.user == User::Status) {
        return Ok(Vec::new());
    }
    let will_create = context.configured.source().may_create() && context.user != User::Takeover;
    let pending = backfill::pending(context.sql().await?, &context.configured, will_create).await?;
    Ok(pending.into_iter().filter_map(Result::err).collect())
}

/// Reports each backfill that could not run after a setup.
pub(super) async fn planned_backfills(context: &Context) -> Checked {
    if context.newness.as_ref().is_some_and(|newness| newness.lacks_outbox) {
        return Ok(Vec::new());
    }
    let pending = backfill::pending(context.sql().await?, &context.configured, true).await?;
    Ok(pending.into_iter().filter_map(Result::err).collect())
}

/// Reports rows from before the slot, for which the relay awaits a decision.
pub(super) async fn undecided_rows(context: &Context) -> Checked {
    let sql = context.sql().await?;
    if context.user == User::Check && context.inspection().await?.slot.is_none() {
        return Ok(Vec::from_iter(older_rows::ahead::announce(sql, &context.configured).await?));
    }
    Ok(Vec::from_iter(older_rows::finding(sql, &context.configured).await?))
}

/// Reports what keeps a prune from proving or removing rows.
pub(super) async fn retention(context: &Context) -> Checked {
    let sql = context.sql().await?;
    let mut findings = prune::findings(sql, &context.configured).await?;
    findings.extend(changes::findings(sql, &context.configured).await?);
    Ok(findings)
}

/// Reports what keeps the relay from creating or dropping partitions, or from deleting rows.
pub(super) async fn partitions(context: &Context) -> Checked {
    let sql = context.sql().await?;
    let subject = factory::subject(&context.configured);
    let missing = inspect::missing_tables(sql, &subject.outboxes).await?;
    let is_pruned = context.configured.retention().older_than.is_some();
    let mut findings = Vec::new();
    for outbox in subject.outboxes.iter().filter(|outbox| !missing.contains(&outbox.table)) {
        findings.extend(prune::table_findings(sql, &outbox.table, is_pruned).await?);
    }
    Ok(findings)
}
