//! Puts the lines of the relay's report in the order of `walpost status`, and adds the charts and the busiest topics.

use indicatif::HumanBytes;

use crate::commands::dlq::printable;
use crate::output::Line;
use crate::telemetry::page::report::{Details, Gauges, Level, Point, Report, Topic};

/// The number of points in a chart, which covers 80 seconds.
const CHART_WIDTH: usize = 40;

/// These limits keep a frame on one screen.
const MAX_TOPICS: usize = 5;
const MAX_FAILED_ROWS: usize = 3;

pub(super) fn lines(report: &Report) -> Vec<Line> {
    let of_level = |level| {
        let problems = report.problems.iter().filter(move |problem| problem.level == level);
        problems.flat_map(|problem| problem.lines.clone())
    };
    let mut lines = vec![Line::new("status", &report.summary)];
    lines.extend(of_level(Level::Error));
    lines.extend(report.failed.iter().cloned());
    if let Some(details) = &report.details {
        lines.extend(failed_rows(details));
    }
    lines.extend(of_level(Level::Warning));
    lines.extend(report.overview.iter().cloned());
    lines.extend(report.note.clone());
    lines.extend(charts(report));
    match &report.details {
        Some(details) => lines.extend(topics(details)),
        None => lines.push(Line::new("note", "names and messages are hidden; to see them, set http.token")),
    }
    lines
}

fn charts(report: &Report) -> Vec<Line> {
    let first_point = report.history.len().saturating_sub(CHART_WIDTH);
    let recent = &report.history[first_point..];
    let mut lines = Vec::new();
    let mut chart = |label: &str, current: Option<String>, read: fn(&Point) -> Option<f64>| {
        let Some(current) = current else { return };
        let values: Vec<_> = recent.iter().map(read).collect();
        lines.push(Line::new(label, format!("{current:<18}{}", sparkline(&values))));
    };
    let Gauges { lag_seconds, retained_wal_bytes, pending_events } = report.gauges;
    let throughput = recent.last().map(|point| rate(point.events_per_second));
    chart("rate", throughput, |point| Some(point.events_per_second));
    let lag = lag_seconds.map(|seconds| format!("{seconds:.2} s"));
    chart("lag", lag, |point| point.gauges.lag_seconds);
    if report.mode == "poll" {
        let rows = pending_events.map(|rows| format!("{rows:.0}"));
        chart("pending", rows, |point| point.gauges.pending_events);
    } else {
        let size = retained_wal_bytes.map(|size| HumanBytes(size).to_string());
        chart("retained", size, |point| Some(point.gauges.retained_wal_bytes? as f64));
    }
    lines
}

fn rate(events_per_second: f64) -> String {
    format!("{events_per_second:.0} events/s")
}

/// Draws values on a scale from zero to their maximum. An unknown value is a gap.
fn sparkline(values: &[Option<f64>]) -> String {
    let known = values.iter().flatten().copied();
    let max = known.fold(f64::MIN_POSITIVE, f64::max);
    let draw = |value: &Option<f64>| value.map_or(' ', |value| bar(value / max));
    values.iter().map(draw).collect()
}

/// Returns the lowest bar that reaches this fraction of the full height.
fn bar(fraction: f64) -> char {
    for (bar, eighths) in "▁▂▃▄▅▆▇█".chars().zip(1..) {
        if fraction * 8.0 <= f64::from(eighths) {
            return bar;
        }
    }
    ' '
}

fn topics(details: &Details) -> Vec<Line> {
    let mut lines = Vec::new();
    for Topic { name, events_per_second, .. } in details.topics.iter().take(MAX_TOPICS) {
        let rate = rate(*events_per_second);
        lines.push(Line::new("topic", format!("{rate:<18}to {}", printable(name))));
    }
    let others = details.topic_count.saturating_sub(MAX_TOPICS);
    if others > 0 {
        lines.push(Line::new("topic", format!("and {others} more")));
    }
    lines
}

fn failed_rows(details: &Details) -> Vec<Line> {
    let Some(listing) = &details.failed_rows else { return Vec::new() };
    let mut lines = Vec::new();
    if let Some(error) = &listing.error {
        lines.push(Line::new("warning", printable(error)));
    }
    for row in listing.rows.iter().filter(|row| !row.leaves_by_itself).take(MAX_FAILED_ROWS) {
        let key = row.key.as_deref().unwrap_or("-");
        let reason = row.reason.as_deref().unwrap_or("-");
        lines.push(Line::new("event", printable(&format!("{}, key {key}: {reason}", row.id))));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparkline_scales_from_zero_and_leaves_gaps() {
        assert_eq!(sparkline(&[Some(0.0), Some(4.0), None, Some(8.0)]), "▁▄ █");
        assert_eq!(sparkline(&[Some(0.0), Some(0.0)]), "▁▁");
    }
}
