//! Measures what the trigger that keeps the commit order costs the application's writers.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use walpost_testkit::workload::connection::{block_on, connect};

use super::table;
use crate::contestant::Contestant;
use crate::joined;
use crate::outbox::{Outbox, TABLE};
use crate::report::{Measurements, Metric};
use crate::testbed::Testbed;
use crate::workload::Rows;

/// The two variants alternate in slices, so that a change in the machine's load affects both.
const SLICES: u32 = 8;

const MANY_CONNECTIONS: u32 = 8;

/// Measures each variant for about this many milliseconds.
pub(crate) fn turn(testbed: &Testbed, millis: u32) -> Result<Measurements> {
    let outbox = table::create(testbed, Contestant::Poll)?;
    outbox.database.psql(&format!(
        "CREATE TABLE orders (id int PRIMARY KEY, total int);
         INSERT INTO orders SELECT n, 0 FROM generate_series(0, {}) AS n; VACUUM ANALYZE orders",
        Rows::MANY_KEYS
    ))?;
    let slice = Duration::from_millis(millis.into()) / SLICES;
    let one = Rates::measure(&outbox, 1, slice)?;
    let many = Rates::measure(&outbox, MANY_CONNECTIONS, slice)?;
    Ok(Measurements::default()
        .with(Metric::OneWriterPerSecond, one.with_trigger)
        .with(Metric::OneWriterRatio, one.with_trigger / one.without_trigger)
        .with(Metric::EightWritersPerSecond, many.with_trigger)
        .with(Metric::EightWritersRatio, many.with_trigger / many.without_trigger))
}

/// Transactions per second.
#[derive(Default)]
struct Rates {
    with_trigger: f64,
    without_trigger: f64,
}

impl Rates {
    fn measure(outbox: &Outbox, connections: u32, slice: Duration) -> Result<Self> {
        let mut rates = Self::default();
        for _ in 0..SLICES {
            for (state, rate) in [("DISABLE", &mut rates.without_trigger), ("ENABLE", &mut rates.with_trigger)] {
                outbox.database.psql(&format!("ALTER TABLE {TABLE} {state} TRIGGER walpost_order"))?;
                *rate += rate_of_all(&outbox.database.url(), connections, slice)? / f64::from(SLICES);
            }
        }
        Ok(rates)
    }
}

fn rate_of_all(url: &str, connections: u32, duration: Duration) -> Result<f64> {
    thread::scope(|scope| {
        let spawn = |writer| scope.spawn(move || block_on(write(url, writer, duration)));
        let writers: Vec<_> = (0..connections).map(spawn).collect();
        writers.into_iter().map(joined).sum()
    })
}

/// Inserts an event and then updates its order, as an ORM does. Returns the transactions per second.
async fn write(url: &str, writer: u32, duration: Duration) -> Result<f64> {
    let mut client = connect(url).await?;
    let insert = table::insert(Contestant::Poll, Rows::MANY_KEYS, "(SELECT $1::int AS n) AS numbers");
    let insert = client.prepare(&insert).await?;
    let update = client.prepare("UPDATE orders SET total = total + 1 WHERE id = $1").await?;
    let mut since = None;
    let mut transactions = 0;
    loop {
        let key = i32::try_from((writer + transactions * MANY_CONNECTIONS) % Rows::MANY_KEYS)?;
        let transaction = client.transaction().await?;
        transaction.execute(&insert, &[&key]).await?;
        transaction.execute(&update, &[&key]).await?;
        transaction.commit().await?;
        // The first transaction fills the session's caches, and does not count.
        let elapsed = since.get_or_insert_with(Instant::now).elapsed();
        if transactions > 0 && elapsed >= duration {
            return Ok(f64::from(transactions) / elapsed.as_secs_f64());
        }
        transactions += 1;
    }
}
