//! Interleaves large random transactions on a few connections. One seed determines all statements and their order.

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::connection::{block_on, connect};
use super::random::Random;

/// The outbox `events`, with a partition for each of two keys, and the ordinary table `bulk`.
pub const TABLES: &str = "
    CREATE TYPE kind AS ENUM ('order');
    CREATE TABLE events (id bigserial, aggregatetype kind DEFAULT 'order', aggregateid text, payload text)
        PARTITION BY LIST (aggregateid);
    CREATE TABLE events_0 PARTITION OF events FOR VALUES IN ('0');
    CREATE TABLE events_1 PARTITION OF events DEFAULT;
    CREATE TABLE bulk (id bigserial PRIMARY KEY, filler text);
    ALTER TABLE bulk ALTER filler SET STORAGE EXTERNAL;
    ALTER TABLE events ALTER payload SET STORAGE EXTERNAL;";

const CONNECTIONS: usize = 3;

struct Writer {
    client: Client,
    savepoints: u32,
}

/// Runs this many statements against [`TABLES`], and then commits the open transactions.
///
/// # Errors
///
/// If the server is unreachable or rejects a statement.
pub fn run(url: &str, seed: u64, steps: u32) -> Result<(), Error> {
    block_on(async {
        let mut random = Random::for_writer(seed, 0);
        let mut writers = Vec::new();
        for _ in 0..CONNECTIONS {
            let client = connect(url).await?;
            client.batch_execute("SET lock_timeout = 1").await?;
            client.batch_execute("BEGIN").await?;
            writers.push(Writer { client, savepoints: 0 });
        }
        for step in 0..steps {
            let writer = &mut writers[random.index(CONNECTIONS)];
            let name = format!("s{seed}_{step}");
            for statement in writer.choose(&mut random, &name).split(';') {
                writer.execute(statement).await?;
            }
        }
        for writer in &mut writers {
            writer.execute("COMMIT").await?;
        }
        Ok(())
    })
}

impl Writer {
    fn choose(&mut self, random: &mut Random, name: &str) -> String {
        let (rows, bytes) = *random.pick(&[(1, 10), (3, 10), (100, 500), (2, 70_000)]);
        let series = format!("repeat('x', {bytes}) FROM generate_series(1, {rows}) AS n");
        match random.below(24) {
            0..6 => format!("INSERT INTO events (aggregateid, payload) SELECT n % 2, {series}"),
            6..8 => format!("INSERT INTO bulk (filler) SELECT {series}"),
            8 => format!("INSERT INTO bulk (filler) SELECT {series} ON CONFLICT DO NOTHING"),
            9 => "INSERT INTO bulk (filler) SELECT '' FROM generate_series(1, 600)".to_owned(),
            10 => "SELECT pg_logical_emit_message(true, 'other', 'x')".to_owned(),
            11 => format!("ALTER TABLE events ADD {name} kind"),
            12 => format!("CREATE TABLE {name} AS SELECT {series}"),
            13..17 if self.savepoints > 0 => {
                self.savepoints -= 1;
                random.pick(&["RELEASE point", "ROLLBACK TO point; RELEASE point"]).to_string()
            }
            13..19 => {
                self.savepoints += 1;
                "SAVEPOINT point".to_owned()
            }
            choice => {
                self.savepoints = 0;
                let end = if random.percent(25) { "ROLLBACK" } else { "COMMIT" };
                if choice == 19 {
                    return format!("PREPARE TRANSACTION '{name}'; {end} PREPARED '{name}'; BEGIN");
                }
                format!("{end}; BEGIN")
            }
        }
    }

    /// Rolls back if another writer holds a lock, because that writer cannot go on meanwhile.
    async fn execute(&mut self, statement: &str) -> Result<(), Error> {
        match self.client.batch_execute(statement).await {
            // A lock timeout that expires as the lock is granted can be reported as a cancellation.
            Err(error) if matches!(error.code(), Some(&SqlState::LOCK_NOT_AVAILABLE | &SqlState::QUERY_CANCELED)) => {
                let rollback = if self.savepoints > 0 { "ROLLBACK TO point" } else { "ROLLBACK AND CHAIN" };
                self.client.batch_execute(rollback).await
            }
            result => result,
        }
    }
}
