//! Formats one report as lines of text. The caller escapes them.

use std::time::Duration;

use crate::commands::dlq::age;
use crate::commands::hint::command;
use crate::commands::status::report::bytes;
use crate::telemetry::page::report::{Details, Gauges, Level, Point, Report, Topic};

/// The number of points in a chart, which covers 80 seconds.
const CHART_WIDTH: usize = 40;

/// These limits keep a frame on one screen.
const MAX_TOPICS: usize = 5;
const MAX_FAILED_ROWS: usize = 3;

pub(super) fn lines(report: &Report) -> Vec<String> {
    let level = match report.level {
        Level::Ok | Level::Info => "",
        Level::Warning => "WARNING: ",
        Level::Error => "ERROR: ",
    };
    let name = report.details.as_ref().map_or(String::new(), |details| format!("{}, ", details.relay));
    let uptime = age(Duration::from_secs(report.uptime_seconds));
    let mut lines = vec![
        labelled("state", &format!("{level}{}", report.summary)),
        labelled(
            "relay",
            &format!("{name}walpost {}, {} mode, up {uptime}", report.version, report.mode.replace("wal", "WAL")),
        ),
    ];
    for problem in &report.problems {
        let text = problem.message.as_ref().unwrap_or(&problem.title);
        lines.push(match problem.codes.first() {
            Some(code) => labelled("problem", &format!("[{code}] {text}")),
            None => labelled("note", text),
        });
        lines.push(labelled("next step", &format!("{} See {}", problem.next_step, problem.runbook)));
    }
    lines.extend(measurements(report));
    match &report.details {
        Some(details) => lines.extend(topics(details)),
        None => lines.push(labelled("note", "names and messages are hidden; to see them, set http.token")),
    }
    lines.extend(dead_letters(report));
    lines
}

pub(super) fn labelled(label: &str, text: &str) -> String {
    format!("{:<17}{text}", format!("{label}:")).trim_end().to_owned()
}

fn measurements(report: &Report) -> [String; 5] {
    let recent = &report.history[report.history.len().saturating_sub(CHART_WIDTH)..];
    let chart = |label: &str, value: Option<String>, read: fn(&Point) -> Option<f64>| {
        let values: Vec<_> = recent.iter().map(read).collect();
        labelled(label, &format!("{:<18}{}", value.as_deref().unwrap_or("unknown"), sparkline(&values)))
    };
    let Gauges { lag_seconds, retained_wal_bytes, pending_events } = report.gauges;
    let throughput = recent.last().map(|point| format!("{:.0} events/s", point.events_per_second));
    let oldest = report.oldest_pending_seconds.filter(|seconds| *seconds > 0.0);
    let oldest = oldest.map_or(String::new(), |seconds| format!("; the oldest pending event is {seconds:.1} s old"));
    [
        chart("throughput", throughput, |point| Some(point.events_per_second)),
        chart("lag", lag_seconds.map(|seconds| format!("{seconds:.2} s")), |point| point.gauges.lag_seconds),
        if report.mode == "poll" {
            chart("pending rows", pending_events.map(|rows| format!("{rows:.0}")), |point| point.gauges.pending_events)
        } else {
            chart("retained WAL", retained_wal_bytes.map(bytes), |point| Some(point.gauges.retained_wal_bytes? as f64))
        },
        labelled("delivered", &format!("{} events{oldest}", report.delivered_events)),
        labelled("circuit breaker", &report.circuit_breaker.replace('_', "-")),
    ]
}

/// Draws values on a scale from zero to their maximum. An unknown value is a gap.
fn sparkline(values: &[Option<f64>]) -> String {
    let max = values.iter().flatten().copied().fold(f64::MIN_POSITIVE, f64::max);
    let bars = "▁▂▃▄▅▆▇█".chars().zip(1..);
    let bar = |value: f64| bars.clone().find(|(_, eighths)| value / max * 8.0 <= f64::from(*eighths));
    values.iter().map(|value| value.and_then(bar).map_or(' ', |(bar, _)| bar)).collect()
}

fn topics(details: &Details) -> Vec<String> {
    let line = |topic: &Topic| {
        labelled("topic", &format!("{:<18}{}", format!("{:.0} events/s", topic.events_per_second), topic.name))
    };
    let mut lines: Vec<String> = details.topics.iter().take(MAX_TOPICS).map(line).collect();
    if details.topic_count > MAX_TOPICS {
        lines.push(labelled("topic", &format!("and {} more", details.topic_count - MAX_TOPICS)));
    }
    lines
}

fn dead_letters(report: &Report) -> Vec<String> {
    let counts = &report.dead_letters;
    if !counts.exist() {
        return vec![labelled("dead letters", if counts.open.is_some() { "none" } else { "unknown" })];
    }
    let [open, keys] = [counts.open, counts.parked_keys].map(Option::unwrap_or_default);
    let retrying = counts.retrying.map_or(String::new(), |rows| format!(", {rows} retrying"));
    let summary = format!("{open} open{retrying}, keys blocked: {keys}; run: {}", command("dlq list"));
    let mut lines = vec![labelled("dead letters", &summary)];
    if let Some(listing) = report.details.as_ref().and_then(|details| details.failed_rows.as_ref()) {
        lines.extend(listing.error.iter().map(|error| labelled("problem", error)));
        lines.extend(listing.rows.iter().take(MAX_FAILED_ROWS).map(|row| {
            let [key, reason] = [&row.key, &row.reason].map(|text| text.as_deref().unwrap_or("-"));
            labelled("failed row", &format!("{}, key {key}: {reason}", row.id))
        }));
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
