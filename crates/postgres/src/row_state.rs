//! Builds the SQL expression for what a table shows about the row `o`.

use walpost_core::rows::Reason;

/// Conditions in order of precedence, each with the reason of the rows that meet it.
#[derive(Debug, Clone)]
pub struct StateSql {
    cases: Vec<(String, Reason)>,
    otherwise: Reason,
    /// The groups of leaves that need a statement each, to limit the server's memory.
    pub(crate) parts: Vec<Vec<u32>>,
}

impl StateSql {
    /// Gives all rows one reason.
    #[must_use]
    pub fn all(reason: Reason) -> Self {
        Self { cases: Vec::new(), otherwise: reason, parts: Vec::new() }
    }

    /// Gives the rows that meet a condition another reason, whichever they had.
    #[must_use]
    pub fn except(mut self, condition: impl Into<String>, reason: Reason) -> Self {
        self.cases.insert(0, (condition.into(), reason));
        self
    }

    /// Marks the rows that fail a filter as excluded.
    #[must_use]
    pub fn filtered(self, filter: Option<&str>) -> Self {
        match filter {
            Some(filter) => self.except(format!("({filter}) IS NOT TRUE"), Reason::Excluded),
            None => self,
        }
    }

    /// Returns the expression for the [number](Reason::number) of a row's reason.
    pub(crate) fn number(&self) -> String {
        let mut sql = "CASE WHEN false THEN 0".to_owned();
        for (condition, reason) in &self.cases {
            sql.push_str(&format!(" WHEN {condition} THEN {}", reason.number()));
        }
        format!("{sql} ELSE {} END", self.otherwise.number())
    }
}
