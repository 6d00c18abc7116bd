//! Records that some rows of an outbox may have missed the stream, and since when.

use std::time::Duration;

use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::internal::outbox_records::OutboxRecords;
use walpost_postgres::retention::coverage::Periods;

use crate::backends::factory;
use crate::config::Settings;

/// A relay may publish other rows for this long before it notices that an outbox has left its publication.
const NOTICED_WITHIN: Duration = Duration::from_secs(30);

/// The start of a gap about which nothing is known, in microseconds since 2000.
const EARLIEST: i64 = 24 * 3600 * 1_000_000;

/// Records a gap. `last_intact` is when the caller last saw the outbox's rows reach the stream.
pub(crate) async fn record(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    last_intact: Option<Timestamp>,
) -> Result<(), PostgresError> {
    let since = match last_intact {
        Some(time) => time,
        None => earliest_start(sql, settings, &outbox.table).await?,
    };
    OutboxRecords { session: sql, slot: settings.slot() }.mark_interrupted(outbox, since).await
}

/// Returns a time before which a gap cannot have begun, because the relay would have noticed it.
pub(crate) async fn earliest_start(
    sql: &sql::Session,
    settings: &Settings,
    table: &TableName,
) -> Result<Timestamp, PostgresError> {
    let checkpoint = factory::readable_checkpoint(settings).await;
    if let Some(last_commit) = checkpoint.and_then(|checkpoint| checkpoint.commit_time) {
        return Ok(last_commit.before(NOTICED_WITHIN));
    }
    if let Some(periods) = Periods::open(sql, settings.name()).await?
        && let Some(period) = periods.load().await?.into_iter().find(|period| period.table == *table)
    {
        return Ok(period.since);
    }
    Ok(Timestamp::from_postgres_micros(EARLIEST))
}
