//! Records prunes in the audit trail.

use walpost_core::table::TableName;
use walpost_postgres::internal::history::{Removal, Start};

use super::{Pruned, Request};
use crate::operations::history::{Audit, Entry};
use crate::wall_clock::wall_clock;

impl Audit<'_> {
    pub(crate) async fn begin_prune(&self, table: &TableName, request: Request<'_>) -> Entry {
        self.write(self.prune_start("prune", &prune_subject(table, request), request)).await
    }

    /// Adds a round of `[retention]` to the entry of this day.
    pub(crate) async fn add_retention(&self, table: &TableName, request: Request<'_>, pruned: Pruned) {
        if pruned.rows + pruned.uncounted > 0 {
            let subject = prune_subject(table, request);
            self.add_to_today(self.prune_start("retention", &subject, request), pruned.rows, removal(pruned)).await;
        }
    }

    fn prune_start<'s>(&'s self, operation: &'s str, subject: &'s str, request: Request<'_>) -> Start<'s> {
        Start { pruned_before: Some(wall_clock().before(request.older_than)), ..self.start(operation, subject) }
    }
}

impl Entry {
    /// Records the result of a prune that may have failed.
    pub(crate) async fn end_prune(mut self, pruned: Pruned, is_finished: bool) {
        self.progress = removal(pruned).map(Removal::to_json);
        self.end(pruned.rows, is_finished).await;
    }
}

fn removal(pruned: Pruned) -> Option<Removal> {
    Some(Removal { relation: pruned.relation?, uncounted: pruned.uncounted })
}

fn prune_subject(table: &TableName, request: Request<'_>) -> String {
    let age = match request.older_than.as_secs() {
        0 => "of any age".to_owned(),
        seconds if seconds.is_multiple_of(86_400) => format!("older than {}d", seconds / 86_400),
        seconds => format!("older than {seconds}s"),
    };
    let archived = request.archive.map(|directory| format!(", archived in {}", directory.display()));
    let kinds = if request.includes_unproven { "published and unproven" } else { "published" };
    format!("{table}, {kinds} rows {age}{}", archived.unwrap_or_default())
}
