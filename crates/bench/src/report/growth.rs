//! Holds and renders the results of the growth workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};
use walpost_testkit::cost::{Cost, Work};

use super::number;
use super::page::{origin, table};
use crate::growth::{Case, Comparison};

/// The growth results, and the run that measured them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Growth {
    pub(super) command: String,
    pub(super) minutes: u64,
    pub(super) facts: Vec<(String, String)>,
    pub(super) cases: Vec<(Case, Vec<Comparison>)>,
}

/// Formats the results as Markdown.
impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        origin(f, &self.command, &self.facts)?;
        writeln!(f, "The run took {} minutes.\n", self.minutes)?;
        self.table_of(f, "statements", |cost| cost.statements)?;
        self.table_of(f, "buffers", |cost| cost.buffers)?;
        if let Some(bytes) = self.comparisons().map(|comparison| comparison.large.backend_bytes).max() {
            writeln!(
                f,
                "No backend had more than {} MB of private memory.\n",
                number(bytes.div_ceil(1_000_000) as f64, 0)
            )?;
        }
        Ok(())
    }
}

impl Growth {
    fn comparisons(&self) -> impl Iterator<Item = &Comparison> {
        self.cases.iter().flat_map(|(_, comparisons)| comparisons)
    }

    /// Writes one count as a table, with a row for each case and a column for each kind of work.
    fn table_of(&self, f: &mut fmt::Formatter<'_>, name: &str, count: fn(&Cost) -> u64) -> fmt::Result {
        let mut columns: Vec<Work> = Vec::new();
        for comparison in self.comparisons() {
            if !columns.contains(&comparison.work) {
                columns.push(comparison.work);
            }
        }
        let mut rows = Vec::new();
        for (case, comparisons) in &self.cases {
            let mut cells = vec![case.to_string()];
            for work in &columns {
                let comparison = comparisons.iter().find(|comparison| comparison.work == *work);
                cells.push(comparison.map(|comparison| cell(comparison, count)).unwrap_or_default());
            }
            rows.push(cells);
        }
        let titles: Vec<String> = columns.iter().map(Work::to_string).collect();
        let mut headings = vec![name];
        headings.extend(titles.iter().map(String::as_str));
        table(f, &headings, rows.into_iter())
    }
}

/// Formats the count at the large size, and its ratio to that at the usual size.
fn cell(comparison: &Comparison, count: fn(&Cost) -> u64) -> String {
    let usual = count(&comparison.usual) as f64;
    let large = count(&comparison.large) as f64;
    format!("{} ({}×)", number(large, 0), number(large / usual, 1))
}
