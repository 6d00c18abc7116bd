//! The parameters that other drivers and frameworks put into a connection string.
//!
//! walpost ignores those that only tune the application's pool or session, so that a `DATABASE_URL` works unchanged.
//! A parameter that could change the server, the role or the security of a connection is never ignored.

const IGNORED: &[&str] = &[
    // Prisma
    "schema",
    "connection_limit",
    "pool_timeout",
    "socket_timeout",
    "pgbouncer",
    "statement_cache_size",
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
