//! Caches the schemas of a Confluent-compatible registry.
//!
//! The router must not block. So a lookup that needs the registry starts a background fetch and returns a pending
//! error, and its caller asks again. Those repeated lookups also drive the retries.

mod client;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use client::Client;
pub(crate) use client::{FetchError, Server};
use walpost_core::diagnostics::code;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::time::Timestamp;
use walpost_events::registry::{Encoder, Schemas};

use crate::wall_clock::wall_clock;

/// How often to check for a newer version of a subject that is in use.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);

/// How old an answer may be to justify a dead letter. It must exceed the interval at which callers ask again.
const MAX_REJECTION_AGE: Duration = Duration::from_secs(1);

/// The delay after the first failed fetch. It doubles up to the maximum.
const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(5);

/// How often to repeat the log line about a failure that lasts.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The cache is cleared at this size, because rows choose the subjects.
const MAX_SUBJECTS: usize = 10_000;

/// The registry of one outbox.
#[derive(Debug)]
pub(crate) struct Registry {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    server: Server,
    /// `None` stands for the latest version.
    version: Option<u32>,
    /// Whether a missing subject makes dead letters instead of holding the stream.
    rejects_missing: bool,
    subjects: Mutex<BTreeMap<String, Subject>>,
    client: tokio::sync::Mutex<Client>,
}

#[derive(Debug, Default)]
struct Subject {
    encoder: Option<Arc<Encoder>>,
    /// The error of the last fetch.
    error: Option<FetchError>,
    /// When the last fetch began by the wall clock, and when it ended.
    fetched: Option<(Timestamp, Instant)>,
    /// The number of consecutive fetches that failed.
    failures: u32,
    logged_at: Option<Instant>,
    is_fetching: bool,
}

impl Registry {
    pub(crate) fn new(server: Server, version: Option<u32>, rejects_missing: bool) -> Self {
        let (subjects, client) = Default::default();
        Self { shared: Arc::new(Shared { server, version, rejects_missing, subjects, client }) }
    }

    /// Fetches a subject's schema, without using or filling the cache.
    pub(crate) async fn probe(&self, subject: &str) -> Result<(), FetchError> {
        Client::default().fetch(&self.shared.server, subject, self.shared.version).await.map(drop)
    }

    fn start_fetch(&self, name: &str, subject: &mut Subject) {
        let Some(runtime) = tokio::runtime::Handle::try_current().ok().filter(|_| !subject.is_fetching) else { return };
        subject.is_fetching = true;
        let (shared, name) = (Arc::clone(&self.shared), name.to_owned());
        runtime.spawn(async move {
            let mut client = shared.client.lock().await;
            let began = wall_clock();
            let result = client.fetch(&shared.server, &name, shared.version).await;
            if let Some(subject) = shared.subjects().get_mut(&name) {
                subject.record(&name, result, began);
            }
        });
    }
}

impl Shared {
    fn subjects(&self) -> MutexGuard<'_, BTreeMap<String, Subject>> {
        self.subjects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Schemas for Registry {
    fn encoder(&self, name: &str, committed: Option<Timestamp>) -> Result<Arc<Encoder>, RowError> {
        let (mut subjects, is_pinned) = (self.shared.subjects(), self.shared.version.is_some());
        let subject = match subjects.get_mut(name) {
            Some(subject) => subject,
            None => {
                if subjects.len() >= MAX_SUBJECTS {
                    subjects.clear();
                }
                subjects.entry(name.to_owned()).or_default()
            }
        };
        let age = subject.fetched.map_or(Duration::MAX, |(_, ended)| ended.elapsed());
        let is_recent = age < MAX_REJECTION_AGE && committed.is_some_and(|time| subject.was_fetched_after(time));
        if let Some(encoder) = subject.encoder.clone()
            && (committed.is_none() || is_pinned || (is_recent && subject.error.is_none()))
        {
            if !is_pinned && age >= REFRESH_INTERVAL {
                self.start_fetch(name, subject);
            }
            return Ok(encoder);
        }
        let delay = match &subject.error {
            Some(FetchError::Missing(reason)) if self.shared.rejects_missing && is_recent => {
                return Err(RowError::new(reason));
            }
            // The caller asks again with the commit time, and the last answer may suffice for that.
            Some(FetchError::Missing(_)) if self.shared.rejects_missing && committed.is_none() => Duration::MAX,
            Some(FetchError::Missing(_)) if self.shared.rejects_missing => Duration::ZERO,
            Some(_) => (FIRST_RETRY * 2_u32.pow(subject.failures.clamp(1, 8) - 1)).min(MAX_RETRY),
            None => Duration::ZERO,
        };
        if age >= delay {
            self.start_fetch(name, subject);
        }
        Err(RowError::pending(&subject.error.as_ref().map_or_else(
            || format!("[registry_unavailable] the schema registry has not answered yet for subject {name:?}"),
            FetchError::to_string,
        )))
    }
}

impl Subject {
    /// A commit time in the future means that the database's clock is ahead, so the order is unknown.
    fn was_fetched_after(&self, committed: Timestamp) -> bool {
        self.fetched.is_some_and(|(began, _)| began >= committed) || committed > wall_clock()
    }

    fn record(&mut self, subject: &str, result: Result<Encoder, FetchError>, began: Timestamp) {
        (self.is_fetching, self.fetched) = (false, Some((began, Instant::now())));
        match result {
            Ok(encoder) => {
                if self.error.is_some() || self.encoder.as_ref().is_none_or(|old| old.id() != encoder.id()) {
                    tracing::info!(code = "schema_loaded", subject, schema_id = encoder.id(), "loaded a schema");
                }
                (self.encoder, self.error, self.failures, self.logged_at) = (Some(Arc::new(encoder)), None, 0, None);
            }
            Err(error) => {
                let message = error.to_string();
                let is_new = self.error.as_ref().map(std::mem::discriminant) != Some(std::mem::discriminant(&error));
                if is_new || self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    let (code, reason) = code::split(&message);
                    let is_cached = self.encoder.is_some();
                    tracing::warn!(code, subject, is_cached, reason, "cannot load a schema from the registry");
                    self.logged_at = Some(Instant::now());
                }
                // Consumers could not resolve the ID of a deleted schema.
                if matches!(error, FetchError::Missing(_)) {
                    self.encoder = None;
                }
                (self.error, self.failures) = (Some(error), self.failures.saturating_add(1));
            }
        }
    }
}

impl PartialEq for Registry {
    fn eq(&self, other: &Self) -> bool {
        let (one, other) = (&self.shared, &other.shared);
        (&one.server, one.version, one.rejects_missing) == (&other.server, other.version, other.rejects_missing)
    }
}
