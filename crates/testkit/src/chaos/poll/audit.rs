//! Compares the records with the committed events, and checks the state in which the relays left the outbox.

use std::fmt;

use super::Error;
use super::stage::PARTITIONS;
use super::writers::{DROPPED, NEVER_DUE, PLAIN, SCHEDULED};
use crate::checker::{Cases, Census, Repeats, Verdict, for_each_row};
use crate::servers::PostgresEndpoint;

/// The results of the checks at the end of a run.
#[derive(Debug)]
pub struct Findings {
    /// The events that were lost, reordered or altered. A record is a phantom if its event was rolled back, was
    /// dropped, or is not due.
    pub verdict: Verdict,
    /// Rows that are due, but are still pending or dead.
    pub unsent: Cases,
    /// Valid rows that became dead, or whose `attempt_count` rose, at any time.
    pub failed: Cases,
    /// Scheduled rows that were marked as sent before their time.
    pub early: Cases,
    /// Each kind of event, with the number that were committed.
    pub kinds: Vec<String>,
}

impl Findings {
    /// Returns whether every check passed.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.verdict.is_clean(Repeats::Allowed) && self.problems().iter().all(|(_, cases)| cases.is_empty())
    }

    fn problems(&self) -> [(&'static str, &Cases); 7] {
        [
            ("lost", &self.verdict.lost),
            ("out of order", &self.verdict.out_of_order),
            ("altered", &self.verdict.altered),
            ("published but rolled back, dropped or not due", &self.verdict.phantom),
            ("left unsent", &self.unsent),
            ("valid rows failed", &self.failed),
            ("sent early", &self.early),
        ]
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "rows committed: {}", self.kinds.join(", "))?;
        writeln!(f, "rows to publish: {}; records received: {}", self.verdict.committed, self.verdict.received)?;
        for (name, cases) in self.problems() {
            writeln!(f, "{name}: {}", cases.count())?;
            cases.examples().iter().try_for_each(|example| writeln!(f, "  {example}"))?;
        }
        Ok(())
    }
}

/// Checks the records in `census` against the database.
pub(super) fn audit(server: &PostgresEndpoint, database: &str, census: Census) -> Result<Findings, Error> {
    let mut audit = census.audit(PARTITIONS).with_late_duplicates();
    for_each_row(&server.url(database), &expected_records(), |row| audit.take(row))?;
    let lines = |query: &str| server.psql(database, query).map(|rows| rows.concat());
    let cases = |query: &str| lines(query).map(Cases::from_iter);
    Ok(Findings {
        verdict: audit.finish(),
        unsent: cases(&unsent())?,
        failed: cases(&format!(
            "SELECT format('row %s: %s after %s attempts: %s', id, status, attempt_count, last_error) FROM failure \
             WHERE kind IN ('{PLAIN}', '{SCHEDULED}', '{NEVER_DUE}')"
        ))?,
        early: cases(
            "SELECT format('row %s: sent at %s, due at %s', id, sent_at, not_before) \
             FROM event JOIN outbox USING (message_id) WHERE not_before IS NOT NULL AND sent_at < not_before",
        )?,
        kinds: lines("SELECT count(*) || ' ' || kind FROM event GROUP BY kind ORDER BY count(*) DESC, kind")?,
    })
}

/// Returns a query that describes the unsent rows, oldest first.
pub(super) fn unsent() -> String {
    format!(
        "SELECT format('row %s (%s, key %s/%s): %s, %s attempts, next at %L, error %L', id, event_type, \
         aggregate_type, aggregate_id, status, attempt_count, next_attempt_at, last_error) \
         FROM outbox WHERE status <> 'sent' AND event_type <> '{NEVER_DUE}' ORDER BY id"
    )
}

/// Returns the query for [`for_each_row`]. A scheduled row gets no sequence number, because it joins its key's order
/// only when it is due.
fn expected_records() -> String {
    let dropped = DROPPED.join("', '");
    format!(
        r#"SELECT message_id::text AS id, 'outbox.event.' || aggregate_type AS topic, aggregate_id AS key,
             convert_to(payload::text, 'UTF8') AS value, CASE WHEN not_before IS NULL THEN seq END AS seq,
             floor(extract(epoch FROM occurred_at) * 1000)::bigint AS timestamp_ms,
             kind AS "header.event_type", '1' AS "header.schema_version",
             NULL::text AS "header.correlation_id", NULL::text AS "header.causation_id"
           FROM event WHERE kind NOT IN ('{NEVER_DUE}', '{dropped}')
           ORDER BY aggregate_type COLLATE "C", aggregate_id COLLATE "C", event.seq"#
    )
}

#[cfg(test)]
mod tests {
    use super::super::writers::{SCHEMA, write};
    use super::*;
    use crate::checker::partition_of;
    use crate::consumer::Received;
    use crate::servers::{Database, Row, shared_postgres};

    const MIGRATIONS: [&str; 2] = [
        include_str!("../../../../../migrations/0009_polling_outbox.sql"),
        include_str!("../../../../../migrations/0011_enqueue.sql"),
    ];

    /// Writes five rows with one key: a scheduled row, three ordinary rows, and one that is rolled back. Marks the
    /// committed rows as sent, and returns the records of all five.
    fn published() -> (Database, [Received; 5]) {
        let database = shared_postgres().fresh_database("audit").unwrap();
        let (scheduled, plain) = (write(0, SCHEDULED), write(0, PLAIN));
        let script = format!(
            "{}{SCHEMA}; {scheduled}; {plain}; {plain}; {plain}; BEGIN; {plain};
             SELECT message_id, event_type, payload, floor(extract(epoch FROM occurred_at) * 1000)
               FROM outbox ORDER BY id;
             ROLLBACK; UPDATE outbox SET status = 'sent', sent_at = coalesce(next_attempt_at, now())",
            MIGRATIONS.concat()
        );
        let records: Vec<Received> = database.psql(&script).unwrap().iter().map(record).collect();
        (database, records.try_into().unwrap())
    }

    fn record(row: &Row) -> Received {
        let header = |name: &str, value: Option<&str>| (name.to_owned(), value.map(Vec::from));
        Received {
            topic: "outbox.event.order".to_owned(),
            partition: partition_of(b"key-0", PARTITIONS),
            offset: 0,
            key: Some("key-0".into()),
            value: Some(row[2].clone().into()),
            headers: vec![
                header("id", Some(&row[0])),
                header("event_type", Some(&row[1])),
                header("schema_version", Some("1")),
                header("correlation_id", None),
                header("causation_id", None),
            ],
            timestamp_ms: row[3].parse().ok(),
        }
    }

    /// Audits the records in this order, and returns the names of the checks that fail.
    fn problems(database: &Database, records: &[&Received]) -> Vec<&'static str> {
        let mut census = Census::default();
        for (offset, &record) in (0..).zip(records) {
            census.count(&Received { offset, ..record.clone() }, 0);
        }
        let findings = audit(database.endpoint(), database.name(), census).unwrap();
        let failed = findings.problems().into_iter().filter(|(_, cases)| !cases.is_empty());
        let names: Vec<&str> = failed.map(|(name, _)| name).collect();
        assert_eq!(findings.is_clean(), names.is_empty(), "{findings}");
        names
    }

    #[test]
    fn finds_lost_reordered_and_rolled_back_events() {
        let (database, [scheduled, first, second, third, rolled_back]) = &published();
        let problems = |records: &[&Received]| problems(database, records);
        // A late scheduled row and a duplicate after newer rows are both allowed.
        assert_eq!(problems(&[first, second, scheduled, third, first]), [""; 0]);
        assert_eq!(problems(&[scheduled, first, third]), ["lost"]);
        assert_eq!(problems(&[first, second, third]), ["lost"]);
        assert_eq!(problems(&[scheduled, first, third, second, third]), ["out of order"]);
        assert_eq!(
            problems(&[scheduled, first, second, third, rolled_back]),
            ["published but rolled back, dropped or not due"]
        );
    }

    #[test]
    fn finds_unsent_failed_and_early_rows() {
        let (database, [scheduled, first, second, third, _]) = &published();
        let problems_after = |script: &str| {
            database.psql(script).unwrap();
            problems(database, &[scheduled, first, second, third])
        };
        let set = |assignment: &str| format!("UPDATE outbox SET {assignment} WHERE id = 1;");
        assert_eq!(problems_after(&set("status = 'pending'")), ["left unsent"]);
        // A failure counts even if the row recovered from it.
        let retried = set("attempt_count = 1") + &set("status = 'sent', attempt_count = 0");
        assert_eq!(problems_after(&retried), ["valid rows failed"]);
        let replayed = format!("TRUNCATE failure; {}{}", set("status = 'dead'"), set("status = 'sent'"));
        assert_eq!(problems_after(&replayed), ["valid rows failed"]);
        let early = format!("TRUNCATE failure; {}", set("sent_at = sent_at - interval '1 ms'"));
        assert_eq!(problems_after(&early), ["sent early"]);
    }
}
