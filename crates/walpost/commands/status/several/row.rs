//! The table of several relays.

use std::time::Duration;

use console::{Alignment, measure_text_width, pad_str};
use serde::{Deserialize, Serialize};
use walpost_core::problem::Problem;
use walpost_core::severity::Severity;

use super::process::Answer;
use crate::commands::dlq::{age, printable};
use crate::report::Report;
use crate::report::problems::{self, Detail};

const HEADINGS: [&str; 6] = ["RELAY", "DESTINATION", "STATUS", "LAG", "WAITING", "PROBLEM"];

/// Stands for a value that is unknown, or does not apply.
const NONE: &str = "-";

/// What one relay's process reports for its line.
#[derive(Serialize, Deserialize)]
pub(in crate::commands::status) struct Summary {
    destination: String,
    verdict: String,
    lag: String,
    waiting: String,
    problem: String,
}

impl Summary {
    pub(in crate::commands::status) fn of(report: &Report) -> Self {
        let events = &report.events;
        let mut waiting = events.waiting().map_or("unknown".to_owned(), |count| count.to_string());
        if events.need_decision() {
            waiting += &format!(", {} failed, {} parked", events.dlq.failed, events.dlq.parked);
        }
        let first = |severity| {
            let problem = problems::arrange(&report.findings, severity, Detail::Short).into_iter().next()?;
            Some(Problem::from(problem.finding.clone()).without_hint().to_string())
        };
        let problem = first(Severity::Error).or_else(|| first(Severity::Warning));
        let has_no_lag = events.pending == Some(0);
        Self {
            destination: report.route.as_ref().map_or(NONE.to_owned(), |route| route.destination.clone()),
            verdict: report.verdict().to_owned(),
            lag: events.oldest.or(has_no_lag.then_some(Duration::ZERO)).map_or(NONE.to_owned(), age),
            waiting,
            problem: problem.or_else(|| report.remarks().into_iter().next()).unwrap_or_default(),
        }
    }

    fn of_failure(problem: String) -> Self {
        let none = || NONE.to_owned();
        Self { destination: none(), verdict: "unhealthy".to_owned(), lag: none(), waiting: none(), problem }
    }
}

pub(super) struct Row([String; HEADINGS.len()]);

impl Row {
    pub(super) fn new(label: String, answer: Answer) -> Self {
        let summary =
            answer.report.and_then(|report| serde_json::from_value(report).map_err(|error| error.to_string()));
        let Summary { destination, verdict, lag, waiting, problem } = summary.unwrap_or_else(Summary::of_failure);
        Self([label, destination, verdict, lag, waiting, problem].map(|cell| printable(&cell)))
    }
}

pub(super) struct Table {
    widths: [usize; HEADINGS.len()],
    has_headings: bool,
}

impl Table {
    /// Leaves room for the relays that answer late.
    pub(super) fn new(labels: impl Iterator<Item = String>) -> Self {
        let longest = labels.map(|label| printable(&label)).max_by_key(|label| measure_text_width(label));
        let mut table = Self { widths: HEADINGS.map(str::len), has_headings: false };
        table.widen(&[longest.as_deref().unwrap_or_default(), "", "unhealthy"]);
        table
    }

    pub(super) fn print(&mut self, rows: &[Row]) {
        for Row(cells) in rows {
            self.widen(cells);
        }
        if !std::mem::replace(&mut self.has_headings, true) {
            self.print_line(&HEADINGS);
        }
        for Row(cells) in rows {
            self.print_line(cells);
        }
    }

    fn widen(&mut self, cells: &[impl AsRef<str>]) {
        for (width, cell) in self.widths.iter_mut().zip(cells) {
            *width = measure_text_width(cell.as_ref()).max(*width);
        }
    }

    fn print_line(&self, cells: &[impl AsRef<str>]) {
        let padded =
            cells.iter().zip(self.widths).map(|(cell, width)| pad_str(cell.as_ref(), width, Alignment::Left, None));
        say!("{}", Vec::from_iter(padded).join("  ").trim_end());
    }
}
