//! The tests of other suites that `versions` and `features` run again, on other servers or with another build.
//!
//! A pattern matches the names that contain it.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

/// The tests that depend on the optional features. TLS is among them, because the AWS SDK brings another TLS provider.
pub(super) const WITH_FEATURES: &[&str] = &[
    "features::",
    "engines_resume",
    "security::libpq::",
    "security::rotation::",
    "sslmode",
    "oauth::",
    "destinations::nats::logs_in",
    "settings::security::",
    "debezium::import::",
];

/// The main tests of streaming, polling, pruning, `explain` and the fill.
pub(super) const ON_OLD_CLUSTER: &[&str] = &[
    "delivery::wal::",
    "delivery::streaming::",
    "delivery::polling::",
    "commands::prune::",
    "commands::explain::",
    "upkeep::proof::",
    "fill::proof::",
];

/// The tests for the oldest and the newest PostgreSQL: delivery, catalog queries, slot states and streaming.
const VERSION_DEPENDENT: &[&str] = &[
    "upkeep::beside::",
    "upkeep::proof::partition_attached_while_streaming",
    "deferral::added_outbox::rows_",
    "delivery::wal::",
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
    "fill::bytes::",
    "fill::proof::",
    "shards::",
    "slot::",
    "streaming::",
];

/// Compression does not depend on PostgreSQL.
const VERSION_INDEPENDENT: &str = "delivery::wal::events_arrive_by_every_codec";

/// One in this many of the other tests of poll mode runs there too. Most of them repeat the relay's reads and marks.
const POLLING_INTERVAL: usize = 5;

/// PostgreSQL 16 reports a renamed schema in the stream, and can decode on a standby.
const NEW_IN_16: &[&str] = &["describing::renames::", "slot::refuses_standby", "slot::refuses_invalidated"];

/// PostgreSQL 17 says why a slot is invalid, locks a table to read its defaults, and has infinite intervals. The tests
/// of failover slots and of `transaction_timeout` start that version themselves.
const NEW_IN_17: &[&str] = &["slot::refuses_invalidated", "describing::catalog_", "fill::bytes::"];

/// PostgreSQL 18 can publish generated columns, and invalidates idle slots.
const NEW_IN_18: &[&str] = &["slot::refuses_invalidated", "describing::catalog_"];

/// Returns the tests that match one of the patterns.
///
/// # Errors
///
/// Fails if a pattern matches nothing, because a renamed test would otherwise drop out of its suite unnoticed.
fn matching(patterns: &[&str], tests: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    let mut selected = BTreeSet::new();
    for pattern in patterns {
        let found: Vec<&String> = tests.iter().filter(|name| name.contains(pattern)).collect();
        ensure!(!found.is_empty(), "no test matches {pattern:?}; update that pattern in {}", file!());
        selected.extend(found.into_iter().cloned());
    }
    Ok(selected)
}

/// Returns those of a program's tests that the suite `features` runs with the optional features.
pub(super) fn with_features(tests: &BTreeSet<String>) -> BTreeSet<String> {
    tests.iter().filter(|name| WITH_FEATURES.iter().any(|pattern| name.contains(pattern))).cloned().collect()
}

/// Returns those of a program's tests that the suite `versions` runs on an old cluster.
pub(super) fn on_old_cluster(tests: &BTreeSet<String>) -> BTreeSet<String> {
    tests.iter().filter(|name| ON_OLD_CLUSTER.iter().any(|pattern| name.contains(pattern))).cloned().collect()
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
            let others = &matching(&["polling::", "polling_instances::"], tests)? - &selected;
            selected.extend(others.into_iter().skip(first).step_by(POLLING_INTERVAL));
            Ok(selected)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::program::Program;
    use crate::test::sources::declarations;

    #[test]
    fn each_pattern_matches_a_test() {
        let programs = Program::all().unwrap();
        let tests = Vec::from_iter(programs.iter().flat_map(|program| declarations(&program.root).unwrap()));
        for pattern in
            [WITH_FEATURES, ON_OLD_CLUSTER, VERSION_DEPENDENT, &[VERSION_INDEPENDENT], NEW_IN_16, NEW_IN_17, NEW_IN_18]
                .concat()
        {
            assert!(tests.iter().any(|test| test.may_match(pattern)), "{pattern}");
        }
    }

    #[test]
    fn oldest_and_newest_version_get_different_fifths_of_poll_mode() {
        let mut tests: BTreeSet<String> = VERSION_DEPENDENT.iter().map(|pattern| format!("{pattern}a")).collect();
        tests.extend((0..20).map(|number| format!("polling::other{number}")));
        tests.insert("polling_instances::a".to_owned());
        let polling = |major| matching(&["polling::other"], &on_version(major, &tests).unwrap()).unwrap();
        assert_eq!((polling(14).len(), polling(19).len()), (4, 4));
        assert!(polling(14).is_disjoint(&polling(19)));
    }
}
