//! Translates a pgjdbc URL into libpq's parameters.

use super::parameters::{Parameter, Values, known_keyword};
use super::tls_options::DRIVER_VERIFIES;
use super::url::{RAW_PASSWORD, decode, split_url};
use super::{SettingsError, drivers, strictness};

/// pgjdbc's names for libpq's parameters.
const RENAMED: &[(&str, &str)] = &[
    ("ApplicationName", "application_name"),
    ("connectTimeout", "connect_timeout"),
    ("channelBinding", "channel_binding"),
    ("gssEncMode", "gssencmode"),
    ("sslNegotiation", "sslnegotiation"),
    ("requireAuth", "require_auth"),
    ("targetServerType", "target_session_attrs"),
];

/// Properties that only tune the Java driver or the application's own queries.
const DRIVER_ONLY: &[&str] = &[
    "allowEncodingChanges",
    "assumeMinServerVersion",
    "autosave",
    "binaryTransfer",
    "cancelSignalTimeout",
    "characterEncoding",
    "charSet",
    "currentSchema",
    "defaultRowFetchSize",
    "hostRecheckSeconds",
    "loadBalanceHosts",
    "loggerFile",
    "loggerLevel",
    "loginTimeout",
    "logServerErrorDetail",
    "logUnclosedConnections",
    "preferQueryMode",
    "preparedStatementCacheQueries",
    "preparedStatementCacheSizeMiB",
    "prepareThreshold",
    "readOnly",
    "reWriteBatchedInserts",
    "socketTimeout",
    "stringtype",
    "tcpKeepAlive",
    "tcpNoDelay",
    "useUnicode",
];

/// Splits the part of the URL that follows `jdbc:postgresql:`.
pub(super) fn split(rest: &str) -> Result<Values, SettingsError> {
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut values = match location.strip_prefix("//") {
        Some(location) => split_url("jdbc", location)?,
        None => split_url("jdbc", &format!("/{}", location.trim_start_matches('/')))?,
    };
    let mut uses_tls = false;
    let mut verifies = true;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if name.contains('@') {
            return Err(SettingsError::Host { reason: RAW_PASSWORD });
        }
        // Java's URL decoder reads + as a space.
        let value = decode(&value.replace('+', " "), "parameter value")?;
        match (name, value.as_str()) {
            ("ssl", flag) if flag.is_empty() || flag.eq_ignore_ascii_case("true") => uses_tls = true,
            // pgjdbc takes any other value for false, but some of them ask other drivers for TLS.
            ("ssl", value) => {
                let mode = drivers::ssl_mode(value);
                if strictness::is_ssl_mode(mode) && mode != "disable" {
                    strictness::insert(
                        &mut values,
                        "sslmode",
                        Parameter { name: name.to_owned(), value: mode.to_owned() },
                    );
                }
            }
            ("sslfactory", "org.postgresql.ssl.NonValidatingFactory") => verifies = false,
            // This factory validates the chain with the JVM's trust store, whatever `sslmode` is.
            ("sslfactory", "org.postgresql.ssl.DefaultJavaSSLFactory") => {
                values.insert(DRIVER_VERIFIES, Parameter { name: name.to_owned(), value });
            }
            ("sslfactory", "org.postgresql.ssl.LibPQFactory")
            | ("targetServerType", "master" | "preferPrimary" | "preferSecondary" | "preferSlave")
            | ("gssEncMode", "allow") => {}
            _ if DRIVER_ONLY.contains(&name) || drivers::is_ignored(name) => {}
            _ => {
                let renamed = RENAMED.iter().find(|(java, _)| *java == name).map(|(_, keyword)| *keyword);
                let keyword = renamed.map_or_else(|| known_keyword(name), Ok)?;
                strictness::insert(&mut values, keyword, Parameter { name: name.to_owned(), value });
            }
        }
    }
    if uses_tls {
        // Unlike libpq, pgjdbc verifies the certificate and the host name under ssl=true, unless `sslmode` is given
        // too.
        let value = if verifies && !values.contains_key("sslmode") { "verify-full" } else { "require" }.to_owned();
        strictness::insert(&mut values, "sslmode", Parameter { name: "ssl".to_owned(), value });
    }
    Ok(values)
}
