//! The fixture for poll mode.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use walpost_testkit::consumer::Received;
use walpost_testkit::exposition::Page;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{KafkaEndpoint, PostgresEndpoint, shared_kafka, shared_postgres};

use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually};

/// A rig whose relay polls the table `outbox`, and routes the aggregate type `order` to an existing topic.
pub(crate) struct Polling(Rig);

impl Polling {
    /// Creates the reference table on the shared servers.
    pub(crate) fn ready(label: &str) -> Self {
        let rig = Self::empty_on(shared_postgres(), shared_kafka(), label, &[]);
        rig.call(&["init", "--with-outbox"]).assert_success();
        rig
    }

    /// Like [`ready`](Self::ready), with the table of releases up to 0.8.0, which has no `walpost_id`.
    pub(crate) fn ordered_by_primary_key(label: &str) -> Self {
        let rig = Self::ready(label);
        rig.sql("ALTER TABLE outbox DROP walpost_id");
        rig.init();
        rig
    }

    /// Creates a database without tables, and a configuration with these router options.
    pub(crate) fn empty_on(
        postgres: &PostgresEndpoint,
        kafka: &KafkaEndpoint,
        label: &str,
        router: &[(&str, &str)],
    ) -> Self {
        let mut rig = Rig::empty_on(postgres, kafka, label);
        kafka.create_topic(&rig.topic("order"), PARTITIONS).unwrap();
        let route = rig.topic("${routedByValue}");
        let router = [&[("route.topic.replacement", route.as_str())], router].concat();
        rig.configure(|config| config.outbox("public.outbox", &router).set("source", "mode", r#""poll""#));
        Self(rig)
    }

    pub(crate) fn set(&mut self, section: &str, key: &str, value: &str) {
        self.configure(|config| config.set(section, key, value));
    }

    /// Runs `walpost init` and asserts that it succeeds. Any existing rows without a status are to be sent.
    #[track_caller]
    pub(crate) fn init(&self) {
        self.call(&["init", "--older-rows", "send"]).assert_success();
    }

    pub(crate) fn start_polling(&self) -> Relay {
        let relay = self.start();
        relay.wait_for_log("[polling]", LIMIT).unwrap();
        relay
    }

    /// Inserts the events `from` to `to`, spread over this many keys. Each payload is the event's number.
    pub(crate) fn write(&self, from: i64, to: i64, keys: i64) {
        self.sql(&format!(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) \
             SELECT 'order', 'k' || n % {keys}, 'Changed', to_jsonb(n) FROM generate_series({from}, {to}) AS n"
        ));
    }

    #[track_caller]
    pub(crate) fn wait_for_count(&self, condition: &str, count: i64) {
        let query = format!("SELECT count(*) FROM outbox WHERE {condition}");
        eventually(&format!("{count} rows with {condition}"), || self.value(&query) == count.to_string());
    }

    #[track_caller]
    pub(crate) fn wait_until_all_sent(&self) {
        self.wait_for_count("status <> 'sent'", 0);
    }

    /// Makes each mark fail until [`allow_marks`](Self::allow_marks), so that a test can act between a read and its
    /// mark.
    pub(crate) fn prevent_marks(&self) {
        self.sql(
            "CREATE TABLE gate (); INSERT INTO gate DEFAULT VALUES; \
             CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS \
                 'BEGIN IF EXISTS (TABLE public.gate) THEN RAISE ''not yet''; END IF; RETURN NULL; END'; \
             CREATE TRIGGER gate AFTER UPDATE OF sent_at, last_error OR DELETE ON outbox FOR EACH ROW \
                 WHEN (current_setting('application_name') <> 'psql') EXECUTE FUNCTION gate()",
        );
    }

    pub(crate) fn allow_marks(&self) {
        self.sql("DELETE FROM gate");
    }

    pub(crate) fn numbers(&self) -> Vec<i64> {
        self.records().iter().map(number_of).collect()
    }

    pub(crate) fn records(&self) -> Vec<Received> {
        self.consumer().read_to_end(LIMIT).unwrap().to_vec()
    }

    /// Asserts that Kafka has exactly these events, and each key's first deliveries in order. Returns the number of
    /// duplicates.
    #[track_caller]
    pub(crate) fn assert_in_order(&self, expected: impl IntoIterator<Item = i64>) -> usize {
        let (records, mut seen, mut last) = (self.records(), BTreeSet::new(), BTreeMap::new());
        for record in &records {
            let number = number_of(record);
            if seen.insert(number) {
                let before = last.insert((&record.topic, &record.key), number);
                assert!(before < Some(number), "event {number} arrived after {before:?}");
            }
        }
        assert_eq!(seen, expected.into_iter().collect());
        records.len() - seen.len()
    }
}

impl Deref for Polling {
    type Target = Rig;

    fn deref(&self) -> &Rig {
        &self.0
    }
}

impl DerefMut for Polling {
    fn deref_mut(&mut self) -> &mut Rig {
        &mut self.0
    }
}

/// Returns the number in a payload, which is that number or an array that starts with it.
pub(crate) fn number_of(record: &Received) -> i64 {
    record.value_text().trim_start_matches('[').split(',').next().unwrap().parse().unwrap()
}

pub(crate) fn metric(relay: &Relay, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    Page::parse(&relay.get("/metrics", LIMIT).unwrap().body).unwrap().value(name, labels)
}
