//! Checks that a session allocates nothing for a row that needs no conversion, once its route is cached. This also
//! shows that no regex runs for such a row, because a match allocates the topic name.
//!
//! Each frame is a slice of a shared buffer, as it is in the source adapter.

#![cfg(test)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell as Counter;
use std::ops::Range;

use bytes::BytesMut;
use walpost_core::connect::Options as ConnectorOptions;
use walpost_core::port::Delivery;
use walpost_core::position::Timeline;
use walpost_core::protocol::frame::Frame;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Begin, Cell, Column, Commit, Insert, Message, Relation, Tuple};
use walpost_core::router::outbox::Outbox;
use walpost_core::router::{Connector, Mapping, Router};
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::time::{Moment, Timestamp};
use walpost_core::wal::session::{Action, Session, Settings, Start};

thread_local! {
    static ALLOCATIONS: Counter<usize> = const { Counter::new(0) };
}

/// Counts allocations per thread and forwards them to the system allocator.
struct CountingAllocator;

// SAFETY: every call is forwarded unchanged to the system allocator, and counting does not allocate.
#[allow(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.with(|count| count.set(count.get() + 1));
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.with(|count| count.set(count.get() + 1));
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const ROW: [(&str, u32, &str); 6] = [
    ("id", 2950, "4d47e190-0402-4048-bc2c-89dd54343cdc"),
    ("aggregatetype", 1043, "Order"),
    ("aggregateid", 20, "10711"),
    ("type", 1043, "OrderCreated"),
    ("created", 1114, "2024-02-03 04:05:06.789"),
    ("payload", 3802, r#"{"id": 1, "total": 28.99}"#),
];

const JSON: [(&str, &str); 2] = [("value.converter", "JsonConverter"), ("value.converter.schemas.enable", "false")];

fn frame(message: &Message<'_>) -> Frame {
    let mut buffer = BytesMut::from(&b"w"[..]);
    buffer.extend([0; 24]);
    message.encode(&mut buffer);
    Frame::parse(buffer.split().freeze()).unwrap()
}

fn relation() -> Frame {
    let columns =
        ROW.into_iter().map(|(name, type_id, _)| Column { flags: 0, name, type_id, type_modifier: -1 }).collect();
    frame(&Message::Relation(Relation { id: 1, namespace: "shop", name: "outbox", replica_identity: b'd', columns }))
}

/// Returns the frames of transactions that each insert the row once.
fn transactions(numbers: Range<u64>) -> Vec<Frame> {
    let messages = numbers.flat_map(|number| {
        let (commit_lsn, end_lsn, commit_time) = (Lsn::new(number * 8), Lsn::new(number * 8 + 4), Timestamp::default());
        let cells = ROW.into_iter().map(|(_, _, text)| Cell::Text(text.as_bytes())).collect();
        [
            Message::Begin(Begin { final_lsn: commit_lsn, commit_time, xid: 1 }),
            Message::Insert(Insert { relation: 1, new: Tuple { cells } }),
            Message::Commit(Commit { flags: 0, commit_lsn, end_lsn, commit_time }),
        ]
    });
    messages.map(|message| frame(&message)).collect()
}

fn router(connector: &[(&str, &str)], options: &[(&str, &str)]) -> Router {
    let connector = ConnectorOptions::from_pairs(connector.iter().copied()).unwrap().options;
    let options = Mapping::from_pairs(options.iter().copied()).unwrap().options;
    Router::of_connector(options, Connector::new(connector, "run").unwrap()).unwrap()
}

/// Feeds frames to a session and completes each action immediately. Returns the number of published records.
fn feed(session: &mut Session, frames: &[Frame]) -> usize {
    let (now, mut published) = (Moment::default(), 0);
    for frame in frames {
        session.receive(frame, now);
        while let Some(action) = session.poll(now) {
            match action {
                Action::Describe(relation, _) => session.described(relation, &Description::default()),
                Action::Publish(ticket, _) => {
                    published += 1;
                    session.delivery_reported(Delivery { ticket, outcome: Ok(()) }, now);
                }
                Action::Checkpoint(_) => session.checkpointed(),
                other => assert!(matches!(other, Action::Confirm(_)), "{other:?}"),
            }
        }
    }
    published
}

/// Counts the allocations for 100 rows, from frame to checkpoint, after a warm-up.
fn allocations(connector: &[(&str, &str)], options: &[(&str, &str)]) -> usize {
    let table = TableName { schema: "shop".to_owned(), table: "outbox".to_owned() };
    let outboxes = [Outbox { table, router: router(connector, options) }].into();
    let mut settings = Settings::default();
    settings.feedback.checkpoint_events = 10;
    let mut session = Session::new(settings, outboxes, Start::at(Lsn::new(1), Timeline(1), 0), Moment::default());
    feed(&mut session, &[relation()]);
    feed(&mut session, &transactions(1..3));
    let (frames, before) = (transactions(3..103), ALLOCATIONS.get());
    assert_eq!(feed(&mut session, &frames), 100);
    ALLOCATIONS.get() - before
}

#[test]
fn passthrough_row_allocates_nothing() {
    const PLACED: (&str, &str) =
        ("table.fields.additional.placement", "type:header:eventType,aggregateid:header:version");
    const TIMESTAMP: (&str, &str) = ("table.field.event.timestamp", "created");
    const TOMBSTONES: (&str, &str) = ("route.tombstone.on.empty.payload", "true");
    const ONE_TOPIC: (&str, &str) = ("route.topic.replacement", "all.events");
    const PATTERN: (&str, &str) = ("route.topic.regex", "(?<routedByValue>[A-Z].*)");
    let cases: [&[(&str, &str)]; 5] =
        [&[], &[PLACED, TIMESTAMP], &[TOMBSTONES], &[ONE_TOPIC], &[PATTERN, PLACED, TIMESTAMP, TOMBSTONES]];
    for options in cases {
        assert_eq!(allocations(&[], options), 0, "{options:?}");
    }
}

#[test]
fn counter_detects_allocations_of_a_converted_value() {
    assert!(allocations(&JSON, &[]) > 0);
}
