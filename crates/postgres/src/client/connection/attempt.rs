//! Logs in to one server with the current password, and makes the second attempt of `sslmode=prefer` and `allow`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::{ConnectionSettings, Endpoint, Host, Secret, TlsMode};
use crate::client::error::Error;
use crate::client::warnings;

/// `invalid_authorization_specification`: no line of `pg_hba.conf` admits this kind of connection.
const NOT_ADMITTED: Option<&str> = Some("28000");

/// The inputs of one connection attempt.
#[derive(Clone)]
pub(crate) struct Attempt {
    /// Whether to ask the server for TLS.
    pub(crate) requests_tls: bool,
    password: Option<Secret>,
    tls_offered: Arc<AtomicBool>,
}

impl Attempt {
    pub(crate) fn password(&self) -> Option<&str> {
        self.password.as_ref().map(|secret| secret.0.as_str())
    }

    /// Records that the server agreed to TLS, so that an attempt without TLS would differ from this one.
    pub(crate) fn record_tls_offer(&self) {
        self.tls_offered.store(true, Ordering::Relaxed);
    }
}

/// Calls `log_in` once, or twice if `sslmode` allows both kinds of connection and the server refuses the first.
pub(crate) async fn connect<T, F: Future<Output = Result<T, Error>>>(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
    log_in: impl Fn(Attempt) -> F,
) -> Result<T, Error> {
    for warning in &settings.ignored {
        warnings::weak_setting(Problem::new(codes::LIBPQ_VARIABLE_IGNORED, warning));
    }
    let mode = settings.tls().mode;
    let has_choice = mode == TlsMode::Prefer && matches!(endpoint.host, Host::Name(_));
    let starts_plain = has_choice && settings.tls_options.tries_plain_first;
    let attempt = Attempt {
        requests_tls: mode != TlsMode::Disable && !starts_plain,
        password: settings.current_password(endpoint).await?,
        tls_offered: Arc::default(),
    };
    let first = match log_in(attempt.clone()).await {
        Err(error) if has_choice => error,
        result => return result,
    };
    let tries_again = if starts_plain {
        first.is_login_failure()
    } else {
        // Unlike libpq, never send the password without encryption after a failed handshake or a wrong password.
        first.sqlstate() == NOT_ADMITTED && attempt.tls_offered.load(Ordering::Relaxed)
    };
    if !tries_again {
        return Err(first);
    }
    match log_in(Attempt { requests_tls: starts_plain, ..attempt }).await {
        Ok(session) => {
            if !starts_plain {
                let what = format!(
                    "connected to {endpoint} without TLS, because sslmode is prefer and pg_hba.conf refuses TLS"
                );
                let fallback = Problem::new(codes::TLS_FALLBACK, what).because(&first);
                warnings::weak_setting(fallback.hint("set sslmode to require or disable"));
            }
            Ok(session)
        }
        // The first error is the informative one if the server does not admit the second kind of connection at all.
        Err(second) if second.sqlstate() == NOT_ADMITTED || matches!(second, Error::NoChannelBinding) => Err(first),
        Err(second) => Err(second),
    }
}
