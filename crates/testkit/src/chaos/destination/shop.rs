//! One database of the run, with its writers, its two relays and the events that have arrived.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::{Error, LIMIT};
use crate::chaos::poll::writers::Writers;
use crate::destinations::{Sequences, Server};
use crate::failure::succeed;
use crate::relay::{Config, Relay, Walpost, toml_string};
use crate::servers::{Postgres, PostgresEndpoint, tail, wait_until};

/// The pause between a writer's transactions. A hot key carries one event per round trip, which a busy machine
/// prolongs.
const PAUSE: Duration = Duration::from_millis(50);

/// The function that the writers call. Every kind of row is an ordinary one here.
const WRITE: &str = "
CREATE FUNCTION write(aggregate text, key text, kind text) RETURNS uuid
RETURN walpost.enqueue(current_database(), aggregate || key, 'Changed', to_jsonb(kind || random()), numbered => true)";

/// The fields are declared in the order in which they must be dropped.
pub(super) struct Shop {
    writers: Option<Writers>,
    pub(super) relays: Vec<Relay>,
    walpost: Walpost,
    /// The mode, which also names the database and the aggregate type.
    mode: &'static str,
    postgres: PostgresEndpoint,
    topic: String,
    arrived: Sequences,
}

impl Shop {
    pub(super) fn open(
        program: &Path,
        sink: &str,
        mode: &'static str,
        postgres: &Postgres,
        server: &dyn Server,
        ports: &[u16],
    ) -> Result<Self, Error> {
        let postgres = postgres.endpoint().clone();
        postgres.psql("postgres", &format!("CREATE DATABASE {mode}"))?;
        postgres.psql(mode, &format!("ALTER DATABASE {mode} SET walpost.max_event_bytes = 2000000"))?;
        let topic = format!("outbox.event.{mode}");
        server.create_topic(&topic)?;
        // Some freezes are shorter than these timeouts, and some are longer.
        let config = Config::new(&postgres.url(mode), mode)
            .set("source", "mode", &toml_string(mode))
            .set("source", "wal_sender_timeout_ms", "4000")
            .set("poll", "lease_ms", "3000")
            .set("retry", "max_ms", "1000")
            .outbox("public.outbox", &[])
            .outbox_key("layout", r#""walpost""#);
        let config = server.configure(config, ports).set(&format!("sink.{sink}"), "timeout_ms", "5000");
        let walpost = Walpost::new(program, &config)?;
        succeed(&walpost, "init --with-outbox --with-enqueue")?;
        postgres.psql(mode, WRITE)?;
        let writers = Some(Writers::start(&postgres.url(mode), 1, PAUSE * server.load_divisor()));
        let relays = vec![start(&walpost)?, start(&walpost)?];
        Ok(Self { writers, relays, walpost, mode, postgres, topic, arrived: Sequences::default() })
    }

    pub(super) fn burst(&self, server: &dyn Server) -> Result<(), Error> {
        let events = 1000 / server.load_divisor();
        let script = format!("SELECT count(write('burst', (n % 48)::text, '')) FROM generate_series(1, {events}) AS n");
        self.sql(&script).map(drop)
    }

    pub(super) fn restart(&mut self, number: usize, is_clean: bool) -> Result<(), Error> {
        let relay = self.relays.remove(number);
        let ended = if is_clean { relay.stop(LIMIT)? } else { relay.kill9()? };
        if is_clean && !ended.status.success() {
            return Err(Error::Undone(format!(
                "a relay stopped with {}; its log:\n{}",
                ended.status,
                tail(&ended.log)
            )));
        }
        self.relays.insert(number, start(&self.walpost)?);
        Ok(())
    }

    pub(super) fn reject_and_replay(&mut self, server: &dyn Server) -> Result<(), Error> {
        server.limit_size(true)?;
        self.sql(&format!("SELECT write('order', 'key-0', repeat('x', {}))", server.oversized()))?;
        let list = || self.walpost.call(&["dlq", "list", "--json"]);
        wait_until("a dead letter", LIMIT, || list().is_ok_and(|list| list.output.contains("orderkey-0")))?;
        server.limit_size(false)?;
        succeed(&self.walpost, "dlq replay --key orderkey-0 --yes")?;
        // The other shop limits the size again.
        self.await_backlog(server)
    }

    /// Waits until the events that are committed now have arrived, and checks their order.
    pub(super) fn await_backlog(&mut self, server: &dyn Server) -> Result<(), Error> {
        let mut missing = self.sql("SELECT aggregate_id, last_sequence FROM walpost.sequence")?;
        let mut checked = Ok(());
        let waited = loop {
            let before = self.arrived.last.clone();
            let waited = wait_until("the committed events", LIMIT, || {
                checked = server.take(&self.topic).and_then(|records| self.arrived.add(&records));
                missing.retain(|row| self.arrived.last.get(&row[0]).copied() < row[1].parse().ok());
                missing.is_empty() || checked.is_err()
            });
            // A parked key sends one event at a time, which is slow on a busy machine. Only a key that stands still fails.
            if waited.is_ok() || missing.iter().any(|row| self.arrived.last.get(&row[0]) == before.get(&row[0])) {
                break waited;
            }
        };
        let problem = match (checked, waited) {
            (Err(error), _) => error.to_string(),
            _ if !self.relays.iter().all(Relay::is_running) => "a relay has exited".to_owned(),
            (_, Err(_)) => format!("{} keys lack events, such as {:?}", missing.len(), missing.first()),
            _ => return Ok(()),
        };
        let logs: Vec<String> = self.relays.iter().map(|relay| tail(&relay.log()).to_string()).collect();
        Err(Error::Undone(format!("{} mode: {problem}; the logs:\n{}", self.mode, logs.join("\n\n"))))
    }

    /// Waits until each key of the last burst ends on its newest event.
    pub(super) fn await_newest(&mut self, server: &dyn Server) -> Result<(), Error> {
        let mut checked = Ok(());
        let waited = wait_until("the newest event of each key", LIMIT, || {
            checked = server.take(&self.topic).and_then(|records| self.arrived.add(&records));
            checked.is_err() || !self.arrived.stale.iter().any(|key| key.starts_with("burst"))
        });
        checked?;
        match waited {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::Undone(format!("{} mode: {:?} end on an old event", self.mode, self.arrived.stale))),
        }
    }

    /// Stops the writers, compares what has arrived with the table, and returns a summary.
    pub(super) fn finish(&mut self, server: &dyn Server) -> Result<String, Error> {
        self.writers = None;
        self.await_backlog(server)?;
        let rows = self.sql("SELECT concat_ws(' ', message_id, aggregate_id, payload) FROM outbox")?;
        let committed: BTreeSet<String> = rows.into_iter().flatten().collect();
        let Self { mode, arrived, .. } = self;
        match committed.symmetric_difference(&arrived.events).next() {
            Some(event) => Err(Error::Undone(format!("{mode} mode: the table and the destination differ in {event}"))),
            None => {
                Ok(format!("{mode} mode: all {} events in order, {} duplicates", committed.len(), arrived.duplicates))
            }
        }
    }

    fn sql(&self, script: &str) -> Result<Vec<Vec<String>>, Error> {
        Ok(self.postgres.psql(self.mode, script)?)
    }
}

/// Waits until the relay handles signals.
fn start(walpost: &Walpost) -> Result<Relay, Error> {
    let relay = walpost.start()?;
    let is_up = || ["streaming", "standing_by", "polling"].iter().any(|code| relay.log().contains(code));
    wait_until("a relay to start", LIMIT, is_up)?;
    Ok(relay)
}
