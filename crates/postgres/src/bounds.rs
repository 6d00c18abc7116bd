//! Lets a statement on a partitioned outbox read only some of its partitions.
//!
//! A role may have privileges only on the outbox, so a statement cannot name a partition. It repeats the partition's
//! constraint instead, by which the planner skips the others. It cannot skip those of a hash partitioning.

use std::collections::BTreeMap;

use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// The most leaves that one statement should select. It has the constraint of each, and is planned for each.
pub(crate) const MAX_LEAVES: usize = 32;

/// The constraint of each partition of an outbox, by its OID.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bounds(BTreeMap<u32, String>);

impl Bounds {
    /// Reads those of all partitions of the table with this OID.
    pub(crate) async fn of_table(session: &Session, table: u32) -> Result<Self, Error> {
        let query = format!("SELECT relid FROM ({}) AS tables", partition_tree("$1::oid"));
        Self::read(session, &query, &table).await
    }

    /// Reads those of some leaves.
    pub(crate) async fn of_leaves(session: &Session, leaves: &[u32]) -> Result<Self, Error> {
        Self::read(session, "SELECT unnest($1::oid[])", &leaves).await
    }

    async fn read(
        session: &Session,
        leaves: &str,
        parameter: &(dyn tokio_postgres::types::ToSql + Sync),
    ) -> Result<Self, Error> {
        let query = format!("SELECT id, pg_get_partition_constraintdef(id) AS bounds FROM ({leaves}) AS leaf (id)");
        let mut all = BTreeMap::new();
        for row in session.query(&query, &[parameter]).await? {
            // The constraint of a hash partition would only be planned again for each of the others.
            if let Some(bounds) = field::<Option<String>>(&row, "bounds")?
                && !bounds.starts_with("satisfies_hash_partition(")
            {
                all.insert(field(&row, "id")?, bounds);
            }
        }
        Ok(Self(all))
    }

    /// Returns the condition that the row `o` is in one of these leaves.
    pub(crate) fn select(&self, leaves: &[u32]) -> String {
        let mut constraints = Vec::new();
        for leaf in leaves {
            constraints.push(self.0.get(leaf).map_or("true", String::as_str));
        }
        format!("o.tableoid = ANY ({}) AND (({}))", array(leaves), constraints.join(") OR ("))
    }

    /// Returns a condition for each of these groups of leaves, and one for the rest of the outbox.
    pub(crate) fn split(&self, parts: &[Vec<u32>]) -> Vec<String> {
        if parts.is_empty() {
            return vec!["true".to_owned()];
        }
        let mut conditions: Vec<String> = parts.iter().map(|leaves| self.select(leaves)).collect();
        conditions.push(format!("o.tableoid <> ALL ({})", array(&parts.concat())));
        conditions
    }

    /// Like [`split`](Self::split), and reads the constraints that it needs.
    pub(crate) async fn read_and_split(session: &Session, parts: &[Vec<u32>]) -> Result<Vec<String>, Error> {
        let bounds = if parts.is_empty() { Self::default() } else { Self::of_leaves(session, &parts.concat()).await? };
        Ok(bounds.split(parts))
    }
}

/// Returns an array literal, which takes its type from the value that it is compared with.
pub(crate) fn array(numbers: &[impl ToString]) -> String {
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    format!("'{{{}}}'", numbers.join(","))
}
