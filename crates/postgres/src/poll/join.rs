//! Keeps an instance from polling beside one whose settings would make them lose or reorder events.

use std::collections::BTreeMap;

use super::lease::is_fresh;
use super::sql::after;
use super::{Instance, PolledTable, indexes};
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, TextRow};

/// The format of `walpost.poller.settings`.
const VERSION: u32 = 1;

/// The settings that all instances of a table must share, by their configuration keys.
#[derive(Debug, Clone)]
pub struct SharedSettings {
    values: BTreeMap<&'static str, String>,
    /// The JSON by which an instance recognizes another relay.
    profile: String,
}

/// A running instance that another must not join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Its name.
    pub instance: String,
    /// Its value of a setting that differs, and the other instance's, as a phrase.
    pub difference: String,
    /// When it expires. This changes for as long as it runs.
    pub expires_at: String,
}

/// A running instance.
#[derive(Debug, Clone)]
pub struct Running {
    /// Its name.
    pub instance: String,
    /// When it expires.
    pub expires_at: String,
    /// The JSON by which an instance recognizes another relay.
    pub profile: String,
}

/// Returns whether `walpost.poller` has the column for the settings.
pub async fn records_settings(session: &Session) -> Result<bool, Error> {
    let exists = "SELECT EXISTS (
                      SELECT FROM pg_attribute
                      JOIN pg_class AS class ON class.oid = attrelid
                      JOIN pg_namespace AS schema ON schema.oid = relnamespace
                      WHERE nspname = 'walpost' AND relname = 'poller' AND attname = 'settings')";
    Ok(session.text_row(exists).await?.is_true(0))
}

impl SharedSettings {
    /// Collects the settings of an instance.
    #[must_use]
    pub fn new(table: &PolledTable, sink_type: &str, profile: String) -> Self {
        let ordering = if table.options.settings.is_ordered { "key" } else { "none" };
        let router = &table.outbox.router;
        let key = router.source(&router.mapping().key_column).to_string();
        let status = table.options.sent_flag.as_ref().unwrap_or(&table.options.columns.status);
        let values = [
            ("sink.type", sink_type),
            ("poll.ordering", ordering),
            ("poll.columns.id", &table.options.columns.id),
            ("poll.columns.status", status),
            ("table.field.event.key", &key),
        ];
        Self { values: values.into_iter().map(|(key, value)| (key, value.to_owned())).collect(), profile }
    }

    /// Returns a running instance that one with these settings must not join.
    pub async fn conflict(&self, session: &Session, table: &PolledTable) -> Result<Option<Conflict>, Error> {
        let rows = session.text_rows(&self.conflict_query(table, "true")).await?;
        Ok(rows.first().map(read_conflict))
    }

    /// Records an instance as running with these settings, unless it conflicts with another. Call it before each lease
    /// request, because others may have started while the instance was expired.
    pub async fn join(
        &self,
        session: &Session,
        table: &PolledTable,
        instance: &Instance,
    ) -> Result<Option<Conflict>, Error> {
        // The lock makes instances that start together take turns, so that the second one sees the first.
        let lock =
            format!("SELECT pg_advisory_xact_lock(hashtext('walpost pollers')) WHERE {}", is_new(table, &instance.0));
        let join = session.planned(true, [instance.0.clone()], |[me]| self.join_statement(table, &me));
        let rows = session.text_rows(&format!("{lock}; {join}")).await?;
        Ok(rows.iter().find(|row| row.len() > 1).map(read_conflict))
    }

    fn join_statement(&self, table: &PolledTable, me: &str) -> String {
        let outbox = &table.sql.name;
        let lease = table.options.settings.lease;
        let expiry = after(lease);
        // The lease request renews the row. This statement must only keep it from expiring before that.
        let is_fresh = is_fresh(lease, lease * 3 / 4);
        format!(
            "WITH other AS ({}), joined AS (
                 INSERT INTO walpost.poller (outbox, instance, expires_at, settings)
                 SELECT {outbox}, {me}, {expiry}, ours
                 FROM jsonb_build_object('version', {VERSION}, 'table_oid', {}::int8,
                                         'shared', {}, 'profile', {}::jsonb, 'indexes', '{}')
                     AS ours
                 WHERE NOT EXISTS (TABLE other) AND NOT EXISTS (
                     SELECT FROM walpost.poller
                     WHERE outbox = {outbox} AND instance = {me} AND settings = ours AND {is_fresh})
                 ON CONFLICT (outbox, instance)
                 DO UPDATE SET expires_at = excluded.expires_at, settings = excluded.settings
             )
             TABLE other",
            self.conflict_query(table, &is_new(table, me)),
            oid_of(&table.outbox.table),
            self.as_jsonb(),
            quote_literal(&self.profile),
            indexes::fingerprint(&table.sql)
        )
    }

    fn as_jsonb(&self) -> String {
        format!("{}::jsonb", quote_literal(&serde_json::json!(self.values).to_string()))
    }

    /// A table and one of its partitions have the same rows, but separate leases.
    fn conflict_query(&self, table: &PolledTable, condition: &str) -> String {
        let outbox = &table.sql.name;
        let ours = oid_of(&table.outbox.table);
        let theirs = "(settings->>'table_oid')::oid";
        format!(
            "SELECT instance, expires_at, format('%s = \"%s\", not \"%s\"', setting, theirs, ours)
             FROM walpost.poller, LATERAL (
                 SELECT key AS setting, settings->'shared'->>key AS theirs, value AS ours
                 FROM jsonb_each_text({}) WHERE outbox = {outbox}
                 UNION ALL
                 SELECT 'outbox.table', outbox, {outbox}
                 WHERE {ours} IN (SELECT relid::oid FROM pg_partition_ancestors({theirs}))
                     OR {theirs} IN (SELECT relid::oid FROM pg_partition_ancestors({ours}))
             ) AS compared
             WHERE {condition} AND expires_at > clock_timestamp() AND theirs <> ours
             ORDER BY instance, setting LIMIT 1",
            self.as_jsonb()
        )
    }
}

/// Returns the condition that an instance is not recorded as running.
fn is_new(table: &PolledTable, instance: &str) -> String {
    format!(
        "NOT EXISTS (SELECT FROM walpost.poller
             WHERE outbox = {} AND instance = {instance} AND settings IS NOT NULL AND expires_at > clock_timestamp())",
        table.sql.name
    )
}

fn read_conflict(row: &TextRow) -> Conflict {
    let text = |index| row.text(index).unwrap_or_default().to_owned();
    Conflict { instance: text(0), expires_at: text(1), difference: text(2) }
}

/// Returns each running instance that has recorded its profile.
pub async fn profiles(session: &Session, table: &PolledTable) -> Result<Vec<Running>, Error> {
    let query = format!(
        "SELECT instance, expires_at, settings->'profile' FROM walpost.poller
         WHERE outbox = {} AND expires_at > clock_timestamp() AND settings ? 'profile' ORDER BY 1",
        table.sql.name
    );
    let mut running = Vec::new();
    for row in session.text_rows(&query).await? {
        let text = |index| row.text(index).unwrap_or_default().to_owned();
        running.push(Running { instance: text(0), expires_at: text(1), profile: text(2) });
    }
    Ok(running)
}
