//! Checks, before `init` changes anything, that a relay could run on the result.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::table::description::{ColumnDescription, Description};

use super::Facts;
use crate::admin::inspect::{InspectedTable, RelaySubject, Table, TableColumn};
use crate::admin::publication_change::PublicationChange;
use crate::admin::{checks, inspect, publication_sql};
use crate::client::error::Error;
use crate::client::sql::Session;

/// Lists the problems that applying the plan would leave, except those that the plan reports itself. A finding of
/// severity error means that `init` must not apply the plan.
pub async fn review(session: &Session, subject: &RelaySubject, facts: &Facts) -> Result<Vec<Finding>, Error> {
    let (server, _) = inspect::read_server(session).await?;
    let mut findings: Vec<Finding> =
        checks::no_logical_wal(&server).into_iter().chain(checks::no_walsenders(&server)).collect();
    let paths = inspect::insert_paths(session, &subject.outboxes).await?;
    let bypasses = checks::bypasses(&paths, &facts.publications).into_iter();
    findings.extend(bypasses.filter(|bypass| bypass.code != codes::OUTBOX_INHERITANCE_CHILD));
    findings.extend(checks::filters(&facts.publications, subject));
    for table in &facts.outboxes {
        findings.extend(published_by_partition(table, subject, facts));
        if subject.with_references {
            findings.extend(checks::unreferable(table, &facts.publications));
        }
    }
    Ok(findings)
}

/// Reports a partitioned outbox whose rows are, or would be, published under the names of its partitions.
fn published_by_partition(table: &InspectedTable, subject: &RelaySubject, facts: &Facts) -> Option<Finding> {
    let publications = &facts.publications;
    let name = &table.subject.table;
    let is_partitioned = table.found.as_ref()?.kind == 'p';
    if !is_partitioned || publications.iter().any(|publication| publication.via_root && publication.has(name)) {
        return None;
    }
    // `init` adds an unpublished outbox to the first configured publication.
    let first = || publications.iter().find(|publication| subject.publications.first() == Some(&publication.name));
    let publication = publications.iter().find(|publication| publication.has(name)).or_else(first)?;
    let mut hint = PublicationChange::ViaRoot.hint();
    if facts.slot.is_some() && publication.has(name) {
        hint = publication_sql::with_backlog_caution(hint);
    }
    (!publication.via_root).then(|| {
        Finding::error(
            codes::PUBLICATION_BY_PARTITION,
            Subject::outbox(name),
            format!(
                "the table is partitioned, but the publication \"{}\" lacks publish_via_partition_root, so it sends \
                 rows under the names of the partitions",
                publication.name
            ),
            hint,
        )
    })
}

/// Describes the table that `init --with-outbox` creates, so that a router can be checked before the table exists.
/// It must match `migrations/0002_outbox.sql`.
#[must_use]
pub fn reference_table() -> Table {
    // A varchar's type modifier is its length plus four.
    const COLUMNS: [(&str, &str, u32, i32); 6] = [
        ("id", "uuid", 2950, -1),
        ("aggregatetype", "character varying(255)", 1043, 259),
        ("aggregateid", "character varying(255)", 1043, 259),
        ("type", "character varying(255)", 1043, 259),
        ("payload", "jsonb", 3802, -1),
        ("created_at", "timestamp with time zone", 1184, -1),
    ];
    let columns = COLUMNS.map(|(name, type_name, ..)| TableColumn {
        name: name.to_owned(),
        type_name: type_name.to_owned(),
        is_generated: false,
        is_publishable: true,
    });
    let described = COLUMNS.map(|(name, _, type_id, type_modifier)| ColumnDescription {
        name: name.to_owned(),
        type_id,
        type_modifier,
        not_null: name != "payload",
        default: None,
    });
    Table {
        kind: 'r',
        is_unlogged: false,
        root: None,
        heirs: Vec::new(),
        is_owned: true,
        is_readable: true,
        is_set_up_for_polling: false,
        identity: vec!["id".to_owned()],
        columns: columns.into(),
        description: Description { columns: described.into(), types: Vec::new(), read_at: None },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_table_matches_its_migration() {
        let migration = crate::objects::outboxes::DEBEZIUM;
        let definitions =
            migration.lines().filter(|line| line.starts_with(' ') && line.trim().starts_with(char::is_lowercase));
        let names: Vec<&str> = definitions.filter_map(|line| line.split_whitespace().next()).collect();
        let table = reference_table();
        assert_eq!(names, table.columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>());
    }
}
