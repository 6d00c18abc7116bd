//! The growth workload: what walpost costs PostgreSQL when one thing is ten times as numerous as usual.

use std::fmt;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use walpost_testkit::cost::{Cost, Grown, Shape, Work};

use crate::contestant::Contestant;
use crate::report::number;
use crate::testbed::Testbed;
use crate::workload::{Plan, Task, Workload, scaled};

/// The large set-up has this many times the size of the usual one.
const GROWTH: u32 = 10;

/// One shape, and its usual size.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    shape: Shape,
    size: u32,
}

/// The costs of one kind of work at both sizes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Comparison {
    pub(crate) work: Work,
    pub(crate) usual: Cost,
    pub(crate) large: Cost,
}

pub(crate) fn plans(scale: f64) -> Vec<Plan> {
    let mut plans = Vec::new();
    for (shape, size) in Shape::USUAL {
        let case = Case { shape, size: scaled(size, scale).max(Shape::MIN_SIZE) };
        plans.push(Plan { task: Task::Growth(case), ..Workload::Growth.plan(scale) });
    }
    plans
}

impl Case {
    pub(crate) const SMALLEST: Self = Self { shape: Shape::OwnPartitions, size: Shape::MIN_SIZE };

    /// A publication can list a schema only from PostgreSQL 15, which also brought row filters.
    pub(crate) fn needs_postgres_15(self) -> bool {
        self.shape == Shape::TablesInSchema
    }

    /// Measures both sizes at once, each on a server of its own. The results are counts, which load hardly changes.
    pub(crate) fn measure(self, testbed: &Testbed) -> Result<Vec<Comparison>> {
        let program = testbed.program(Contestant::Kafka);
        let kafka = testbed.kafka.endpoint();
        let all_work = Work::all_of(self.shape);
        let costs_at = |size: u32| -> Result<Vec<Cost>> {
            let grown = Grown::build(program, kafka, self.shape, size)?;
            let cost_of = |work: &Work| grown.cost_of(*work).with_context(|| format!("{work} at a size of {size}"));
            all_work.iter().map(cost_of).collect()
        };
        let (usual, large) = std::thread::scope(|scope| {
            let usual = scope.spawn(|| costs_at(self.size));
            let large = costs_at(self.size * GROWTH);
            (crate::joined(usual), large)
        });
        let mut comparisons = Vec::new();
        for ((&work, usual), large) in all_work.iter().zip(usual?).zip(large?) {
            let comparison = Comparison { work, usual, large };
            println!("    {work:<20} {}", comparison.cells().join("; "));
            comparisons.push(comparison);
        }
        Ok(comparisons)
    }
}

impl Comparison {
    /// Formats the statements, the buffers and the memory in MB: each at both sizes, and their ratio.
    fn cells(&self) -> [String; 3] {
        let cell = |value: fn(&Cost) -> f64| {
            let usual = value(&self.usual);
            let large = value(&self.large);
            format!("{} → {} ({}×)", number(usual, 0), number(large, 0), number(large / usual, 1))
        };
        [
            cell(|cost| cost.statements as f64),
            cell(|cost| cost.buffers as f64),
            cell(|cost| cost.backend_bytes as f64 / 1e6),
        ]
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} → {} {}", number(self.size, 0), number(self.size * GROWTH, 0), self.shape)
    }
}
