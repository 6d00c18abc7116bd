//! The values of a status column, and what each means.

use walpost_core::internal::is_quotable;
use walpost_core::table::description::TypeKind;

use super::draft::listed;
use super::facts::Facts;
pub(super) use crate::operations::status_words::Meaning;
use crate::operations::status_words::meaning_of;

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
    /// Collects the values of a column. `is_flag` means that its name asks a question, as `published` does.
    pub(super) fn read(facts: &Facts, column: &str, is_flag: bool) -> Self {
        let found = facts.statuses.get(column).cloned().unwrap_or_default();
        let mut used = found.used;
        // A `char(n)` value is padded.
        used.extend(facts.values(column).iter().map(|value| value.trim_end_matches(' ').to_owned()));
        let mut allowed = enum_labels(facts, column);
        allowed.extend(found.constraints.iter().flat_map(|constraint| allowed_values(constraint)));
        let default = facts.description(column).and_then(|column| constant(column.default.as_deref()?));
        let mut statuses = Self { all: Vec::new(), is_closed: !allowed.is_empty() };
        for value in default.iter().chain(&used).chain(&allowed) {
            let meaning = match meaning_of(value, is_flag) {
                Meaning::Unknown if Some(value) == default.as_ref() => Meaning::Pending,
                meaning => meaning,
            };
            if statuses.all.iter().all(|status| status.value != *value) {
                statuses.all.push(Status { value: value.clone(), meaning, is_used: used.contains(value) });
            }
        }
        if is_flag && facts.is_integer(column) {
            statuses.define("0", Meaning::Pending);
            statuses.define("1", Meaning::Sent);
        }
        statuses
    }

    pub(super) fn define(&mut self, value: &str, meaning: Meaning) {
        match self.all.iter_mut().find(|status| status.value == value) {
            Some(status) => status.meaning = meaning,
            None => self.all.push(Status { value: value.to_owned(), meaning, is_used: false }),
        }
    }

    pub(super) fn meaning(&self, value: &str) -> Meaning {
        let found = self.all.iter().find(|status| status.value == value.trim_end_matches(' '));
        found.map_or(Meaning::Unknown, |status| status.meaning)
    }

    /// Returns the values that have one of these meanings.
    pub(super) fn with(&self, meanings: &[Meaning]) -> Vec<&str> {
        let matching = self.all.iter().filter(|status| meanings.contains(&status.meaning));
        matching.map(|status| status.value.as_str()).collect()
    }

    /// Returns why the values do not show which rows are published.
    pub(super) fn doubt(&self, column: &str) -> Option<String> {
        let unknown = self.with(&[Meaning::Unknown]);
        if self.all.is_empty() {
            Some(format!("the values of \"{column}\" are unknown, because no row shows them."))
        } else if !unknown.iter().all(|value| is_quotable(value)) {
            Some(format!("some values of \"{column}\" look like event data, and not like a status."))
        } else if !unknown.is_empty() {
            Some(format!("walpost does not know what these values of \"{column}\" mean: {}.", listed(unknown)))
        } else {
            None
        }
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
