//! `walpost replay`: sends published events again, from the outbox tables or from an archive.
//!
//! The command first routes every selected row into a temporary file, and then sends that file in order. So it knows
//! all topics and all bad rows before it sends anything, and holds no lock or snapshot while it waits for the broker.
//! It touches neither the rows, the checkpoint nor the DLQ, so the relay can keep running.

mod archives;
mod collect;
mod plan;
mod request;
mod send;

#[cfg(feature = "kafka")]
mod topics;

use crate::operations::pausing;
use collect::{Collector, Tally};
use request::Progress;
pub(crate) use request::{Replay, Request};

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::router::Input;
use walpost_core::time::Timestamp;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::{earlier, erased};

use super::counted;
use super::resend::{Sorted, Spool};
use crate::backends::discards;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::error::SetupError;
use crate::operations::history::{Audit, Entry};
use crate::operations::long_reads;
use crate::operations::monitoring::slot_copy;
use crate::operations::reading::selection;
use crate::operations::recovering::continuity::checklist::Checklist;
use crate::operations::recovering::continuity::closing::Closing;
use crate::operations::recovering::continuity::report;
use crate::operations::setting_up::patterns;
use crate::output;

/// Previews the replay, or runs it if `--yes` was given.
pub(crate) async fn replay(settings: Settings, options: Replay) -> Outcome {
    let work = async {
        run(&settings, &options).await?;
        Ok(Exit::Success)
    };
    long_reads::command(&settings, work).await
}

async fn run(configured: &Settings, options: &Replay) -> Result<(), SetupError> {
    let settings = &patterns::expand(configured.clone()).await?;
    // The stdout sink reserves standard output for records.
    let is_quiet = options.is_agreed && settings.prints_records();
    let print = |line: &str| if is_quiet { complain!("{line}") } else { report!("{line}") };
    let sql = settings.connect(sql::BULK_TIMEOUT).await?;
    if options.is_agreed {
        pausing::refuse_any(&sql, configured).await?;
    } else {
        pausing::print_notes(&sql, configured).await;
    }
    let progress = Progress::load(&sql, settings, options).await?;
    let request = &progress.request;
    request.validate(settings)?;
    let erasures = erased::count(&sql).await?;
    let drops_recorded_since = earlier::first_recorded(&sql, settings.name()).await?;
    // Nothing records which rows an interrupted run has skipped.
    let closes_gaps = options.is_agreed && request.may_close_gaps() && !(request.skips_bad && options.resume.is_some());
    let (gaps, checklist) = find_gaps(&sql, configured, settings, request, closes_gaps).await?;
    if request.is_of_gap && gaps.since().is_none() {
        print("there is no open gap, so there is nothing to resend");
        return Ok(());
    }
    let mut losses = discards::open(&sql, settings).await?;
    losses.retain(|(_, loss)| request.resends_all(&loss.topic, loss.since));
    sql.keep_facts();
    let plans = plan::outboxes(&sql, settings, request, &gaps).await?;
    let is_sorted = options.is_agreed || progress.position.events > 0;
    let spool = is_sorted.then(Spool::new).transpose()?;
    let (tally, spool) = Collector::run(&sql, settings, request, &plans, &options.key_files, spool, checklist).await?;
    drop(sql);
    for line in [plan::describe_orders(&plans), tally.lines(request)].concat() {
        print(&line);
    }
    if settings.reads(Input::Pattern) && tally.has_skipped_unproven_rows() {
        complain!("note: {}, so all their rows are unproven", patterns::NO_PROOF);
    }
    review(settings, request, &plans, &tally, drops_recorded_since).await?;
    let mut remaining = tally.checklist.remaining();
    match spool {
        _ if tally.events() == 0 && progress.position.events == 0 => {
            print(&format!("there is nothing to resend{}", selection::filter_note(settings)));
        }
        Some(mut spool) if !options.is_agreed => {
            remaining_records(&mut spool, &progress)?;
            print(&format!("dry run, nothing was sent; to resume after event {}, add --yes", progress.position.events));
        }
        None => print("dry run, nothing was sent; to apply, add --yes"),
        Some(spool) => {
            let sent = send_all(settings, options, progress.clone(), spool, erasures).await?;
            // Any row that the destination has rejected may be one of a gap.
            for rows in remaining.values_mut() {
                *rows += tally.events() - progress.position.events - sent;
            }
            print(&format!("resent {}", counted(sent, "event")));
            if progress.position.events + sent == tally.events() {
                discards::close(settings, &losses).await?;
            }
        }
    }
    if closes_gaps && gaps.since().is_some() {
        let sql = settings.connect(sql::BULK_TIMEOUT).await?;
        report::print(&gaps.finish(&sql, configured, &remaining).await?);
    }
    Ok(())
}

/// Returns the gaps that the replay selects or may close, and the rows that it must send to close them.
async fn find_gaps(
    sql: &sql::Session,
    configured: &Settings,
    expanded: &Settings,
    request: &Request,
    closes_gaps: bool,
) -> Result<(Closing, Checklist), SetupError> {
    if closes_gaps {
        slot_copy::record_gaps_before_reading(sql, configured).await?;
    } else if !request.is_of_gap {
        return Ok(Default::default());
    }
    let mut gaps = Closing::begin(sql, configured, expanded, |table| request.selects(table)).await?;
    let checklist = if closes_gaps { gaps.checklist(sql).await? } else { Checklist::default() };
    Ok((gaps, checklist))
}

/// Prints the warnings about the selected rows, and fails if they must not be sent.
async fn review(
    settings: &Settings,
    request: &Request,
    plans: &[plan::Plan],
    tally: &Tally,
    drops_recorded_since: Option<Timestamp>,
) -> Result<(), SetupError> {
    let ids = request.selection.ids.len() as u64;
    if ids == 0 && !request.is_of_gap {
        plan::warn_about_missing_rows(settings, request, plans);
    } else if tally.events() < ids {
        let hint =
            Hint::new("for their state and their exact spelling, pass the same --id options to ").walpost("explain");
        output::warning(&Problem::new(codes::REPLAY_INCOMPLETE, "some IDs have no row that can be resent").hint(hint));
    }
    reject_bad_rows(tally, request)?;
    if tally.events() > 0 {
        #[cfg(feature = "kafka")]
        topics::check(settings, request, tally).await?;
        if tally.has_shared_keys {
            plan::warn_about_order(settings, request, plans, tally.may_have_ties);
        }
        tally.warn_about_unknown_discards(settings, drops_recorded_since);
        tally.warn_about_null_payloads();
    }
    Ok(())
}

/// Sends the records after the stored position, and returns their number.
async fn send_all(
    settings: &Settings,
    options: &Replay,
    progress: Progress,
    mut spool: Spool,
    erasures: i64,
) -> Result<u64, CommandError> {
    let total = spool.len();
    let records = remaining_records(&mut spool, &progress)?;
    let request = &progress.request;
    let audit = Audit::new(settings, options.note.as_deref(), &request.selection.keys);
    let resumed = options.resume.map(|id| format!("resumes replay {id}: ")).unwrap_or_default();
    let own = audit.begin("replay", &(resumed + &request.describe())).await;
    // The progress stays in the first entry, so that the same command resumes any number of times.
    let first = Entry::of(settings, options.resume.or(own.id));
    let skipped = send::run(settings, &first, &progress, records, total, erasures).await?;
    let sent = total - progress.position.events - skipped;
    if options.resume.is_some() {
        first.finish(progress.position.events).await;
    }
    own.finish(sent).await;
    Ok(sent)
}

fn remaining_records<'a>(spool: &'a mut Spool, progress: &Progress) -> Result<Sorted<'a>, CommandError> {
    let mut records = spool.sorted()?;
    if !records.skip_to(progress.position)? {
        let failure = Problem::new(codes::REPLAY_NOT_RESUMABLE, "cannot resume, so nothing was sent")
            .cause("the selected rows do not start with those that this replay has sent")
            .hint("check --key. If rows were pruned or changed, start a new replay");
        return Err(CommandError::usage(failure));
    }
    Ok(records)
}

/// Skipping a row would leave a hole in its key's events.
fn reject_bad_rows(tally: &Tally, request: &Request) -> Result<(), CommandError> {
    let Some(reason) = &tally.first_error else { return Ok(()) };
    let failure = Problem::new(codes::REPLAY_BAD_ROWS, "the current configuration rejects some rows").because(reason);
    if request.skips_bad {
        output::warning(&failure);
        return Ok(());
    }
    Err(CommandError::new(Exit::BadRow, failure.also("nothing was sent. Fix the configuration, or add --skip-bad")))
}
