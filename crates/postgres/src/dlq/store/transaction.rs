//! Runs several statements of the store in one transaction.

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio_postgres::Row;

use super::{Session, SqlError, Statement};

/// When the statements go to the server.
#[derive(Debug, Clone, Copy)]
pub(super) enum Sending {
    /// Each waits for the previous result, so that only one statement's parameters are encoded at a time.
    InTurn,
    /// All go together, so that the server runs them while the relay's thread is busy with other work.
    AtOnce,
}

pub(super) async fn transact(session: &Session, statements: &[Statement<'_>]) -> Result<Vec<Row>, SqlError> {
    let mut rows = Vec::new();
    session.begin().await?;
    for (statement, parameters) in statements {
        rows.extend(session.query_bare(statement, parameters).await?);
    }
    session.commit().await?;
    Ok(rows)
}

/// After an error, the server skips the later statements and takes the `COMMIT` for a rollback.
pub(super) async fn transact_at_once(session: &Session, statements: &[Statement<'_>]) -> Result<Vec<Row>, SqlError> {
    let without_rows = |result: Result<(), SqlError>| result.map(|()| Vec::new());
    // Each request is sent when it is first polled, which happens in this order.
    let mut requests = vec![session.begin().map(without_rows).boxed()];
    for (statement, parameters) in statements {
        requests.push(session.query_bare(statement, parameters).boxed());
    }
    requests.push(session.commit().map(without_rows).boxed());
    let mut rows = Vec::new();
    for result in join_all(requests).await {
        rows.extend(result?);
    }
    Ok(rows)
}
