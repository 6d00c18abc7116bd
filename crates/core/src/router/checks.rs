//! Finds values in a row that the record does not describe correctly.
//!
//! Only published columns of the affected types are checked, so a table of text, UUID and JSON columns pays nothing.

use std::sync::Arc;

use bytes::Bytes;

use super::connector::Connector;
use super::mapping::Mapping;
use super::placement::Target;
use crate::connect::column::{ColumnType, Labels};
use crate::protocol::pgoutput::{Cell, Relation};
use crate::table::description::Description;

/// The columns of one relation that need a check.
#[derive(Debug, Default)]
pub(crate) struct ValueChecks {
    /// Index, name and type of each column whose conversion can lose a value.
    lossy: Vec<(usize, Arc<str>, ColumnType)>,
    /// Index and known labels of each enum column, if a converter writes schemas.
    enums: Vec<(usize, Labels)>,
}

impl ValueChecks {
    pub(super) fn new(
        mapping: &Mapping,
        connector: &Connector,
        relation: &Relation<'_>,
        description: &Description,
    ) -> Self {
        let placed = mapping.placements.iter();
        let placed = placed.filter(|placement| !matches!(placement.target, Target::Partition));
        let mut published: Vec<&str> = placed.map(|placement| placement.column.as_str()).collect();
        published.extend([&mapping.id_column, &mapping.key_column, &mapping.payload_column].map(String::as_str));
        let mut checks = Self::default();
        for (index, column) in relation.columns.iter().enumerate() {
            if !published.contains(&column.name) {
                continue;
            }
            let column_type = ColumnType::new(column, description, &connector.options);
            if column_type.can_lose_values() {
                checks.lossy.push((index, Arc::from(column.name), column_type));
            }
            if let Some(labels) = Labels::of(column.type_id, description).filter(|_| connector.writes_schemas()) {
                checks.enums.push((index, labels));
            }
        }
        checks
    }

    /// Returns the names of the columns whose value the record does not preserve.
    pub(crate) fn lossy_columns<'a>(
        &'a self,
        cells: &'a [Cell<'_>],
        frame: &'a Bytes,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        self.lossy.iter().filter_map(|(index, name, column_type)| {
            column_type.loses(&cells.get(*index)?.slice_of(frame)?).then_some(name)
        })
    }

    /// Returns the row's enum labels that the schema does not list, each with the OID of its type.
    pub(crate) fn unknown_labels(&self, cells: &[Cell<'_>], frame: &Bytes) -> Vec<(u32, Vec<u8>)> {
        let mut unknown = Vec::new();
        for (index, labels) in &self.enums {
            if let Some(text) = cells.get(*index).and_then(|cell| cell.slice_of(frame)) {
                labels.collect_unknown(&text, &mut unknown);
            }
        }
        unknown
    }
}
