//! Calls the inbox through either driver, so that each test covers both.

use std::time::{Duration, Instant, SystemTime};

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, Executor as _, PgConnection};
use tokio_postgres::{Client, NoTls};
use walpost_inbox::{Delivery, Error, ErrorKind, Inbox, Latency, Message, SCHEMA};
use walpost_testkit::servers::{Database, shared_postgres};

pub(crate) const DRIVERS: [Driver; 2] = [Driver::TokioPostgres, Driver::Sqlx];

/// A driver. Each call opens its own connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Driver {
    TokioPostgres,
    Sqlx,
}

impl Driver {
    /// Returns an inbox that the other driver does not use.
    pub(crate) fn inbox(self) -> Inbox {
        Inbox::new(format!("{self:?}"))
    }

    pub(crate) async fn install(self, url: &str) -> Result<(), Error> {
        match self {
            Self::TokioPostgres => walpost_inbox::tokio_postgres::install(&connect(url).await).await,
            Self::Sqlx => walpost_inbox::sqlx::install(&mut connect_sqlx(url).await).await,
        }
    }

    /// Receives a message and commits, even after an error, as a careless consumer would.
    pub(crate) async fn receive(self, url: &str, inbox: &Inbox, message: &Message) -> Result<Delivery, ErrorKind> {
        self.receive_after("SELECT", url, inbox, message).await.map_err(|error| error.kind())
    }

    /// Like [`Driver::receive`], but the transaction starts with `statement`.
    pub(crate) async fn receive_after(
        self,
        statement: &'static str,
        url: &str,
        inbox: &Inbox,
        message: &Message,
    ) -> Result<Delivery, Error> {
        match self {
            Self::TokioPostgres => {
                let mut client = connect(url).await;
                let transaction = client.transaction().await.unwrap();
                transaction.batch_execute(statement).await.unwrap();
                let result = walpost_inbox::tokio_postgres::receive(&transaction, inbox, message).await;
                transaction.commit().await.unwrap();
                result
            }
            Self::Sqlx => {
                let mut connection = connect_sqlx(url).await;
                let mut transaction = connection.begin().await.unwrap();
                transaction.execute(statement).await.unwrap();
                let result = walpost_inbox::sqlx::receive(&mut transaction, inbox, message).await;
                transaction.commit().await.unwrap();
                result
            }
        }
    }

    /// Receives a message and records its latency in one transaction, even if it is a duplicate.
    pub(crate) async fn consume(
        self,
        url: &str,
        inbox: &Inbox,
        message: &Message,
        occurred_at: SystemTime,
    ) -> Delivery {
        match self {
            Self::TokioPostgres => {
                let mut client = connect(url).await;
                let transaction = client.transaction().await.unwrap();
                let delivery = walpost_inbox::tokio_postgres::receive(&transaction, inbox, message).await.unwrap();
                walpost_inbox::tokio_postgres::record_latency(&transaction, inbox, message, occurred_at).await.unwrap();
                transaction.commit().await.unwrap();
                delivery
            }
            Self::Sqlx => {
                let mut connection = connect_sqlx(url).await;
                let mut transaction = connection.begin().await.unwrap();
                let delivery = walpost_inbox::sqlx::receive(&mut transaction, inbox, message).await.unwrap();
                walpost_inbox::sqlx::record_latency(&mut transaction, inbox, message, occurred_at).await.unwrap();
                transaction.commit().await.unwrap();
                delivery
            }
        }
    }

    pub(crate) async fn latency(
        self,
        url: &str,
        inbox: &Inbox,
        period: Duration,
    ) -> Result<Option<Latency>, ErrorKind> {
        let result = match self {
            Self::TokioPostgres => walpost_inbox::tokio_postgres::latency(&connect(url).await, inbox, period).await,
            Self::Sqlx => walpost_inbox::sqlx::latency(&mut connect_sqlx(url).await, inbox, period).await,
        };
        result.map_err(|error| error.kind())
    }

    pub(crate) async fn prune(self, url: &str, inbox: &Inbox, older_than: Duration) -> Result<u64, ErrorKind> {
        let result = match self {
            Self::TokioPostgres => walpost_inbox::tokio_postgres::prune(&connect(url).await, inbox, older_than).await,
            Self::Sqlx => walpost_inbox::sqlx::prune(&mut connect_sqlx(url).await, inbox, older_than).await,
        };
        result.map_err(|error| error.kind())
    }
}

pub(crate) async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn connect_sqlx(url: &str) -> PgConnection {
    // PgBouncer rejects this startup parameter by default.
    let options = url.parse::<PgConnectOptions>().unwrap().extra_float_digits(None);
    PgConnection::connect_with(&options).await.unwrap()
}

/// Creates a database without an inbox, and returns it with its URL.
pub(crate) fn empty() -> (Database, String) {
    let database = shared_postgres().fresh_database("inbox").unwrap();
    let url = database.url();
    (database, url)
}

/// Creates a database with an inbox, and returns it with its URL.
pub(crate) fn installed() -> (Database, String) {
    let (database, url) = empty();
    database.psql(SCHEMA).unwrap();
    (database, url)
}

pub(crate) fn message(id: &str) -> Message {
    Message::from_headers([("id", Some(id))]).unwrap()
}

/// Returns an event of an order, with the ID `<order>-<sequence>` and schema version 1.
pub(crate) fn event(order: &str, sequence: i64) -> Message {
    event_with_version(order, sequence, 1)
}

pub(crate) fn event_with_version(order: &str, sequence: i64, version: i32) -> Message {
    let headers = [
        ("id", Some(format!("{order}-{sequence}"))),
        ("sequence", Some(sequence.to_string())),
        ("schema_version", Some(version.to_string())),
    ];
    Message::from_headers(headers).unwrap().in_sequence("order", order).unwrap()
}

/// Runs `work` while another transaction has run `before`. When `work` waits for a lock, that transaction runs `after`.
pub(crate) async fn contend<T>(url: &str, before: &str, work: impl Future<Output = T>, after: &str) -> T {
    let holder = connect(url).await;
    holder.batch_execute(&format!("BEGIN; {before}")).await.unwrap();
    let release = async {
        wait_for_waiter(&holder, before).await;
        holder.batch_execute(after).await.unwrap();
    };
    tokio::join!(work, release).0
}

/// Waits until `holder` blocks another session. `what` names the lock in the failure message.
pub(crate) async fn wait_for_waiter(holder: &Client, what: &str) {
    const WAITING: &str = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
    let start = Instant::now();
    while holder.query(WAITING, &[]).await.unwrap().is_empty() {
        assert!(start.elapsed() < Duration::from_secs(120), "nothing waited for: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
