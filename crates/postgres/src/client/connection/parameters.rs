//! libpq's connection parameters, their environment variables, and the values that walpost cannot honor.
//!
//! The source is "Parameter Key Words" and "Environment Variables" in the libpq chapter of PostgreSQL's manual.

use std::collections::BTreeMap;

use walpost_core::util::nearest::nearest;

use super::SettingsError;

/// Every parameter with its variable.
const KNOWN: &[(&str, Option<&str>)] = &[
    ("host", Some("PGHOST")),
    ("hostaddr", Some("PGHOSTADDR")),
    ("port", Some("PGPORT")),
    ("dbname", Some("PGDATABASE")),
    ("user", Some("PGUSER")),
    ("password", Some("PGPASSWORD")),
    ("passfile", Some("PGPASSFILE")),
    ("service", Some("PGSERVICE")),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("application_name", Some("PGAPPNAME")),
    ("options", Some("PGOPTIONS")),
    ("sslmode", Some("PGSSLMODE")),
    ("requiressl", Some("PGREQUIRESSL")),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslcert", Some("PGSSLCERT")),
    ("sslkey", Some("PGSSLKEY")),
    ("sslpassword", None),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcrldir", Some("PGSSLCRLDIR")),
    ("sslsni", Some("PGSSLSNI")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("require_auth", Some("PGREQUIREAUTH")),
    ("keepalives", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("keepalives_count", None),
    ("tcp_user_timeout", None),
    // Restricted to the values in `RESTRICTED`.
    ("sslcertmode", Some("PGSSLCERTMODE")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    ("min_protocol_version", Some("PGMINPROTOCOLVERSION")),
    ("requirepeer", Some("PGREQUIREPEER")),
    ("sslkeylogfile", None),
    ("scram_client_key", None),
    ("scram_server_key", None),
    ("oauth_issuer", None),
    ("oauth_client_id", None),
    ("oauth_client_secret", None),
    ("oauth_scope", None),
    // Accepted without effect: walpost sets these itself, or they tune a feature that it does not use.
    ("client_encoding", None),
    ("replication", None),
    ("fallback_application_name", None),
    ("max_protocol_version", None),
    ("sslcompression", None),
    ("krbsrvname", None),
    ("gsslib", None),
    ("gssdelegation", None),
];

const NO_OAUTH: &str =
    "walpost has no OAuth flow; if the server accepts a token as the password, use source.password_command";

/// Parameters with their accepted values, and the message for any other value.
const RESTRICTED: &[(&str, &[&str], &str)] = &[
    ("sslcertmode", &["disable", "allow"], "walpost cannot require a certificate request; use disable or allow"),
    ("sslnegotiation", &["postgres", "direct"], "the value is unknown; use postgres or direct"),
    ("gssencmode", &["disable", "prefer"], "walpost encrypts with TLS only; use disable or prefer"),
    (
        "target_session_attrs",
        &["any", "read-write", "primary", "prefer-standby"],
        "walpost always needs the primary; use any, read-write or primary",
    ),
    ("load_balance_hosts", &["disable", "random"], "the value is unknown; use disable or random"),
    ("min_protocol_version", &["3.0"], "walpost speaks only protocol version 3.0; use 3.0"),
    (
        "requirepeer",
        &[],
        "walpost cannot check the server's OS user; remove it, and protect the socket's directory with file \
         permissions",
    ),
    ("sslkeylogfile", &[], "walpost does not log TLS keys; remove it"),
    ("scram_client_key", &[], "walpost cannot log in with SCRAM keys; use a password"),
    ("scram_server_key", &[], "walpost cannot log in with SCRAM keys; use a password"),
    ("oauth_issuer", &[], NO_OAUTH),
    ("oauth_client_id", &[], NO_OAUTH),
    ("oauth_client_secret", &[], NO_OAUTH),
    ("oauth_scope", &[], NO_OAUTH),
];

/// A value, and the name of the parameter or variable that supplied it.
pub(super) struct Parameter {
    pub(super) name: String,
    pub(super) value: String,
}

/// Values by libpq keyword.
pub(super) type Values = BTreeMap<&'static str, Parameter>;

impl Parameter {
    pub(super) fn invalid(&self, expected: &'static str) -> SettingsError {
        SettingsError::Value { name: self.name.clone(), value: self.value.clone(), expected }
    }

    pub(super) fn is_variable(&self) -> bool {
        self.name.starts_with("PG")
    }
}

pub(super) fn from_variables(lookup: &impl Fn(&str) -> Option<String>) -> Values {
    let parameter = |name: &str| Some(Parameter { name: name.to_owned(), value: lookup(name)? });
    KNOWN.iter().filter_map(|(keyword, variable)| Some((*keyword, parameter((*variable)?)?))).collect()
}

pub(super) fn known_keyword(name: &str) -> Result<&'static str, SettingsError> {
    let keywords = || KNOWN.iter().map(|(keyword, _)| *keyword);
    keywords()
        .find(|keyword| *keyword == name)
        .ok_or_else(|| SettingsError::UnknownParameter { name: name.to_owned(), nearest: nearest(name, keywords()) })
}

/// Rejects unsupported values. An environment variable may be meant for other programs, so it is removed instead.
/// Returns a warning for each removed variable.
pub(super) fn check_support(values: &mut Values) -> Result<Vec<String>, SettingsError> {
    let mut warnings = Vec::new();
    for (name, accepted, reason) in RESTRICTED {
        let is_unsupported =
            |parameter: &&Parameter| !parameter.value.is_empty() && !accepted.contains(&parameter.value.as_str());
        let Some(parameter) = values.get(name).filter(is_unsupported) else { continue };
        if !parameter.is_variable() {
            return Err(SettingsError::Unsupported { name, reason });
        }
        warnings.push(format!("ignoring {}={:?}: {reason}", parameter.name, parameter.value));
        values.remove(name);
    }
    Ok(warnings)
}
