//! Reads the publications of the outboxes, and the periods in which the relay has followed them.

use std::collections::BTreeSet;

use walpost_core::continuity::Period;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::admin::inspect::{InsertPath, Publication};
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::continuity::stored_periods;
use walpost_postgres::own_records::horizon;
use walpost_postgres::retention::attachments::Attachments;

use crate::backends::factory;
use crate::config::Settings;

/// Reads the configured publications, as far as they concern the outboxes.
pub(crate) async fn publications(sql: &sql::Session, settings: &Settings) -> Result<Vec<Publication>, PostgresError> {
    let paths = inspect::insert_paths(sql, &factory::subject(settings).outboxes).await?;
    publications_on(sql, settings.source().publications(), &paths).await
}

/// Reads these publications, as far as they concern the outboxes with these insert paths.
pub(crate) async fn publications_on(
    sql: &sql::Session,
    names: &[String],
    paths: &[InsertPath],
) -> Result<Vec<Publication>, PostgresError> {
    // An outbox that is a partition may be published under the name of an ancestor.
    let tables = paths.iter().flat_map(|path| path.ancestors().iter().chain([&path.outbox]));
    let tables: BTreeSet<&str> = tables.map(|table| table.table.as_str()).collect();
    inspect::publications_limited_to(sql, names, &Vec::from_iter(tables)).await
}

/// Returns the slot with which a period was begun.
pub(crate) fn slot_of(period: &Period) -> Option<SlotName> {
    SlotName::new(period.setup.split(' ').next()?).ok()
}

/// Returns the sink type of a period, if it was begun with the configured slot.
pub(crate) fn sink_of<'a>(period: &'a Period, settings: &Settings) -> Option<&'a str> {
    period.setup.split(' ').nth(1).filter(|_| slot_of(period).as_ref() == Some(settings.slot()))
}

/// Returns the attached partitions that a stream includes if it starts at the slot's position or later.
pub(crate) async fn attachments_at_slot(sql: &sql::Session, settings: &Settings) -> Result<Attachments, PostgresError> {
    let mut attachments = Attachments::of_any_stream(sql).await?;
    if !attachments.is_complete()
        && let Some(backlog) = horizon::backlog(sql, settings.slot()).await?
    {
        attachments.add_before(backlog.oldest_xid);
    }
    Ok(attachments)
}

/// Returns the relay's periods. There are none if the role cannot use the table.
pub(crate) async fn periods(sql: &sql::Session, settings: &Settings) -> Result<Vec<Period>, PostgresError> {
    Ok(stored_periods(sql, settings.name()).await?.unwrap_or_default())
}
