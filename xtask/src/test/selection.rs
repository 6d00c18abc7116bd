//! Decides which tests each suite runs.
//!
//! A pattern matches the names that start with it. If it starts with `*`, the rest may be anywhere in the name.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::suite::Suite;

/// The soak test takes minutes, and runs only with `cargo xtask soak`.
pub(super) const SOAK: &str = "five_million_rows";

/// The suites of the tests that are marked `#[ignore]`. A test belongs to the first suite that matches it.
const SLOW_TESTS: &[(Suite, &[&str])] = &[
    (Suite::Memory, &["memory::", "registry::memory::", "exactly_once::large_topics::standby_reads_the_dlq"]),
    (Suite::Chaos, &["chaos::", "*::survives_chaos"]),
    (Suite::Destinations, &["destinations::", "compat::messages::", "first_event::", "health::quiet::"]),
    (
        Suite::Versions,
        &["platforms::postgres_19", "repair::standby::", "server_settings::timeouts::", "server_settings::upgrade::"],
    ),
    (
        Suite::Outages,
        &[
            "crash::",
            "describing::",
            "engine::",
            "faults::",
            "import::",
            "kafka_client::",
            "neighbours::",
            "outages::",
            "postgres_faults::",
            "security::",
            "server_settings::",
            "servers::kafka::",
            "slot::",
            "streaming::",
        ],
    ),
    (Suite::DeadLetters, &["dead_letters::", "deferral::", "exactly_once::", "parking::", "takeover::"]),
    (Suite::Records, &["adoption::generated::real_libraries::"]),
    (
        Suite::Commands,
        &[
            "adoption::",
            "cli::",
            "compat::",
            "cost::",
            "everyday::",
            "health::",
            "polling::",
            "protection::",
            "repair::",
        ],
    ),
    (
        Suite::Records,
        &[
            "cloudevents::",
            "delivery::",
            "frameworks::",
            "handover::",
            "languages::",
            "latency::",
            "limits::",
            "migrations::",
            "parity::",
            "redaction::",
            "registry::",
            "traces::",
        ],
    ),
    (Suite::Packages, &["bench::", "config_schema::", "deploy::", "dist::", "packages::", "status_page::"]),
];

/// The tests that depend on the optional features. TLS is among them, because the AWS SDK brings another TLS provider.
pub(super) const WITH_FEATURES: &[&str] = &[
    "*kafka_features::",
    "*engines_resume",
    "security::libpq::",
    "security::rotation::",
    "*sslmode",
    "*oauth::",
    "destinations::nats::logs_in",
    "*settings::security::",
    "*debezium::import::",
];

/// The tests for the oldest and the newest PostgreSQL: delivery, catalog queries, slot states and streaming.
const VERSION_DEPENDENT: &[&str] = &[
    "adoption::beside::",
    "adoption::proof::partition_attached_while_streaming",
    "deferral::added_outbox::rows_",
    "delivery::",
    "describing::catalog_",
    "describing::renames::",
    "cost::plans::",
    "health::report::",
    "health::wait::",
    "migrations::sql_",
    "polling::enqueue::",
    "polling::hazards::",
    "polling::locks::",
    "polling::monitoring::",
    "repair::bytes::",
    "repair::proof::",
    "shards::",
    "slot::",
    "streaming::",
];

/// Compression does not depend on PostgreSQL.
const VERSION_INDEPENDENT: &str = "delivery::events_arrive_by_every_codec";

/// One in this many of the other tests of poll mode runs there too. Most of them repeat the relay's reads and marks.
const POLLING_INTERVAL: usize = 5;

/// PostgreSQL 16 reports a renamed schema in the stream, and can decode on a standby.
const NEW_IN_16: &[&str] = &["describing::renames::", "slot::refuses_standby", "slot::refuses_invalidated"];

/// PostgreSQL 17 says why a slot is invalid, locks a table to read its defaults, and has infinite intervals. The tests
/// of failover slots and of `transaction_timeout` start that version themselves.
const NEW_IN_17: &[&str] = &["slot::refuses_invalidated", "describing::catalog_", "repair::bytes::"];

/// PostgreSQL 18 can publish generated columns, and invalidates idle slots.
const NEW_IN_18: &[&str] = &["slot::refuses_invalidated", "describing::catalog_"];

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(part) => name.contains(part),
        None => name.starts_with(pattern),
    }
}

/// Returns the tests that match one of the patterns.
///
/// # Errors
///
/// Fails if a pattern matches nothing, because a renamed test would otherwise drop out of its suite unnoticed.
pub(super) fn matching(patterns: &[&str], tests: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut selected = BTreeSet::new();
    for pattern in patterns {
        let found: Vec<&String> = tests.iter().filter(|name| matches(pattern, name)).collect();
        ensure!(!found.is_empty(), "no test matches {pattern:?}; update that pattern in {}", file!());
        selected.extend(found.into_iter().cloned());
    }
    Ok(selected)
}

/// Returns the suite of a slow test.
pub(super) fn suite_of(name: &str) -> Option<Suite> {
    let has_it = |patterns: &[&str]| patterns.iter().any(|pattern| matches(pattern, name));
    SLOW_TESTS.iter().find(|(_, patterns)| has_it(patterns)).map(|(suite, _)| *suite)
}

/// Returns the slow tests of a suite.
pub(super) fn slow_tests_of(suite: Suite, slow: &BTreeSet<String>) -> BTreeSet<String> {
    slow.iter().filter(|name| suite_of(name) == Some(suite) && !name.contains(SOAK)).cloned().collect()
}

/// Returns the integration tests that the suite `versions` runs on a major version of PostgreSQL.
pub(super) fn on_version(major: u32, tests: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    match major {
        16 => matching(NEW_IN_16, tests),
        17 => matching(NEW_IN_17, tests),
        18 => matching(NEW_IN_18, tests),
        _ => {
            let mut selected = matching(VERSION_DEPENDENT, tests)?;
            selected.remove(VERSION_INDEPENDENT);
            // Each version starts at another test, so that together they cover more.
            let first = major as usize / 2 % POLLING_INTERVAL;
            let others = &matching(&["polling::"], tests)? - &selected;
            selected.extend(others.into_iter().skip(first).step_by(POLLING_INTERVAL));
            Ok(selected)
        }
    }
}

/// Fails if a slow test is in no suite, or if a pattern is out of date.
pub(super) fn check(tests: &BTreeSet<String>, slow: &BTreeSet<String>) -> Result<()> {
    let orphans: Vec<&str> = slow.iter().map(String::as_str).filter(|name| suite_of(name).is_none()).collect();
    ensure!(orphans.is_empty(), "no suite runs these slow tests; add them to {}: {}", file!(), orphans.join(", "));
    for (_, patterns) in SLOW_TESTS {
        matching(patterns, slow)?;
    }
    for patterns in [VERSION_DEPENDENT, &[VERSION_INDEPENDENT], NEW_IN_16, NEW_IN_17] {
        matching(patterns, tests)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn slow_test_belongs_to_the_first_suite_that_matches_its_start() {
        assert_eq!(suite_of("outages::broker::a"), Some(Suite::Outages));
        assert_eq!(suite_of("parking::outages::a"), Some(Suite::DeadLetters));
        assert_eq!(suite_of("destinations::contract::nats::survives_chaos"), Some(Suite::Chaos));
        assert_eq!(suite_of("new_module::a"), None);
    }

    #[test]
    fn no_suite_runs_the_soak_test() {
        let slow = names(&["memory::backlog::five_million_rows", "memory::backlog::a", "chaos::a"]);
        assert_eq!(slow_tests_of(Suite::Memory, &slow), names(&["memory::backlog::a"]));
    }

    #[test]
    fn check_names_a_test_without_a_suite_and_a_pattern_without_a_test() {
        let orphan = names(&["new_module::a"]);
        assert!(check(&orphan, &orphan).unwrap_err().to_string().contains("new_module::a"));
        let few = names(&["memory::a"]);
        assert!(check(&few, &few).unwrap_err().to_string().contains("registry::memory::"));
    }

    #[test]
    fn oldest_and_newest_version_get_different_fifths_of_poll_mode() {
        let mut tests: BTreeSet<String> = VERSION_DEPENDENT.iter().map(|pattern| format!("{pattern}a")).collect();
        tests.extend((0..20).map(|number| format!("polling::other{number}")));
        let polling = |major| matching(&["polling::other"], &on_version(major, &tests).unwrap()).unwrap();
        assert_eq!((polling(14).len(), polling(19).len()), (4, 4));
        assert!(polling(14).is_disjoint(&polling(19)));
    }
}
