//! The statement for the usual write, in which every row was published.

use walpost_core::poll::Outcomes;

use super::{ReadRow, arrays, buckets, sent_rows, tokens};
use crate::client::sql::Session;
use crate::poll::PolledTable;
use crate::poll::sql::{Sql, opaque};

/// A range of IDs may hold this many rows for each one to mark. An instance's share is at least a sixteenth.
const MAX_SPREAD: u64 = 32;

/// How the statement finds its rows.
#[derive(Debug, Clone, Copy)]
enum Lookup {
    /// It searches the index for each ID. Before PostgreSQL 17, that costs a page for each ID in each partition.
    Each,
    /// It reads the IDs from the lowest to the highest, which searches each partition once.
    Range,
}

/// Returns whether sorted rows are close enough for [`Lookup::Range`].
fn are_dense(rows: &[ReadRow]) -> bool {
    match (rows.first(), rows.last()) {
        (Some((lowest, _)), Some((highest, _))) => highest.abs_diff(*lowest) <= MAX_SPREAD * rows.len() as u64,
        _ => false,
    }
}

impl PolledTable {
    /// Returns a statement with a kept plan, if it can store these outcomes. It has a result row for each bucket that
    /// passes the fence, and changes nothing unless all do.
    pub(super) fn only_marks(&self, session: &Session, outcomes: &[Outcomes]) -> Option<String> {
        let mut rows = Vec::from_iter(outcomes.iter().flat_map(sent_rows));
        rows.retain(|(_, version)| version.is_some());
        rows.sort_unstable();
        // Two partitions can have the same ID.
        rows.dedup_by_key(|(id, _)| *id);
        if rows.len() < outcomes.iter().map(|of| of.sent.len() + of.parked.len() + of.failed.len()).sum() {
            return None;
        }
        let (ids, versions) = arrays(&rows);
        let arguments = [buckets(outcomes), tokens(outcomes), ids, versions];
        let lookup = if self.sql.is_partitioned && are_dense(&rows) { Lookup::Range } else { Lookup::Each };
        Some(session.planned(true, arguments, |arguments| self.marks_statement(arguments, lookup)))
    }

    /// `width_bucket` finds a row's place among the sorted IDs by binary search.
    fn marks_statement(&self, [buckets, tokens, ids, versions]: [String; 4], lookup: Lookup) -> String {
        let Sql { is_open, version, columns, .. } = &self.sql;
        let id = &columns.id;
        let fence = self.fence(&buckets, &tokens);
        let place = format!("width_bucket({id}::int8, {ids})");
        let sorted = format!("({ids}::int8[])");
        let is_listed = match lookup {
            Lookup::Each => format!("{id} = ANY ({})", opaque(&sorted)),
            Lookup::Range => format!(
                "{id} BETWEEN (SELECT {sorted}[1]) AND (SELECT {sorted}[cardinality({sorted})])
                     AND {id} = {sorted}[{place}]"
            ),
        };
        let mark = self.mark();
        let is_ours = self.is_ours(&tokens);
        let marked = self.count_marked();
        format!(
            "WITH fence AS ({fence}), marked AS (
                 {mark} WHERE (SELECT count(*) FROM fence) = cardinality({buckets})
                     AND {is_ours} AND {is_listed}
                     AND {version} = ({versions}::int8[])[{place}]
                 RETURNING {is_open} AS is_open)
             SELECT bucket, ({marked}) AS marked FROM fence"
        )
    }
}
