//! Holds and renders the workloads of WAL mode that are not in the README's run.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::table;
use super::{Contest, network};

/// Their results, and the run that measured them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Further {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    /// Debezium's versions and settings, if it ran.
    pub(super) peer: Option<String>,
    pub(super) contests: Vec<Contest>,
}

/// Formats the results as Markdown.
impl fmt::Display for Further {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Measured with `{}`.\n", self.command)?;
        let facts = self.facts.iter().cloned().chain(self.peer.clone().map(|peer| ("Debezium".to_owned(), peer)));
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name, fact]))?;
        for contests in self.contests.chunk_by(|one, next| one.workload == next.workload) {
            match contests {
                [contest @ Contest { network: None, .. }] => contest.fmt(f)?,
                grid => network::write(f, grid)?,
            }
        }
        Ok(())
    }
}
