//! Finds the reasons why a table's IDs may not grow in the order of its inserts, which poll mode relies on.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;

use super::sql::{Sql, with_partitions};
use super::{Options, PolledTable};
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::planner::{NO_SORT, highest};
use crate::client::sql::{Session, TextRow, field};

/// Returns a warning about the first such reason. The setup reports a sequence that caches its values.
pub(super) async fn finding(session: &Session, table: &PolledTable) -> Result<Option<Finding>, Error> {
    let Some((problem, remedy)) = problem(session, table).await? else { return Ok(None) };
    let message = format!("{problem}, so a key's events may be published out of order");
    Ok(Some(Finding::warning(codes::POLL_ID_ORDER, Subject::outbox(&table.outbox.table), message, remedy)))
}

async fn problem(session: &Session, table: &PolledTable) -> Result<Option<(String, Hint)>, Error> {
    let name = &table.options.columns.id;
    let new_column = || {
        let new = if name == Options::OWN_ID { "position" } else { Options::OWN_ID };
        Hint::new(format!("name a new column, as in id = \"{new}\" under [poll.columns], and run: ")).walpost("init")
    };
    let query = format!(
        "WITH id AS (SELECT attrelid, attnum FROM pg_attribute WHERE attrelid IN ({tables}) AND attname::text = {column}),
         used AS (
             SELECT attrelid, objid AS oid FROM pg_depend JOIN id ON (refobjid, refobjsubid) = (attrelid, attnum)
             WHERE classid = 'pg_class'::regclass AND deptype = 'i'
             UNION
             SELECT attrelid, refobjid FROM pg_attrdef JOIN id ON (adrelid, adnum) = (attrelid, attnum)
             JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = pg_attrdef.oid)
         SELECT seqrelid::regclass::text AS name, seqincrement AS increment, seqcycle AS cycles,
             seqcache > 1 AND NOT EXISTS (SELECT FROM pg_depend WHERE objid = seqrelid AND refobjid = {outbox}) AS is_cached,
             bool_or(attrelid = {outbox}) AS is_of_outbox,
             has_sequence_privilege(seqrelid, 'SELECT, USAGE') AS is_readable
         FROM pg_sequence JOIN used ON used.oid = seqrelid GROUP BY seqrelid, seqincrement, seqcycle, seqcache",
        tables = with_partitions(&table.outbox.table),
        outbox = oid_of(&table.outbox.table),
        column = quote_literal(name)
    );
    let rows = session.query(&query, &[]).await?;
    let default = table.shape.description.column(name).and_then(|column| column.default.as_deref());
    let is_plain = default.is_none_or(|default| default.starts_with("nextval(") && default.ends_with("::regclass)"));
    let row = match rows.as_slice() {
        [row] if is_plain && field(row, "is_of_outbox")? => row,
        [_, _, ..] => return Ok(Some((format!("column \"{name}\" is filled from several sequences"), new_column()))),
        _ => return Ok(Some((format!("column \"{name}\" does not take its values from a sequence"), new_column()))),
    };
    let sequence: String = field(row, "name")?;
    let increment: i64 = field(row, "increment")?;
    let alter = |change: &str| Hint::new("run: ").sql(format!("ALTER SEQUENCE {sequence} {change}"));
    if increment != 1 {
        // Hibernate and EF Core take a block of IDs with each value of such a sequence.
        let problem =
            format!("the sequence {sequence} has the increment {increment}, which suggests that writers choose IDs");
        return Ok(Some((problem, new_column())));
    }
    if field(row, "cycles")? {
        return Ok(Some((format!("the sequence {sequence} starts again at its end"), alter("NO CYCLE"))));
    }
    if field(row, "is_cached")? {
        return Ok(Some((format!("the sequence {sequence} caches values"), alter("CACHE 1"))));
    }
    // Another check reports walpost's own sequence.
    if name != Options::OWN_ID
        && field(row, "is_readable")?
        && let Some(row) = highest_id_ahead_of(session, table, &sequence).await?
        && !restarts_after(session, &sequence, row.number(0)?).await?
    {
        let problem = format!("the table has IDs that the sequence {sequence} has not reached");
        let remedy = alter(&format!("RESTART {}", row.number::<i64>(0)?.saturating_add(1)));
        return Ok(Some((problem, Hint::new("let the sequence fill the column, and ").append(remedy))));
    }
    Ok(None)
}

/// Returns whether the next value of a sequence is above this ID. After a `RESTART`, it has no last value to show that.
async fn restarts_after(session: &Session, sequence: &str, id: i64) -> Result<bool, Error> {
    match session.text_rows(&format!("SELECT true FROM {sequence} WHERE last_value > {id}")).await {
        Ok(rows) => Ok(!rows.is_empty()),
        Err(error) if error.is_denied() => Ok(false),
        Err(error) => Err(error),
    }
}

/// The sequence is read after the snapshot is taken, so it is never behind a row that it has numbered.
async fn highest_id_ahead_of(session: &Session, table: &PolledTable, sequence: &str) -> Result<Option<TextRow>, Error> {
    let Sql { table, columns, .. } = &table.sql;
    let query = format!(
        "{NO_SORT}; SELECT highest FROM {} AS ids (highest)
         WHERE highest > coalesce(pg_sequence_last_value({}::regclass), 0)",
        highest(table, &columns.id),
        quote_literal(sequence)
    );
    Ok(session.text_rows(&query).await?.pop())
}
