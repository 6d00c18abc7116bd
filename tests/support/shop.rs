//! The fixture for the destinations other than Kafka.

use walpost_testkit::consumer::Received;
use walpost_testkit::destinations::{Sequences, Server, USER};
use walpost_testkit::relay::{Ended, Says as _, toml_string};
use walpost_testkit::servers::Certificates;

use crate::support::rig::{Rig, eventually};

pub(crate) const MODES: [&str; 2] = ["wal", "poll"];

pub(crate) const TOPIC: &str = "outbox.event.order";

/// A database with walpost's own outbox, whose relay publishes to a destination.
pub(crate) struct Shop {
    pub(crate) rig: Rig,
    pub(crate) arrived: Sequences,
}

impl Shop {
    pub(crate) fn open(mode: &str, server: &dyn Server, port: u16) -> Self {
        let mut rig = Rig::empty("destination");
        let database = rig.value("SELECT current_database()");
        rig.sql(&format!("ALTER DATABASE {database} SET walpost.max_event_bytes = 2000000"));
        server.create_topic(TOPIC).unwrap();
        rig.configure(|config| {
            let config = config.set("source", "mode", &toml_string(mode)).set("poll", "lease_ms", "3000");
            // A busy key takes a round trip for each event, also while the relay stops.
            let config = config.set("stop", "timeout_ms", "100000");
            server.configure(config.outbox("public.outbox", &[]).outbox_key("layout", r#""walpost""#), &[port])
        });
        rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
        Self { rig, arrived: Sequences::default() }
    }

    pub(crate) fn set(&mut self, section: &str, key: &str, value: &str) {
        self.rig.configure(|config| config.set(section, key, value));
    }

    pub(crate) fn call(&self, line: &str) -> Ended {
        self.rig.call(&line.split(' ').collect::<Vec<_>>())
    }

    /// Writes numbered events. `key` is an SQL expression, in which `n` counts them.
    pub(crate) fn write(&self, count: u32, key: &str) {
        self.rig.sql(&format!(
            "SELECT count(walpost.enqueue('order', ({key})::text, 'Changed', to_jsonb(n), numbered => true)) \
             FROM generate_series(1, {count}) AS n"
        ));
    }

    /// Waits until this many distinct events have arrived in all, checks their order, and returns the new records.
    #[track_caller]
    pub(crate) fn expect(&mut self, server: &dyn Server, total: usize) -> Vec<Received> {
        let mut new = Vec::new();
        eventually(&format!("{total} events"), || {
            let records = server.take(TOPIC).unwrap();
            self.arrived.add(&records).unwrap();
            new.extend(records);
            self.arrived.events.len() >= total
        });
        assert_eq!(self.arrived.events.len(), total);
        new
    }

    /// Writes an event without a number, whose key and headers are SQL expressions.
    pub(crate) fn write_with_headers(&self, key: &str, headers: &str) {
        self.rig.sql(&format!("SELECT walpost.enqueue('order', {key}, 'Odd', '1', {headers})"));
    }

    /// Writes a numbered event of a type.
    pub(crate) fn write_typed(&self, key: &str, kind: &str) {
        self.rig.sql(&format!("SELECT walpost.enqueue('order', '{key}', '{kind}', '1', numbered => true)"));
    }

    /// Publishes everything in WAL mode, and exits.
    pub(crate) fn catch_up(&self) -> Ended {
        self.call(&format!("run --until {}", self.rig.value("SELECT pg_current_wal_flush_lsn()")))
    }

    /// Publishes events of one key twice, as after a crash before the checkpoint. Each must be stored only once.
    pub(crate) fn publish_twice(&mut self, server: &dyn Server, count: u32) -> Vec<Received> {
        let slot = self.rig.value("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()");
        self.rig.sql(&format!("SELECT pg_copy_logical_replication_slot('{slot}', '{slot}_copy')"));
        self.rig.sql("CREATE TABLE saved AS TABLE walpost.checkpoint");
        self.write(count, "1");
        self.catch_up().assert_success();
        let records = self.expect(server, count as usize);
        let is_active = format!("SELECT active FROM pg_replication_slots WHERE slot_name = '{slot}'");
        eventually("a free slot", || self.rig.value(&is_active) == "f");
        self.rig.sql(&format!("SELECT pg_drop_replication_slot('{slot}')"));
        self.rig.sql(&format!("SELECT pg_copy_logical_replication_slot('{slot}_copy', '{slot}')"));
        self.rig.sql("DELETE FROM walpost.checkpoint; INSERT INTO walpost.checkpoint TABLE saved");
        self.write(1, "1");
        self.catch_up().assert_said(0, &[&format!("events={}", count + 1)]);
        self.expect(server, count as usize + 1);
        assert_eq!(self.arrived.duplicates, 0);
        records
    }

    /// Makes the relay trust this authority, and present a certificate from it.
    pub(crate) fn use_certificates(&mut self, section: &str, certificates: &Certificates) {
        let client = certificates.client(USER).unwrap();
        let files = [
            ("ca_file", &certificates.authority),
            ("certificate_file", &client.certificate),
            ("key_file", &client.key),
        ];
        for (key, path) in files {
            self.set(section, key, &format!("{path:?}"));
        }
    }

    pub(crate) fn has_dead_letter(&self, reason: &str) -> bool {
        self.call("dlq list --json").output.says(reason)
    }
}
