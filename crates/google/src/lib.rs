//! Logs in to Google Cloud with Google's own library, for Pub/Sub, Cloud SQL and Google's managed Kafka.

#[cfg(feature = "login")]
mod credentials;
mod error;
pub mod kafka;
#[cfg(feature = "login")]
mod library;
#[cfg(not(feature = "login"))]
#[path = "without_library.rs"]
mod library;
mod login;

pub use error::LoginError;
pub use login::{Access, Login, Rejection};

/// Whether this build can log in.
pub const IS_BUILT_IN: bool = cfg!(feature = "login");

/// The error message for a configuration that needs the login in a build without it.
pub const NOT_BUILT_IN: &str =
    "this build has no login to Google Cloud; use a package or the image, or build walpost with --features google-iam";

/// What the tokens are for. The services accept different kinds of credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// Pub/Sub.
    PubSub,
    /// The IAM database authentication of Cloud SQL.
    CloudSql,
    /// Managed Service for Apache Kafka.
    Kafka,
}
