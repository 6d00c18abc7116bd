use bytes::BytesMut;
use walpost_core::position::{Identity, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::{Cell, Column, Insert, Relation, Tuple};
use walpost_core::record::Headers;

use super::*;

/// Builds the pgoutput messages for a row with the columns `id` and `payload`.
pub(in crate::dlq) fn pgoutput_row(id: &str, payload: &[u8]) -> Row {
    let column = |name| Column { flags: 0, name, type_id: 25, type_modifier: -1 };
    let relation = Relation {
        id: 16_384,
        namespace: "public",
        name: "outbox",
        replica_identity: b'd',
        columns: ["id", "payload"].map(column).into_iter().collect(),
    };
    let cells = [id.as_bytes(), payload].map(Cell::Text);
    let insert = Insert { relation: 16_384, new: Tuple { cells: cells.into_iter().collect() } };
    let encoded = |message: Message<'_>| {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes);
        bytes.freeze()
    };
    Row { relation: encoded(Message::Relation(relation)), insert: encoded(Message::Insert(insert)), reference: None }
}

/// Builds a dead letter for the insert with this ordinal.
pub(in crate::dlq) fn dead_letter(ordinal: u64, key: Option<&str>, cause: Cause) -> DeadLetter {
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x16_B374_8000), ordinal };
    let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
    let payload = format!("{{\"n\": {ordinal}}}");
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    DeadLetter {
        identity,
        commit_time: Timestamp::from_postgres_micros(800_000_000_123_456),
        parking_key: key.map(|key| ParkingKey {
            table: table.clone(),
            route: Some(Bytes::from_static(b"order")),
            key: bytes(key),
        }),
        table,
        event_id: Some(format!("event-{ordinal}")),
        cause,
        record: Some(Record {
            identity,
            topic: "orders".into(),
            key: key.map(bytes),
            value: Some(bytes(&payload)),
            headers: [Header { name: "id".into(), value: Some(bytes("7")) }].into_iter().collect(),
            timestamp_ms: 1_746_684_800_123,
            is_dated_by_row: false,
            partition: None,
        }),
        row: pgoutput_row(&format!("event-{ordinal}"), payload.as_bytes()),
    }
}

fn now() -> Timestamp {
    Timestamp::from_postgres_micros(800_000_001_000_000)
}

/// Builds dead letters whose values are hard to encode.
fn unusual_dead_letters() -> Vec<DeadLetter> {
    let bad = || Cause::from_stored(CauseKind::Row, "größe \"x\"\n\u{1}");
    let recorded = |change: fn(&mut Record)| {
        let mut dead_letter = dead_letter(3, Some("k"), bad());
        dead_letter.record.iter_mut().for_each(change);
        dead_letter
    };
    let header =
        |name: &str, value: Option<&[u8]>| Header { name: name.into(), value: value.map(Bytes::copy_from_slice) };
    let headers: Headers = vec![
        header("größe", Some("✓ 𝄞".as_bytes())),
        header("same", Some(b"1")),
        header("same", Some(b"2")),
        header("null", None),
        header("empty", Some(b"")),
        header("bytes", Some(b"\xff\x00\\")),
    ]
    .into();
    let keyed = |route: Option<&'static [u8]>, key: &'static [u8]| {
        let mut dead_letter = dead_letter(4, Some("k"), Cause::Parked);
        dead_letter.parking_key.iter_mut().for_each(|parking| {
            parking.route = route.map(Bytes::from_static);
            parking.key = Bytes::from_static(key);
        });
        dead_letter
    };
    let mut with_headers = recorded(|_| {});
    with_headers.record.iter_mut().for_each(|record| record.headers = headers.clone());
    vec![
        with_headers,
        recorded(|record| record.value = None),
        recorded(|record| record.value = Some(Bytes::new())),
        recorded(|record| record.value = Some(Bytes::from_static(b"\xff\x00 made by a converter"))),
        recorded(|record| record.key = Some(Bytes::from_static(b"\xfe"))),
        recorded(|record| (record.key, record.partition) = (None, Some(i32::MAX))),
        recorded(|record| (record.timestamp_ms, record.is_dated_by_row) = (i64::MIN, true)),
        recorded(|record| record.topic = "größe\0 \\ ".into()),
        keyed(None, b""),
        keyed(Some(b""), b"\xff\xfe"),
        keyed(Some(b"\xc3"), b"nul\0"),
        DeadLetter {
            record: None,
            event_id: None,
            parking_key: None,
            ..dead_letter(5, None, Cause::from_stored(CauseKind::Route, ""))
        },
        DeadLetter { row: Row::default(), ..dead_letter(6, None, bad()) },
    ]
}

#[test]
fn unusual_dead_letters_round_trip_exactly() {
    for dead_letter in unusual_dead_letters() {
        let text = write_document("orders", &dead_letter, now());
        let read = read_document(&RowId::of(&dead_letter), text.as_bytes()).unwrap();
        let reason = dead_letter.cause.stored_reason();
        assert_eq!(read, Document { dead_letter, reason, first_at: now() }, "{text}");
    }
}

#[test]
fn document_matches_format_version_1() {
    let dead_letter =
        dead_letter(4, Some("order-7"), Cause::from_stored(CauseKind::Row, "[record_too_large] too large"));
    let written: Value = serde_json::from_str(&write_document("orders", &dead_letter, now())).unwrap();
    let expected = json!({
        "format_version": 1,
        "relay": "orders",
        "timeline": 1,
        "commit_lsn": "16/B3748000",
        "ordinal": 4,
        "commit_time": "2025-05-08T06:13:20.123456Z",
        "schema": "public",
        "table": "outbox",
        "event_id": "event-4",
        "route": "order",
        "key": "order-7",
        "cause": "row",
        "reason": "[record_too_large] too large",
        "attempts": 1,
        "first_at": "2025-05-08T06:13:21.000000Z",
        "last_at": "2025-05-08T06:13:21.000000Z",
        "record": {
            "topic": "orders",
            "partition": null,
            "timestamp_ms": 1_746_684_800_123_i64,
            "key": "order-7",
            "headers": [["id", "7"]],
            "payload": "{\"n\": 4}",
        },
        "columns": [["id", "event-4"], ["payload", "{\"n\": 4}"]],
        "relation_message_base64": STANDARD.encode(&dead_letter.row.relation),
        "insert_message_base64": STANDARD.encode(&dead_letter.row.insert),
    });
    assert_eq!(written, expected);
}

#[test]
fn columns_omit_long_values() {
    let mut dead_letter = dead_letter(1, None, Cause::Parked);
    dead_letter.row = pgoutput_row("event-1", &vec![b'x'; SHOWN_BYTES + 1]);
    let written: Value = serde_json::from_str(&write_document("orders", &dead_letter, now())).unwrap();
    assert_eq!(written["columns"], json!([["id", "event-1"], ["payload", { "bytes": 1001 }]]));
}

fn state_record() -> StateRecord {
    StateRecord {
        state: State::Waiting,
        cause: CauseKind::Row,
        reason: Some("[record_too_large] too large".to_owned()),
        attempts: 3,
        last_at: now(),
        ended_at: None,
        marks_done: 17,
    }
}

#[test]
fn state_records_and_marks_round_trip() {
    let ended = |state| StateRecord { state, ended_at: Some(now()), reason: None, ..state_record() };
    for state_record in [state_record(), ended(State::Sent), ended(State::Dropped)] {
        assert_eq!(read_state_record(write_state_record(&state_record).as_bytes()), Ok(state_record));
    }
    for mark in [Mark::Replay, Mark::Drop, Mark::Nothing] {
        let mark_record = MarkRecord { mark, by: "walpost (alice@größe)".to_owned(), at: now() };
        assert_eq!(read_mark_record(write_mark_record(&mark_record).as_bytes()), Ok(mark_record));
    }
}

#[test]
fn decode_errors_name_the_field_or_newer_version() {
    let good = write_state_record(&state_record());
    for (from, to, expected) in [
        ("{", "[", DecodeError::NotAnObject),
        ("\"format_version\":1", "\"format_version\":3", DecodeError::Newer(3)),
        ("\"format_version\":1,", "", DecodeError::Field("format_version")),
        ("\"waiting\"", "\"replay\"", DecodeError::Field("state")),
        ("\"waiting\"", "\"sent\"", DecodeError::Field("state")),
        ("\"waiting\"", "\"gone\"", DecodeError::Field("state")),
        ("\"attempts\":3", "\"attempts\":-3", DecodeError::Field("attempts")),
        ("\"row\"", "null", DecodeError::Field("cause")),
        ("\"[record_too_large] too large\"", "7", DecodeError::Field("reason")),
        ("2025-05-08T", "2025-13-08T", DecodeError::Field("last_at")),
    ] {
        let bad = good.replace(from, to);
        assert_ne!(bad, good);
        assert_eq!(read_state_record(bad.as_bytes()), Err(expected), "{bad}");
    }
}

#[test]
fn decoding_damaged_values_never_panics() {
    let dead_letter = &unusual_dead_letters()[0];
    let row = RowId::of(dead_letter);
    let mark_record = MarkRecord { mark: Mark::Drop, by: "x".to_owned(), at: now() };
    for text in [
        write_document("orders", dead_letter, now()),
        write_state_record(&state_record()),
        write_mark_record(&mark_record),
    ] {
        for position in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            let read = |bytes: &[u8]| {
                let errors =
                    [read_document(&row, bytes).err(), read_state_record(bytes).err(), read_mark_record(bytes).err()];
                // No input is valid as more than one kind of value.
                assert!(errors.iter().flatten().count() >= 2);
            };
            read(&bytes[..position]);
            for byte in [0, b'"', b'{', b'9', 0xff] {
                bytes[position] = byte;
                read(&bytes);
            }
        }
    }
}
