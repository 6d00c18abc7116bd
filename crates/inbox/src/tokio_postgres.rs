//! The inbox for tokio-postgres. It uses only unnamed statements, which PgBouncer supports in transaction mode.

use std::time::{Duration, SystemTime};

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Transaction};

use crate::statements::{Arguments, LATENCY, PRUNE, RECEIVE, RECORD_LATENCY, delivery, epoch_seconds, read_latency};
use crate::{Delivery, Error, Inbox, Latency, Message, SCHEMA};

/// Creates the inbox, or updates its functions. Several instances may call this at the same time.
///
/// # Errors
///
/// Fails if the role cannot create the schema or does not own it, or if the database has a newer format. An upgrade
/// that adds a column also fails if other transactions keep the table locked for 20 seconds.
pub async fn install(client: &Client) -> Result<(), Error> {
    client.batch_execute(SCHEMA).await.map_err(wrap)
}

/// Records a message in the transaction that processes it. Call this before the transaction's other work.
///
/// # Errors
///
/// See [`ErrorKind`](crate::ErrorKind). An error from the server aborts the transaction.
pub async fn receive(transaction: &Transaction<'_>, inbox: &Inbox, message: &Message) -> Result<Delivery, Error> {
    let arguments = Arguments::new(inbox, message);
    let parameters: [(&(dyn ToSql + Sync), Type); 10] = [
        (&arguments.consumer, Type::TEXT),
        (&arguments.message_id, Type::TEXT),
        (&arguments.aggregate_type, Type::TEXT),
        (&arguments.aggregate_id, Type::TEXT),
        (&arguments.sequence, Type::INT8),
        (&arguments.first_sequence, Type::INT8),
        (&arguments.on_gap, Type::TEXT),
        (&arguments.schema_version, Type::INT4),
        (&arguments.known_versions, Type::INT4_ARRAY),
        (&arguments.on_unknown_version, Type::TEXT),
    ];
    let row = transaction.query_typed_one(RECEIVE, &parameters).await.map_err(wrap)?;
    delivery(row.try_get(0).map_err(wrap)?)
}

/// Deletes the consumer's IDs that were recorded more than `older_than` ago, and returns their number. Each batch is
/// one transaction. A later duplicate of a deleted ID counts as a first delivery, unless its sequence is checked.
///
/// # Errors
///
/// Fails if `older_than` is zero, or a query fails. Earlier batches stay deleted.
pub async fn prune(client: &Client, inbox: &Inbox, older_than: Duration) -> Result<u64, Error> {
    let seconds = older_than.as_secs_f64();
    let parameters: [(&(dyn ToSql + Sync), Type); 3] =
        [(&inbox.consumer, Type::TEXT), (&seconds, Type::FLOAT8), (&inbox.prune_batch_rows, Type::INT4)];
    let mut total = 0;
    loop {
        let deleted: i32 = client.query_typed_one(PRUNE, &parameters).await.map_err(wrap)?.try_get(0).map_err(wrap)?;
        total += u64::from(deleted.unsigned_abs());
        if deleted < inbox.prune_batch_rows {
            return Ok(total);
        }
    }
}

/// Records the time since the message's event occurred. Call this after the work, in the transaction in which
/// [`receive`] returned [`Delivery::First`]. It ignores any other message. A time in the future counts as zero latency.
///
/// # Errors
///
/// See [`ErrorKind`](crate::ErrorKind). An error from the server aborts the transaction.
pub async fn record_latency(
    transaction: &Transaction<'_>,
    inbox: &Inbox,
    message: &Message,
    occurred_at: SystemTime,
) -> Result<(), Error> {
    let seconds = epoch_seconds(occurred_at);
    let parameters: [(&(dyn ToSql + Sync), Type); 3] =
        [(&inbox.consumer, Type::TEXT), (&message.id(), Type::TEXT), (&seconds, Type::FLOAT8)];
    transaction.query_typed_one(RECORD_LATENCY, &parameters).await.map(drop).map_err(wrap)
}

/// Reports the latency of the messages that the consumer received in the last `period`, or `None` if it recorded none.
///
/// # Errors
///
/// Fails if `period` is zero or above 1000 years, or the query fails.
pub async fn latency(client: &Client, inbox: &Inbox, period: Duration) -> Result<Option<Latency>, Error> {
    let seconds = period.as_secs_f64();
    let parameters: [(&(dyn ToSql + Sync), Type); 2] = [(&inbox.consumer, Type::TEXT), (&seconds, Type::FLOAT8)];
    let row = client.query_typed_opt(LATENCY, &parameters).await.map_err(wrap)?;
    let Some(row) = row else { return Ok(None) };
    read_latency(|name| row.try_get(name)).map(Some).map_err(wrap)
}

fn wrap(error: tokio_postgres::Error) -> Error {
    let server = error.as_db_error().map(|server| (server.code().code().to_owned(), server.message().to_owned()));
    Error::from_driver(error, server)
}
