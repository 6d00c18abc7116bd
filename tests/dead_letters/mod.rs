//! Tests of the DLQ: its PostgreSQL and Kafka stores, and the `walpost dlq` commands.
//!
//! The fixtures in this file build dead letters directly, as a relay would, and publish nothing.

mod acls;
mod commands;
mod damaged;
mod deadlocks;
mod deferral;
mod erase;
mod exactly_once;
mod parking;
mod polling;
mod recovery;
mod references;
mod safe_output;
mod scheduled;
mod stale_statistics;
mod store;
mod takeover;
mod too_late;
mod topic;
mod transactions;
mod unroutable;

use std::future::Future;

use bytes::{Bytes, BytesMut};
use walpost_core::codes;
use walpost_core::dlq::{Cause, Conclusion, DeadLetter, DeadLetterId, Marked, ParkingKey, Row};
use walpost_core::port::DeadLetters;
use walpost_core::position::{Identity, Timeline};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Cell, Column, Insert, Message, Relation, Tuple};
use walpost_core::record::{Header, Record};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::dlq::DlqTable;
use walpost_postgres::{ConnectionSettings, Endpoint};
use walpost_testkit::relay::{Config, Ended, Walpost};
use walpost_testkit::servers::{Database, shared_postgres};

use crate::support::rig::WALPOST;

const TABLE: &str = include_str!("../../migrations/0004_dead_letter.sql");

const DAY: std::time::Duration = std::time::Duration::from_secs(24 * 3600);

/// A database with the DLQ table, and one relay's store and commands.
struct TableFixture {
    database: Database,
    walpost: Walpost,
    runtime: tokio::runtime::Runtime,
    store: DlqTable,
}

impl TableFixture {
    fn new(label: &str) -> Self {
        let database = shared_postgres().fresh_database(label).unwrap();
        database.psql(TABLE).unwrap();
        Self::on(database)
    }

    fn on(database: Database) -> Self {
        let config = Config::new(&database.url(), database.name()).stdout().outbox("public.outbox", &[]);
        let mut walpost = Walpost::new(WALPOST.as_str(), &config).unwrap();
        walpost.set_variable("USER", "alice");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let store = store_of(&database, database.name());
        Self { database, walpost, runtime, store }
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    #[track_caller]
    fn add(&mut self, entries: &[DeadLetter]) -> Vec<bool> {
        self.runtime.block_on(self.store.write(entries)).unwrap()
    }

    #[track_caller]
    fn marked(&mut self, is_overtaking: bool) -> Vec<Marked> {
        self.runtime.block_on(self.store.marked(100, is_overtaking)).unwrap()
    }

    /// Returns the ids of the dead letters that the relay would process next.
    #[track_caller]
    fn next(&mut self) -> Vec<i64> {
        self.marked(false).iter().map(|marked| marked.id.0).collect()
    }

    #[track_caller]
    fn conclude(&mut self, id: i64, end: Conclusion) {
        self.runtime.block_on(self.store.conclude(&[(DeadLetterId(id), end)])).unwrap();
    }

    #[track_caller]
    fn value(&self, query: &str) -> String {
        self.database.value(query).unwrap()
    }

    /// Runs `walpost dlq`.
    #[track_caller]
    fn dlq(&self, arguments: &[&str]) -> Ended {
        self.walpost.call(&[&["dlq"], arguments].concat()).unwrap()
    }

    /// Returns `id state` for every dead letter, in id order.
    #[track_caller]
    fn states(&self) -> String {
        self.value("SELECT string_agg(concat_ws(' ', id, state), ', ' ORDER BY id) FROM walpost.dead_letter")
    }
}

fn store_of(database: &Database, relay: &str) -> DlqTable {
    let endpoint = Endpoint::new(database.endpoint().host(), database.endpoint().port());
    DlqTable::new(ConnectionSettings::new(endpoint, "postgres", database.name()), relay, 7 * DAY)
}

fn outbox() -> TableName {
    TableName { schema: "public".to_owned(), table: "outbox".to_owned() }
}

/// Encodes the row `(id, key, payload)` as pgoutput messages.
fn row(id: &str, key: Option<&[u8]>, payload: Option<&[u8]>) -> Row {
    let column = |name| Column { flags: 0, name, type_id: 25, type_modifier: -1 };
    let relation = Relation {
        id: 16_384,
        namespace: "public",
        name: "outbox",
        replica_identity: b'd',
        columns: ["id", "aggregateid", "payload"].map(column).into_iter().collect(),
    };
    let cells = [Some(id.as_bytes()), key, payload].map(|value| value.map_or(Cell::Null, Cell::Text));
    let insert = Insert { relation: 16_384, new: Tuple { cells: cells.into_iter().collect() } };
    let encoded = |message: Message<'_>| {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bytes.freeze()
    };
    Row { relation: encoded(Message::Relation(relation)), insert: encoded(Message::Insert(insert)), reference: None }
}

/// Builds a dead letter for the insert with this ordinal. The record's payload is a column of the row.
fn dead_letter(ordinal: u64, key: &str, cause: Cause) -> DeadLetter {
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x16_B374_8000), ordinal };
    let id = format!("event-{ordinal}");
    let payload = format!("{{\"n\": {ordinal}}}");
    let key = Bytes::copy_from_slice(key.as_bytes());
    let header =
        |name: &str, value: &str| Header { name: name.into(), value: Some(Bytes::copy_from_slice(value.as_bytes())) };
    DeadLetter {
        identity,
        commit_time: Timestamp::from_postgres_micros(800_000_000_123_456),
        table: outbox(),
        parking_key: Some(ParkingKey { table: outbox(), route: Some(Bytes::from_static(b"order")), key: key.clone() }),
        event_id: Some(id.clone()),
        cause,
        record: Some(Record {
            identity,
            topic: "orders".into(),
            key: Some(key.clone()),
            value: Some(Bytes::copy_from_slice(payload.as_bytes())),
            headers: [header("id", &id)].into_iter().collect(),
            timestamp_ms: 1_746_684_800_123,
            is_dated_by_row: false,
            partition: None,
        }),
        row: row(&id, Some(&key), Some(payload.as_bytes())),
    }
}

fn row_error(reason: &str) -> Cause {
    Cause::Row(Problem::new(codes::ROW_UNPUBLISHABLE, reason).into())
}

fn route_error(reason: &str) -> Cause {
    Cause::Route(Problem::new(codes::DESTINATION_ROUTE_CLOSED, reason).into())
}

/// Adds dead letters 1 to 3 with key `a`, 4 and 5 with key `b`, and 6 without a key.
fn two_queues(fixture: &mut TableFixture) {
    let keyless = DeadLetter { parking_key: None, ..dead_letter(5, "", row_error("without key")) };
    fixture.add(&[
        dead_letter(0, "a", row_error("the record is too large")),
        dead_letter(1, "a", Cause::Parked),
        dead_letter(2, "a", Cause::Parked),
        dead_letter(3, "b", route_error("the topic is missing")),
        dead_letter(4, "b", Cause::Parked),
        keyless,
    ]);
}
