//! Finds out whether the path of a redaction rule leads to anything that a schema describes.

use std::collections::BTreeSet;

use super::Validation;
use super::budget::Budget;
use super::check::root;
use super::shape::{Shape, Step, addresses};
use crate::json_schema::Node;
use crate::redact::Path;
use crate::redact::path::Selector;

impl Validation {
    /// Returns whether any schema describes a value at this path, or is too complex to rule that out.
    #[must_use]
    pub fn has_path(&self, path: &Path) -> bool {
        let mut schemas = self.contracts.schemas.values().flat_map(|versions| versions.values());
        schemas.any(|schema| schema.compiled.index().is_ok_and(|index| leads_to_value(root(schema, &index), path)))
    }
}

fn leads_to_value(root: Node<'_>, path: &Path) -> bool {
    let budget = Budget::default();
    let mut seen = BTreeSet::new();
    // The subschemas of a value, and the index of the path's next step.
    let mut pending = vec![(vec![root], 0)];
    while let Some((nodes, at)) = pending.pop() {
        let Some(step) = path.steps.get(at) else { return true };
        if !seen.insert((addresses(&nodes), at)) {
            continue;
        }
        for (part, nodes) in Shape::alternatives(&nodes, &budget).into_iter().flat_map(|shape| shape.parts) {
            if step.is_recursive {
                pending.push((nodes.clone(), at));
            }
            if selects(&step.selector, part) {
                pending.push((nodes, at + 1));
            }
        }
        if budget.is_exhausted() {
            return true;
        }
    }
    false
}

fn selects(selector: &Selector, part: Step<'_>) -> bool {
    match (selector, part) {
        (Selector::Name(wanted), Step::Field(name)) => wanted == name,
        (Selector::Index(wanted), Step::Element(index)) => *wanted == index,
        (Selector::All, _) | (Selector::Name(_), Step::Members(_)) | (Selector::Index(_), Step::OtherElements) => true,
        _ => false,
    }
}
