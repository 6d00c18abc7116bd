//! Follows `docs/production.md` on a primary, its standby and three brokers, all with TLS.
//!
//! The SQL, the file and the commands come from the page. The test replaces only addresses and the directory. It does
//! not set Kafka ACLs or start Prometheus.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, Instant};

use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::exposition::Page;
use walpost_testkit::relay::{Says as _, ask_with};
use walpost_testkit::servers::{Kafka, Postgres, PostgresBuilder, Stop, free_port};

use crate::support::manual::{blocks, read};
use crate::support::process::Process;
use crate::support::rig::{LIMIT, WALPOST, eventually};
use crate::support::shell::{Shell, section};

const KAFKA_PASSWORD: &str = "pearl-of-kafka";
const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// The relay repeats its checks each minute, so this time includes a round that sees the new topic.
const ROUND_OF_CHECKS: Duration = Duration::from_secs(70);

fn step(heading: &str) -> String {
    section(&read("docs/production.md"), heading).to_owned()
}

/// Returns the first code block of a language in a step.
fn block(heading: &str, language: &str) -> String {
    blocks(&step(heading), language)[0].to_owned()
}

fn postgres() -> PostgresBuilder {
    Postgres::builder().default_settings().hba(&block("2. Require TLS", "text"))
}

/// Starts a standby with the primary's certificate.
fn start_standby(primary: &mut Postgres) -> Postgres {
    primary.psql("postgres", "SELECT pg_create_physical_replication_slot('standby', true)").unwrap();
    primary.stop(Stop::Fast, LIMIT).unwrap();
    let certificates = primary.certificates().unwrap();
    let standby = postgres()
        .standby_of(primary, "shop")
        .setting("ssl", "on")
        .setting("ssl_cert_file", certificates.certificate.to_str().unwrap())
        .setting("ssl_key_file", certificates.key.to_str().unwrap())
        .start()
        .unwrap();
    primary.start_again().unwrap();
    standby
}

/// Starts three brokers with the first one's certificate.
fn start_brokers() -> Vec<Kafka> {
    let builder = Kafka::builder().scram("walpost", KAFKA_PASSWORD);
    let first = builder.clone().start().unwrap();
    let keystore = first.certificates().unwrap().key.with_file_name("keystore.pem");
    let other = builder.beside(&first).property("listener.name.sasl.ssl.keystore.location", keystore.to_str().unwrap());
    let second = other.clone().start().unwrap();
    let third = other.property("node.id", "3").start().unwrap();
    vec![first, second, third]
}

/// The servers that the page starts from, and a shell in the relay's directory.
struct Site {
    shell: Shell,
    standby: Postgres,
    primary: Postgres,
    brokers: Vec<Kafka>,
}

impl Site {
    fn start() -> Self {
        let mut primary = postgres().tls().start().unwrap();
        primary.psql("postgres", "CREATE ROLE app LOGIN").unwrap();
        primary.psql("postgres", "CREATE DATABASE shop OWNER app").unwrap();
        let standby = start_standby(&mut primary);
        let mut site = Self { shell: Shell::new(), standby, primary, brokers: start_brokers() };
        let database = format!("{}/shop?target_session_attrs=read-write", site.hosts());
        site.shell.before(&format!("PATH='{}':$PATH", site.primary.programs().display()));
        site.shell.before(&format!("ADMIN_URL='postgres://postgres@{database}' APP_URL='postgres://app@{database}'"));
        site.shell.before(&format!("DB2_URL='{}'", site.standby.url("shop")));
        site
    }

    fn hosts(&self) -> String {
        format!("127.0.0.1:{},127.0.0.1:{}", self.primary.endpoint().port(), self.standby.endpoint().port())
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.shell.directory().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn write_files(&self, http: SocketAddr) {
        self.write("postgres-ca.pem", &read(&self.primary.certificates().unwrap().authority));
        self.write("kafka-ca.pem", &read(&self.brokers[0].certificates().unwrap().authority));
        self.write("postgres-password", "change-me\n");
        self.write("kafka-password", KAFKA_PASSWORD);
        self.write("http-token", TOKEN);
        let brokers: Vec<&str> = self.brokers.iter().map(|broker| broker.sasl_bootstrap().unwrap()).collect();
        let mut config = block("3. Write the file", "text");
        for (example, real) in [
            ("/etc/walpost", self.shell.directory().display().to_string()),
            ("db1:5432,db2:5432", self.hosts()),
            ("kafka1:9093,kafka2:9093,kafka3:9093", brokers.join(",")),
            ("0.0.0.0:9464", http.to_string()),
        ] {
            assert!(config.contains(example), "the page's file lacks {example}");
            config = config.replace(example, &real);
        }
        self.write("walpost.toml", &config);
    }

    /// Runs all SQL blocks of a passage.
    fn run_sql(&self, server: &Postgres, passage: &str) {
        let statements = blocks(passage, "sql");
        assert!(!statements.is_empty(), "no SQL in {passage}");
        self.write("step.sql", &statements.join("\n"));
        self.shell.run(&format!("psql '{}' -v ON_ERROR_STOP=1 -f step.sql", server.url("shop")));
    }

    fn wait_for_standby(&self) {
        let written = self.primary.endpoint().value("shop", "SELECT pg_current_wal_flush_lsn()").unwrap();
        let query = format!("SELECT pg_last_wal_replay_lsn() >= '{written}'");
        eventually("the standby to catch up", || self.standby.endpoint().value("shop", &query).unwrap() == "t");
    }

    /// Starts an instance, and waits until it is in this state.
    fn start_instance(&self, http: SocketAddr, state: &str) -> Process {
        let mut command = Command::new(&*WALPOST);
        command.arg("run").current_dir(self.shell.directory()).env("WALPOST_HTTP__LISTEN", http.to_string());
        let process = Process::start(command);
        eventually(state, || is_in_state(http, state));
        process
    }

    /// Asserts that the first copies in Kafka are the rows of the promoted server, in order.
    fn assert_delivered(&self) {
        let written = self.standby.psql("shop", "SELECT id FROM outbox ORDER BY created_at").unwrap().concat();
        let mut consumer = Consumer::of_topics(self.brokers[0].bootstrap(), &["outbox.event.rehearsal"]).unwrap();
        let mut received = Vec::new();
        for id in consumer.read_to_end(LIMIT).unwrap().iter().filter_map(Received::id) {
            if !received.contains(&id) {
                received.push(id);
            }
        }
        assert_eq!(written.len(), 3);
        assert_eq!(written, received);
    }
}

fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port().unwrap()))
}

/// Returns an instance's metrics, or `None` if it does not listen yet.
fn metrics(http: SocketAddr) -> Option<Page> {
    let authorization = format!("Authorization: Bearer {TOKEN}");
    let answer = ask_with(http, "GET", "/metrics", &["Host: localhost", "Connection: close", &authorization]).ok()?;
    assert_eq!(answer.status, 200, "{}", answer.body);
    Some(Page::parse(&answer.body).unwrap())
}

fn is_in_state(http: SocketAddr, state: &str) -> bool {
    metrics(http).is_some_and(|page| page.value("walpost_state", &[("state", state)]) == Some(1.0))
}

#[track_caller]
fn assert_no_finding(http: SocketAddr) {
    for sample in metrics(http).unwrap().samples {
        let is_finding = sample.name == "walpost_findings" && sample.value > 0.0;
        assert!(!is_finding, "{http} exports {:?}", sample.labels);
    }
}

#[test]
#[ignore = "slow: starts five servers, and waits for a round of the relay's checks"]
fn production_walkthrough_exports_no_finding_and_survives_a_failover() {
    let mut site = Site::start();
    let first_http = free_address();
    site.run_sql(&site.primary, &step("1. Create the roles"));
    site.write_files(first_http);
    site.run_sql(&site.primary, &step("4. Set up the database"));
    site.run_sql(&site.standby, &step("4. Set up the database"));
    site.wait_for_standby();
    site.shell.follow(&step("4. Set up the database"));

    let first = site.start_instance(first_http, "streaming");
    let second_http = free_address();
    let second = site.start_instance(second_http, "standing_by");
    site.shell.follow(&step("5. Run two instances"));
    site.shell.follow(&step("6. Check the pruning"));
    site.run_sql(&site.primary, &read("docs/production-details.md"));
    let start = Instant::now();
    eventually("a round of checks", || {
        assert_no_finding(first_http);
        assert_no_finding(second_http);
        start.elapsed() > ROUND_OF_CHECKS
    });

    // Dropping a process kills it.
    drop(first);
    site.shell.before(&format!("export WALPOST_HTTP__LISTEN={second_http}"));
    site.shell.follow(&step("5. Run two instances"));
    let first = site.start_instance(first_http, "standing_by");

    site.wait_for_standby();
    site.primary.stop(Stop::Fast, LIMIT).unwrap();
    site.shell.follow(&step("8. Rehearse a failover"));
    assert!(first.log().says("[fill_automatic]") || second.log().says("[fill_automatic]"));
    site.assert_delivered();
}
