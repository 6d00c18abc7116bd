//! PostgreSQL connection helpers for synchronous test code.

use std::future::Future;

use tokio_postgres::{Client, Error, NoTls};

/// Runs a future on a new runtime on this thread. Do not call it from inside another runtime.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("cannot create a Tokio runtime").block_on(future)
}

/// Opens a connection that lives as long as the returned client and the current runtime.
///
/// # Errors
///
/// If the server is unreachable or rejects the connection.
pub async fn connect(url: &str) -> Result<Client, Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    // A connection error surfaces in the client's next call.
    tokio::spawn(async { drop(connection.await) });
    Ok(client)
}
