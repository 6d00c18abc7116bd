//! Holds and renders the results of the growth workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::table;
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
        writeln!(f, "Measured with `{}` in {} minutes.\n", self.command, self.minutes)?;
        for (case, comparisons) in &self.cases {
            table(f, &[&case.to_string(), "statements", "buffers", "MB of a backend"], comparisons.iter().map(row))?;
        }
        let mut facts = Vec::new();
        for (name, fact) in &self.facts {
            match name.as_str() {
                "date" | "commit" | "machine" => facts.push(vec![name.clone(), fact.clone()]),
                // The settings after the version are those of the other workloads' server.
                "PostgreSQL" => facts.push(vec![name.clone(), fact.split(';').next().unwrap_or_default().to_owned()]),
                _ => {}
            }
        }
        table(f, &["environment", "details"], facts.into_iter())
    }
}

fn row(comparison: &Comparison) -> Vec<String> {
    let mut cells = vec![comparison.work.to_string()];
    cells.extend(comparison.cells());
    cells
}
