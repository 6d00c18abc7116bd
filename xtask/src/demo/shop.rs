//! The demo's application. It writes orders and outbox rows, independently of the relay.

use anyhow::Result;
use walpost_testkit::servers::Postgres;

use super::Mode;

/// The orders database, and the orders written to it so far.
pub(super) struct Shop<'a> {
    postgres: &'a Postgres,
    mode: Mode,
    url: String,
    next: u32,
    committed: Vec<String>,
    rolled_back: Vec<String>,
}

pub(super) const DATABASE: &str = "app";

impl<'a> Shop<'a> {
    pub(super) fn open(postgres: &'a Postgres, mode: Mode) -> Result<Self> {
        postgres.psql("postgres", &format!("CREATE DATABASE {DATABASE}"))?;
        postgres.psql(DATABASE, "CREATE TABLE orders (id text PRIMARY KEY, item text NOT NULL)")?;
        let url = postgres.url(DATABASE);
        Ok(Self { postgres, mode, url, next: 1001, committed: Vec::new(), rolled_back: Vec::new() })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Commits `count` orders, each in its own transaction with its outbox row.
    pub(super) fn commit(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let order = self.order("COMMIT")?;
            say!("    committed    {order}");
            self.committed.push(order);
        }
        Ok(())
    }

    /// Writes an order and its outbox row, then rolls the transaction back.
    pub(super) fn roll_back(&mut self) -> Result<()> {
        let order = self.order("ROLLBACK")?;
        say!("    rolled back  {order}");
        self.rolled_back.push(order);
        Ok(())
    }

    fn order(&mut self, end: &str) -> Result<String> {
        let order = format!("order-{}", self.next);
        self.next += 1;
        let event = format!(r#"'order', '{order}', 'OrderPlaced', '{{"order": "{order}", "item": "a pearl"}}'"#);
        let enqueue = match self.mode {
            Mode::Wal => format!("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ({event})"),
            Mode::Poll => format!("SELECT walpost.enqueue({event})"),
        };
        let script = format!(
            "BEGIN;
             INSERT INTO orders (id, item) VALUES ('{order}', 'a pearl');
             {enqueue};
             {end};"
        );
        self.postgres.psql(DATABASE, &script)?;
        Ok(order)
    }

    pub(super) fn committed(&self) -> &[String] {
        &self.committed
    }

    pub(super) fn rolled_back(&self) -> &[String] {
        &self.rolled_back
    }
}
