//! Measures a running relay while a writer commits events at a fixed rate.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until};
use walpost_testkit::cost::{Metered, PAYLOAD};
use walpost_testkit::ordinary::{Mode, ROUTE, Role};
use walpost_testkit::workload::connection::{block_on, connect};

use crate::TIMEOUT;
use crate::meter::cpu_of_role;
use crate::report::{Measurements, Metric, number};
use crate::workload::scaled;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Load {
    /// Without events, a second instance runs too.
    per_second: u32,
    milliseconds: u32,
    /// The rows that were sent after an open transaction took its snapshot.
    behind_snapshot: u32,
}

pub(super) fn loads(polls: bool, scale: f64) -> Vec<Load> {
    let busy = Load { per_second: 20, milliseconds: scaled(15_000, scale).max(200), behind_snapshot: 0 };
    // A whole minute includes the relay's periodic checks.
    let idle = Load { per_second: 0, milliseconds: scaled(60_000, scale), ..busy };
    let mut loads = vec![idle, busy, Load { per_second: 500, ..busy }];
    loads.extend(polls.then_some(Load { behind_snapshot: scaled(200_000, scale), ..busy }));
    loads
}

pub(super) fn measure(metered: &Metered, mode: Mode, load: Load) -> Result<Measurements> {
    block_on(async {
        let report = connect(&metered.shop.url(Role::Application)).await?;
        if load.behind_snapshot > 0 {
            report.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await?;
            metered.load(load.behind_snapshot, "0")?;
            metered.drain()?;
        }
        let _active = metered.shop.start_instance()?;
        let _second = (load.per_second == 0).then(|| metered.shop.start_instance()).transpose()?;
        Ok(watch(metered, mode, load).await?.with(Metric::P50Ms, median_latency(metered, load)?))
    })
}

async fn watch(metered: &Metered, mode: Mode, load: Load) -> Result<Measurements> {
    let window = Duration::from_millis(load.milliseconds.into());
    let postmaster = metered.shop.postgres.identity().context("PostgreSQL has exited")?;
    let writer = connect(&metered.shop.url(Role::Application)).await?;
    let values = format!("'{ROUTE}', 'live-' || (random() * 9999)::int, 'Placed', {PAYLOAD}");
    let insert = writer.prepare(&format!("INSERT INTO outbox ({}) VALUES ({values})", mode.columns())).await?;
    sleep(window / 6).await;
    let before = metered.counts()?;
    // The session of that query must have ended.
    sleep(Duration::from_millis(100)).await;
    let cpu_before = cpu_of_role(&postmaster, Role::Relay.name())?;
    let started_at = Instant::now();
    for event in 0..load.events() {
        // Even gaps would fall into step with a poller's pauses.
        let offset = (f64::from(event).powi(2) * std::f64::consts::SQRT_2).fract();
        sleep_until(started_at + Duration::from_secs_f64((f64::from(event) + offset) / f64::from(load.per_second)))
            .await;
        writer.execute(&insert, &[]).await?;
    }
    sleep_until(started_at + window).await;
    let cpu = cpu_of_role(&postmaster, Role::Relay.name())?.saturating_sub(cpu_before);
    let seconds = started_at.elapsed().as_secs_f64();
    let counts = metered.counts()? - before;
    Ok(Measurements::default()
        .with(Metric::Connections, metered.connections()? as f64)
        .with(Metric::LoginsPerMinute, (load.per_second == 0).then_some(counts.logins as f64 * 60.0 / seconds))
        .with(Metric::StatementsPerSecond, counts.statements as f64 / seconds)
        .with(Metric::WalPerSecond, counts.wal_bytes as f64 / 1e3 / seconds)
        .with(Metric::ServerCpuPercent, 100.0 * cpu.as_secs_f64() / seconds))
}

/// Returns the milliseconds from the insert to the broker's timestamp. Fails unless all events arrive.
fn median_latency(metered: &Metered, load: Load) -> Result<Option<f64>> {
    let mut consumer = metered.shop.consumer(ROUTE)?;
    let records = consumer.read_count((load.behind_snapshot + load.events()) as usize, TIMEOUT)?;
    let mut latencies = Vec::new();
    for record in records.iter().filter(|record| record.key_text().contains("live-")) {
        let payload: serde_json::Value = serde_json::from_str(&record.value_text())?;
        let (appended, inserted) = record.timestamp_ms.zip(payload["at"].as_f64()).context("a record has no time")?;
        // The broker rounds down to a millisecond.
        latencies.push(appended as f64 + 0.5 - inserted);
    }
    latencies.sort_by(f64::total_cmp);
    Ok(latencies.get(latencies.len() / 2).copied())
}

impl Load {
    fn events(self) -> u32 {
        self.per_second * self.milliseconds / 1000
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.per_second, self.behind_snapshot) {
            (0, _) => f.write_str("two idle instances"),
            (rate, 0) => write!(f, "{rate} events/s"),
            (rate, rows) => write!(f, "{rate} events/s behind an old snapshot and {} sent rows", number(rows, 0)),
        }
    }
}
