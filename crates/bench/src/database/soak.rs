//! Shows whether latency, memory, table size and retained WAL level off under a long steady load.
//!
//! Autovacuum has its default settings, and the relay prunes. The first third of the time lets the table fill. The last
//! third is then compared with the second.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::{Instant, sleep_until};
use walpost_testkit::cost::PAYLOAD;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::wait_until;
use walpost_testkit::workload::connection::{block_on, connect};

use crate::TIMEOUT;
use crate::report::{Measurements, Metric};

pub(super) const EVENTS_PER_SECOND: u32 = 200;

const SIZES: &str = "
SELECT pg_total_relation_size('outbox')::float8 / 1e6 AS table_mb,
       (SELECT max(pg_current_wal_lsn() - restart_lsn)::float8 / 1e6 FROM pg_replication_slots) AS wal_mb";

/// The highest values of one third of the time.
#[derive(Debug, Default)]
struct Peaks {
    memory: f64,
    table: f64,
    /// A poller has no slot.
    wal: Option<f64>,
}

/// The milliseconds from the insert to the broker's timestamp, in one third of the time.
#[derive(Clone, Copy, Debug, Default)]
struct Latency {
    median: f64,
    p99: f64,
}

struct Delivery {
    inserted_at_ms: f64,
    latency_ms: f64,
}

pub(super) fn measure(shop: &mut Ordinary, mode: Mode, seconds: u32) -> Result<Measurements> {
    enable_autovacuum(shop)?;
    shop.configure(|config| config.set("retention", "older_than", "'1m'").set("retention", "interval_ms", "10000"))?;
    shop.sql(Role::Owner, &format!("GRANT DELETE ON outbox TO {}", Role::Relay.name()))?;
    let relay = shop.start_instance()?;
    let events = seconds.div_ceil(3) * EVENTS_PER_SECOND;
    block_on(write(shop, &relay, mode, events))?;
    let second = block_on(write(shop, &relay, mode, events))?;
    let last = block_on(write(shop, &relay, mode, events))?;

    let [_, second_latency, last_latency] = latencies(shop, events as usize)?;
    Ok(Measurements::default()
        .with(Metric::P50Ms, last_latency.median)
        .with(Metric::LatencyDrift, last_latency.median / second_latency.median)
        .with(Metric::P99Ms, last_latency.p99)
        .with(Metric::TailLatencyDrift, last_latency.p99 / second_latency.p99)
        .with(Metric::PeakMb, last.memory)
        .with(Metric::MemoryDrift, last.memory / second.memory)
        .with(Metric::TableMb, last.table)
        .with(Metric::TableDrift, last.table / second.table)
        .with(Metric::SlotWalMb, last.wal)
        .with(Metric::SlotWalDrift, last.wal.zip(second.wal).map(|(last, second)| last / second)))
}

/// The server starts without autovacuum, which would disturb the counts of the other workloads.
fn enable_autovacuum(shop: &Ordinary) -> Result<()> {
    shop.sql(Role::Administrator, "ALTER SYSTEM SET autovacuum = on")?;
    shop.sql(Role::Administrator, "SELECT pg_reload_conf()")?;
    wait_until("autovacuum to be on", TIMEOUT, || shop.value("SHOW autovacuum").is_ok_and(|value| value == "on"))?;
    Ok(())
}

/// Commits events at the fixed rate, and samples the sizes each second.
async fn write(shop: &Ordinary, relay: &Relay, mode: Mode, events: u32) -> Result<Peaks> {
    let writer = connect(&shop.url(Role::Application)).await?;
    let values = format!("'{ROUTE}', 'live-' || (random() * 9999)::int, 'Placed', {PAYLOAD}");
    let insert = writer.prepare(&format!("INSERT INTO outbox ({}) VALUES ({values})", mode.columns())).await?;
    let started_at = Instant::now();
    let mut peaks = Peaks::default();
    for event in 0..events {
        sleep_until(started_at + Duration::from_secs(event.into()) / EVENTS_PER_SECOND).await;
        writer.execute(&insert, &[]).await?;
        if event % EVENTS_PER_SECOND == 0 {
            let sizes = writer.query_one(SIZES, &[]).await?;
            let wal: Option<f64> = sizes.try_get("wal_mb")?;
            peaks.memory = peaks.memory.max(relay.memory_now()? as f64 / 1e6);
            peaks.table = peaks.table.max(sizes.try_get("table_mb")?);
            peaks.wal = wal.map(|wal| wal.max(peaks.wal.unwrap_or_default()));
        }
    }
    Ok(peaks)
}

/// Returns the latency of each third, which has this many events. Fails unless all arrive.
fn latencies(shop: &Ordinary, events: usize) -> Result<[Latency; 3]> {
    let mut consumer = shop.consumer(ROUTE)?;
    let mut deliveries = Vec::new();
    for record in consumer.read_count(3 * events, TIMEOUT)? {
        let payload: serde_json::Value = serde_json::from_str(&record.value_text())?;
        let inserted_at_ms = payload["at"].as_f64().context("a payload has no time")?;
        // The broker rounds down to a millisecond.
        let appended_at_ms = record.timestamp_ms.context("a record has no time")? as f64 + 0.5;
        deliveries.push(Delivery { inserted_at_ms, latency_ms: appended_at_ms - inserted_at_ms });
    }
    deliveries.sort_by(|one, other| one.inserted_at_ms.total_cmp(&other.inserted_at_ms));
    let mut latencies = [Latency::default(); 3];
    for (latency, third) in latencies.iter_mut().zip(deliveries.chunks_mut(events)) {
        third.sort_by(|one, other| one.latency_ms.total_cmp(&other.latency_ms));
        latency.median = third[events / 2].latency_ms;
        latency.p99 = third[events * 99 / 100].latency_ms;
    }
    Ok(latencies)
}
