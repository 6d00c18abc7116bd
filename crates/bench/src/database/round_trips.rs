//! Counts the round trips that a command makes one after another, from the time that a slow link adds to it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use walpost_testkit::delay::Delay;
use walpost_testkit::ordinary::{Ordinary, ROUTE, Role};
use walpost_testkit::relay::toml_string;

use crate::TIMEOUT;
use crate::report::{Measurements, Metric};

const ROUND_TRIP: Duration = Duration::from_millis(100);

const COMMANDS: [(Metric, &[&str]); 4] = [
    (Metric::StatusRoundTrips, &["status"]),
    (Metric::CheckRoundTrips, &["check"]),
    (Metric::ExplainRoundTrips, &["explain", "--key", "1"]),
    (Metric::WaitRoundTrips, &["wait"]),
];

/// The login has no password and no TLS, which would add the same few round trips to each connection.
pub(super) fn measure(shop: &Ordinary) -> Result<Measurements> {
    std::fs::write(shop.postgres.data().join("pg_hba.conf"), "local all all trust\nhost all all 127.0.0.1/32 trust\n")?;
    shop.sql(Role::Administrator, "SELECT pg_reload_conf()")?;
    let link = Delay::start()?;
    link.set_upstream(shop.postgres.endpoint().port());
    let database = shop.value("SELECT current_database()")?;
    let url = format!("postgres://{}@{}/{database}?sslmode=disable", Role::Relay.name(), link.address());
    let distant = shop.config().set("source", "url", &toml_string(&url));

    let relay = shop.start_instance()?;
    shop.insert(ROUTE, "1", "1")?;
    time_command(shop, &["wait"])?;
    shop.walpost.configure(&distant)?;
    let mut measurements = Measurements::default();
    for (metric, arguments) in COMMANDS {
        measurements = measurements.with(metric, count(&link, || time_command(shop, arguments))?);
    }
    relay.stop(TIMEOUT)?;
    Ok(measurements.with(Metric::StartRoundTrips, count(&link, || time_first_event(shop))?))
}

fn count(link: &Delay, time: impl Fn() -> Result<Duration>) -> Result<f64> {
    link.set_round_trip(Duration::ZERO);
    let near = time()?;
    link.set_round_trip(ROUND_TRIP);
    Ok(time()?.saturating_sub(near).div_duration_f64(ROUND_TRIP))
}

fn time_command(shop: &Ordinary, arguments: &[&str]) -> Result<Duration> {
    let started_at = Instant::now();
    let ended = shop.call(arguments)?;
    ensure!(ended.status.success(), "{arguments:?} failed: {}{}", ended.output, ended.log);
    Ok(started_at.elapsed())
}

fn time_first_event(shop: &Ordinary) -> Result<Duration> {
    let mut consumer = shop.consumer(ROUTE)?;
    let earlier = consumer.read_to_end(TIMEOUT)?.len();
    shop.insert(ROUTE, "1", "1")?;
    let started_at = Instant::now();
    let relay = shop.walpost.start()?;
    consumer.read_count(earlier + 1, TIMEOUT)?;
    let elapsed = started_at.elapsed();
    relay.stop(TIMEOUT)?;
    Ok(elapsed)
}
