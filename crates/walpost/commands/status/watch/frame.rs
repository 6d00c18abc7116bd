//! Formats one report as lines of text. The caller escapes them.

use indicatif::HumanBytes;
use std::time::Duration;

use crate::commands::dlq::age;
use crate::hint::command;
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
    let state = format!("{level}{}", report.summary);
    let mut lines = vec![labelled("state", &state), labelled("relay", &identity(report))];
    for problem in &report.problems {
        let text = problem.message.as_ref().unwrap_or(&problem.title);
        lines.push(match problem.codes.first() {
            Some(code) => labelled("problem", &format!("[{code}] {text}")),
            None => labelled("note", text),
        });
        let next_step = format!("{} See {}", problem.next_step, problem.runbook);
        lines.push(labelled("next step", &next_step));
    }
    lines.extend(measurements(report));
    match &report.details {
        Some(details) => lines.extend(topics(details)),
        None => lines.push(labelled("note", "names and messages are hidden; to see them, set http.token")),
    }
    lines.extend(dead_letters(report));
    lines
}

fn identity(report: &Report) -> String {
    let mode = report.mode.replace("wal", "WAL");
    let uptime = age(Duration::from_secs(report.uptime_seconds));
    let process = format!("walpost {}, {mode} mode, up {uptime}", report.version);
    match &report.details {
        Some(details) => format!("{}, {process}", details.relay),
        None => process,
    }
}

pub(super) fn labelled(label: &str, text: &str) -> String {
    let label = format!("{label}:");
    let line = format!("{label:<17}{text}");
    line.trim_end().to_owned()
}

fn measurements(report: &Report) -> Vec<String> {
    let first_point = report.history.len().saturating_sub(CHART_WIDTH);
    let recent = &report.history[first_point..];
    let mut lines = Vec::new();
    let mut chart = |label: &str, current: Option<String>, read: fn(&Point) -> Option<f64>| {
        let current = current.as_deref().unwrap_or("unknown");
        let values: Vec<_> = recent.iter().map(read).collect();
        lines.push(labelled(label, &format!("{current:<18}{}", sparkline(&values))));
    };
    let Gauges { lag_seconds, retained_wal_bytes, pending_events } = report.gauges;
    let throughput = recent.last().map(|point| rate(point.events_per_second));
    chart("throughput", throughput, |point| Some(point.events_per_second));
    let lag = lag_seconds.map(|seconds| format!("{seconds:.2} s"));
    chart("lag", lag, |point| point.gauges.lag_seconds);
    if report.mode == "poll" {
        let rows = pending_events.map(|rows| format!("{rows:.0}"));
        chart("pending rows", rows, |point| point.gauges.pending_events);
    } else {
        let size = retained_wal_bytes.map(|size| HumanBytes(size).to_string());
        chart("retained WAL", size, |point| Some(point.gauges.retained_wal_bytes? as f64));
    }
    let mut delivered = format!("{} events", report.delivered_events);
    if let Some(seconds) = report.oldest_pending_seconds
        && seconds > 0.0
    {
        delivered += &format!("; the oldest pending event is {seconds:.1} s old");
    }
    lines.push(labelled("delivered", &delivered));
    lines.push(labelled("circuit breaker", &report.circuit_breaker.replace('_', "-")));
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

fn topics(details: &Details) -> Vec<String> {
    let mut lines = Vec::new();
    for Topic { name, events_per_second, .. } in details.topics.iter().take(MAX_TOPICS) {
        let rate = rate(*events_per_second);
        lines.push(labelled("topic", &format!("{rate:<18}read for {name}")));
    }
    let others = details.topic_count.saturating_sub(MAX_TOPICS);
    if others > 0 {
        lines.push(labelled("topic", &format!("and {others} more")));
    }
    lines
}

fn dead_letters(report: &Report) -> Vec<String> {
    let counts = &report.dead_letters;
    if !counts.exist() {
        let state = if counts.open.is_some() { "none" } else { "unknown" };
        return vec![labelled("dead letters", state)];
    }
    let mut summary = format!("{} open", counts.open.unwrap_or_default());
    if let Some(rows) = counts.retrying {
        summary += &format!(", {rows} retrying");
    }
    let keys = counts.parked_keys.unwrap_or_default();
    summary += &format!(", keys blocked: {keys}; run: {}", command("dlq list"));
    let mut lines = vec![labelled("dead letters", &summary)];
    let Some(Details { failed_rows: Some(listing), .. }) = &report.details else { return lines };
    if let Some(error) = &listing.error {
        lines.push(labelled("problem", error));
    }
    for row in listing.rows.iter().take(MAX_FAILED_ROWS) {
        let key = row.key.as_deref().unwrap_or("-");
        let reason = row.reason.as_deref().unwrap_or("-");
        lines.push(labelled("failed row", &format!("{}, key {key}: {reason}", row.id)));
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
