//! Keeps a relay from starting while an outbox has rows from before the slot, and nobody has decided about them.
//!
//! The stream lacks those rows, so the later events of their keys would arrive without them. walpost does not send them
//! unasked, because the table may hold the history of another relay, or be a restored copy.
//!
//! A set-up asks [`ahead`] about the rows that it can see. Others can arrive until the slot exists, so it and the first
//! start then compare each table with the slot, and store the answer until the relay has started. A backfill in the file
//! and a switch from poll mode count as decisions. Nobody is asked about a slot that a connector has read.

pub(crate) mod ahead;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::client::sql;
use walpost_postgres::continuity::{backlog, is_slot_read, oldest_row_xid};
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::destination::{note, store_note};
use walpost_postgres::snapshot;
use walpost_postgres::wal::temporary::older_rows::{OlderRows, older_rows};

use super::wanted::{Choice, Extras};
use super::{patterns, support};
use crate::backends::factory;
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::history::Audit;
use crate::operations::reconfiguring::publisher::{previous, source};
use crate::operations::reconfiguring::{added_outboxes, confirmation, switch};
use crate::operations::recovering::backfill::{self, Requests};
use crate::operations::rows::tables;

/// The note with the [`Answers`]. It exists only until the slot's first start. The name is part of a stored format.
const ANSWERS: &str = "older_rows_1";

/// What is known about a table's rows from before the slot. The names are part of a stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Absent,
    Undecided,
    Decided,
}

/// The answer for each table, by its name.
type Answers = BTreeMap<String, Answer>;

/// The result of comparing the outboxes with a slot that no relay has read.
#[derive(Debug, Default)]
struct Comparison {
    answers: Answers,
    has_new_answer: bool,
    /// The tables that need a decision.
    undecided: Vec<TableName>,
    /// Whether any of those is known to have an older row. The others could not be compared.
    is_certain: bool,
}

/// Discards what was known about an earlier slot of this name. Call it before the slot is created.
pub(super) async fn begin(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    store_note(sql, &source(settings), ANSWERS, Some(&Answers::new())).await?;
    backfill::store_requests(sql, settings, &Requests::new()).await.map(drop)
}

/// Records that the slot's previous reader has dealt with the older rows. The statistics show that it has read the slot
/// only until the next crash.
pub(crate) async fn leave_to_previous_reader(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let expanded = settings.with_matching(&patterns::matching_tables(sql, settings).await?);
    let answers: Answers =
        expanded.outboxes().iter().map(|outbox| (outbox.table.to_string(), Answer::Decided)).collect();
    store_note(sql, &source(settings), ANSWERS, Some(&answers)).await.map(drop)
}

/// Ends the question, because the relay has taken the slot.
pub(crate) async fn end(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    if note::<Answers>(sql, &source(settings), ANSWERS).await?.is_some() {
        store_note::<Answers>(sql, &source(settings), ANSWERS, None).await?;
    }
    Ok(())
}

/// Compares the tables that have no answer yet, and stores theirs. Returns the error if a decision is missing.
pub(crate) async fn refusal(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    let comparison = compare(sql, settings).await?;
    if comparison.has_new_answer {
        store_note(sql, &source(settings), ANSWERS, Some(&comparison.answers)).await?;
    }
    describe(sql, settings, &comparison).await
}

/// Like [`refusal`], for a check. It stores nothing, and only warns an observer of a table that its role cannot
/// compare.
pub(crate) async fn finding(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    let comparison = compare(sql, settings).await?;
    let Some(finding) = describe(sql, settings, &comparison).await? else { return Ok(None) };
    if comparison.is_certain || !sql.is_observer() {
        return Ok(Some(finding));
    }
    Ok(Some(finding.at_most(Severity::Warning)))
}

/// Stores the choice for each table that needs one. Returns a line for each.
pub(crate) async fn decide(sql: &sql::Session, settings: &Settings, choice: Choice) -> Result<Vec<String>, SetupError> {
    let Comparison { mut answers, undecided, .. } = compare(sql, settings).await?;
    let mut lines = if choice == Choice::Leave { take_back_requests(sql, settings).await? } else { Vec::new() };
    let Some(summary) = tables::summary(&undecided) else {
        if choice == Choice::Send && answers.values().any(|answer| *answer == Answer::Decided) {
            let line = "--older-rows was answered before. If that answer was leave, only a backfill sends those rows";
            lines.push(line.to_owned());
        }
        return Ok(lines);
    };
    let (operation, own_lines) = match choice {
        Choice::Send => {
            for table in &undecided {
                // The backfill of an earlier slot would count as this one.
                sql.execute_batch(&backfill::restart_statement(settings, table)).await?;
            }
            ("send older rows", request_backfills(sql, settings, &undecided).await?)
        }
        Choice::Leave => ("leave older rows", vec![format!("The rows of {summary} from before the slot stay unsent")]),
    };
    answers.extend(undecided.iter().map(|table| (table.to_string(), Answer::Decided)));
    if !store_note(sql, &source(settings), ANSWERS, Some(&answers)).await? {
        return Err(confirmation::cannot_store(sql).await?.into());
    }
    Audit::new(settings, None, &[]).begin(operation, &summary).await.finish(0).await;
    lines.extend(own_lines);
    Ok(lines)
}

/// Undoes an earlier choice to send. After the first start, `leave` may be a deployment's old option, which must not undo
/// an operator's choice for a later table.
async fn take_back_requests(sql: &sql::Session, settings: &Settings) -> Result<Vec<String>, SetupError> {
    let mut lines = Vec::new();
    let requests = backfill::requests(sql, settings).await?;
    for Outbox { table, .. } in settings.outboxes().iter() {
        if !requests.contains_key(&table.to_string()) {
            continue;
        }
        if has_started(sql, settings).await? {
            lines.push(format!("The relay will still send the older rows of {table}. Only --accept-gap cancels that"));
        } else if backfill::cancel_request(sql, settings, table).await? {
            Audit::new(settings, None, &[]).begin("leave older rows", &table.to_string()).await.finish(0).await;
            lines.push(format!("The rows of {table} from before the slot stay unsent after all"));
        }
    }
    Ok(lines)
}

/// Requests a backfill of each table, and fails if one could not run. Returns a line for each.
pub(crate) async fn request_backfills(
    sql: &sql::Session,
    settings: &Settings,
    tables: &[TableName],
) -> Result<Vec<String>, SetupError> {
    let mut requests = requests_with(sql, settings, tables).await?;
    let mut lines = Vec::new();
    for table in tables {
        let column = &requests[&table.to_string()];
        lines.push(format!("The relay will first send the older rows of {table}, in the order of {column:?}"));
    }
    backfill::store_requests(sql, settings, &requests).await?;
    let problems: Vec<Finding> =
        backfill::pending(sql, settings, false).await?.into_iter().filter_map(Result::err).collect();
    if !problems.is_empty() {
        for table in tables {
            requests.remove(&table.to_string());
        }
        backfill::store_requests(sql, settings, &requests).await?;
    }
    refuse_errors(&problems)?;
    Ok(lines)
}

/// Returns the stored requests for backfills, and one for each of these tables.
async fn requests_with(sql: &sql::Session, settings: &Settings, tables: &[TableName]) -> Result<Requests, SetupError> {
    let mut requests = backfill::requests(sql, settings).await?;
    for table in tables {
        let Some(column) = order_column(sql, settings, table).await? else {
            let message = "cannot send the older rows";
            let finding = Finding::error(codes::ROWS_BEFORE_SLOT, Subject::outbox(table), message, unordered(table));
            return Err(CommandError::refusal(&finding).into());
        };
        requests.insert(table.to_string(), column);
    }
    Ok(requests)
}

async fn compare(sql: &sql::Session, settings: &Settings) -> Result<Comparison, PostgresError> {
    let mut comparison = Comparison::default();
    if settings.is_polling() {
        return Ok(comparison);
    }
    match note(sql, &source(settings), ANSWERS).await? {
        Some(answers) => comparison.answers = answers,
        None if was_read(sql, settings).await? => return Ok(comparison),
        None => {}
    }
    let open = open_tables(sql, settings, &mut comparison).await?;
    if open.is_empty() || !is_unused(settings).await {
        return Ok(comparison);
    }
    // A role that cannot use walpost's records sees no earlier answer or start, so only a proof may stop its relay.
    let sees_answers = RelayTable::Destination.is_usable(sql).await?;
    if !sees_answers && !settings.checkpoint().is_beside_the_slot() {
        return Ok(comparison);
    }
    for table in open {
        let found = match comparison.answers.get(&table.to_string()) {
            Some(_) => OlderRows::Present,
            None => look(sql, settings, &table).await?,
        };
        match found {
            OlderRows::Absent => comparison.answer(&table, Answer::Absent),
            OlderRows::Present => {
                comparison.answer(&table, Answer::Undecided);
                comparison.is_certain = true;
                comparison.undecided.push(table);
            }
            // Another role may find out.
            OlderRows::Unknown if sees_answers => comparison.undecided.push(table),
            OlderRows::Unknown => {}
        }
    }
    Ok(comparison)
}

async fn look(sql: &sql::Session, settings: &Settings, table: &TableName) -> Result<OlderRows, PostgresError> {
    let oldest_xid = match oldest_row_xid(sql, table).await {
        Ok(Some(xid)) => xid,
        Ok(None) => return Ok(OlderRows::Absent),
        // The role cannot read the table.
        Err(PostgresError::Server { .. }) => return Ok(OlderRows::Unknown),
        Err(error) => return Err(error),
    };
    // The reverse does not hold, because any other slot holds back the start of the backlog.
    if backlog(sql, settings.slot(), &[]).await?.is_some_and(|backlog| oldest_xid < backlog.xid) {
        return Ok(OlderRows::Present);
    }
    let source = settings.source();
    older_rows(sql, source.connection(), source.slot(), source.publications(), table, oldest_xid).await
}

impl Comparison {
    fn answer(&mut self, table: &TableName, answer: Answer) {
        self.has_new_answer |= self.answers.insert(table.to_string(), answer) != Some(answer);
    }
}

/// Returns the tables that may have older rows and have no decision. Those that were never written get their answer.
async fn open_tables(
    sql: &sql::Session,
    settings: &Settings,
    comparison: &mut Comparison,
) -> Result<Vec<TableName>, PostgresError> {
    let mut open = Vec::new();
    if inspect::slot_state(sql, settings.slot()).await?.is_none() {
        return Ok(open);
    }
    let expanded = settings.with_matching(&patterns::matching_tables(sql, settings).await?);
    for outbox in expanded.outboxes().iter() {
        let table = &outbox.table;
        match comparison.answers.get(&table.to_string()) {
            Some(Answer::Absent | Answer::Decided) => {}
            None if !added_outboxes::records(sql, settings).was_written(table).await? => {
                comparison.answer(table, Answer::Absent);
            }
            _ if has_decision(sql, settings, outbox).await? => {}
            _ => open.push(table.clone()),
        }
    }
    Ok(open)
}

async fn has_decision(sql: &sql::Session, settings: &Settings, outbox: &Outbox) -> Result<bool, PostgresError> {
    // A backfill that has finished with an earlier slot sends nothing.
    if backfill::is_configured(settings, &outbox.table) && backfill::may_be_pending(sql, settings).await? {
        return Ok(true);
    }
    switch::follows_poller(sql, settings, outbox).await
}

/// Returns whether a relay, or the program that it replaces, has read the slot.
async fn was_read(sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
    Ok(has_started(sql, settings).await? || is_slot_read(sql, settings.slot()).await?)
}

/// Returns whether this relay has read a slot of this name.
async fn has_started(sql: &sql::Session, settings: &Settings) -> Result<bool, PostgresError> {
    Ok(previous(sql, settings).await?.is_some_and(|previous| previous.source == source(settings)))
}

/// Returns `false` if the checkpoint shows an event.
async fn is_unused(settings: &Settings) -> bool {
    factory::readable_checkpoint(settings).await.is_none_or(|checkpoint| checkpoint.commit_time.is_none())
}

async fn describe(
    sql: &sql::Session,
    settings: &Settings,
    comparison: &Comparison,
) -> Result<Option<Finding>, PostgresError> {
    let Some(summary) = tables::summary(&comparison.undecided) else { return Ok(None) };
    let mut hint = choices(sql, settings, &comparison.undecided, &Extras::default()).await?;
    if !RelayTable::Destination.is_usable(sql).await? {
        let grant = support::remedy(sql).await?;
        hint = Hint::new("this role cannot read a decision in walpost.destination, so first ").append(grant).also(hint);
    }
    let has = if comparison.is_certain { "has" } else { "may have" };
    let message =
        format!("the table {has} rows from before the slot, so nothing is published until you decide about them");
    let finding = Finding::error(codes::ROWS_BEFORE_SLOT, Subject::other(format!("outbox {summary}")), message, hint);
    if comparison.is_certain {
        return Ok(Some(finding));
    }
    Ok(Some(finding.cause("walpost cannot compare it with a copy of the slot, which needs SELECT and a free slot")))
}

/// Returns one command for each choice, with the other options of `init`.
async fn choices(
    sql: &sql::Session,
    settings: &Settings,
    tables: &[TableName],
    extras: &Extras,
) -> Result<Hint, PostgresError> {
    let with_choice = |choice| Extras { older_rows: Some(choice), ..extras.clone() };
    let mut send = Hint::new("to send them first, run: ").walpost(with_choice(Choice::Send).command());
    // The backfill keeps its progress in a table that only an administrator may be able to create.
    if !inspect::may_add_own_table(sql).await? && !RelayTable::Backfill.is_usable(sql).await? {
        let mut as_administrator = with_choice(Choice::Send);
        as_administrator.grant_to.get_or_insert(inspect::role(sql).await?.name);
        send = Hint::new("to send them first, with an administrator's URL in WALPOST_SOURCE__URL, run: ")
            .walpost(as_administrator.command());
    }
    for table in tables {
        if order_column(sql, settings, table).await?.is_none() {
            send = unordered(table);
            break;
        }
    }
    let leave = Hint::new("to leave them unsent, as when another relay has published them, run: ");
    let some = "to send only some, add [outbox.backfill] with a where";
    Ok(send.also(leave.walpost(with_choice(Choice::Leave).command())).also(some))
}

fn unordered(table: &TableName) -> Hint {
    Hint::new(format!(
        "walpost knows no column that shows their order, so let the previous relay send them. If {table} has such a \
         column, name it in order_by under [outbox.backfill], and run: "
    ))
    .walpost("init")
}

/// Returns the column that shows the order of a table's events, by the rule of a replay: a serial, or else the time. The
/// tables of a pattern have no backfill, and so no such column.
async fn order_column(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
) -> Result<Option<String>, PostgresError> {
    let Some(outbox) = settings.outboxes().iter().find(|outbox| outbox.table == *table) else { return Ok(None) };
    let Some(shape) = table_shape(sql, table).await? else { return Ok(None) };
    let time = tables::time_column(settings, outbox, &shape, None).unwrap_or_default();
    Ok(snapshot::ordering_serial(sql, table).await?.or(time.map(str::to_owned)))
}
