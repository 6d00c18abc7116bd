//! Routes rows outside of a relay, for the commands that show, compare or resend events.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::pgoutput::ParseError;
use walpost_core::record::Record;
use walpost_core::router::Input;
use walpost_core::router::own_headers::unique_id;
use walpost_core::wal::preview::Preview;
use walpost_events::redact::matches::without_streaks;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::checks::SlotCondition;
use walpost_postgres::admin::{checks, inspect};
use walpost_postgres::client::error::Phase;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::stored::StoredRow;
use walpost_postgres::wal::describe::describe;
use walpost_postgres::wal::temporary::TemporarySlot;

use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::rows::coverage;
use crate::progress;
use crate::wall_clock::wall_clock;

/// How long to wait for a schema registry. It exceeds the timeout of one request.
const SCHEMA_WAIT: Duration = Duration::from_secs(12);

/// Applies a pgoutput message, and returns its record if it is an event. Describes a new outbox from the catalog.
pub(crate) async fn route(
    preview: &mut Preview,
    sql: &sql::Session,
    message: &Bytes,
) -> Result<Option<Result<Record, RowError>>, SetupError> {
    let started_at = Instant::now();
    let malformed = |error: ParseError| PostgresError::Protocol { phase: Phase::Query, reason: error.to_string() };
    let routed = loop {
        let pending = match without_streaks(|| preview.apply(message)).map_err(malformed)? {
            None | Some(Err(RouteError::Filtered)) => break None,
            Some(Ok(mut record)) => {
                // A resent event needs a new deduplication ID.
                record.headers.retain(|header| unique_id(header).is_none());
                break Some(Ok(record));
            }
            Some(Err(RouteError::Rejected(error))) => break Some(Err(error)),
            Some(Err(RouteError::Pending(pending))) => pending,
        };
        // An event whose subject is missing cannot have been published, which the comparison should report.
        if pending.is_missing {
            break Some(Err(RowError { problem: pending.problem }));
        }
        if started_at.elapsed() >= SCHEMA_WAIT {
            return Err(CommandError::new(Exit::Unreachable, &*pending.problem).into());
        }
        sleep(Duration::from_millis(5)).await;
    };
    if let Some(relation) = preview.undescribed() {
        preview.described(relation, &describe(sql, relation).await?);
    }
    Ok(routed)
}

/// Like [`route`], for a row of a table that the preview knows. The row's time stands for its commit time.
pub(crate) async fn route_stored(
    preview: &mut Preview,
    sql: &sql::Session,
    row: &StoredRow,
) -> Result<Option<Result<Record, RowError>>, SetupError> {
    // Kafka accepts no timestamp before 1970.
    preview.set_commit_time(row.time.filter(|time| time.unix_millis() > 0).unwrap_or_else(wall_clock));
    route(preview, sql, &row.insert).await
}

/// Creates a temporary slot for the transactions from now on. `remedy` is the next step if an outbox is unpublished.
pub(crate) async fn new_slot(
    sql: &sql::Session,
    settings: &Settings,
    remedy: Hint,
) -> Result<TemporarySlot, SetupError> {
    let subject = factory::subject(settings);
    let missing = inspect::missing_tables(sql, &subject.outboxes).await?;
    let publications = coverage::publications(sql, settings).await?;
    if let Some(finding) = checks::unpublished_outbox(&publications, &missing, &subject, SlotCondition::Usable) {
        // The usual remedy repairs a relay's slot, and no such slot is involved.
        return Err(CommandError::refusal(finding.hint(remedy)).into());
    }
    let _spinner = progress::wait("creating a temporary slot, after the running transactions have ended");
    let source = settings.source();
    let slot = TemporarySlot::create(source.connection(), sql.endpoint(), source.publications(), None).await?;
    Ok(slot.with_messages(settings.reads(Input::Messages)))
}
