//! Counts and removes the expired rows of one outbox that are proven to be published.

pub mod batch;
pub(crate) mod expired;

use walpost_core::rows::{Facts, Reason, State};
use walpost_core::time::Timestamp;

use super::event_id;
use super::other_relays::OtherRelay;
use super::partitions::Partition;
use super::side_effects::SideEffects;
use crate::bounds::Bounds;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{Results, Session, field};
use crate::json_fields::ColumnPath;
use crate::own_records::history::deletes::PRUNE_LOCK;
use crate::row_state::StateSql;
use crate::snapshot::Table;
use crate::xid;

/// What a prune may remove.
#[derive(Debug, Clone, Default)]
pub struct Criteria {
    /// Rows expire if their time is before this. With `None`, all rows have expired.
    pub cutoff: Option<Timestamp>,
    /// Whether the table's time source is usable.
    pub has_time: bool,
    /// The relay has confirmed every transaction that is older than this one.
    pub horizon: u32,
    /// The column for the `id` header.
    pub id_column: ColumnPath,
    /// The distinct event IDs of the table's open dead letters, with an empty one for NULL.
    pub dead_letters: Vec<String>,
}

/// The expired rows, by what happens to them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Rows that are proven to be published.
    pub published: i64,
    /// Rows that the relay has not confirmed yet.
    pub unconfirmed: i64,
    /// Rows from before the period in which the relay has followed the table.
    pub unproven: i64,
    /// Rows that the publication's row filter excludes.
    pub filtered: i64,
    /// Rows with an open dead letter.
    pub dead_letters: i64,
    /// Rows that another relay may still need.
    pub for_other_relays: i64,
    /// The unproven rows that an update may have made pass the filter.
    pub filter_unproven: i64,
}

/// Rows that are about to be removed.
pub struct Removed(pub(crate) Results);

impl Removed {
    /// Returns the next row as JSON. It is empty unless JSON was requested.
    pub async fn next(&mut self) -> Result<Option<String>, Error> {
        self.0.next().await?.map(|row| field(&row, 0)).transpose()
    }
}

impl std::fmt::Debug for Removed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Removed").finish_non_exhaustive()
    }
}

/// Prunes one table. After an error, the session must not be used again.
#[derive(Debug)]
pub struct Pruner<'a> {
    session: &'a Session,
    criteria: Criteria,
    table: &'a Table,
    /// The table with the alias `o`. The other strings are SQL expressions about that row.
    target: String,
    id: String,
    is_expired: String,
    state: String,
    is_released: String,
    /// The groups of leaves that need a statement each.
    parts: Vec<Vec<u32>>,
    side_effects: Option<SideEffects>,
}

impl<'a> Pruner<'a> {
    /// Counts the expired rows of the table, or of one partition.
    pub async fn tally(&self, partition: Option<&Partition>) -> Result<Tally, Error> {
        let selections = match partition {
            Some(_) => vec![self.within(partition)],
            None => Bounds::read_and_split(self.session, &self.parts).await?,
        };
        let mut tally = Tally::default();
        for selection in selections {
            self.add_to_tally(&selection, &mut tally).await?;
        }
        Ok(tally)
    }

    async fn add_to_tally(&self, selection: &str, tally: &mut Tally) -> Result<(), Error> {
        let Self { target, id, is_expired, state, is_released, .. } = self;
        let count = format!(
            "SELECT {state} AS reason, walpost_open_id IS NOT NULL AS is_open, {is_released} AS is_released, count(*) \
             FROM {target} LEFT JOIN unnest($1::text[]) AS walpost_open_id ON walpost_open_id = {id} \
             WHERE {is_expired} AND {selection} GROUP BY 1, 2, 3"
        );
        for row in self.session.query(&count, &[&self.criteria.dead_letters]).await? {
            let in_table = Reason::of_number(field::<i32>(&row, "reason")?.into()).unwrap_or(Reason::NotFollowed);
            let in_dlq = field::<bool>(&row, "is_open")?.then_some(Reason::Failed);
            let reason = Facts { in_table, in_dlq, is_erased: false }.reason();
            let count: i64 = field(&row, "count")?;
            *match reason.state() {
                State::Pending => &mut tally.unconfirmed,
                State::Dead | State::Parked => &mut tally.dead_letters,
                State::Filtered => &mut tally.filtered,
                State::Unproven => &mut tally.unproven,
                _ if !field::<bool>(&row, "is_released")? => &mut tally.for_other_relays,
                State::Published | State::Dropped | State::Erased => &mut tally.published,
            } += count;
            if reason == Reason::FilterUnproven {
                tally.filter_unproven += count;
            }
        }
        Ok(())
    }

    /// Returns the rows of a partition as JSON.
    pub async fn rows_of(&self, partition: &Partition) -> Result<Removed, Error> {
        let read = format!("SELECT row_to_json(o.*)::text FROM {} WHERE {}", self.target, self.within(Some(partition)));
        self.session.stream(&read, &[]).await.map(Removed)
    }

    /// Drops a partition, unless it has changed since it had this many published rows. Returns whether it did.
    ///
    /// # Errors
    /// The role lacks a privilege, or an open transaction has used the table for more than half a second.
    pub async fn drop_partition(&self, partition: &Partition, rows: i64) -> Result<bool, Error> {
        let statement = "SELECT walpost.drop_partition($1::oid::regclass, $2, $3::text::xid)";
        let horizon = self.criteria.horizon.to_string();
        self.session.query_value(statement, &[&partition.id, &rows, &horizon]).await
    }

    /// Finds the rows to delete. The server stores the result, so no snapshot stays open during the pauses.
    pub async fn find(&self) -> Result<(), Error> {
        self.find_among("true").await
    }

    async fn find_among(&self, selection: &str) -> Result<(), Error> {
        let Self { target, id, .. } = self;
        let find = format!(
            "DECLARE expired NO SCROLL CURSOR WITH HOLD FOR \
             SELECT o.ctid::text AS place, {id} AS id, o.tableoid AS leaf FROM {target} WHERE {selection} AND {} \
             AND NOT EXISTS (SELECT FROM unnest($1::text[]) AS walpost_open_id WHERE walpost_open_id = {id})",
            self.is_prunable()
        );
        self.session.execute_batch("CLOSE ALL; SET cursor_tuple_fraction = 1").await?;
        self.session.query(&find, &[&self.criteria.dead_letters]).await.map(drop)
    }

    /// Deletes up to `limit` of the rows that were [found](Self::find), in a transaction that stays open until
    /// [`commit`](Self::commit). Returns `None` if no rows are left.
    ///
    /// # Errors
    /// The rows cannot be deleted.
    pub async fn delete(&self, limit: u64, as_json: bool) -> Result<Option<Removed>, Error> {
        let found = self.session.query(&format!("FETCH {limit} FROM expired"), &[]).await?;
        if found.is_empty() {
            return Ok(None);
        }
        let column = |index: usize| found.iter().map(|row| field(row, index)).collect::<Result<Vec<&str>, Error>>();
        let returned = if as_json { "row_to_json(o.*)::text" } else { "''::text" };
        let delete = format!("DELETE FROM {} RETURNING {returned}", self.found_rows("$1", "$2"));
        self.session.execute_batch("BEGIN; SET LOCAL lock_timeout = '10s'").await?;
        self.session.stream(&delete, &[&column(0)?, &column(1)?]).await.map(|rows| Some(Removed(rows)))
    }

    /// Commits a [deletion](Self::delete), all of whose rows must have been read.
    pub async fn commit(&self) -> Result<(), Error> {
        self.session.execute_batch("COMMIT").await
    }

    /// Returns the table and the condition for the rows that were found at these places and with these IDs. Another row
    /// may have taken the place of one, so all conditions apply again.
    fn found_rows(&self, places: &str, ids: &str) -> String {
        let Self { target, id, .. } = self;
        let is_prunable = self.is_prunable();
        format!(
            "{target} WHERE o.ctid = ANY ({places}::text[]::tid[]) AND {id} = ANY ({ids}::text[]) AND {is_prunable}"
        )
    }

    fn is_prunable(&self) -> String {
        let Self { is_expired, state, is_released, .. } = self;
        format!("{is_expired} AND {state} = {} AND {is_released}", Reason::Settled.number())
    }

    fn within(&self, partition: Option<&Partition>) -> String {
        let Some(Partition { range: (first, last), .. }) = partition else { return "true".to_owned() };
        format!("{} AND {}", self.table.time.compared(">=", *first), self.table.time.compared("<", *last))
    }
}

/// Creates a pruner. It keeps the rows that the other relays still need. The criteria's own horizon is ignored.
#[must_use]
pub fn pruner<'a>(
    session: &'a Session,
    table: &'a Table,
    criteria: Criteria,
    state: StateSql,
    others: &[OtherRelay],
    side_effects: Option<&SideEffects>,
) -> Pruner<'a> {
    let only = if table.is_partitioned { "" } else { "ONLY " };
    let mut is_released = "true".to_owned();
    for OtherRelay { released_xid, has_not_missed, .. } in others {
        is_released.push_str(&format!(" AND {} < {released_xid} AND ({has_not_missed})", xid::of_row()));
    }
    let parts = state.parts.clone();
    let mut state = state.filtered(table.filter.as_deref()).number();
    // The server plans a subquery once, and an expression for each partition.
    if table.is_partitioned {
        state = format!("(SELECT {state})");
    }
    Pruner {
        session,
        table,
        target: format!("{only}{} AS o", quote_table(&table.name)),
        id: event_id(&criteria.id_column),
        is_expired: criteria.cutoff.map_or("true".to_owned(), |cutoff| table.time.compared("<", cutoff)),
        parts,
        state,
        is_released,
        side_effects: side_effects.cloned(),
        criteria,
    }
}

/// Returns how many of the dead letters of these criteria have an ID that no row of the table has.
pub async fn unmatched_dead_letters(session: &Session, table: &Table, criteria: &Criteria) -> Result<i64, Error> {
    if criteria.dead_letters.is_empty() {
        return Ok(0);
    }
    let query = format!(
        "SELECT count(*) FROM unnest($1::text[]) AS walpost_open_id
         WHERE NOT EXISTS (SELECT FROM {} AS o WHERE {} = walpost_open_id)",
        quote_table(&table.name),
        event_id(&criteria.id_column)
    );
    session.query_value(&query, &[&criteria.dead_letters]).await
}

/// Takes the session-level lock that excludes other prunes of the table with this OID, if it is free.
pub async fn try_lock(session: &Session, table: u32) -> Result<bool, Error> {
    session.require_own_backend("a prune")?;
    session.query_value(&format!("SELECT pg_try_advisory_lock({PRUNE_LOCK})"), &[&table]).await
}

/// Releases that lock.
pub async fn unlock(session: &Session, table: u32) -> Result<(), Error> {
    session.query(&format!("SELECT pg_advisory_unlock({PRUNE_LOCK})"), &[&table]).await.map(drop)
}
