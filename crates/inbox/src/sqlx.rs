//! The inbox for sqlx. It uses only unnamed statements, which PgBouncer supports in transaction mode.

use std::time::Duration;

use sqlx::{Connection as _, Executor as _, PgConnection, PgTransaction};

use crate::statements::{Arguments, PRUNE, RECEIVE, delivery};
use crate::{Delivery, Error, Inbox, Message, SCHEMA};

/// Creates the inbox, or updates its functions. Several instances may call this at the same time.
///
/// # Errors
///
/// Fails if the role cannot create the schema or does not own it, or if the database has a newer format.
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

fn wrap(error: sqlx::Error) -> Error {
    let server = error.as_database_error();
    let server = server.map(|server| (server.code().unwrap_or_default().into_owned(), server.message().to_owned()));
    Error::from_driver(error, server)
}
