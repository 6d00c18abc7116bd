//! Lets the caller supply a short-lived token in place of the password.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use walpost_core::problem::Reason;

use crate::client::connection::{ConnectionSettings, Endpoint, Host};
pub use crate::client::error::Cloud;
use crate::client::error::{Error, note_token_login};

type PendingToken = Pin<Box<dyn Future<Output = Result<String, Reason>> + Send>>;

/// The login that needs a token.
#[derive(Debug)]
pub struct TokenRequest {
    /// The server's name.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The role.
    pub user: String,
    /// How long getting the token may take.
    pub timeout: Duration,
}

#[derive(Clone)]
pub(in crate::client::connection) struct Tokens {
    cloud: Cloud,
    source: String,
    get: Arc<dyn Fn(TokenRequest) -> PendingToken + Send + Sync + RefUnwindSafe>,
}

/// Makes each new connection log in with a token from this function, which `source` describes.
#[must_use]
pub fn with_tokens(
    mut settings: ConnectionSettings,
    cloud: Cloud,
    source: String,
    get: impl Fn(TokenRequest) -> PendingToken + Send + Sync + RefUnwindSafe + 'static,
) -> ConnectionSettings {
    settings.passwords.tokens = Some(Tokens { cloud, source, get: Arc::new(get) });
    settings
}

impl Tokens {
    pub(super) async fn get(&self, endpoint: &Endpoint, user: &str, timeout: Duration) -> Result<String, Error> {
        let Host::Name(host) = &endpoint.host else {
            return Err(Error::LoginToken { reason: Box::new("a Unix socket has no host name".into()) });
        };
        note_token_login(self.cloud);
        let request = TokenRequest { host: host.clone(), port: endpoint.port, user: user.to_owned(), timeout };
        (self.get)(request).await.map_err(|reason| Error::LoginToken { reason: Box::new(reason) })
    }
}

/// Functions cannot be compared, so their descriptions are.
impl PartialEq for Tokens {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Eq for Tokens {}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)
    }
}
