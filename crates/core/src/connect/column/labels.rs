//! The labels of an enum column, as the catalog listed them when the table was last described.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::array::{self, Element};
use crate::table::description::{Description, TypeKind};

/// The known labels of a column that holds an enum or an array of enums.
#[derive(Debug)]
pub(crate) struct Labels {
    type_id: u32,
    is_array: bool,
    known: BTreeSet<Vec<u8>>,
}

impl Labels {
    /// Returns `None` for columns of other types. Domains count as their base type.
    pub(crate) fn of(column_type: u32, description: &Description) -> Option<Self> {
        let base = description.base_of(column_type);
        let (type_id, is_array) = match description.type_of(base)?.kind {
            TypeKind::Array { element } => (element, true),
            _ => (base, false),
        };
        let TypeKind::Enum { labels } = &description.type_of(type_id)?.kind else { return None };
        Some(Self { type_id, is_array, known: labels.iter().map(|label| label.as_bytes().to_vec()).collect() })
    }

    /// Appends each label in `text` that is not known, with the OID of the enum.
    pub(crate) fn collect_unknown(&self, text: &Bytes, unknown: &mut Vec<(u32, Vec<u8>)>) {
        let mut check = |label: &[u8]| {
            if !self.known.contains(label) {
                unknown.push((self.type_id, label.to_vec()));
            }
        };
        if !self.is_array {
            return check(text);
        }
        // The router reports a malformed array.
        for element in array::elements(text, b',').unwrap_or_default() {
            if let Element::Text(label) = element {
                check(&label);
            }
        }
    }
}
