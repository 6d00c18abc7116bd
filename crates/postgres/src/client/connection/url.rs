//! Splits a `postgres://` URL into libpq's parameters.
//!
//! The `url` crate cannot do this, because it accepts neither a list of hosts nor a socket directory as the host.

use percent_encoding::percent_decode_str;

use super::parameters::{Parameter, Values, known_keyword};
use super::{SettingsError, drivers, strictness};

pub(super) const RAW_PASSWORD: &str = "the URL contains an unencoded character; write a /, ? or @ in the user, \
     password or database as %2F, %3F or %40, or pass the password unchanged in source.password_file or PGPASSWORD";

/// django-environ reads such a path as a socket directory, followed by the database.
const SOCKET_IN_PATH: &str =
    "the path starts with a socket directory; write it as a parameter, as in postgres:///shop?host=/var/run/postgresql";

const AMBIGUOUS_PLUS: &str =
    "a parameter contains a +, which libpq keeps and other drivers read as a space; write it as %2B or %20";

/// Returns whether a query has a + that its driver may read as a space, as Prisma, Ecto and django-environ do.
fn has_ambiguous_plus(query: &str, is_of_driver: bool) -> bool {
    let pairs = || query.split('&').filter_map(|pair| pair.split_once('='));
    let is_of_driver = is_of_driver || pairs().any(|(name, _)| drivers::is_ignored(name));
    let is_ambiguous = |name: &str| name == "options" || (is_of_driver && !drivers::is_ignored(name));
    pairs().any(|(name, value)| value.contains('+') && is_ambiguous(name))
}

/// Splits the part of a URL that follows `://`.
pub(super) fn split_url(scheme: &str, rest: &str) -> Result<Values, SettingsError> {
    let mut values = Values::new();
    let (rest, query) = rest.split_once('?').map_or((rest, None), |(rest, query)| (rest, Some(query)));
    if query.is_some_and(|query| has_ambiguous_plus(query, !matches!(scheme, "postgres" | "postgresql"))) {
        return Err(SettingsError::Syntax { reason: AMBIGUOUS_PLUS });
    }
    let (authority, database) = rest.split_once('/').map_or((rest, ""), |(authority, path)| (authority, path));
    let (user, hosts) = authority.rsplit_once('@').map_or(("", authority), |(user, hosts)| (user, hosts));
    // An unencoded / in the password turns the text before it into a host or port, and the text after it into the
    // database. Rejecting an @ here catches that, so a database name must encode its @ as %40.
    if database.contains('@') {
        return Err(SettingsError::Host { reason: RAW_PASSWORD });
    }
    if database.starts_with('/') {
        return Err(SettingsError::Host { reason: SOCKET_IN_PATH });
    }
    let (user, password) = user.split_once(':').map_or((user, None), |(user, password)| (user, Some(password)));

    let mut set = |keyword: &'static str, value: String| {
        if !value.is_empty() {
            values.insert(keyword, Parameter { name: keyword.to_owned(), value });
        }
    };
    set("user", decode(user, "user")?);
    set("password", decode(password.unwrap_or(""), "password")?);
    set("dbname", decode(database, "database")?);
    let (hosts, ports) = split_hosts(hosts)?;
    set("host", hosts);
    set("port", ports);
    query.into_iter().flat_map(|query| query.split('&')).filter(|pair| !pair.is_empty()).try_for_each(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name, "parameter name")?;
        if name.contains('@') {
            return Err(SettingsError::Host { reason: RAW_PASSWORD });
        }
        if drivers::is_ignored(&name) {
            return Ok(());
        }
        if name == "sslaccept" || name == "sslidentity" {
            if let Some(mode) = drivers::prisma_tls(&name, value)? {
                strictness::insert(&mut values, "sslmode", Parameter { name, value: mode.to_owned() });
            }
            return Ok(());
        }
        let (keyword, value) = match known_keyword(&name) {
            _ if name == "ssl" => ("sslmode", drivers::ssl_mode(value)),
            Ok(keyword) => (keyword, value),
            // After an unencoded ?, the name is a part of the password, which the error must not quote.
            Err(_) if query.is_some_and(|query| query.contains('@')) => {
                return Err(SettingsError::Host { reason: RAW_PASSWORD });
            }
            Err(error) => return Err(error),
        };
        let value = decode(value, keyword)?;
        strictness::insert(&mut values, keyword, Parameter { name, value });
        Ok(())
    })?;
    Ok(values)
}

/// Returns the authority's hosts and ports as two comma-separated lists, the form of libpq's parameters.
fn split_hosts(hosts: &str) -> Result<(String, String), SettingsError> {
    let mut names = Vec::new();
    let mut ports = Vec::new();
    for host in hosts.split(',').filter(|_| !hosts.is_empty()) {
        let (name, port) = match host.strip_prefix('[') {
            Some(rest) => {
                let (address, rest) =
                    rest.split_once(']').ok_or(SettingsError::Host { reason: "the [ has no closing ]" })?;
                let port = match rest.strip_prefix(':') {
                    Some(port) => port,
                    None if rest.is_empty() => "",
                    None => return Err(SettingsError::Host { reason: "only :port may follow a ]" }),
                };
                (address, port)
            }
            None => host.split_once(':').unwrap_or((host, "")),
        };
        if port.contains(':') {
            return Err(SettingsError::Host {
                reason: "it contains more than one colon; enclose an IPv6 address in [ ]",
            });
        }
        let name = decode(name, "host")?;
        names.push(name);
        ports.push(port.to_owned());
    }
    let ports = if ports.iter().all(String::is_empty) { String::new() } else { ports.join(",") };
    Ok((names.join(","), ports))
}

pub(super) fn decode(text: &str, part: &'static str) -> Result<String, SettingsError> {
    let bytes = text.as_bytes();
    let is_escape =
        |at: usize| bytes.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    let is_well_formed = bytes.iter().enumerate().all(|(at, byte)| *byte != b'%' || is_escape(at));
    let decoded = percent_decode_str(text).decode_utf8().ok().filter(|text| is_well_formed && !text.contains('\0'));
    decoded.map(std::borrow::Cow::into_owned).ok_or(SettingsError::Encoding { part })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_that_its_driver_reads_differently_is_refused() {
        for (scheme, rest) in [
            ("postgres", "u@h/d?options=-c+search_path=a"),
            ("postgres", "u@h/d?schema=public&password=a+b"),
            ("ecto", "u@h/d?password=a+b"),
            ("postgres", "u:p@//cloudsql/project:region:instance/shop"),
        ] {
            assert!(split_url(scheme, rest).is_err(), "{rest}");
        }
        assert_eq!(split_url("postgres", "u@h/d?password=a+b").unwrap()["password"].value, "a+b");
        assert_eq!(split_url("ecto", "u:a+b@h/d?application_name=c%2Bd").unwrap()["password"].value, "a+b");
    }
}
