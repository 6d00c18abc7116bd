//! Gets the password for each new connection, so that a rotated secret takes effect without a restart.

mod command;
pub mod token;

use std::fmt;
use std::panic::RefUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting;

use super::{ConnectionSettings, Endpoint, Secret, passfile};
use crate::client::error::Error;
use crate::client::warnings;

/// The subject of a finding about the password.
const PASSWORD: &str = "source.password";

/// The sources of the password, in order of precedence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Passwords {
    pub(super) tokens: Option<token::Tokens>,
    pub(super) command: Option<Secret>,
    pub(super) reload: Reload,
    pub(super) fixed: Option<Secret>,
    pub(super) passfile: Option<PathBuf>,
}

type ReloadFn = dyn Fn() -> Result<String, String> + Send + Sync + RefUnwindSafe;

/// A function that reads a newer value of the fixed password, or of the URL.
#[derive(Clone, Default)]
pub(super) struct Reload(pub(super) Option<Arc<ReloadFn>>);

/// Functions cannot be compared, so settings are compared by the password that they started with.
impl PartialEq for Reload {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Reload {}

impl fmt::Debug for Reload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Some(..)" } else { "None" })
    }
}

impl ConnectionSettings {
    /// Returns the password to use for a new connection to `endpoint`.
    pub(super) async fn current_password(&self, endpoint: &Endpoint) -> Result<Option<Secret>, Error> {
        let Passwords { tokens, command, reload, fixed, passfile } = &self.passwords;
        // Shorter than the connect timeout, so that the error names the password's source and not the server.
        let limit = self.connect_timeout - self.connect_timeout / 10;
        if let Some(tokens) = tokens {
            return Ok(Some(Secret(tokens.get(endpoint, &self.user, limit).await?)));
        }
        if let Some(Secret(command)) = command {
            let password = command::run(command, limit).await.map_err(|reason| Error::PasswordCommand { reason })?;
            return Ok(Some(Secret(password)));
        }
        match reload.0.as_ref().map(|reload| reload()) {
            Some(Ok(password)) => {
                lasting::clear(codes::PASSWORD_RELOAD_FAILED, PASSWORD);
                return Ok(Some(Secret(password)));
            }
            Some(Err(reason)) => {
                let message = "using the password that was read at startup";
                let finding = Finding::warning(codes::PASSWORD_RELOAD_FAILED, PASSWORD, message, "correct the file");
                warnings::reload_failed(finding.cause(reason));
            }
            None => {}
        }
        let (None, Some(path)) = (fixed, passfile) else { return Ok(fixed.clone()) };
        // As in libpq, an unusable file is not an error, because the server may not ask for a password.
        let password = passfile::password(path, false, endpoint, &self.database, &self.user).unwrap_or_else(|error| {
            warnings::weak_setting(
                Problem::new(codes::PASSFILE_IGNORED, "ignoring libpq's password file").cause(error),
            );
            None
        });
        Ok(password.map(Secret))
    }

    /// Returns a copy whose fixed password is the current one, for a client library that handles the login itself.
    pub(crate) async fn with_current_password(&self, endpoint: &Endpoint) -> Result<Self, Error> {
        let passwords = Passwords { fixed: self.current_password(endpoint).await?, ..Passwords::default() };
        Ok(Self { passwords, ..self.clone() })
    }
}
