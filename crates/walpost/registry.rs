//! Caches the schemas of a Confluent-compatible registry.
//!
//! The router must not block. So a lookup that needs the registry starts a background fetch and returns a pending
//! error, and its caller asks again. Those repeated lookups also drive the retries.

mod client;
mod login;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use client::Client;
pub(crate) use client::{FetchError, PLACEHOLDER_SUBJECT, Server};
pub(crate) use login::Authorization;
use walpost_core::codes;
use walpost_core::diagnostics::route_error::{PendingSchema, RouteError};
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject as ProblemSubject;
use walpost_core::time::Timestamp;
use walpost_events::freshness::{Commit, Decision, Fetch, Outcome, Policy};
use walpost_events::registry::{Encoder, Schemas};

use crate::wall_clock::wall_clock;

/// How often to repeat the log line about a failure that lasts.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The cache is cleared at this size, because rows choose the subjects.
const MAX_SUBJECTS: usize = 10_000;

/// The most record names of one subject for which a guess is logged.
const MAX_GUESSES: usize = 100;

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
    policy: Policy,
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
    /// The code of the finding about its failing fetches.
    shown: Option<codes::Code>,
    is_fetching: bool,
    /// The record names for which a guess was logged.
    guessed_names: BTreeSet<String>,
}

impl Registry {
    pub(crate) fn new(server: Server, version: Option<u32>, rejects_missing: bool) -> Self {
        let policy = Policy { is_pinned: version.is_some(), rejects_missing };
        let shared = Shared { server, version, policy, subjects: Mutex::default(), client: Default::default() };
        Self { shared: Arc::new(shared) }
    }

    /// Fetches a subject's schema over a new connection, without using or filling the cache. It uses the token with
    /// which this instance would publish.
    pub(crate) async fn probe(&self, subject: &str) -> Result<(), FetchError> {
        let mut client = self.shared.client.lock().await;
        client.disconnect();
        client.fetch(&self.shared.server, subject, self.shared.version).await.map(drop)
    }

    fn start_fetch(&self, name: &str, subject: &mut Subject) {
        let Some(runtime) = tokio::runtime::Handle::try_current().ok().filter(|_| !subject.is_fetching) else { return };
        subject.is_fetching = true;
        let shared = Arc::clone(&self.shared);
        let name = name.to_owned();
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
    fn encoder(&self, name: &str, committed: Option<Timestamp>) -> Result<Arc<Encoder>, RouteError> {
        let mut subjects = self.shared.subjects();
        let subject = match subjects.get_mut(name) {
            Some(subject) => subject,
            None => {
                if subjects.len() >= MAX_SUBJECTS {
                    subjects.clear();
                }
                subjects.entry(name.to_owned()).or_default()
            }
        };
        let commit = committed.map(|time| Commit { time, now: wall_clock() });
        let decision = self.shared.policy.decide(subject.last_fetch(), commit);
        if matches!(decision, Decision::UseAndFetch | Decision::FetchAndWait) {
            self.start_fetch(name, subject);
        }
        match (decision, &subject.encoder) {
            (Decision::Use | Decision::UseAndFetch, Some(encoder)) => Ok(Arc::clone(encoder)),
            (Decision::Reject, _) => Err(RowError::new(subject.problem(name)).into()),
            _ => Err(RouteError::Pending(subject.unavailable(name))),
        }
    }

    fn guessed(&self, subject: &str, record_name: &str, chosen: &str) {
        let mut subjects = self.shared.subjects();
        let Some(Subject { guessed_names, .. }) = subjects.get_mut(subject) else { return };
        if guessed_names.len() < MAX_GUESSES && guessed_names.insert(record_name.to_owned()) {
            let message = "the schema offers several records or messages, and the event names none";
            let hint = format!("check the chosen one, {chosen}, and select it with record_name");
            let finding = Finding::warning(codes::SCHEMA_RECORD_GUESSED, ProblemSubject::other(subject), message, hint);
            log_finding!(&finding, record_name, chosen);
            lasting::show_setting(finding, Lifetime::UntilCleared);
        }
    }
}

impl Subject {
    fn last_fetch(&self) -> Option<Fetch> {
        let (began, ended) = self.fetched?;
        let outcome = match self.error {
            None => Outcome::Loaded,
            Some(FetchError::Missing(_)) => Outcome::Missing,
            Some(_) => Outcome::Failed,
        };
        Some(Fetch {
            began,
            age: ended.elapsed(),
            outcome,
            failures: self.failures,
            has_schema: self.encoder.is_some(),
        })
    }

    /// Returns why the subject has no encoder.
    fn problem(&self, name: &str) -> Problem {
        if let Some(error) = &self.error {
            return error.problem();
        }
        let what = format!("the schema registry has not answered yet for subject {name:?}");
        Problem::new(codes::REGISTRY_UNAVAILABLE, what)
    }

    fn unavailable(&self, name: &str) -> PendingSchema {
        let is_missing =
            matches!(self.error, Some(FetchError::Missing(_) | FetchError::Unusable(_) | FetchError::Encrypted(_)));
        PendingSchema { problem: Arc::new(self.problem(name)), is_missing }
    }

    fn record(&mut self, subject: &str, result: Result<Encoder, FetchError>, began: Timestamp) {
        self.is_fetching = false;
        self.fetched = Some((began, Instant::now()));
        if let Some(code) = self.shown.take() {
            lasting::clear(code, ProblemSubject::other(subject));
        }
        match result {
            Ok(encoder) => {
                if self.error.is_some() || self.encoder.as_ref().is_none_or(|old| old.id() != encoder.id()) {
                    tracing::info!(code = "schema_loaded", subject, schema_id = encoder.id(), "loaded a schema");
                    self.guessed_names.clear();
                    lasting::clear(codes::SCHEMA_RECORD_GUESSED, ProblemSubject::other(subject));
                }
                self.encoder = Some(Arc::new(encoder));
                self.error = None;
                self.failures = 0;
            }
            Err(error) => {
                let problem = error.problem();
                let code = problem.code;
                let finding = Finding::warning(
                    code,
                    ProblemSubject::other(subject),
                    "cannot load a schema from the registry",
                    "",
                )
                .cause(problem.message_with_cause())
                .hint(problem.hint);
                let is_new = self.error.as_ref().map(std::mem::discriminant) != Some(std::mem::discriminant(&error));
                if is_new || self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    log_finding!(&finding, is_cached = self.encoder.is_some());
                    self.logged_at = Some(Instant::now());
                }
                // Without a cached schema, the events are held or dead-lettered, which the relay reports.
                if self.encoder.is_some() && self.failures > 0 {
                    self.shown = Some(code);
                    lasting::show(finding, Lifetime::HOUR);
                }
                // Consumers could not resolve the ID of a deleted schema, and an older version would leak what must now
                // be encrypted.
                if matches!(error, FetchError::Missing(_) | FetchError::Encrypted(_)) {
                    self.encoder = None;
                }
                self.error = Some(error);
                self.failures = self.failures.saturating_add(1);
            }
        }
    }
}

impl PartialEq for Registry {
    fn eq(&self, other: &Self) -> bool {
        let Shared { server, version, policy, .. } = &*self.shared;
        *server == other.shared.server && *version == other.shared.version && *policy == other.shared.policy
    }
}
