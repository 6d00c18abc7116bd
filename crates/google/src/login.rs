//! Keeps one set of credentials in use, and loads them again when they stop working.
//!
//! Google's library renews a token in the background, and keeps the old one until it expires. So a valid token outlasts
//! an outage of its source. But the library has no time limit, never reads a file again, and gives up for good after a
//! refusal. After any failure, the next request therefore starts a new session.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::time::timeout;
use walpost_http::header::{AUTHORIZATION, HeaderMap};

use crate::library::Session;
use crate::{LoginError, Service};

/// If a service rejects the token of a session that is younger than this, another session would not help.
const FRESH_FOR: Duration = Duration::from_secs(10);

/// What a request needs to be accepted. It has no `Debug`, so that it cannot be logged.
#[allow(missing_debug_implementations, reason = "it is a secret")]
#[derive(Clone)]
pub struct Access {
    /// `Authorization`, and the quota project if the credentials name one.
    pub headers: HeaderMap,
    /// The service account's email address. It is always known for [`Service::Kafka`].
    pub account: Option<Arc<str>>,
}

impl Access {
    /// Returns the access token alone.
    #[must_use]
    pub fn token(&self) -> &str {
        let header = self.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        header.split_once(' ').map_or(header, |(_scheme, token)| token)
    }
}

/// What it means that a service has rejected a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The token may have been revoked. The next request gets a new one.
    Outdated,
    /// The token was new, so the credentials are at fault.
    Final,
}

/// A source of tokens for one service. It reads nothing until its first use.
pub struct Login {
    service: Service,
    file: Option<String>,
    current: Mutex<Option<Current>>,
}

struct Current {
    session: Arc<Session>,
    opened_at: Instant,
}

/// A session is only ever replaced as a whole.
impl RefUnwindSafe for Login {}

impl Login {
    /// Uses this file of credentials, or else Application Default Credentials.
    #[must_use]
    pub fn new(service: Service, file: Option<String>) -> Self {
        Self { service, file, current: Mutex::default() }
    }

    /// Returns a valid token within `limit`.
    ///
    /// # Errors
    /// The credentials are unusable, or the last token has expired and its source gives no other.
    pub async fn access(&self, limit: Duration) -> Result<Access, LoginError> {
        let mut used = None;
        let attempt = async {
            let session = used.insert(self.session().await?);
            session.access().await
        };
        let outcome = timeout(limit, attempt).await.unwrap_or_else(|_| {
            let what = format!("Google's credentials gave no token within {limit:?}");
            let remedy =
                "check that the metadata server or Google's token service is reachable, and that the clock is right";
            Err(LoginError::temporary(what, remedy))
        });
        if let (Err(_), Some(failed)) = (&outcome, used) {
            self.forget(&failed);
        }
        outcome
    }

    /// Notes that the service has rejected this token.
    pub async fn rejected(&self, access: &Access, limit: Duration) -> Rejection {
        let is_current = self.access(limit).await.is_ok_and(|current| current.token() == access.token());
        // Another request holds the lock for long only while it opens a new session.
        let Ok(mut current) = self.current.try_lock() else { return Rejection::Outdated };
        match &*current {
            Some(young) if is_current && young.opened_at.elapsed() < FRESH_FOR => return Rejection::Final,
            Some(_) if is_current => *current = None,
            _ => {}
        }
        Rejection::Outdated
    }

    async fn session(&self) -> Result<Arc<Session>, LoginError> {
        let mut current = self.current.lock().await;
        if let Some(current) = &*current {
            return Ok(Arc::clone(&current.session));
        }
        let session = Arc::new(Session::open(self.service, self.file.clone()).await?);
        *current = Some(Current { session: Arc::clone(&session), opened_at: Instant::now() });
        Ok(session)
    }

    /// If the lock is taken, the session has already been replaced, or its next user fails too and replaces it.
    fn forget(&self, failed: &Arc<Session>) {
        if let Ok(mut current) = self.current.try_lock() {
            current.take_if(|current| Arc::ptr_eq(&current.session, failed));
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("service", &self.service).field("file", &self.file).finish_non_exhaustive()
    }
}
