//! Finds the rows that an operator has dropped or erased, and keeps the records of drops.

use std::collections::BTreeSet;

use walpost_core::dlq::admin::{Filter, State};
use walpost_core::router::outbox::Outbox;
use walpost_core::time::Timestamp;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::dropped::{DroppedRow, Drops};
use walpost_postgres::own_records::erased;
use walpost_postgres::snapshot::{Table, Time};

use super::changes::Changes;
use super::tables::{self, Readable};
use crate::backends::dlq::drop_owner;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::operations::error::SetupError;

/// Returns the relay's records of drops in a table, if it has any.
pub(crate) async fn drops(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    table: &Table,
    shape: &inspect::Table,
) -> Result<Option<Drops>, PostgresError> {
    // The option --by of one command must not change which row a record stands for.
    let time = tables::time_column(settings, outbox, shape, None).unwrap_or_default();
    let unchanged_since = Changes::read(sql, settings, &table.name).await?.unchanged_since();
    Drops::load(sql, &drop_owner(settings), table, &tables::id_path(outbox), time, unchanged_since).await
}

/// Returns the condition that the row `o` was dropped or erased.
pub(crate) async fn condition(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    table: &Table,
    shape: &inspect::Table,
) -> Result<Option<String>, PostgresError> {
    let mut conditions = Vec::from_iter(erased::condition(sql, table, &tables::id_path(outbox)).await?);
    conditions.extend(drops(sql, settings, outbox, table, shape).await?.as_ref().map(Drops::in_table));
    Ok((!conditions.is_empty()).then(|| conditions.join(" OR ")))
}

/// Makes every read of this table leave out the dropped and erased rows.
pub(crate) async fn exclude(
    sql: &sql::Session,
    settings: &Settings,
    outbox: &Outbox,
    table: &mut Table,
    shape: &inspect::Table,
) -> Result<(), PostgresError> {
    if let Some(is_discarded) = condition(sql, settings, outbox, table, shape).await? {
        let filter = table.filter.as_ref().map(|filter| format!("({filter}) AND ")).unwrap_or_default();
        table.filter = Some(format!("{filter}NOT ({is_discarded})"));
    }
    Ok(())
}

/// Records the rows of the dead letters in these states as dropped.
pub(crate) async fn record_drops(sql: &sql::Session, settings: &Settings, states: &[State]) -> Result<(), SetupError> {
    let owner = drop_owner(settings);
    let recorded = owner.recorded(sql).await?;
    let mut admin = AnyDlqAdmin::open(settings).await?;
    let mut rows = Vec::new();
    for entry in admin.all(&Filter { states: states.to_vec(), ..Filter::default() }).await? {
        // A damaged entry can be dropped too, and has no row to describe.
        if !recorded.contains(&entry.event_id.unwrap_or_default())
            && let Ok(Some((_, dead_letter))) = admin.show(entry.id).await
        {
            rows.extend(DroppedRow::of_dead_letter(&dead_letter));
        }
    }
    Ok(owner.record(sql, &rows).await?)
}

/// The records of the dropped rows that a prune may remove. A record goes where its row goes.
#[derive(Debug)]
pub(crate) struct Expiring {
    drops: Option<Drops>,
    table: Table,
    before: Option<Timestamp>,
}

impl Expiring {
    pub(crate) async fn new(
        sql: &sql::Session,
        settings: &Settings,
        outbox: &Outbox,
        readable: &Readable,
        before: Option<Timestamp>,
    ) -> Result<Self, PostgresError> {
        let Readable { table, shape, .. } = readable;
        let drops = drops(sql, settings, outbox, table, shape).await?;
        Ok(Self { drops, table: table.clone(), before: before.filter(|_| table.time != Time::Commit) })
    }

    /// Runs a prune, and then updates the records of the rows that it has removed.
    pub(crate) async fn during<T>(
        &self,
        sql: &sql::Session,
        settings: &Settings,
        is_archived: bool,
        prune: impl Future<Output = Result<T, SetupError>>,
    ) -> Result<T, SetupError> {
        let Some(drops) = &self.drops else { return prune.await };
        let expired = drops.present(sql, &self.table, self.before).await?;
        let pruned = prune.await?;
        let mut remaining = BTreeSet::new();
        if !expired.is_empty() {
            remaining = drops.present(sql, &self.table, self.before).await?;
        }
        let removed: Vec<&String> = expired.difference(&remaining).collect();
        drops.removed(sql, &removed, is_archived, settings.dead_letter().keep_ended()).await?;
        Ok(pruned)
    }
}
