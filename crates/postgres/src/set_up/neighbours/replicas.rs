//! Finds the logical replicas that would stop.
//!
//! Logical replication copies no DDL. A subscriber stops, for all its tables, at the first row with a table or a column
//! that it lacks. Debezium and walpost need no such preparation.

use super::Addition;
use crate::admin::publication_change::{OtherReader, other_readers};
use crate::catalog_sql::{oid_of, published_tables, schema_member};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_literal};
use crate::client::sql::Session;
use crate::poll::sql::with_partitions;

/// A publication that may have a PostgreSQL subscriber, and that would include an addition.
#[derive(Debug, Clone)]
pub struct Replica {
    /// The publication's name.
    pub publication: String,
    /// The slots of the possible subscribers.
    pub slots: Vec<String>,
    /// The statements that a subscriber needs first, each without a final semicolon.
    pub statements: Vec<String>,
}

pub(super) async fn find(
    session: &Session,
    additions: &[&Addition],
    own_slot: &SlotName,
    own_publications: &[String],
) -> Result<Vec<Replica>, Error> {
    const HAS_OTHER_SLOT: &str = "SELECT EXISTS (SELECT FROM pg_replication_slots
        WHERE database = current_database() AND plugin = 'pgoutput' AND slot_name <> $1::text::name)";
    if additions.is_empty() || !session.query_value::<bool>(HAS_OTHER_SLOT, &[&own_slot.as_str()]).await? {
        return Ok(Vec::new());
    }
    let mut replicas: Vec<Replica> = Vec::new();
    for addition in additions {
        for publication in session.query_values::<String>(&publications_with(addition), &[]).await? {
            match replicas.iter_mut().find(|replica| replica.publication == publication) {
                Some(replica) => replica.statements.push(addition.sql.clone()),
                None => {
                    replicas.push(Replica { publication, slots: Vec::new(), statements: vec![addition.sql.clone()] });
                }
            }
        }
    }
    for replica in &mut replicas {
        let is_for_cdc = own_publications.contains(&replica.publication) || has_cdc_name(&replica.publication);
        for reader in other_readers(session, own_slot, &replica.publication).await? {
            if may_be_subscriber(&reader, is_for_cdc) {
                replica.slots.push(reader.slot);
            }
        }
    }
    replicas.retain(|replica| !replica.slots.is_empty());
    replicas.sort_by(|left, right| left.publication.cmp(&right.publication));
    Ok(replicas)
}

/// Returns a query for the names of the publications that would include an addition.
fn publications_with(Addition { table, columns, .. }: &Addition) -> String {
    let oid = oid_of(table);
    let is_included = if columns.is_empty() {
        let schema = format!("(SELECT oid FROM pg_namespace WHERE nspname = {}::name)", quote_literal(&table.schema));
        format!("{oid} IS NULL AND (puballtables OR {} IS NOT NULL)", schema_member("p.oid", &schema))
    } else {
        // A column list leaves new columns out. PostgreSQL 14 has none.
        format!(
            "EXISTS (SELECT FROM ({published}) AS published
                 WHERE (relid IN ({tree}) OR relid IN (SELECT pg_partition_ancestors({oid})))
                     AND NOT EXISTS (SELECT FROM pg_publication_rel AS entry
                         WHERE prpubid = p.oid AND prrelid = relid AND to_jsonb(entry) ->> 'prattrs' IS NOT NULL))",
            published = published_tables("true"),
            tree = with_partitions(table),
        )
    };
    format!("SELECT pubname::text FROM pg_publication AS p WHERE (pubinsert OR pubupdate) AND {is_included}")
}

/// The server stores nothing about a stopped reader, and shows a running one's command only to some roles. The names
/// then decide. A subscription's name is by default that of its slot and of its session.
fn may_be_subscriber(reader: &OtherReader, is_for_cdc: bool) -> bool {
    let application = reader.application.as_deref().unwrap_or_default();
    if has_cdc_name(application) {
        return false;
    }
    match reader.uses_subscribers_command {
        Some(is_subscriber) => is_subscriber,
        None => !has_cdc_name(&reader.slot) && (!is_for_cdc || application == reader.slot),
    }
}

fn has_cdc_name(name: &str) -> bool {
    let name = name.to_lowercase();
    ["debezium", "dbz", "walpost"].iter().any(|program| name.contains(program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reader_that_may_be_postgresql_counts() {
        for (slot, application, command, is_for_cdc, expected) in [
            ("reports", Some("reports"), Some(true), false, true),
            ("reports", Some("reports"), Some(true), true, true),
            ("reports", Some("reports"), None, true, true),
            ("reports", None, None, false, true),
            ("orders", Some("Debezium Streaming"), None, false, false),
            ("orders", Some("a connector"), Some(false), false, false),
            ("orders", Some("walpost"), Some(true), false, false),
            ("orders", None, None, true, false),
            ("debezium", None, None, false, false),
        ] {
            let reader = OtherReader {
                slot: slot.to_owned(),
                is_reading: command.is_some(),
                application: application.map(str::to_owned),
                uses_subscribers_command: command,
            };
            assert_eq!(may_be_subscriber(&reader, is_for_cdc), expected, "{reader:?}");
        }
    }
}
