//! Records prunes in the audit trail.

use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history::Start;
use walpost_postgres::own_records::history::deletes::{Account, DeleteRecorder};
use walpost_postgres::own_records::history::facts::Facts;

use super::Request;
use crate::operations::history::{Audit, Entry};
use crate::wall_clock::wall_clock;

impl Audit<'_> {
    pub(crate) async fn begin_prune(&self, table: &TableName, request: Request<'_>) -> Entry {
        let facts = Facts::Prune { table: table.to_string() };
        self.write(self.prune_start("prune", &prune_subject(table, request), &facts, request)).await
    }

    /// Returns what adds a round of `[retention]` to the entry of this day. The relay has warned about a missing table.
    pub(crate) async fn retention_recorder(
        &self,
        sql: &sql::Session,
        table: &TableName,
        oid: u32,
        request: Request<'_>,
    ) -> Result<DeleteRecorder, PostgresError> {
        if !RelayTable::History.is_usable(sql).await? {
            return Ok(DeleteRecorder::default());
        }
        let subject = prune_subject(table, request);
        let facts = Facts::Prune { table: table.to_string() };
        DeleteRecorder::new(sql, Account::Daily(self.prune_start("retention", &subject, &facts, request)), oid).await
    }

    fn prune_start<'s>(
        &'s self,
        operation: &'s str,
        subject: &'s str,
        facts: &'s Facts,
        request: Request<'_>,
    ) -> Start<'s> {
        let pruned_before = Some(wall_clock().before(request.older_than));
        Start { pruned_before, facts: Some(facts), ..self.start(operation, subject) }
    }
}

/// An instance of 0.8.0 finds the table by the start of this text.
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
