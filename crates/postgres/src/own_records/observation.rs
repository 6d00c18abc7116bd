//! The members of `observed` in `walpost.publisher`, in which a relay keeps what it has seen, so that a later start or
//! a command can compare with it.
//!
//! The module that owns a member declares it as one [`Observation`], which ties its name to its type. Both are part of
//! a stored format. The members whose names vary are in [`outbox_records`](super::outbox_records) and
//! [`publisher`](super::publisher).

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_postgres::Row;

use super::publisher::write;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;

/// A member that holds a `T` as JSON. It displays as its name.
#[derive(Debug)]
pub struct Observation<T> {
    name: &'static str,
    value: PhantomData<fn() -> T>,
}

impl<T: Serialize + DeserializeOwned> Observation<T> {
    /// Declares a member.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, value: PhantomData }
    }

    /// Returns what the relay of a source has observed, if that is stored and readable.
    pub async fn load(&self, session: &Session, source: &str) -> Result<Option<T>, Error> {
        if !RelayTable::Publisher.is_usable(session).await? {
            return Ok(None);
        }
        let query = format!("SELECT {} FROM walpost.publisher WHERE source = $1", self.column());
        let Some(row) = session.query(&query, &[&source]).await?.pop() else { return Ok(None) };
        self.read(&row)
    }

    /// Returns the result column that [`read`](Self::read) needs, for a query that has `observed`.
    pub(crate) fn column(&self) -> String {
        format!("(observed -> '{self}')::text AS {self}")
    }

    /// Reads the value from a row. One of another format counts as absent.
    pub(crate) fn read(&self, row: &Row) -> Result<Option<T>, Error> {
        let json: Option<&str> = field(row, self.name)?;
        Ok(json.and_then(|json| serde_json::from_str(json).ok()))
    }

    /// Stores a value, unless the relay has no record, or the record already has that value.
    ///
    /// # Errors
    /// The session has ended, or the table is locked.
    pub async fn store(&self, session: &Session, source: &str, value: &T) -> Result<(), Error> {
        let update = format!(
            "UPDATE walpost.publisher SET observed = observed || member FROM CAST({} AS jsonb) AS member
             WHERE source = {} AND observed <> observed || member",
            self.literal(value),
            quote_literal(source)
        );
        write(session, &update).await
    }

    /// Returns the SQL literal of a JSON object that has only this member.
    pub(crate) fn literal(&self, value: &T) -> String {
        quote_literal(&serde_json::json!({ self.name: value }).to_string())
    }

    /// Returns the SQL by which an operator dismisses a warning that rests on the observation.
    #[must_use]
    pub fn reset_statement(&self, source: &str) -> String {
        format!("UPDATE walpost.publisher SET observed = observed - '{self}' WHERE source = {}", quote_literal(source))
    }
}

impl Observation<BTreeMap<String, usize>> {
    /// Changes the count of one key. Returns `false` if the stored count is not `before`.
    ///
    /// # Errors
    /// The session has ended, or the table is locked.
    pub async fn replace_count(
        &self,
        session: &Session,
        source: &str,
        key: &str,
        before: Option<usize>,
        count: usize,
    ) -> Result<bool, Error> {
        if !RelayTable::Publisher.is_usable(session).await? {
            return Ok(false);
        }
        let name = quote_literal(self.name);
        let key = quote_literal(key);
        let update = format!(
            "{BACKGROUND_WRITE};
             UPDATE walpost.publisher
             SET observed = observed
                 || jsonb_build_object({name}, coalesce(observed -> {name}, '{{}}') || jsonb_build_object({key}, {count}))
             WHERE source = {} AND observed -> {name} ->> {key} IS NOT DISTINCT FROM {}
             RETURNING true",
            quote_literal(source),
            before.map_or("NULL".to_owned(), |before| format!("'{before}'")),
        );
        Ok(!session.text_rows(&update).await?.is_empty())
    }
}

impl<T> fmt::Display for Observation<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
