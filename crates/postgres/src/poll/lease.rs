//! Takes, renews and gives up the leases of one instance, by the database's clock.

use std::time::Duration;

use walpost_core::poll::{BUCKETS, Grant};

use super::PolledTable;
use super::sql::{after, array};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;

/// A running relay process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance(pub(super) String);

impl Instance {
    /// Creates an instance. No other process may ever have the same name.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(quote_literal(name))
    }

    /// Performs a [lease request](walpost_core::poll::Request::Lease).
    ///
    /// An expired lease that no other instance has taken is renewed, and keeps its token. An expired instance loses its
    /// recorded settings, so that it compares them again with those of any instance that has started meanwhile.
    pub async fn lease(&self, session: &Session, table: &PolledTable, released: &[u8]) -> Result<Grant, Error> {
        self.renew(session, table, released, Duration::ZERO).await
    }

    /// Like [`lease`](Self::lease), but rewrites only the rows that are at least `renewal_age` old.
    pub async fn renew(
        &self,
        session: &Session,
        table: &PolledTable,
        released: &[u8],
        renewal_age: Duration,
    ) -> Result<Grant, Error> {
        let me = &self.0;
        let outbox = &table.sql.name;
        let lease = table.options.settings.lease;
        let expiry = after(lease);
        let is_fresh = is_fresh(lease, renewal_age);
        let arguments = [me.clone(), array(released.iter().copied())];
        let renew = session.planned(true, arguments, |arguments| renewal(table, &is_fresh, arguments));
        let statements = format!(
            "INSERT INTO walpost.lease (outbox, bucket) SELECT {outbox}, b FROM generate_series(0, {BUCKETS} - 1) AS b
             WHERE NOT EXISTS (SELECT FROM walpost.lease WHERE outbox = {outbox} AND bucket = b) ON CONFLICT DO NOTHING;
             DELETE FROM walpost.poller WHERE outbox = {outbox} AND instance = {me} AND expires_at <= now();
             INSERT INTO walpost.poller SELECT {outbox}, {me}, {expiry}
             WHERE NOT EXISTS (SELECT FROM walpost.poller WHERE outbox = {outbox} AND instance = {me} AND {is_fresh})
             ON CONFLICT (outbox, instance) DO UPDATE SET expires_at = excluded.expires_at;
             {renew}"
        );
        let mut grant = Grant::default();
        for row in session.text_rows(&statements).await? {
            grant.share = row.parse("size")?;
            if row.named("bucket")?.is_some() {
                grant.leases.push((row.parse("bucket")?, row.parse("token")?));
                let time_left = Duration::from_millis(row.parse("millis_left")?);
                grant.age = grant.age.max(lease.saturating_sub(time_left));
            }
        }
        Ok(grant)
    }

    /// Gives up all leases, so that the other instances need not wait for their expiry.
    pub async fn leave(&self, session: &Session, table: &PolledTable) -> Result<(), Error> {
        let (me, outbox) = (&self.0, &table.sql.name);
        let statements = format!(
            "DELETE FROM walpost.poller WHERE outbox = {outbox} AND instance = {me};
             UPDATE walpost.lease SET owner = NULL WHERE outbox = {outbox} AND owner = {me}"
        );
        session.visit(&statements, drop).await
    }
}

/// Returns the condition that a lease, or an instance's row, is younger than `age`.
pub(super) fn is_fresh(lease: Duration, age: Duration) -> String {
    if age.is_zero() {
        return "false".to_owned();
    }
    format!("(expires_at > {}) IS TRUE", after(lease.saturating_sub(age)))
}

/// Returns the statement that renews an instance's leases, and takes its share of the free ones. No other instance can
/// take a fresh lease, so that is kept without a lock.
fn renewal(table: &PolledTable, is_fresh: &str, [me, released]: [String; 2]) -> String {
    let outbox = &table.sql.name;
    let expiry = after(table.options.settings.lease);
    let shared = if table.options.settings.is_ordered { BUCKETS } else { 0 };
    format!(
        "WITH share AS (
             SELECT {shared} / count(*)
                 + (count(*) FILTER (WHERE instance < {me}) < {shared} % count(*))::int AS size
             FROM walpost.poller WHERE outbox = {outbox} AND expires_at > now()
         ), kept AS (
             SELECT bucket, token, owner, expires_at FROM walpost.lease
             WHERE outbox = {outbox} AND owner = {me} AND {is_fresh} AND bucket <> ALL ({released}::int8[])
         ), renewed AS (
             UPDATE walpost.lease SET expires_at = {expiry},
                 owner = CASE WHEN bucket <> ALL ({released}::int8[]) THEN owner END
             WHERE outbox = {outbox} AND owner = {me} AND bucket NOT IN (SELECT bucket FROM kept)
             RETURNING bucket, token, owner, expires_at
         ), taken AS (
             UPDATE walpost.lease SET expires_at = {expiry}, owner = {me}, token = token + 1
             WHERE outbox = {outbox} AND bucket = ANY (ARRAY(
                 SELECT bucket FROM walpost.lease
                 WHERE outbox = {outbox} AND (owner IS NULL OR (owner <> {me} AND expires_at <= now()))
                 LIMIT greatest(
                     (SELECT size FROM share) - (SELECT count(*) FROM kept) - (SELECT count(owner) FROM renewed), 0)
                 FOR UPDATE SKIP LOCKED))
             RETURNING bucket, token, owner, expires_at
         ), forgotten AS (
             DELETE FROM walpost.poller WHERE outbox = {outbox} AND instance = ANY (ARRAY(
                 SELECT instance FROM walpost.poller
                 WHERE outbox = {outbox} AND expires_at <= now() FOR UPDATE SKIP LOCKED))
         )
         SELECT size, bucket, token, floor(extract(epoch FROM expires_at - now()) * 1000)::int8 AS millis_left
         FROM share LEFT JOIN (TABLE kept UNION ALL TABLE renewed UNION ALL TABLE taken) AS held ON owner IS NOT NULL"
    )
}
