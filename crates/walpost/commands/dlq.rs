//! `walpost dlq`: lists and shows dead letters, and marks them to be replayed or dropped.
//!
//! This command never publishes, because only the relay can preserve the order within a key. A mark therefore takes
//! effect only while a relay is running.

mod audit;
mod deferred;
pub(crate) mod erase;
mod json;
mod masking;
mod parked;
mod poll;
mod queue;
mod reason;
mod show;
mod table;
mod too_late;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::operations::error::SetupError;
use crate::operations::{pausing, relays};
use crate::report::pauses;
use std::io::IsTerminal as _;

pub(super) use json::line as json_line;
pub(super) use show::text_or_hex;
pub(crate) use table::shown_cause;
pub(super) use table::{age, printable, printable_line, printable_problem};
use walpost_core::codes;
use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{Affected, Filter, Listed, Mark, Selection, State, TimeBound, Unreadable};
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::Name;
use walpost_postgres::dlq::RowReader;

use self::too_late::{PendingDrop, PendingUnmark};
use super::Outcome;
use crate::backends::dlq;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::{Process, Settings};
use crate::exit::{CommandError, Exit};
use crate::operations::history::{Audit, operator_name};
use crate::operations::reconfiguring::added_outboxes;
use crate::operations::setting_up::polled::Polled;
use crate::{output, progress};

/// The maximum number of keys that a preview lists.
const PREVIEW_KEYS: usize = 20;

/// The number of dead letters that `dlq list` reads at a time.
const PAGE: u32 = 1000;

/// An ID that no dead letter has.
const UNUSED_ID: i64 = -1;

/// A `walpost dlq` subcommand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Dlq {
    /// List dead letters.
    List {
        /// Selects the dead letters to list.
        filter: Filter,
        /// Whether to print one JSON object per line instead of a table.
        is_json: bool,
    },
    /// Print one dead letter in full.
    Show {
        /// The ID of the dead letter.
        id: i64,
        /// The output format.
        form: DlqFormat,
        /// Whether to read the row from the outbox table if the dead letter stores only a reference.
        fetches: bool,
    },
    /// Mark or unmark dead letters.
    Mark(Marking),
}

/// The output format of `walpost dlq show`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DlqFormat {
    /// Human-readable text.
    Text,
    /// One JSON object.
    Json,
    /// The bytes of the record's value.
    Payload,
}

/// The arguments of `walpost dlq replay`, `drop` and `unmark`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Marking {
    /// Selects the dead letters to mark.
    pub filter: Filter,
    /// Whether to include the dead letters that are parked behind the selected ones.
    pub with_those_behind: bool,
    /// The mark to set.
    pub mark: Mark,
    /// Whether the user gave a filter or `--all`.
    pub is_limited: bool,
    /// Whether to apply the change (`--yes`) instead of previewing it.
    pub is_meant: bool,
}

/// Runs a `walpost dlq` subcommand. `note` goes into the audit trail. With `only_failed`, the filter's
/// [`State::Waiting`] stands for `--state failed`, and so matches no parked or deferred row.
///
/// # Errors
/// The database or the brokers are unreachable or reject the request, or the arguments are invalid.
pub(crate) async fn dlq(settings: Settings, mut action: Dlq, note: Option<String>, only_failed: bool) -> Outcome {
    let key = if let Dlq::Mark(marking) = &action { marking.filter.key.clone() } else { None };
    let audit = Audit::new(&settings, note.as_deref(), key.as_slice());
    match &action {
        Dlq::List { filter, .. } => reject_empty_time_range(filter)?,
        Dlq::Mark(marking) => validate_marking(marking).and_then(|()| reject_empty_time_range(&marking.filter))?,
        Dlq::Show { form, fetches, .. }
            if settings.description().is_some() && (*fetches || *form == DlqFormat::Payload) =>
        {
            return Err(relays::file_needed("showing a payload", "only the file has the redaction rules"));
        }
        Dlq::Show { .. } => {}
    }
    relays::require_readable_dlq(&settings)?;
    if let Some(polled) = Polled::of(&settings) {
        poll::dlq(polled, action, only_failed, &audit).await?;
        return Ok(Exit::Success);
    }
    let mut admin = AnyDlqAdmin::open(&settings).await?;
    print_warnings(&admin);
    review_relay(&admin, &settings, &action).await?;
    if let Dlq::Mark(Marking { filter, .. }) = &action {
        reject_missing_ids(&admin, &filter.ids).await?;
    }
    if only_failed && let Dlq::List { filter, .. } | Dlq::Mark(Marking { filter, .. }) = &mut action {
        narrow_to_failed(&admin, filter).await?;
    }
    match action {
        Dlq::List { filter, is_json } => list(&mut admin, &settings, &filter, is_json).await,
        Dlq::Show { id, form, fetches } => {
            let rows = fetches.then(|| dlq::reader(&settings));
            show(&mut admin, &settings, (id, form), rows).await
        }
        Dlq::Mark(marking) => mark(&mut admin, marking, &settings, &audit).await,
    }
}

/// Fails if the file's relay does not exist, or if a replay would fail because its topic is paused.
async fn review_relay(admin: &AnyDlqAdmin, settings: &Settings, action: &Dlq) -> Result<(), SetupError> {
    let is_unused = admin.list(&Filter { limit: Some(1), ..Filter::default() }, -1).await?.is_empty();
    let marking = if let Dlq::Mark(marking) = action { Some(marking) } else { None };
    if !is_unused && marking.is_none() {
        return Ok(());
    }
    // A DLQ in Kafka must stay usable while the database is down.
    let Ok(sql) = settings.connect(STATEMENT_TIMEOUT).await else { return Ok(()) };
    if is_unused && admin.unreadable().is_empty() {
        relays::require_set_up(&sql, settings).await?;
    }
    let Some(Marking { filter, mark, .. }) = marking else { return Ok(()) };
    for (topic, pause) in pausing::load(&sql, settings).await?.all() {
        let Some(topic) = topic else {
            output::note(pauses::problem(None, pause));
            continue;
        };
        let of_topic = Filter { topic: Some(topic.to_owned()), ..filter.clone() };
        let may_select = filter.topic.as_deref().is_none_or(|selected| selected == topic);
        if !matches!(mark, Mark::Drop | Mark::Nothing) && may_select && admin.count(&of_topic).await? > 0 {
            return Err(pausing::refusal(Some(topic), pause).into());
        }
    }
    Ok(())
}

fn print_warnings(admin: &AnyDlqAdmin) {
    for warning in admin.warnings() {
        output::error_line(printable_line(&warning.to_line()));
    }
}

/// Leaves the unmarked parked and deferred rows out of a filter. The stores give those the same state as a failed row,
/// and a deferred row also the same cause, so the filter has to list the IDs of the others.
async fn narrow_to_failed(admin: &AnyDlqAdmin, filter: &mut Filter) -> Result<(), CommandError> {
    let mut ids = Vec::new();
    let keep = |entry: Listed| {
        if entry.state != State::Waiting || entry.name() == Name::Failed {
            ids.push(entry.id);
        }
    };
    admin.visit(filter, keep).await?;
    // An empty list would match every dead letter.
    filter.ids = if ids.is_empty() { vec![UNUSED_ID] } else { ids };
    Ok(())
}

/// Fails if any of `ids` does not exist in any state, so that a command with a mistyped ID marks nothing.
async fn reject_missing_ids(admin: &AnyDlqAdmin, ids: &[i64]) -> Result<(), CommandError> {
    let mut missing: Vec<i64> = ids.to_vec();
    missing.retain(|id| !admin.unreadable().iter().any(|entry| entry.id == *id));
    if missing.is_empty() {
        return Ok(());
    }
    let filter = Filter { ids: missing.clone(), ..Filter::default() };
    let existing = admin.list(&filter, -1).await?;
    missing.retain(|id| !existing.iter().any(|entry| entry.id == *id));
    let joined = |ids: &[i64]| ids.iter().map(i64::to_string).collect::<Vec<_>>().join(", ");
    let missing = match missing.as_slice() {
        [] => return Ok(()),
        [id] => format!("dead letter {id} does not exist"),
        ids => format!("dead letters {} do not exist", joined(ids)),
    };
    let what = format!("{missing}, so nothing was marked");
    let hint = Hint::new("to list the dead letters, run: ").walpost("dlq list");
    let problem = Problem::new(codes::DLQ_ENTRY_NOT_FOUND, what).hint(hint);
    Err(CommandError::usage(problem))
}

async fn list(admin: &mut AnyDlqAdmin, settings: &Settings, filter: &Filter, is_json: bool) -> Outcome {
    let unreadable = unreadable(admin, filter);
    for entry in &unreadable {
        match is_json {
            true => say!("{}", json::line(&json::UnreadableEntry::new(entry))),
            false => {
                let line = Hint::new(describe_unreadable(entry)).also("to drop it, run: ");
                output::report(line.walpost(format!("dlq drop --id {} --yes", entry.id)));
            }
        }
    }
    let limit = filter.limit.unwrap_or(u32::MAX);
    let (mut remaining, mut after_id, mut table) = (limit, -1, table::EntryTable::new());
    let mut has_deferred = false;
    let mut heads = parked::Explainer::default();
    while remaining > 0 {
        let page = Filter { limit: Some(remaining.min(PAGE)), ..filter.clone() };
        let mut listed = admin.list(&page, after_id).await?;
        let Some(last) = listed.last() else { break };
        after_id = last.id;
        has_deferred |= listed.iter().any(|entry| entry.deferred().is_some());
        remaining -= u32::try_from(listed.len()).unwrap_or(remaining).min(remaining);
        if is_json {
            parked::read_own_routes(settings, admin, &mut listed).await;
            listed.iter().for_each(|entry| say!("{}", json::line(&json::Entry::new(entry))));
        } else {
            for entry in &mut listed {
                heads.explain(admin, entry).await?;
            }
            table.lines(settings, &listed).iter().for_each(|line| say!("{line}"));
        }
    }
    if !is_json && (remaining < limit || unreadable.is_empty()) {
        let total = if remaining == 0 { admin.count(filter).await? } else { 0 };
        summarize((limit - remaining).into(), total.unsigned_abs(), if has_deferred { "row" } else { "dead letter" });
    }
    Ok(Exit::Success)
}

/// Returns the unreadable dead letters that match the filter. Only their IDs are known, so filters on content exclude
/// them.
fn unreadable(admin: &AnyDlqAdmin, filter: &Filter) -> Vec<Unreadable> {
    let Filter {
        ids,
        outbox,
        topic,
        key,
        reason,
        causes,
        states: _,
        since: _,
        until: _,
        committed_before: _,
        limit: _,
        is_by_key: _,
        event_id: _,
    } = filter;
    let texts = [topic, key, reason].into_iter().any(Option::is_some);
    if texts || outbox.is_some() || !causes.is_empty() || filter.has_time_bound() {
        return Vec::new();
    }
    let is_selected = |entry: &Unreadable| ids.is_empty() || ids.contains(&entry.id);
    admin.unreadable().into_iter().filter(is_selected).collect()
}

fn describe_unreadable(Unreadable { id, key, reason }: &Unreadable) -> String {
    format!("{id}  unreadable  {}: {}", printable(key), printable(&reason.to_string()))
}

fn unreadable_problem(Unreadable { id, key, reason }: &Unreadable) -> Problem {
    let problem = Problem::new(codes::USAGE, format!("{id}  unreadable  {key}"));
    problem.caused_by(reason.clone())
}

/// Prints how many dead letters were listed, and the total if `--limit` cut the list short.
fn summarize(listed: u64, total: u64, noun: &str) {
    if listed == 0 {
        report!("no dead letters match");
    } else if listed < total {
        report!("showing the first {listed} of {}; raise --limit to see more", super::counted(total, noun));
    } else {
        say!("{}", super::counted(listed, noun));
    }
}

async fn show(
    admin: &mut AnyDlqAdmin,
    settings: &Settings,
    (id, form): (i64, DlqFormat),
    rows: Option<RowReader>,
) -> Outcome {
    if let Some(entry) = admin.unreadable().iter().find(|entry| entry.id == id) {
        return Err(CommandError::usage(printable_problem(unreadable_problem(entry))));
    }
    let Some((mut listed, mut entry)) = admin.show(id).await? else {
        let what = format!("dead letter {id} does not exist");
        let hint = Hint::new("to list the dead letters, run: ").walpost("dlq list");
        let problem = Problem::new(codes::DLQ_ENTRY_NOT_FOUND, what).hint(hint);
        return Err(CommandError::usage(problem));
    };
    let suggests_correction = show::may_need_correction(&listed, &entry);
    let is_unlisted = matches!(listed.deferred(), Some(Deferred::Unlisted { .. }));
    if is_unlisted && !added_outboxes::is_listed(settings, &entry.table) {
        let what = format!("cannot show the row without the redaction rules of {}", entry.table);
        let problem = Problem::new(codes::OUTBOX_NOT_CONFIGURED, what).hint("use the file that lists it");
        return Err(CommandError::usage(printable_problem(problem)));
    }
    if let Some(mut rows) = rows {
        entry = fetch_row(&mut rows, id, entry).await?;
    }
    let payload_bytes = entry.record.as_ref().and_then(|record| record.value.as_ref()).map_or(0, |value| value.len());
    if let Some(masking) = masking::Masking::announce(settings, &entry.table) {
        entry = masking.dead_letter(entry);
    }
    if form == DlqFormat::Text {
        parked::Explainer::default().explain(admin, &mut listed).await?;
    }
    parked::read_own_routes(settings, admin, std::slice::from_mut(&mut listed)).await;
    match form {
        DlqFormat::Text => {
            for line in show::lines(settings, &listed, &entry, payload_bytes) {
                output::report(line);
            }
            if suggests_correction {
                let hint = Hint::new("hint:       if the row is wrong, correct it in its table, then run: ");
                output::report(hint.walpost(format!("dlq replay --id {id} --changed")));
            }
        }
        DlqFormat::Json => say!("{}", json::line(&json::FullEntry::new(&listed, &entry))),
        DlqFormat::Payload if show::is_cleared(&listed, &entry) => {
            let what = format!("entry {id} has been sent, and its payload was removed then");
            let problem = Problem::new(codes::DLQ_ENTRY_CLEARED, what);
            return Err(CommandError::usage(problem));
        }
        DlqFormat::Payload => {
            let Some(record) = &entry.record else {
                let what = format!("dead letter {id} has no payload");
                let cause = "its row was never converted to a record";
                let hint = Hint::new("to see the row, run: ").walpost(format!("dlq show {id}"));
                let problem = Problem::new(codes::DLQ_ENTRY_WITHOUT_RECORD, what).cause(cause).hint(hint);
                return Err(CommandError::usage(problem));
            };
            if entry.row.reference.is_some() {
                let what = format!("dead letter {id} stores only a reference to its row, not the payload");
                let hint =
                    Hint::new(format!("to read the payload from {}, run: ", printable(&entry.table.to_string())))
                        .walpost(format!("dlq show {id} --payload --fetch"));
                let problem = Problem::new(codes::DLQ_ENTRY_IS_REFERENCE, what).hint(hint);
                return Err(CommandError::usage(problem));
            }
            let payload = record.value.as_deref().unwrap_or_default();
            if std::io::stdout().is_terminal() {
                show::payload_for_terminal(payload).iter().for_each(|line| say!("{line}"));
            } else {
                output::bytes(payload);
            }
        }
    }
    Ok(Exit::Success)
}

/// Fills in the row that the dead letter refers to, and warns if that row has changed.
async fn fetch_row(rows: &mut RowReader, id: i64, entry: DeadLetter) -> Result<DeadLetter, CommandError> {
    let Some(reference) = entry.row.reference.clone() else { return Ok(entry) };
    let row = rows.fetch(&entry).await.map_err(|error| CommandError::from(dlq::Error::from(error)))?;
    let row = row.map_err(|reason| {
        let problem = Problem::new(codes::DLQ_ENTRY_UNSENDABLE, format!("cannot send dead letter {id}"));
        CommandError::usage(printable_problem(problem.because(reason)))
    })?;
    if !reference.is_of(&row) {
        output::error_line(printable_line(&dlq::changed(id, &entry).to_line()));
    }
    Ok(entry.with_row(row))
}

fn validate_marking(marking: &Marking) -> Result<(), CommandError> {
    let is_ended = |state: &State| !State::OPEN.contains(state);
    let problem = if !marking.is_limited {
        Problem::new(codes::DLQ_SELECTION_MISSING, "no dead letters are selected").hint(
            "select them with --id, --key, --outbox, --topic, --reason, --cause, --state, --since, --until or \
             --committed-before, or pass --all",
        )
    } else if marking.filter.states.iter().any(is_ended) {
        Problem::new(codes::DLQ_ENTRY_ENDED, "cannot mark dead letters that were already sent or dropped")
            .hint("remove sent and dropped from --state")
    } else {
        return Ok(());
    };
    Err(CommandError::usage(problem))
}

/// Deletes the unreadable dead letters that `dlq drop` selects by ID, and returns whether there were any. The command
/// has to delete them itself, because no relay can start while they exist.
async fn drop_unreadable(admin: &mut AnyDlqAdmin, marking: &Marking, audit: &Audit<'_>) -> Result<bool, CommandError> {
    let Marking { filter, mark, is_meant, .. } = marking;
    let unreadable = if filter.ids.is_empty() { Vec::new() } else { unreadable(admin, filter) };
    if *mark != Mark::Drop || unreadable.is_empty() {
        return Ok(false);
    }
    if !is_meant {
        report!("would delete these unreadable dead letters, whose rows would never be published:");
        unreadable.iter().for_each(|entry| report!("{}", describe_unreadable(entry)));
        report!("dry run, nothing was deleted; to apply, add --yes");
        return Ok(true);
    }
    let ids: Vec<i64> = unreadable.iter().map(|entry| entry.id).collect();
    let entry = audit::begin(audit, *mark, filter, &ids).await;
    let count = i64::try_from(admin.delete_unreadable(&ids).await?).unwrap_or(i64::MAX);
    entry.finish(count.unsigned_abs()).await;
    report!("deleted {} that could not be read", counted(count));
    Ok(true)
}

/// Fails if `--until` is not later than `--since`, because nothing can match.
fn reject_empty_time_range(filter: &Filter) -> Result<(), CommandError> {
    let is_empty = match (filter.since, filter.until) {
        (Some(TimeBound::At(since)), Some(TimeBound::At(until))) => until <= since,
        (Some(TimeBound::Ago(since)), Some(TimeBound::Ago(until))) => until >= since,
        _ => false,
    };
    if is_empty {
        let hint = "set --until to a later time or day";
        let problem = Problem::new(codes::DLQ_TIME_RANGE_EMPTY, "no dead letter can match")
            .cause("--until is not later than --since")
            .hint(hint);
        return Err(CommandError::usage(problem));
    }
    Ok(())
}

async fn mark(admin: &mut AnyDlqAdmin, marking: Marking, settings: &Settings, audit: &Audit<'_>) -> Outcome {
    let has_dropped_unreadable = drop_unreadable(admin, &marking, audit).await?;
    let Marking { mut filter, with_those_behind, mark, is_meant, .. } = marking;
    let keeps_order = settings.dead_letter().policy().is_parking();
    let spinner = progress::wait("selecting the dead letters");
    let pending = match mark {
        Mark::Drop if is_meant => Pending::Drop(Box::new(PendingDrop::read(settings, admin, &filter).await?)),
        Mark::Nothing => Pending::Unmark(Box::new(PendingUnmark::read(settings, admin, &mut filter).await?)),
        Mark::Drop | Mark::Replay | Mark::ReplayChanged => Pending::Nothing,
    };
    // Without parking, later events overtake a dead letter, so nothing waits behind it.
    let selection = Selection { filter, with_those_behind: with_those_behind && keeps_order };
    let affected = admin.preview(&selection).await?;
    drop(spinner);
    if affected.is_empty() {
        pending.confirm(admin).await?;
        pending.reject_left_out()?;
        if !has_dropped_unreadable {
            let hint = Hint::new("to list the open ones, run: ").walpost("dlq list");
            output::report(Problem::new(codes::DLQ_NO_MATCH, "no open dead letter matches").hint(hint).to_line());
        }
        return Ok(Exit::Success);
    }
    // Compute the hints before marking, because the relay may send or drop the dead letters immediately.
    let mut hints = hints(admin, &affected, mark, keeps_order).await?;
    // A drop by age is meant for deferred events.
    if mark == Mark::Drop && selection.filter.committed_before.is_none() {
        hints.extend(deferred::drop_warning(admin, &selection.filter).await?);
    }
    if !is_meant {
        print_preview(mark, &affected, &hints);
    } else if let count @ 1.. = apply(admin, &selection, mark, &pending, audit).await? {
        output::report(describe_result(mark, count));
        hints.iter().for_each(|hint| output::report(hint.to_line()));
    } else {
        let what = "nothing changed, because the dead letters are already in that state";
        let hint = Hint::new("to list them, run: ").walpost("dlq list");
        output::report(Problem::new(codes::DLQ_UNCHANGED, what).hint(hint).to_line());
    }
    pending.reject_left_out()?;
    Ok(Exit::Success)
}

/// A request that can come too late for a running relay.
enum Pending<'a> {
    Drop(Box<PendingDrop<'a>>),
    Unmark(Box<PendingUnmark<'a>>),
    Nothing,
}

impl Pending<'_> {
    /// Fails unless the relay will follow the marks that were just set.
    async fn confirm(&self, admin: &mut AnyDlqAdmin) -> Result<(), CommandError> {
        match self {
            Self::Drop(pending) => pending.confirm(admin).await,
            Self::Unmark(pending) => pending.reject_new_relay().await,
            Self::Nothing => Ok(()),
        }
    }

    /// Fails if the request has left out some of the selected dead letters.
    fn reject_left_out(&self) -> Result<(), CommandError> {
        match self {
            Self::Unmark(pending) => pending.reject_begun(),
            Self::Drop(_) | Self::Nothing => Ok(()),
        }
    }
}

fn print_preview(mark: Mark, affected: &[Affected], hints: &[Problem]) {
    let count: i64 = affected.iter().map(|affected| affected.entries).sum();
    report!("would {}, in {}:", describe_action(mark, count), super::counted(affected.len() as u64, "key"));
    table::affected(affected.get(..PREVIEW_KEYS).unwrap_or(affected)).iter().for_each(|line| say!("{line}"));
    if affected.len() > PREVIEW_KEYS {
        report!("… and {} more", affected.len() - PREVIEW_KEYS);
    }
    hints.iter().for_each(|hint| output::report(hint.to_line()));
    report!("dry run, nothing was marked; to apply, add --yes");
}

/// Sets the marks, and returns how many have changed.
async fn apply(
    admin: &mut AnyDlqAdmin,
    selection: &Selection,
    mark: Mark,
    pending: &Pending<'_>,
    audit: &Audit<'_>,
) -> Result<i64, CommandError> {
    let first = admin.list(&audit::first_of(&selection.filter), -1).await?;
    let ids: Vec<i64> = first.iter().map(|listed| listed.id).collect();
    let entry = audit::begin(audit, mark, &selection.filter, &ids).await;
    let spinner = progress::wait("marking the dead letters");
    let count = admin.mark(selection, mark, &operator_name(&Process)).await?;
    drop(spinner);
    let confirmed = pending.confirm(admin).await;
    entry.end(count.unsigned_abs(), confirmed.is_ok()).await;
    confirmed.map(|()| count)
}

/// Describes what was marked and what happens next.
fn describe_result(mark: Mark, count: i64) -> Hint {
    let entries = counted(count);
    match mark {
        Mark::Replay | Mark::ReplayChanged => Hint::new(format!(
            "{entries} marked for replay\na running relay sends them in order within seconds; to see any that remain \
             or fail again, run: "
        ))
        .walpost("dlq list"),
        Mark::Drop => Hint::new(format!(
            "{entries} marked to be dropped\nthe relay starts no further attempt; to see any that it has not removed \
             yet, run: "
        ))
        .walpost("dlq list --state drop"),
        Mark::Nothing => {
            Hint::new(format!("{entries} unmarked\nfailed and parked events stay in the DLQ until you mark them again"))
        }
    }
}

/// Returns hints about the order of the selected keys. Later events may have overtaken a corrected row, earlier
/// dead letters can block the selection, and a drop can release later dead letters or leave them waiting.
async fn hints(
    admin: &AnyDlqAdmin,
    affected: &[Affected],
    mark: Mark,
    keeps_order: bool,
) -> Result<Vec<Problem>, CommandError> {
    let first = |matches: fn(&Affected) -> bool| affected.iter().find(|affected| matches(affected));
    let mut hints = Vec::new();
    if !keeps_order || mark == Mark::Nothing {
        return Ok(hints);
    }
    if mark == Mark::ReplayChanged {
        hints.push(changed_order());
    }
    if let Some(affected) = first(|affected| affected.in_front > 0) {
        let what = "earlier dead letters with the same key are not marked, and block these";
        let options = queue::options(admin, affected).await?;
        let hint = Hint::new("to list them, run: ").walpost(format!("dlq list --state unmarked {options}"));
        hints.push(Problem::new(codes::DLQ_UNMARKED_IN_FRONT, what).hint(hint));
    }
    let count = |of: fn(&Affected) -> i64| affected.iter().map(of).sum::<i64>();
    if let Some(affected) = first(|affected| affected.following > 0).filter(|_| mark == Mark::Drop) {
        let following = counted(count(|affected| affected.following));
        let what = format!("{following} parked behind these will then be sent in order");
        let options = queue::options(admin, affected).await?;
        let hint = Hint::new("to drop all dead letters of a key, run: ")
            .walpost(format!("dlq drop --state unmarked,replay {options}"));
        hints.push(Problem::new(codes::DLQ_PARKED_FOLLOW, what).hint(hint));
    }
    if let Some(affected) = first(|affected| affected.staying > 0).filter(|_| mark == Mark::Drop) {
        let staying = counted(count(|affected| affected.staying));
        let what = format!("{staying} will stay parked behind a dead letter that failed or was unmarked");
        let options = queue::options(admin, affected).await?;
        let hint = Hint::new("to list them, run: ").walpost(format!("dlq list --state unmarked {options}"));
        hints.push(Problem::new(codes::DLQ_PARKED_REMAIN, what).hint(hint));
    }
    Ok(hints)
}

/// Warns that a correction can reorder events, because later rows were parked by the row's former route and key.
fn changed_order() -> Problem {
    let what = "if you have changed a row's key, or a route that made a legal topic, the row can arrive after later \
                events that have the new route and key";
    Problem::new(codes::DLQ_CHANGED_ORDER, what)
}

fn describe_action(mark: Mark, count: i64) -> String {
    let entries = counted(count);
    match mark {
        Mark::Replay | Mark::ReplayChanged => format!("mark {entries} for replay"),
        Mark::Drop => format!("mark {entries} to be dropped"),
        Mark::Nothing => format!("unmark {entries}"),
    }
}

fn counted(count: i64) -> String {
    super::counted(count.unsigned_abs(), "dead letter")
}
