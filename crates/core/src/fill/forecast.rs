//! Predicts a fill after a failover, without reading a row.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counts, Effect, Facts, TableFacts, plan};
use crate::rows::Changed;

/// Returns what could go wrong, with the causes. It assumes that the application goes on as before, and leaves a column
/// with a default to that default.
#[must_use]
pub fn forecast(facts: &Facts, tables: &[TableFacts]) -> BTreeMap<Effect, BTreeSet<String>> {
    let possible: Vec<TableFacts> = tables.iter().flat_map(worst_gaps).collect();
    let mut risks: BTreeMap<Effect, BTreeSet<String>> = BTreeMap::new();
    for (concern, problem) in plan(facts, &possible).concerns {
        risks.entry(concern.effect()).or_default().extend(problem.cause.map(|cause| cause.to_string()));
    }
    risks.remove(&Effect::Note);
    risks
}

/// There are several, because a contradiction in the rows changes their order, and each order has its own risks.
fn worst_gaps(table: &TableFacts) -> Vec<TableFacts> {
    let nulls = table.time_column.as_ref().is_some_and(|column| column.is_optional).into();
    // A promotion resets the statistics.
    let later_updates = if table.has_seen_updates { Changed::Yes } else { Changed::Unknown };
    let mut gaps = Vec::new();
    for (updated, is_contradicted) in [(Changed::Unknown, false), (later_updates, true)] {
        for older in [0, 1] {
            let by_commit = Counts {
                rows: 1,
                older,
                updated,
                contradicted: (is_contradicted && table.has_key && table.has_reference).into(),
                shared_keys: 1,
                split_keys: (!table.has_clock).into(),
                ..Counts::default()
            };
            let by_column = Counts { without_time: nulls, unknown: nulls * older, ..by_commit.clone() };
            gaps.push(TableFacts { by_commit, by_column, inserts: i64::MAX, ..table.clone() });
        }
    }
    gaps
}
