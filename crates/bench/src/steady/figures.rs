//! What the times of single events come to.

use std::time::Duration;

use super::traffic::Written;
use crate::report::{Figure, Figures, milliseconds};
use crate::topics::Arrival;

/// Times in their order.
struct Percentiles(Vec<Duration>);

/// The figures of the events that count.
pub(super) fn of(written: &[Written], arrivals: &[Arrival]) -> Figures {
    let whole = |written: &Written| Some(arrivals.get(written.number as usize)?.received - written.began);
    let whole = Percentiles::of(written.iter().filter_map(whole));
    let insert = Percentiles::of(written.iter().map(|written| written.committed - written.began));
    let first = written.iter().map(|written| written.began).min();
    let last = written.iter().map(|written| written.committed).max();
    Figures::default()
        .with(Figure::P50Ms, whole.at(500))
        .with(Figure::P99Ms, whole.at(990))
        .with(Figure::P999Ms, whole.at(999))
        .with(Figure::InsertP50Ms, insert.at(500))
        .with(Figure::InsertP99Ms, insert.at(990))
        .with(
            Figure::WrittenPerSecond,
            first.zip(last).map(|(first, last)| written.len() as f64 / (last - first).as_secs_f64()),
        )
}

impl Percentiles {
    fn of(times: impl Iterator<Item = Duration>) -> Self {
        let mut times: Vec<Duration> = times.collect();
        times.sort_unstable();
        Self(times)
    }

    /// The milliseconds that so many of a thousand took at most.
    fn at(&self, per_mille: usize) -> Option<f64> {
        self.0.get((self.0.len() * per_mille).div_ceil(1_000).checked_sub(1)?).copied().map(milliseconds)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Instant, SystemTime};

    use super::*;

    #[test]
    fn a_percentile_is_the_slowest_of_so_many() {
        let of = |count| Percentiles::of((1..=count).rev().map(Duration::from_secs));
        assert_eq!([of(1_000).at(500), of(1_000).at(999), of(1).at(500)], [500e3, 999e3, 1e3].map(Some));
        assert_eq!(of(0).at(500), None);
    }

    #[test]
    fn an_event_is_timed_from_before_its_insert_to_its_own_receipt() {
        let start = Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let written = |number, began| Written { number, began: at(began), committed: at(began + 2) };
        let arrivals = [1_000, 103, 205].map(|time| Arrival { appended: SystemTime::now(), received: at(time) });
        let figures = of(&[written(2, 200), written(1, 100)], &arrivals);
        let found = [Figure::P50Ms, Figure::P999Ms, Figure::InsertP50Ms].map(|figure| figures.get(figure));
        assert_eq!(found, [3.0, 5.0, 2.0].map(Some));
    }
}
