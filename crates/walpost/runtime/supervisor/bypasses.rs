//! Logs the ways in which outbox rows can miss the stream: at the start, and when a schema change adds one.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::log_finding;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_postgres::admin::checks;
use walpost_postgres::admin::inspect::{InsertPath, Publication};

use crate::telemetry::status::SharedStatus;

/// Remembers the previous check, so that each change is logged once.
#[derive(Debug, Default)]
pub(super) struct BypassWatch {
    paths: Option<Vec<InsertPath>>,
    bypasses: Vec<Finding>,
}

impl BypassWatch {
    /// Logs what has changed since the previous check. Returns the first problem that must stop the relay.
    pub(super) fn check(
        &mut self,
        paths: Vec<InsertPath>,
        publications: &[Publication],
        status: &SharedStatus,
    ) -> Option<Finding> {
        let bypasses = checks::bypasses(&paths, publications);
        // The first check skips inheritance children, because the checks that run after the first connection already
        // report them.
        let is_new = |bypass: &&Finding| match self.paths {
            None => bypass.code != codes::OUTBOX_INHERITANCE_CHILD,
            Some(_) => !self.bypasses.contains(bypass),
        };
        for bypass in bypasses.iter().filter(is_new) {
            log_finding!(bypass);
        }
        for (before, now) in self.paths.iter().flatten().zip(&paths) {
            log_partition_changes(before, now);
        }
        // A note describes a risk of every such table, so nothing could end it.
        let problems = bypasses.iter().filter(|bypass| bypass.severity() > Severity::Note);
        status.show_findings("bypasses", problems.cloned().collect(), true);
        let error = bypasses.iter().find(|bypass| bypass.is_error()).cloned();
        *self = Self { paths: Some(paths), bypasses };
        error
    }
}

/// Partition maintenance is routine, and the catalog does not show whether it left rows out, so this is not a warning.
fn log_partition_changes(before: &InsertPath, now: &InsertPath) {
    let table = &now.outbox;
    let before: BTreeSet<&TableName> = before.partitions().collect();
    let now: BTreeSet<&TableName> = now.partitions().collect();
    for partition in now.difference(&before) {
        tracing::info!(
            code = "outbox_partition_attached",
            %table,
            %partition,
            "the outbox has a new partition; rows that it held before it was attached are not published"
        );
    }
    for partition in before.difference(&now) {
        tracing::info!(
            code = "outbox_partition_detached",
            %table,
            %partition,
            "a partition was detached, dropped or renamed; rows inserted into a detached partition are not published"
        );
    }
}
