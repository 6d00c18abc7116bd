//! The inbox for sqlx. It uses only unnamed statements, which PgBouncer supports in transaction mode.

use std::time::{Duration, SystemTime};

use sqlx::{Connection as _, Executor as _, PgConnection, PgTransaction, Row as _};

use crate::statements::{Arguments, LATENCY, PRUNE, RECEIVE, RECORD_LATENCY, delivery, epoch_seconds, read_latency};
use crate::{Delivery, Error, Inbox, Latency, Message, SCHEMA};

/// Creates the inbox, or updates its functions. Several instances may call this at the same time.
///
/// # Errors
///
/// Fails if the role cannot create the schema or does not own it, or if the database has a newer format. An upgrade
/// that adds a column also fails if other transactions keep the table locked for 20 seconds.
pub async fn install(connection: &mut PgConnection) -> Result<(), Error> {
    connection.execute(sqlx::raw_sql(SCHEMA)).await.map(drop).map_err(wrap)
}

/// Records a message in the transaction that processes it. Call this before the transaction's other work.
///
/// # Errors
///
/// See [`ErrorKind`](crate::ErrorKind). An error from the server aborts the transaction.
pub async fn receive(transaction: &mut PgTransaction<'_>, inbox: &Inbox, message: &Message) -> Result<Delivery, Error> {
    let arguments = Arguments::new(inbox, message);
    let query = sqlx::query_scalar(RECEIVE)
        .persistent(false)
        .bind(arguments.consumer)
        .bind(arguments.message_id)
        .bind(arguments.aggregate_type)
        .bind(arguments.aggregate_id)
        .bind(arguments.sequence)
        .bind(arguments.first_sequence)
        .bind(arguments.on_gap)
        .bind(arguments.schema_version)
        .bind(arguments.known_versions)
        .bind(arguments.on_unknown_version);
    let result: String = query.fetch_one(&mut **transaction).await.map_err(wrap)?;
    delivery(&result)
}

/// Deletes the consumer's IDs that were recorded more than `older_than` ago, and returns their number. Each batch is
/// one transaction. A later duplicate of a deleted ID counts as a first delivery, unless its sequence is checked.
///
/// # Errors
///
/// Fails if `older_than` is zero, or a query fails. Earlier batches stay deleted.
pub async fn prune(connection: &mut PgConnection, inbox: &Inbox, older_than: Duration) -> Result<u64, Error> {
    let mut total = 0;
    loop {
        // sqlx parses and executes in separate round trips. The transaction keeps both on one server connection.
        let mut transaction = connection.begin().await.map_err(wrap)?;
        let query = sqlx::query_scalar(PRUNE)
            .persistent(false)
            .bind(&inbox.consumer)
            .bind(older_than.as_secs_f64())
            .bind(inbox.prune_batch_rows);
        let deleted: i32 = query.fetch_one(&mut *transaction).await.map_err(wrap)?;
        transaction.commit().await.map_err(wrap)?;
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
    transaction: &mut PgTransaction<'_>,
    inbox: &Inbox,
    message: &Message,
    occurred_at: SystemTime,
) -> Result<(), Error> {
    let query = sqlx::query(RECORD_LATENCY)
        .persistent(false)
        .bind(&inbox.consumer)
        .bind(message.id())
        .bind(epoch_seconds(occurred_at));
    query.execute(&mut **transaction).await.map(drop).map_err(wrap)
}

/// Reports the latency of the messages that the consumer received in the last `period`, or `None` if it recorded none.
///
/// # Errors
///
/// Fails if `period` is zero or above 1000 years, or the query fails.
pub async fn latency(connection: &mut PgConnection, inbox: &Inbox, period: Duration) -> Result<Option<Latency>, Error> {
    // As in `prune`, the transaction keeps both round trips on one server connection.
    let mut transaction = connection.begin().await.map_err(wrap)?;
    let query = sqlx::query(LATENCY).persistent(false).bind(&inbox.consumer).bind(period.as_secs_f64());
    let row = query.fetch_optional(&mut *transaction).await.map_err(wrap)?;
    transaction.commit().await.map_err(wrap)?;
    let Some(row) = row else { return Ok(None) };
    read_latency(|name| row.try_get(name)).map(Some).map_err(wrap)
}

fn wrap(error: sqlx::Error) -> Error {
    let server = error.as_database_error();
    let server = server.map(|server| (server.code().unwrap_or_default().into_owned(), server.message().to_owned()));
    Error::from_driver(error, server)
}
