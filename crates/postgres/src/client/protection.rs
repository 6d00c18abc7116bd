//! Says how well a session is protected from someone who poses as its server.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;

use super::connection::tls_options::Files;
use super::connection::{ChannelBinding, ConnectionSettings, TlsMode};

const VERIFY: &str = "set source.sslmode = \"verify-full\", and source.sslrootcert to the CA's file or to \"system\"";

/// The protection of an open connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// It has no TLS, and uses a Unix-domain socket or the loopback interface.
    Local,
    /// It has no TLS, and crosses a network.
    Unencrypted,
    /// It would have accepted any certificate.
    Unverified,
    /// The certificate is from a trusted CA, but may be for another host.
    IssuerVerified,
    /// The login has proven that both ends see the same certificate.
    ChannelBound,
    /// The certificate is from a trusted CA, and is for this host.
    Verified,
}

impl Protection {
    /// Returns the protection of a connection whose TLS handshake and login have succeeded.
    pub(super) fn with_tls(settings: &ConnectionSettings) -> Self {
        match Files::find(settings.tls(), &settings.tls_options).mode {
            TlsMode::VerifyFull => Self::Verified,
            _ if settings.tls().channel_binding == ChannelBinding::Require => Self::ChannelBound,
            TlsMode::VerifyCa => Self::IssuerVerified,
            TlsMode::Disable | TlsMode::Prefer | TlsMode::Require => Self::Unverified,
        }
    }

    /// Returns the words that confirm it, unless it is weak.
    #[must_use]
    pub fn confirmation(self) -> Option<&'static str> {
        match self {
            Self::Local => Some("a local connection without TLS, so no certificate is verified"),
            Self::ChannelBound => Some("channel binding verifies the server's certificate"),
            Self::Verified => Some("the server's certificate is verified"),
            Self::Unencrypted | Self::Unverified | Self::IssuerVerified => None,
        }
    }

    /// Returns a note if it is weak.
    #[must_use]
    pub fn note(self) -> Option<Finding> {
        let remedy = if self == Self::IssuerVerified { "set source.sslmode = \"verify-full\"" } else { VERIFY };
        let message = match self {
            Self::Unencrypted => "the connection is not encrypted, so no certificate is verified",
            Self::Unverified => {
                "the connection is encrypted, but the server's certificate is not verified. As in libpq, \
                 sslmode=require does not verify it, although some drivers do"
            }
            Self::IssuerVerified => "the issuer of the server's certificate is verified, but its host name is not",
            Self::Local | Self::ChannelBound | Self::Verified => return None,
        };
        Some(Finding::note(codes::TLS_UNVERIFIED, "source.sslmode", message, remedy))
    }
}
