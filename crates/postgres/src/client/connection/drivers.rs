//! The parameters that other drivers and frameworks put into a connection string.
//!
//! walpost ignores those that only tune the application's pool or session, so that a `DATABASE_URL` works unchanged.
//! A parameter that could change the server, the role or the security of a connection is never ignored.

use super::parameters::{Parameter, Values};
use super::tls_options::DRIVER_VERIFIES;
use super::{SettingsError, strictness};

/// The schemes of libpq, Ecto, Django's PostGIS backend, Doctrine and Laravel.
pub(super) const SCHEMES: [&str; 7] = ["postgres", "postgresql", "ecto", "postgis", "psql", "pgsql", "pdo-pgsql"];

/// The error for Npgsql's form. It quotes no value, because one is the password.
pub(super) const NPGSQL: &str = "this is Npgsql's form; write libpq's keywords instead, separated by spaces: host= for \
    Host, port= for Port, dbname= for Database, user= for Username, sslmode=require or sslmode=verify-full for SSL \
    Mode, and sslrootcert= for Root Certificate. Put the password into source.password_file or PGPASSWORD";

const IGNORED: &[&str] = &[
    // Prisma
    "schema",
    "connection_limit",
    "pool_timeout",
    "socket_timeout",
    "pgbouncer",
    "statement_cache_size",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    // Markers of Supabase's integrations
    "supa",
    "workaround",
    // pgjdbc, whose URLs are often copied without the `jdbc:`
    "currentSchema",
    "prepareThreshold",
    "reWriteBatchedInserts",
    // Doctrine
    "serverVersion",
    "charset",
    // pgx
    "default_query_exec_mode",
    "description_cache_capacity",
    "prefer_simple_protocol",
    "statement_cache_capacity",
    "statement_cache_mode",
    // lib/pq
    "binary_parameters",
    "disable_prepared_binary_result",
    // Rails and Ecto
    "advisory_locks",
    "checkout_timeout",
    "encoding",
    "idle_timeout",
    "max_connections",
    "min_messages",
    "pool",
    "prepared_statements",
    "reaping_frequency",
    "schema_search_path",
    "timeout",
    // asyncpg and SQLAlchemy
    "command_timeout",
    "prepared_statement_cache_size",
    // Django
    "atomic_requests",
    "autocommit",
    "disable_server_side_cursors",
    "conn_health_checks",
    "conn_max_age",
    // node-postgres and postgres.js
    "max",
    "prepare",
    "query_timeout",
    // It asks node-postgres to read `sslmode` as libpq does, which walpost always does.
    "uselibpqcompat",
    // Settings of the session, which several drivers pass on to the server
    "client_min_messages",
    "DateStyle",
    "extra_float_digits",
    "idle_in_transaction_session_timeout",
    "jit",
    "lock_timeout",
    "search_path",
    "statement_timeout",
    "TimeZone",
];

/// How the parameters of pgx's pool, and those of golang-migrate, begin.
const IGNORED_PREFIXES: [&str; 2] = ["pool_", "x-"];

/// Returns whether a parameter concerns only the application. The names of PostgreSQL's settings ignore case.
pub(super) fn is_ignored(name: &str) -> bool {
    IGNORED.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
        || IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the `sslmode` that a value of `ssl` stands for. libpq accepts `true`, and asyncpg any mode.
pub(super) fn ssl_mode(value: &str) -> &str {
    match value {
        "true" | "1" => "require",
        "false" | "0" => "disable",
        mode => mode,
    }
}

/// Gives `ssl=true` the meaning that it has in Ecto, whose driver then verifies the server's chain and its host name.
pub(super) fn apply_ecto_tls(rest: &str, values: &mut Values) {
    let query = rest.split_once('?').map_or("", |(_, query)| query);
    if query.split('&').any(|pair| pair == "ssl=true") {
        let parameter = |value: &str| Parameter { name: "ssl".to_owned(), value: value.to_owned() };
        strictness::insert(values, "sslmode", parameter("verify-full"));
        values.insert(DRIVER_VERIFIES, parameter("true"));
    }
}

/// Returns whether the text has the form `Host=db;Database=shop`.
pub(super) fn is_npgsql(text: &str) -> bool {
    // libpq's form has lower-case keywords, so it cannot begin like this.
    let is_host = |pair: &str| pair.split('=').next().is_some_and(|name| ["Host", "Server"].contains(&name.trim()));
    text.starts_with(|first: char| first.is_ascii_uppercase()) && text.contains(';') && text.split(';').any(is_host)
}

/// Translates a TLS parameter of Prisma. Returns the `sslmode` that it demands, if it demands one.
pub(super) fn prisma_tls(name: &str, value: &str) -> Result<Option<&'static str>, SettingsError> {
    match (name, value) {
        ("sslaccept", "strict") => Ok(Some("verify-full")),
        // `sslmode` still applies, so this cannot weaken the connection.
        ("sslaccept", "accept_invalid_certs") => Ok(None),
        ("sslaccept", _) => Err(SettingsError::Unsupported {
            name: "sslaccept",
            reason: "the value is unknown; remove it, and set sslmode=verify-full or sslmode=require",
        }),
        _ => Err(SettingsError::Unsupported {
            name: "sslidentity",
            reason: "walpost reads PEM files; convert it with openssl pkcs12, and set sslcert and sslkey. Prisma's \
                     sslcert is called sslrootcert",
        }),
    }
}
