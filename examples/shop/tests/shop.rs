//! Runs the example's three programs against the test servers.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use tokio_postgres::{Client, NoTls};
use walpost_testkit::relay::{Config, Walpost};
use walpost_testkit::servers::{
    Database, Scratch, dependent, shared_kafka, shared_postgres, spawn_dependent, wait_until,
};

/// The timeout for any wait. It is long enough for a busy but healthy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

const SHOP: &str = env!("CARGO_BIN_EXE_shop");

#[track_caller]
pub(crate) fn eventually(what: &str, condition: impl FnMut() -> bool) {
    wait_until(what, LIMIT, condition).unwrap();
}

/// The two databases, the topic, and the relay with the example's configuration.
pub(crate) struct Shop {
    pub(crate) orders: Database,
    pub(crate) inventory: Database,
    pub(crate) topic: String,
    pub(crate) walpost: Walpost,
}

impl Shop {
    pub(crate) fn new() -> Self {
        let [orders, inventory] = ["orders", "inventory"].map(|name| shared_postgres().fresh_database(name).unwrap());
        let topic = orders.name().to_owned();
        let mut walpost = Walpost::new(walpost_binary(), &Config::default()).unwrap();
        walpost.configure_as(include_str!("../walpost.toml")).unwrap();
        walpost.set_variable("ORDERS_URL", &orders.url());
        walpost.set_variable("KAFKA_BROKERS", shared_kafka().bootstrap());
        walpost.set_variable("WALPOST_OUTBOX__ROUTER__ROUTE_TOPIC_REPLACEMENT", &topic);
        // The next relay waits for the leases of the killed one.
        walpost.set_variable("WALPOST_POLL__LEASE_MS", "2000");
        walpost.call(&["init", "--with-outbox"]).unwrap().assert_success();
        Self { orders, inventory, topic, walpost }
    }

    pub(crate) fn start_orders(&self, count: u32) -> Service {
        Service::start(&["orders", "--database", &self.orders.url(), "--count", &count.to_string()])
    }

    pub(crate) fn place_orders(&self, count: u32) {
        let mut service = self.start_orders(count);
        eventually("the order service to exit", || service.child.try_wait().unwrap().is_some());
        assert!(service.child.wait().unwrap().success());
    }

    /// Runs a relay until it has sent every row.
    pub(crate) fn publish_all(&self) {
        let relay = self.walpost.start().unwrap();
        let unsent = "SELECT count(*) FROM outbox WHERE status <> 'sent'";
        eventually("every row to be sent", || self.orders.value(unsent).unwrap() == "0");
        relay.stop(LIMIT).unwrap().assert_success();
    }

    pub(crate) fn start_inventory(&self, property: &str) -> Service {
        let (url, brokers, group) =
            (self.inventory.url(), shared_kafka().bootstrap(), format!("group.id={}", self.topic));
        // With a static member ID, the group does not wait for a killed instance's session to expire.
        let properties = ["-X", &group, "-X", "group.instance.id=only", "-X", property];
        let arguments = ["inventory", "--database", &url, "--brokers", brokers, "--topic", &self.topic];
        Service::start(&[&arguments[..], &properties].concat())
    }
}

/// Cargo provides a binary's path only to its own package, but builds all of them into one directory.
fn walpost_binary() -> PathBuf {
    let path = std::env::var_os("WALPOST_BINARY").map_or_else(|| Path::new(SHOP).with_file_name("walpost"), Into::into);
    assert!(path.is_file(), "{} is missing; run this test with `cargo xtask test every_order`", path.display());
    path
}

/// A running service. On drop, it is killed, and its output is printed if the test is failing.
pub(crate) struct Service {
    child: Child,
    directory: Scratch,
}

impl Service {
    fn start(arguments: &[&str]) -> Self {
        let directory = Scratch::new("shop").unwrap();
        let log = File::create(directory.path().join("log")).unwrap();
        let mut command = dependent(SHOP);
        command.args(arguments).stdout(log.try_clone().unwrap()).stderr(log);
        Self { child: spawn_dependent(command).unwrap(), directory }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Sends SIGKILL, and asserts that the service was still running.
    pub(crate) fn kill9(mut self) {
        self.child.kill().unwrap();
        assert_eq!(self.child.wait().unwrap().signal(), Some(9));
    }

    /// Waits until the service has handled `records` records. Returns the numbers of first deliveries and duplicates.
    pub(crate) fn deliveries(&self, records: usize) -> (usize, usize) {
        let count = |result| self.log().lines().filter(|line| line.ends_with(result)).count();
        eventually(&format!("{records} deliveries"), || count(": First") + count(": Duplicate") >= records);
        (count(": First"), count(": Duplicate"))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("output of shop process {}:\n{}", self.child.id(), self.log());
        }
    }
}

/// An open transaction that holds a lock.
pub(crate) struct Lock<'a> {
    database: &'a Database,
    client: Client,
}

impl<'a> Lock<'a> {
    pub(crate) async fn take(database: &'a Database, statement: &str) -> Self {
        let (client, connection) = tokio_postgres::connect(&database.url(), NoTls).await.unwrap();
        tokio::spawn(connection);
        client.batch_execute(&format!("BEGIN; {statement}")).await.unwrap();
        Self { database, client }
    }

    /// Waits until another session is blocked.
    pub(crate) fn wait_for_waiter(&self) {
        let waiters = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        eventually("a blocked session", || self.database.value(&format!("SELECT EXISTS ({waiters})")).unwrap() == "t");
    }

    /// Ends the sessions of the killed program, and then releases the lock. PostgreSQL does not notice that a blocked
    /// session's client has died, and would still run its statement.
    pub(crate) async fn release(self) {
        let script = "SELECT pg_terminate_backend(pid, 120000) FROM pg_stat_activity \
                      WHERE datname = current_database() AND backend_type = 'client backend' \
                      AND pid <> pg_backend_pid(); ROLLBACK";
        self.client.batch_execute(script).await.unwrap();
    }
}
