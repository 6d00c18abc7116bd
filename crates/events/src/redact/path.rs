//! The subset of JSONPath (RFC 9535) that redaction rules use.

use std::fmt;
use std::str::FromStr;

use crate::json::MAX_DEPTH;

/// A path to values in a payload, such as `$.items[*].email`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    text: String,
    /// Never empty.
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) selector: Selector,
    /// Whether the step follows `..`, and so applies at every depth.
    pub(crate) is_recursive: bool,
    /// The length of the path's text from this step on.
    remaining: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Selector {
    Name(String),
    Index(usize),
    All,
}

impl Path {
    /// Returns the member names that the path mentions.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().filter_map(|step| match &step.selector {
            Selector::Name(name) => Some(name.as_str()),
            Selector::Index(_) | Selector::All => None,
        })
    }

    /// Returns the names and indexes of a path that leads to a single value.
    #[must_use]
    pub fn exact_steps(&self) -> Option<Vec<String>> {
        let exact = |step: &Step| match &step.selector {
            _ if step.is_recursive => None,
            Selector::Name(name) => Some(name.clone()),
            Selector::Index(index) => Some(index.to_string()),
            Selector::All => None,
        };
        self.steps.iter().map(exact).collect()
    }

    /// Returns whether the path can select the value at `steps`, one that contains it, or a part of it. A value that is
    /// no container has no parts for `..` to find.
    pub(super) fn overlaps(&self, steps: &[String], is_container: bool) -> bool {
        let mut cursors = vec![0];
        for name in steps {
            let mut next = Vec::new();
            for at in cursors {
                let step = &self.steps[at];
                if step.is_recursive {
                    next.push(at);
                }
                if step.selects(name) {
                    next.push(at + 1);
                }
            }
            if next.contains(&self.steps.len()) {
                return true;
            }
            next.sort_unstable();
            next.dedup();
            cursors = next;
        }
        cursors.iter().any(|at| is_container || !self.steps[*at].is_recursive)
    }

    /// Returns the text before a step.
    pub(super) fn start(&self, step: usize) -> &str {
        &self.text[..self.text.len() - self.steps[step].remaining]
    }
}

impl Step {
    /// Returns whether the step selects the member with this name, or the element with this index.
    fn selects(&self, name: &str) -> bool {
        match &self.selector {
            Selector::Name(wanted) => wanted == name,
            Selector::Index(wanted) => name.parse() == Ok(*wanted),
            Selector::All => true,
        }
    }
}

impl FromStr for Path {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |rest: &str| {
            let place = if rest.len() == text.len() { String::new() } else { format!(" at {rest:?}") };
            format!(
                "{text:?} is not a supported JSON path{place}; write it like $.customer.email, $.items[*].name, \
                 $['a.b'] or $..email"
            )
        };
        let mut rest = text.strip_prefix('$').filter(|rest| !rest.is_empty()).ok_or_else(|| invalid(text))?;
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let (step, after) = step(rest).filter(|_| steps.len() < MAX_DEPTH).ok_or_else(|| invalid(rest))?;
            steps.push(step);
            rest = after;
        }
        Ok(Self { text: text.to_owned(), steps })
    }
}

/// Parses one step, and returns the text after it.
fn step(text: &str) -> Option<(Step, &str)> {
    let (is_recursive, (selector, rest)) = match text.strip_prefix("..") {
        Some(rest) => (true, bracketed(rest).or_else(|| dotted(rest))?),
        None => (false, bracketed(text).or_else(|| dotted(text.strip_prefix('.')?))?),
    };
    Some((Step { selector, is_recursive, remaining: text.len() }, rest))
}

fn dotted(text: &str) -> Option<(Selector, &str)> {
    if let Some(rest) = text.strip_prefix('*') {
        return Some((Selector::All, rest));
    }
    let is_legal = |ch: char| ch.is_alphanumeric() || matches!(ch, '_' | '-' | '@');
    let (name, rest) = text.split_at(text.find(|ch| !is_legal(ch)).unwrap_or(text.len()));
    (!name.is_empty()).then(|| (Selector::Name(name.to_owned()), rest))
}

fn bracketed(text: &str) -> Option<(Selector, &str)> {
    let text = text.strip_prefix('[')?;
    if let Some(quote) = text.chars().next().filter(|first| matches!(first, '\'' | '"')) {
        // Escapes are rejected, because a rule that misreads a name would silently match nothing.
        let (name, rest) = text[1..].split_once(quote).filter(|(name, _)| !name.contains('\\'))?;
        return Some((Selector::Name(name.to_owned()), rest.strip_prefix(']')?));
    }
    let (inner, rest) = text.split_once(']')?;
    Some((if inner == "*" { Selector::All } else { Selector::Index(inner.parse().ok()?) }, rest))
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_what_it_would_misread() {
        let unsupported = ["$[?(@.a)]", "$[0:2]", "$[-1]", "$['a','b']", r"$['a\'b']", "$.a.length()"];
        let malformed = ["", "$", "a.b", "$a", "$.", "$.a.", "$...a", "$.a b", "$.a[", "$['a]", "$.*a", "/a/b"];
        for text in unsupported.into_iter().chain(malformed).chain([&*format!("${}", ".a".repeat(65))]) {
            assert!(text.parse::<Path>().is_err(), "{text}");
        }
    }
}
