//! Draws SVG bar charts. A bar runs from zero to the median, and a whisker spans the lowest to the highest round.
//!
//! Each chart has its own background, light or dark by the reader's preference, so it is legible on any page.

use std::fmt;

use super::spread::Spread;
use super::{Contest, Metric, Report, number};
use crate::contestant::Contestant;
use crate::workload::{Pace, Task, Workload};

const DRAINS: &[Workload] = &[Workload::Singles];

pub(super) const ALL: &[Chart] = &[
    Chart {
        file: "drain.svg",
        title: "Drain throughput (higher is better)",
        workloads: DRAINS,
        metrics: &[Metric::EventsPerSecond],
    },
    Chart {
        file: "cpu.svg",
        title: "CPU time per event (lower is better)",
        workloads: DRAINS,
        metrics: &[Metric::CpuUs],
    },
    Chart { file: "memory.svg", title: "Peak memory (lower is better)", workloads: DRAINS, metrics: &[Metric::PeakMb] },
    Chart {
        file: "latency.svg",
        title: "Latency from INSERT to consumer (lower is better)",
        workloads: &[Workload::Latency],
        metrics: &[Metric::P50Ms, Metric::P99Ms],
    },
];

const STYLE: &str = "\
text { font: 13px sans-serif; fill: #1f2328 } .title { font-size: 16px } .title, .heading { font-weight: bold }
path { stroke: #1f2328 } .background { fill: #fff } .walpost { fill: #4493f8 } .peer { fill: #db8b2a } .baseline { fill: #8c959f }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } path { stroke: #e6edf3 } .background { fill: #0d1117 } }";

// In pixels.
const WIDTH: usize = 780;
const MARGIN: usize = 16;
const LINE: usize = 22;
const ZERO: f64 = 180.0;
const LONGEST_BAR: f64 = 390.0;

/// The definition of a chart. It has one panel per workload and metric.
pub(super) struct Chart {
    pub(super) file: &'static str,
    pub(super) title: &'static str,
    workloads: &'static [Workload],
    metrics: &'static [Metric],
}

/// A chart with its data. `Display` writes it as SVG.
pub(super) struct Drawing {
    title: &'static str,
    panels: Vec<Panel>,
    /// Caveats that are printed below the panels.
    notes: Vec<String>,
}

/// A group of bars that share a scale.
struct Panel {
    heading: String,
    decimals: usize,
    bars: Vec<(Contestant, Spread)>,
}

impl Chart {
    /// Returns `None` if none of the chart's workloads was measured.
    pub(super) fn draw(&self, report: &Report) -> Option<Drawing> {
        let contests = self.workloads.iter().filter_map(|workload| report.contest(*workload));
        let panels: Vec<Panel> = contests
            .clone()
            .flat_map(|contest| self.metrics.iter().map(|metric| Panel::of(contest, *metric)))
            .collect();
        let mut notes: Vec<String> = contests.filter_map(note).collect();
        notes.dedup();
        (!panels.is_empty()).then_some(Drawing { title: self.title, panels, notes })
    }
}

fn note(contest: &Contest) -> Option<String> {
    let Task::Steady(Pace { per_second, .. }) = contest.task else {
        let cold =
            "Debezium starts in a new JVM for each drain, so this includes JIT compilation. A warm JVM does better.";
        return contest.turns.iter().any(|turn| turn.contestant.is_peer()).then(|| cold.to_owned());
    };
    let reached = Spread::of(contest.turns.iter().filter_map(|turn| turn.figures.get(Metric::WrittenPerSecond)))?;
    (reached.lowest < 0.95 * f64::from(per_second)).then(|| {
        format!(
            "The machine was overloaded at {} events/s: the writers reached {}.",
            number(per_second, 0),
            reached.show(0)
        )
    })
}

impl fmt::Display for Drawing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { title, panels, notes } = self;
        let mut y = 2 * MARGIN;
        let height = y + panels.iter().map(Panel::height).sum::<usize>() + notes.len() * (MARGIN + LINE) + MARGIN;
        let size = format!(r#"width="{WIDTH}" height="{height}""#);
        writeln!(f, r#"<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}" role="img">"#)?;
        writeln!(f, "<title>{title}</title>\n<style>\n{STYLE}\n</style>")?;
        writeln!(f, r#"<rect class="background" {size} rx="6"/>"#)?;
        writeln!(f, r#"<text class="title" x="{MARGIN}" y="{y}">{title}</text>"#)?;
        for panel in panels {
            panel.write(f, y)?;
            y += panel.height();
        }
        for note in notes {
            y += MARGIN + LINE;
            writeln!(f, r#"<text x="{MARGIN}" y="{y}">{note}</text>"#)?;
        }
        writeln!(f, "</svg>")
    }
}

impl Panel {
    fn of(contest: &Contest, metric: Metric) -> Self {
        let bar = |contestant| Some((contestant, contest.spread(contestant, metric)?));
        let bars = contest.contestants().into_iter().filter_map(bar).collect();
        Self { heading: format!("{}: {}", contest.task, metric.heading()), decimals: metric.decimals(), bars }
    }

    fn height(&self) -> usize {
        MARGIN + LINE * (1 + self.bars.len())
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, top: usize) -> fmt::Result {
        let y = top + MARGIN + LINE;
        writeln!(f, r#"<text class="heading" x="{MARGIN}" y="{y}">{}</text>"#, self.heading)?;
        let highest_value = self.bars.iter().map(|(_, spread)| spread.highest).fold(f64::MIN_POSITIVE, f64::max);
        for (line, (contestant, spread)) in (1..).zip(&self.bars) {
            let [median, lowest, highest] =
                [spread.median, spread.lowest, spread.highest].map(|value| value / highest_value * LONGEST_BAR);
            write!(f, r#"<g transform="translate({ZERO} {})">"#, y + line * LINE)?;
            write!(f, r#"<text x="-8" text-anchor="end">{contestant}</text>"#)?;
            write!(f, r#"<rect class="{}" y="-12" width="{median:.1}" height="16"/>"#, class(*contestant))?;
            if lowest < highest {
                write!(f, r#"<path d="M{lowest:.1} -8v8m0 -4H{highest:.1}m0 -4v8"/>"#)?;
            }
            writeln!(f, r#"<text x="{highest:.1}" dx="8">{}</text></g>"#, spread.show(self.decimals))?;
        }
        Ok(())
    }
}

fn class(contestant: Contestant) -> &'static str {
    match contestant {
        walpost if walpost.is_walpost() => "walpost",
        peer if peer.is_peer() => "peer",
        _ => "baseline",
    }
}
