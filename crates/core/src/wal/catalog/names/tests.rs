use std::sync::Arc;

use smallvec::SmallVec;

use super::*;
use crate::router::{Mapping, Router};
use crate::table::description::Description;
use crate::table::name_lookup::Schema;
use crate::wal::catalog::Lookup;

fn name(text: &str) -> TableName {
    let (schema, table) = text.split_once('.').unwrap();
    TableName { schema: schema.to_owned(), table: table.to_owned() }
}

/// A catalog and a server. Each table is alone in its schema, and the two have the same OID.
struct Fixture {
    catalog: Catalog,
    tables: BTreeMap<u32, TableName>,
    /// The transaction that last changed any schema.
    schema_xmin: u32,
    reports_renames: bool,
    /// The transactions before this one have committed.
    xmax: u32,
    lookups: usize,
}

impl Fixture {
    fn new(outboxes: &[&str]) -> Self {
        let outbox = |text: &&str| {
            let input = if text.contains('*') { Input::Pattern } else { Input::Table };
            let router = Router::new(Mapping { input, ..Mapping::default() }).unwrap();
            Outbox { table: name(text), router }
        };
        let mut catalog = Catalog::new(outboxes.iter().map(outbox).collect::<Arc<[_]>>());
        catalog.follow_renames();
        Self { catalog, tables: BTreeMap::new(), schema_xmin: 1, reports_renames: false, xmax: 10, lookups: 0 }
    }

    /// Sends a `Relation` message. Returns the outbox that the catalog reports as renamed.
    fn send(&mut self, id: u32, text: &str) -> Option<TableName> {
        self.tables.entry(id).or_insert_with(|| name(text));
        let (namespace, name) = text.split_once('.').unwrap();
        let relation = Relation { id, namespace, name, replica_identity: b'd', columns: SmallVec::new() };
        let renamed = self.catalog.learn(&relation);
        self.catalog.described(id, &Description::default());
        renamed
    }

    fn rename(&mut self, id: u32, text: &str) {
        self.tables.insert(id, name(text));
    }

    fn lookup(&self, request: &NameRequest) -> NameLookup {
        let schema = |name: &TableName| Schema { name: name.schema.clone(), xmin: self.schema_xmin };
        let by_oid: BTreeMap<_, _> = self.tables.iter().map(|(id, name)| (*id, schema(name))).collect();
        let version = format!("{by_oid:?}");
        let location = |name: &TableName| Location { schema: request.relation, table: name.table.clone() };
        let snapshot = Snapshot { position: Lsn::new(self.xmax.into()), xmax: self.xmax, in_progress: Vec::new() };
        NameLookup {
            location: self.tables.get(&request.relation).map(location),
            schemas: (version != request.schemas_version).then_some(Schemas { version, by_oid }),
            snapshot: (!self.reports_renames).then_some(snapshot),
        }
    }

    /// Reads a row of this transaction. Returns the name that it is published under, or `-` if it is skipped.
    fn read(&mut self, id: u32, xid: u32) -> String {
        while !self.catalog.check_name(id, xid, Lsn::new(xid.into())) {
            if let Some(request) = self.catalog.take_name_request() {
                self.lookups += 1;
                self.catalog.name_looked_up(self.lookup(&request));
            }
            self.catalog.described(id, &Description::default());
        }
        match self.catalog.outbox_of(id).unwrap() {
            Lookup::Outbox { head, .. } => head.table.to_string(),
            Lookup::Other => "-".to_owned(),
        }
    }

    /// Commits a row and reads it.
    fn insert(&mut self, id: u32) -> String {
        self.xmax += 1;
        self.read(id, self.xmax - 1)
    }
}

#[test]
fn table_follows_its_schema_into_and_within_a_pattern() {
    let mut fixture = Fixture::new(&["tenant_*.outbox"]);
    fixture.send(1, "staging.outbox");
    assert_eq!(fixture.insert(1), "-");
    for now in ["tenant_a.outbox", "tenant_b.outbox"] {
        fixture.rename(1, now);
        assert_eq!(fixture.insert(1), now);
    }
    assert_eq!(fixture.catalog.take_renames(), [Rename::Adopted { now: name("tenant_a.outbox") }]);
}

#[test]
fn new_outbox_is_reported_only_if_rows_were_skipped() {
    let mut fixture = Fixture::new(&["tenant_*.outbox"]);
    fixture.send(1, "staging.outbox");
    fixture.rename(1, "tenant_a.outbox");
    assert_eq!(fixture.insert(1), "tenant_a.outbox");
    fixture.send(2, "tenant_b.draft");
    assert_eq!(fixture.insert(2), "-");
    fixture.send(2, "tenant_b.outbox");
    assert_eq!(fixture.catalog.take_renames(), [Rename::Adopted { now: name("tenant_b.outbox") }]);
}

#[test]
fn two_outboxes_swap_schemas() {
    let mut fixture = Fixture::new(&["a.outbox", "b.outbox"]);
    fixture.send(1, "a.outbox");
    fixture.send(2, "b.outbox");
    assert_eq!([fixture.insert(1), fixture.insert(2)], ["a.outbox", "b.outbox"]);
    fixture.rename(1, "b.outbox");
    fixture.rename(2, "a.outbox");
    fixture.xmax += 2;
    assert_eq!([fixture.read(1, 12), fixture.read(2, 13)], ["b.outbox", "a.outbox"]);
    assert_eq!(fixture.lookups, 3, "one lookup finds both renames");
}

#[test]
fn outbox_that_is_renamed_away_or_dropped_keeps_its_rows() {
    let mut fixture = Fixture::new(&["tenant_*.outbox"]);
    fixture.send(1, "tenant_a.outbox");
    fixture.send(2, "tenant_b.outbox");
    fixture.rename(1, "archive.outbox");
    fixture.tables.remove(&2);
    for _ in 0..2 {
        assert_eq!([fixture.insert(1), fixture.insert(2)], ["tenant_a.outbox", "tenant_b.outbox"]);
    }
    let rename = Rename::Unconfigured { before: name("tenant_a.outbox"), now: name("archive.outbox") };
    assert_eq!(fixture.catalog.take_renames(), [rename]);
}

#[test]
fn skipped_table_that_was_renamed_or_dropped_is_reported_once() {
    let mut fixture = Fixture::new(&["tenant_*.outbox"]);
    fixture.send(1, "one.outbox");
    fixture.send(2, "two.outbox");
    fixture.rename(1, "archive.outbox");
    fixture.tables.remove(&2);
    for id in [1, 2, 1, 2] {
        assert_eq!(fixture.insert(id), "-");
    }
    let renames = ["one.outbox", "two.outbox"].map(|before| Rename::Untraceable { before: name(before) });
    assert_eq!(fixture.catalog.take_renames(), renames);
}

#[test]
fn schema_that_may_have_been_renamed_back_is_reported_only_for_earlier_rows() {
    let mut fixture = Fixture::new(&["tenant_*.outbox"]);
    fixture.send(1, "one.outbox");
    fixture.send(2, "two.outbox");
    fixture.schema_xmin = 20;
    fixture.xmax = 30;
    for (id, xid) in [(1, 18), (1, 19), (2, 20), (2, 21)] {
        assert_eq!(fixture.read(id, xid), "-");
    }
    assert_eq!(fixture.catalog.take_renames(), [Rename::Untraceable { before: name("one.outbox") }]);
}

#[test]
fn only_tables_whose_schema_matters_are_looked_up() {
    let mut fixture = Fixture::new(&["public.outbox", "tenant_*.events"]);
    fixture.send(1, "public.outbox");
    assert_eq!(fixture.insert(1), "public.outbox");
    for id in 2..2_000 {
        fixture.send(id, &format!("tenant_{id}.orders"));
        assert_eq!(fixture.insert(id), "-");
    }
    fixture.send(2_000, "tenant_a.events");
    assert_eq!(fixture.read(2_000, NO_TRANSACTION), "tenant_a.events");
    assert_eq!(fixture.lookups, 0);
}

#[test]
fn one_lookup_covers_a_backlog() {
    let mut fixture = Fixture::new(&["tenant_*.outbox"]);
    fixture.send(1, "tenant_a.outbox");
    fixture.xmax = 1_000;
    for xid in 10..1_000 {
        assert_eq!(fixture.read(1, xid), "tenant_a.outbox");
    }
    assert_eq!(fixture.lookups, 1);
}

#[test]
fn server_that_reports_renames_decides_between_two_matching_names() {
    let mut fixture = Fixture { reports_renames: true, ..Fixture::new(&["tenant_*.outbox"]) };
    fixture.send(1, "tenant_a.outbox");
    fixture.send(2, "staging.outbox");
    fixture.rename(1, "tenant_b.outbox");
    fixture.rename(2, "tenant_c.outbox");
    for _ in 0..2 {
        assert_eq!([fixture.insert(1), fixture.insert(2)], ["tenant_a.outbox", "tenant_c.outbox"]);
    }
    assert_eq!(fixture.lookups, 2);
    assert_eq!(fixture.send(2, "staging.outbox"), None, "the table was only altered");
    assert_eq!(fixture.insert(2), "tenant_c.outbox");
}

#[test]
fn snapshot_includes_only_transactions_that_had_become_visible() {
    let snapshot = Snapshot { position: Lsn::new(100), xmax: 5, in_progress: vec![3] };
    for (xid, commit_lsn, expected) in
        [(4, 99, true), (u32::MAX, 99, true), (3, 99, false), (5, 99, false), (4, 100, false)]
    {
        assert_eq!(snapshot.includes(xid, Lsn::new(commit_lsn)), expected, "{xid} at {commit_lsn}");
    }
}

#[test]
fn transaction_that_was_open_during_a_reported_rename_is_reported() {
    let mut fixture = Fixture { reports_renames: true, schema_xmin: 20, ..Fixture::new(&["tenant_*.outbox"]) };
    fixture.send(1, "old.outbox");
    assert_eq!([fixture.read(1, 22), fixture.read(1, 21)], ["-", "-"]);
    assert_eq!(fixture.catalog.take_renames(), []);
    assert_eq!(fixture.read(1, 19), "-");
    assert_eq!(fixture.catalog.take_renames(), [Rename::Untraceable { before: name("old.outbox") }]);
}
