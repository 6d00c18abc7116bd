//! The statement for the usual write, in which every row was published.

use walpost_core::poll::Outcomes;

use super::{arrays, buckets, sent_rows, tokens};
use crate::client::sql::Session;
use crate::poll::PolledTable;
use crate::poll::sql::{Sql, opaque};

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
        Some(session.planned(true, arguments, |arguments| self.marks_statement(arguments)))
    }

    /// `width_bucket` finds a row's place among the sorted IDs by binary search.
    fn marks_statement(&self, [buckets, tokens, ids, versions]: [String; 4]) -> String {
        let Sql { is_open, version, columns, .. } = &self.sql;
        let id = &columns.id;
        let fence = self.fence(&buckets, &tokens);
        let opaque_ids = opaque(&format!("{ids}::int8[]"));
        let mark = self.mark();
        let is_ours = self.is_ours(&tokens);
        let marked = self.count_marked();
        format!(
            "WITH fence AS ({fence}), marked AS (
                 {mark} WHERE (SELECT count(*) FROM fence) = cardinality({buckets})
                     AND {is_ours} AND {id} = ANY ({opaque_ids})
                     AND {version} = ({versions}::int8[])[width_bucket({id}::int8, {ids})]
                 RETURNING {is_open} AS is_open)
             SELECT bucket, ({marked}) AS marked FROM fence"
        )
    }
}
