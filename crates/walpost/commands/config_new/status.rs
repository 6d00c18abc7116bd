//! The values of a status column, and what each means.

use serde::Deserialize;
use walpost_core::table::description::TypeKind;
use walpost_core::util::quotable::is_quotable;

use super::draft::listed;
use super::facts::Facts;
use crate::operations::checking::status_words::{means_pending, means_sent, means_skipped};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Meaning {
    Pending,
    Processing,
    Sent,
    Dead,
    /// The application does not want the row published.
    Skipped,
    Unknown,
}

#[derive(Debug, Clone)]
pub(super) struct Status {
    pub(super) value: String,
    pub(super) meaning: Meaning,
    /// Whether a row has this value.
    pub(super) is_used: bool,
}

/// The known values of a status column: first its default, then those in rows, then those that it only allows.
#[derive(Debug, Clone, Default)]
pub(super) struct Statuses {
    pub(super) all: Vec<Status>,
    /// Whether an enum or a constraint allows no other values.
    pub(super) is_closed: bool,
}

impl Statuses {
    /// Collects the values of a column, and proposes a meaning for each.
    pub(super) fn read(facts: &Facts, column: &str) -> Self {
        let found = facts.statuses.get(column).cloned().unwrap_or_default();
        let mut used = found.used;
        // A `char(n)` value is padded.
        used.extend(facts.values(column).iter().map(|value| value.trim_end_matches(' ').to_owned()));
        let mut allowed = enum_labels(facts, column);
        allowed.extend(found.constraints.iter().flat_map(|constraint| allowed_values(constraint)));
        let default = facts.description(column).and_then(|column| constant(column.default.as_deref()?));
        // Such values are event data, which a file must not show.
        used.retain(|value| is_quotable(value));
        let mut statuses = Self { all: Vec::new(), is_closed: !allowed.is_empty() };
        for value in default.iter().chain(&used).chain(&allowed) {
            let meaning = proposed_meaning(column, value);
            if statuses.all.iter().all(|status| status.value != *value) {
                statuses.all.push(Status { value: value.clone(), meaning, is_used: used.contains(value) });
            }
        }
        let sampled: Vec<&str> = facts.values(column).iter().map(|value| value.trim_end_matches(' ')).collect();
        statuses.propose_unknown(default.as_deref(), &sampled);
        statuses
    }

    /// Proposes which of the values without a known meaning are pending and published. `sampled` has the values of the
    /// newest rows, the newest first.
    fn propose_unknown(&mut self, default: Option<&str>, sampled: &[&str]) {
        let unknown: Vec<String> = self.with(&[Meaning::Unknown]).into_iter().map(str::to_owned).collect();
        let find = |value: Option<&str>| unknown.iter().find(|other| Some(other.as_str()) == value);
        let by_name = unknown.iter().find(|value| means_pending(value));
        let Some(pending) = find(default).or(by_name).or(find(sampled.first().copied())).or(unknown.first()) else {
            return;
        };
        self.define(pending, Meaning::Pending);
        // A working relay leaves nearly all older rows published.
        let has_sent = !self.with(&[Meaning::Sent]).is_empty();
        let is_usual = |value: &str| 4 * sampled.iter().filter(|other| **other == value).count() > 3 * sampled.len();
        if let Some(oldest) = find(sampled.last().copied())
            && oldest != pending
            && is_usual(oldest)
            && !has_sent
        {
            self.define(oldest, Meaning::Sent);
        }
    }

    pub(super) fn define(&mut self, value: &str, meaning: Meaning) {
        match self.all.iter_mut().find(|status| status.value == value) {
            Some(status) => status.meaning = meaning,
            None => self.all.push(Status { value: value.to_owned(), meaning, is_used: false }),
        }
    }

    /// Returns the values that have one of these meanings.
    pub(super) fn with(&self, meanings: &[Meaning]) -> Vec<&str> {
        let matching = self.all.iter().filter(|status| meanings.contains(&status.meaning));
        matching.map(|status| status.value.as_str()).collect()
    }

    /// Names the values in rows whose meaning is unknown.
    pub(super) fn doubt(&self, column: &str) -> Option<String> {
        let unknown = self.all.iter().filter(|status| status.is_used && status.meaning == Meaning::Unknown);
        let unknown = listed(unknown.map(|status| status.value.as_str()));
        (!unknown.is_empty())
            .then(|| format!("walpost does not know what these values of \"{column}\" mean: {unknown}."))
    }
}

fn proposed_meaning(column: &str, value: &str) -> Meaning {
    let value = value.to_lowercase();
    // The name of a column such as `published` asks a question.
    if means_sent(&value) || (means_sent(column) && matches!(value.as_str(), "1" | "y")) {
        Meaning::Sent
    } else if means_skipped(&value) {
        Meaning::Skipped
    } else if ["processing", "progress", "sending", "publishing", "retry"].iter().any(|part| value.contains(part)) {
        Meaning::Processing
    } else if ["fail", "dead", "error"].iter().any(|part| value.contains(part)) {
        Meaning::Dead
    } else {
        Meaning::Unknown
    }
}

fn enum_labels(facts: &Facts, column: &str) -> Vec<String> {
    let types = &facts.table.description;
    let described = facts.description(column).and_then(|column| types.type_of(types.base_of(column.type_id)));
    match described.map(|described| &described.kind) {
        Some(TypeKind::Enum { labels }) => labels.clone(),
        _ => Vec::new(),
    }
}

/// Returns the value of a default that is a number or a string.
fn constant(expression: &str) -> Option<String> {
    if expression.parse::<i64>().is_ok() {
        return Some(expression.to_owned());
    }
    literals(expression).into_iter().next().filter(|_| expression.starts_with('\''))
}

/// Returns the strings of a constraint that lists a column's values. PostgreSQL prints `IN` as `= ANY`.
fn allowed_values(constraint: &str) -> Vec<String> {
    if constraint.contains("= ANY (") { literals(constraint) } else { Vec::new() }
}

/// Returns the string literals in an SQL expression.
fn literals(expression: &str) -> Vec<String> {
    let mut literals: Vec<String> = Vec::new();
    let parts: Vec<&str> = expression.split('\'').collect();
    for (index, part) in parts.iter().enumerate().skip(1).step_by(2) {
        let follows_escaped_quote = index > 1 && parts[index - 1].is_empty();
        match literals.last_mut().filter(|_| follows_escaped_quote) {
            Some(last) => *last += &format!("'{part}"),
            None => literals.push((*part).to_owned()),
        }
    }
    literals
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_defaults_and_constraints() {
        assert_eq!(constant("'it''s'::character varying").as_deref(), Some("it's"));
        assert_eq!(constant("'-1'::integer").as_deref(), Some("-1"));
        assert_eq!(constant("lower('A'::text)"), None);
        assert_eq!(allowed_values("(status = ANY (ARRAY['a'::text, 'b'::text]))"), ["a", "b"]);
        assert!(allowed_values("(status <> ''::text)").is_empty());
    }
}
