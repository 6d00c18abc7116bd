//! Validates `[sink.nats]`, and turns it into the client's options.

use std::time::Duration;

use async_nats::ConnectOptions;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::options::OptionError;
use walpost_http::Roots;
use walpost_sink::{ErrorKind, Exempt, Scheme, SendError, Servers, Values};

use super::subjects::Subjects;

const NATS: Scheme = Scheme { name: "nats", port: 4222 };
pub(super) const TLS: Scheme = Scheme { name: "tls", port: 4222 };

pub(super) struct Options {
    pub(super) servers: Servers,
    pub(super) subjects: Subjects,
    pub(super) timeout: Duration,
    pub(super) exempt: Exempt,
    login: Login,
    is_tls_first: bool,
}

enum Login {
    None,
    Password { user: String, password: String },
    Token(String),
    Credentials(String),
}

impl Options {
    pub(super) fn new(values: &Values) -> Result<Self, OptionError> {
        let servers = Servers::parse(values, NATS, TLS)?;
        if servers.path.is_some() {
            return Err(OptionError::new("url", "a path has no effect; remove it"));
        }
        let is_tls_first = values.text("tls_first") == Some("true");
        if is_tls_first && servers.tls.is_none() {
            let reason = Problem::new(codes::CONFIG_CONFLICT, "the URL does not use TLS").hint("change its scheme");
            return Err(OptionError::new("tls_first", reason));
        }
        let timeout = Duration::from_millis(values.number("timeout_ms"));
        Ok(Self {
            login: login(values, &servers)?,
            subjects: Subjects::new(values)?,
            exempt: Exempt::new(values),
            servers,
            timeout,
            is_tls_first,
        })
    }

    pub(super) fn for_client(&self) -> Result<ConnectOptions, SendError> {
        let mut options = match &self.login {
            Login::None => ConnectOptions::new(),
            Login::Password { user, password } => {
                ConnectOptions::with_user_and_password(user.clone(), password.clone())
            }
            Login::Token(token) => ConnectOptions::with_token(token.clone()),
            Login::Credentials(text) => credentials(text)?,
        };
        if let Some(tls) = &self.servers.tls {
            options = if self.is_tls_first { options.tls_first() } else { options.require_tls(true) };
            if let Roots::Only(path) = &tls.roots {
                options = options.add_root_certificates(path.into());
            }
            if let Some((certificate, key)) = tls.certificate.as_ref().zip(tls.key.as_ref()) {
                options = options.add_client_certificate(certificate.into(), key.into());
            }
        }
        Ok(options)
    }
}

fn login(values: &Values, servers: &Servers) -> Result<Login, OptionError> {
    let mut logins = match (servers.username.clone(), servers.password.clone()) {
        (Some(user), Some(password)) => vec![Login::Password { user, password }],
        (None, None) => Vec::new(),
        // All NATS clients take a URL's user without a password as a token.
        (Some(token), None) if values.text("username").is_none() => vec![Login::Token(token)],
        _ => {
            let reason = Problem::new(codes::CONFIG_MISSING_KEY, "set both username and password");
            return Err(OptionError::new("", reason));
        }
    };
    logins.extend(values.text("token").map(|token| Login::Token(token.trim().to_owned())));
    logins.extend(values.text("credentials").map(|text| Login::Credentials(text.to_owned())));
    if logins.len() > 1 {
        let reason = Problem::new(codes::CONFIG_CONFLICT, "set only one of password, token and credentials");
        return Err(OptionError::new("", reason));
    }
    Ok(logins.pop().unwrap_or(Login::None))
}

fn credentials(text: &str) -> Result<ConnectOptions, SendError> {
    if let Some(seed) = text.split_whitespace().next().filter(|word| word.starts_with("SU")) {
        return Ok(ConnectOptions::with_nkey(seed.to_owned()));
    }
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    ConnectOptions::with_credentials(&(lines.join("\n") + "\n")).map_err(|_| {
        SendError::new(ErrorKind::Denied, "sink.nats.credentials has neither a JWT with its seed nor a user's seed")
            .hint("to read a .creds file, write \"${file:PATH}\"")
    })
}
