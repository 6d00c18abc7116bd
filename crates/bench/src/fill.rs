//! The fill workload: how soon the first event of a small gap in a large table arrives.

use std::cell::RefCell;
use std::fmt;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use walpost_testkit::cost::PAYLOAD;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::servers::{Postgres, wait_until};

use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::report::{Measurements, Metric, number};
use crate::testbed::Testbed;
use crate::workload::{Plan, Task, Workload, scaled};

const GAP_ROWS: u32 = 10;

/// The old rows are loaded in this many transactions.
const LOADS: u32 = 20;

/// One row of the results.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    rows: u32,
    tracks_commits: bool,
}

pub(crate) fn plans(scale: f64) -> Vec<Plan> {
    let cases = [false, true].map(|tracks_commits| Case { tracks_commits, ..Case::at(scale) });
    cases.map(|case| Plan { task: Task::Fill(case), ..Workload::Fill.plan(scale) }).into()
}

impl Case {
    pub(crate) fn at(scale: f64) -> Self {
        Self { rows: scaled(5_000_000, scale), tracks_commits: false }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = if self.tracks_commits { "with" } else { "without" };
        write!(f, "A gap of {GAP_ROWS} rows among {}, {times} commit times", number(self.rows, 0))
    }
}

/// The server and the table that all turns share.
pub(crate) struct Prepared(RefCell<Ordinary>);

impl Prepared {
    pub(crate) fn new(testbed: &Testbed, case: Case) -> Result<Self> {
        let postgres = Postgres::builder().setting("track_commit_timestamp", &case.tracks_commits.to_string());
        let program = testbed.program(Contestant::Kafka);
        let mut shop = Ordinary::prepare_long_form(program, Mode::Wal, postgres, testbed.kafka.endpoint())?;
        // The baseline needs the time column.
        shop.configure(|config| {
            let config = config.set("source", "on_slot_lost", "'fill'");
            config.outbox_key("time_column", "'created_at'")
        })?;
        call(&shop, &["remove", "--yes"])?;
        for _ in 0..LOADS {
            shop.sql(Role::Application, &insert(case.rows / LOADS))?;
        }
        shop.sql(Role::Administrator, "VACUUM ANALYZE outbox")?;
        call(&shop, &["init"])?;
        Ok(Self(RefCell::new(shop)))
    }

    pub(crate) fn turn(&self, testbed: &Testbed, contestant: Contestant) -> Result<Measurements> {
        let mut shop = self.0.borrow_mut();
        shop.walpost.set_program(testbed.program(contestant));
        let automatic = first_event(&shop, &["run", "--drain"])?;
        // The usual margin would include the rows that were just loaded.
        let by_hand = first_event(&shop, &["repair", "--fill", "--margin", "0s", "--yes"])?;
        Ok(Measurements::default()
            .with(Metric::AutomaticFillSeconds, automatic)
            .with(Metric::ManualFillSeconds, by_hand))
    }
}

/// Makes a gap, and returns the seconds from the start of a command until a consumer has a record.
fn first_event(shop: &Ordinary, arguments: &[&str]) -> Result<f64> {
    shop.sql(Role::Application, &insert(1))?;
    call(shop, &["run", "--drain"])?;
    drop_slot(shop)?;
    let ids = shop.sql(Role::Application, &format!("{} RETURNING id", insert(GAP_ROWS)))?;
    let mut consumer = shop.consumer(ROUTE)?;
    let before = consumer.read_to_end(TIMEOUT)?.len();
    let started_at = Instant::now();
    let command = shop.walpost.begin(arguments)?;
    // The baseline reads the table many times.
    consumer.read_count(before + 1, TIMEOUT * 5).with_context(|| command.log())?;
    let seconds = started_at.elapsed().as_secs_f64();
    let ended = command.wait(TIMEOUT)?;
    ensure!(ended.status.success(), "{}", ended.log);
    consumer.read_ids(&ids.concat().into_iter().collect(), TIMEOUT)?;
    Ok(seconds)
}

fn insert(rows: u32) -> String {
    format!(
        "INSERT INTO outbox ({}) SELECT 'order', n % 10000, 'Placed', (SELECT {PAYLOAD})
         FROM generate_series(1, {rows}) AS n",
        Mode::Wal.columns()
    )
}

fn call(shop: &Ordinary, arguments: &[&str]) -> Result<()> {
    let ended = shop.walpost.call_leaving_older_rows(arguments)?;
    ensure!(ended.status.success(), "{}", ended.log);
    Ok(())
}

fn drop_slot(shop: &Ordinary) -> Result<()> {
    let drop = "SELECT pg_drop_replication_slot('walpost')";
    wait_until("a free slot", TIMEOUT, || shop.sql(Role::Administrator, drop).is_ok())?;
    Ok(())
}
