//! Applies the steps of poll mode's setup, and tries again while the application uses the table.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::{Instant, sleep};

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::{inspect, table_costs};
use walpost_postgres::client::sql;
use walpost_postgres::set_up::{Batch, Caller, Step};

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::commands::init::summary::Summary;
use crate::exit::CommandError;
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::wanted::Extras;
use crate::output;

/// How long one step waits for its lock in total.
const WAIT_LIMIT: Duration = Duration::from_secs(300);

/// The shortest pause between attempts, in which the application writes undisturbed.
const PAUSE: Duration = Duration::from_secs(1);

/// The time between two checks for a migration that waits for a step.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// The rewrite of a larger table takes seconds.
const LARGE_TABLE_BYTES: u64 = 100_000_000;

const LOCK_NOT_AVAILABLE: &str = "55P03";
const DEADLOCK_DETECTED: &str = "40P01";
const QUERY_CANCELED: &str = "57014";

/// Applies the steps of a plan. After a canceled step it plans again, because that step may have left an invalid
/// index, or the table may have a new partition.
pub(super) async fn apply(
    polled: Polled<'_>,
    sql: &sql::Session,
    steps: Vec<Step>,
    extras: &Extras,
) -> Result<(), SetupError> {
    let batches = Batch::of(steps);
    let rewrites = batches.iter().any(Batch::rewrites_table);
    let mut batches = batches.into_iter();
    let mut summary = Summary::default();
    let mut deadline = Instant::now() + WAIT_LIMIT;
    let mut has_printed_size = false;
    while let Some(batch) = batches.next() {
        if batch.blocks_writers() && !has_printed_size {
            report!("{}", describe_size(polled, sql, rewrites).await);
            has_printed_size = true;
        }
        summary.print(&batch.steps);
        if apply_patiently(polled, sql, &batch, deadline).await? {
            deadline = Instant::now() + WAIT_LIMIT;
        } else {
            let plan = polled.inspect(sql, Caller::Operator, extras).await?.plan;
            refuse_errors(&plan.findings)?;
            batches = Batch::of(plan.steps).into_iter();
        }
    }
    Ok(())
}

/// Says how large the table is, which decides how long a rewrite blocks its writers.
pub(super) async fn describe_size(polled: Polled<'_>, sql: &sql::Session, rewrites: bool) -> String {
    let table = &polled.outbox.table;
    match table_costs::total_bytes(sql, table).await {
        Ok(bytes) if rewrites && bytes > LARGE_TABLE_BYTES => format!(
            "The table {table} takes {} with its indexes, and its readers and writers will wait while it is rewritten. \
             To shorten that wait, remove its published rows before you run init, which is safe to interrupt",
            HumanBytes(bytes)
        ),
        Ok(bytes) => format!("The table {table} takes {} with its indexes", HumanBytes(bytes)),
        // A hardened server can deny the function, and the step reports any other failure itself.
        Err(error) => format!("The size of the table {table} is unknown: {}", error.problem().without_hint()),
    }
}

/// Applies a step once it gets its lock. Returns `false` if it was canceled so that writers can continue.
async fn apply_patiently(
    polled: Polled<'_>,
    sql: &sql::Session,
    batch: &Batch,
    deadline: Instant,
) -> Result<bool, SetupError> {
    loop {
        let has_given_way = Cell::new(false);
        let result = tokio::select! {
            result = batch.apply(sql) => result,
            never = give_way(polled, &has_given_way), if batch.may_scan() => match never {},
        };
        let Err(error) = result else { return Ok(true) };
        match error.sqlstate() {
            Some(QUERY_CANCELED) if batch.may_scan() => {
                // Otherwise an operator has canceled it.
                if !has_given_way.get() {
                    return Err(explain(batch, error));
                }
                let what = "a migration is waiting for the table, so this step starts again after it";
                output::error_line(Problem::new(codes::INIT_GAVE_WAY, what).to_line());
                sleep(PAUSE).await;
                return Ok(false);
            }
            // This is the server's own timeout, which stays on through a pooler.
            Some(LOCK_NOT_AVAILABLE) if batch.is_concurrent() => return Err(explain(batch, error)),
            Some(state @ (LOCK_NOT_AVAILABLE | DEADLOCK_DETECTED | QUERY_CANCELED)) => {
                wait_for_blockers(sql, batch, deadline).await?;
                if state == QUERY_CANCELED || batch.is_concurrent() {
                    return Ok(false);
                }
            }
            _ => return Err(explain(batch, error)),
        }
    }
}

/// Cancels the running step whenever a migration waits for it.
async fn give_way(polled: Polled<'_>, has_given_way: &Cell<bool>) -> Infallible {
    loop {
        sleep(WATCH_INTERVAL).await;
        // If the server is unreachable, the step reports that itself.
        let Ok(sql) = polled.settings.connect(STATEMENT_TIMEOUT).await else { continue };
        while let Ok(blocks) = Batch::blocks_migration(&sql).await {
            if blocks {
                has_given_way.set(true);
                let _ = Batch::give_way(&sql).await;
            }
            sleep(WATCH_INTERVAL).await;
        }
    }
}

/// Waits until the transactions that are now in a step's way have ended. Watching them blocks nobody.
async fn wait_for_blockers(sql: &sql::Session, batch: &Batch, deadline: Instant) -> Result<(), SetupError> {
    let mut open = batch.blockers(sql).await?;
    let pids: Vec<i32> = open.iter().map(|(pid, _)| *pid).collect();
    let what = match pids.is_empty() {
        true => "a moment in which the step can finish without delaying writers".to_owned(),
        false => format!("open transactions that use the table: {}", inspect::describe_processes(&pids)),
    };
    output::error_line(Problem::new(codes::WAITING_FOR_WRITERS, format!("waiting for {what}")).to_line());
    while Instant::now() < deadline {
        sleep(PAUSE).await;
        let current = batch.blockers(sql).await?;
        open.retain(|blocker| current.contains(blocker));
        if open.is_empty() {
            return Ok(());
        }
    }
    let what = format!("waited {} s for {what}", WAIT_LIMIT.as_secs());
    let hint = "end those transactions or pause the writers, and run this command again";
    let problem = Problem::new(codes::WRITERS_TIMEOUT, what).hint(hint);
    Err(CommandError::refusal(problem).into())
}

fn explain(batch: &Batch, error: PostgresError) -> SetupError {
    let hint = match error.sqlstate() {
        Some("42501") => "run this command with the owner's URL in the environment variable WALPOST_SOURCE__URL",
        Some(QUERY_CANCELED | LOCK_NOT_AVAILABLE) if batch.is_concurrent() => {
            "if source.url leads to a pooler, run this command with a direct URL in WALPOST_SOURCE__URL, so that it \
             can turn the timeouts off"
        }
        Some(LOCK_NOT_AVAILABLE) => "an open transaction is using the table, so run this command again",
        Some("23505" | "23502" | "23514") if batch.changes_existing_table() => {
            "set id under [poll.columns] to a unique or new column"
        }
        Some("42P07") => "another table has an index with that name, so rename that index",
        Some("42P17") => "set key_column to a column of a text, integer or uuid type",
        _ => return CommandError::from(error).into(),
    };
    CommandError::refusal(error.problem().hint(hint)).into()
}
