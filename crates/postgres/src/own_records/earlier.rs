//! Converts what earlier releases have stored in the schema `walpost` into what this one would have stored.
//!
//! The conversion happens at each read, and changes no row. An instance of 0.8.0 goes on reading and writing the old
//! form during a rolling update, and `check`, `status` and the on-call role must get the same answer as the relay
//! without writing.

use walpost_core::time::Timestamp;

use super::history::deletes::{ACCEPT_DELETES, RELATION, reset_micros};
use super::history::facts::Facts;
use super::origin;
use super::statistics::RESET_AT;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;
use crate::xid;

/// Returns the facts of an entry of the audit trail that has only a sentence, as up to version 0.8.0.
pub(super) fn facts_of(operation: &str, subject: &str, note: Option<&str>) -> Option<Facts> {
    match operation {
        "prune" | "retention" => Some(Facts::Prune { table: split_after_table(subject)?.0.to_owned() }),
        "backfill" => {
            let (table, rows) = split_after_table(subject)?;
            let condition = rows.strip_prefix("the rows of condition ").map(str::to_owned);
            Some(Facts::Backfill { table: table.to_owned(), condition })
        }
        "discarded events" => {
            let (topic, since) = subject.rsplit_once(", since ")?;
            Some(Facts::Discarded { topic: topic.to_owned(), since: Timestamp::from_rfc3339(since)?.postgres_micros() })
        }
        "remove" if note == Some("--accept-loss") => Some(Facts::AcceptedLoss { source: subject.to_owned() }),
        _ => None,
    }
}

/// Splits a subject at the first comma that is not part of a quoted name.
fn split_after_table(subject: &str) -> Option<(&str, &str)> {
    const SEPARATOR: &str = ", ";
    let is_outside_quotes = |at: &usize| subject[..*at].matches('"').count().is_multiple_of(2);
    let at = subject.match_indices(SEPARATOR).map(|(at, _)| at).find(is_outside_quotes)?;
    Some((&subject[..at], &subject[at + SEPARATOR.len()..]))
}

/// Returns the condition that an entry of an earlier release counts for the table with the OID `$1` and the name `$2`.
///
/// Such an entry has only its time. But its relay has noted the transaction at which it first saw the present counters.
pub(super) async fn counts_without_counters(session: &Session, is_promoted: bool) -> Result<String, Error> {
    let mut condition = format!(
        "(pruned_before IS NOT NULL OR operation = '{ACCEPT_DELETES}')
         AND coalesce({RELATION} = $1, starts_with(subject, $2 || ', '))
         AND coalesce(finished_at, started_at) >= ({RESET_AT})"
    );
    if is_promoted && RelayTable::Statistics.is_usable(session).await? {
        condition += &format!(
            " AND NOT EXISTS (SELECT FROM walpost.statistics AS seen
                              WHERE seen.relay = entry.relay AND (reset_at <> {} OR {} < since_xid))",
            reset_micros(),
            xid::widened("entry.xmin")
        );
    }
    Ok(condition)
}

/// Returns the time since which drops and erasures are recorded: always, or since the relay's first record.
pub async fn first_recorded(session: &Session, relay: &str) -> Result<Option<Timestamp>, Error> {
    if !origin::is_usable(session).await? {
        return Ok(None);
    }
    // A new setup creates the relay's tables in one transaction. So can a restore, but in the order of their names,
    // which puts `origin` after `dropped` and `erased`. `init` creates `origin` before `erased`.
    let query = "
        SELECT CASE WHEN to_regclass('walpost.origin')
                         < greatest(to_regclass('walpost.dropped'), to_regclass('walpost.erased')) AND (
                        SELECT count(*) = 2 AND count(DISTINCT xmin::text) = 1 FROM pg_attribute
                        WHERE attnum = -1 AND attrelid IN (to_regclass('walpost.origin'), to_regclass('walpost.dead_letter')))
                    THEN '2000-01-01Z' ELSE min(created_at) END
        FROM walpost.origin WHERE relay = $1";
    let row = session.query_one(query, &[&relay]).await?;
    Ok(field::<Option<ServerTime>>(&row, 0)?.map(|time| time.0))
}

/// Unsent rows whose removal the triggers of releases up to 0.7.0 have recorded in the audit trail. They do that until
/// `init` replaces them.
pub(crate) struct RemovedRows {
    pub(crate) count: i64,
    /// The statement by which an operator accepts their loss.
    pub(crate) acceptance: String,
}

/// Returns the rows of a polled source that were removed after the entry with the ID `after`.
pub(crate) async fn removed_rows(session: &Session, source: &str, after: i64) -> Result<Option<RemovedRows>, Error> {
    let source = quote_literal(source);
    let is_open = format!("operation = 'unsent rows removed' AND subject = {source} AND finished_at IS NULL");
    let query = format!("SELECT sum(events)::int8 FROM walpost.history WHERE {is_open} AND id > $1");
    let count: Option<i64> = session.query_value(&query, &[&after]).await?;
    let acceptance = format!("UPDATE walpost.history SET finished_at = now() WHERE {is_open}");
    Ok(count.map(|count| RemovedRows { count, acceptance }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_sentences_of_version_0_8() {
        let table = || r#""a, b".outbox"#.to_owned();
        let since = Timestamp::from_unix_micros(1_769_860_800_123_000).unwrap().postgres_micros();
        for (operation, subject, expected) in [
            ("retention", r#""a, b".outbox, published rows older than 7d"#, Facts::Prune { table: table() }),
            ("backfill", r#""a, b".outbox, all rows"#, Facts::Backfill { table: table(), condition: None }),
            (
                "backfill",
                r#""a, b".outbox, the rows of condition 1f"#,
                Facts::Backfill { table: table(), condition: Some("1f".to_owned()) },
            ),
            (
                "discarded events",
                "outbox.event.order, since 2026-01-31T12:00:00.123000Z",
                Facts::Discarded { topic: "outbox.event.order".to_owned(), since },
            ),
        ] {
            assert_eq!(facts_of(operation, subject, None), Some(expected));
        }
        let accepted = Facts::AcceptedLoss { source: "table public.outbox".to_owned() };
        assert_eq!(facts_of("remove", "table public.outbox", Some("--accept-loss")), Some(accepted));
        assert_eq!(facts_of("remove", "table public.outbox", None), None);
    }
}
