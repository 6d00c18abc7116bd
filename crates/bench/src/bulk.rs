//! Measures how long events wait while one transaction loads many rows into another table.

use std::io::{BufRead as _, BufReader, Read};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::spawn_dependent;
use walpost_testkit::workload::connection::{block_on, connect};

use crate::contestant::Contestant;
use crate::meter::peak_mb_of;
use crate::outbox::{COLUMNS, Outbox, PUBLICATION, TABLE, number_of, row};
use crate::report::{Measurements, Metric};
use crate::running::Running;
use crate::setup::Setup;
use crate::testbed::Testbed;
use crate::workload::{BulkLoad, Shape};
use crate::{TIMEOUT, joined};

/// The time between two events.
const INTERVAL: Duration = Duration::from_millis(20);
/// The number of events after the load has committed.
const LATER_EVENTS: u32 = 50;

/// The number of each event that `pg_recvlogical` prints, and when it does.
type Printed = Receiver<(usize, SystemTime)>;

/// Measures one contestant, and verifies that each event arrived exactly once.
pub(crate) fn turn(testbed: &Testbed, load: BulkLoad, contestant: Contestant) -> Result<Measurements> {
    let outbox = Outbox::create_with(testbed, &preparation(load))?;
    let setup = Setup::prepare(testbed, &outbox, contestant, 1, None)?;
    let (running, printed) = start(&setup)?;
    setup.wait_until_streaming().with_context(|| running.log())?;
    // Event 0 is not measured. It shows that the contestant is ready.
    outbox.database.psql(&insert(0))?;
    arrivals(&setup, printed.as_ref(), 0)?;

    let statement = format!("INSERT INTO bulk SELECT n, repeat('x', 100) FROM generate_series(1, {}) AS n", load.rows);
    let database = &outbox.database;
    let written = thread::scope(|scope| {
        let loader = scope.spawn(|| database.psql(&statement));
        let written = block_on(write_events(&database.url(), || loader.is_finished()));
        joined(loader)?;
        written
    })?;
    let arrived = arrivals(&setup, printed.as_ref(), written.len()).with_context(|| running.log())?;
    let waits =
        written.iter().zip(arrived).map(|(committed, arrived)| arrived.duration_since(*committed).unwrap_or_default());
    let spilled: f64 = database.value("SELECT sum(spill_bytes) / 1e6 FROM pg_stat_replication_slots")?.parse()?;
    Ok(Measurements::default()
        .with(Metric::LongestWaitSeconds, waits.max().map(|wait| wait.as_secs_f64()))
        .with(Metric::SpilledMb, spilled)
        .with(Metric::PeakMb, running.pids().first().copied().and_then(peak_mb_of)))
}

fn preparation(load: BulkLoad) -> String {
    let table = "CHECKPOINT; CREATE TABLE bulk (id int, filler text);";
    if !load.is_published {
        return table.to_owned();
    }
    format!(
        "{table} DROP PUBLICATION {PUBLICATION};
         CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true);"
    )
}

fn start(setup: &Setup<'_>) -> Result<(Running, Option<Printed>)> {
    if setup.contestant != Contestant::PgRecvlogical {
        return Ok((setup.follow()?, None));
    }
    let mut command = setup.pg_recvlogical(&["--file=-", "--option=proto_version=2", "--option=streaming=on"]);
    command.stdout(Stdio::piped());
    let mut child = spawn_dependent(command)?;
    let printed = child.stdout.take().map(watch_output);
    Ok((Running::Baseline(child.into()), printed))
}

fn watch_output(output: impl Read + Send + 'static) -> Printed {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        for line in BufReader::with_capacity(1 << 16, output).split(b'\n').map_while(Result::ok) {
            let payload = line.iter().rposition(|byte| *byte == b'{');
            if let Some(number) = payload.and_then(|start| number_of(&line[start..]))
                && sender.send((number, SystemTime::now())).is_err()
            {
                return;
            }
        }
    });
    receiver
}

fn insert(number: usize) -> String {
    format!(
        "INSERT INTO {TABLE} ({COLUMNS}) SELECT {} FROM (SELECT {number} AS n) AS event",
        row(Shape::PAYLOAD_BYTES, 1)
    )
}

/// Writes events from number 1 on, and returns the time at which each was committed.
async fn write_events(url: &str, is_loaded: impl Fn() -> bool) -> Result<Vec<SystemTime>> {
    let client = connect(url).await?;
    let mut written = Vec::new();
    let mut later_events = 0;
    let mut due = Instant::now();
    while later_events < LATER_EVENTS {
        later_events += u32::from(is_loaded());
        tokio::time::sleep_until(due.into()).await;
        due += INTERVAL;
        client.batch_execute(&insert(written.len() + 1)).await?;
        written.push(SystemTime::now());
    }
    Ok(written)
}

/// Waits for the event with the number `last`, and returns when each event from number 1 on arrived.
fn arrivals(setup: &Setup<'_>, printed: Option<&Printed>, last: usize) -> Result<Vec<SystemTime>> {
    let Some(printed) = printed else {
        let consumed = setup.topics()?.consume(u32::try_from(last + 1)?)?.without_duplicates()?;
        return Ok(consumed.appends().skip(1).collect());
    };
    let mut times = Vec::new();
    for expected in last.min(1)..=last {
        let (number, time) = printed.recv_timeout(TIMEOUT).context("pg_recvlogical printed no more events")?;
        ensure!(number == expected, "pg_recvlogical printed event {number} instead of {expected}");
        times.extend((number > 0).then_some(time));
    }
    Ok(times)
}
