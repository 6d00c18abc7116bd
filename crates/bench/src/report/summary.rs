//! Renders the manual's summary of the workloads with one broker: a table of medians, and the charts.

use std::fmt;

use super::page::table;
use super::{DIRECTORY, Metric, Report, chart, number};
use crate::contestant::Contestant;
use crate::workload::Workload;

const CONTESTANTS: [Contestant; 4] =
    [Contestant::Kafka, Contestant::PgRecvlogical, Contestant::Debezium, Contestant::DebeziumTuned];

const ROWS: [(&str, Workload, Metric); 7] = [
    ("Backlog, one event per transaction", Workload::Singles, Metric::EventsPerSecond),
    ("Backlog, one event per transaction", Workload::Singles, Metric::SecondHalfPerSecond),
    ("Backlog, one event per transaction", Workload::Singles, Metric::PeakMb),
    ("500 events per second", Workload::Latency, Metric::P50Ms),
    ("500 events per second", Workload::Latency, Metric::CpuPercent),
    ("Bulk load into another table", Workload::BulkLoad, Metric::LongestWaitSeconds),
    ("Restart after kill -9", Workload::Kill, Metric::FirstNewEventMs),
];

pub(super) struct Summary<'a>(pub(super) &'a Report);

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = CONTESTANTS.map(|contestant| contestant.to_string());
        let mut headings = vec!["workload", "median of"];
        headings.extend(names.iter().map(String::as_str));
        let rows = ROWS.into_iter().filter_map(|(label, workload, metric)| {
            let contest = self.0.contest(workload)?;
            let mut cells = vec![label.to_owned(), metric.heading().to_owned()];
            for contestant in CONTESTANTS {
                let spread = contest.spread(contestant, metric);
                cells.push(spread.map(|spread| number(spread.median, metric.decimals())).unwrap_or_default());
            }
            Some(cells)
        });
        table(f, &headings, rows)?;
        for chart in chart::ALL.iter().filter(|chart| chart.draw(self.0).is_some()) {
            writeln!(f, "![{}]({DIRECTORY}/{})\n", chart.title, chart.file)?;
        }
        Ok(())
    }
}
