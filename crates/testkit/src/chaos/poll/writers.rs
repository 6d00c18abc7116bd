//! Writes events with `walpost.enqueue`: concurrently, on hot and cold keys, and with some rollbacks.
//!
//! Each event is inserted before its key is locked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::workload::connection::{block_on, connect};
use crate::workload::random::Random;

/// Creates the `write` function, and the tables that the audit reads.
pub(super) const SCHEMA: &str = include_str!("schema.sql");
/// The topics of the two aggregate types.
pub(super) const TOPICS: [&str; 2] = ["outbox.event.order", "outbox.event.payment"];

/// The kind of an ordinary row.
pub(super) const PLAIN: &str = "Plain";
/// The kind of a row that is due within a few seconds.
pub(super) const SCHEDULED: &str = "Scheduled";
/// The kind of a row that is due after the run. It must not be published, and must not block its key.
pub(super) const NEVER_DUE: &str = "NeverDue";
/// The kinds of bad rows that the operator fixes and replays.
pub(super) const FIXED: [&str; 2] = ["TooLargeForTopic", "TooLargeForProducer"];
/// The kinds of bad rows that the operator drops.
pub(super) const DROPPED: [&str; 2] = ["IllegalTopic", "Unfixable"];

const WRITERS: u32 = 4;
const HOT_KEYS: u32 = 4;
const COLD_KEYS: u32 = 10_000;
/// Each kind of bad row occurs once in this many rows.
const BAD_ROW_INTERVAL: u32 = 8_000;
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// The running writers. On drop, they finish their transactions and stop.
pub(in crate::chaos) struct Writers {
    is_stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<usize>>,
}

impl Writers {
    pub(in crate::chaos) fn start(url: &str, seed: u64, pause: Duration) -> Self {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let spawn = |writer| {
            let (url, is_stopping) = (url.to_owned(), Arc::clone(&is_stopping));
            thread::spawn(move || block_on(run_writer(&url, Random::for_writer(seed, writer), pause, &is_stopping)))
        };
        let threads = (0..WRITERS).map(spawn).collect();
        Self { is_stopping, threads }
    }

    /// Stops the writers, and returns the number of rows that they rolled back on purpose.
    pub(super) fn stop(mut self) -> usize {
        self.join()
    }

    fn join(&mut self) -> usize {
        self.is_stopping.store(true, Ordering::Relaxed);
        // If a thread panicked, it has already printed its message.
        self.threads.drain(..).filter_map(|thread| thread.join().ok()).sum()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.join();
    }
}

/// Runs transactions, and reconnects after any error. Returns the number of rows that were rolled back on purpose.
async fn run_writer(url: &str, mut random: Random, pause: Duration, is_stopping: &AtomicBool) -> usize {
    let mut rolled_back = 0;
    while !is_stopping.load(Ordering::Relaxed) {
        if let Ok(client) = connect(url).await {
            while !is_stopping.load(Ordering::Relaxed) {
                let (script, rows) = transaction(&mut random);
                if client.batch_execute(&script).await.is_err() {
                    break;
                }
                rolled_back += rows;
                tokio::time::sleep(pause).await;
            }
        }
        tokio::time::sleep(RECONNECT_INTERVAL).await;
    }
    rolled_back
}

/// Returns a random transaction, and the number of rows that it rolls back.
fn transaction(random: &mut Random) -> (String, usize) {
    let count = 1 + random.below(4);
    let key = |_| if random.below(2) == 0 { random.below(HOT_KEYS) } else { HOT_KEYS + random.below(COLD_KEYS) };
    // Writers lock their keys in ascending order, so they never deadlock.
    let keys: BTreeSet<u32> = (0..count).map(key).collect();
    let (mut statements, mut rolled_back) = (vec!["BEGIN".to_owned()], 0);
    for key in &keys {
        let statement = write(*key, kind(random));
        if random.below(12) == 0 {
            statements.push(format!("SAVEPOINT undone; {statement}; ROLLBACK TO undone"));
            rolled_back += 1;
        } else {
            statements.push(statement);
        }
    }
    if random.below(40) == 0 {
        // Rows with higher ids commit first.
        statements.push(format!("SELECT pg_sleep({} / 1000.0)", random.below(100)));
    }
    let is_committed = random.below(10) != 0;
    statements.push(if is_committed { "COMMIT" } else { "ROLLBACK" }.to_owned());
    (statements.join("; "), if is_committed { rolled_back } else { keys.len() })
}

fn kind(random: &mut Random) -> &'static str {
    match random.below(BAD_ROW_INTERVAL) {
        0 => FIXED[0],
        1 => FIXED[1],
        2 => DROPPED[0],
        3 => DROPPED[1],
        4..8 => NEVER_DUE,
        8..80 => SCHEDULED,
        _ => PLAIN,
    }
}

/// Returns the statement that writes one row. Both aggregate types use the same aggregate ids.
pub(super) fn write(key: u32, kind: &str) -> String {
    let aggregate = if key.is_multiple_of(2) { "order" } else { "payment" };
    format!("SELECT write('{aggregate}', 'key-{}', '{kind}')", key / 2)
}

/// Returns a script that writes each unusual kind of row to a hot key, so that even a short run has them all.
pub(super) fn one_of_each_kind() -> String {
    let kinds = [FIXED, DROPPED, [SCHEDULED, NEVER_DUE]].concat();
    let statements: Vec<String> = (0..).zip(kinds).map(|(key, kind)| write(key % HOT_KEYS, kind)).collect();
    statements.join("; ")
}

/// Returns a statement that writes `rows` ordinary rows to 48 keys, which cover most buckets. The running writers do
/// not use these keys, so they never wait for its locks.
pub(super) fn batch(prefix: &str, rows: u32) -> String {
    format!("SELECT count(write('order', '{prefix}-' || n % 48, '{PLAIN}')) FROM generate_series(1, {rows}) n")
}
