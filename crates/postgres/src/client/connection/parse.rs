//! Builds [`ConnectionSettings`] from a connection string. libpq's service file, environment variables and defaults
//! supply the parameters that the string omits.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::parameters::{self, Parameter, Values};
use super::require_auth::RequireAuth;
use super::url::split_url;
use super::{
    ConnectionSettings, Endpoint, Keepalive, SettingsError, drivers, jdbc, keywords, passfile, service, strictness,
    tls_options,
};

pub(super) fn read(url: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<ConnectionSettings, SettingsError> {
    read_with_overrides(url, |_| None, lookup)
}

pub(super) fn read_with_overrides(
    url: &str,
    overrides: impl Fn(&str) -> Option<String>,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<ConnectionSettings, SettingsError> {
    let mut explicit = split(url)?;
    let mut values = parameters::from_variables(&lookup);
    let mut ignored = Vec::new();
    if let Some(name) = explicit.get("service").or(values.get("service")).filter(|name| !name.value.is_empty()) {
        match service::read(&name.value, &lookup) {
            Ok(service) => values.extend(service),
            Err(error) if name.is_variable() => ignored.push(format!("ignoring PGSERVICE: {error}")),
            Err(error) => return Err(error),
        }
    }
    let mut overrides = parameters::from_variables(&overrides);
    if let Some(mode) = overrides.remove("sslmode") {
        strictness::insert(&mut explicit, "sslmode", mode);
    }
    values.extend(overrides);
    values.extend(explicit);
    ignored.extend(parameters::check_support(&mut values)?);
    Ok(ConnectionSettings { ignored, ..build(&values, lookup)? })
}

/// Splits a connection string of any form into libpq's parameters.
pub(super) fn split(text: &str) -> Result<Values, SettingsError> {
    let text = text.trim();
    if let Some(rest) = text.strip_prefix("jdbc:postgresql:") {
        return jdbc::split(rest);
    }
    // SQLAlchemy appends its driver to the scheme, as in postgresql+psycopg://.
    let is_ours = |scheme: &str| scheme.split('+').next().is_some_and(|name| drivers::SCHEMES.contains(&name));
    match text.split_once("://") {
        Some(("ecto", rest)) => {
            let mut values = split_url("ecto", rest)?;
            drivers::apply_ecto_tls(rest, &mut values);
            Ok(values)
        }
        Some((scheme, rest)) if is_ours(scheme) => split_url(scheme, rest),
        _ if drivers::is_npgsql(text) => Err(SettingsError::Syntax { reason: drivers::NPGSQL }),
        _ => keywords::split(text),
    }
}

fn build(values: &Values, lookup: impl Fn(&str) -> Option<String>) -> Result<ConnectionSettings, SettingsError> {
    let text = |keyword| {
        values.get(keyword).map(|parameter: &Parameter| parameter.value.clone()).filter(|text| !text.is_empty())
    };
    let endpoints = endpoints(values)?;
    let user = text("user").or_else(|| lookup("USER")).ok_or(SettingsError::NoUser)?;
    let database = text("dbname").unwrap_or_else(|| user.clone());
    let (first, others) = endpoints.split_first().ok_or(SettingsError::Host { reason: "it is empty" })?;
    let home = lookup("HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
    let password = text("password");
    let passfile = match password {
        Some(_) => None,
        None => passfile_path(text("passfile"), home.as_deref(), first, &database, &user)?,
    };
    let (tls, tls_options) = tls_options::read(values, home.as_deref())?;
    let mut settings = ConnectionSettings::new(first.clone(), user, database)
        .with_tls(tls)
        .with_keepalive(keepalive(values)?)
        .with_connect_timeout(
            seconds(values, "connect_timeout")?.unwrap_or(ConnectionSettings::DEFAULT_CONNECT_TIMEOUT),
        );
    settings.passwords.passfile = passfile;
    settings.tls_options = tls_options;
    settings.needs_writable = text("target_session_attrs").is_some_and(|value| value == "read-write");
    settings.require_auth = RequireAuth::read(values.get("require_auth"))?;
    settings = others.iter().cloned().fold(settings, ConnectionSettings::with_endpoint);
    settings = password.into_iter().fold(settings, ConnectionSettings::with_password);
    settings = text("application_name").into_iter().fold(settings, ConnectionSettings::with_application_name);
    Ok(text("options").into_iter().fold(settings, ConnectionSettings::with_options))
}

fn endpoints(values: &Values) -> Result<Vec<Endpoint>, SettingsError> {
    let addresses = values.get("hostaddr").filter(|parameter| !parameter.value.is_empty());
    let hosts = values.get("host").filter(|parameter| !parameter.value.is_empty()).or(addresses);
    let hosts = hosts.map_or("", |parameter| parameter.value.as_str());
    let hosts: Vec<&str> = hosts.split(',').map(|host| if host.is_empty() { "localhost" } else { host }).collect();
    let ports = match values.get("port") {
        Some(parameter) => {
            parameter.value.split(',').map(|port| parse_port(parameter, port)).collect::<Result<_, _>>()?
        }
        None => vec![ConnectionSettings::DEFAULT_PORT],
    };
    if ports.len() != 1 && ports.len() != hosts.len() {
        return Err(SettingsError::PortCount { ports: ports.len(), hosts: hosts.len() });
    }
    let mut endpoints: Vec<_> =
        hosts.iter().zip(ports.iter().cycle()).map(|(host, port)| Endpoint::new(*host, *port)).collect();
    if let Some(parameter) = addresses {
        let invalid = || parameter.invalid("one IP address for each host");
        if parameter.value.split(',').count() != endpoints.len() {
            return Err(invalid());
        }
        for (endpoint, text) in
            endpoints.iter_mut().zip(parameter.value.split(',')).filter(|(_, text)| !text.is_empty())
        {
            if matches!(endpoint.host, super::Host::SocketFolder(_)) {
                *endpoint = Endpoint::new(text, endpoint.port);
            }
            endpoint.address = Some(text.parse::<IpAddr>().map_err(|_| invalid())?);
        }
    }
    Ok(endpoints)
}

fn parse_port(parameter: &Parameter, port: &str) -> Result<u16, SettingsError> {
    match port {
        "" => Ok(ConnectionSettings::DEFAULT_PORT),
        // The error omits the value, which may be the start of a password with an unencoded / or ?.
        port => port
            .parse()
            .ok()
            .filter(|port| *port != 0)
            .ok_or_else(|| SettingsError::Port { name: parameter.name.clone() }),
    }
}

fn keepalive(values: &Values) -> Result<Keepalive, SettingsError> {
    let default = Keepalive::default();
    let number = |keyword| whole_number(values, keyword);
    Ok(Keepalive {
        enabled: number("keepalives")?.is_none_or(|switch| switch != 0),
        idle: seconds(values, "keepalives_idle")?.unwrap_or(default.idle),
        interval: seconds(values, "keepalives_interval")?.or(default.interval),
        retries: number("keepalives_count")?.filter(|count| *count != 0).or(default.retries),
        user_timeout: number("tcp_user_timeout")?
            .filter(|milliseconds| *milliseconds != 0)
            .map(|milliseconds| Duration::from_millis(u64::from(milliseconds))),
    })
}

/// Parses a number of seconds. As in libpq, 0 selects the default.
fn seconds(values: &Values, keyword: &'static str) -> Result<Option<Duration>, SettingsError> {
    let number = whole_number(values, keyword)?.filter(|seconds| *seconds != 0);
    Ok(number.map(|seconds| Duration::from_secs(u64::from(seconds))))
}

fn whole_number(values: &Values, keyword: &'static str) -> Result<Option<u32>, SettingsError> {
    let parameter = values.get(keyword).filter(|parameter| !parameter.value.is_empty());
    parameter
        .map(|parameter| parameter.value.parse().map_err(|_| parameter.invalid("a non-negative integer")))
        .transpose()
}

/// Returns the password file to read at each connection. An explicitly configured file must be usable now.
fn passfile_path(
    named: Option<String>,
    home: Option<&Path>,
    endpoint: &Endpoint,
    database: &str,
    user: &str,
) -> Result<Option<PathBuf>, SettingsError> {
    let Some(path) = named.map(PathBuf::from) else { return Ok(home.map(|home| home.join(".pgpass"))) };
    passfile::password(&path, true, endpoint, database, user)?;
    Ok(Some(path))
}

#[cfg(test)]
mod form_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::connection::TlsMode;

    fn none(_: &str) -> Option<String> {
        None
    }

    fn settings(url: &str) -> ConnectionSettings {
        read(url, none).unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    #[test]
    fn parses_full_url() {
        let read = settings(
            "postgres://wal%20post:p%40ss%2Fw%3Ard@db.example:6432/my%2Fapp?sslmode=verify-full&sslrootcert=/ca.pem\
             &sslcert=/c.pem&sslkey=/k.pem&connect_timeout=3&application_name=relay&options=-c%20work_mem%3D8MB\
             &keepalives=0&keepalives_idle=7&keepalives_interval=5&keepalives_count=2&tcp_user_timeout=9000",
        );
        assert_eq!(read.endpoints(), [Endpoint::new("db.example", 6432)]);
        assert_eq!((read.user(), read.database()), ("wal post", "my/app"));
        assert_eq!(read.password(), Some("p@ss/w:rd"));
        assert_eq!(read.tls().mode, TlsMode::VerifyFull);
        assert_eq!(read.tls().root_certificate, Some("/ca.pem".into()));
        assert_eq!(read.tls().client, Some(("/c.pem".into(), "/k.pem".into())));
        assert_eq!(read.connect_timeout(), Duration::from_secs(3));
        assert_eq!(read.application_name(), "relay");
        assert_eq!(read.options_with("-c a=b"), "-c work_mem=8MB -c a=b");
        assert_eq!(
            read.keepalive(),
            &Keepalive {
                enabled: false,
                idle: Duration::from_secs(7),
                interval: Some(Duration::from_secs(5)),
                retries: Some(2),
                user_timeout: Some(Duration::from_secs(9)),
            }
        );
    }

    #[test]
    fn parses_hosts_and_ports_like_libpq() {
        let cases: &[(&str, &[(&str, u16)])] = &[
            ("postgres://u@h/d", &[("h", 5432)]),
            ("postgresql://u@h:1/d", &[("h", 1)]),
            ("postgres://u@/d", &[("localhost", 5432)]),
            ("postgres://u@a,b/d", &[("a", 5432), ("b", 5432)]),
            ("postgres://u@a:1,b:2/d", &[("a", 1), ("b", 2)]),
            ("postgres://u@a:1,b/d", &[("a", 1), ("b", 5432)]),
            ("postgres://u@[::1]:7,[fe80::1]/d", &[("::1", 7), ("fe80::1", 5432)]),
            ("postgres://u@%2Frun%2Fpg:7/d", &[("/run/pg", 7)]),
            ("postgres://u@/d?host=/run/pg&port=7", &[("/run/pg", 7)]),
            ("postgres:///d?user=u&host=a,b&port=9", &[("a", 9), ("b", 9)]),
        ];
        for (url, expected) in cases {
            let expected: Vec<_> = expected.iter().map(|(host, port)| Endpoint::new(*host, *port)).collect();
            assert_eq!(settings(url).endpoints(), expected, "{url}");
        }
    }

    #[test]
    fn variables_fill_gaps_and_url_takes_precedence() {
        let variables = |name: &str| {
            let value = match name {
                "PGHOST" => "env.example",
                "PGPORT" => "7777",
                "PGUSER" => "env_user",
                "PGPASSWORD" => "env secret",
                "PGDATABASE" => "env_db",
                "PGSSLMODE" => "require",
                "PGAPPNAME" => "env_app",
                _ => return None,
            };
            Some(value.to_owned())
        };
        let read_all = read("postgres://", variables).unwrap();
        assert_eq!(read_all.endpoints(), [Endpoint::new("env.example", 7777)]);
        assert_eq!((read_all.user(), read_all.database()), ("env_user", "env_db"));
        assert_eq!(read_all.password(), Some("env secret"));
        assert_eq!(read_all.tls().mode, TlsMode::Require);
        let read_some = read("postgres://u:p@h:1/d?sslmode=disable", variables).unwrap();
        assert_eq!(read_some.endpoints(), [Endpoint::new("h", 1)]);
        assert_eq!((read_some.user(), read_some.database(), read_some.password()), ("u", "d", Some("p")));
        assert_eq!((read_some.tls().mode, read_some.application_name()), (TlsMode::Disable, "env_app"));
    }

    #[test]
    fn database_defaults_to_user() {
        assert_eq!(settings("postgres://u@h").database(), "u");
    }

    #[test]
    fn errors_name_the_invalid_part() {
        for (url, part) in [
            ("mysql://h/d", "postgres://"),
            ("host=h", "postgres://"),
            ("postgres://h/d", "no user"),
            ("postgres://u:%zz@h/d", "the password"),
            ("postgres://u:%@h/d", "the password"),
            ("postgres://u%00@h/d", "the user"),
            ("postgres://u@h/%FF", "the database"),
            ("postgres://u@h:0/d", "port is not a number"),
            ("postgres://u@h:99999/d", "port is not a number"),
            ("postgres://u@h:x/d", "port is not a number"),
            ("postgres://u@a,b/d?port=1,2,3", "3 ports are given for 2 hosts"),
            ("postgres://u@[::1/d", "the [ has no closing ]"),
            ("postgres://u@[::1]x/d", "only :port"),
            ("postgres://u@::1/d", "IPv6"),
            ("postgres://u@h/d?slmode=require", "did you mean \"sslmode\"?"),
            ("postgres://u:a?secret=b@h/d", "unencoded character"),
            ("postgres://u@h/d?colour=red", "unknown parameter \"colour\""),
            ("postgres://u@h/d?sslmode=maybe", "invalid value \"maybe\" for sslmode"),
            ("postgres://u@h/d?channel_binding=yes", "invalid value \"yes\" for channel_binding"),
            ("postgres://u@h/d?gssencmode=require", "gssencmode is not supported"),
            ("postgres://u@h/d?sslcert=/c", "sslcert and sslkey"),
            ("postgres://u@h/d?sslrootcert=system&sslmode=require", "sslrootcert=system"),
            ("postgres://u@h/d?connect_timeout=-1", "connect_timeout"),
            ("postgres://u@h/d?connect_timeout=soon", "connect_timeout"),
        ] {
            let error = read(url, none).expect_err(url).to_string();
            assert!(error.contains(part), "{url}: {error}");
        }
    }

    #[test]
    fn error_names_invalid_variable() {
        let error = read("postgres://u@h/d", |name| (name == "PGPORT").then(|| "high".to_owned())).unwrap_err();
        assert!(error.to_string().contains("PGPORT is not a number"), "{error}");
    }

    #[test]
    fn debug_output_and_errors_hide_password() {
        let shown = format!("{:?}", settings("postgres://u:hunter2@h/d"));
        assert!(shown.contains("***") && !shown.contains("hunter2"), "{shown}");
        for url in [
            "postgres://u:hunter2@h:x/d",
            "postgres://u:hunter2/@h/d",
            "postgres://u:hunter2%@h/d",
            "postgres://u:h@hunter2/w@h:5432/d",
            "postgres://u:7?hunter2@h/d",
        ] {
            let error = read(url, none).expect_err(url);
            assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
        }
    }
}
