//! Answers in which order a key's rows committed, as far as the table shows it.

use walpost_core::rows::Sequence;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Time;
use walpost_postgres::snapshot::stored::{Order, RowQuery};

use super::changes::Changes;
use crate::config::Settings;

/// Returns the best order for the selected rows. It starts with [`Order::Commit`] only if that is the stream's order.
pub(crate) async fn best(
    sql: &sql::Session,
    settings: &Settings,
    query: &RowQuery,
) -> Result<Vec<Order>, PostgresError> {
    let mut order = by_columns(sql, settings, query).await?;
    if settings.is_polling() || !repair::has_commit_timestamps(sql).await? {
        return Ok(order);
    }
    let writers = query.writers(sql).await?;
    let updated = Changes::read(sql, settings, &query.table.name).await?.updated(writers.oldest_xid);
    let has_serial = matches!(order[..], [Order::Integer(_)]);
    if Sequence::choose(writers.has_commit_times, updated, has_serial) == Sequence::Commit {
        order.insert(0, Order::Commit);
    }
    Ok(order)
}

/// Like [`best`], but falls back on the transaction IDs if nothing else shows an order.
pub(crate) async fn for_sending(
    sql: &sql::Session,
    settings: &Settings,
    query: &RowQuery,
) -> Result<Vec<Order>, PostgresError> {
    let order = best(sql, settings, query).await?;
    Ok(if order.is_empty() { vec![Order::Transaction] } else { order })
}

/// Returns the order that the columns show, which an index can supply and an archive keeps. In poll mode, it is exact.
pub(crate) async fn by_columns(
    sql: &sql::Session,
    settings: &Settings,
    query: &RowQuery,
) -> Result<Vec<Order>, PostgresError> {
    let serial = match settings.is_polling() {
        true => table_shape(sql, &query.table.name).await?.map(|shape| settings.poll().id_of(&shape).to_owned()),
        false => query.serial_column(sql).await?,
    };
    Ok(match (serial, &query.table.time) {
        (Some(name), _) => vec![Order::Integer(name)],
        (None, Time::Column(name)) => vec![Order::Time(name.clone())],
        (None, Time::Commit) => Vec::new(),
    })
}
