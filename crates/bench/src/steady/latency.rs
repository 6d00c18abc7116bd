//! Computes latency percentiles from the timestamps of individual events.

use std::time::Duration;

use super::traffic::InsertTimes;
use crate::report::{Measurements, Metric, milliseconds};
use crate::topics::Arrival;

/// Durations in ascending order.
struct Percentiles(Vec<Duration>);

/// Computes the latency metrics and the write rate of the measured events.
pub(crate) fn measure(written: &[InsertTimes], arrivals: &[Arrival]) -> Measurements {
    let end_to_end = |written: &InsertTimes| Some(arrivals.get(written.number as usize)?.received - written.began);
    let end_to_end = Percentiles::of(written.iter().filter_map(end_to_end));
    let insert = Percentiles::of(written.iter().map(|written| written.committed - written.began));
    let first = written.iter().map(|written| written.began).min();
    let last = written.iter().map(|written| written.committed).max();
    Measurements::default()
        .with(Metric::P50Ms, end_to_end.at(500))
        .with(Metric::P99Ms, end_to_end.at(990))
        .with(Metric::P999Ms, end_to_end.at(999))
        .with(Metric::InsertP50Ms, insert.at(500))
        .with(Metric::InsertP99Ms, insert.at(990))
        .with(
            Metric::WrittenPerSecond,
            first.zip(last).map(|(first, last)| written.len() as f64 / (last - first).as_secs_f64()),
        )
}

impl Percentiles {
    fn of(times: impl Iterator<Item = Duration>) -> Self {
        let mut times: Vec<Duration> = times.collect();
        times.sort_unstable();
        Self(times)
    }

    /// Returns the nearest-rank percentile in milliseconds. The rank is given in thousandths.
    fn at(&self, per_mille: usize) -> Option<f64> {
        self.0.get((self.0.len() * per_mille).div_ceil(1_000).checked_sub(1)?).copied().map(milliseconds)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Instant, SystemTime};

    use super::*;

    #[test]
    fn percentiles_use_nearest_rank() {
        let of = |count| Percentiles::of((1..=count).rev().map(Duration::from_secs));
        assert_eq!([of(1_000).at(500), of(1_000).at(999), of(1).at(500)], [500e3, 999e3, 1e3].map(Some));
        assert_eq!(of(0).at(500), None);
    }

    #[test]
    fn latency_runs_from_before_insert_to_receipt() {
        let start = Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let written = |number, began| InsertTimes { number, began: at(began), committed: at(began + 2) };
        let arrivals = [1_000, 103, 205].map(|time| Arrival { appended: SystemTime::now(), received: at(time) });
        let measurements = measure(&[written(2, 200), written(1, 100)], &arrivals);
        let found = [Metric::P50Ms, Metric::P999Ms, Metric::InsertP50Ms].map(|metric| measurements.get(metric));
        assert_eq!(found, [3.0, 5.0, 2.0].map(Some));
    }
}
