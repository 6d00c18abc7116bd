//! `walpost tail`: prints events as the relay would publish them, without consuming them.
//!
//! It handles no signal, because it holds nothing that outlives its sessions.

mod printer;
mod table;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use printer::Printer;
use table::Tables;
use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::record::Record;
use walpost_core::wal::preview::Preview;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::poll::arrivals::Arrivals;
use walpost_postgres::wal::temporary::follower::Follower;
use walpost_postgres::{Class, Error as PostgresError};

use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::error::SetupError;
use crate::operations::long_reads;
use crate::operations::reading::preview;
use crate::operations::reading::selection::Selection;
use crate::operations::setting_up::patterns;
use crate::operations::setting_up::polled::Polled;
use crate::output;

/// The bounds of the pause between two reads.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The number of polled rows that one statement reads.
const BATCH_ROWS: usize = 200;

/// The options of `walpost tail`.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) selection: Selection,
    /// The number of existing events to print first.
    pub(crate) last: usize,
    pub(crate) follows: bool,
    pub(crate) is_json: bool,
}

/// Prints events until standard output is closed.
pub(crate) async fn tail(settings: Settings, options: Tail) -> Outcome {
    long_reads::command(&settings, async { Ok(run(&settings, &options).await?) }).await
}

async fn run(configured: &Settings, options: &Tail) -> Result<Exit, SetupError> {
    let settings = &patterns::expand(configured.clone()).await?;
    let sql = &settings.connect(sql::BULK_TIMEOUT).await?;
    let outboxes = options.selection.narrow(sql, settings.all_outboxes()).await?;
    let tables = Tables { sql, settings, options, outboxes, has_bad_row: Cell::new(false) };
    let mut printer = Printer::new(options.is_json);
    match Polled::of(settings) {
        Some(polled) => tail_table(polled, &tables, &mut printer).await?,
        None if options.follows => tail_wal(configured, &tables, &mut printer).await?,
        None => printer.print_all(&tables.newest(|_| {}).await?),
    }
    Ok(if tables.has_bad_row.get() && !options.follows { Exit::Findings } else { Exit::Success })
}

async fn tail_wal(configured: &Settings, tables: &Tables<'_>, printer: &mut Printer) -> Result<(), SetupError> {
    let Tables { sql, settings, .. } = *tables;
    let timeline = inspect::server_state(sql, settings.connection()).await?.timeline;
    let remedy = Hint::new("run ").walpost("init").text(", or read only the table with --last 10 --no-follow");
    let (mut follower, next_xid) = Follower::start(preview::new_slot(sql, settings, remedy).await?).await?;
    let newest = tokio::select! {
        newest = tables.newest(|query| query.restrict_to_before(next_xid)) => newest?,
        Err(error) = keep_alive(&follower) => return Err(slot_lost(error)),
    };
    printer.print_all(&newest);
    // A transaction that was running when the slot was created can be in the table and in the slot.
    let mut printed: BTreeSet<_> = newest.into_iter().map(|record| event_of(&record)).collect();
    let mut preview = Preview::new(tables.outboxes.clone()).on_timeline(timeline);
    announce(configured);
    while printer.is_open() {
        let started_at = Instant::now();
        let mut messages = follower.next().await.map_err(slot_lost)?;
        // Each read decodes the WAL from the slot's restart position again, so a costly one happens less often.
        let pause = (2 * started_at.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE);
        while !messages.is_empty() && printer.is_open() {
            for message in &messages {
                let Some(record) = tables.selected(preview::route(&mut preview, sql, message).await?) else {
                    continue;
                };
                if !printed.remove(&event_of(&record)) {
                    printer.print(&record);
                }
            }
            messages = follower.next().await.map_err(slot_lost)?;
        }
        printed.clear();
        sleep(pause).await;
    }
    Ok(())
}

async fn tail_table(polled: Polled<'_>, tables: &Tables<'_>, printer: &mut Printer) -> Result<(), SetupError> {
    let sql = tables.sql;
    let mut arrivals = Arrivals::start(sql, &polled.open(sql, None).await?).await?;
    let newest = tables.newest(|query| arrivals.restrict(query)).await?;
    printer.print_all(&newest);
    for record in newest {
        // A polled row's position is its ID.
        arrivals.pass_over(record.identity.ordinal.cast_signed());
    }
    let Some(outbox) = tables.outboxes.first().filter(|_| tables.options.follows) else { return Ok(()) };
    output::warning(&may_miss_rows(polled));
    announce(polled.settings);
    while printer.is_open() {
        let ids = arrivals.next_ids(sql).await?;
        if !ids.is_empty() {
            // A migration may have changed the table.
            let (query, mut preview) = tables.open_polled(outbox).await?;
            for ids in ids.chunks(BATCH_ROWS) {
                for row in arrivals.read(sql, query.clone(), ids).await? {
                    printer.print_all(tables.route(&mut preview, &row).await?.as_slice());
                }
            }
        }
        if ids.len() < Arrivals::WINDOW {
            sleep(MIN_PAUSE).await;
        }
    }
    Ok(())
}

async fn keep_alive(follower: &Follower) -> Result<Infallible, PostgresError> {
    loop {
        sleep(MAX_PAUSE).await;
        follower.keep_alive().await?;
    }
}

fn event_of(record: &Record) -> impl Ord + use<> {
    let id = record.headers.iter().find(|header| &*header.name == "id");
    (record.topic.clone(), id.and_then(|header| header.value.clone()))
}

fn announce(settings: &Settings) {
    let what = format!("waiting for new events of {}", settings.outbox_names());
    output::error_line(Problem::new(codes::TAILING, what).hint("press Ctrl-C to stop").to_line());
}

fn may_miss_rows(polled: Polled<'_>) -> Problem {
    let what = if polled.options.deletes {
        "a running relay deletes each row that it publishes, so tail misses most of them".to_owned()
    } else {
        let window = Arrivals::WINDOW;
        format!(
            "tail misses a row that is deleted at once, reuses an ID, or commits after {window} rows with higher IDs"
        )
    };
    Problem::new(codes::TAIL_MAY_MISS_ROWS, what)
}

fn slot_lost(error: PostgresError) -> SetupError {
    if !matches!(error.class(), Class::Transient | Class::ShuttingDown) {
        return error.into();
    }
    let failure = Problem::new(codes::TAIL_INTERRUPTED, "lost the temporary slot, so no later event is shown")
        .because(error)
        .hint("run the command again. The server also drops the slot if nothing reads the output for a minute");
    CommandError::new(Exit::Unreachable, failure).into()
}
