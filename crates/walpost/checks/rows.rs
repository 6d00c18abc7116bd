//! Checks the rows of the outboxes: whether they can be published, and whether a filter treats them as intended.

use futures_util::future::try_join_all;
use walpost_core::codes;
use walpost_core::dlq::OnBadRow;
use walpost_core::fill::Deleted;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::table_costs::table_costs;
use walpost_postgres::admin::writers::roles_with_asynchronous_commits;
use walpost_postgres::admin::{old_rows, repair};
use walpost_postgres::json_fields::ColumnPath;
use walpost_postgres::sample::ValueSearch;

use super::{Checked, Context, User, is_error};
use crate::operations::checking::trial::shown_values;
use crate::operations::checking::{redactions, reused_ids, updates};
use crate::operations::reconfiguring::profile::Profile;
use crate::operations::reconfiguring::switch;
use crate::operations::rows::changes::Changes;
use crate::operations::rows::tables::{self, time_column};

/// Routes the newest rows. For `status`, rows that would fail count once several have become dead letters.
pub(super) async fn trial(context: &Context) -> Checked {
    let mut findings = context.trial().await.findings.clone();
    let would_fail = |finding: &Finding| finding.code == codes::ROWS_WOULD_FAIL;
    let has_stopped = findings.iter().any(would_fail) && may_have_stopped_at_a_row(context).await?;
    if has_stopped {
        for finding in findings.iter_mut().filter(|finding| would_fail(finding)) {
            let hint = "the relay exits at such a row unless it has passed it; skip its transaction, or change \
                        dead_letter.on_bad_row";
            *finding = Finding::of(Severity::Error, "", &*finding).hint(hint);
        }
    } else if context.user == User::Status {
        let have_failed = !context.configured.is_polling() && context.dlq().await?.open() > 1;
        findings.retain(|finding| match would_fail(finding) {
            true => is_error(finding) && have_failed,
            false => is_error(finding) || finding.code == codes::EVENT_IDS_MAY_REPEAT,
        });
    }
    Ok(findings)
}

/// Routes the rows that the table already has at the end of a setup.
pub(super) async fn existing_rows(context: &Context) -> Checked {
    let mut findings = context.trial().await.findings.clone();
    findings.retain(|finding| finding.severity() != Severity::Note || finding.code != codes::ROWS_NOT_TRIED);
    Ok(findings)
}

/// Returns whether the relay exits at a bad row, has published before, and is not running.
async fn may_have_stopped_at_a_row(context: &Context) -> Result<bool, PostgresError> {
    let settings = &context.configured;
    if settings.is_polling() || settings.dead_letter().policy().on_bad_row != OnBadRow::Stop {
        return Ok(false);
    }
    let position = context.position().await?;
    let is_idle = position.usage.slot.as_ref().is_some_and(|slot| slot.active_pid.is_none());
    Ok(is_idle && matches!(&position.stored, Ok(Some(stored)) if stored.commit_time.is_some()))
}

/// Warns if the record's timestamp gives the rows their age, although the table has an insert time too.
pub(super) async fn event_times(context: &Context) -> Checked {
    let settings = context.expanded().await?;
    let mut findings = Vec::new();
    for outbox in settings.outboxes().iter().filter(|outbox| settings.time_column(&outbox.table).is_none()) {
        let Some(event_time) = &outbox.router.mapping().timestamp_column else { continue };
        let Some(shape) = table_shape(context.sql().await?, &outbox.table).await? else { continue };
        let insert_time = tables::insert_time_column(&shape);
        let Some(insert_time) =
            insert_time.filter(|name| name != event_time && tables::is_timestamp(&shape, event_time))
        else {
            continue;
        };
        let message = format!(
            "prune, replay, reconcile and a fill go by the record's timestamp, \"{event_time}\", so they treat \
                     a new row with an earlier value as an old one"
        );
        let hint = format!("set time_column = {insert_time:?} in [[outbox]], or {event_time:?} if you mean that");
        let section = context.configured.pattern_of(&outbox.table).unwrap_or(outbox);
        findings.push(Finding::warning(codes::TIME_COLUMN_AMBIGUOUS, Subject::outbox(&section.table), message, hint));
    }
    findings.dedup();
    Ok(findings)
}

/// Warns about rules that have stopped matching. The relay first stores what it has counted.
pub(super) async fn redactions(context: &Context) -> Checked {
    if context.redactions.is_empty() {
        return Ok(Vec::new());
    }
    if matches!(context.user, User::Start | User::Drain) {
        redactions::record(context.sql().await?, &context.configured, &context.redactions).await?;
    }
    redactions::findings(context.sql().await?, &context.configured, &context.redactions).await
}

/// Warns about values that a filter misses by their spelling, and about those that no relay's include list has.
pub(super) async fn filters(context: &Context) -> Checked {
    let mut findings = Vec::new();
    for outbox in context.configured.outboxes().iter() {
        let subject = Subject::outbox(&outbox.table);
        for filter in &outbox.router.mapping().filters {
            let sql = context.sql().await?;
            let name = &filter.name;
            let path = ColumnPath::of(&outbox.router, name);
            let search = ValueSearch { table: &outbox.table, path: &path, pages: context.page_limit() };
            let others = switch::other_profiles(sql, &context.configured).await?;
            let claimed = Profile::included_by_all(&others, &outbox.table, filter);
            let mut similar = search.similar(sql, &filter.values).await?;
            similar.retain(|value| claimed.as_ref().is_none_or(|claimed| !claimed.contains(value)));
            if !similar.is_empty() {
                let effect = if filter.includes { "skips" } else { "publishes" };
                let message = format!(
                    "the relay {effect} the rows whose \"{name}\" is {}, because the filter ({}) has another case or \
                     padding",
                    shown_values(&similar),
                    shown_values(&filter.values)
                );
                findings.push(Finding::warning(
                    codes::FILTER_VALUE_SIMILAR,
                    &subject,
                    message,
                    "add that exact text to the filter",
                ));
            }
            let Some(claimed) = claimed else { continue };
            let unclaimed = search.unlisted(sql, &claimed).await?;
            if !unclaimed.is_empty() {
                let message = format!(
                    "no relay's include list has the rows whose \"{name}\" is {}, so nothing publishes them",
                    shown_values(&unclaimed)
                );
                let remedy =
                    "add the value to one relay's list and replay those rows with --include-unproven, or delete them";
                findings.push(Finding::warning(codes::ROWS_UNCLAIMED, &subject, message, remedy));
            }
        }
    }
    Ok(findings)
}

/// Reports that rows are deleted, which matters only to the commands that read the table.
pub(super) async fn deletes(context: &Context) -> Checked {
    let sql = context.sql().await?;
    let mut findings = Vec::new();
    for outbox in context.configured.outboxes().iter() {
        if repair::outbox(sql, &outbox.table).await?.is_none() {
            continue;
        }
        let changes = Changes::read(sql, &context.configured, &outbox.table).await?;
        let deleted = changes.deleted(sql, &outbox.table, 0).await?;
        let remedy = match (deleted, context.configured.rows_are_kept()) {
            (Deleted::No | Deleted::Unknown, _) | (Deleted::Pruned, true) => continue,
            (Deleted::Pruned, false) => Hint::new("if only walpost removes rows, set guard.rows_are_kept = true"),
            (Deleted::Unexplained, _) => Hint::new(
                "no recorded prune accounts for them, so replace other deletes with [retention]. PostgreSQL also \
                 counts a delete when an insert with ON CONFLICT DO NOTHING loses a race. After that, or after a \
                 one-off delete, run: ",
            )
            .walpost("repair --accept-deletes --yes"),
        };
        let message = "rows have been deleted. The stream still has them, but if the slot is lost, a fill cannot \
                       publish a row that is gone";
        let is_harmful = deleted == Deleted::Unexplained && context.configured.source().fills_lost_slot();
        let severity = if is_harmful { Severity::Warning } else { Severity::Note };
        findings.push(Finding::new(
            severity,
            codes::OUTBOX_ROWS_DELETED,
            Subject::outbox(&outbox.table),
            message,
            remedy,
        ));
    }
    Ok(findings)
}

/// Reports the IDs and numbers that can repeat. Only `check` looks for those that are merely worth a note.
pub(super) async fn ids(context: &Context) -> Checked {
    let is_relied_on = context.configured.all_outboxes().iter().any(|outbox| outbox.router.mapping().id_is_unique);
    if !is_relied_on && context.user != User::Check {
        return Ok(Vec::new());
    }
    reused_ids::risks(context.sql().await?, context.expanded().await?).await
}

/// Warns about outboxes that give the same IDs to events of one topic.
pub(super) async fn shared_ids(context: &Context) -> Checked {
    let settings = context.expanded().await?;
    let Some(pair) = reused_ids::separately_numbered(context.sql().await?, settings).await? else {
        return Ok(Vec::new());
    };
    let is_shared = pair.always_shares_topics(settings) || context.trial().await.share_a_topic(pair.tables());
    Ok(Vec::from_iter(is_shared.then(|| pair.warning())))
}

/// Warns about outboxes whose rows are usually updated. The relay first stores what it has counted.
pub(super) async fn updates(context: &Context) -> Checked {
    let sql = context.sql().await?;
    let settings = context.expanded().await?;
    if matches!(context.user, User::Start | User::Drain) {
        updates::record(sql, settings).await?;
    }
    updates::findings(sql, settings).await
}

/// Warns about the roles that may insert into an outbox, and do not wait for their commits to reach the disk.
pub(super) async fn asynchronous_writers(context: &Context) -> Checked {
    let mut findings = Vec::new();
    for outbox in context.configured.outboxes().iter() {
        for role in roles_with_asynchronous_commits(context.sql().await?, &outbox.table).await? {
            let effect = match context.configured.is_polling() {
                true => "a crash can undo a commit whose event is already published",
                false => "a crash can lose its latest commits before they are published",
            };
            let message = format!("it may insert into {} with synchronous_commit = off, so {effect}", outbox.table);
            let hint = Hint::new("in transactions that write an event, run: ").sql("SET LOCAL synchronous_commit = on");
            findings.push(Finding::warning(
                codes::SYNCHRONOUS_COMMIT_OFF,
                Subject::Role(role.as_str().into()),
                message,
                hint,
            ));
        }
    }
    Ok(findings)
}

/// Suggests cheaper IDs and an index. The first tables stand for the other tenants, which have the same definition.
pub(super) async fn costs(context: &Context) -> Checked {
    const MAX_NOTES: usize = 10;
    let sql = context.sql().await?;
    let settings = context.expanded().await?;
    let mut notes = Vec::new();
    for outbox in settings.outboxes().iter() {
        let Some(shape) = table_shape(sql, &outbox.table).await? else { continue };
        let time = time_column(settings, outbox, &shape, None).unwrap_or_default();
        notes.extend(table_costs(sql, &outbox.table, time).await?);
        if notes.len() >= MAX_NOTES {
            break;
        }
    }
    Ok(notes)
}

/// Notes the first outbox whose old rows pile up.
pub(super) async fn never_cleaned(context: &Context) -> Checked {
    const MAX_TABLES: usize = 10;
    let settings = context.expanded().await?;
    if settings.retention().older_than.is_some() || (settings.is_polling() && settings.poll().deletes) {
        return Ok(Vec::new());
    }
    let sql = context.sql().await?;
    let note = async |outbox: &Outbox| {
        let Some(shape) = table_shape(sql, &outbox.table).await? else { return Ok(None) };
        let time = time_column(settings, outbox, &shape, None).unwrap_or_default();
        old_rows::never_cleaned(sql, &outbox.table, &shape, time).await
    };
    let notes = try_join_all(settings.outboxes().iter().take(MAX_TABLES).map(note)).await?;
    Ok(Vec::from_iter(notes.into_iter().flatten().next()))
}
