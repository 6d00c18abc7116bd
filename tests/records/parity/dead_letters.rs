//! Checks that `walpost.dead_letter` holds exactly the rows that a case expects.
//!
//! Cases use the default policy, so a row that follows a bad row with the same key is parked. That counts as a
//! difference, unless the case lists the row.

use walpost_testkit::servers::Database;

use super::Outcome;
use super::case::{Case, DeadLetter};

/// A row of `walpost.dead_letter`.
#[derive(Debug)]
struct StoredEntry {
    id: String,
    cause: String,
    reason: String,
    topic: String,
    /// The problems that the query found in the other columns, or an empty string.
    problem: String,
}

/// Describes each difference between a case's actual and expected dead letters.
pub(super) fn differences(database: &Database, case: &Case) -> Outcome<Vec<String>> {
    let expected = case.ours().map_or(&[][..], |ours| &ours.dead_letters);
    let (parked, found): (Vec<_>, Vec<_>) =
        read(database, case)?.into_iter().partition(|entry| entry.cause == "parked");
    let mut differences: Vec<_> = expected.iter().zip(&found).flat_map(|(row, entry)| compare(row, entry)).collect();
    let missing = expected.get(found.len()..).unwrap_or_default();
    differences.extend(missing.iter().map(|row| format!("the row {} was not dead-lettered", row.id)));
    let more = found.get(expected.len()..).unwrap_or_default();
    differences.extend(more.iter().map(|entry| format!("unexpected dead letter: {entry:?}")));
    let expected_parked = case.ours().map_or(&[][..], |ours| &ours.parked);
    let has_expected_ids = parked.iter().map(|entry| &entry.id).eq(expected_parked);
    if !has_expected_ids || parked.iter().any(|entry| !entry.problem.is_empty()) {
        differences.push(format!("expected the parked rows {expected_parked:?}\n    found {parked:?}"));
    }
    Ok(differences)
}

fn compare(expected: &DeadLetter, found: &StoredEntry) -> Vec<String> {
    let is_named = found.reason.to_lowercase().contains(&expected.reason_names.to_lowercase());
    // These reasons mean that routing failed, so the entry must not have a topic.
    let has_no_topic = expected.reason_names.contains("topic") || expected.reason_names == "NULL";
    let problems = [
        (found.id != expected.id, "the wrong row"),
        (found.cause != "row", "the wrong cause"),
        (!is_named, "the wrong reason"),
        (has_no_topic && !found.topic.is_empty(), "an unexpected topic"),
        (!found.problem.is_empty(), found.problem.as_str()),
    ];
    let problems = problems.into_iter().filter(|(applies, _)| *applies);
    problems
        .map(|(_, problem)| format!("a dead letter has {problem}: expected {expected:?}\n    found {found:?}"))
        .collect()
}

/// Reads a case's dead letters in order. Compares the key with the outbox row, unless that row has been deleted.
fn read(database: &Database, case: &Case) -> Outcome<Vec<StoredEntry>> {
    let (prefix, table) = (&case.prefix, &case.table);
    let column = |option: &str, default: &str| {
        let name = case.router.get(option).map_or(default, String::as_str);
        name.replace('\'', "''")
    };
    let (id, key) = (column("table.field.event.id", "id"), column("table.field.event.key", "aggregateid"));
    let rows = database.psql(&format!(
        r"SET search_path = {prefix}, public;
        SELECT event_id, cause, translate(reason, E'\r\n', '  '), coalesce(topic, ''), concat_ws(', ',
            CASE WHEN state <> 'waiting' OR attempts <> 1 THEN 'the wrong state' END,
            CASE WHEN system_identifier <> (SELECT system_identifier FROM pg_control_system())
                OR timeline <> 1 OR commit_lsn > pg_current_wal_lsn() OR ordinal < 0 THEN 'the wrong identity' END,
            CASE WHEN now() - commit_time NOT BETWEEN '0' AND '1 hour' THEN 'the wrong commit time' END,
            CASE WHEN (SELECT bool_or((to_jsonb(o) ->> '{key}') IS DISTINCT FROM entry.key) FROM {table} AS o
                WHERE to_jsonb(o) ->> '{id}' = event_id) THEN 'the wrong key' END,
            CASE WHEN topic IS NOT NULL AND topic NOT LIKE '{prefix}%' THEN 'a foreign topic' END,
            CASE WHEN length(insert_message) < 10 OR length(relation_message) < 10 THEN 'no row' END)
        FROM walpost.dead_letter AS entry WHERE outbox_schema = '{prefix}' ORDER BY entry.id"
    ))?;
    let parse = |row: &Vec<String>| {
        let [id, cause, reason, topic, problem] = row.as_slice() else { return Err("a dead letter lacks a column") };
        let [id, cause, reason, topic, problem] = [id, cause, reason, topic, problem].map(String::clone);
        Ok(StoredEntry { id, cause, reason, topic, problem })
    };
    Ok(rows.iter().map(parse).collect::<Result<_, _>>()?)
}
