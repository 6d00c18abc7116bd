//! The suites. Each but `unit` and `testkit` has a directory in `tests/`, and runs all tests in it.

use std::fmt;

use clap::ValueEnum;
use walpost_testkit::servers::Need;

use crate::cli::name_of;

/// A named part of `--full`. The doc comments on the variants are their help text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// The unit tests, simulations and doc tests of the product's crates
    Unit,
    /// Events arrive unchanged and in order, in both modes
    Delivery,
    /// Crashes, and faults of Kafka, PostgreSQL, disks and the network
    Outages,
    /// Dead letters, parking, deferral, exactly-once delivery and takeovers
    DeadLetters,
    /// Each command, and backfills
    Commands,
    /// Migrations, generated configurations, shapes of outboxes and the tutorial
    Setup,
    /// The tables, locks, schedules and functions of poll mode
    Polling,
    /// Pruning and repairs while the database changes, and the limits on its load and its WAL
    Upkeep,
    /// Authentication, TLS, poolers and the replication engines
    Connections,
    /// The interfaces and stored data of earlier releases
    Compat,
    /// The destinations other than Kafka
    Destinations,
    /// Short chaos runs for each mode and destination
    Chaos,
    /// All Debezium cases, schema registries, CloudEvents, redaction, traces, the inbox and the examples
    Records,
    /// The release binary against the memory bounds in the manual
    Memory,
    /// The version-dependent tests on PostgreSQL 14 and 16 to 19, failovers and pg_upgrade
    Versions,
    /// The packages, the Helm chart, alerts, the status page and the benchmark's workloads; needs root
    Packages,
    /// The optional features msk-iam, kerberos and library-tls
    Features,
    /// The manual against the code, xtask, the dependency rules, and the mutants
    Code,
    /// The test kit's own tests
    Testkit,
}

impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name_of(self))
    }
}

impl Suite {
    /// The suites of a plain `cargo xtask test`.
    pub(super) const DEFAULT: &[Self] = &[Self::Unit, Self::Delivery, Self::Outages, Self::DeadLetters, Self::Commands];

    /// Returns the suite with this directory in `tests/`.
    pub(super) fn of_directory(name: &str) -> Option<Self> {
        Self::from_str(&name.replace('_', "-"), false).ok()
    }

    /// Returns what the suite needs from the system. A test downloads anything else when it first needs it.
    pub(super) fn needs(self, with_slow_tests: bool) -> Vec<Need> {
        let mut needs = vec![Need::Build];
        if !matches!(self, Self::Unit | Self::Code) {
            needs.extend([Need::Postgres, Need::Kafka, Need::Procps]);
        }
        needs.extend(self.own_needs());
        if with_slow_tests {
            needs.extend(self.needs_of_slow_tests());
        }
        needs
    }

    fn own_needs(self) -> &'static [Need] {
        match self {
            Self::Polling | Self::Upkeep | Self::Connections | Self::Records | Self::Testkit => &[Need::PgBouncer],
            Self::Destinations => &[Need::Java, Need::Python],
            Self::Compat | Self::Code => &[Need::Git],
            _ => &[],
        }
    }

    fn needs_of_slow_tests(self) -> &'static [Need] {
        match self {
            Self::DeadLetters => &[Need::Git],
            Self::Commands => &[Need::Debezium],
            Self::Setup => &[Need::Java],
            Self::Upkeep => &[Need::PostgresVersions],
            Self::Compat => &[Need::Java, Need::Python],
            Self::Records => &[Need::Java, Need::Python, Need::Ruby],
            Self::Chaos => &[Need::Java, Need::Python, Need::PgBouncer],
            Self::Versions => &[Need::PostgresVersions, Need::PgBouncer],
            Self::Features => &[Need::Kerberos, Need::Python],
            Self::Packages => &[
                Need::Packaging,
                Need::Git,
                Need::Buildah,
                Need::Debootstrap,
                Need::SystemdAnalyze,
                Need::Chromium,
                Need::Java,
                Need::Python,
                Need::Valgrind,
                Need::Wrk,
            ],
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nightly_workflow_runs_each_suite() {
        let workflow = include_str!("../../../.github/workflows/suites.yml");
        for suite in Suite::value_variants() {
            assert!(workflow.contains(&format!("- {suite}\n")), "{suite}");
        }
    }

    #[test]
    fn manual_has_a_row_for_each_suite() {
        let manual = include_str!("../../../docs/testing.md");
        for suite in Suite::value_variants() {
            assert!(manual.contains(&format!("\n| `{suite}` |")), "{suite}");
        }
    }
}
