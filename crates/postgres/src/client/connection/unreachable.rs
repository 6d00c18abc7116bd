//! Builds the error for an unreachable server, so that every command and the log report the same address, cause and
//! next step.
//!
//! Only connection attempts get this error. A broken stream keeps its own, because the reconnection attempt that
//! follows gives more detail.

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};

impl Error {
    /// Converts a network failure or timeout while connecting into [`Error::Unreachable`], which names the servers in
    /// `tried`. Returns any other error unchanged.
    pub(crate) fn with_servers(self, settings: &ConnectionSettings, tried: &[Endpoint]) -> Self {
        let Some((reason, hint)) = self.unreachable() else { return self };
        let addresses: Vec<String> = tried.iter().map(Endpoint::to_string).collect();
        let servers =
            format!("{} (database \"{}\", user \"{}\")", addresses.join(", "), settings.database(), settings.user());
        Self::Unreachable { servers, reason, hint }
    }

    /// Combines the errors from trying several servers in turn. Returns the last server's error, with a reason for each
    /// server if it was unreachable too and the reasons differ.
    pub(crate) fn from_attempts(settings: &ConnectionSettings, mut attempts: Vec<(&Endpoint, Self)>) -> Self {
        let tried: Vec<Endpoint> = attempts.iter().map(|(endpoint, _)| (*endpoint).clone()).collect();
        let causes: Vec<_> = attempts
            .iter()
            .filter_map(|(endpoint, error)| {
                error.unreachable().map(|(reason, hint)| (endpoint.to_string(), reason, hint))
            })
            .collect();
        let Some((_, last)) = attempts.pop() else { return Self::Ended };
        match (last.with_servers(settings, &tried), causes.as_slice()) {
            (Self::Unreachable { servers, .. }, [(_, first, _), others @ ..])
                if others.iter().any(|(_, other, _)| other != first) =>
            {
                let reasons: Vec<String> =
                    causes.iter().map(|(endpoint, reason, _)| format!("{endpoint}: {reason}")).collect();
                let hint = "start PostgreSQL, or correct the hosts and ports in source.url";
                Self::Unreachable { servers, reason: reasons.join(", "), hint }
            }
            (error, _) => error,
        }
    }

    /// Returns the cause and the next step, if this error means that the server was unreachable.
    fn unreachable(&self) -> Option<(String, &'static str)> {
        match self {
            Self::Connection { phase: Phase::Connecting, source } => Some(network_reason(source.as_ref())),
            Self::Deadline { phase: Phase::Connecting, after } => Some((
                format!("no response within {after:?}"),
                "check that it is running and that no firewall blocks it, or correct the host and port in source.url",
            )),
            _ => None,
        }
    }
}

/// Returns the innermost cause without its OS error number, and the next step.
fn network_reason(error: &(dyn std::error::Error + 'static)) -> (String, &'static str) {
    const LOOKUP: &str = "failed to lookup address information: ";
    let innermost = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
    let text = innermost.to_string();
    let text = text.split(" (os error ").next().unwrap_or_default();
    match text.split_once(LOOKUP) {
        Some((_, cause)) => (
            format!("cannot resolve the host name ({cause})"),
            "correct the host in source.url, or check this machine's DNS",
        ),
        None => (text.to_owned(), "start PostgreSQL, or correct the host and port in source.url"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::error::Class;
    use crate::client::error::libraries::tests::server;

    #[test]
    fn names_unreachable_servers_and_next_step() {
        let settings =
            ConnectionSettings::new(Endpoint::new("127.0.0.1", 1), "walpost", "app").with_password("hunter2");
        let io = |kind: std::io::ErrorKind, text: &str| Error::Connection {
            phase: Phase::Connecting,
            source: Box::new(std::io::Error::new(kind, text.to_owned())),
        };
        let refused =
            || Error::Connection { phase: Phase::Connecting, source: Box::new(std::io::Error::from_raw_os_error(111)) };
        let (one, two) = (Endpoint::new("127.0.0.1", 1), Endpoint::new("::1", 2));
        let unknown = "failed to lookup address information: Name or service not known";
        let cases = [
            (
                refused(),
                vec![one.clone()],
                "cannot connect to PostgreSQL at 127.0.0.1:1 (database \"app\", user \"walpost\"): Connection refused; \
                 start PostgreSQL, or correct the host and port in source.url",
            ),
            (
                refused(),
                vec![one, two, Endpoint::new("/run/pg", 3)],
                "cannot connect to PostgreSQL at 127.0.0.1:1, [::1]:2, /run/pg/.s.PGSQL.3 (database \"app\", user \
                 \"walpost\"): Connection refused; start PostgreSQL, or correct the host and port in source.url",
            ),
            (
                io(std::io::ErrorKind::Other, unknown),
                vec![Endpoint::new("db.nowhere", 5432)],
                "cannot connect to PostgreSQL at db.nowhere:5432 (database \"app\", user \"walpost\"): cannot resolve \
                 the host name (Name or service not known); correct the host in source.url, or check this \
                 machine's DNS",
            ),
            (
                Error::Deadline { phase: Phase::Connecting, after: Duration::from_secs(10) },
                vec![Endpoint::new("10.0.0.1", 5432)],
                "cannot connect to PostgreSQL at 10.0.0.1:5432 (database \"app\", user \"walpost\"): no response \
                 within 10s; check that it is running and that no firewall blocks it, or correct the host and port in \
                 source.url",
            ),
        ];
        for (error, tried, expected) in cases {
            let error = error.with_servers(&settings, &tried);
            assert_eq!(error.to_string(), format!("[postgres_unreachable] {expected}"));
            assert_eq!(error.class(), Class::Transient, "{error}");
        }
    }

    #[test]
    fn lists_reason_per_server_when_reasons_differ() {
        let endpoints = [Endpoint::new("db.nowhere", 5432), Endpoint::new("127.0.0.1", 1)];
        let settings = ConnectionSettings::new(endpoints[0].clone(), "u", "d").with_endpoint(endpoints[1].clone());
        let lookup = || "failed to lookup address information: Name or service not known".to_owned();
        let failed = |source: std::io::Error| Error::Connection { phase: Phase::Connecting, source: Box::new(source) };
        let refused = || failed(std::io::Error::from_raw_os_error(111));
        let unknown = || failed(std::io::Error::other(lookup()));
        for (first, second, expected) in [
            (refused(), refused(), "user \"u\"): Connection refused; start PostgreSQL, or correct the host and port"),
            (
                unknown(),
                refused(),
                "user \"u\"): db.nowhere:5432: cannot resolve the host name (Name or service not known), \
                 127.0.0.1:1: Connection refused; start PostgreSQL, or correct the hosts and ports in source.url",
            ),
            (
                unknown(),
                server(Phase::Connecting, "no (SQLSTATE 28P01)"),
                "PostgreSQL reported an error while connecting: no",
            ),
        ] {
            let attempts = endpoints.iter().zip([first, second]).collect();
            let message = Error::from_attempts(&settings, attempts).to_string();
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn keeps_error_from_reachable_server() {
        let endpoint = Endpoint::new("h", 1);
        let settings = ConnectionSettings::new(endpoint.clone(), "u", "d");
        let refused = server(Phase::Connecting, "password authentication failed (SQLSTATE 28P01)");
        assert_eq!(refused.with_servers(&settings, &[endpoint]).sqlstate(), Some("28P01"));
    }
}
