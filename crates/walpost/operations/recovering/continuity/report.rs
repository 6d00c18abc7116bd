//! Describes a gap, and the commands that end it.

use walpost_core::codes;
use walpost_core::continuity::{Certainty, Change, Obstacle, OpenGap, PlanNotice};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::log_finding;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use crate::hint::quoted;
use crate::output::{self, counted};

/// A slot's `catalog_xmin` advances when its reader confirms later WAL.
const LET_THE_READER_PASS: &str = "if a connector or a relay still publishes this table from the slot, let it run \
                                   until this warning ends. Only then switch to this file";

/// What decides which commands can end a gap.
#[derive(Debug, Clone)]
pub(crate) struct Circumstances {
    pub(crate) slot: SlotCondition,
    /// Whether walpost can read events back from the destination.
    pub(crate) can_compare: bool,
    /// Whether the statistics show that others have deleted rows since the gap began.
    pub(crate) has_new_deletes: bool,
    /// Whether a backfill of the table has yet to finish.
    pub(crate) awaits_backfill: bool,
}

/// A replay and a reconciliation leave out the rows that the relay has not passed, so they need the slot.
#[derive(Debug, Clone)]
pub(crate) enum SlotCondition {
    Streaming,
    Idle,
    /// No relay can read it. The hint says how to repair it.
    Unusable(Hint),
}

/// Returns the finding about a gap, without a next step.
pub(crate) fn describe(table: &TableName, change: Change, certainty: Certainty) -> Finding {
    let subject = Subject::outbox(table);
    match certainty {
        Certainty::Possible => Finding::warning(codes::OUTBOX_ROWS_MAYBE_SKIPPED, subject, message(change), ""),
        Certainty::Probable => Finding::error(codes::OUTBOX_ROWS_SKIPPED, subject, message(change), ""),
    }
}

fn message(change: Change) -> &'static str {
    match change {
        Change::Added => "the rows that the table had when it joined the publication are not in the stream",
        Change::Unlisted => "rows may have missed the stream while the relay's file lacked the table",
        Change::Unpublished => "rows may have missed the stream while no publication had the table's inserts",
        Change::Bypassed => {
            "rows may have missed the stream while the table was unlogged, or published under another name"
        }
        Change::Diverted => "rows may have missed the stream while a rule, a view or a foreign table took the inserts",
        Change::TableReplaced => {
            "the table was replaced, and rows may have missed the stream before the new one was published"
        }
        Change::MembershipReplaced => {
            "the table left its publication and returned, and rows may have missed the stream in between"
        }
        Change::PublicationReplaced => "the publication was replaced, and rows may have missed the stream in between",
        Change::PublicationAltered => {
            "the publication's options, owner or name were set. Rows are missing only if it omitted this table's \
             inserts for a while before that"
        }
        Change::NewerThanBacklog => {
            "the publication, its options or the table's membership may be newer than rows in the slot. PostgreSQL \
             does not send such rows to the relay, so their events may be missing"
        }
        Change::Moved => {
            "the table was moved between schemas. Rows are missing only if they were inserted while its schema was not \
             published"
        }
        Change::Rewritten => {
            "the table or a partition was rewritten, as by ALTER TABLE or pg_repack. Rows are missing only if it was \
             unlogged for a while before that"
        }
        Change::Reattached => {
            "a partition was detached and attached again. Rows are missing only if they were inserted into it in \
             between, or it was unlogged"
        }
        Change::BeforeSlot => "events were written before the replication slot existed, so they are not published",
        Change::MaybeBeforeSlot => {
            "events may have been written before the replication slot existed. walpost could not compare the table \
             with a copy of the slot, which needs SELECT and a free slot"
        }
        Change::DeletedBeforeSlot => {
            "the statistics count deleted rows that the slot lacks. Unless those deletes were rolled back, their \
             events were written before the replication slot existed, and are lost"
        }
        Change::SlotUnreadable => "the slot could not be read and was replaced, so the events in it are not published",
        Change::RecordsLost => {
            "the slot has been read, but walpost's records of that are missing. If its tables were dropped, any failed \
             or deferred events went with them. So may have the lists of dropped and erased events"
        }
        Change::Unknown => {
            "rows may have missed the stream while the table was unpublished, bypassed or not in the relay's file"
        }
    }
}

/// Returns the finding about a gap, with the commands that fit.
pub(crate) fn finding(open: &OpenGap, circumstances: &Circumstances) -> Finding {
    let details = &open.gap.details;
    let mut finding = describe(&open.table, details.change, details.certainty);
    if let Some(since) = open.gap.known_start() {
        finding.what += &format!(" (at {} or later)", since.to_rfc3339());
    }
    finding.also(remedy(open, circumstances))
}

/// Returns a warning for each outbox whose gap opens when the relay takes over. `has_reader` is whether another process is
/// reading the slot.
pub(crate) fn adoptions(notices: &[PlanNotice], has_reader: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for notice in notices {
        if let PlanNotice::Adopted { table, change } = notice {
            findings.push(adoption(table, *change, has_reader));
        }
    }
    findings
}

/// Returns one of those warnings.
pub(crate) fn adoption(table: &TableName, change: Change, has_reader: bool) -> Finding {
    let finding = describe(table, change, change.certainty()).at_most(Severity::Warning);
    if has_reader && !matches!(change, Change::Unlisted | Change::RecordsLost) {
        return finding.also(LET_THE_READER_PASS);
    }
    finding.also(replay("walpost reports this as a gap. Once the relay runs, to send the rows", table))
}

fn remedy(open: &OpenGap, circumstances: &Circumstances) -> Hint {
    if open.is_unlisted {
        return unlisted_hint(&open.table);
    }
    if circumstances.awaits_backfill && open.gap.details.change == Change::Added {
        return Hint::new("the backfill sends them. If it has not begun, start or restart the relay with this file");
    }
    let is_streaming = matches!(circumstances.slot, SlotCondition::Streaming);
    if is_streaming && open.is_new && open.gap.details.change == Change::NewerThanBacklog {
        return Hint::new(LET_THE_READER_PASS);
    }
    let first_step = match &circumstances.slot {
        _ if open.is_ongoing => {
            "fix the error that still keeps its rows out of the stream, and start the relay. Then, "
        }
        SlotCondition::Unusable(repair) => return Hint::new("the slot needs a repair first: ").append(repair.clone()),
        SlotCondition::Idle => "start the relay. Then, ",
        SlotCondition::Streaming => "",
    };
    Hint::new(first_step).append(choices(open, circumstances))
}

fn choices(open: &OpenGap, circumstances: &Circumstances) -> Hint {
    let table = &open.table;
    let details = &open.gap.details;
    // Unlike a rewrite, a publication that may be newer than the backlog has often cost rows.
    let has_often_cost_rows =
        matches!(details.change, Change::NewerThanBacklog | Change::MaybeBeforeSlot | Change::RecordsLost);
    let is_usually_harmless = details.certainty == Certainty::Possible && !has_often_cost_rows;
    if circumstances.has_new_deletes || details.has_rows_elsewhere {
        let send = replay("to send the rows that the table still has", table);
        if is_usually_harmless {
            return accept("if you know that the change was harmless", table).also(send);
        }
        return send.also(accept("others may have been removed, so to end this report afterwards", table));
    }
    if details.change == Change::BeforeSlot {
        let restored = accept("if they must not be sent, as in a restored copy of a database", table);
        return replay("to send them", table).also(restored);
    }
    let compare = match (circumstances.can_compare, is_usually_harmless) {
        (false, _) => Hint::default(),
        (true, true) => Hint::new("to verify that they have arrived, run: ").walpost("reconcile --gap"),
        (true, false) => {
            Hint::new("to send only the missing rows, run: ").walpost("reconcile --gap --publish-missing --yes")
        }
    };
    let send = replay("to send all rows that may be missing, and the later ones of their keys", table);
    if is_usually_harmless {
        return compare.also(accept("if you know that the change was harmless", table)).also(send);
    }
    compare.also(send).also(accept("to give them up", table))
}

/// Returns the next steps for the gap of a table that a file lacks.
fn unlisted_hint(table: &TableName) -> Hint {
    let name = quoted(&table.to_string());
    let retire = Hint::new("to give the table up, run: ").walpost(format!("init --retire {name}"));
    replay("deploy a file that lists the table. Then, to send the rows", table).also(retire)
}

fn replay(purpose: &str, table: &TableName) -> Hint {
    let name = quoted(&table.to_string());
    Hint::new(format!("{purpose}, run: ")).walpost(format!("replay --outbox {name} --gap --yes"))
}

fn accept(purpose: &str, table: &TableName) -> Hint {
    let name = quoted(&table.to_string());
    Hint::new(format!("{purpose}, run: ")).walpost(format!("init --accept-gap {name}"))
}

/// Returns the warning that a command has not closed a gap.
pub(crate) fn still_open(table: &TableName, obstacle: Obstacle) -> Finding {
    let (cause, hint) = match obstacle {
        Obstacle::Ongoing => ("its new rows still miss the stream".to_owned(), Hint::run("status")),
        Obstacle::EndedLater => {
            ("the table or its publication changed after the read began".to_owned(), replay("to send the rest", table))
        }
        Obstacle::OpenWriter => (
            "a transaction that may have written during the gap was still open".to_owned(),
            Hint::new("run this command again when it has ended"),
        ),
        Obstacle::RowsRemain(rows) => (
            format!("it may include {} that this command has neither sent nor verified", counted(rows, "row")),
            Hint::new("if the relay had not caught up, wait for it and run this command again")
                .also(replay("to send them", table))
                .also(accept("to give them up", table)),
        ),
        Obstacle::RowsRemoved => (
            "rows of the gap may be gone, because the table has had deletes, was replaced, or may have been truncated"
                .to_owned(),
            accept("every row that is still there has been delivered; to give up the others", table),
        ),
    };
    Finding::warning(codes::GAP_STAYS_OPEN, Subject::outbox(table), "the gap stays open", hint).cause(cause)
}

/// Prints what a command has done for each gap. It uses stderr, because stdout may have records or JSON.
pub(crate) fn print(notices: &[PlanNotice]) {
    for notice in notices {
        match notice {
            PlanNotice::Closed(table) => output::error_line(format!("the gap of {table} is closed")),
            PlanNotice::StillOpen(table, obstacle) => output::warning(&still_open(table, *obstacle).into()),
            PlanNotice::Changed { .. }
            | PlanNotice::Adopted { .. }
            | PlanNotice::Late { .. }
            | PlanNotice::Detached(_) => {}
        }
    }
}

/// Like [`print()`], for the log.
pub(crate) fn log(notices: &[PlanNotice]) {
    for notice in notices {
        match notice {
            PlanNotice::Closed(table) => tracing::info!(code = "gap_closed", %table, "all rows of the gap were sent"),
            PlanNotice::StillOpen(table, obstacle) => log_finding!(&still_open(table, *obstacle), %table),
            PlanNotice::Changed { .. }
            | PlanNotice::Adopted { .. }
            | PlanNotice::Late { .. }
            | PlanNotice::Detached(_) => {}
        }
    }
}
