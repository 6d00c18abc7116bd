//! Checks that each outbox exists, has the columns that its router needs, and is fully published.

use walpost_core::codes;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;
use walpost_core::util::nearest::nearest;

use super::{Finding, quote_table};
use crate::admin::inspect::{
    InspectedTable, Inspection, OutboxSubject, Publication, PublishedTable, RelaySubject, Table,
};
use crate::admin::publication_change::PublicationChange;
use crate::admin::publication_sql;

/// Reports inheritance children of an outbox, whose rows are skipped. pgoutput sends a row under the name of its own
/// table, and uses the parent's name only for partitions.
#[must_use]
pub(crate) fn heirs(tables: &[InspectedTable]) -> Vec<Finding> {
    let is_outbox = |name: &&TableName| tables.iter().any(|outbox| outbox.subject.table == **name);
    let finding = |inspected: &InspectedTable| {
        let children = &inspected.found.as_ref()?.heirs;
        let names: Vec<String> = children.iter().filter(|child| !is_outbox(child)).map(TableName::to_string).collect();
        let problem = match names.as_slice() {
            [] => return None,
            [name] => format!("{name} inherits from the outbox, and its rows are sent under its own name"),
            names => {
                format!("{} inherit from the outbox, and their rows are sent under their own names", names.join(", "))
            }
        };
        Some(Finding::warning(
            codes::OUTBOX_INHERITANCE_CHILD,
            Subject::outbox(&inspected.subject.table),
            format!("{problem}, so walpost skips them"),
            "insert into the outbox itself, configure each child table as an outbox of its own, or use PARTITION BY \
             instead of INHERITS",
        ))
    };
    tables.iter().filter_map(finding).collect()
}

pub(super) fn tables(inspection: &Inspection, with_references: bool, found: &mut Vec<Finding>) {
    found.extend(heirs(&inspection.tables));
    for inspected in &inspection.tables {
        match &inspected.found {
            None => found.push(missing(inspected)),
            Some(table) => {
                shape(&inspected.subject, table, found);
                columns(&inspected.subject, table, found);
                published(inspection, &inspected.subject, table, found);
                if with_references {
                    found.extend(unreferable(inspected, &inspection.publications));
                    unreadable(&inspected.subject, table, &inspection.role.name, found);
                }
            }
        }
    }
}

/// Reports a table whose rows a dead letter cannot reference, because its key is missing or not published.
#[must_use]
pub fn unreferable(inspected: &InspectedTable, publications: &[Publication]) -> Option<Finding> {
    const KEEP: &str = "or set keep = \"row\" under [dead_letter]";
    let (name, table) = (&inspected.subject.table, inspected.found.as_ref()?);
    let quoted = quote_table(name);
    if table.identity.is_empty() {
        let remedy = Hint::new("add a primary key and run: ")
            .sql(format!("ALTER TABLE {quoted} REPLICA IDENTITY DEFAULT"))
            .text(", or run: ")
            .sql(format!("ALTER TABLE {quoted} REPLICA IDENTITY USING INDEX"))
            .text(format!(" with a unique index, {KEEP}"));
        let message = "the table has no replica identity key, so dead letters cannot reference its rows";
        return Some(Finding::error(codes::OUTBOX_KEY_MISSING, Subject::outbox(name), message, remedy));
    }
    let published = publications.iter().flat_map(|publication| &publication.tables).filter(|table| table.name == *name);
    let omitted = published
        .filter_map(|published| published.columns.as_ref())
        .find_map(|columns| table.identity.iter().find(|column| !columns.contains(column)))?;
    Some(Finding::error(
        codes::OUTBOX_KEY_NOT_PUBLISHED,
        Subject::outbox(name),
        format!(
            "the publication's column list omits the key column \"{omitted}\", so dead letters cannot reference the \
             table's rows"
        ),
        format!("add the table to the publication again, with this column or without a column list, {KEEP}"),
    ))
}

fn unreadable(subject: &OutboxSubject, table: &Table, role: &str, found: &mut Vec<Finding>) {
    if !table.is_readable {
        let message = format!("the role \"{role}\" cannot read the table, but dead letters reference its rows");
        let grant = Hint::grant_to(role);
        found.push(Finding::error(codes::OUTBOX_SELECT_DENIED, Subject::outbox(&subject.table), message, grant));
    }
}

fn missing(inspected: &InspectedTable) -> Finding {
    let table = &inspected.subject.table;
    let hint = inspected
        .nearest
        .as_ref()
        .map(|name| format!("if you meant {name}, correct outbox.table; otherwise, "))
        .unwrap_or("if it was renamed or moved, correct outbox.table; otherwise, ".into());
    let remedy = Hint::new(format!("{hint}to create the reference table, run: ")).walpost("init --with-outbox");
    Finding::error(codes::OUTBOX_TABLE_MISSING, Subject::outbox(table), "the table does not exist", remedy)
}

fn shape(subject: &OutboxSubject, table: &Table, found: &mut Vec<Finding>) {
    let name = Subject::outbox(&subject.table);
    if !matches!(table.kind, 'r' | 'p') {
        let message = "the outbox is a view or foreign table, whose rows never reach the WAL";
        found.push(Finding::error(
            codes::OUTBOX_NOT_A_TABLE,
            &name,
            message,
            "set outbox.table to the table that stores the rows",
        ));
    }
    if table.is_unlogged {
        let remedy = Hint::new("run: ").sql(format!("ALTER TABLE {} SET LOGGED", quote_table(&subject.table)));
        found.push(Finding::error(
            codes::OUTBOX_UNLOGGED,
            &name,
            "the table is unlogged or temporary, so its rows never reach the WAL",
            remedy,
        ));
    }
    if let Some(root) = &table.root {
        let message = format!("the table is a partition of {root}, and walpost reads such rows only under that name");
        found.push(Finding::error(
            codes::OUTBOX_PUBLISHED_AS_ANCESTOR,
            &name,
            message,
            format!("set outbox.table to \"{root}\""),
        ));
    }
}

/// Returns the key that replaces one of the router's default columns, as the end of a hint.
fn key_of_default(column: &str) -> &'static str {
    match column {
        "id" | "message_id" => " as id_column",
        "aggregateid" | "aggregate_id" => " as key_column, or set has_key = false",
        "aggregatetype" | "aggregate_type" => " as route_column",
        "type" | "event_type" => " as type_column",
        "payload" => " as payload_column",
        _ => "",
    }
}

fn columns(subject: &OutboxSubject, table: &Table, found: &mut Vec<Finding>) {
    for required in &subject.columns {
        if table.columns.iter().any(|column| column.name == *required) {
            continue;
        }
        let known = table.columns.iter().map(|column| column.name.as_str());
        let remedy = match nearest(required, known) {
            Some(name) => format!(
                "if you meant \"{name}\", correct it in [[outbox]]; otherwise add the column \"{required}\" to \
                         {}",
                subject.table
            ),
            None => format!(
                "add the column \"{required}\" to {}, or name another one in [[outbox]]{}",
                subject.table,
                key_of_default(required)
            ),
        };
        found.push(Finding::error(
            codes::COLUMN_MISSING,
            Subject::outbox(&subject.table),
            format!("the table has no column \"{required}\", which the router needs"),
            remedy,
        ));
    }
}

fn published(inspection: &Inspection, subject: &OutboxSubject, table: &Table, found: &mut Vec<Finding>) {
    let published: Vec<(&Publication, &PublishedTable)> = inspection
        .publications
        .iter()
        .flat_map(|publication| publication.tables.iter().map(move |table| (publication, table)))
        .filter(|(_, published)| published.name == subject.table)
        .collect();
    if published.is_empty() {
        found.extend(unpublished(inspection, subject, table));
    }
    for (publication, published) in published {
        restrictions(publication, published, table, inspection, subject, found);
    }
}

fn via_root_hint(inspection: &Inspection, publication: &Publication) -> Hint {
    if inspection.slot.is_some() {
        return publication_sql::with_backlog_caution(PublicationChange::ViaRoot.hint());
    }
    Hint::new("run: ").sql(publication.publish_via_root_sql())
}

/// Reports an outbox that no publication contains. Returns `None` if no publication exists, which is reported
/// elsewhere.
fn unpublished(inspection: &Inspection, subject: &OutboxSubject, table: &Table) -> Option<Finding> {
    let publication = inspection.publications.first()?;
    let is_by_leaf = |publication: &&Publication| !publication.via_root && publication.has(&subject.table);
    let by_leaf = inspection.publications.iter().find(is_by_leaf).filter(|_| table.kind == 'p');
    Some(match by_leaf {
        Some(by_leaf) => Finding::error(
            codes::PUBLICATION_BY_PARTITION,
            Subject::outbox(&subject.table),
            "the table is partitioned, and its publication sends rows under the names of the partitions, so walpost \
             would skip them",
            via_root_hint(inspection, by_leaf),
        ),
        None => Finding::error(
            codes::OUTBOX_NOT_PUBLISHED,
            Subject::outbox(&subject.table),
            format!(
                "the publication \"{}\" does not contain the table, so walpost would receive none of its rows",
                publication.name
            ),
            Hint::run("init"),
        ),
    })
}

/// Reports the row filters on outboxes as notes. A filter may be intended, because several relays can use filters to
/// share an outbox.
#[must_use]
pub fn filters(publications: &[Publication], subject: &RelaySubject) -> Vec<Finding> {
    let published =
        publications.iter().flat_map(|publication| publication.tables.iter().map(move |table| (publication, table)));
    let is_outbox = |table: &PublishedTable| subject.outboxes.iter().any(|outbox| outbox.table == table.name);
    published
        .filter(|(_, table)| is_outbox(table))
        .filter_map(|(publication, table)| filter(publication, table))
        .collect()
}

fn filter(publication: &Publication, published: &PublishedTable) -> Option<Finding> {
    let filter = published.row_filter.as_ref()?;
    Some(Finding::note(
        codes::PUBLICATION_ROW_FILTER,
        Subject::outbox(&published.name),
        format!("the publication \"{}\" has a row filter on the table: {filter}", publication.name),
        "this relay publishes only matching rows, so if the filter is unintended, add the table to the publication \
         again without WHERE",
    ))
}

/// Reports a row filter, and a column list that omits a column that the router needs.
fn restrictions(
    publication: &Publication,
    published: &PublishedTable,
    table: &Table,
    inspection: &Inspection,
    subject: &OutboxSubject,
    found: &mut Vec<Finding>,
) {
    let name = Subject::outbox(&subject.table);
    found.extend(filter(publication, published));
    let Some(columns) = &published.columns else { return };
    let omitted: Vec<&str> = subject
        .columns
        .iter()
        .map(String::as_str)
        // Generated columns, and those that the table itself lacks, are reported elsewhere.
        .filter(|required| table.columns.iter().any(|column| column.name == **required && !column.is_generated))
        .filter(|required| !columns.iter().any(|name| name == required))
        .collect();
    if !omitted.is_empty() {
        found.push(Finding::error(
            codes::PUBLICATION_COLUMN_LIST,
            &name,
            format!("the publication \"{}\" has a column list without {}", publication.name, omitted.join(", ")),
            "add the table to the publication again, with these columns or without a column list",
        ));
    }
    if (150_000..150_002).contains(&inspection.server.version) && !columns.is_empty() {
        found.push(Finding::note(
            codes::COLUMN_LIST_BUG,
            &name,
            "PostgreSQL 15.0 and 15.1 decode column lists incorrectly in some cases",
            "upgrade to the latest minor release of PostgreSQL 15, and avoid column lists until then",
        ));
    }
}
