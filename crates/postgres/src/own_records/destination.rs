//! Stores in `walpost.destination` where the events of a slot or a polled table go.

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;

const FORMAT_VERSION: i32 = 1;

/// A sink, as a relay has recorded it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// The value of `sink.type`.
    pub sink: String,
    /// The sink with its address.
    pub place: String,
}

/// Returns the destination of a source, unless none is stored or the role cannot use the table.
pub async fn load(session: &Session, source: &str) -> Result<Option<Destination>, Error> {
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(None);
    }
    let rows = session.query("SELECT sink, place FROM walpost.destination WHERE source = $1", &[&source]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    Ok(Some(Destination { sink: field(row, "sink")?, place: field(row, "place")? }))
}

/// Stores the destination of a source, unless the role cannot use the table.
///
/// # Errors
/// The session has ended, or the table is locked.
pub async fn store(session: &Session, source: &str, destination: &Destination) -> Result<(), Error> {
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(());
    }
    let source = quote_literal(source);
    let sink = quote_literal(&destination.sink);
    let place = quote_literal(&destination.place);
    let statements = format!(
        "{BACKGROUND_WRITE};
         INSERT INTO walpost.destination VALUES ({source}, {FORMAT_VERSION}, {sink}, {place})
         ON CONFLICT (source) DO UPDATE
         SET format_version = excluded.format_version, sink = excluded.sink, place = excluded.place"
    );
    session.execute_batch(&statements).await
}
