//! Gives a dead letter the columns that its table has now, so that `dlq replay --changed` reads the row as the stream
//! would send it today.

use bytes::{Bytes, BytesMut};
use walpost_core::dlq::DeadLetter;
use walpost_core::protocol::pgoutput::{Cell, Column, Insert, Message, Relation, Tuple};
use walpost_core::table::TableName;

use super::{Error, RowReader};
use crate::client::identifier::quote_literal;
use crate::snapshot;

/// `REPLICA IDENTITY FULL`, which flags every column as part of the key.
const FULL: u8 = b'f';

/// A column in the catalog.
struct Current {
    name: String,
    type_id: u32,
    type_modifier: i32,
    /// Whether the stream sends it, and the role may read it.
    is_available: bool,
}

/// Returns the dead letter with the table's current columns, to pass to [`RowReader`]. The new columns have no values
/// yet. Returns the dead letter unchanged if the table or a column of its key is gone.
///
/// # Errors
/// The database cannot be reached or did not answer in time.
pub async fn with_current_columns(reader: &mut RowReader, entry: &DeadLetter) -> Result<DeadLetter, Error> {
    let lines = reader.rows_with_retry(&statement(&entry.table)).await.map_err(|source| Error::Rows { source })?;
    let columns: Option<Vec<Current>> = lines.iter().map(|line| parse(line)).collect();
    let mut entry = entry.clone();
    if let Some((relation, insert)) = columns.and_then(|columns| reshaped(&entry, &columns)) {
        entry.row.relation = relation;
        entry.row.insert = insert;
    }
    Ok(entry)
}

/// Column lists (`prattrs`) exist from PostgreSQL 15 on, so the query reads them through `to_jsonb`.
pub(super) fn statement(table: &TableName) -> String {
    let schema = quote_literal(&table.schema);
    let name = quote_literal(&table.table);
    format!(
        "COPY (SELECT '', a.attname, a.atttypid, a.atttypmod,
                      a.attgenerated = '' AND has_column_privilege(c.oid, a.attnum, 'SELECT') AND coalesce((
                          SELECT bool_or(to_jsonb(p) ->> 'prattrs' IS NULL
                                         OR to_jsonb(p) -> 'prattrs' @> to_jsonb(a.attnum))
                          FROM pg_publication_rel p WHERE p.prrelid = c.oid), true)
               FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
               WHERE n.nspname = {schema} AND c.relname = {name} AND a.attnum > 0 AND NOT a.attisdropped
               ORDER BY a.attnum) TO STDOUT"
    )
}

fn parse(line: &[u8]) -> Option<Current> {
    let message = snapshot::insert_of_line(0, line);
    let Ok(Message::Insert(insert)) = Message::parse(&message) else { return None };
    let text = |index: usize| str::from_utf8(insert.new.cells.get(index)?.bytes()?).ok();
    Some(Current {
        name: text(0)?.to_owned(),
        type_id: text(1)?.parse().ok()?,
        type_modifier: text(2)?.parse().ok()?,
        is_available: text(3)? == "t",
    })
}

/// Returns the `Relation` and `Insert` messages with these columns.
fn reshaped(entry: &DeadLetter, current: &[Current]) -> Option<(Bytes, Bytes)> {
    let Ok(Message::Relation(stored)) = Message::parse(&entry.row.relation) else { return None };
    let Ok(Message::Insert(insert)) = Message::parse(&entry.row.insert) else { return None };
    let is_gone = |column: &Column<'_>| current.iter().all(|now| now.name != column.name);
    // A part of the key could select another row.
    let has_lost_key = stored.columns.iter().any(|column| column.flags & 1 == 1 && is_gone(column));
    if current.is_empty() || (has_lost_key && stored.replica_identity != FULL) {
        return None;
    }
    let mut columns = Vec::new();
    let mut cells = Vec::new();
    for Current { name, type_id, type_modifier, is_available } in current {
        let old = stored.columns.iter().zip(&insert.new.cells).find(|(column, _)| column.name == name);
        if old.is_some() || *is_available {
            let flags = old.map_or(0, |(column, _)| column.flags);
            columns.push(Column { flags, name, type_id: *type_id, type_modifier: *type_modifier });
            cells.push(old.map_or(Cell::Unchanged, |(_, cell)| *cell));
        }
    }
    let relation = Relation { columns: columns.into_iter().collect(), ..stored };
    let insert = Insert { relation: insert.relation, new: Tuple { cells: cells.into_iter().collect() } };
    Some((encoded(&Message::Relation(relation)), encoded(&Message::Insert(insert))))
}

fn encoded(message: &Message<'_>) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes.freeze()
}
