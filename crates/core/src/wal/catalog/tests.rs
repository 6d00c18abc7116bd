use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use super::*;
use crate::dlq::{Cause, Row};
use crate::position::{Identity, Timeline};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Cell, Insert, Tuple};
use crate::router::event::Event;
use crate::router::{Mapping, Router};
use crate::table::description::{ColumnDescription, TypeDescription, TypeKind};
use crate::time::Timestamp;

fn catalog(tables: &[(&str, &str)]) -> Catalog {
    let outbox = |(schema, table): &(&str, &str)| Outbox {
        table: TableName { schema: (*schema).to_owned(), table: (*table).to_owned() },
        router: Router::new(Mapping::default()).unwrap(),
    };
    Catalog::new(Arc::from(tables.iter().map(outbox).collect::<Vec<_>>()))
}

fn learn(catalog: &mut Catalog, id: u32, namespace: &str, name: &str) {
    catalog.learn(&Relation { id, namespace, name, replica_identity: b'd', columns: SmallVec::new() });
    catalog.described(id, &Description::default());
}

/// Returns the relation's outbox name, `-` for another table, or `None` for an unknown relation.
fn lookup(catalog: &mut Catalog, relation: u32) -> Option<String> {
    Some(match catalog.outbox_of(relation)? {
        Lookup::Outbox { outbox, .. } => outbox.table.to_string(),
        Lookup::Other => "-".to_owned(),
    })
}

#[test]
fn matches_outbox_by_exact_qualified_name() {
    let mut catalog = catalog(&[("public", "outbox"), ("Shop", "Order.Outbox")]);
    let cases = [
        ("public", "outbox", "public.outbox"),
        ("Shop", "Order.Outbox", "\"Shop\".\"Order.Outbox\""),
        ("shop", "order.outbox", "-"),
        ("public", "Outbox", "-"),
        ("public", "outbox2", "-"),
        ("other", "outbox", "-"),
        ("", "outbox", "-"),
        ("public.outbox", "", "-"),
    ];
    for (id, (namespace, name, expected)) in (1..).zip(cases) {
        assert_eq!(lookup(&mut catalog, id), None);
        learn(&mut catalog, id, namespace, name);
        assert_eq!(lookup(&mut catalog, id).as_deref(), Some(expected), "{namespace}.{name}");
    }
}

#[test]
fn empty_schema_means_pg_catalog() {
    let mut catalog = catalog(&[("pg_catalog", "outbox")]);
    learn(&mut catalog, 1, "", "outbox");
    assert_eq!(lookup(&mut catalog, 1).as_deref(), Some("pg_catalog.outbox"));
}

#[test]
fn new_relation_message_replaces_the_old_one() {
    let mut catalog = catalog(&[("public", "outbox")]);
    learn(&mut catalog, 1, "public", "outbox");
    learn(&mut catalog, 1, "public", "outbox_old");
    assert_eq!(lookup(&mut catalog, 1).as_deref(), Some("-"), "the table was renamed");
    learn(&mut catalog, 2, "public", "outbox");
    assert_eq!(lookup(&mut catalog, 2).as_deref(), Some("public.outbox"));
}

#[test]
fn each_relation_message_of_an_outbox_needs_a_description() {
    let mut catalog = catalog(&[("public", "outbox")]);
    let send = |catalog: &mut Catalog, id, name| {
        catalog.learn(&Relation { id, namespace: "public", name, replica_identity: b'd', columns: SmallVec::new() })
    };
    for _ in 0..2 {
        send(&mut catalog, 1, "outbox");
        assert_eq!(
            catalog.awaited().map(|(relation, table)| (relation, table.to_string())),
            Some((1, "public.outbox".to_owned()))
        );
        assert_eq!(
            [catalog.take_describe_request(), catalog.take_describe_request()],
            [true, false],
            "the description is requested once"
        );
        assert_eq!(lookup(&mut catalog, 1), None, "the old shape is not used meanwhile");
        catalog.described(2, &Description::default());
        assert!(catalog.is_awaiting(), "the description was for another relation");
        catalog.described(1, &Description::default());
        assert!(!catalog.is_awaiting() && !catalog.take_describe_request());
        assert_eq!(lookup(&mut catalog, 1).as_deref(), Some("public.outbox"));
    }
    send(&mut catalog, 2, "orders");
    assert!(!catalog.is_awaiting(), "other tables need no description");
    catalog.described(2, &Description::default());
    assert_eq!(lookup(&mut catalog, 2).as_deref(), Some("-"), "an unrequested description is ignored");
}

/// Returns the published value of a row whose payload column has this type.
fn published_payload(catalog: &mut Catalog, described: &Description, type_id: u32, text: &[u8]) -> Vec<u8> {
    let column = |name, type_id| Column { flags: 0, name, type_id, type_modifier: -1 };
    let columns = ["id", "aggregatetype", "aggregateid"].map(|name| column(name, 25)).into_iter();
    let columns = columns.chain([column("payload", type_id)]).collect();
    catalog.learn(&Relation { id: 1, namespace: "public", name: "outbox", replica_identity: b'd', columns });
    catalog.described(1, described);
    let Some(Lookup::Outbox { outbox, binding, .. }) = catalog.outbox_of(1) else { panic!("no outbox") };
    let cells = [b"1".as_slice(), b"order", b"7", text].map(Cell::Text);
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 };
    let (commit_time, frame) = (Timestamp::default(), Bytes::new());
    let routed = outbox.router.route(binding, &Event { identity, commit_time, cells: &cells, frame: &frame });
    let record = routed.unwrap();
    record.value.unwrap().to_vec()
}

#[test]
fn domain_is_read_as_its_base_type() {
    const DOMAIN: u32 = 50_000;
    let mut catalog = catalog(&[("public", "outbox")]);
    let send = |catalog: &mut Catalog, namespace, name| catalog.learn_type(&Type { id: DOMAIN, namespace, name });
    let cases: [(&str, &str, &str, &[u8]); 5] = [
        ("", "bytea", r"\x0aff", &[0x0A, 0xFF]),
        ("", "bool", "t", b"true"),
        ("", "text", r"\x0aff", br"\x0aff"),
        // A user-defined type named like a built-in one, and an unknown type. Both are read as text.
        ("public", "bytea", r"\x0aff", br"\x0aff"),
        ("public", "mood", "sad", b"sad"),
    ];
    for (namespace, name, text, published) in cases {
        send(&mut catalog, namespace, name);
        let found = published_payload(&mut catalog, &Description::default(), DOMAIN, text.as_bytes());
        assert_eq!(found, published, "{namespace}.{name}");
    }
}

#[test]
fn nested_domain_is_read_as_its_innermost_base_type() {
    const DOMAINS: [u32; 2] = [50_000, 50_001];
    let domain = |id, base| TypeDescription {
        id,
        schema: "public".to_owned(),
        name: "d".to_owned(),
        kind: TypeKind::Domain { base, type_modifier: -1, not_null: false, default: None },
    };
    let mut catalog = catalog(&[("public", "outbox")]);
    let cases: [(u32, &str, &[u8]); 4] = [
        (oid::BYTEA, r"\x0aff", &[0x0A, 0xFF]),
        (oid::BOOL, "t", b"true"),
        (oid::TEXT, r"\x0aff", br"\x0aff"),
        // A domain over an enum or an unsupported type is read as text.
        (60_000, "sad", b"sad"),
    ];
    for (base, text, published) in cases {
        let types = vec![domain(DOMAINS[1], base), domain(DOMAINS[0], DOMAINS[1])];
        let described = Description { types, ..Description::default() };
        for type_id in DOMAINS {
            assert_eq!(published_payload(&mut catalog, &described, type_id, text.as_bytes()), published, "{base}");
        }
    }
}

fn column(name: &'static str) -> Column<'static> {
    Column { flags: 0, name, type_id: oid::TEXT, type_modifier: -1 }
}

/// Returns a dead letter for a row with the four default outbox columns.
fn dead_letter(record: Option<Record>) -> DeadLetter {
    let columns = ["id", "aggregatetype", "aggregateid", "payload"].map(column).into_iter().collect();
    let relation = Relation { id: 1, namespace: "public", name: "outbox", replica_identity: b'd', columns };
    let cells = [b"1".as_slice(), b"order", b"7", b"{}"].map(Cell::Text).into_iter().collect();
    let (mut relation_bytes, mut insert) = (BytesMut::new(), BytesMut::new());
    Message::Relation(relation).encode(&mut relation_bytes);
    Message::Insert(Insert { relation: 1, new: Tuple { cells } }).encode(&mut insert);
    DeadLetter {
        identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
        commit_time: Timestamp::default(),
        table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
        parking_key: None,
        event_id: None,
        cause: Cause::Parked,
        record,
        row: Row { relation: relation_bytes.freeze(), insert: insert.freeze(), reference: None },
    }
}

fn described(names: &[&str]) -> Description {
    let columns = names.iter().map(|name| ColumnDescription {
        name: (*name).to_owned(),
        type_id: oid::TEXT,
        type_modifier: -1,
        not_null: false,
        default: None,
    });
    Description { columns: columns.collect(), types: Vec::new(), read_at: None }
}

fn routing_to(replacement: &str) -> Catalog {
    let router = Router::new(Mapping { topic_replacement: replacement.to_owned(), ..Mapping::default() });
    let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
    Catalog::new(Arc::from([Outbox { table, router: router.unwrap() }]))
}

#[test]
fn reroute_uses_the_current_router() {
    let current = described(&["id", "aggregatetype", "aggregateid", "added", "payload"]);
    let original = routing_to("was.${routedByValue}").reroute(&dead_letter(None), &current).unwrap();
    assert_eq!(original.topic.as_ref(), "was.order");
    let stored = dead_letter(Some(original.clone()));
    let same = routing_to("was.${routedByValue}").reroute(&stored, &current);
    assert_eq!(same, Ok(original.clone()));
    let corrected = routing_to("now.${routedByValue}").reroute(&stored, &current).unwrap();
    assert_eq!(corrected, Record { topic: Arc::from("now.order"), ..original });
}

#[test]
fn reroute_falls_back_to_the_stored_record() {
    let current = described(&["id", "aggregatetype", "aggregateid", "payload"]);
    let was = routing_to("was.${routedByValue}").reroute(&dead_letter(None), &current).unwrap();
    let damaged = |record| DeadLetter { row: Row::default(), ..dead_letter(record) };
    let now = routing_to("now.${routedByValue}");
    let nothing = Catalog::new(Arc::from([]));
    let other = described(&["id", "aggregatetype", "note"]);
    let mut altered = current.clone();
    altered.columns[3].type_id = oid::BYTEA;
    for (what, catalog, make_dead_letter, description) in [
        ("no outbox", &nothing, dead_letter as fn(Option<Record>) -> DeadLetter, &current),
        ("damaged", &now, damaged, &current),
        ("dropped", &now, dead_letter, &Description::default()),
        ("another table", &now, dead_letter, &other),
        ("a column of another type", &now, dead_letter, &altered),
    ] {
        assert_eq!(catalog.reroute(&make_dead_letter(Some(was.clone())), description), Ok(was.clone()), "{what}");
    }
    assert!(
        nothing
            .reroute(&dead_letter(None), &current)
            .unwrap_err()
            .into_rejection()
            .to_string()
            .contains("no longer a configured outbox")
    );
    assert!(
        now.reroute(&damaged(None), &current)
            .unwrap_err()
            .into_rejection()
            .to_string()
            .contains("cannot parse the row")
    );
}
