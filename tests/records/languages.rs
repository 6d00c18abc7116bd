//! Runs the examples in Java, Python, Go and TypeScript with failed transactions and duplicates.

use std::process::Command;

use walpost_testkit::servers::{Example, Language, Program, shared_kafka};

use crate::support::manual::{assert_valid, read, root};
use crate::support::process::Process;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shell::Shell;

const ORDERS: usize = 5;

#[test]
#[ignore = "slow: builds the example, and starts its programs nine times"]
fn java_reserves_each_order_once() {
    assert_each_order_is_reserved_once(Language::Java);
}

#[test]
#[ignore = "slow: builds the example, and starts its programs nine times"]
fn python_reserves_each_order_once() {
    assert_each_order_is_reserved_once(Language::Python);
}

#[test]
#[ignore = "slow: builds the example, and starts its programs nine times"]
fn go_reserves_each_order_once() {
    assert_each_order_is_reserved_once(Language::Go);
}

#[test]
#[ignore = "slow: builds the example, and starts its programs nine times"]
fn typescript_reserves_each_order_once() {
    assert_each_order_is_reserved_once(Language::TypeScript);
}

#[test]
#[ignore = "slow: builds the examples"]
fn application_tests_pass_and_notice_a_wrong_event() {
    for language in [Language::Python, Language::TypeScript] {
        let example = Example::install(language).unwrap();
        let mut rig = Rig::empty("application_tests");
        rig.walpost.configure_as(&read("examples/walpost.test.toml")).unwrap();
        rig.walpost.set_variable("DATABASE_URL", &rig.database.url());
        rig.sql(&read("examples/tables.sql"));
        rig.call(&["init", "--with-outbox"]).assert_success();
        let shell = Shell::new();
        let run_tests = || {
            let mut command = example.command(Program::Tests);
            let own_path = command.get_envs().find(|(name, _)| *name == "PATH").and_then(|(_, path)| path);
            let path = own_path.map_or_else(|| std::env::var("PATH").unwrap(), |path| path.display().to_string());
            command.env("PATH", format!("{}:{path}", shell.directory().display()));
            command
                .env("DATABASE_URL", rig.database.url())
                .env("WALPOST_CONFIG", root().join("examples/walpost.test.toml"));
            Process::start(command)
        };
        let mut tests = run_tests();
        assert!(tests.succeeds());
        rig.sql("CREATE RULE wrong_key AS ON INSERT TO outbox DO ALSO UPDATE outbox SET aggregate_id = 'other'");
        assert!(!run_tests().succeeds());
    }
}

#[test]
fn shared_configuration_is_valid() {
    let config = read("examples/walpost.toml")
        .replace("${DATABASE_URL}", "postgres://app@127.0.0.1:5432/app")
        .replace("${KAFKA_BROKERS}", "127.0.0.1:9092");
    assert_valid(&config, "examples/walpost.toml");
}

#[test]
fn npm_lock_file_names_no_registry() {
    for directory in ["examples/typescript", "tests/fixtures/libraries/pg-outbox"] {
        assert!(!read(format!("{directory}/package-lock.json")).contains(r#""resolved":"#));
    }
}

fn assert_each_order_is_reserved_once(language: Language) {
    let shop = Shop::new(language);
    let rig = &shop.rig;

    // An order rolls back if its event fails.
    shop.assert_fails_to_insert("outbox", || shop.start_writer(1));
    assert_eq!(rig.value("SELECT count(*) FROM orders"), "0");
    for number in 1..=ORDERS {
        let mut writer = shop.start_writer(number);
        assert!(writer.succeeds());
    }
    shop.publish_all();

    // A failed reservation commits neither its ID nor its offset. Otherwise the next consumer would miss the order.
    shop.assert_fails_to_insert("reservations", || shop.start_consumer("inventory"));
    let mut consumer = shop.start_consumer("inventory");
    assert_eq!(consumer.deliveries(ORDERS), Deliveries { first: ORDERS, duplicate: 0 });

    // The relay publishes every row again, as it does after a crash between publishing and marking.
    rig.sql("UPDATE outbox SET status = 'pending', sent_at = NULL");
    shop.publish_all();
    assert_eq!(consumer.deliveries(2 * ORDERS), Deliveries { first: ORDERS, duplicate: ORDERS });
    drop(consumer);

    // A new consumer group has no offsets, so Kafka delivers every record again.
    let mut consumer = shop.start_consumer("replay");
    assert_eq!(consumer.deliveries(2 * ORDERS), Deliveries { first: 0, duplicate: 2 * ORDERS });

    let orders = rig.sql("SELECT id, sku, quantity FROM orders ORDER BY id");
    assert_eq!(orders.len(), ORDERS);
    assert_eq!(rig.sql("SELECT order_id, sku, quantity FROM reservations ORDER BY order_id"), orders);
}

/// A built example with its database, topic and relay.
struct Shop {
    example: Example,
    rig: Rig,
    topic: String,
}

impl Shop {
    fn new(language: Language) -> Self {
        let example = Example::install(language).unwrap();
        example.build().unwrap();
        let mut rig = Rig::empty("languages");
        let topic = rig.add_table("public.outbox", "order", &[]);
        rig.configure(|config| config.set("source", "mode", r#""poll""#));
        rig.call(&["init", "--with-outbox"]).assert_success();
        rig.sql(walpost_inbox::SCHEMA);
        rig.sql(&read("examples/tables.sql"));
        Self { example, rig, topic }
    }

    fn command(&self, program: Program) -> Command {
        let database = &self.rig.database;
        let server = database.endpoint();
        let jdbc_url =
            format!("jdbc:postgresql://{}:{}/{}?user=postgres", server.host(), server.port(), database.name());
        let mut command = self.example.command(program);
        command.env("DATABASE_URL", database.url());
        command.env("JDBC_URL", jdbc_url);
        command
    }

    fn start_writer(&self, number: usize) -> Process {
        // The quotes need escaping. The length makes the relay compress the record.
        let sku = r#"6" o'ring "#.repeat(50);
        let mut command = self.command(Program::Writer);
        command.args([format!("order-{number}"), sku, number.to_string()]);
        Process::start(command)
    }

    fn start_consumer(&self, group: &str) -> Process {
        let mut command = self.command(Program::Consumer);
        command.env("KAFKA_BROKERS", shared_kafka().bootstrap());
        command.env("KAFKA_TOPIC", &self.topic);
        command.env("KAFKA_GROUP", format!("{}.{group}", self.topic));
        Process::start(command)
    }

    /// Runs a relay until it has sent every row.
    fn publish_all(&self) {
        let relay = self.rig.start();
        let unsent = "SELECT count(*) FROM outbox WHERE status <> 'sent'";
        eventually("every row to be sent", || self.rig.value(unsent) == "0");
        relay.stop(LIMIT).unwrap().assert_success();
    }

    /// Runs a program while `table` rejects every row, and asserts that it exits with that error.
    fn assert_fails_to_insert(&self, table: &str, start: impl FnOnce() -> Process) {
        self.rig.sql(&format!("ALTER TABLE {table} ADD CONSTRAINT injected_fault CHECK (false)"));
        let mut process = start();
        assert!(!process.succeeds());
        assert!(process.log().contains("injected_fault"));
        self.rig.sql(&format!("ALTER TABLE {table} DROP CONSTRAINT injected_fault"));
    }
}

/// How often a consumer has printed each result of the inbox.
#[derive(Debug, PartialEq)]
struct Deliveries {
    first: usize,
    duplicate: usize,
}

impl Process {
    /// Waits until the consumer has handled at least `records` records.
    fn deliveries(&mut self, records: usize) -> Deliveries {
        eventually(&format!("{records} deliveries"), || {
            assert!(!self.has_exited(), "the consumer exited");
            self.count(": first") + self.count(": duplicate") >= records
        });
        Deliveries { first: self.count(": first"), duplicate: self.count(": duplicate") }
    }

    fn count(&self, ending: &str) -> usize {
        self.log().lines().filter(|line| line.ends_with(ending)).count()
    }
}
