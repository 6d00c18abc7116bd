//! An HTTP client for one server, on hyper's connection pool. It follows no redirect, because that would send the
//! credentials to another server, and it ignores the proxy variables. Other protocols use its [`Dialer`].

mod client;
mod connector;
mod dialer;
pub mod oauth;
mod tls;

use std::time::Duration;

pub use client::{Client, Limits, Response};
pub use connector::{Network, Proxy};
pub use dialer::{Dialer, Stream};
pub use hyper::{Request, StatusCode, Uri, header, http};
pub use tls::{Roots, TlsFiles};

/// Why a request got no response. No message contains the request's path or headers.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// A CA file, a client certificate or its key is unusable.
    #[error("cannot use {what}: {cause}")]
    TlsFile {
        /// The file's role and path.
        what: String,
        /// OpenSSL's error.
        cause: String,
    },
    /// The server does not accept a TCP connection.
    #[error("cannot connect to {address}: {cause}")]
    Connect {
        /// The host and port.
        address: String,
        /// The operating system's error.
        cause: String,
    },
    /// The server's certificate is not trusted, or is for another host.
    #[error("the TLS handshake with {host} failed: certificate verify failed: {cause}")]
    Untrusted {
        /// The host.
        host: String,
        /// OpenSSL's description.
        cause: String,
    },
    /// The TLS handshake failed for another reason.
    #[error("the TLS handshake with {host} failed: {cause}")]
    Handshake {
        /// The host.
        host: String,
        /// OpenSSL's error.
        cause: String,
    },
    /// The connection failed, or the server does not speak HTTP.
    #[error("{0}")]
    Exchange(String),
    /// The request cannot be sent as it is.
    #[error("{0}")]
    Request(String),
    /// No connection was established in time.
    #[error("no response within {0:?}")]
    ConnectTimeout(Duration),
    /// The server accepted the connection, but did not respond in time.
    #[error("no response within {0:?}")]
    ResponseTimeout(Duration),
}

impl From<http::Error> for Error {
    fn from(error: http::Error) -> Self {
        Self::Request(error.to_string())
    }
}

/// Returns the causes of a library's error, whose own message is too general.
fn causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    if causes.is_empty() { error.to_string() } else { causes.join(": ") }
}
