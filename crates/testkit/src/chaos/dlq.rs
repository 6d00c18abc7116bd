//! Tracks the dead letters of a run.
//!
//! During the run, a watcher polls the DLQ store directly. It only needs to know that a row was dead-lettered, because
//! the row is then no longer pending. The state of each entry is read once at the end, with `walpost dlq list`. That
//! checks the table store and the topic store in one format, and tests the command too.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::Message as _;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio_postgres::Client;

use super::Error;
use super::probe::{LIMIT, consumer_of};
use crate::checker::{Census, Letter, LetterState, Letters};
use crate::clock::{sleep_for, unix_ms};
use crate::consumer;
use crate::relay::Walpost;
use crate::servers::wait_until;
use crate::workload::connection::connect;

/// The time between polls of the store.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many entries each poll reads again, because entries from a terminating session may commit late.
const OVERLAP: i64 = 1_000;
/// Selects the dead letters after a given id.
const QUERY: &str =
    "SELECT id, coalesce(event_id, '') FROM walpost.dead_letter WHERE id > $1::bigint ORDER BY id LIMIT 50000";
/// How long [`DlqWatcher::catch_up`] waits for a healthy store.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);

/// Where the dead letters are stored.
#[derive(Clone, Debug)]
pub(super) enum Location {
    /// In the DLQ table of the database at this URL.
    Table(String),
    /// In a topic with one partition, given as bootstrap servers and topic name.
    Topic(String, String),
}

/// A thread that polls the DLQ store and reports dead-lettered rows to the census.
pub(super) struct DlqWatcher {
    polls: Arc<AtomicU64>,
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl DlqWatcher {
    pub(super) fn start(location: Location, census: Arc<Mutex<Census>>) -> Result<Self, Error> {
        let (polls, is_stopping) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let mut store = StoreClient::open(location)?;
        let (thread_polls, stopping) = (Arc::clone(&polls), Arc::clone(&is_stopping));
        let thread = thread::spawn(move || {
            while !stopping.load(Ordering::Relaxed) {
                if let Some(ids) = store.poll() {
                    let mut census = census.lock().unwrap_or_else(PoisonError::into_inner);
                    ids.iter().for_each(|id| census.set_aside(id));
                    drop(census);
                    thread_polls.fetch_add(1, Ordering::Relaxed);
                }
                sleep_for(POLL_INTERVAL);
            }
        });
        Ok(Self { polls, is_stopping, thread: Some(thread) })
    }

    /// Waits until the census knows every entry that the store holds now. Gives up if the store does not respond.
    pub(super) fn catch_up(&self) {
        let before = self.polls.load(Ordering::Relaxed);
        // Wait for two polls, because the current one may have started before this call.
        let _ = wait_until("two polls of the DLQ", CATCH_UP_LIMIT, || self.polls.load(Ordering::Relaxed) >= before + 2);
    }
}

impl Drop for DlqWatcher {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }
}

/// A client for the DLQ store.
#[allow(clippy::large_enum_variant, reason = "a run has only one instance")]
enum StoreClient {
    Table { url: String, runtime: Runtime, client: Option<Client>, latest: i64 },
    Topic { reader: consumer::Client },
}

impl StoreClient {
    fn open(location: Location) -> Result<Self, Error> {
        Ok(match location {
            Location::Table(url) => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                Self::Table {
                    url,
                    runtime: runtime.map_err(Error::io("create a Tokio runtime"))?,
                    client: None,
                    latest: 0,
                }
            }
            Location::Topic(bootstrap, topic) => {
                let reader = consumer_of(&bootstrap, &topic);
                Self::Topic { reader: reader.ok_or_else(|| Error::Options(format!("cannot read topic {topic}")))? }
            }
        })
    }

    /// Returns the ids of the rows dead-lettered since the last poll, and possibly some earlier ones. Returns `None` if
    /// the store cannot be read now.
    fn poll(&mut self) -> Option<Vec<String>> {
        match self {
            Self::Table { url, runtime, client, latest } => {
                let query = async {
                    let connected = match client.take().filter(|client| !client.is_closed()) {
                        Some(connected) => connected,
                        None => connect(url).await?,
                    };
                    let rows = connected.query(QUERY, &[&(*latest - OVERLAP)]).await?;
                    *client = Some(connected);
                    rows.iter()
                        .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
                        .collect::<Result<Vec<(i64, String)>, _>>()
                };
                let found: Result<_, tokio_postgres::Error> =
                    runtime.block_on(async { tokio::time::timeout(LIMIT, query).await }).ok()?;
                let found = found.ok()?;
                *latest = found.last().map_or(*latest, |(id, _)| *id).max(*latest);
                Some(found.into_iter().map(|(_, event)| event).collect())
            }
            Self::Topic { reader } => {
                let mut ids = Vec::new();
                let mut wait = LIMIT / 10;
                while let Some(Ok(message)) = reader.poll(wait) {
                    ids.extend(message.payload().and_then(event_id));
                    wait = Duration::ZERO;
                }
                Some(ids)
            }
        }
    }
}

/// Extracts the event id from a DLQ document, which may be incomplete. The id precedes all large fields.
fn event_id(document: &[u8]) -> Option<String> {
    const NAME: &[u8] = b"\"event_id\":";
    const WITHIN: usize = 1 << 16;
    let beginning = document.get(..WITHIN).unwrap_or(document);
    let at = beginning.windows(NAME.len()).position(|window| window == NAME)?;
    let rest = document.get(at + NAME.len()..)?;
    let mut quoted = rest.get(..64).unwrap_or(rest).split(|byte| *byte == b'"');
    String::from_utf8(quoted.nth(1)?.to_vec()).ok()
}

/// Returns all dead letters, as `walpost dlq list` reports them.
pub(super) fn list_dead_letters(walpost: &Walpost) -> Result<Letters, Error> {
    let ended = walpost.call(&[
        "dlq",
        "list",
        "--json",
        "--state",
        "waiting,replay,drop,sent,dropped",
        "--limit",
        "2000000000",
    ])?;
    if ended.code() != Some(0) {
        return Err(Error::Refused { command: "dlq list", status: ended.status, log: ended.log });
    }
    let mut entries = Letters::default();
    for line in ended.output.lines() {
        let json: Value = serde_json::from_str(line).map_err(|error| {
            Error::Options(format!("cannot parse {line:?} from `walpost dlq list --json`: {error}"))
        })?;
        let text = |name: &str| json.get(name).and_then(Value::as_str);
        let state = match text("state") {
            Some("sent") => LetterState::Sent,
            Some("dropped") => LetterState::Dropped,
            _ => LetterState::Open,
        };
        let entry = Letter {
            state,
            is_parked: text("cause") == Some("parked"),
            // An automatic replay has no `marked_at`. It may have happened at any time since the entry was stored.
            marked_ms: text("marked_at").or(text("marked_by").and(text("first_at"))).and_then(unix_ms),
        };
        entries.add(text("event_id").unwrap_or_default(), entry, text("reason").unwrap_or_default());
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_event_id_in_incomplete_document() {
        let id = "00000000-0000-4000-8000-000000000001";
        let document =
            format!(r#"{{"relay":"a","event_id":"{id}","cause":"row","reason":"it is {}"#, "too large ".repeat(9));
        assert_eq!(event_id(document.as_bytes()).as_deref(), Some(id));
        assert_eq!(event_id(b"{}"), None);
    }
}
