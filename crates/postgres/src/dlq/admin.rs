//! Lets an operator inspect dead letters and mark them for replay or drop.
//!
//! This module only records requests. The relay carries them out, because only it can keep each key in order. Any open
//! entry can be marked. If the relay sends or drops an entry first, the mark has no effect. An operator
//! can delete only entries that were sent or dropped.

mod selection;
mod summary;

use std::time::Duration;

use selection::{MATCHES_FILTER, Parameters, SELECTED};
pub use summary::{Summary, summary};
pub use summary::{Tally, tally};
use tokio_postgres::Row;
use tokio_postgres::types::{PgLsn, ToSql};
use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{Affected, CauseKind, Filter, Listed, Mark, Selection, State, Stored, Wait};
use walpost_core::position::Identity;
use walpost_core::protocol::lsn::Lsn;

use super::row::{COLUMNS, field, outbox};
use super::statements::{IS_DEFERRED, IS_ORDINARY};
use super::store::topics;
use super::text::{self, Charset};
use super::{Error, row};
use crate::admin::inspect;
use crate::client::connection::ConnectionSettings;
use crate::client::server_time::ServerTime;
use crate::client::sql::Session;

/// The timeout for listing or counting entries. An operator is waiting, and the server may have silently gone down.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Long enough to mark the largest DLQ that a relay can create.
const MARK_TIMEOUT: Duration = Duration::from_secs(300);

/// `deadlock_detected`.
const DEADLOCK: &str = "40P01";

/// How many times marking is attempted if it deadlocks with a concurrent update.
const MARK_TRIES: u32 = 5;

/// The columns of [`Listed`].
const LISTED: &str = "
entry.id, entry.state, entry.cause, entry.reason, entry.attempts,
entry.outbox_schema, entry.outbox_table, entry.event_id, entry.route, entry.key, entry.topic,
entry.timeline, entry.commit_lsn, entry.ordinal,
entry.commit_time, entry.first_at, entry.last_at, entry.marked_by, entry.marked_at, entry.ended_at,
CASE WHEN isfinite(entry.first_at) THEN extract(epoch FROM now() - entry.first_at)::float8 ELSE 0 END AS age,
octet_length(entry.relation_message)::bigint + octet_length(entry.insert_message)
    + coalesce(octet_length(entry.payload), 0) AS bytes";

const LIST: &str = "
SELECT {listed} FROM walpost.dead_letter AS entry
WHERE {fits} AND entry.id > $17::bigint AND ($18::text IS NULL OR entry.event_id = $18) {by_key}
ORDER BY entry.id LIMIT $16::bigint";

// Every filter query takes the limit as $16. The count must mention that parameter, but ignores it.
const COUNT: &str = "SELECT count(*) FROM walpost.dead_letter AS entry WHERE {fits} AND ($16::bigint IS NULL OR true)";

const SHOW: &str =
    "SELECT {listed}, {columns} FROM walpost.dead_letter AS entry WHERE entry.relay = $1 AND entry.id = $2";

// An entry that is parked, deferred or marked for replay blocks later entries only if it is blocked itself.
const PREVIEW: &str = "{selected}, classified AS (
    SELECT *,
           queue IS NOT NULL AND NOT is_selected AND state <> 'drop' AS is_other,
           state = 'waiting' AS is_waiting,
           id > max(id) FILTER (WHERE is_selected) OVER (PARTITION BY queue) AS is_later,
           bool_and(state = 'replay' OR is_deferred OR (cause = 'parked' AND marked_at IS NULL))
               FILTER (WHERE NOT is_selected AND state <> 'drop') OVER (PARTITION BY queue ORDER BY id) AS is_unblocked
    FROM entries
), counted AS (
    SELECT outbox_schema, outbox_table, key,
           min(id) FILTER (WHERE is_selected) AS first,
           count(*) FILTER (WHERE is_selected) AS entries,
           sum(count(*) FILTER (WHERE is_other AND NOT is_later AND is_waiting AND NOT is_unblocked))
               OVER same_queue::bigint AS in_front,
           sum(count(*) FILTER (WHERE is_other AND is_later AND is_waiting)) OVER same_queue::bigint AS behind,
           sum(count(*) FILTER (WHERE is_other AND is_later AND is_waiting AND NOT is_unblocked))
               OVER same_queue::bigint AS staying,
           sum(count(*) FILTER (WHERE is_other AND is_later AND is_unblocked)) OVER same_queue::bigint AS following
    FROM classified
    GROUP BY queue, outbox_schema, outbox_table, key
    WINDOW same_queue AS (PARTITION BY queue)
)
SELECT * FROM counted WHERE entries > 0 ORDER BY first";

// Unmarking a parked entry that was never marked also sets `marked_at`, which disables its automatic replay.
//
// A row of a topic's queue is sent in its turn anyway, so a plain replay does not mark it.
//
// `NOT IN` does not match the partial indexes, so the primary key finds the rows whatever the statistics say.
const MARK: &str = "{selected}, done AS (
    UPDATE walpost.dead_letter AS entry
    SET state = $18::text, marked_by = session_user::text || $19::text, marked_at = now(), accepts_changed = $20::bool
    WHERE entry.id = ANY (ARRAY(SELECT id FROM entries WHERE is_selected)) AND entry.state NOT IN ('sent', 'dropped')
    AND NOT (entry.attempts = 0 AND entry.state = 'waiting' AND $18::text = 'replay' AND NOT $20::bool)
    AND ((entry.state, entry.accepts_changed) IS DISTINCT FROM ($18::text, $20::bool)
         OR $18::text = 'waiting' AND entry.cause = 'parked' AND entry.marked_at IS NULL) RETURNING 1
)
SELECT count(*) FROM done";

const ERASE_ENDED: &str = "
WITH done AS (
    DELETE FROM walpost.dead_letter AS entry
    WHERE {fits} AND entry.state IN ('sent', 'dropped') AND ($16::bigint IS NULL OR true) RETURNING 1
)
SELECT count(*) FROM done";

/// An operator's view of one relay's DLQ.
#[derive(Debug)]
pub struct DlqAdmin {
    session: Session,
    relay: String,
    charset: Charset,
}

impl DlqAdmin {
    /// Opens a session.
    ///
    /// # Errors
    /// The database cannot be reached.
    pub async fn connect(connection: &ConnectionSettings, relay: impl Into<String>) -> Result<Self, Error> {
        let session = Session::connect(connection, READ_TIMEOUT).await?;
        let ((), encoding) = tokio::try_join!(session.commit_durably(), inspect::encoding(&session))?;
        let charset = Charset::of(&encoding);
        Ok(Self { session, relay: relay.into(), charset })
    }

    /// Returns the entries that match the filter and have an id greater than `after`, in id order.
    pub async fn list(&self, filter: &Filter, after: i64) -> Result<Vec<Listed>, Error> {
        let parameters = Parameters::new(filter, &self.relay, self.charset);
        let mut all = parameters.of_filter().to_vec();
        let event_id = filter.event_id.as_ref().map(|id| text::write(id.as_bytes(), self.charset));
        all.extend([&after as &(dyn ToSql + Sync), &event_id]);
        // The subquery keeps the planner from walking through the topic queues in the order of their IDs.
        let by_key = format!(
            "AND entry.id = ANY (ARRAY(SELECT id FROM walpost.dead_letter WHERE relay = $1 AND {IS_ORDINARY} AND id > $17))"
        );
        // With stale statistics, it would also read them through an index of the relay, unless no index serves the filter.
        let query = match filter.is_by_key {
            true => sql(&LIST.replace("{fits}", "({fits}) IS TRUE")).replace("{by_key}", &by_key),
            false => sql(LIST).replace("{by_key}", ""),
        };
        self.session.query(&query, &all).await?.iter().map(listed).collect()
    }

    /// Returns the open entry with the lowest ID. Of each topic's queue, it reads only the first row.
    pub async fn oldest_open(&self) -> Result<Option<Listed>, Error> {
        // A listing with a limit of one would read and sort all entries if the statistics are stale.
        let query = format!(
            "WITH RECURSIVE {}, ordinary AS MATERIALIZED (
                 SELECT id FROM walpost.dead_letter WHERE relay = $1 AND {IS_ORDINARY}
             )
             SELECT {LISTED} FROM walpost.dead_letter AS entry
             WHERE entry.id = least((SELECT min(id) FROM heads), (SELECT min(id) FROM ordinary))",
            topics::heads()
        );
        self.session.query(&query, &[&self.relay]).await?.first().map(listed).transpose()
    }

    /// Counts the entries that match the filter, ignoring its limit.
    pub async fn count(&self, filter: &Filter) -> Result<i64, Error> {
        let parameters = Parameters::new(filter, &self.relay, self.charset);
        field(&self.session.query_one(&sql(COUNT), &parameters.of_filter()).await?, "count")
    }

    /// Returns the identities of the entries that a fill or a backfill has written, in any state.
    pub async fn filled_identities(&self) -> Result<Vec<Identity>, Error> {
        let query = "SELECT id, timeline, commit_lsn, ordinal FROM walpost.dead_letter
                     WHERE relay = $1 AND timeline = 0 AND ordinal >= 0";
        let mut rows = self.session.stream(query, &[&self.relay]).await?;
        let mut identities = Vec::new();
        while let Some(row) = rows.next().await? {
            identities.push(row::identity(&row)?);
        }
        Ok(identities)
    }

    /// Returns the full entry with this id, if it exists.
    ///
    /// # Errors
    /// The table cannot be read, or the entry is damaged.
    pub async fn show(&self, id: i64) -> Result<Option<(Listed, DeadLetter)>, Error> {
        let rows = self.session.query(&sql(SHOW), &[&self.relay, &id]).await?;
        let shown = |row: &Row| Ok((listed(row)?, row::read(row)?.1));
        rows.first().map(shown).transpose()
    }

    /// Returns the effect that marking the selection would have on each key.
    pub async fn preview(&self, selection: &Selection) -> Result<Vec<Affected>, Error> {
        let parameters = Parameters::new(&selection.filter, &self.relay, self.charset);
        let mut all = parameters.of_filter().to_vec();
        all.push(&selection.with_those_behind);
        let rows = self.session.query(&sql(PREVIEW), &all).await?;
        rows.iter().map(affected).collect()
    }

    /// Marks entries and returns how many changed. `by` identifies the requester, and is stored after the session's
    /// role.
    pub async fn mark(&self, selection: &Selection, mark: Mark, by: &str) -> Result<i64, Error> {
        let parameters = Parameters::new(&selection.filter, &self.relay, self.charset);
        let by = text::write(format!(" ({by})").as_bytes(), self.charset);
        let (state, accepts_changed) = (mark.state().word(), mark == Mark::ReplayChanged);
        let mut all = parameters.of_filter().to_vec();
        all.extend([&selection.with_those_behind as &(dyn ToSql + Sync), &state, &by, &accepts_changed]);
        self.change(MARK, &all).await
    }

    /// Deletes the sent and dropped entries that match the filter, ignoring its limit, and returns their number.
    pub async fn erase_ended(&self, filter: &Filter) -> Result<i64, Error> {
        self.change(ERASE_ENDED, &Parameters::new(filter, &self.relay, self.charset).of_filter()).await
    }

    /// Runs a statement that changes entries and returns their number.
    async fn change(&self, statement: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<i64, Error> {
        let (statement, mut tries) = (sql(statement), 1);
        loop {
            match self.session.query_one_within(MARK_TIMEOUT, &statement, parameters).await {
                // The relay locks entries in a different order when it records outcomes. The failed statement has
                // changed nothing.
                Err(error) if error.sqlstate() == Some(DEADLOCK) && tries < MARK_TRIES => tries += 1,
                result => return field(&result?, "count"),
            }
        }
    }
}

/// Expands the placeholders in a statement.
fn sql(statement: &str) -> String {
    let sql = statement.replace("{selected}", SELECTED).replace("{fits}", MATCHES_FILTER);
    sql.replace("{listed}", LISTED).replace("{columns}", COLUMNS).replace("{is_deferred}", IS_DEFERRED)
}

fn listed(row: &Row) -> Result<Listed, Error> {
    let id = field(row, "id")?;
    let state = State::from_word(field(row, "state")?).ok_or(Error::Value { id, field: "state" })?;
    let cause = CauseKind::from_word(field(row, "cause")?).ok_or(Error::Value { id, field: "cause" })?;
    let reason = unescaped(row, "reason")?;
    let age: f64 = field(row, "age")?;
    Ok(Listed {
        id,
        state,
        wait: Wait::of_dead_letter(cause, reason.as_deref()),
        cause,
        reason,
        attempts: field::<i32>(row, "attempts")?.into(),
        outbox: outbox(row)?,
        event_id: unescaped(row, "event_id")?,
        route: unescaped(row, "route")?,
        key: unescaped(row, "key")?,
        topic: unescaped(row, "topic")?,
        // The age is negative if the clock was set back.
        age: Some(Duration::try_from_secs_f64(age).unwrap_or_default()),
        stored: stored(row)?,
    })
}

fn stored(row: &Row) -> Result<Stored, Error> {
    Ok(Stored {
        timeline: field(row, "timeline")?,
        commit_lsn: Lsn::new(field::<PgLsn>(row, "commit_lsn")?.into()),
        ordinal: field(row, "ordinal")?,
        commit_time: field::<ServerTime>(row, "commit_time")?.0,
        first_at: field::<ServerTime>(row, "first_at")?.0,
        last_at: field::<ServerTime>(row, "last_at")?.0,
        marked_by: unescaped(row, "marked_by")?,
        marked_at: field::<Option<ServerTime>>(row, "marked_at")?.map(|time| time.0),
        ended_at: field::<Option<ServerTime>>(row, "ended_at")?.map(|time| time.0),
        bytes: field(row, "bytes")?,
    })
}

fn affected(row: &Row) -> Result<Affected, Error> {
    Ok(Affected {
        outbox: outbox(row)?,
        key: unescaped(row, "key")?,
        first: field(row, "first")?,
        entries: field(row, "entries")?,
        in_front: field(row, "in_front")?,
        behind: field(row, "behind")?,
        staying: field(row, "staying")?,
        following: field(row, "following")?,
    })
}

/// Returns the unescaped text of a column, or the stored text if that does not unescape to valid UTF-8.
fn unescaped(row: &Row, column: &str) -> Result<Option<String>, Error> {
    let Some(stored) = field::<Option<&str>>(row, column)? else { return Ok(None) };
    let unescaped = text::read(stored).and_then(|bytes| String::from_utf8(bytes).ok());
    Ok(Some(unescaped.unwrap_or_else(|| stored.to_owned())))
}
