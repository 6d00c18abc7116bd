//! Connection settings, shared by SQL and replication sessions.
//!
//! The settings follow libpq's names and rules where both kinds of session support them. An unsupported setting causes
//! an error instead of being silently ignored. Passwords never appear in output, including `Debug` output.

pub(crate) mod attempt;
mod drivers;
mod jdbc;
mod keywords;
mod parameters;
mod parse;
mod passfile;
pub mod password;
pub(crate) mod require_auth;
mod service;
mod strictness;
pub(crate) mod tls_options;
pub(crate) mod unreachable;
mod url;
pub mod url_reload;

use std::fmt;
use std::net::IpAddr;
use std::panic::RefUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use password::{Passwords, Reload};
use require_auth::RequireAuth;
use tls_options::TlsOptions;

/// Pins the settings that affect the text form of row values and DEFAULT expressions, so that database and role
/// defaults cannot change it.
pub(crate) const TEXT_FORMS: &str = "-c DateStyle=ISO -c IntervalStyle=postgres -c bytea_output=hex -c \
                                     extra_float_digits=1 -c lc_monetary=C -c TimeZone=UTC";

/// Where a server listens.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Host {
    /// A host name or an address.
    Name(String),
    /// The directory of a Unix-domain socket.
    SocketFolder(PathBuf),
}

/// One server in the host list.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// The host or socket directory.
    pub host: Host,
    /// The port. For a Unix-domain socket, it is the number in the file name.
    pub port: u16,
    /// A name from the server's certificate, set by the SQL session if the certificate does not match the host, as
    /// `verify-ca` allows. The `pgwire-replication` engine uses it as the TLS server name.
    pub(crate) certificate_name: Option<String>,
    /// The address to connect to instead of resolving the host name (`hostaddr`).
    pub(crate) address: Option<IpAddr>,
    /// Whether the SQL session chose an unencrypted connection under `sslmode=prefer` or `allow`.
    pub(crate) skips_tls: bool,
    /// Whether the SQL session found a pooler that drops the start-up options.
    pub(crate) is_pooler: bool,
}

/// The required level of TLS protection (`sslmode`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TlsMode {
    /// Never uses TLS.
    Disable,
    /// Uses TLS if the server supports it. Only `~/.postgresql/root.crt` makes it verify the certificate.
    #[default]
    Prefer,
    /// Requires TLS, without verification. As in libpq, a configured root certificate makes it act like `VerifyCa`.
    Require,
    /// Requires a server certificate from a trusted CA.
    VerifyCa,
    /// Like `VerifyCa`, and the certificate must also match the host name.
    VerifyFull,
}

/// Whether SCRAM authentication proves that both ends see the same certificate, which rules out a man in the middle
/// (`channel_binding`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ChannelBinding {
    /// Never uses channel binding.
    Disable,
    /// Uses channel binding if the server supports it.
    #[default]
    Prefer,
    /// Fails to log in without channel binding.
    Require,
}

/// The TLS settings of a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The configured `sslmode`.
    pub mode: TlsMode,
    /// The PEM file of trusted CAs. The default is `~/.postgresql/root.crt`, or else Mozilla's list.
    pub root_certificate: Option<PathBuf>,
    /// The PEM files of the client's certificate and key.
    pub client: Option<(PathBuf, PathBuf)>,
    /// Whether authentication is bound to the TLS channel.
    pub channel_binding: ChannelBinding,
}

/// The TCP keepalive settings of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Keepalive {
    /// Whether keepalive is enabled.
    pub enabled: bool,
    /// The idle time before the first probe.
    pub idle: Duration,
    /// The time between probes; `None` uses the system default.
    pub interval: Option<Duration>,
    /// The number of unanswered probes before the connection is dropped; `None` uses the system default.
    pub retries: Option<u32>,
    /// How long sent data may stay unacknowledged (`TCP_USER_TIMEOUT`).
    pub user_timeout: Option<Duration>,
}

impl Default for Keepalive {
    fn default() -> Self {
        Self {
            enabled: true,
            idle: Duration::from_secs(30),
            interval: Some(Duration::from_secs(10)),
            retries: Some(3),
            user_timeout: None,
        }
    }
}

/// A string that `Debug` redacts.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// The servers, credentials and options for connecting to PostgreSQL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionSettings {
    endpoints: Vec<Endpoint>,
    user: String,
    passwords: Passwords,
    url_reload: Reload,
    database: String,
    tls: TlsSettings,
    connect_timeout: Duration,
    application_name: String,
    options: Option<String>,
    keepalive: Keepalive,
    pub(crate) tls_options: TlsOptions,
    pub(crate) require_auth: RequireAuth,
    /// Warnings about ignored environment variables, logged at the first connection.
    ignored: Vec<String>,
    pub(crate) is_stateless: bool,
    /// Whether `target_session_attrs` is `read-write`.
    pub(crate) needs_writable: bool,
}

impl ConnectionSettings {
    /// The default port.
    pub(crate) const DEFAULT_PORT: u16 = 5432;
    /// The default time limit for connecting, TLS and authentication together.
    pub(crate) const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

    /// Creates settings for one server, role and database, with defaults for everything else.
    pub fn new(endpoint: Endpoint, user: impl Into<String>, database: impl Into<String>) -> Self {
        Self {
            endpoints: vec![endpoint],
            user: user.into(),
            passwords: Passwords::default(),
            url_reload: Reload::default(),
            database: database.into(),
            tls: TlsSettings::default(),
            connect_timeout: Self::DEFAULT_CONNECT_TIMEOUT,
            application_name: "walpost".to_owned(),
            options: None,
            keepalive: Keepalive::default(),
            tls_options: TlsOptions::default(),
            require_auth: RequireAuth::default(),
            ignored: Vec::new(),
            is_stateless: false,
            needs_writable: false,
        }
    }

    /// Parses a `postgres://` URL, a `keyword=value` string or a JDBC URL. Missing parameters come from the service
    /// file, then from libpq's `PG*` variables through `lookup`, then from the defaults.
    ///
    /// # Errors
    /// A part of the URL or a variable is invalid. The error never contains the password.
    pub fn from_url(url: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<Self, SettingsError> {
        parse::read(url, lookup)
    }

    /// Like [`from_url`](Self::from_url), with values that take precedence over the service file and the environment.
    /// `overrides` is called with the names of libpq's variables. Its `sslmode` also replaces a weaker one in the URL.
    ///
    /// # Errors
    /// Fails in the same cases as [`from_url`](Self::from_url).
    pub fn from_url_with_overrides(
        url: &str,
        overrides: impl Fn(&str) -> Option<String>,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, SettingsError> {
        parse::read_with_overrides(url, overrides, lookup)
    }

    /// Returns the value of a libpq parameter in the connection string itself, or `None` if the parameter is absent or
    /// the string is malformed.
    #[must_use]
    pub fn parameter_in(url: &str, keyword: &str) -> Option<String> {
        parse::split(url).ok()?.remove(keyword).map(|given| given.value)
    }

    /// Appends a server to the host list.
    #[must_use]
    pub(crate) fn with_endpoint(mut self, endpoint: Endpoint) -> Self {
        self.endpoints.push(endpoint);
        self
    }

    /// Sets the password.
    #[must_use]
    pub(crate) fn with_password(mut self, password: impl Into<String>) -> Self {
        self.passwords.fixed = Some(Secret(password.into()));
        self
    }

    /// Calls `reload` before each connection to get the current password. If it returns an error message, walpost logs
    /// the message and uses the password that was set before. `PartialEq` ignores `reload`.
    #[must_use]
    pub fn with_password_reload(
        mut self,
        reload: impl Fn() -> Result<String, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        self.passwords.reload = Reload(Some(Arc::new(reload)));
        self
    }

    /// Runs this shell command before each connection and uses its output as the password.
    #[must_use]
    pub fn with_password_command(mut self, command: impl Into<String>) -> Self {
        self.passwords.command = Some(Secret(command.into()));
        self
    }

    /// Sets the TLS settings.
    #[must_use]
    pub(crate) fn with_tls(mut self, tls: TlsSettings) -> Self {
        self.tls = tls;
        self
    }

    /// Sets the time limit for connecting, TLS and authentication together.
    #[must_use]
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Sets the name that `pg_stat_activity` shows.
    #[must_use]
    pub(crate) fn with_application_name(mut self, name: impl Into<String>) -> Self {
        self.application_name = name.into();
        self
    }

    /// Sets command-line options for the server, such as `-c work_mem=8MB`. walpost's own options take precedence.
    #[must_use]
    pub(crate) fn with_options(mut self, options: impl Into<String>) -> Self {
        self.options = Some(options.into());
        self
    }

    /// Sets TCP keepalive.
    #[must_use]
    pub(crate) fn with_keepalive(mut self, keepalive: Keepalive) -> Self {
        self.keepalive = keepalive;
        self
    }

    /// Returns the servers in the order in which they are tried. The list is never empty.
    #[must_use]
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Returns the role name.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    pub(crate) fn password(&self) -> Option<&str> {
        self.passwords.fixed.as_ref().map(|secret| secret.0.as_str())
    }

    /// Returns the database name.
    #[must_use]
    pub fn database(&self) -> &str {
        &self.database
    }

    /// Returns the TLS settings.
    #[must_use]
    pub fn tls(&self) -> &TlsSettings {
        &self.tls
    }

    /// Returns the time limit for connecting, TLS and authentication together.
    #[must_use]
    pub fn connect_timeout(&self) -> Duration {
        self.connect_timeout
    }

    /// Returns the name that `pg_stat_activity` shows.
    #[must_use]
    pub fn application_name(&self) -> &str {
        &self.application_name
    }

    /// Makes SQL sessions keep no state on the server between transactions, so that they work through a pooler in
    /// transaction mode. Only [`poll`](crate::poll), inspection and table scans support such sessions. Other sessions
    /// keep no state either if a pooler drops their start-up options, and then refuse the work that needs some.
    #[must_use]
    pub fn stateless(self) -> Self {
        Self { is_stateless: true, ..self }
    }

    /// Returns the configured server options, followed by walpost's own (`ours`), which therefore take precedence.
    pub(crate) fn options_with(&self, ours: &str) -> String {
        match &self.options {
            // Supavisor reads this as a query string, so anything after it would change the tenant's name.
            Some(options) if ours.is_empty() || options.starts_with("reference=") => options.clone(),
            Some(options) => format!("{options} {ours}"),
            None => ours.to_owned(),
        }
    }

    /// Returns the TCP keepalive settings.
    #[must_use]
    pub(crate) fn keepalive(&self) -> &Keepalive {
        &self.keepalive
    }
}

impl Endpoint {
    /// Creates an endpoint. As in libpq, a host that starts with `/` is a socket directory.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        let host = host.into();
        let host = if host.starts_with('/') { Host::SocketFolder(PathBuf::from(host)) } else { Host::Name(host) };
        Self { host, port, certificate_name: None, address: None, skips_tls: false, is_pooler: false }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Name(name) if name.contains(':') => write!(f, "[{name}]:{}", self.port),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
            Host::SocketFolder(directory) => write!(f, "{}/.s.PGSQL.{}", directory.display(), self.port),
        }
    }
}

/// An invalid connection setting. No variant contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The string is not a PostgreSQL URL or connection string.
    #[error(
        "the URL does not start with postgres:// or postgresql://; write postgres://user@host:port/database, \
         or host=… user=… dbname=…"
    )]
    NotPostgres,
    /// A `keyword=value` connection string is malformed.
    #[error("cannot parse the connection string: {reason}")]
    Syntax {
        /// The mistake and how to correct it.
        reason: &'static str,
    },
    /// The connection service cannot be used.
    #[error("cannot use the connection service {name:?}: {reason}")]
    Service {
        /// The name of the service.
        name: String,
        /// The cause and the next step.
        reason: String,
    },
    /// A part of the URL contains an invalid percent escape, invalid UTF-8 or a NUL character.
    #[error("the {part} in the URL is not percent-encoded UTF-8 text; write a literal % as %25")]
    Encoding {
        /// The part of the URL, such as "password".
        part: &'static str,
    },
    /// The host part of the URL is malformed.
    #[error("cannot parse the host in the URL: {reason}")]
    Host {
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A parameter that libpq does not know.
    #[error("unknown parameter \"{name}\" in the URL{}", .nearest.map(|known| format!("; did you mean \"{known}\"?")).unwrap_or_default())]
    UnknownParameter {
        /// The parameter as it appears in the URL.
        name: String,
        /// The most similar known parameter.
        nearest: Option<&'static str>,
    },
    /// A libpq parameter or value that walpost does not support.
    #[error("{name} is not supported: {reason}")]
    Unsupported {
        /// The parameter.
        name: &'static str,
        /// The cause and the next step.
        reason: &'static str,
    },
    /// A parameter has an invalid value.
    #[error("invalid value \"{value}\" for {name}; use {expected}")]
    Value {
        /// The parameter or environment variable.
        name: String,
        /// The invalid value.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// A port is invalid.
    #[error("{name} is not a number from 1 to 65535; write a / or ? in the password as %2F or %3F")]
    Port {
        /// The parameter or environment variable.
        name: String,
    },
    /// The number of ports does not match the number of hosts.
    #[error("{ports} ports are given for {hosts} hosts; give one port for all or one for each")]
    PortCount {
        /// The number of ports.
        ports: usize,
        /// The number of hosts.
        hosts: usize,
    },
    /// No user is configured.
    #[error("no user is specified; write postgres://user@host/database or set PGUSER")]
    NoUser,
    /// A client certificate is configured without its key, or a key without its certificate.
    #[error(
        "only one of sslcert and sslkey is set; set both for a client certificate. If the file is the server's CA, as \
         in Prisma's sslcert, name it sslrootcert"
    )]
    HalfClientCertificate,
    /// The password file cannot be read.
    #[error("cannot read the password file {}; correct PGPASSFILE or make the file readable", .path.display())]
    PasswordFile {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// Other users can access the password file. libpq rejects such a file too.
    #[error("other users can access the password file {}; run: chmod 0600 {}", .path.display(), .path.display())]
    PasswordFileMode {
        /// The path of the file.
        path: PathBuf,
    },
}
