//! The servers of a run, the relays' configuration, and the conditions that a run waits for in the database.

use std::path::Path;
use std::sync::Arc;

use super::audit::unsent;
use super::writers::{NEVER_DUE, SCHEDULED, SCHEMA, TOPICS};
use super::{Error, LIMIT};
use crate::failure::succeed;
use crate::relay::{Config, Walpost, toml_string};
use crate::servers::{Kafka, PgBouncer, Postgres, PostgresEndpoint, wait_until};
use crate::workload::NARROW_TOPIC;

/// The number of partitions in each topic.
pub(super) const PARTITIONS: i32 = 3;
/// The name of the database, and of the role that owns it.
pub(super) const NAME: &str = "chaos";
/// The relays' `poll.lease_ms`. Some outages are shorter, and some are longer.
const LEASE_MS: u32 = 3_000;

/// The environment of a run. The fields are declared in the order in which they must be dropped.
pub(super) struct Stage {
    /// walpost, configured to connect to PostgreSQL.
    pub(super) direct: Arc<Walpost>,
    /// walpost, configured to connect to PgBouncer.
    pub(super) pooled: Arc<Walpost>,
    /// The database owner's direct endpoint.
    pub(super) endpoint: PostgresEndpoint,
    pooler: PgBouncer,
    pub(super) kafka: Kafka,
    pub(super) postgres: Postgres,
}

impl Stage {
    /// Starts the servers, and creates the topics and the tables.
    pub(super) fn start(program: &Path) -> Result<Self, Error> {
        let kafka = Kafka::start()?;
        for topic in TOPICS {
            let limit = [("max.message.bytes", &*NARROW_TOPIC.to_string())];
            kafka.endpoint().create_topic_with(topic, PARTITIONS, &limit)?;
        }
        let postgres = Postgres::builder().setting("wal_level", "replica").start()?;
        postgres.psql("postgres", &format!("CREATE ROLE {NAME} LOGIN; CREATE DATABASE {NAME} OWNER {NAME}"))?;
        let pooler = PgBouncer::start(postgres.endpoint())?;
        let walpost = |server| Walpost::new(program, &config(&owner_url(server), kafka.bootstrap())).map(Arc::new);
        let (direct, pooled) = (walpost(postgres.endpoint())?, walpost(pooler.endpoint())?);
        succeed(&direct, "init --with-outbox")?;
        let endpoint = PostgresEndpoint::at(&owner_url(postgres.endpoint()))?;
        endpoint.psql(NAME, SCHEMA)?;
        Ok(Self { direct, pooled, endpoint, pooler, kafka, postgres })
    }

    /// Returns the URL of the database that bypasses PgBouncer.
    pub(super) fn url(&self) -> String {
        self.endpoint.url(NAME)
    }

    pub(super) fn sql(&self, script: &str) -> Result<(), Error> {
        self.endpoint.psql(NAME, script).map(drop).map_err(Error::from)
    }

    /// Resumes or restarts the servers.
    pub(super) fn heal(&mut self) -> Result<(), Error> {
        self.postgres.start_again()?;
        self.kafka.sigcont()?;
        Ok(self.kafka.start_again()?)
    }

    /// Waits until every bucket has an unexpired lease, and `count` relays hold these leases.
    pub(super) fn wait_for_owners(&self, count: usize) -> Result<(), Error> {
        let is_leased = "owner IS NOT NULL AND expires_at > now()";
        let query = format!("SELECT bool_and({is_leased}) AND count(DISTINCT owner) = {count} FROM walpost.lease");
        self.wait_for(&format!("{count} relays to hold all leases"), &query)
    }

    /// Waits until the rows that exist now are sent or dropped, except scheduled rows. Skips the ids up to `after_id`,
    /// to avoid scanning the table. Returns the highest id.
    pub(super) fn wait_for_backlog(&self, after_id: u64) -> Result<u64, Error> {
        let last_id = self.endpoint.value(NAME, "SELECT max(id) FROM outbox")?;
        let query = format!(
            "SELECT count(*) = 0 FROM outbox WHERE id > {after_id} AND id <= {last_id} AND status <> 'sent' \
             AND event_type NOT IN ('{SCHEDULED}', '{NEVER_DUE}')"
        );
        self.wait_for(&format!("the rows up to id {last_id} to be sent"), &query)?;
        Ok(last_id.parse().unwrap_or(after_id))
    }

    /// Waits until every row that becomes due is sent or dropped.
    pub(super) fn wait_until_drained(&self) -> Result<(), Error> {
        self.wait_for("all rows to be sent", &format!("SELECT NOT EXISTS ({})", unsent()))
    }

    /// Waits until PgBouncer reaches the database again.
    pub(super) fn wait_for_pooler(&self) -> Result<(), Error> {
        let pooler = PostgresEndpoint::at(&owner_url(self.pooler.endpoint()))?;
        wait_until("PgBouncer to reconnect", LIMIT, || pooler.psql(NAME, "SELECT 1").is_ok())?;
        Ok(())
    }

    /// Waits until `query` returns true. The error shows the leases and the oldest unsent rows.
    fn wait_for(&self, waiting_for: &str, query: &str) -> Result<(), Error> {
        let is_true = || self.endpoint.value(NAME, query).is_ok_and(|value| value == "t");
        let Err(error) = wait_until(waiting_for, LIMIT, is_true) else { return Ok(()) };
        let leases = "SELECT format('bucket %s: owner %L, token %s, expires at %s', bucket, owner, token, expires_at) \
                      FROM walpost.lease ORDER BY bucket";
        let state = self.endpoint.psql(NAME, &format!("SELECT now(); {leases}; {} LIMIT 10", unsent()))?;
        Err(Error::Undone(format!("{error}; the database at {}", state.concat().join("\n  "))))
    }
}

fn owner_url(server: &PostgresEndpoint) -> String {
    server.url_for(NAME, None, NAME)
}

fn config(url: &str, bootstrap: &str) -> Config {
    Config::default()
        .set("source", "url", &toml_string(url))
        .set("source", "mode", r#""poll""#)
        .set("poll", "lease_ms", &LEASE_MS.to_string())
        .set("retry", "max_ms", "1000")
        .outbox("public.outbox", &[])
        .kafka(bootstrap)
}
