//! Follows a connection string that a secrets manager rewrites, possibly with a new user for each lease.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting;

use super::ConnectionSettings;
use super::password::Reload;
use crate::client::warnings;

/// The subject of a finding about the URL.
const URL: &str = "source.url";

/// Makes each connection take its user and password from the URL that `read` returns.
#[must_use]
pub fn with_url_reload(
    mut settings: ConnectionSettings,
    first_url: String,
    read: impl Fn() -> Result<String, String> + Send + Sync + RefUnwindSafe + 'static,
) -> ConnectionSettings {
    settings.url_reload = Reload(Some(Arc::new(move || validate(&first_url, read()?))));
    settings
}

fn validate(first_url: &str, url: String) -> Result<String, String> {
    let parameter = ConnectionSettings::parameter_in;
    for name in ["password", "user"] {
        if parameter(first_url, name).is_some() && parameter(&url, name).is_none() {
            return Err(format!("source.url no longer has a valid {name}"));
        }
    }
    // All sessions of a relay must reach the same database.
    if ["host", "port", "dbname"].iter().any(|name| parameter(first_url, name) != parameter(&url, name)) {
        let message = "it now names another server or database";
        warnings::reload_failed(Finding::warning(codes::SOURCE_ADDRESS_CHANGED, URL, message, "restart to use it"));
    } else if parameter(first_url, "sslmode") != parameter(&url, "sslmode") {
        let message = "it now has another sslmode";
        warnings::reload_failed(Finding::warning(codes::SOURCE_ADDRESS_CHANGED, URL, message, "restart to use it"));
    } else {
        lasting::clear(codes::SOURCE_ADDRESS_CHANGED, URL);
    }
    Ok(url)
}

impl ConnectionSettings {
    /// Returns a copy with the URL's current user and password. One read gives both, so they belong together.
    pub(crate) fn with_current_login(&self) -> Self {
        let mut current = self.clone();
        match self.url_reload.0.as_ref().map(|reload| reload()) {
            Some(Ok(url)) => {
                lasting::clear(codes::PASSWORD_RELOAD_FAILED, URL);
                current.user = Self::parameter_in(&url, "user").unwrap_or(current.user);
                if let Some(password) = Self::parameter_in(&url, "password") {
                    current = current.with_password(password);
                }
            }
            Some(Err(reason)) => {
                let message = "using the login that was read at startup";
                let finding = Finding::warning(codes::PASSWORD_RELOAD_FAILED, URL, message, "correct the file");
                warnings::reload_failed(finding.cause(reason));
            }
            None => {}
        }
        current
    }
}
