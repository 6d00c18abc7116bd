//! Stores in `walpost.destination` where the events of a slot or a polled table go, and what the operator has decided.
//!
//! A source has up to two rows. Every release reads the first, which has the sink and its address. The second has the
//! source's *notes* as a JSON object. Unlike the observations in `walpost.publisher`, they can precede the first start.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;

pub(super) const FORMAT_VERSION: i32 = 1;

/// The note with the [`Details`]. The name is part of a stored format.
const DETAILS: &str = "details_1";

/// A sink, as a relay has recorded it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// The value of `sink.type`.
    pub sink: String,
    /// The sink with its address. It equals `sink` if the address is unknown.
    pub place: String,
    /// A hash of what selects the receiver beyond the address, such as a webhook's path.
    pub path: Option<String>,
    /// The ID of the Kafka cluster, or the replication ID of Redis.
    pub cluster: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Details {
    /// The place that they describe. An earlier release changes the first row, and leaves the notes.
    place: String,
    path: Option<String>,
    cluster: Option<String>,
}

impl Destination {
    /// Returns a destination of which only the type is known.
    #[must_use]
    pub fn of_type(sink: &str) -> Self {
        Self { sink: sink.to_owned(), place: sink.to_owned(), path: None, cluster: None }
    }
}

/// Returns the destination of a source, unless none is stored or the role cannot use the table.
pub async fn load(session: &Session, source: &str) -> Result<Option<Destination>, Error> {
    const QUERY: &str = "
        SELECT sink, place, (SELECT place::jsonb ->> $3::text FROM walpost.destination WHERE source = $2) AS details
        FROM walpost.destination WHERE source = $1";
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(None);
    }
    let Some(row) = session.query(QUERY, &[&source, &notes_of(source), &DETAILS]).await?.pop() else { return Ok(None) };
    let mut found = Destination { sink: field(&row, "sink")?, place: field(&row, "place")?, path: None, cluster: None };
    let details: Option<&str> = field(&row, "details")?;
    if let Some(details) = parse_note::<Details>(source, DETAILS, details)?
        && details.place == found.place
    {
        found.path = details.path;
        found.cluster = details.cluster;
    }
    Ok(Some(found))
}

/// Replaces the destination of a source, unless the role cannot use the table. Returns `false` if another process has
/// stored one since the caller loaded `previous`.
///
/// # Errors
/// The session has ended, or the table is locked.
pub async fn replace(
    session: &Session,
    source: &str,
    previous: Option<&Destination>,
    destination: &Destination,
) -> Result<bool, Error> {
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(true);
    }
    let Destination { sink, place, path, cluster } = destination.clone();
    let details = Details { place: place.clone(), path, cluster };
    let statements = format!(
        "{BACKGROUND_WRITE};
         WITH replaced AS (
             INSERT INTO walpost.destination AS stored VALUES ({}, {FORMAT_VERSION}, {}, {})
             ON CONFLICT (source) DO UPDATE
             SET format_version = excluded.format_version, sink = excluded.sink, place = excluded.place
             WHERE stored.place = {}
             RETURNING source)
         {} RETURNING true",
        quote_literal(source),
        quote_literal(&sink),
        quote_literal(&place),
        previous.map_or("NULL".to_owned(), |previous| quote_literal(&previous.place)),
        note_statement(source, DETAILS, &details, "FROM replaced"),
    );
    Ok(!session.text_rows(&statements).await?.is_empty())
}

/// Returns a note of a source, if that is stored.
pub async fn note<T: DeserializeOwned>(session: &Session, source: &str, name: &str) -> Result<Option<T>, Error> {
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(None);
    }
    read_note(session, source, name).await
}

pub(super) async fn read_note<T: DeserializeOwned>(
    session: &Session,
    source: &str,
    name: &str,
) -> Result<Option<T>, Error> {
    let query = "SELECT place::jsonb ->> $2::text AS note FROM walpost.destination WHERE source = $1";
    let Some(row) = session.query(query, &[&notes_of(source), &name]).await?.pop() else { return Ok(None) };
    parse_note(source, name, field(&row, "note")?)
}

/// A note's name has its version, so one that does not fit its type is damaged. It must not count as absent, because it
/// may be a pause.
fn parse_note<T: DeserializeOwned>(source: &str, name: &str, json: Option<&str>) -> Result<Option<T>, Error> {
    let Ok(note) = json.map(serde_json::from_str).transpose() else {
        let removal = format!(
            "UPDATE walpost.destination SET place = (place::jsonb - {})::text WHERE source = {}",
            quote_literal(name),
            quote_literal(&notes_of(source))
        );
        let hint = Hint::new("restore the row. To go on without what the note says, run: ").sql(removal);
        let message = format!("the note {name} of the {source} is damaged");
        let problem = Problem::new(codes::SCHEMA_INCOMPLETE, message).about("walpost.destination").hint(hint);
        return Err(Error::DamagedRecord(Box::new(problem)));
    };
    Ok(note)
}

/// Returns each source that has a destination or a note, with this note if it is readable.
pub async fn all_notes<T: DeserializeOwned>(session: &Session, name: &str) -> Result<Vec<(String, Option<T>)>, Error> {
    const QUERY: &str = "
        SELECT name, (SELECT place::jsonb ->> $2::text FROM walpost.destination WHERE source = $1::text || name) AS note
        FROM (SELECT DISTINCT CASE WHEN starts_with(source, $1) THEN substr(source, length($1) + 1)
                                   ELSE source END AS name
              FROM walpost.destination) AS sources
        ORDER BY name";
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(Vec::new());
    }
    let mut notes = Vec::new();
    for row in session.query(QUERY, &[&notes_of(""), &name]).await? {
        let note: Option<&str> = field(&row, "note")?;
        notes.push((field(&row, "name")?, note.and_then(|json| serde_json::from_str(json).ok())));
    }
    Ok(notes)
}

/// Stores a note, which is an object or an array. `None` removes it. Returns `false` if the role cannot use the table.
///
/// # Errors
/// The session has ended, or the table is locked.
pub async fn store_note<T: Serialize + Sync>(
    session: &Session,
    source: &str,
    name: &str,
    value: Option<&T>,
) -> Result<bool, Error> {
    if !RelayTable::Destination.is_usable(session).await? {
        return Ok(false);
    }
    session.execute_batch(&format!("{BACKGROUND_WRITE}; {}", note_statement(source, name, &value, ""))).await?;
    Ok(true)
}

/// Returns the statement that sets one note, provided that the clause `from` yields a row.
fn note_statement(source: &str, name: &str, value: &impl Serialize, from: &str) -> String {
    format!(
        "INSERT INTO walpost.destination AS notes SELECT {}, {FORMAT_VERSION}, '', {} {from}
         ON CONFLICT (source) DO UPDATE SET place = (notes.place::jsonb || excluded.place::jsonb)::text",
        quote_literal(&notes_of(source)),
        quote_literal(&serde_json::json!({ name: value }).to_string()),
    )
}

pub(super) fn notes_of(source: &str) -> String {
    format!("notes of {source}")
}
