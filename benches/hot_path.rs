//! Measures the cost per row of decoding, routing (for each value format) and ledger tracking.
//!
//! Run it with `cargo bench --bench hot_path`.
//! It needs no database, broker or clock.

use std::hint::black_box;

use bytes::{Bytes, BytesMut};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use walpost_core::connect::Options as ConnectorOptions;
use walpost_core::delivery::ledger::{Item, Ledger, Origin};
use walpost_core::dlq::WalRow;
use walpost_core::port::Ticket;
use walpost_core::position::{Identity, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Cell, Column, Insert, Message, Relation, Tuple};
use walpost_core::router::event::Event;
use walpost_core::router::outbox::Outbox;
use walpost_core::router::{Connector, Mapping, Router};
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::time::Timestamp;
use walpost_core::wal::catalog::{Catalog, Lookup};

const IDENTITY: Identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(7), ordinal: 0 };

const UUID: u32 = 2950;
const VARCHAR: u32 = 1043;
const JSONB: u32 = 3802;

/// The example row from the documentation: name, type, text.
const ROW: [(&str, u32, &str); 5] = [
    ("id", UUID, "4d47e190-0402-4048-bc2c-89dd54343cdc"),
    ("aggregatetype", VARCHAR, "Order"),
    ("aggregateid", VARCHAR, "10711fa5"),
    ("type", VARCHAR, "OrderCreated"),
    (
        "payload",
        JSONB,
        r#"{"id": 1, "lines": [{"sku": "A-1", "price": 12.50, "count": 2}, {"sku": "B-7", "price": 3.99, "note": "gift"}], "customer": {"id": 42, "name": "Zoë", "vip": false}, "total": 28.99, "comment": null}"#,
    ),
];

/// A value format: benchmark name, connector options, router options.
type Format = (&'static str, &'static [(&'static str, &'static str)], &'static [(&'static str, &'static str)]);

const JSON: (&str, &str) = ("value.converter", "JsonConverter");
const WITHOUT_SCHEMAS: (&str, &str) = ("value.converter.schemas.enable", "false");
const ENVELOPE: (&str, &str) = ("table.fields.additional.placement", "type:envelope:eventType");
const EXPANSION: (&str, &str) = ("table.expand.json.payload", "true");

const FORMATS: [Format; 7] = [
    ("text", &[], &[]),
    ("json", &[JSON, WITHOUT_SCHEMAS], &[]),
    ("json with schemas", &[JSON], &[]),
    ("envelope as json", &[JSON, WITHOUT_SCHEMAS], &[ENVELOPE]),
    ("envelope as json with schemas", &[JSON], &[ENVELOPE]),
    ("expanded json", &[JSON, WITHOUT_SCHEMAS], &[EXPANSION]),
    ("expanded json with schemas", &[JSON], &[EXPANSION]),
];

fn relation() -> Relation<'static> {
    let column = |(name, type_id, _)| Column { flags: 0, name, type_id, type_modifier: -1 };
    let columns = ROW.into_iter().map(column).collect();
    Relation { id: 1, namespace: "shop", name: "outbox", replica_identity: b'd', columns }
}

/// Returns the Insert message for the row, as the server sends it.
fn insert() -> Bytes {
    let cells = ROW.into_iter().map(|(_, _, text)| Cell::Text(text.as_bytes())).collect();
    let mut bytes = BytesMut::new();
    Message::Insert(Insert { relation: 1, new: Tuple { cells } }).encode(&mut bytes);
    bytes.freeze()
}

fn router(connector: &[(&str, &str)], router: &[(&str, &str)]) -> Router {
    let named = std::iter::once(("topic.prefix", "shop")).chain(connector.iter().copied());
    let connector = ConnectorOptions::from_pairs(named).expect("the options are valid").options;
    let connector = Connector::new(connector, "run").expect("the options are valid");
    let router = Mapping::from_pairs(router.iter().copied()).expect("the options are valid").options;
    Router::of_connector(router, connector).expect("the options are valid")
}

fn parse(frame: &Bytes) -> Insert<'_> {
    let Ok(Message::Insert(insert)) = Message::parse(frame) else { unreachable!("an insert was encoded") };
    insert
}

fn decode(criterion: &mut Criterion) {
    let frame = insert();
    criterion.bench_function("decode", |bencher| bencher.iter(|| Message::parse(black_box(&frame))));
}

fn route(criterion: &mut Criterion) {
    let frame = insert();
    let cells = &parse(&frame).new.cells;
    let event = Event { identity: IDENTITY, commit_time: Timestamp::default(), cells, frame: &frame };
    let mut group = criterion.benchmark_group("route");
    for (name, connector, options) in FORMATS {
        let router = router(connector, options);
        let mut binding = router.bind(&relation(), &Description::default());
        group.bench_function(name, |bencher| {
            bencher.iter(|| router.route(&mut binding, black_box(&event)).expect("the row is good"));
        });
    }
    group.finish();
}

/// Returns a factory for the ledger item that a session would create for the row.
fn item_factory() -> impl Fn() -> Item {
    let table = TableName { schema: "shop".to_owned(), table: "outbox".to_owned() };
    let mut catalog = Catalog::new([Outbox { table, router: router(&[], &[]) }].into());
    catalog.learn(&relation());
    catalog.take_describe_request();
    catalog.described(1, &Description::default());
    let Some(Lookup::Outbox { outbox, binding, head }) = catalog.outbox_of(1) else { unreachable!("it was described") };
    let row = WalRow { head: head.clone(), commit_time: Timestamp::default(), insert: insert() };
    let frame = row.insert.clone();
    let cells = &parse(&frame).new.cells;
    let event = Event { identity: IDENTITY, commit_time: row.commit_time, cells, frame: &frame };
    let record = outbox.router.route(binding, &event).expect("the row is good");
    move || Item { identity: IDENTITY, made: Ok(record.clone()), origin: Origin::Log(row.clone()) }
}

/// Issues and sends a batch of single-row transactions, then acknowledges them partition by partition.
fn ledger(criterion: &mut Criterion) {
    const BATCH: u64 = 3_000;
    let item = item_factory();
    let mut group = criterion.benchmark_group("ledger");
    group.throughput(Throughput::Elements(BATCH));
    for partitions in [1, 3, 500] {
        let mut ledger = Ledger::new(Ticket(0), Lsn::new(0), None);
        let mut batch = || {
            let first = ledger.next_ticket().0;
            for _ in 0..BATCH {
                let ticket = ledger.issue(item());
                ledger.close_transaction(Lsn::new(ticket.0 + 1), Timestamp::default());
                ledger.mark_in_flight(ticket);
            }
            for number in (first..).take(partitions).flat_map(|from| (from..first + BATCH).step_by(partitions)) {
                ledger.acknowledge(Ticket(number));
            }
            assert!(ledger.is_settled_at_boundary());
        };
        group.bench_function(format!("{partitions} partitions"), |bencher| bencher.iter(&mut batch));
    }
    group.finish();
}

criterion_group!(benches, decode, route, ledger);
criterion_main!(benches);
