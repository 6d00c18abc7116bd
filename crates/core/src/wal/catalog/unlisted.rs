//! Recognizes the relations of [unlisted](crate::dlq::deferral) tables, whose rows are deferred or hold the stream.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;

use crate::dlq::RowLayout;
use crate::dlq::deferral::UnlistedTable;
use crate::protocol::pgoutput::{Message, Relation};
use crate::router::outbox::covers;
use crate::table::TableName;

#[derive(Debug, Default)]
pub(crate) struct Unlisted {
    pub(crate) tables: Vec<UnlistedTable>,
    layouts: BTreeMap<u32, Arc<RowLayout>>,
}

impl Unlisted {
    pub(super) fn learn(&mut self, relation: &Relation<'_>, name: &TableName) {
        self.layouts.remove(&relation.id);
        let Some(unlisted) = self.tables.iter().find(|unlisted| covers(&unlisted.table, name)) else { return };
        let mut encoded = BytesMut::new();
        Message::Relation(relation.clone()).encode(&mut encoded);
        let layout = RowLayout {
            table: name.clone(),
            relation: encoded.freeze(),
            id: index_of(relation, unlisted.id_column.as_deref()),
            route: index_of(relation, unlisted.route_column.as_deref()),
            key: index_of(relation, unlisted.key_column.as_deref()),
        };
        self.layouts.insert(relation.id, Arc::new(layout));
    }

    pub(crate) fn layout(&self, relation: u32) -> Option<Arc<RowLayout>> {
        self.layouts.get(&relation).cloned()
    }
}

fn index_of(relation: &Relation<'_>, name: Option<&str>) -> Option<usize> {
    relation.columns.iter().position(|column| Some(column.name) == name)
}
