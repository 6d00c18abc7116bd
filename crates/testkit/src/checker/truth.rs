//! The expected records, derived from the rows that the database holds at the end of a test.

use std::collections::BTreeMap;

use tokio_postgres::Row;
use tokio_postgres::types::Type;

use crate::consumer::Header;
use crate::workload::connection::{block_on, connect};

/// The record that a committed row must become.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The row's `id` as text, which the `id` header carries.
    pub id: String,
    /// The topic.
    pub topic: String,
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value; `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// All headers, in order.
    pub headers: Vec<Header>,
    /// The row's position among the rows of its key, if known.
    pub sequence: Option<i64>,
    /// The record's timestamp in milliseconds since the Unix epoch, if known.
    pub timestamp_ms: Option<i64>,
    /// Whether the row was deliberately made undeliverable, or `None` if its table does not record that.
    pub is_misfit: Option<bool>,
}

/// An error from reading the committed rows.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The connection or the query failed.
    #[error("cannot read the committed rows")]
    Postgres(#[from] tokio_postgres::Error),
    /// Two rows have the same id, so their records cannot be distinguished.
    #[error("two committed rows have the id {0}")]
    DoubleId(String),
}

/// The set of records that must arrive.
#[derive(Clone, Debug, Default)]
pub struct Truth {
    rows: BTreeMap<String, Expected>,
    partitions: BTreeMap<String, i32>,
}

impl Truth {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the expected records with a query.
    ///
    /// The query must return the columns `id`, `topic` and `key` (text), `value` (bytea) and `seq` (bigint). It may
    /// also return `timestamp_ms` (bigint), `is_misfit` (boolean), and `header.NAME` (text) for each header `NAME`.
    /// Those headers follow the `id` header in column order.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Postgres`] if the server is unreachable or rejects the query, or if a column is missing or
    /// has the wrong type. Returns [`ReadError::DoubleId`] if two rows have the same id.
    pub fn read(url: &str, query: &str) -> Result<Self, ReadError> {
        let mut truth = Self::new();
        truth.extend(url, query)?;
        Ok(truth)
    }

    /// Adds the rows of another query, which has the columns described in [`Truth::read`].
    ///
    /// # Errors
    ///
    /// The same as for [`Truth::read`].
    pub fn extend(&mut self, url: &str, query: &str) -> Result<(), ReadError> {
        let rows = block_on(async {
            let client = connect(url).await?;
            client.query(query, &[]).await
        })?;
        rows.iter().try_for_each(|row| self.add(expected(row)?))
    }

    /// Adds a row.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::DoubleId`] if the set already has a row with this id.
    pub fn add(&mut self, row: Expected) -> Result<(), ReadError> {
        match self.rows.insert(row.id.clone(), row) {
            None => Ok(()),
            Some(double) => Err(ReadError::DoubleId(double.id)),
        }
    }

    /// Sets a topic's partition count, so that each key is expected on the partition that Kafka's own clients would
    /// choose.
    #[must_use]
    pub fn with_partitions(mut self, topic: &str, count: i32) -> Self {
        self.partitions.insert(topic.to_owned(), count);
        self
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the rows, ordered by id.
    pub fn rows(&self) -> impl Iterator<Item = &Expected> {
        self.rows.values()
    }

    pub(super) fn row(&self, id: &str) -> Option<&Expected> {
        self.rows.get(id)
    }

    pub(super) fn partitions(&self, topic: &str) -> Option<i32> {
        self.partitions.get(topic).copied()
    }
}

/// Streams the rows of a query to `take` in order, through a cursor, so the result may have any size. The query has the
/// columns described in [`Truth::read`].
///
/// # Errors
///
/// Returns [`ReadError::Postgres`] in the same cases as [`Truth::read`].
pub fn for_each_row(url: &str, query: &str, mut take: impl FnMut(&Expected)) -> Result<(), ReadError> {
    block_on(async {
        let client = connect(url).await?;
        client.batch_execute(&format!("BEGIN; DECLARE rows NO SCROLL CURSOR FOR {query}")).await?;
        loop {
            let rows = client.query("FETCH 5000 FROM rows", &[]).await?;
            if rows.is_empty() {
                return Ok(());
            }
            for row in &rows {
                take(&expected(row)?);
            }
        }
    })
}

fn expected(row: &Row) -> Result<Expected, tokio_postgres::Error> {
    let id: String = row.try_get("id")?;
    let mut headers = vec![("id".to_owned(), Some(id.clone().into_bytes()))];
    for (index, column) in row.columns().iter().enumerate() {
        if let Some(name) = column.name().strip_prefix("header.") {
            let value: Option<String> = row.try_get(index)?;
            headers.push((name.to_owned(), value.map(String::into_bytes)));
        }
    }
    let has =
        |name: &str, kind: Type| row.columns().iter().any(|column| column.name() == name && *column.type_() == kind);
    let key: Option<String> = row.try_get("key")?;
    Ok(Expected {
        id,
        topic: row.try_get("topic")?,
        key: key.map(String::into_bytes),
        value: row.try_get("value")?,
        headers,
        sequence: row.try_get("seq")?,
        timestamp_ms: if has("timestamp_ms", Type::INT8) { row.try_get("timestamp_ms")? } else { None },
        is_misfit: if has("is_misfit", Type::BOOL) { row.try_get("is_misfit")? } else { None },
    })
}
