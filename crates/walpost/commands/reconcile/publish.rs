//! Publishes the rows that a reconciliation found missing, while the relay may be running.

use crate::operations::pausing;
use std::cell::Cell;
use std::collections::BTreeMap;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::time::Timestamp;
use walpost_core::wal::inserts::RowKey;
use walpost_core::wal::preview::Preview;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::place_of;
use walpost_postgres::snapshot::row_reader::RowReader;
use walpost_postgres::snapshot::stored::StoredRow;

use super::Reconcile;
use crate::commands::counted;
use crate::commands::resend::{Position, Sender, Spool};
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::reading::preview;
use crate::operations::recovering::continuity::checklist::Checklist;
use crate::operations::recovering::reconcile::Gaps;
use crate::operations::recovering::reconcile::collect::{Table, key_of};
use crate::operations::rows::order;
use crate::operations::setting_up::polled::Polled;
use crate::output;
use crate::progress;

/// The number of rows that one statement makes pending again.
const REQUEUE_ROWS: usize = 5000;

/// Previews or publishes the missing rows, and returns how many it published.
pub(super) async fn missing(
    sql: &sql::Session,
    settings: &Settings,
    tables: &[Table],
    missing: &mut BTreeMap<u32, Vec<RowKey>>,
    checklist: &mut Checklist,
    options: &Reconcile,
    is_agreed: bool,
) -> Result<u64, SetupError> {
    let total = missing.values().map(|rows| rows.len() as u64).sum();
    if total == 0 {
        report!("no event is missing, so there is nothing to publish");
        return Ok(0);
    }
    output::report_warning(Problem::new(
        codes::RECONCILE_OUT_OF_ORDER,
        "consumers receive the missing events out of order, after any later events with the same key",
    ));
    if !is_agreed {
        report!("dry run, nothing was changed; to publish {}, add --yes", counted(total, "event"));
        return Ok(0);
    }
    pausing::refuse_any(sql, settings).await?;
    let subject = format!("{}, missing events {}", settings.outbox_names(), options.selection());
    let entry = Audit::new(settings, options.note.as_deref(), &[]).begin("reconcile", &subject).await;
    if let Some(polled) = requeuing(settings) {
        let count = requeue(polled, sql, &missing.remove(&0).unwrap_or_default()).await?;
        entry.finish(count).await;
        return Ok(count);
    }
    let now = repair::now(sql).await?;
    let mut spool = Spool::new()?;
    for (table, index) in tables.iter().zip(0..) {
        if let Some(keys) = missing.remove(&index) {
            let push = |row: &StoredRow, record: &Record| {
                checklist.tick(&table.outbox.table, &row.event_id);
                spool.push(row.sort_key.unwrap_or_default(), &row.event_id, record)
            };
            collect(sql, settings, table, keys, options, now, push).await?;
        }
    }
    let position = Cell::new(Position::default());
    let mut sender = Sender::open(settings, &position).await?;
    // A new position gives each event a new deduplication ID, because the destination may have seen the old one.
    let positioned = |mut record: Record| {
        record.identity.commit_lsn = place_of(now);
        record
    };
    let spinner = progress::wait("publishing");
    let outcome = sender.send(settings, spool.sorted()?, positioned).await;
    sender.close().await;
    drop(spinner);
    let published = position.get().events;
    entry.end(published, outcome.is_ok()).await;
    if let Err(interruption) = outcome {
        let failure = Problem::new(codes::RECONCILE_PUBLISH_FAILED, "cannot publish all missing events")
            .hint("to publish the rest, run this command again");
        return Err(interruption.into_error(failure).into());
    }
    report!("published {}", counted(published, "event"));
    Ok(published)
}

/// Returns the table if its missing rows are to be made pending again. Such a row would keep its deduplication ID, so
/// for a destination that may discard it, the command publishes it itself.
pub(super) fn requeuing(settings: &Settings) -> Option<Polled<'_>> {
    Polled::of(settings).filter(|_| settings.destination().is_none())
}

/// Makes the missing rows pending, so that a relay publishes them. Returns their number.
async fn requeue(polled: Polled<'_>, sql: &sql::Session, missing: &[RowKey]) -> Result<u64, SetupError> {
    let table = polled.open(sql, None).await?;
    let ids = missing.iter().filter_map(|key| i64::try_from(i128::from_be_bytes(key.to_bytes())).ok());
    let mut ids: Vec<i64> = ids.collect();
    ids.sort_unstable();
    let mut count = 0;
    for ids in ids.chunks(REQUEUE_ROWS) {
        count += table.requeue(sql, ids).await?;
    }
    report!("{} pending again; a running relay publishes them", counted(count, "row"));
    Ok(count)
}

/// Routes one row for each key, and passes it to `push`. Equal rows have equal keys.
async fn collect(
    sql: &sql::Session,
    settings: &Settings,
    table: &Table,
    mut keys: Vec<RowKey>,
    options: &Reconcile,
    now: Timestamp,
    mut push: impl FnMut(&StoredRow, &Record) -> Result<(), CommandError>,
) -> Result<(), SetupError> {
    keys.sort_unstable();
    let mut is_found = vec![false; keys.len()];
    let mut query = table.query.clone();
    if options.gaps != Gaps::Selected {
        query.restrict_to(sql, options.since, options.until).await?;
    }
    query.order = order::for_sending(sql, settings, &query).await?;
    let mut preview = Preview::new(settings.outboxes().clone());
    preview::route(&mut preview, sql, &query.table.relation()).await?;
    preview.set_commit_time(now);
    let mut reader = RowReader::new(settings.connection(), sql.endpoint());
    let mut rows = query.scan(&mut reader).await?;
    while let Some(row) = rows.next().await? {
        let key = key_of(settings, &row);
        let mut equal = keys.partition_point(|other| *other < key)..keys.partition_point(|other| *other <= key);
        if let Some(index) = equal.find(|index| !is_found[*index])
            && let Some(Ok(record)) = preview::route(&mut preview, sql, &row.insert).await?
        {
            is_found[index] = true;
            push(&row, &record)?;
        }
    }
    Ok(())
}
