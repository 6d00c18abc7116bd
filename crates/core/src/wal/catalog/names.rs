//! Checks the names in `Relation` messages against the system catalogs.
//!
//! PostgreSQL 14 and 15 send no `Relation` message after `ALTER SCHEMA … RENAME`, so the schema in the last message can
//! be stale. The table's own name cannot. A relation is therefore *watched* only if its table name fits an outbox and
//! another schema would change how its rows are handled. All other relations cost no query.
//!
//! The stream pauses at a row of a watched relation until a lookup has seen the row's transaction. So no row is skipped
//! or routed under a name that was already stale when it committed, and no checkpoint can pass such a row. One lookup
//! reads all schemas and covers all earlier transactions, so a backlog needs only one for each `Relation` message.
//!
//! A relation is an outbox if its name in the stream or its current name matches. If both match, the current name
//! applies where the stream's may be stale. Later servers report every rename, so they need no repeated lookups.

use std::collections::{BTreeMap, VecDeque};

use super::shape::Shape;
use super::{Catalog, Entry, Undescribed};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::Relation;
use crate::router::Input;
use crate::router::outbox::Outbox;
use crate::table::TableName;
use crate::table::name_lookup::{Location, NameLookup, NameRequest, Rename, Schemas, Snapshot};

/// The transaction ID of rows that were read from a table and not from the WAL. PostgreSQL never assigns it.
const NO_TRANSACTION: u32 = 0;

/// The watched relations, and the result of the last lookup.
#[derive(Debug, Default)]
pub(super) struct Names {
    is_enabled: bool,
    watched: BTreeMap<u32, Watched>,
    schemas: Schemas,
    /// How often `schemas` has changed.
    generation: u64,
    validity: Validity,
    /// The relation that the stream is paused for.
    awaited: Option<u32>,
    /// The lookup for that relation, until the driver takes it.
    request: Option<NameRequest>,
    renames: VecDeque<Rename>,
}

/// The transactions for which the known names are valid.
#[derive(Debug, Default)]
enum Validity {
    /// No lookup has been answered yet.
    #[default]
    Unknown,
    /// The transactions that the last lookup saw.
    Within(Snapshot),
    /// All transactions, because the server reports renames.
    Always,
}

#[derive(Debug)]
struct Watched {
    /// The last `Relation` message.
    shape: Shape,
    is_looked_up: bool,
    /// `None` before the lookup, and for a dropped table.
    location: Option<Location>,
    /// The last known name, or `None` if the table was dropped.
    name: Option<TableName>,
    /// The generation of the schemas that `name` is from.
    generation: Option<u64>,
    /// For a skipped table that has kept its name, the `xmin` of its schema. Cleared once it has been reported.
    schema_xmin: Option<u32>,
    /// The transaction for which the server sent the `Relation` message.
    first_xid: Option<u32>,
}

impl Names {
    /// Returns whether a relation's last `Relation` message had this name. Only watched relations are known.
    pub(super) fn was_sent_as(&self, relation: u32, name: &TableName) -> bool {
        self.watched.get(&relation).is_some_and(|watched| watched.shape.table_name() == *name)
    }

    /// Reports that a table has become an outbox after some of its changes were skipped.
    pub(super) fn report_adoption(&mut self, now: TableName) {
        if self.is_enabled {
            self.renames.push_back(Rename::Adopted { now });
        }
    }

    /// Reports a skipped table whose schema was changed after this transaction began. The schema may have had an
    /// outbox's name and been renamed back, or have lost it while the transaction was open.
    fn report_later_change(&mut self, relation: u32, xid: u32) {
        let Some(watched) = self.watched.get_mut(&relation) else { return };
        let first_xid = *watched.first_xid.get_or_insert(xid);
        let distance = |later: u32| later.wrapping_sub(xid).cast_signed();
        let is_later = |xmin: &mut u32| match &self.validity {
            Validity::Within(snapshot) => snapshot.is_later(*xmin, xid),
            // The server does not go back to the earlier name for an older transaction that commits later.
            Validity::Always | Validity::Unknown => (1..=distance(first_xid)).contains(&distance(*xmin)),
        };
        if watched.schema_xmin.take_if(is_later).is_some() {
            self.renames.extend(watched.name.clone().map(|before| Rename::Untraceable { before }));
        }
    }
}

impl Catalog {
    pub(crate) fn follow_renames(&mut self) {
        self.current_names.is_enabled = true;
    }

    /// Starts or stops watching a relation after its `Relation` message. `index` is its outbox, if it has one.
    pub(super) fn watch(&mut self, relation: &Relation<'_>, name: TableName, index: Option<usize>) {
        self.current_names.watched.remove(&relation.id);
        if self.current_names.is_enabled && self.depends_on_schema(&name, index) {
            let shape = Shape::of(relation);
            let watched = Watched {
                shape,
                is_looked_up: false,
                location: None,
                name: Some(name),
                generation: None,
                schema_xmin: None,
                first_xid: None,
            };
            self.current_names.watched.insert(relation.id, watched);
        }
    }

    /// Returns whether a table's rows would be handled differently if its schema had another name.
    fn depends_on_schema(&self, name: &TableName, index: Option<usize>) -> bool {
        let fits = |outbox: &Outbox| outbox.fits_table_name(&name.table);
        let is_own = |position: usize, outbox: &Outbox| {
            Some(position) == index && outbox.input() == Input::Table && outbox.table == *name
        };
        self.outboxes.iter().enumerate().any(|(position, outbox)| fits(outbox) && !is_own(position, outbox))
    }

    /// Brings a relation's name up to date for a row of this transaction. Returns `false` if the row must wait for a
    /// lookup or a description.
    pub(crate) fn check_name(&mut self, relation: u32, xid: u32, commit_lsn: Lsn) -> bool {
        let names = &mut self.current_names;
        if xid == NO_TRANSACTION {
            return true;
        }
        let Some(watched) = names.watched.get(&relation) else { return true };
        let is_valid = match &names.validity {
            Validity::Unknown => false,
            Validity::Within(snapshot) => watched.is_looked_up && snapshot.includes(xid, commit_lsn),
            Validity::Always if matches!(self.relations.get(&relation), Some(Entry::Outbox(..))) => return true,
            Validity::Always => watched.is_looked_up,
        };
        if !is_valid {
            names.awaited = Some(relation);
            names.request = Some(NameRequest {
                relation,
                table: watched.shape.table_name(),
                schemas_version: names.schemas.version.clone(),
                is_recheck: watched.is_looked_up,
            });
            return false;
        }
        if watched.generation != Some(names.generation) {
            self.apply_current_name(relation);
        } else if watched.schema_xmin.is_none() {
            return true;
        }
        self.current_names.report_later_change(relation, xid);
        !self.is_awaiting()
    }

    /// Compares a relation's name with the last lookup. If the new name is an outbox's, requests a description for it.
    #[cold]
    fn apply_current_name(&mut self, relation: u32) {
        let names = &mut self.current_names;
        let Some(watched) = names.watched.get_mut(&relation) else { return };
        let has_earlier_rows = watched.generation.replace(names.generation).is_some();
        watched.schema_xmin = None;
        let location = watched.location.as_ref();
        let schema = location.and_then(|location| names.schemas.by_oid.get(&location.schema));
        let now = schema
            .zip(location)
            .map(|(schema, location)| TableName { schema: schema.name.clone(), table: location.table.clone() });
        let Some(before) = std::mem::replace(&mut watched.name, now.clone()) else { return };
        let is_outbox = matches!(self.relations.get(&relation), Some(Entry::Outbox(..)));
        let has_same_schema = now.as_ref().is_some_and(|now| now.schema == before.schema);
        let may_be_stale = matches!(names.validity, Validity::Within(_)) && !has_same_schema;
        let index = now.as_ref().and_then(|now| outbox_named(&self.outboxes, now));
        match (now, index) {
            (Some(now), Some(index)) if may_be_stale || !is_outbox => {
                let shape = watched.shape.renamed(now.clone());
                if has_earlier_rows && !is_outbox {
                    names.report_adoption(now);
                }
                self.relations.remove(&relation);
                self.undescribed = Some(Undescribed { index, shape, is_requested: false });
            }
            _ if !may_be_stale && is_outbox => watched.schema_xmin = None,
            _ if !may_be_stale => watched.schema_xmin = schema.map(|schema| schema.xmin),
            _ if !is_outbox => names.renames.push_back(Rename::Untraceable { before }),
            (Some(now), _) => names.renames.push_back(Rename::Unconfigured { before, now }),
            // The rows of a dropped outbox keep its last name.
            (None, _) => {}
        }
    }

    /// Returns whether a row waits for a lookup.
    pub(crate) fn is_awaiting_name(&self) -> bool {
        self.current_names.awaited.is_some()
    }

    pub(crate) fn take_name_request(&mut self) -> Option<NameRequest> {
        self.current_names.request.take()
    }

    /// Stores the answer to the last request. Ignores an answer that is not awaited.
    pub(crate) fn name_looked_up(&mut self, lookup: NameLookup) {
        let names = &mut self.current_names;
        let Some(relation) = names.awaited.take() else { return };
        names.validity = lookup.snapshot.map_or(Validity::Always, Validity::Within);
        if let Some(schemas) = lookup.schemas {
            names.schemas = schemas;
            names.generation += 1;
        }
        if let Some(watched) = names.watched.get_mut(&relation) {
            watched.is_looked_up = true;
            // A table that moves after the row was written sends a new `Relation` message before its next row.
            if watched.generation.is_none() {
                watched.location = lookup.location;
            }
        }
    }

    pub(crate) fn next_rename(&mut self) -> Option<Rename> {
        self.current_names.renames.pop_front()
    }

    #[cfg(test)]
    fn take_renames(&mut self) -> Vec<Rename> {
        std::mem::take(&mut self.current_names.renames).into()
    }
}

/// Returns the index of the outbox for a table. A table that has its own outbox never matches a pattern.
fn outbox_named(outboxes: &[Outbox], name: &TableName) -> Option<usize> {
    let by_pattern = || outboxes.iter().position(|outbox| outbox.matches(&name.schema, &name.table));
    outboxes.iter().position(|outbox| outbox.table == *name).or_else(by_pattern)
}

#[cfg(test)]
mod tests;
