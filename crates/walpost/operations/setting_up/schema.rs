//! Decides whether a relay may publish with the tables that it finds in the schema `walpost`.
//!
//! Those tables hold pauses, drops, erasures and the previous destination. A relay that took an unreadable table for an
//! empty one would publish events that it must not. So it needs all of its tables, unless it has no table at all. That
//! is the case if its stores are elsewhere, and its role can use nothing in the schema.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;

use super::wanted;
use crate::config::Settings;

/// The tables with evidence of which rows were published. Without it, a prune keeps more rows and a fill sends more.
/// Other settings have none of them, so a relay goes on without those that do not exist.
const EVIDENCE: [RelayTable; 4] =
    [RelayTable::Horizon, RelayTable::Origin, RelayTable::Statistics, RelayTable::CoverageRange];

/// The tables on which a relay relies. There are none if it keeps nothing in the database.
#[derive(Debug, Clone, Default)]
pub(crate) struct Schema(Vec<RelayTable>);

impl Schema {
    /// Returns the relay's tables, or the error that keeps it from publishing.
    pub(crate) async fn read(sql: &sql::Session, settings: &Settings) -> Result<Result<Self, Finding>, PostgresError> {
        Self::default().read_again(sql, settings).await
    }

    /// Like [`read`](Self::read). An instance that has had tables cannot go on without any.
    pub(crate) async fn read_again(
        &self,
        sql: &sql::Session,
        settings: &Settings,
    ) -> Result<Result<Self, Finding>, PostgresError> {
        let tables = needed(sql, settings).await?;
        let lacking = unusable(sql, &tables).await?;
        let stores = wanted::stores(settings);
        if self.0.is_empty() && stores.is_empty() && lacking.len() == tables.len() {
            return Ok(Ok(Self::default()));
        }
        // A store that the role cannot use has an error of its own, which also keeps the relay from publishing.
        if lacking.is_empty() || !unusable(sql, &stores).await?.is_empty() {
            return Ok(Ok(Self(tables)));
        }
        Ok(Err(incomplete(sql, &lacking).await?))
    }

    /// Returns whether the role has lost one of the tables. The session finds that out when a statement on the table
    /// fails, so this usually sends no query.
    pub(crate) async fn has_lost_a_table(&self, sql: &sql::Session) -> bool {
        unusable(sql, &self.0).await.is_ok_and(|tables| !tables.is_empty())
    }
}

async fn needed(sql: &sql::Session, settings: &Settings) -> Result<Vec<RelayTable>, PostgresError> {
    let mut tables = Vec::new();
    for table in wanted::support_tables(settings) {
        // It has only counts, and a relay that cannot use it defers by key.
        if table == RelayTable::DeferredTopic {
            continue;
        }
        if EVIDENCE.contains(&table) && !table.exists(sql).await? {
            continue;
        }
        // The ranges only refine the periods in that table.
        if table != RelayTable::CoverageRange || RelayTable::Coverage.is_usable(sql).await? {
            tables.push(table);
        }
    }
    Ok(tables)
}

async fn unusable(sql: &sql::Session, tables: &[RelayTable]) -> Result<Vec<RelayTable>, PostgresError> {
    let mut unusable = Vec::new();
    for table in tables {
        if !table.is_usable(sql).await? {
            unusable.push(*table);
        }
    }
    Ok(unusable)
}

async fn incomplete(sql: &sql::Session, tables: &[RelayTable]) -> Result<Finding, PostgresError> {
    let mut hint = Hint::grant_to(&inspect::role(sql).await?.name);
    for table in tables {
        if !table.exists(sql).await? {
            let warning =
                "a new table is empty, so a dropped one needs a restore, or its pauses and drops end. Otherwise, ";
            hint = Hint::new(warning).append(hint);
            break;
        }
    }
    let names: Vec<String> = tables.iter().map(|table| format!("walpost.{}", table.name())).collect();
    let message = "missing or not writable, so the relay cannot go on publishing";
    let finding = Finding::error(codes::SCHEMA_INCOMPLETE, Subject::other(names.join(", ")), message, hint);
    Ok(finding.cause("without all of its tables, the relay could miss a pause, a dropped event or a changed sink"))
}
