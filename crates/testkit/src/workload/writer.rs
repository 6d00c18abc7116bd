//! One writer, which runs random transactions on its own connection.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Statement};

use super::connection::connect;
use super::random::Random;
use super::tables::UNPUBLISHED;
use super::{Misfit, State};

/// The delay between connection attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The timeout for one connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most rows that one transaction writes, unless it is a large one.
pub(super) const MAX_ROWS: u32 = 8;

/// The kind of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// One row.
    Single,
    /// Several rows across keys and tables.
    Several,
    /// Several rows, all rolled back.
    RolledBack,
    /// Several rows, some of which are rolled back to a savepoint.
    PartlyRolledBack,
    /// Rows in an unpublished table, and a logical decoding message.
    Unpublished,
    /// Very many rows.
    Large,
    /// Very many rows, all rolled back.
    LargeRolledBack,
}

/// One in this many rows is large, and so is one in this many transactions.
const LARGE_ONE_IN: u32 = 200;
/// Hot keys get this many times fewer undeliverable rows, because each one parks many later rows.
const HOT_KEY_MISFIT_DIVISOR: u32 = 8;
/// With undeliverable rows, the hot keys rotate after this many transactions, which bounds the rows parked behind one.
const HOT_KEY_ROTATION: u64 = 400;

impl Kind {
    fn random(state: &State, random: &mut Random) -> Self {
        if state.workload.large_rows > 0 && random.below(LARGE_ONE_IN) == 0 {
            return if random.below(4) == 0 { Self::LargeRolledBack } else { Self::Large };
        }
        match random.below(20) {
            0..8 => Self::Single,
            8..14 => Self::Several,
            14..16 => Self::RolledBack,
            16..18 => Self::PartlyRolledBack,
            _ => Self::Unpublished,
        }
    }
}

/// A transaction's row counts.
#[derive(Clone, Copy, Debug, Default)]
struct Rows {
    committed: u64,
    rolled_back: u64,
}

/// When a transaction failed.
enum Failure {
    /// Before `COMMIT` was sent, so the transaction did not commit.
    Before(Error),
    /// During `COMMIT`, so the transaction may have committed.
    InDoubt(Error, PendingCommit),
    /// While checking the outcome of an in-doubt transaction.
    Unresolved(Error, PendingCommit),
}

/// The data needed to check the outcome of an in-doubt transaction.
#[derive(Clone, Debug)]
struct PendingCommit {
    /// The table index and id of a row that exists only if the transaction committed. `None` if it kept no rows.
    witness: Option<(usize, String)>,
    rows: Rows,
}

/// Runs transactions until the workload ends.
pub(super) async fn write(state: Arc<State>, number: u32) {
    let mut random = Random::for_writer(state.workload.seed, number);
    let (mut writer, mut pending) = (None, None);
    while let Some(transaction) = state.next_transaction() {
        if writer.is_none() {
            writer = Writer::connect(&state, number).await;
        }
        let Some(connected) = &writer else { break };
        let outcome = match pending.take() {
            Some(pending) => connected.resolve(&state, pending).await,
            None => {
                state.open.fetch_add(1, Ordering::Relaxed);
                let rows = connected.transact(&state, transaction, &mut random).await;
                state.open.fetch_sub(1, Ordering::Relaxed);
                rows.map(|rows| count(&state, rows))
            }
        };
        if let Err(failure) = outcome {
            record_failure(&state, &failure);
            writer = None;
            if let Failure::InDoubt(_, open) | Failure::Unresolved(_, open) = failure {
                pending = Some(open);
            }
        }
        if !state.workload.pause.is_zero() {
            tokio::time::sleep(state.workload.pause).await;
        }
    }
    if let Some(pending) = pending {
        resolve_on_exit(&state, number, writer, pending).await;
    }
}

/// Writes one undeliverable row of each kind, so that even a short run has them all. Uses keys that are not hot yet.
pub(super) async fn write_initial_misfits(state: &State) {
    let Some(writer) = Writer::connect(state, 0).await else { return };
    let cold = i32::try_from((state.workload.hot_keys + state.workload.cold_keys) / 2).unwrap_or(0);
    for (key, misfit) in (cold..).zip(Misfit::ALL) {
        let row = Row { key, rows: 1, transaction: 0, fate: "committed", filling: 0, misfit: Some(misfit) };
        match writer.write(0, &row).await {
            Ok(_) => count(state, Rows { committed: 1, rolled_back: 0 }),
            Err(error) => record_error(state, &error),
        }
    }
}

/// Checks an in-doubt transaction one last time. It stays in doubt if the server does not respond.
async fn resolve_on_exit(state: &State, number: u32, writer: Option<Writer>, pending: PendingCommit) {
    let number = i32::try_from(number).unwrap_or(0);
    let resolved = tokio::time::timeout(CONNECT_TIMEOUT, async {
        let writer = match writer {
            Some(writer) => writer,
            None => Writer::try_connect(state, number).await?,
        };
        if let Err(Failure::Unresolved(error, _)) = writer.resolve(state, pending).await {
            return Err(error);
        }
        Ok(())
    });
    if let Ok(Err(error)) = resolved.await {
        record_error(state, &error);
    }
}

fn count(state: &State, rows: Rows) {
    state.committed_rows.fetch_add(rows.committed, Ordering::Relaxed);
    state.rolled_back_rows.fetch_add(rows.rolled_back, Ordering::Relaxed);
    state.transactions.fetch_add(1, Ordering::Relaxed);
}

fn record_failure(state: &State, failure: &Failure) {
    let (Failure::Before(error) | Failure::InDoubt(error, _) | Failure::Unresolved(error, _)) = failure;
    match failure {
        Failure::Before(_) => drop(state.failed.fetch_add(1, Ordering::Relaxed)),
        Failure::InDoubt(..) => drop(state.in_doubt.fetch_add(1, Ordering::Relaxed)),
        Failure::Unresolved(..) => {}
    }
    record_error(state, error);
}

/// One row, or several rows of one key that differ only in their sequence numbers.
struct Row<'a> {
    key: i32,
    rows: i32,
    transaction: i64,
    fate: &'a str,
    filling: i32,
    misfit: Option<Misfit>,
}

/// A connection with its prepared statements.
struct Writer {
    number: i32,
    client: Client,
    insert_statements: Vec<Statement>,
}

impl Writer {
    /// Connects, retrying as often as needed. Returns `None` if the workload stops first.
    async fn connect(state: &State, number: u32) -> Option<Self> {
        let number = i32::try_from(number).ok()?;
        loop {
            match tokio::time::timeout(CONNECT_TIMEOUT, Self::try_connect(state, number)).await {
                Ok(Ok(writer)) => return Some(writer),
                Ok(Err(error)) => record_error(state, &error),
                Err(_) => {}
            }
            if state.is_stopping.load(Ordering::Relaxed) {
                return None;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn try_connect(state: &State, number: i32) -> Result<Self, Error> {
        let client = connect(&state.workload.url).await?;
        let mut insert_statements = Vec::new();
        for outbox in &state.workload.outboxes {
            insert_statements.push(client.prepare(&outbox.insert_statement()).await?);
        }
        Ok(Self { number, client, insert_statements })
    }

    async fn transact(&self, state: &State, transaction: u64, random: &mut Random) -> Result<Rows, Failure> {
        let kind = Kind::random(state, random);
        let (pending, end) = self.fill(state, kind, transaction, random).await.map_err(Failure::Before)?;
        match self.client.batch_execute(end).await {
            Ok(()) => Ok(pending.rows),
            Err(error) if end == "COMMIT" => Err(Failure::InDoubt(error, pending)),
            Err(error) => Err(Failure::Before(error)),
        }
    }

    /// Checks whether an in-doubt transaction committed, and counts its rows if it did.
    async fn resolve(&self, state: &State, pending: PendingCommit) -> Result<(), Failure> {
        let Some((table, id)) = &pending.witness else { return Ok(()) };
        let Some(outbox) = state.workload.outboxes.get(*table) else { return Ok(()) };
        match self.client.query_one(&outbox.exists_query(), &[id]).await.and_then(|row| row.try_get(0)) {
            Ok(true) => count(state, pending.rows),
            Ok(false) => {}
            Err(error) => return Err(Failure::Unresolved(error, pending)),
        }
        Ok(())
    }

    /// Runs a transaction up to its final `COMMIT` or `ROLLBACK`, and returns that statement without executing it.
    async fn fill(
        &self,
        state: &State,
        kind: Kind,
        transaction: u64,
        random: &mut Random,
    ) -> Result<(PendingCommit, &'static str), Error> {
        self.client.batch_execute("BEGIN").await?;
        let keys = keys(state, (kind, transaction), random);
        let mut witness = None;
        let (mut written, mut undone_rows) = (0, 0);
        // The rows in this index range are rolled back.
        let undone = match kind {
            Kind::Single | Kind::Several | Kind::Unpublished | Kind::Large => 0..0,
            Kind::RolledBack | Kind::LargeRolledBack => 0..keys.len(),
            Kind::PartlyRolledBack => keys.len() / 3..keys.len() - keys.len() / 3,
        };
        for (index, key) in keys.iter().enumerate() {
            if kind == Kind::PartlyRolledBack && index == undone.start {
                self.client.batch_execute("SAVEPOINT undone").await?;
            }
            let is_undone = undone.contains(&index);
            let fate = if is_undone { "rolled back" } else { "committed" };
            let rows = rows_of_key(state, kind, random);
            let row = self.insert(state, (*key, rows), transaction, fate, random).await?;
            witness = if is_undone { witness } else { row.or(witness) };
            written += to_u64(rows);
            undone_rows += if is_undone { to_u64(rows) } else { 0 };
            if kind == Kind::PartlyRolledBack && index + 1 == undone.end {
                self.client.batch_execute("ROLLBACK TO SAVEPOINT undone").await?;
            }
        }
        if kind == Kind::Unpublished {
            self.write_unpublished(random).await?;
        }
        let rows = Rows { committed: written - undone_rows, rolled_back: undone_rows };
        let is_rolled_back = matches!(kind, Kind::RolledBack | Kind::LargeRolledBack);
        Ok((PendingCommit { witness, rows }, if is_rolled_back { "ROLLBACK" } else { "COMMIT" }))
    }

    /// Writes rows of one key, and returns the table and the id of one of them.
    async fn insert(
        &self,
        state: &State,
        (key, rows): (i32, i32),
        transaction: u64,
        fate: &str,
        random: &mut Random,
    ) -> Result<Option<(usize, String)>, Error> {
        let table = random.below(u32::try_from(self.insert_statements.len()).unwrap_or(0));
        let table = usize::try_from(table).unwrap_or(0);
        let is_large = rows == 1 && state.workload.largest_payload > 0 && random.below(LARGE_ONE_IN) == 0;
        let largest = if is_large { state.workload.largest_payload } else { state.workload.payload_bytes };
        let filling = i32::try_from(random.below(largest + 1)).unwrap_or(0);
        let misfit = if rows == 1 { misfit(state, (key, transaction), random) } else { None };
        let transaction = i64::try_from(transaction).unwrap_or(i64::MAX);
        self.write(table, &Row { key, rows, transaction, fate, filling, misfit }).await
    }

    /// Inserts rows into the table with index `table`.
    async fn write(&self, table: usize, row: &Row<'_>) -> Result<Option<(usize, String)>, Error> {
        let Some(insert_statement) = self.insert_statements.get(table) else { return Ok(None) };
        let Row { key, rows, transaction, fate, filling, misfit } = row;
        let misfit = misfit.map(Misfit::name);
        let parameters: [&(dyn ToSql + Sync); 8] =
            [key, &"Changed", &self.number, transaction, fate, filling, rows, &misfit];
        let id: Option<String> = self.client.query_one(insert_statement, &parameters).await?.try_get(0)?;
        Ok(id.map(|id| (table, id)))
    }

    async fn write_unpublished(&self, random: &mut Random) -> Result<(), Error> {
        let bytes = random.below(2_000);
        let script = format!(
            "INSERT INTO {UNPUBLISHED} (filling) VALUES (repeat('f', {bytes})); \
             UPDATE {UNPUBLISHED} SET filling = 'changed' WHERE id = (SELECT max(id) FROM {UNPUBLISHED}); \
             SELECT pg_logical_emit_message(true, 'walpost-testkit', 'of no interest')"
        );
        self.client.batch_execute(&script).await
    }
}

fn record_error(state: &State, error: &Error) {
    let reason = error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string);
    *state.last_error.lock().unwrap_or_else(PoisonError::into_inner) = Some(reason);
}

/// Picks a transaction's keys, in ascending order so that transactions cannot deadlock.
fn keys(state: &State, (kind, transaction): (Kind, u64), random: &mut Random) -> Vec<i32> {
    let count = match kind {
        Kind::Single => 1,
        Kind::Several | Kind::RolledBack => 2 + random.below(MAX_ROWS - 1),
        Kind::PartlyRolledBack => 3 + random.below(MAX_ROWS - 2),
        Kind::Unpublished => random.below(2),
        Kind::Large | Kind::LargeRolledBack => 1 + random.below(3),
    };
    let mut keys: Vec<i32> = (0..count).map(|_| key(state, transaction, random)).collect();
    keys.sort_unstable();
    keys
}

/// Returns how many rows of one key to insert at once.
fn rows_of_key(state: &State, kind: Kind, random: &mut Random) -> i32 {
    match kind {
        Kind::Large | Kind::LargeRolledBack => {
            i32::try_from(1 + random.below((state.workload.large_rows / 3).max(1))).unwrap_or(1)
        }
        _ => 1,
    }
}

fn key(state: &State, transaction: u64, random: &mut Random) -> i32 {
    let (hot, cold) = (state.workload.hot_keys, state.workload.cold_keys);
    let is_hot = cold == 0 || (hot > 0 && random.below(2) == 0);
    let key = if is_hot { random.below(hot) } else { hot + random.below(cold) };
    let key = (key + first_hot_key(state, transaction)).checked_rem(hot + cold).unwrap_or(0);
    i32::try_from(key).unwrap_or(0)
}

/// Returns the first hot key at the time of this transaction.
fn first_hot_key(state: &State, transaction: u64) -> u32 {
    if state.workload.misfit_one_in == 0 {
        return 0;
    }
    let (hot, keys) = (state.workload.hot_keys, state.workload.hot_keys + state.workload.cold_keys);
    let turn = u32::try_from(transaction / HOT_KEY_ROTATION).unwrap_or(0);
    turn.wrapping_mul(hot).checked_rem(keys).unwrap_or(0)
}

fn is_hot(state: &State, key: i32, transaction: u64) -> bool {
    let (hot, keys) = (state.workload.hot_keys, state.workload.hot_keys + state.workload.cold_keys);
    let key = u32::try_from(key).unwrap_or(0);
    (key + keys - first_hot_key(state, transaction)).checked_rem(keys).is_some_and(|offset| offset < hot)
}

/// Decides whether a row is undeliverable, and how.
fn misfit(state: &State, (key, transaction): (i32, u64), random: &mut Random) -> Option<Misfit> {
    let one_in = state.workload.misfit_one_in;
    if one_in == 0 || random.below(one_in) > 0 {
        return None;
    }
    if is_hot(state, key, transaction) && random.below(HOT_KEY_MISFIT_DIVISOR) > 0 {
        return None;
    }
    Some(Misfit::random(random))
}

fn to_u64(count: i32) -> u64 {
    u64::try_from(count).unwrap_or(0)
}
