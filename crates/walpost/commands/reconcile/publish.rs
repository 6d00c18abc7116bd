//! Publishes the rows that a reconciliation found missing, while the relay may be running.
//!
//! It uses no Kafka transaction, and touches neither the checkpoint nor the DLQ.

use std::collections::BTreeMap;
use std::time::Duration;

use walpost_core::dlq::{OnBadRow, OnClosedRoute, Policy};
use walpost_core::position::{NO_TIMELINE, SystemIdentifier};
use walpost_core::time::Timestamp;
use walpost_core::wal::inserts::RowKey;
use walpost_core::wal::session::{self, Cause, Session};
use walpost_core::wal::startup::ServerState;
use walpost_postgres::client::sql;
use walpost_postgres::internal::reads::wall_time;
use walpost_postgres::snapshot::{Cursor, Ordered, RowFilter, Selection, Time, place_of};

use crate::backends::factory;
use crate::backends::sink::SelectedSink;
use crate::commands::counted;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::setup::SetupError;
use crate::operations::tables::Readable;
use crate::progress;
use crate::runtime::driver::{Clock, Workers, describer_for};
use crate::runtime::signals::Stop;
use crate::runtime::table_session::{self, Context, describe_cause, seed};
use crate::telemetry::log;
use crate::telemetry::status::SharedStatus;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Previews or publishes the missing rows, and returns how many it published.
pub(super) async fn missing(
    sql: &sql::Session,
    settings: &Settings,
    (tables, mut missing): (&[Readable], BTreeMap<u32, Vec<RowKey>>),
    since: Timestamp,
    is_agreed: bool,
) -> Result<u64, SetupError> {
    let total = missing.values().map(|rows| rows.len() as u64).sum();
    if total == 0 {
        say!("no event is missing, so there is nothing to publish");
        return Ok(0);
    }
    say!(
        "warning: [reconcile_out_of_order] consumers receive the missing events out of order, after any later events \
         with the same key"
    );
    if !is_agreed {
        say!("dry run, nothing was changed; to publish {}, add --yes", counted(total, "event"));
        return Ok(0);
    }
    if let Some(polled) = super::poll::requeuing(settings) {
        return super::poll::requeue(polled, sql, &missing.remove(&0).unwrap_or_default()).await;
    }
    log::start(settings.log());
    let stop = Stop::listen().map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    let sink = SelectedSink::open_without_transactions(settings);
    let mut sink = sink.map_err(|failure| CommandError::because(Exit::SinkRefused, failure))?;
    let published = async {
        let mut published = 0;
        for (readable, rows) in
            tables.iter().zip(0..).filter_map(|(table, index)| Some((table, missing.remove(&index)?)))
        {
            published += publish(sql, (settings, &mut sink, stop.clone()), readable, rows, since).await?;
        }
        Ok::<_, SetupError>(published)
    };
    let published = published.await;
    sink.close(CLOSE_TIMEOUT).await;
    published.inspect(|published| say!("published {}", counted(*published, "event")))
}

/// Publishes these rows of one table, in the order of its time column.
async fn publish(
    sql: &sql::Session,
    (settings, sink, stop): (&Settings, &mut SelectedSink, Stop),
    readable: &Readable,
    rows: Vec<RowKey>,
    since: Timestamp,
) -> Result<u64, SetupError> {
    let Time::Column(column) = &readable.table.time else { return Ok(0) };
    let (connection, clock, seed) = (settings.source().connection(), Clock::start(), seed());
    let position = place_of(walpost_postgres::admin::repair::now(sql).await?);
    // The checkpoint is never stored. Asking for the server's history would need a replication connection.
    let server = ServerState {
        system: SystemIdentifier(0),
        timeline: NO_TIMELINE,
        history: None,
        flushed: position,
        in_recovery: false,
        database: String::new(),
    };
    let template = factory::checkpoint_at(settings, position, None, None, &server);
    let bar = progress::start("publishing", Some(rows.len() as u64));
    let selection = Selection::since(column, wall_time(sql, since, readable.zone.as_deref()).await?);
    let start = Cursor::new(position, Vec::new(), 0);
    let read = Ordered::open(connection, sql.endpoint(), &readable.table, &selection, start).await?;
    let (rows, exhausted, cursors) = read.into_rows(RowFilter::only(rows.into(), readable.key.clone()));
    let checkpointer =
        table_session::progress_only(template, move |done| bar.set_position(cursors.advance_to(done.position).rows));
    let workers = Workers { checkpointer, describer: describer_for(settings, sql.endpoint(), seed), letters: None };
    let configured = table_session::session_settings(settings);
    let poison = Policy { on_bad_row: OnBadRow::Stop, on_closed_route: OnClosedRoute::Hold, ..configured.poison };
    let start = session::Start::at(position, NO_TIMELINE, seed);
    let session_settings = session::Settings { poison, grouping: None, ..configured };
    let mut session = Session::new(session_settings, settings.outboxes().clone(), start, clock.now());
    let server_gone = async { drop(table_session::server_gone(sql, settings).await) };
    let context = Context { settings, status: &SharedStatus::new(clock), stop, server_gone };
    let (driven, is_complete) = table_session::publish(&mut session, (rows, exhausted), sink, workers, context).await;
    let (exit, cause) = match (driven.sink_verdict, &driven.end.cause) {
        (None, Cause::Stopped) if is_complete => return Ok(session.counters().events),
        (Some(failure), _) => (sink.exit(), failure.reason),
        (None, cause @ Cause::Stopped) => (Exit::ForcedStop, describe_cause(cause)),
        (None, cause @ (Cause::SourceLost | Cause::Silent)) => (Exit::Unreachable, describe_cause(cause)),
        (None, cause) => (Exit::BadRow, describe_cause(cause)),
    };
    let message = format!(
        "[reconcile_publish_failed] cannot publish all missing events of {}: {cause}; run this command again to \
         publish the rest",
        readable.table.name
    );
    Err(CommandError::with_message(exit, message).into())
}
