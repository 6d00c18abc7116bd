//! `walpost prune`: previews or removes the expired outbox rows that are proven to be published.

use std::path::PathBuf;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::router::Input;
use walpost_core::rows::Reason;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::client::long_reads::mark;
use walpost_postgres::client::sql;
use walpost_postgres::retention::Tally;

use super::counted;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::checking::schema_check::local_time;
use crate::operations::checking::updates;
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::long_reads;
use crate::operations::monitoring::slot_copy;
use crate::operations::prune::{self, PolledTarget, Pruned, Request, Settled, Target};
use crate::operations::reconfiguring::orphaned_dlq;
use crate::operations::rows::changes;
use crate::operations::rows::dead_letters::DeadLetters;
use crate::operations::setting_up::polled::Polled;
use crate::output;
use crate::progress;
use crate::report::problems;

/// How long to wait for a transaction that keeps a partition or a batch.
const LOCK_WAIT: Duration = Duration::from_secs(15);

/// The options of `walpost prune`.
#[derive(Debug)]
pub(crate) struct Prune {
    pub(crate) older_than: Option<Duration>,
    pub(crate) by: Option<String>,
    pub(crate) archive: Option<PathBuf>,
    pub(crate) outbox: Option<TableName>,
    pub(crate) includes_unproven: bool,
    pub(crate) note: Option<String>,
    pub(crate) is_agreed: bool,
}

/// Prints what each outbox would lose and keep, and removes the rows if `--yes` was given.
pub(crate) async fn prune(settings: Settings, options: Prune) -> Outcome {
    let older_than = options.older_than.or(settings.retention().older_than);
    let older_than = older_than.ok_or_else(|| {
        let problem = Problem::new(codes::USAGE, "the age of the rows to remove is missing");
        CommandError::usage(problem.hint("add an option such as --older-than 7d"))
    })?;
    if settings.outboxes().is_empty() {
        let cause = "walpost prunes only an [[outbox]] that has the key `table`";
        return Err(CommandError::usage(Problem::new(codes::USAGE, "there is no table to prune").cause(cause)));
    }
    if settings.reads(Input::Pattern) {
        report!("note: tables that match a table_pattern are not pruned");
    }
    let archive = options.archive.as_deref().or(settings.retention().archive.as_deref());
    let request = Request {
        older_than,
        by: options.by.as_deref(),
        archive,
        outbox: options.outbox.as_ref(),
        includes_unproven: options.includes_unproven,
        lock_wait: LOCK_WAIT,
    };
    validate(&settings, request)?;
    let audit = Audit::new(&settings, options.note.as_deref(), &[]);
    let work = async {
        if !older_than.is_zero() {
            print_time_zone_warnings(&settings).await?;
        }
        match Polled::of(&settings) {
            Some(polled) => run_polled(polled, request, &audit, options.is_agreed).await?,
            None => run(&settings, request, &audit, options.is_agreed).await?,
        }
        Ok(Exit::Success)
    };
    long_reads::command(&settings, work).await?;
    if !options.is_agreed {
        report!("dry run, nothing was changed; to apply, add --yes");
    }
    Ok(Exit::Success)
}

fn validate(settings: &Settings, request: Request<'_>) -> Result<(), CommandError> {
    let outboxes = settings.outboxes();
    let problem = if request.outbox.is_some_and(|only| outboxes.iter().all(|outbox| outbox.table != *only)) {
        Problem::new(codes::USAGE, "--outbox names no table of this file")
            .hint("correct the name, or use the file that lists the table")
    } else if !request.includes_unproven {
        return Ok(());
    } else if settings.is_polling() {
        Problem::new(codes::USAGE, "in poll mode, a row's status shows whether it was sent")
            .hint("remove --include-unproven")
    } else if request.older_than.is_zero() {
        Problem::new(codes::USAGE, "--include-unproven needs an age other than \"published\" or zero")
            .hint("use an option such as --older-than 30d")
    } else if request.outbox.is_none() && outboxes.iter().count() > 1 {
        Problem::new(codes::USAGE, "--include-unproven works on one outbox").hint("name it with --outbox TABLE")
    } else {
        return Ok(());
    };
    Err(CommandError::usage(problem))
}

/// In the wrong time zone, rows expire hours too early or too late.
async fn print_time_zone_warnings(settings: &Settings) -> Result<(), SetupError> {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    problems::print(&local_time::of_outboxes(&sql, settings).await?, "warning", output::report_problem);
    Ok(())
}

async fn run_polled(
    polled: Polled<'_>,
    request: Request<'_>,
    audit: &Audit<'_>,
    is_agreed: bool,
) -> Result<(), SetupError> {
    let target = PolledTarget::open(polled, request).await?;
    let spinner = progress::wait("counting the expired rows");
    let count = target.count().await?;
    drop(spinner);
    print_count(&polled.outbox.table, count, target.cutoff);
    if is_agreed {
        let entry = audit.begin_prune(&polled.outbox.table, request).await;
        let recorder = entry.recorder(&target.sql, target.oid).await?;
        let bar = progress::start("removing rows", Some(count));
        let rows = target.prune(polled.settings, recorder, |rows| bar.set_position(rows)).await;
        entry.end_recorded(rows.is_ok()).await;
        drop(bar);
        print_removed(Pruned { rows: rows?, partitions: 0 }, request);
    }
    Ok(())
}

async fn run(settings: &Settings, request: Request<'_>, audit: &Audit<'_>, is_agreed: bool) -> Result<(), SetupError> {
    let sql = settings.connect(sql::BULK_TIMEOUT).await?;
    sql.require_own_backend("a prune")?;
    let spinner = progress::wait("finding the unconfirmed transactions");
    mark(&sql).await?;
    let confirmed = slot_copy::confirmed(&sql, settings).await?;
    orphaned_dlq::ensure_none(&sql, settings).await?;
    let settled = Settled { confirmed, dead_letters: DeadLetters::open(settings).await? };
    if is_agreed {
        let mut note =
            Some("note: waiting for the open transactions, whose sessions may have updated a filtered table");
        changes::await_counters(&sql, settings, || {
            if let Some(note) = note.take() {
                complain!("{note}");
            }
        })
        .await?;
    }
    let targets = prune::targets(&sql, settings, request, &settled).await?;
    drop(spinner);
    let warnings = [changes::findings(&sql, settings).await?, updates::findings(&sql, settings).await?].concat();
    problems::print(&warnings, "warning", output::report_problem);
    // One refusal stops the command before it changes any table.
    for target in targets.into_iter().collect::<Result<Vec<_>, _>>()? {
        if is_agreed {
            let what = format!("waiting for another prune of {}", target.name());
            let waiting = Problem::new(codes::WAITING_FOR_PRUNE, what);
            target.lock(&sql, || output::error_line(waiting.to_line())).await?;
        }
        let spinner = progress::wait("counting the expired rows");
        let tally = target.tally(&sql).await?;
        let proven = if request.includes_unproven { target.count_proven(&sql).await? } else { tally.published };
        drop(spinner);
        print_tally(&target, &tally, proven, request);
        for finding in prune::table_findings(&sql, target.name(), true).await? {
            output::report_finding("warning", &finding);
        }
        if is_agreed {
            let entry = audit.begin_prune(target.name(), request).await;
            let bar = progress::start("removing rows", Some(tally.published.unsigned_abs()));
            let recorder = entry.recorder(&sql, target.table.id).await?;
            let pruned = target.prune(&sql, settings, &recorder, |done| bar.set_position(done.rows)).await;
            entry.end_recorded(pruned.is_ok()).await;
            drop(bar);
            print_removed(pruned?, request);
        }
    }
    Ok(())
}

fn print_count(table: &TableName, count: u64, cutoff: Option<Timestamp>) {
    let age = cutoff.map(|cutoff| format!(" and older than {}", cutoff.to_rfc3339())).unwrap_or_default();
    report!("{table}: {} to remove (published{age})", counted(count, "row"));
}

fn print_removed(Pruned { rows, partitions }: Pruned, request: Request<'_>) {
    let dropped = (partitions > 0).then(|| format!(", and dropped {}", counted(partitions, "partition")));
    let archived = request.archive.map(|directory| format!(" after archiving them in {}", directory.display()));
    report!("  removed {}{}{}", counted(rows, "row"), archived.unwrap_or_default(), dropped.unwrap_or_default());
}

fn print_tally(target: &Target, tally: &Tally, proven: i64, request: Request<'_>) {
    let rows = |count: i64| counted(count.unsigned_abs(), "row");
    print_count(target.name(), proven.unsigned_abs(), target.cutoff);
    if request.includes_unproven {
        let unproven = (tally.published - proven).max(0);
        report!("  and {} to remove that may never have been sent (unproven)", rows(unproven));
    }

    let other_relay = target.other_relays.first().map(prune::other_relay_reason).unwrap_or_default();
    let kept = [
        (tally.unconfirmed, Hint::new("not confirmed by the relay yet")),
        (tally.dead_letters, Reason::Failed.phrase().into()),
        (tally.filtered, Reason::Excluded.phrase().into()),
        (tally.for_other_relays, other_relay),
        (tally.unproven - tally.filter_unproven, Reason::NotFollowed.phrase().into()),
        (tally.filter_unproven, Reason::FilterUnproven.phrase().into()),
    ];
    for (count, reason) in kept.into_iter().filter(|(count, _)| *count > 0) {
        output::report(Hint::new(format!("  keeping {}: ", rows(count))).append(reason));
    }
    if tally.unproven > 0 {
        let hint = prune::unproven_hint(&target.table, request.older_than);
        output::report(Hint::new("  for the unproven rows: ").append(hint));
    }
}
