//! Finds the changes between two JSON Schemas that would break a consumer.
//!
//! Whether one schema accepts a subset of another is too hard to decide in general, so only their
//! [shapes](super::shape) are compared.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;
use walpost_core::codes::{self, Code};

use super::budget::Budget;
use super::shape::{Shape, Step, addresses};
use crate::json_schema::Node;

/// A change that would break a consumer.
pub(super) struct Change {
    pub(super) code: Code,
    /// The value's path, and what has happened to it.
    pub(super) what: String,
}

/// Returns each breaking change. A definition that is used in several places is reported once, at its
/// shortest path. Returns `None` if the comparison would take too long.
pub(super) fn breaking_changes<'a>(old: Node<'a>, new: Node<'a>) -> Option<Vec<Change>> {
    let budget = &Budget::default();
    let mut comparison = Comparison::default();
    comparison.queue.push_back(("$".to_owned(), vec![old], vec![new]));
    let mut seen = BTreeSet::new();
    while let Some((path, old, new)) = comparison.queue.pop_front() {
        if seen.insert((addresses(&old), addresses(&new))) {
            let old = Shape::alternatives(&old, budget);
            let new = Shape::alternatives(&new, budget);
            comparison.compare_values(&path, &old, &new, budget);
        }
        if budget.is_exhausted() {
            return None;
        }
    }
    Some(comparison.changes)
}

#[derive(Default)]
struct Comparison<'a> {
    /// The path of each value that is still to be compared, and its old and new subschemas.
    queue: VecDeque<(String, Vec<Node<'a>>, Vec<Node<'a>>)>,
    changes: Vec<Change>,
    reported: BTreeSet<String>,
}

/// An alternative, and its [tags](Shape::tags).
type Tagged<'s, 'a> = (&'s Shape<'a>, BTreeMap<&'a str, &'a Value>);

impl<'a> Comparison<'a> {
    fn report(&mut self, code: Code, what: String) {
        if self.reported.insert(what.clone()) {
            self.changes.push(Change { code, what });
        }
    }

    fn compare_values(&mut self, path: &str, old: &[Shape<'a>], new: &[Shape<'a>], budget: &Budget) {
        let (old_types, new_types) = (all_types(old), all_types(new));
        // A consumer that handles null, or any type, also handles less.
        let is_kept = |types: &BTreeSet<&str>| {
            new_types.as_ref().is_some_and(|new| new == types || *new == types - &["null"].into())
        };
        if !old_types.as_ref().is_none_or(is_kept) {
            let [from, to] = [old_types, new_types]
                .map(|types| types.map_or("any type".to_owned(), |types| Vec::from_iter(types).join(" or ")));
            self.report(codes::CONTRACT_FIELD_RETYPED, format!("{path} changed from {from} to {to}"));
        }
        let has_choice = old.len() > 1 || new.len() > 1;
        let [old, new] = [old, new].map(|shapes| {
            let containers = shapes.iter().filter(|shape| shape.may_be("object") || shape.may_be("array"));
            // Without a choice, a constant such as a version number may change.
            Vec::from_iter(
                containers.map(|shape| (shape, if has_choice { shape.tags(budget) } else { BTreeMap::new() })),
            )
        });
        for alternative @ (shape, tags) in &old {
            match (closest(alternative, &new, budget), tags.first_key_value()) {
                (Some(changed), _) => self.compare_parts(path, shape, changed),
                (None, Some((name, value))) => {
                    self.report(
                        codes::CONTRACT_FIELD_REMOVED,
                        format!("{path} lost its alternative whose {name} is {value}"),
                    );
                }
                (None, None) => {}
            }
        }
        // A consumer takes a new alternative for an old one, unless a tag distinguishes them.
        for alternative in &new {
            if let Some(shape) = closest(alternative, &old, budget) {
                self.compare_parts(path, shape, alternative.0);
            }
        }
    }

    fn compare_parts(&mut self, path: &str, old: &Shape<'a>, new: &Shape<'a>) {
        for name in new.required.difference(&old.required) {
            self.report(
                codes::CONTRACT_FIELD_REQUIRED,
                format!("{path}.{name} is now required, and older events lack it"),
            );
        }
        for (step, nodes) in &old.parts {
            let path = match step {
                Step::Field(name) => format!("{path}.{name}"),
                Step::Members(_) => format!("{path}.*"),
                Step::Element(index) => format!("{path}[{index}]"),
                Step::OtherElements => format!("{path}[*]"),
            };
            let changed = new.parts.get(step);
            if changed.is_none() && matches!(step, Step::Field(_) | Step::Element(_)) {
                self.report(codes::CONTRACT_FIELD_REMOVED, format!("{path} was removed"));
                continue;
            }
            if matches!(step, Step::Field(name) if old.required.contains(name) && !new.required.contains(name)) {
                self.report(codes::CONTRACT_FIELD_OPTIONAL, format!("{path} is no longer required"));
            }
            self.queue.push_back((path, nodes.clone(), changed.cloned().unwrap_or_default()));
        }
    }
}

/// Returns the types that any alternative allows, or `None` for all.
fn all_types<'a>(shapes: &[Shape<'a>]) -> Option<BTreeSet<&'a str>> {
    shapes.iter().try_fold(BTreeSet::new(), |types, shape| Some(&types | shape.types.as_ref()?))
}

/// Returns the candidate that is most like an alternative, among those that its type and its tags do not rule out.
fn closest<'s, 'a>(
    (shape, tags): &Tagged<'_, 'a>,
    candidates: &[Tagged<'s, 'a>],
    budget: &Budget,
) -> Option<&'s Shape<'a>> {
    if !budget.allows(shape.size() + candidates.len()) {
        return None;
    }
    let may_match = |(other, other_tags): &&Tagged<'s, 'a>| {
        ["object", "array"].iter().any(|name| shape.may_be(name) && other.may_be(name))
            && tags.iter().all(|(name, value)| other_tags.get(name).is_none_or(|other| other == value))
    };
    let differences = |other: &&Shape<'a>| {
        let missing = |one: &Shape<'a>, other: &Shape<'a>| {
            one.parts.keys().filter(|step| !other.parts.contains_key(step)).count()
        };
        let retyped = shape.parts.iter().filter(|(step, nodes)| {
            let types = |nodes: &[Node<'a>]| all_types(&Shape::alternatives(nodes, budget));
            other.parts.get(step).is_some_and(|others| types(nodes) != types(others))
        });
        missing(shape, other) + missing(other, shape) + (&shape.required ^ &other.required).len() + retyped.count()
    };
    match Vec::from_iter(candidates.iter().filter(may_match).map(|(other, _)| *other))[..] {
        [only] => Some(only),
        ref several => {
            let fewest = several.iter().map(differences).min();
            let closest = several.iter().copied().filter(|other| Some(differences(other)) == fewest);
            closest.min_by_key(|other| shape.distance(other, budget))
        }
    }
}
