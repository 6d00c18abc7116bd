//! The fixture for most tests: a database with outbox tables, Kafka topics, and a relay between them.
//!
//! Each test has its own database, slot, publication and topics, so tests can reuse the PostgreSQL servers and share
//! one broker. A test that stops or freezes a server must have it to itself: it starts its own PostgreSQL or takes a
//! [`breakable_kafka`].

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::{Duration, Instant};

use walpost_core::protocol::lsn::Lsn;
use walpost_testkit::checker::{Repeats, Truth, Verdict, check};
use walpost_testkit::consumer::Consumer;
use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::{Config, Ended, Relay, Walpost};
use walpost_testkit::servers::{
    Database, Kafka, KafkaEndpoint, OwnedTopics, PostgresEndpoint, shared_kafka, shared_postgres, wait_until,
};
use walpost_testkit::workload::{Outbox, Workload};

/// The timeout for any wait. It is long enough for a busy but healthy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

/// The number of partitions in each topic.
pub(crate) const PARTITIONS: i32 = 3;

/// The binary under test: the one built with the tests, unless `WALPOST_BINARY` names another, such as a release
/// candidate.
pub(crate) static WALPOST: LazyLock<String> =
    LazyLock::new(|| std::env::var("WALPOST_BINARY").unwrap_or_else(|_| env!("CARGO_BIN_EXE_walpost").to_owned()));

/// Waits for a condition. On timeout, fails the test with `what` in the message.
#[track_caller]
pub(crate) fn eventually(what: &str, condition: impl FnMut() -> bool) {
    wait_until(what, LIMIT, condition).unwrap();
}

/// Sleeps. Use it only where elapsed time is the subject of the test.
pub(crate) fn sleep_for(duration: Duration) {
    let since = Instant::now();
    eventually("time to pass", || since.elapsed() >= duration);
}

/// Locks the CPUs. Tests that saturate them take this lock, and so do tests in which the relay must outrun a writer.
pub(crate) fn lock_cpus() -> MutexGuard<'static, ()> {
    static CPUS: Mutex<()> = Mutex::new(());
    CPUS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` while another session holds a lock. `lock` is the statement that takes it, such as `LOCK TABLE x`.
pub(crate) fn while_locked<T>(database: &Database, lock: &str, work: impl FnOnce() -> T) -> T {
    const HOLDERS: &str = "FROM pg_stat_activity \
        WHERE datname = current_database() AND query LIKE '%pg_sleep(600)%' AND wait_event = 'PgSleep'";
    struct Release<'a>(&'a Database);
    impl Drop for Release<'_> {
        fn drop(&mut self) {
            let _ = self.0.psql(&format!("SELECT pg_terminate_backend(pid) {HOLDERS}"));
        }
    }
    std::thread::scope(|scope| {
        // This statement fails when `Release` terminates its session.
        scope.spawn(|| database.psql(&format!("BEGIN; {lock}; SELECT pg_sleep(600)")));
        let _release = Release(database);
        eventually("the lock", || database.value(&format!("SELECT count(*) {HOLDERS}")).unwrap() == "1");
        work()
    })
}

/// A broker that a test may freeze or kill, and a proxy in front of it whose connections the test may cut.
pub(crate) struct BreakableKafka(Option<(Kafka, Proxy)>);

/// How long to wait for a breakable broker. Several tests may be ahead in line.
const BROKER_WAIT: Duration = Duration::from_secs(1800);

const STARTED: &str = "`breakable_kafka` starts the broker";

impl BreakableKafka {
    /// Returns the proxy that relays use after [`Rig::connect_through_proxy`].
    pub(crate) fn network(&self) -> &Proxy {
        &self.0.as_ref().expect(STARTED).1
    }

    /// Starts or restores the broker and the proxy. A failed test may have left them frozen, dead or disconnected.
    fn restore(&mut self) {
        let (broker, network) = self.0.get_or_insert_with(|| {
            let network = Proxy::to_port(0).unwrap();
            (Kafka::builder().proxied_by(network.port()).start().unwrap(), network)
        });
        broker.sigcont().unwrap();
        broker.start_again().unwrap();
        network.set_upstream((Ipv4Addr::LOCALHOST, broker.proxied_port().unwrap()).into());
        network.pass();
    }
}

impl Deref for BreakableKafka {
    type Target = Kafka;

    fn deref(&self) -> &Kafka {
        &self.0.as_ref().expect(STARTED).0
    }
}

impl DerefMut for BreakableKafka {
    fn deref_mut(&mut self) -> &mut Kafka {
        &mut self.0.as_mut().expect(STARTED).0
    }
}

/// Returns a running broker that only the caller uses. There are three, each started on demand, so that three such
/// tests can run in parallel.
pub(crate) fn breakable_kafka() -> MutexGuard<'static, BreakableKafka> {
    static BROKERS: [Mutex<BreakableKafka>; 3] = [const { Mutex::new(BreakableKafka(None)) }; 3];
    let mut free = None;
    let wait = wait_until("a free breakable broker", BROKER_WAIT, || {
        free = BROKERS.iter().find_map(|broker| match broker.try_lock() {
            Ok(broker) => Some(broker),
            Err(TryLockError::Poisoned(broker)) => Some(broker.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        });
        free.is_some()
    });
    let mut broker = free.unwrap_or_else(|| panic!("{wait:?}"));
    broker.restore();
    broker
}

/// One test's database, outbox tables and relay configuration.
pub(crate) struct Rig {
    pub(crate) database: Database,
    pub(crate) outboxes: Vec<Outbox>,
    pub(crate) walpost: Walpost,
    pub(crate) config: Config,
    pub(crate) kafka: KafkaEndpoint,
    _topics: OwnedTopics,
}

impl Rig {
    /// Creates reference outbox tables with these names on the shared servers, and runs `walpost init`.
    pub(crate) fn ready(label: &str, tables: &[&str]) -> Self {
        Self::ready_on(shared_postgres(), shared_kafka(), label, tables)
    }

    /// Like [`Rig::ready`], on the given servers.
    pub(crate) fn ready_on(postgres: &PostgresEndpoint, kafka: &KafkaEndpoint, label: &str, tables: &[&str]) -> Self {
        let rig = Self::with_tables_on(postgres, kafka, label, tables);
        rig.init();
        rig
    }

    /// Like [`Rig::ready`], without `walpost init`.
    pub(crate) fn with_tables(label: &str, tables: &[&str]) -> Self {
        Self::with_tables_on(shared_postgres(), shared_kafka(), label, tables)
    }

    /// Like [`Rig::ready_on`], without `walpost init`.
    pub(crate) fn with_tables_on(
        postgres: &PostgresEndpoint,
        kafka: &KafkaEndpoint,
        label: &str,
        tables: &[&str],
    ) -> Self {
        let mut rig = Self::empty_on(postgres, kafka, label);
        for table in tables {
            rig.add_outbox(table, &[]);
        }
        rig.workload().create().unwrap();
        rig
    }

    /// Creates an empty database on the shared servers, and a configuration without outboxes.
    pub(crate) fn empty(label: &str) -> Self {
        Self::empty_on(shared_postgres(), shared_kafka(), label)
    }

    /// Like [`Rig::empty`], on the given servers.
    pub(crate) fn empty_on(postgres: &PostgresEndpoint, kafka: &KafkaEndpoint, label: &str) -> Self {
        Self::empty_in(postgres.fresh_database(label).unwrap(), kafka)
    }

    /// Like [`Rig::empty_on`], in an existing database.
    pub(crate) fn empty_in(database: Database, kafka: &KafkaEndpoint) -> Self {
        let config = Config::new(&database.url(), database.name())
            .kafka(kafka.bootstrap())
            .set("retry", "max_ms", "1000")
            .set("log", "level", r#""debug""#);
        let walpost = Walpost::new(&*WALPOST, &config).unwrap();
        let prefix = format!("{}.", database.name());
        let suffix = format!("-{}", database.name());
        let topics = OwnedTopics::new(kafka, move |topic| topic.starts_with(&prefix) || topic.ends_with(&suffix));
        Self { database, outboxes: Vec::new(), walpost, config, kafka: kafka.clone(), _topics: topics }
    }

    /// Returns the full name of one of this test's topics.
    pub(crate) fn topic(&self, name: &str) -> String {
        format!("{}.{name}", self.database.name())
    }

    /// Adds a reference outbox table to the configuration, with the given router options, and creates its topics.
    pub(crate) fn add_outbox(&mut self, table: &str, router: &[(&str, &str)]) {
        let outbox = Outbox::new(table, &self.topic(&self.outboxes.len().to_string()));
        let names = outbox.topics();
        let topics: Vec<(&str, i32)> = names.iter().map(|name| (name.as_str(), PARTITIONS)).collect();
        self.kafka.create_topics(&topics).unwrap();
        let route = outbox.route();
        let options = [&[("route.topic.replacement", route.as_str())], router].concat();
        self.configure(|config| config.outbox(table, &options));
        self.outboxes.push(outbox);
    }

    /// Sets `max.message.bytes` on the topics of the reference outbox tables.
    #[track_caller]
    pub(crate) fn limit_records(&self, bytes: u32) {
        for topic in self.outboxes.iter().flat_map(Outbox::topics) {
            self.kafka.configure_topic(&topic, &[("max.message.bytes", &bytes.to_string())]).unwrap();
        }
    }

    /// Adds a table of any shape to the configuration and routes all its rows to one new topic. Returns the topic's
    /// name.
    pub(crate) fn add_table(&mut self, table: &str, topic: &str, router: &[(&str, &str)]) -> String {
        let topic = self.topic(topic);
        self.kafka.create_topic(&topic, PARTITIONS).unwrap();
        let options = [&[("route.topic.replacement", topic.as_str())], router].concat();
        self.configure(|config| config.outbox(table, &options));
        topic
    }

    /// Changes the configuration for processes that start from now on. Another broker counts as confirmed.
    pub(crate) fn configure(&mut self, change: impl FnOnce(Config) -> Config) {
        let previous = self.config.clone();
        self.configure_unconfirmed(change);
        if let Some(sql) = self.config.sql_to_replace_sink(&previous) {
            // It fails before the first `init`.
            let _ = self.database.psql(&sql);
        }
    }

    /// Changes only the configuration, so that the relay notices another destination.
    pub(crate) fn configure_unconfirmed(&mut self, change: impl FnOnce(Config) -> Config) {
        self.config = change(self.config.clone());
        self.walpost.configure(&self.config).unwrap();
    }

    /// Selects the stdout sink, as if the rig had been set up with it.
    pub(crate) fn use_stdout(&mut self) {
        self.sql("DELETE FROM walpost.destination WHERE sink <> ''");
        self.sql("DELETE FROM walpost.coverage; DELETE FROM walpost.coverage_range");
        self.configure(Config::stdout);
    }

    /// Makes the slot advance past the WAL of other tables within a second, however little there is.
    pub(crate) fn follow_idle_wal(&mut self) {
        self.configure(|config| {
            config.set("checkpoint", "idle_interval_ms", "500").set("checkpoint", "idle_max_age_ms", "1000")
        });
    }

    /// Sets a `wal_sender_timeout` that soon disconnects a frozen relay, but not one that a busy machine slows down.
    pub(crate) fn disconnect_frozen_relays(&mut self) {
        self.configure(|config| config.set("source", "wal_sender_timeout_ms", "8000"));
    }

    /// Makes the relay stop at a bad row.
    pub(crate) fn stop_at_bad_rows(&mut self) {
        self.configure(|config| config.set("dead_letter", "on_bad_row", r#""stop""#));
    }

    /// Makes a missing or denied topic hold the stream.
    pub(crate) fn hold_at_closed_topics(&mut self) {
        self.configure(|config| config.set("dead_letter", "on_closed_route", "'hold'"));
    }

    /// Stores the checkpoint and the dead letters in this test's own topics, so the relay uses Kafka transactions.
    pub(crate) fn keep_all_in_kafka(&mut self) {
        let (checkpoints, dlq_topic) = (format!("checkpoint-{}", self.database.name()), self.dlq_topic());
        self.configure(|config| {
            config.set("checkpoint", "store", r#""kafka""#).set("checkpoint", "topic", &format!("{checkpoints:?}")).set(
                "dead_letter",
                "topic",
                &format!("{dlq_topic:?}"),
            )
        });
    }

    /// Returns the name of this test's DLQ topic.
    pub(crate) fn dlq_topic(&self) -> String {
        format!("letters-{}", self.database.name())
    }

    /// Makes the relay connect to PostgreSQL on another local port.
    pub(crate) fn connect_to_port(&mut self, port: u16) {
        let url = format!("postgres://postgres@127.0.0.1:{port}/{}", self.database.name());
        self.configure(|config| config.set("source", "url", &format!("{url:?}")));
    }

    /// Makes the relay connect to the broker through its proxy.
    pub(crate) fn connect_through_proxy(&mut self, kafka: &BreakableKafka) {
        self.configure(|config| config.kafka(&kafka.network().address().to_string()));
    }

    /// Runs `walpost init` and asserts that it succeeds. It leaves any rows from before the slot unsent.
    #[track_caller]
    pub(crate) fn init(&self) {
        self.set_up(&[]).assert_success();
    }

    /// Runs `walpost init` with these options, and leaves any rows from before the slot unsent.
    #[track_caller]
    pub(crate) fn set_up(&self, options: &[&str]) -> Ended {
        self.walpost.call_leaving_older_rows(&[&["init"], options].concat()).unwrap()
    }

    /// Runs the `init --confirm` that a text suggests first.
    #[track_caller]
    pub(crate) fn confirm(&self, text: &str) -> Ended {
        let (_, rest) = text.split_once("--confirm ").unwrap_or_else(|| panic!("no confirmation in: {text}"));
        let name = rest.split(|c: char| c.is_whitespace() || "\";".contains(c)).next().unwrap();
        self.call(&["init", "--confirm", name])
    }

    /// Runs a command and waits for it to exit.
    #[track_caller]
    pub(crate) fn call(&self, arguments: &[&str]) -> Ended {
        self.walpost.call(arguments).unwrap()
    }

    /// Runs `walpost status` with these arguments against the relay's HTTP endpoint.
    #[track_caller]
    pub(crate) fn status_of(&self, relay: &Relay, arguments: &[&str]) -> Ended {
        let address = relay.http_address(LIMIT).unwrap();
        let with_address = self.config.clone().set("http", "listen", &format!("\"{address}\""));
        self.walpost.configure(&with_address).unwrap();
        let ended = self.call(&[&["status"], arguments].concat());
        // Let later relays pick a free port again.
        self.walpost.configure(&self.config).unwrap();
        ended
    }

    /// Starts `walpost run`.
    #[track_caller]
    pub(crate) fn start(&self) -> Relay {
        self.walpost.start().unwrap()
    }

    /// Starts `walpost run` and waits until it is streaming.
    #[track_caller]
    pub(crate) fn start_streaming(&self) -> Relay {
        let relay = self.start();
        // An active slot is not enough: the relay acquires it a few steps earlier, or another relay may hold it.
        relay.wait_for_log("[streaming]", LIMIT).unwrap();
        relay
    }

    /// Returns a workload that writes to the reference outbox tables.
    pub(crate) fn workload(&self) -> Workload {
        Workload::new(&self.database.url(), &self.outboxes)
    }

    /// Runs SQL.
    #[track_caller]
    pub(crate) fn sql(&self, script: &str) -> Vec<Vec<String>> {
        self.database.psql(script).unwrap()
    }

    /// Returns the first cell of a query's result.
    #[track_caller]
    pub(crate) fn value(&self, query: &str) -> String {
        self.database.value(query).unwrap()
    }

    /// Inserts rows of one key into the first table, in one transaction. Their sequence numbers start at `from`.
    #[track_caller]
    pub(crate) fn insert(&self, key: &str, from: i64, count: i64) {
        let table = self.outboxes[0].table();
        self.sql(&format!(
            "INSERT INTO {table} (id, aggregatetype, aggregateid, type, payload, seq) \
             SELECT gen_random_uuid(), 'order', '{key}', 'Changed', jsonb_build_object('seq', seq), seq \
             FROM generate_series({from}, {}) AS seq",
            from + count - 1
        ));
    }

    /// Returns a column of this test's slot in `pg_replication_slots`, or an empty string for NULL.
    #[track_caller]
    pub(crate) fn slot(&self, column: &str) -> String {
        let name = self.database.name();
        self.value(&format!("SELECT {column} FROM pg_replication_slots WHERE slot_name = '{name}'"))
    }

    /// Returns the slot's confirmed LSN as walpost prints it. PostgreSQL 19 pads an LSN with zeros.
    #[track_caller]
    pub(crate) fn confirmed_lsn(&self) -> String {
        self.slot("confirmed_flush_lsn").parse::<Lsn>().unwrap().to_string()
    }

    /// Drops this test's slot, once the server has released it.
    #[track_caller]
    pub(crate) fn drop_slot(&self) {
        eventually("the slot to be free", || self.walsender().is_none());
        self.sql(&format!("SELECT pg_drop_replication_slot('{}')", self.database.name()));
    }

    /// Moves the checkpoint to this test's slot, once the server has released that.
    #[track_caller]
    pub(crate) fn adopt_slot(&self) -> Ended {
        let is_free = "SELECT count(*) = 0 FROM pg_replication_slots WHERE active AND database = current_database()";
        eventually("the slot to be free", || self.value(is_free) == "t");
        self.call(&["repair", "--adopt-slot", "--yes"])
    }

    /// Returns the pid of the walsender that holds this test's slot.
    pub(crate) fn walsender(&self) -> Option<u32> {
        let name = self.database.name();
        let query = format!("SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{name}'");
        self.database.value(&query).ok().and_then(|pid| pid.parse().ok())
    }

    /// Waits until the server has sent the relay everything committed so far.
    #[track_caller]
    pub(crate) fn wait_until_sent(&self) {
        let lsn = self.value("SELECT pg_current_wal_flush_lsn()");
        let name = self.database.name();
        let query = format!(
            "SELECT bool_or(sent_lsn >= '{lsn}') FROM pg_stat_replication JOIN pg_replication_slots \
             ON active_pid = pid WHERE slot_name = '{name}'"
        );
        eventually("the WAL to be sent to the relay", || self.value(&query) == "t");
    }

    /// Runs the relay until it has settled everything committed so far.
    pub(crate) fn run_until_now(&self) -> Ended {
        self.call(&["run", "--until", &self.value("SELECT pg_current_wal_flush_lsn()")])
    }

    /// Like [`Self::run_until_now`], but the relay must succeed.
    #[track_caller]
    pub(crate) fn catch_up(&self) -> Ended {
        let ended = self.run_until_now();
        ended.assert_success();
        ended
    }

    /// Catches up until the relay's horizon has passed everything so far, so that a fill takes no earlier change for part
    /// of its gap. One run may not be enough, because an open transaction of any other test holds the horizon back.
    #[track_caller]
    pub(crate) fn advance_horizon(&self) {
        let has_passed =
            format!("SELECT min(settled_xid) > {} FROM walpost.horizon", self.value("SELECT txid_current()"));
        eventually("the horizon to pass the latest transaction", || {
            self.catch_up();
            self.value(&has_passed) == "t"
        });
    }

    /// Returns a consumer of all this test's topics.
    pub(crate) fn consumer(&self) -> Consumer {
        Consumer::of_prefix(self.kafka.bootstrap(), &self.topic("")).unwrap()
    }

    /// Returns the ids of all committed rows in the reference outbox tables.
    pub(crate) fn committed(&self) -> BTreeSet<String> {
        let ids = self.outboxes.iter().flat_map(|outbox| self.sql(&format!("SELECT id FROM {}", outbox.table())));
        ids.flatten().collect()
    }

    /// Returns the records that Kafka must receive for the reference outbox tables.
    pub(crate) fn truth(&self) -> Truth {
        self.with_partitions(self.stdout_truth())
    }

    /// Returns the records that the `stdout` sink must print. That sink has no partitions.
    pub(crate) fn stdout_truth(&self) -> Truth {
        let mut truth = Truth::new();
        for outbox in &self.outboxes {
            truth.extend(&self.database.url(), &outbox.truth()).unwrap();
        }
        truth
    }

    /// Adds the partition count of each topic to the expected records.
    pub(crate) fn with_partitions(&self, truth: Truth) -> Truth {
        let topics: BTreeSet<String> = truth.rows().map(|row| row.topic.clone()).collect();
        topics.iter().fold(truth, |truth, topic| truth.with_partitions(topic, PARTITIONS))
    }

    /// Waits for all expected records, reads the topics to the end, and compares the two.
    pub(crate) fn fatal_error(&self, truth: &Truth) -> Verdict {
        let mut consumer = self.consumer();
        let ids = truth.rows().map(|row| row.id.clone()).collect();
        // Ignore a timeout, because the checker reports missing records in more detail.
        let _ = consumer.read_ids(&ids, LIMIT);
        check(truth, consumer.read_to_end(LIMIT).unwrap())
    }

    /// Starts a relay and asserts that it delivers every row except those with the key `lost`, which fell into a gap.
    #[track_caller]
    pub(crate) fn assert_resumes_after_the_gap(&self) {
        let relay = self.start_streaming();
        self.insert("found", 0, 10);
        let accepted = format!("{} WHERE aggregateid <> 'lost'", self.outboxes[0].truth());
        let truth = self.with_partitions(Truth::read(&self.database.url(), &accepted).unwrap());
        self.fatal_error(&truth).assert_clean(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();
    }

    /// Asserts that Kafka receives every row of the reference outbox tables, and nothing else.
    #[track_caller]
    pub(crate) fn assert_delivered(&self, repeats: Repeats) -> Verdict {
        let truth = self.truth();
        assert!(!truth.is_empty(), "nothing was committed, so nothing was tested");
        let verdict = self.fatal_error(&truth);
        verdict.assert_clean(repeats);
        verdict
    }
}
