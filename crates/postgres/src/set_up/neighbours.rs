//! Finds the other users of a database that a plan's new tables and columns would break.

mod replicas;
mod whole_rows;

use walpost_core::table::TableName;

pub use self::replicas::Replica;
pub use self::whole_rows::WholeRowUse;
use super::Step;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;

/// A table that a step creates, or the columns that it adds to one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Addition {
    pub(crate) table: TableName,
    /// It is empty for a new table.
    pub(crate) columns: Vec<String>,
    /// The statements that make the same addition in another database, without a final semicolon.
    pub(crate) sql: String,
}

/// What a plan would break.
#[derive(Debug, Clone, Default)]
pub struct Neighbours {
    /// The logical replicas that would receive rows which they cannot store.
    pub replicas: Vec<Replica>,
    /// The tables and functions that rely on the outbox's present columns.
    pub whole_row_uses: Vec<WholeRowUse>,
}

impl Neighbours {
    /// Compares the steps with the catalog. The relay itself reads `slot` and `publications`.
    pub async fn read(
        session: &Session,
        steps: &[Step],
        slot: &SlotName,
        publications: &[String],
    ) -> Result<Self, Error> {
        let additions: Vec<&Addition> = steps.iter().filter_map(|step| step.addition.as_ref()).collect();
        let replicas = replicas::find(session, &additions, slot, publications).await?;
        let whole_row_uses = whole_rows::find(session, &additions).await?;
        Ok(Self { replicas, whole_row_uses })
    }
}
