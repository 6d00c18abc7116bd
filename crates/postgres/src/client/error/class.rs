//! Classifies errors as retryable or as needing an operator.
//!
//! An unknown SQLSTATE is classified as [`Class::Unforeseen`], which is retried and reported.

use std::sync::OnceLock;

use walpost_core::problem::hint::Hint;

use super::{Error, Phase, ServerError};

const USE_SCRAM: &str = "give the role a SCRAM password (SET password_encryption = 'scram-sha-256', then \
     ALTER ROLE … PASSWORD …), and use scram-sha-256 in pg_hba.conf";
const ENABLE_BINDING: &str = "channel binding needs TLS with a certificate signed with SHA-256 or SHA-384 (not RSA-PSS \
     or Ed25519), scram-sha-256 in pg_hba.conf, and source.engine = \"native\"; if all three are in place, the \
     connection may be intercepted";
const SET_PASSWORD: &str =
    "set the password in source.password_file, source.url, PGPASSWORD, or the password file that PGPASSFILE names";
const POOLER: &str = "the connection goes through a pooler: point source.url directly at PostgreSQL, or use poll mode";
const CONNECT_DIRECTLY: &str = "name PostgreSQL's own port in source.url, or in the variable WALPOST_SOURCE__URL";

const CHECK_LOGIN: &str = "check the user in source.url, and the pg_hba.conf line for this user, host and database";
const CHECK_PASSWORD: &str = "check the user in source.url and its password; source.password_file and \
     source.password_command take precedence over PGPASSWORD";
const CHECK_IAM: &str =
    "check the user in source.url and its membership in rds_iam, the region, and the policy's rds-db:connect";
const GIVE_CREDENTIALS: &str = "give walpost an IAM role, or set AWS_PROFILE or an access key";
const CHECK_GOOGLE_IAM: &str = "check that the user in source.url is the account's email address without \
     .gserviceaccount.com, that it has roles/cloudsql.instanceUser, and that cloudsql.iam_authentication is on";
const GIVE_GOOGLE_CREDENTIALS: &str = "see `walpost man --read google` for the credentials that Cloud SQL accepts";
const CHECK_COMMAND: &str = "run source.password_command by hand as walpost's user; it must print only the password";
const CHECK_METHOD: &str = "change the method in pg_hba.conf, or allow it in require_auth or PGREQUIREAUTH";

/// How the caller should handle an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Class {
    /// The error is temporary. Retry.
    Transient,
    /// The server is shutting down or starting up. Close all connections immediately, then retry.
    ShuttingDown,
    /// Another session holds the slot. Wait, because it may be another instance or this relay's own stale session.
    SlotBusy,
    /// The error persists until an operator takes the step in its hint.
    NeedsOperator,
    /// The server cannot decode or convert a transaction. It fails the same way on every attempt and never sends
    /// anything after that transaction. The remedy depends on the stream position, so the caller supplies it.
    Undecodable,
    /// The error is unexpected. Retry and raise an alert.
    Unforeseen,
}

impl Class {
    /// Returns whether a retry can help.
    #[must_use]
    pub fn is_retried(self) -> bool {
        !matches!(self, Self::NeedsOperator | Self::Undecodable)
    }
}

/// The class of an error, and the operator's next step if the error needs one.
pub(super) struct Diagnosis {
    class: Class,
    pub(super) hint: Hint,
}

impl From<Class> for Diagnosis {
    fn from(class: Class) -> Self {
        Self { class, hint: Hint::default() }
    }
}

fn needs_operator(hint: impl Into<Hint>) -> Diagnosis {
    Diagnosis { class: Class::NeedsOperator, hint: hint.into() }
}

impl Error {
    /// Classifies the error as retryable or as needing an operator.
    #[must_use]
    pub fn class(&self) -> Class {
        self.diagnosis().class
    }

    /// Returns whether the error persists until an operator takes the step in its hint.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        self.class() == Class::NeedsOperator
    }

    /// Returns whether TLS or authentication failed. Such a failure can be temporary while credentials are rotated.
    #[must_use]
    pub fn is_login_failure(&self) -> bool {
        match self {
            Self::Tls(_)
            | Self::Authentication { .. }
            | Self::NoChannelBinding
            | Self::NoPassword
            | Self::LoginToken { .. }
            | Self::PasswordCommand { .. }
            | Self::MethodNotAllowed { .. } => true,
            // invalid authorization specification
            _ => self.sqlstate().is_some_and(|sqlstate| sqlstate.starts_with("28")),
        }
    }

    pub(super) fn diagnosis(&self) -> Diagnosis {
        match self {
            Self::Unreachable { .. } | Self::Connection { .. } | Self::Deadline { .. } | Self::Ended => {
                Class::Transient.into()
            }
            Self::Server { phase, error } => classify(*phase, error),
            // Its problem has the next step.
            Self::Tls(_) | Self::DamagedRecord(_) => Class::NeedsOperator.into(),
            Self::Authentication { .. } => needs_operator(USE_SCRAM),
            Self::NoChannelBinding => needs_operator(ENABLE_BINDING),
            Self::NoPassword => needs_operator(SET_PASSWORD),
            Self::LoginToken { .. } => match TOKEN_CLOUD.get() {
                Some(Cloud::Google) => needs_operator(GIVE_GOOGLE_CREDENTIALS),
                Some(Cloud::Aws) | None => needs_operator(GIVE_CREDENTIALS),
            },
            Self::PasswordCommand { .. } => needs_operator(CHECK_COMMAND),
            Self::MethodNotAllowed { .. } => needs_operator(CHECK_METHOD),
            Self::SharedBackend { .. } => needs_operator(CONNECT_DIRECTLY),
            Self::Protocol { .. } | Self::Unexpected { .. } => Class::Unforeseen.into(),
        }
    }
}

/// Whose IAM tokens a login uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cloud {
    /// RDS and Aurora.
    Aws,
    /// Cloud SQL.
    Google,
}

/// Set if this process logs in with IAM tokens. A server's refusal does not say what kind of password it has refused.
static TOKEN_CLOUD: OnceLock<Cloud> = OnceLock::new();

pub(crate) fn note_token_login(cloud: Cloud) {
    TOKEN_CLOUD.get_or_init(|| cloud);
}

/// Returns the remedy for a refused token, if this process logs in with tokens.
fn token_remedy() -> Option<&'static str> {
    match TOKEN_CLOUD.get()? {
        Cloud::Aws => Some(CHECK_IAM),
        Cloud::Google => Some(CHECK_GOOGLE_IAM),
    }
}

/// Returns the next step after `insufficient_privilege`.
fn missing_privilege(phase: Phase, error: &ServerError) -> Hint {
    if error.message.contains("for database") {
        Hint::new("as the database's owner, grant the role that privilege; to log in, it needs CONNECT")
    } else if error.message.contains("must be owner") {
        Hint::new("run this command with the owner's URL in WALPOST_SOURCE__URL")
    } else if matches!(phase, Phase::Connecting | Phase::Starting) {
        Hint::new("give the role the attribute REPLICATION")
    } else {
        Hint::new(
            "use the relay's role, or have the owner grant that privilege. Only if this is the relay's own role, \
                   run: ",
        )
        .walpost("init --grant-to ROLE")
    }
}

/// Classifies an SQLSTATE (Appendix A of PostgreSQL's manual) by its full code, or else by its two-character class.
fn classify(phase: Phase, error: &ServerError) -> Diagnosis {
    let Some(sqlstate) = error.sqlstate.as_deref() else { return Class::Unforeseen.into() };
    if phase == Phase::Streaming && is_data_error(sqlstate, &error.message) {
        return Class::Undecodable.into();
    }
    match sqlstate {
        // admin_shutdown, crash_shutdown, cannot_connect_now
        "57P01" | "57P02" | "57P03" => Class::ShuttingDown.into(),
        "28P01" | "28000"
            if let Some(remedy) = token_remedy()
                && !error.message.contains("pg_hba.conf") =>
        {
            needs_operator(remedy)
        }
        "28P01" => needs_operator(CHECK_PASSWORD),
        "55006" if phase == Phase::Query => Class::Transient.into(),
        "55006" => Class::SlotBusy.into(),
        "55000" if error.message.contains("wal_level") => needs_operator(
            Hint::new("set wal_level = logical and restart PostgreSQL, or use poll mode: ")
                .shell("walpost config new --poll --layout debezium --url URL"),
        ),
        // The database has ALLOW_CONNECTIONS false, usually for maintenance.
        "55000" if phase == Phase::Connecting || error.message.contains("accepting connections") => {
            Class::Transient.into()
        }
        "55000" if phase == Phase::Query => needs_operator("correct what the server's message names"),
        "55000" => needs_operator(Hint::new("the slot is invalidated; to recover its events, run: ").walpost("repair")),
        // A command that decodes a copy of the slot gets the same error from a query.
        "42704" if phase == Phase::Streaming || error.message.starts_with("publication ") => needs_operator(
            Hint::new(
                "the publication is missing at the stream's position, so the slot cannot be read any further: \
                 recreate the publication if it does not exist (",
            )
            .walpost("status")
            .text(" prints the SQL), then, with a TIME before it was dropped, run: ")
            .walpost("repair --fill --since TIME")
            .text("; to reset a development database instead, run: ")
            .walpost("remove --accept-loss --yes"),
        ),
        "42704" => needs_operator(Hint::new("the slot or publication is missing: run ").walpost("init")),
        "42710" => {
            needs_operator(Hint::new("the object already exists: run ").walpost("init").text(" again, which reuses it"))
        }
        // walpost's own SQL raises it, with a hint.
        "WP001" => needs_operator("then run this command again"),
        "42501" => needs_operator(missing_privilege(phase, error)),
        "42P01" | "42703" | "3F000" => needs_operator(Hint::new("a table or column is missing: run ").walpost("init")),
        "3D000" => needs_operator("the database does not exist: correct source.url"),
        "58P01" => {
            needs_operator(Hint::new("the WAL that the slot needs is gone; to recover, run: ").walpost("repair"))
        }
        "0A000" => needs_operator(
            "this server lacks a required feature: connect to a primary that runs PostgreSQL 14 or later",
        ),
        "22023" => {
            needs_operator("the server rejected a parameter: correct the options in source.url and the publication")
        }
        _ if error.is_refusal_of_options() => needs_operator(POOLER),
        // Only a pooler gives a session another's prepared statements, or sends a replication command as SQL.
        "42P05" | "26000" => needs_operator(POOLER),
        "42601" if error.message.contains("IDENTIFY_SYSTEM") => needs_operator(POOLER),
        // idle_session_timeout, statement_timeout or cancel, serialization failure, deadlock, lock_timeout, read-only
        // after a failover
        "57P05" | "57014" | "40001" | "40P01" | "55P03" | "25006" => Class::Transient.into(),
        // idle_in_transaction_session_timeout and transaction_timeout end the session, like a lost connection.
        "25P03" | "25P04" => Class::Transient.into(),
        _ => classify_by_class(sqlstate.get(..2).unwrap_or_default()),
    }
}

/// Returns whether the data itself causes the error:
///
/// - a row filter fails (class 22);
/// - text cannot be converted to UTF8 (22P05, 22021);
/// - a row exceeds the maximum message size (class 54);
/// - a value's text exceeds the server's allocation limit, which has no SQLSTATE of its own (`palloc` in mcxt.c).
fn is_data_error(sqlstate: &str, message: &str) -> bool {
    let is_too_large = sqlstate == "XX000" && message.starts_with("invalid memory alloc request size");
    sqlstate.starts_with("22") || sqlstate.starts_with("54") || is_too_large
}

fn classify_by_class(class: &str) -> Diagnosis {
    match class {
        // connection exception, insufficient resources, system error (I/O)
        "08" | "53" | "58" => Class::Transient.into(),
        "28" => needs_operator(CHECK_LOGIN),
        "42" => needs_operator("the server's log has the statement that it rejected"),
        _ => Class::Unforeseen.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::libraries::tests::server;
    use super::*;

    #[test]
    fn temporary_errors_are_transient() {
        for sqlstate in
            ["08006", "08001", "53300", "53100", "57P05", "57014", "40001", "40P01", "55P03", "58030", "25006", "25P03"]
        {
            let error = server(Phase::Streaming, &format!("m (SQLSTATE {sqlstate})"));
            assert_eq!(error.class(), Class::Transient, "{sqlstate}");
            assert!(error.problem().hint.is_empty(), "{error}");
        }
    }

    #[test]
    fn database_refusing_connections_is_transient() {
        let closed = "database \"app\" is not currently accepting connections (SQLSTATE 55000)";
        for phase in [Phase::Connecting, Phase::Starting] {
            assert_eq!(server(phase, closed).class(), Class::Transient, "{phase:?}");
        }
    }

    #[test]
    fn recognizes_server_shutdown_and_startup() {
        for sqlstate in ["57P01", "57P02", "57P03"] {
            assert_eq!(server(Phase::Query, &format!("m (SQLSTATE {sqlstate})")).class(), Class::ShuttingDown);
        }
    }

    #[test]
    fn permanent_errors_name_a_remedy() {
        for (phase, text, part) in [
            (Phase::Starting, "replication slot \"s\" does not exist (SQLSTATE 42704)", "walpost init"),
            (Phase::Streaming, "publication \"p\" does not exist (SQLSTATE 42704)", "publication"),
            (Phase::Starting, "cannot read from logical replication slot \"s\" (SQLSTATE 55000)", "walpost repair"),
            (Phase::Starting, "logical decoding requires wal_level >= logical (SQLSTATE 55000)", "wal_level = logical"),
            (Phase::Streaming, "requested WAL segment has already been removed (SQLSTATE 58P01)", "walpost repair"),
            (Phase::Connecting, "password authentication failed (SQLSTATE 28P01)", "password"),
            (Phase::Connecting, "no pg_hba.conf entry (SQLSTATE 28000)", "pg_hba.conf"),
            (Phase::Connecting, "database \"x\" does not exist (SQLSTATE 3D000)", "source.url"),
            (Phase::Starting, "must be superuser or replication role (SQLSTATE 42501)", "REPLICATION"),
            (Phase::Query, "relation does not exist (SQLSTATE 42P01)", "walpost init"),
            (Phase::Starting, "not supported (SQLSTATE 0A000)", "14"),
            (Phase::Starting, "publication_names (SQLSTATE 22023)", "publication"),
            (Phase::Connecting, "unsupported startup parameter: options (SQLSTATE 08P01)", "pooler"),
        ] {
            let error = server(phase, text);
            assert!(error.needs_operator() && error.problem().hint.to_string().contains(part), "{error}");
            assert_eq!(error.is_login_failure(), text.contains("SQLSTATE 28"), "{error}");
        }
    }

    #[test]
    fn data_errors_are_undecodable_only_while_streaming() {
        for text in [
            "division by zero (SQLSTATE 22012)",
            "character with byte sequence 0x81 in encoding \"WIN1252\" has no equivalent in encoding \"UTF8\" \
             (SQLSTATE 22P05)",
            "invalid byte sequence for encoding \"UTF8\": 0xff (SQLSTATE 22021)",
            "a parameter of a row filter's function (SQLSTATE 22023)",
            "string buffer exceeds maximum allowed length (1073741823 bytes) (SQLSTATE 54000)",
            "stack depth limit exceeded (SQLSTATE 54001)",
            "invalid memory alloc request size 1258291203 (SQLSTATE XX000)",
        ] {
            let class = server(Phase::Streaming, text).class();
            assert_eq!(class, Class::Undecodable, "{text}");
            assert!(!class.is_retried());
            for phase in [Phase::Connecting, Phase::Query, Phase::Starting] {
                assert_ne!(server(phase, text).class(), Class::Undecodable, "{phase:?}: {text}");
            }
        }
    }

    #[test]
    fn busy_slot_has_its_own_class() {
        assert_eq!(server(Phase::Starting, "active for PID 7 (SQLSTATE 55006)").class(), Class::SlotBusy);
    }

    #[test]
    fn unknown_errors_are_unforeseen_and_retried() {
        for text in ["m (SQLSTATE XX000)", "m (SQLSTATE P0001)", "no state at all"] {
            let class = server(Phase::Streaming, text).class();
            assert_eq!(class, Class::Unforeseen, "{text}");
            assert!(class.is_retried());
        }
    }
}
