//! The latency histogram. It is not in [`METRICS`](super::METRICS), because [`Kind`](super::Kind) is public and
//! exhaustive, so it cannot gain a variant.

use prometheus::proto::{Bucket, Histogram, Metric as Sample, MetricFamily, MetricType};

use super::number;
use crate::telemetry::measurements::{LATENCY_BOUNDS, Latency};

pub(in crate::telemetry) const NAME: &str = "walpost_commit_to_ack_seconds";
pub(in crate::telemetry) const HELP: &str = "Seconds from an event's commit to the sink's acknowledgement, which compares the \
    server's clock with the relay's. Poll mode counts from the record's timestamp. Scheduled rows, backfills and the \
    replays of WAL mode do not count.";

pub(super) fn family(latency: &Latency) -> MetricFamily {
    let mut below = 0;
    // The encoder adds the bucket without a bound.
    let buckets = LATENCY_BOUNDS.iter().zip(latency.counts).map(|(bound, count)| {
        below += count;
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(number(*bound) / 1e6);
        bucket.set_cumulative_count(below);
        bucket
    });
    let mut histogram = Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(latency.counts.iter().sum());
    histogram.set_sample_sum(latency.sum_micros as f64 / 1e6);
    let mut sample = Sample::default();
    sample.set_histogram(histogram);
    let mut family = MetricFamily::default();
    family.set_name(NAME.to_owned());
    family.set_help(HELP.to_owned());
    family.set_field_type(MetricType::HISTOGRAM);
    family.set_metric(vec![sample]);
    family
}
