//! Asks about the unique indexes that rely on what the previous relay did to a published row.

use walpost_postgres::Error;
use walpost_postgres::admin::inspect::unique_indexes::{self, IndexedTable, UniqueIndex};
use walpost_postgres::client::sql::Session;

use super::file::{Outbox, Request};
use super::poll;
use crate::operations::checking::marker_indexes::{Marking, Obstacle, Usage};

/// Adds a DECIDE for the indexes that need a marker, and a CHECK for those that may need one, or may need their rows to
/// be deleted.
pub(super) async fn review(sql: &Session, outbox: &mut Outbox<'_>, request: &Request<'_>) -> Result<(), Error> {
    let name = &outbox.facts.name;
    let Some(table) = unique_indexes::read(sql, &[name]).await?.remove(name) else { return Ok(()) };
    let usage = Usage {
        event_columns: outbox.mapping.columns().collect(),
        key_column: outbox.mapping.key.as_deref(),
        marking: if request.is_polling { poll::marking(outbox) } else { Marking::Nothing },
        backfill_condition: None,
    };
    if matches!(usage.marking, Marking::Deletes) {
        return Ok(());
    }
    match Obstacle::find(sql, name, &table, &usage).await? {
        Some(problem) if problem.is_guess => {
            outbox.remarks.checks.push(format!("{}; {}", problem.message(), problem.hint()));
        }
        Some(problem) => {
            let for_polling =
                if request.is_polling { "" } else { " With --poll, this command writes a file for poll mode." };
            let text = format!("{}.{for_polling} Either {}", problem.message(), problem.hint());
            outbox.remarks.decisions.push(("unique_index", text));
        }
        None => {}
    }
    if let Some(index) = one_row_for_each_key(&table, outbox) {
        outbox.remarks.checks.push(format!(
            "the index {} allows one row for each key, and walpost leaves published rows in the table. If the previous \
             relay deleted them to make room for a key's next event, drop the index, or use poll mode with \
             after_publish = \"delete\".",
            index.name
        ));
    }
    Ok(())
}

/// Returns an index on only the record's key, its route and its type. The catalog does not show whether a key has one
/// event or many.
fn one_row_for_each_key<'a>(table: &'a IndexedTable, outbox: &Outbox<'_>) -> Option<&'a UniqueIndex> {
    let mapping = &outbox.mapping;
    let key = mapping.key.as_ref().filter(|_| mapping.key != mapping.id)?;
    let repeats = |column: &String| {
        column == key || mapping.route.as_ref() == Some(column) || mapping.event_type.as_ref() == Some(column)
    };
    table.indexes.iter().find(|index| {
        let is_plain = index.predicate.is_none() && index.expression_columns.is_empty();
        is_plain && index.keys.contains(key) && index.keys.iter().all(repeats)
    })
}
