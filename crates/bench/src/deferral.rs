//! The deferral workload: what a missing, hanging or limited topic costs the others, and how fast its rows clear.

mod hanging;

use std::time::{Duration, Instant, SystemTime};
use std::{fmt, thread};

use anyhow::{Context as _, Result, ensure};
use rdkafka::Message as _;
use serde::{Deserialize, Serialize};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::wait_until;
use walpost_testkit::workload::connection::{block_on, connect};

use crate::contestant::Contestant;
use crate::meter::peak_mb_of;
use crate::outbox::{COLUMNS, Outbox, TABLE, number_of, payload};
use crate::report::{Measurements, Metric, number};
use crate::setup::Setup;
use crate::steady::latency;
use crate::steady::traffic::{InsertTimes, Traffic};
use crate::testbed::Testbed;
use crate::topics::Topics;
use crate::workload::{Pace, Shape, scaled};
use crate::{TIMEOUT, joined};

/// The last of every so many events is for the late topic.
const STRIDE: u32 = 2;
/// The large backlog has this many times the rows of the small one.
const GROWTH: u32 = 10;
/// The route of the topic that [`create_late_topic`] creates.
const LATE_ROUTE: &str = "late.order0";
/// The limit of the late topic while an urgent event passes its bulk.
const BULK_PER_SECOND: u32 = 500;
/// How long after the last commit an event still counts as delivered.
const GRACE: Duration = Duration::from_secs(5);
/// Counting the entries themselves would slow the relay that is being measured.
const DEFERRED_ROWS: &str = "SELECT coalesce(sum(rows), 0) FROM walpost.deferred_topic";

/// The sizes of the workload.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Sizes {
    pace: Pace,
    small_backlog: u32,
}

impl Sizes {
    /// The writers run for longer than the 30 seconds for which librdkafka waits for an unknown topic by default.
    pub(crate) fn at(scale: f64) -> Self {
        Self { pace: Pace::new(2_000, 40).scaled(scale), small_backlog: scaled(50_000, scale) }
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let small = number(self.small_backlog, 0);
        let large = number(self.small_backlog * GROWTH, 0);
        write!(f, "{}, and backlogs of {small} and {large} deferred rows", self.pace)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Open,
    Closed,
}

struct Cleared {
    seconds: f64,
    peak_mb: Option<f64>,
}

pub(crate) fn turn(testbed: &Testbed, sizes: Sizes, contestant: Contestant) -> Result<Measurements> {
    let delivered =
        Measurements::default().with(Metric::DeliveredPercent, delivered_percent(testbed, sizes, contestant)?);
    if contestant.is_peer() {
        return Ok(delivered);
    }
    let open = p99_beside(testbed, sizes.pace, Route::Open)?;
    let closed = p99_beside(testbed, sizes.pace, Route::Closed)?;
    let small = clear(testbed, sizes.small_backlog)?;
    let large = clear(testbed, sizes.small_backlog * GROWTH)?;
    let plain_seconds = drain_seconds(testbed, sizes.small_backlog * GROWTH)?;
    Ok(delivered
        .with(Metric::OpenP99Ms, open)
        .with(Metric::ClosedP99Ms, closed)
        .with(Metric::AddedP99Ms, closed - open)
        .with(Metric::AnsweringP99Ms, hanging::p99_beside(testbed, sizes.pace, Route::Open)?)
        .with(Metric::HangingP99Ms, hanging::p99_beside(testbed, sizes.pace, Route::Closed)?)
        .with(Metric::SmallBacklogSeconds, small.seconds)
        .with(Metric::LargeBacklogSeconds, large.seconds)
        .with(Metric::BacklogRatio, large.seconds / small.seconds)
        .with(Metric::ResumeRatio, plain_seconds / large.seconds)
        .with(Metric::UrgentSeconds, urgent_seconds(testbed, 2 * sizes.small_backlog)?)
        .with(Metric::PeakMb, large.peak_mb))
}

/// Returns the share of a topic's events that arrive while another topic is missing.
fn delivered_percent(testbed: &Testbed, sizes: Sizes, contestant: Contestant) -> Result<f64> {
    let outbox = Outbox::create(testbed)?;
    let setup = Setup::prepare(testbed, &outbox, contestant, 1, None)?;
    let running = setup.follow()?;
    // The first event shows that the contestant has started.
    insert(&outbox, "'order0'", 1)?;
    setup.wait_for_records(&running, 1)?;
    let pace = Pace { events: sizes.pace.events / 4, ..sizes.pace };
    Traffic::new(&setup, 0, pace)?.with_row(&row(&mixed_routes())).write()?;
    let expected = other_events_before(pace.events);
    let written_at = Instant::now();
    loop {
        let delivered = setup.topics()?.appended()? - 1;
        if delivered >= expected.into() || written_at.elapsed() >= GRACE {
            return Ok(100.0 * delivered as f64 / f64::from(expected));
        }
        thread::sleep(GRACE / 50);
    }
}

/// Returns how long a backlog of these rows takes from its first record to its last, if their topic exists.
fn drain_seconds(testbed: &Testbed, rows: u32) -> Result<f64> {
    let outbox = Outbox::create(testbed)?;
    let setup = Setup::prepare(testbed, &outbox, Contestant::Deferring, 1, None)?;
    insert(&outbox, "'order0'", rows)?;
    let running = setup.follow()?;
    setup.wait_for_records(&running, rows)?;
    let consumed = setup.topics()?.consume(rows)?.without_duplicates()?;
    let (first_at, last_at) = consumed.appends().min().zip(consumed.appends().max()).context("the backlog is empty")?;
    Ok(last_at.duration_since(first_at)?.as_secs_f64())
}

/// Returns how long an event takes that is committed right after a bulk for a limited topic.
fn urgent_seconds(testbed: &Testbed, bulk: u32) -> Result<f64> {
    let outbox = Outbox::create(testbed)?;
    let mut setup = Setup::prepare(testbed, &outbox, Contestant::Deferring, 1, None)?;
    let _late = create_late_topic(&setup)?;
    setup.limit_topic(LATE_ROUTE, BULK_PER_SECOND)?;
    let running = setup.follow()?;
    wait_until("the stream", TIMEOUT, || running.log().says("[streaming]")).with_context(|| running.log())?;
    insert(&outbox, &format!("'{LATE_ROUTE}'"), bulk)?;
    let began = SystemTime::now();
    insert(&outbox, "'order0'", 1)?;
    let arrived = setup.topics()?.consume(1).with_context(|| running.log())?.appends().min().context("no event")?;
    Ok(arrived.duration_since(began).unwrap_or_default().as_secs_f64())
}

/// Commits events with the route of an SQL expression, in one transaction.
fn insert(outbox: &Outbox, route: &str, rows: u32) -> Result<()> {
    let row = row(route);
    outbox
        .database
        .psql(&format!("INSERT INTO {TABLE} ({COLUMNS}) SELECT {row} FROM generate_series(0, {rows} - 1) AS n"))?;
    Ok(())
}

fn mixed_routes() -> String {
    format!("CASE WHEN (n + 1) % {STRIDE} = 0 THEN '{LATE_ROUTE}' ELSE 'order0' END")
}

/// Returns the p99 of the other topic in milliseconds, and verifies the events of both topics.
fn p99_beside(testbed: &Testbed, pace: Pace, route: Route) -> Result<f64> {
    let outbox = Outbox::create(testbed)?;
    let setup = Setup::prepare(testbed, &outbox, Contestant::Deferring, 1, None)?;
    let late = if route == Route::Open { Some(create_late_topic(&setup)?) } else { None };
    let running = setup.follow()?;
    // The slot is active earlier, and the rest of the start must not count as latency.
    wait_until("the stream", TIMEOUT, || running.log().says("[streaming]")).with_context(|| running.log())?;
    let p99 = write_and_measure(&setup, pace).with_context(|| running.log())?;
    let late_events = pace.events / STRIDE;
    let late = match late {
        Some(late) => late,
        None => {
            wait_until_deferred(&outbox, late_events).with_context(|| running.log())?;
            create_late_topic(&setup)?
        }
    };
    late.consume_with(late_events, |record| Some(number_of(record.payload()?)? / STRIDE as usize))?
        .without_duplicates()?;
    Ok(p99)
}

fn write_and_measure(setup: &Setup<'_>, pace: Pace) -> Result<f64> {
    let traffic = Traffic::new(setup, 0, pace)?.with_row(&row(&mixed_routes()));
    let topics = setup.topics()?;
    thread::scope(|scope| {
        let writers = scope.spawn(|| traffic.write());
        let consumed = topics.consume_with(other_events_before(pace.events), |record| {
            let number = u32::try_from(number_of(record.payload()?)?).ok()?;
            Some(other_events_before(number) as usize)
        });
        let written = other_events(joined(writers)?);
        let arrivals = consumed?.without_duplicates()?.arrivals;
        latency::measure(&written, &arrivals).get(Metric::P99Ms).context("no event was measured")
    })
}

/// Returns the events that are not for the late topic, numbered among themselves.
fn other_events(written: Vec<InsertTimes>) -> Vec<InsertTimes> {
    written
        .into_iter()
        .filter(|event| !(event.number + 1).is_multiple_of(STRIDE))
        .map(|event| InsertTimes { number: other_events_before(event.number), ..event })
        .collect()
}

/// Returns how many events before this one are not for the late topic.
fn other_events_before(number: u32) -> u32 {
    number - number / STRIDE
}

/// Defers a backlog and opens its route. The time starts at the first record, because the wait for the relay's next
/// probe would flatter the ratio of two backlogs.
fn clear(testbed: &Testbed, rows: u32) -> Result<Cleared> {
    let outbox = Outbox::create(testbed)?;
    let setup = Setup::prepare(testbed, &outbox, Contestant::Deferring, 1, None)?;
    let running = setup.follow()?;
    insert(&outbox, &format!("'{LATE_ROUTE}'"), rows)?;
    wait_until_deferred(&outbox, rows).with_context(|| running.log())?;
    let late = create_late_topic(&setup)?;
    wait_until_deferred(&outbox, 0).with_context(|| running.log())?;
    let cleared_at = SystemTime::now();
    let peak_mb = running.pids().first().copied().and_then(peak_mb_of);
    let first_at = late.consume(rows)?.without_duplicates()?.appends().min().context("the backlog is empty")?;
    Ok(Cleared { seconds: cleared_at.duration_since(first_at)?.as_secs_f64(), peak_mb })
}

/// Returns SQL expressions for the [`COLUMNS`] of event `n`, which has a key of its own.
fn row(route: &str) -> String {
    format!("{route}, 'order-' || n, 'OrderPlaced', {}", payload(Shape::PAYLOAD_BYTES))
}

fn create_late_topic(setup: &Setup<'_>) -> Result<Topics> {
    Topics::create(setup.testbed.kafka.endpoint(), &setup.topics()?.name("late"), 1, 3)
}

fn wait_until_deferred(outbox: &Outbox, rows: u32) -> Result<()> {
    block_on(wait_for(outbox, &format!("SELECT ({DEFERRED_ROWS}) = {rows}")))
}

/// Repeats a query until it returns true.
async fn wait_for(outbox: &Outbox, query: &str) -> Result<()> {
    const INTERVAL: Duration = Duration::from_millis(50);
    let client = connect(&outbox.database.url()).await?;
    let since = Instant::now();
    while !client.query_one(query, &[]).await?.try_get::<_, bool>(0)? {
        ensure!(since.elapsed() < TIMEOUT, "timed out waiting for: {query}");
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(())
}
