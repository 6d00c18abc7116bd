//! Converts between dead letters and rows of `walpost.dead_letter`.
//!
//! The pgoutput messages are stored in full, because a replay routes the row again. The payload almost always equals
//! one of the row's columns. In that case only the column index is stored, so a 200 MB row is stored once. A payload
//! that a converter produced is stored separately.

use std::collections::BTreeSet;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use tokio_postgres::Row as SqlRow;
use tokio_postgres::types::{FromSql, PgLsn, ToSql};
use walpost_core::dlq::admin::CauseKind;
use walpost_core::dlq::{Cause, DeadLetter, DeadLetterId, ParkingKey, Reference, Row};
use walpost_core::position::{Identity, Place, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::Message;
use walpost_core::record::Record;
use walpost_core::table::TableName;

use super::text::Charset;
use super::{Error, headers, text};
use crate::client::server_time::ServerTime;
use crate::client::sql;

/// The columns to report if the key does not match its hash. Any one of them may have been changed.
const KEY_COLUMNS: &str = "key, route, outbox_schema, outbox_table or queue";

/// The maximum size of an entry. PostgreSQL limits messages and values to 1 GiB, which leaves room for the columns that
/// are not counted.
const MAX_BYTES: usize = 1_000_000_000;

/// The maximum size of a batch, unless it has only one entry.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_ENTRIES: usize = 500;

/// The columns that [`read`] needs. The query must alias the table as `entry`.
pub(super) const COLUMNS: &str = "
entry.id, entry.timeline, entry.commit_lsn, entry.ordinal, entry.commit_time,
entry.outbox_schema, entry.outbox_table, entry.event_id, entry.route, entry.key, entry.queue, entry.cause, entry.reason,
entry.attempts, entry.topic, entry.partition, entry.record_key, entry.headers::text AS headers, entry.timestamp_ms,
entry.payload, entry.payload_column, entry.relation_message, entry.insert_message, entry.row_sha256";

/// The parameters of one INSERT, with one array per column.
#[derive(Default)]
pub(super) struct Batch<'a> {
    identities: BTreeSet<Identity>,
    is_queued: bool,
    bytes: usize,
    timelines: Vec<i64>,
    commit_lsns: Vec<PgLsn>,
    ordinals: Vec<i64>,
    commit_times: Vec<ServerTime>,
    schemas: Vec<&'a str>,
    tables: Vec<&'a str>,
    event_ids: Vec<Option<String>>,
    routes: Vec<Option<String>>,
    keys: Vec<Option<String>>,
    queues: Vec<Option<Vec<u8>>>,
    causes: Vec<&'static str>,
    reasons: Vec<Option<String>>,
    topics: Vec<Option<String>>,
    partitions: Vec<Option<i32>>,
    record_keys: Vec<Option<&'a [u8]>>,
    headers: Vec<Option<String>>,
    timestamps: Vec<Option<i64>>,
    payloads: Vec<Option<&'a [u8]>>,
    payload_columns: Vec<Option<i32>>,
    relations: Vec<&'a [u8]>,
    inserts: Vec<&'a [u8]>,
    hashes: Vec<Option<&'a [u8]>>,
}

impl<'a> Batch<'a> {
    /// Splits entries into batches, keeping their order.
    ///
    /// # Errors
    /// An entry is larger than PostgreSQL can store.
    pub(super) fn split(entries: &'a [DeadLetter], charset: Charset) -> Result<Vec<Self>, Error> {
        let mut batches = vec![Self::default()];
        // The rows of a burst share their reason, so it is formatted once for all of them.
        for same_cause in entries.chunk_by(|first, second| first.cause == second.cause) {
            let reason = same_cause[0].cause.stored_reason().map(|reason| text::write(reason.as_bytes(), charset));
            for entry in same_cause {
                let encoded = EncodedEntry::new(entry, reason.clone(), charset)?;
                match batches.last_mut() {
                    Some(batch) if batch.has_room_for(&encoded) => batch.push(encoded),
                    _ => {
                        let mut batch = Self::default();
                        batch.push(encoded);
                        batches.push(batch);
                    }
                }
            }
        }
        Ok(batches)
    }

    /// Whether the entry fits in this batch. A duplicate does not, because one statement cannot change a row twice.
    fn has_room_for(&self, encoded: &EncodedEntry<'_>) -> bool {
        let fits = self.bytes.saturating_add(encoded.bytes) <= BATCH_BYTES && self.identities.len() < BATCH_ENTRIES;
        let is_alike = self.is_queued == encoded.entry.cause.is_queued();
        self.identities.is_empty() || (fits && is_alike && !self.identities.contains(&encoded.entry.identity))
    }

    fn push(&mut self, encoded: EncodedEntry<'a>) {
        let EncodedEntry { entry, bytes, ordinal, event_id, route, key, queue, cause, reason, record } = encoded;
        let EncodedRecord { topic, partition, record_key, headers, timestamp, payload, payload_column } = record;
        self.identities.insert(entry.identity);
        self.is_queued = entry.cause.is_queued();
        self.bytes = self.bytes.saturating_add(bytes);
        self.timelines.push(i64::from(entry.identity.timeline.0));
        self.commit_lsns.push(entry.identity.commit_lsn.get().into());
        self.ordinals.push(ordinal);
        self.commit_times.push(ServerTime(entry.commit_time));
        self.schemas.push(&entry.table.schema);
        self.tables.push(&entry.table.table);
        self.event_ids.push(event_id);
        self.routes.push(route);
        self.keys.push(key);
        self.queues.push(queue);
        self.causes.push(cause);
        self.reasons.push(reason);
        self.topics.push(topic);
        self.partitions.push(partition);
        self.record_keys.push(record_key);
        self.headers.push(headers);
        self.timestamps.push(timestamp);
        self.payloads.push(payload);
        self.payload_columns.push(payload_column);
        self.relations.push(&entry.row.relation);
        self.inserts.push(&entry.row.insert);
        self.hashes.push(entry.row.reference.as_ref().map(|reference| &reference.sha256[..]));
    }

    /// Returns whether its entries are appended to topic queues.
    pub(super) fn is_queued(&self) -> bool {
        self.is_queued
    }

    /// Returns the parameters of `insert_entries` from `$3` on.
    pub(super) fn parameters(&self) -> [&(dyn ToSql + Sync); 22] {
        [
            &self.timelines,
            &self.commit_lsns,
            &self.ordinals,
            &self.commit_times,
            &self.schemas,
            &self.tables,
            &self.event_ids,
            &self.routes,
            &self.keys,
            &self.queues,
            &self.causes,
            &self.reasons,
            &self.topics,
            &self.partitions,
            &self.record_keys,
            &self.headers,
            &self.timestamps,
            &self.payloads,
            &self.payload_columns,
            &self.relations,
            &self.inserts,
            &self.hashes,
        ]
    }
}

/// A dead letter, converted to its column types.
struct EncodedEntry<'a> {
    entry: &'a DeadLetter,
    bytes: usize,
    ordinal: i64,
    event_id: Option<String>,
    route: Option<String>,
    key: Option<String>,
    queue: Option<Vec<u8>>,
    cause: &'static str,
    reason: Option<String>,
    record: EncodedRecord<'a>,
}

/// A dead letter's Kafka record, converted to its column types. All are NULL if there is no record.
#[derive(Default)]
struct EncodedRecord<'a> {
    topic: Option<String>,
    partition: Option<i32>,
    record_key: Option<&'a [u8]>,
    headers: Option<String>,
    timestamp: Option<i64>,
    payload: Option<&'a [u8]>,
    payload_column: Option<i32>,
}

impl<'a> EncodedEntry<'a> {
    fn new(entry: &'a DeadLetter, reason: Option<String>, charset: Charset) -> Result<Self, Error> {
        let text = |bytes: &[u8]| text::write(bytes, charset);
        let parking = entry.parking_key.as_ref();
        let ordinal = entry.identity.ordinal;
        let mut encoded = Self {
            entry,
            bytes: 0,
            ordinal: i64::try_from(ordinal).map_err(|_| Error::Ordinal { ordinal })?,
            event_id: entry.event_id.as_ref().map(|id| text(id.as_bytes())),
            route: parking.and_then(|parking| parking.route.as_deref().map(text)),
            key: parking.map(|parking| text(&parking.key)),
            queue: parking.map(queue),
            cause: entry.cause.kind().word(),
            reason,
            record: entry.record.as_ref().map(|record| encode_record(record, entry, charset)).unwrap_or_default(),
        };
        encoded.bytes = encoded.length();
        if encoded.bytes > MAX_BYTES {
            return Err(Error::TooLarge { identity: entry.identity, bytes: encoded.bytes });
        }
        Ok(encoded)
    }

    fn length(&self) -> usize {
        let texts = [&self.event_id, &self.route, &self.key, &self.reason, &self.record.topic, &self.record.headers];
        let texts = texts.into_iter().flatten().map(String::len);
        let slices = [self.record.record_key, self.record.payload].into_iter().flatten().map(<[u8]>::len);
        let row = [self.entry.row.relation.len(), self.entry.row.insert.len()];
        texts.chain(slices).chain(row).fold(self.queue.as_ref().map_or(0, Vec::len), usize::saturating_add)
    }
}

fn encode_record<'a>(record: &'a Record, entry: &DeadLetter, charset: Charset) -> EncodedRecord<'a> {
    let payload = record.value.as_deref();
    let payload_column = match &entry.row.reference {
        Some(reference) => reference.payload_column.and_then(|column| i32::try_from(column).ok()),
        None => payload.and_then(|payload| column_of(payload, &entry.row)),
    };
    EncodedRecord {
        topic: Some(text::write(record.topic.as_bytes(), charset)),
        partition: record.partition,
        record_key: record.key.as_deref(),
        headers: Some(headers::write(&record.headers, charset)),
        timestamp: Some(record.timestamp_ms),
        payload: payload.filter(|_| payload_column.is_none()),
        payload_column,
    }
}

/// Returns the index of the row's column that equals the payload.
fn column_of(payload: &[u8], row: &Row) -> Option<i32> {
    let Ok(Message::Insert(insert)) = &Message::parse(&row.insert) else { return None };
    let column = insert.new.cells.iter().position(|cell| cell.bytes() == Some(payload))?;
    i32::try_from(column).ok()
}

/// Returns the bytes whose hash is stored in the column `queue`. Each part of the key has a length prefix, so different
/// keys never produce the same bytes.
pub(super) fn queue(parking: &ParkingKey) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut put = |part: Option<&[u8]>| {
        bytes.push(u8::from(part.is_some()));
        let part = part.unwrap_or_default();
        bytes.extend_from_slice(&part.len().to_be_bytes());
        bytes.extend_from_slice(part);
    };
    put(Some(parking.table.schema.as_bytes()));
    put(Some(parking.table.table.as_bytes()));
    put(parking.route.as_deref());
    put(Some(&parking.key));
    bytes
}

/// Reads the identity of an entry's outbox row.
pub(super) fn identity(row: &SqlRow) -> Result<Identity, Error> {
    let columns = Columns { row, id: field(row, "id")? };
    Ok(Identity {
        timeline: Timeline(columns.number("timeline")?),
        commit_lsn: Lsn::new(field::<PgLsn>(row, "commit_lsn")?.into()),
        ordinal: columns.number("ordinal")?,
    })
}

/// Reads the WAL position of an entry's outbox row.
pub(super) fn place(row: &SqlRow) -> Result<Place, Error> {
    let columns = Columns { row, id: field(row, "id")? };
    Ok(Place {
        commit_lsn: Lsn::new(field::<PgLsn>(row, "commit_lsn")?.into()),
        ordinal: columns.number("ordinal")?,
        commit_time: field::<ServerTime>(row, "commit_time")?.0,
        is_filled: field(row, "is_filled")?,
    })
}

/// Reads the [`COLUMNS`].
///
/// # Errors
/// A column has an invalid value.
pub(super) fn read(row: &SqlRow) -> Result<(DeadLetterId, DeadLetter), Error> {
    let id: i64 = field(row, "id")?;
    let columns = Columns { row, id };
    let identity = identity(row)?;
    let outbox_row = Row {
        relation: columns.bytes("relation_message")?,
        insert: columns.bytes("insert_message")?,
        reference: columns.reference()?,
    };
    let entry = DeadLetter {
        identity,
        commit_time: field::<ServerTime>(row, "commit_time")?.0,
        table: outbox(row)?,
        parking_key: parking_key(row, id)?,
        event_id: columns.string("event_id")?,
        cause: columns.cause()?,
        record: columns.record(identity, &outbox_row)?,
        row: outbox_row,
    };
    Ok((DeadLetterId(id), entry))
}

/// Reads enough of a damaged entry to record its outcome. The result has no record, and only the raw bytes of the row.
pub(super) fn read_damaged(row: &SqlRow) -> Result<DeadLetter, Error> {
    let id: i64 = field(row, "id")?;
    let columns = Columns { row, id };
    let unknown = || Identity { timeline: Timeline(0), commit_lsn: Lsn::new(0), ordinal: 0 };
    Ok(DeadLetter {
        identity: identity(row).unwrap_or_else(|_| unknown()),
        commit_time: field::<ServerTime>(row, "commit_time")?.0,
        table: outbox(row)?,
        parking_key: parking_key(row, id).ok().flatten(),
        event_id: None,
        cause: columns.cause().unwrap_or_else(|_| Cause::from_stored(CauseKind::Row, "")),
        record: None,
        row: Row {
            relation: columns.bytes("relation_message")?,
            insert: columns.bytes("insert_message")?,
            reference: None,
        },
    })
}

/// Reads the parking key of an entry and checks it against the stored hash.
pub(super) fn parking_key(row: &SqlRow, id: i64) -> Result<Option<ParkingKey>, Error> {
    let columns = Columns { row, id };
    let table = outbox(row)?;
    let route = columns.text("route")?;
    let parking = columns.text("key")?.map(|key| ParkingKey { table, route, key });
    let hash = parking.as_ref().map(|parking| Sha256::digest(queue(parking)));
    let stored: Option<&[u8]> = field(row, "queue")?;
    if hash.as_deref() != stored {
        return Err(columns.invalid(KEY_COLUMNS));
    }
    Ok(parking)
}

/// Reads the columns of one entry.
struct Columns<'a> {
    row: &'a SqlRow,
    id: i64,
}

impl Columns<'_> {
    fn invalid(&self, field: &'static str) -> Error {
        Error::Value { id: self.id, field }
    }

    /// Reads a signed column that must not be negative.
    fn number<T: TryFrom<i64>>(&self, column: &'static str) -> Result<T, Error> {
        let number: i64 = field(self.row, column)?;
        T::try_from(number).map_err(|_| self.invalid(column))
    }

    fn bytes(&self, column: &'static str) -> Result<Bytes, Error> {
        Ok(Bytes::copy_from_slice(field(self.row, column)?))
    }

    /// Reads a column that [`text::write`] escaped.
    fn text(&self, column: &'static str) -> Result<Option<Bytes>, Error> {
        let Some(text) = field::<Option<&str>>(self.row, column)? else { return Ok(None) };
        text::read(text).map(|bytes| Some(Bytes::from(bytes))).ok_or_else(|| self.invalid(column))
    }

    /// Like [`Self::text`], for a value that was a string before it was escaped.
    fn string(&self, column: &'static str) -> Result<Option<String>, Error> {
        Ok(self.text(column)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn cause(&self) -> Result<Cause, Error> {
        let reason = self.string("reason")?.unwrap_or_default();
        let word: &str = field(self.row, "cause")?;
        let kind = CauseKind::from_word(word).ok_or_else(|| self.invalid("cause"))?;
        Ok(match Cause::from_stored(kind, &reason) {
            Cause::Deferred(deferred) if field::<i32>(self.row, "attempts")? == 0 => Cause::Queued(deferred),
            cause => cause,
        })
    }

    fn record(&self, identity: Identity, outbox_row: &Row) -> Result<Option<Record>, Error> {
        let Some(topic) = self.string("topic")? else { return Ok(None) };
        let key: Option<&[u8]> = field(self.row, "record_key")?;
        let json: Option<&str> = field(self.row, "headers")?;
        let json = json.unwrap_or_default();
        let timestamp: Option<i64> = field(self.row, "timestamp_ms")?;
        let timestamp_ms = timestamp.ok_or_else(|| self.invalid("timestamp_ms"))?;
        let committed = field::<ServerTime>(self.row, "commit_time")?.0;
        Ok(Some(Record {
            identity,
            topic: topic.into(),
            key: key.map(Bytes::copy_from_slice),
            value: self.payload(outbox_row)?,
            headers: headers::read(json).ok_or_else(|| self.invalid("headers"))?,
            timestamp_ms,
            is_dated_by_row: timestamp_ms != committed.unix_millis(),
            partition: field(self.row, "partition")?,
        }))
    }

    fn reference(&self) -> Result<Option<Reference>, Error> {
        let Some(hash) = field::<Option<&[u8]>>(self.row, "row_sha256")? else { return Ok(None) };
        let sha256 = hash.try_into().map_err(|_| self.invalid("row_sha256"))?;
        let column: Option<i32> = field(self.row, "payload_column")?;
        let payload_column = column.map(usize::try_from).transpose().map_err(|_| self.invalid("payload_column"))?;
        Ok(Some(Reference { sha256, payload_column }))
    }

    fn payload(&self, outbox_row: &Row) -> Result<Option<Bytes>, Error> {
        if outbox_row.reference.is_some() {
            return Ok(None);
        }
        let Some(column) = field::<Option<i32>>(self.row, "payload_column")? else {
            return Ok(field::<Option<&[u8]>>(self.row, "payload")?.map(Bytes::copy_from_slice));
        };
        let value = usize::try_from(column).ok().and_then(|column| {
            let Ok(Message::Insert(insert)) = &Message::parse(&outbox_row.insert) else { return None };
            insert.new.cells.get(column)?.slice_of(&outbox_row.insert)
        });
        value.map(Some).ok_or_else(|| self.invalid("payload_column"))
    }
}

pub(super) fn outbox(row: &SqlRow) -> Result<TableName, Error> {
    Ok(TableName { schema: field(row, "outbox_schema")?, table: field(row, "outbox_table")? })
}

/// Reads a column of a row.
pub(super) fn field<'a, T: FromSql<'a>>(row: &'a SqlRow, column: &str) -> Result<T, Error> {
    Ok(sql::field(row, column)?)
}

#[cfg(test)]
mod tests {
    use walpost_core::dlq::deferral::Deferred;

    use super::*;

    fn entry(ordinal: u64, insert: Bytes) -> DeadLetter {
        DeadLetter {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal },
            commit_time: walpost_core::time::Timestamp::default(),
            table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() },
            parking_key: None,
            event_id: None,
            cause: Cause::Parked,
            record: None,
            row: Row { insert, ..Row::default() },
        }
    }

    /// Returns the number of entries in each batch.
    fn split(entries: &[DeadLetter]) -> Vec<usize> {
        let batches = Batch::split(entries, Charset::Unicode).unwrap();
        batches.iter().map(|batch| batch.identities.len()).collect()
    }

    #[test]
    fn splits_batches_by_count_size_and_duplicates() {
        let small = |ordinals: &[u64]| ordinals.iter().map(|ordinal| entry(*ordinal, Bytes::new())).collect::<Vec<_>>();
        let half = Bytes::from(vec![0; BATCH_BYTES / 2]);
        let larger = Bytes::from(vec![0; BATCH_BYTES + 1]);
        assert_eq!(split(&small(&(0..1100).collect::<Vec<_>>())), [500, 500, 100]);
        assert_eq!(split(&small(&[0, 1, 0, 0, 2])), [2, 1, 2]);
        assert_eq!(split(&[entry(0, half.clone()), entry(1, half.clone()), entry(2, half.clone())]), [2, 1]);
        assert_eq!(split(&[entry(0, larger.clone()), entry(1, half), entry(2, larger)]), [1, 1, 1]);
    }

    #[test]
    fn each_entry_keeps_its_own_reason() {
        let topics = ["orders", "orders", "billing", "orders"];
        let causes = topics.map(|topic| Cause::Queued(Deferred::behind(topic, false).into()));
        let mut entries = Vec::new();
        for (ordinal, cause) in (0..).zip(&causes) {
            entries.push(DeadLetter { cause: cause.clone(), ..entry(ordinal, Bytes::new()) });
        }
        let batches = Batch::split(&entries, Charset::Unicode).unwrap();
        assert_eq!(batches[0].reasons, causes.map(|cause| cause.stored_reason()));
    }

    #[test]
    fn rejects_oversized_entry_with_its_size() {
        let Err(error) = Batch::split(&[entry(3, Bytes::from(vec![0; MAX_BYTES + 1]))], Charset::Unicode) else {
            panic!("the entry was accepted")
        };
        assert!(error.to_string().contains("1000000001 bytes") && error.needs_operator(), "{error}");
    }

    #[test]
    fn no_two_keys_share_a_queue() {
        let key = |schema: &str, table: &str, route: Option<&'static str>, key: &'static str| {
            let table = TableName { schema: schema.to_owned(), table: table.to_owned() };
            queue(&ParkingKey { table, route: route.map(Bytes::from), key: Bytes::from(key) })
        };
        let mut queues = vec![
            key("a", "b", Some("c"), "d"),
            key("ab", "", Some("c"), "d"),
            key("a", "b", Some("cd"), ""),
            key("a", "b", Some(""), "cd"),
            key("a", "b", Some(""), "d"),
            key("a", "b", None, "d"),
            key("a", "bc", None, "d"),
        ];
        queues.sort();
        queues.dedup();
        assert_eq!(queues.len(), 7);
    }
}
