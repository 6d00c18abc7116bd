//! Builds the SQL condition that some [`Range`] has a row.
//!
//! The server plans a statement's conditions once for each partition. A condition with a branch for each partition
//! would therefore need memory in proportion to the square of their number. A subquery is planned only once, so the
//! branches of a partitioned outbox are all inside one.
//!
//! The server turns a list of unproven rows into a hash table when the first row needs it, and keeps that until the
//! statement ends. The lists are therefore loaded in small groups, and a read of a whole outbox is split into
//! [parts](Ranges::parts).

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::internal::continuity::Range;

use super::bounds::{MAX_LEAVES, array};
use crate::xid;

/// The size of the lists that are loaded together, unless one is larger.
const GROUP_BYTES: i64 = 400 << 10;

/// A list counts as at least this large. The planner uses a hash table only if it expects that to fit in `work_mem`,
/// and it judges by the number of lists.
const MIN_LIST_BYTES: i64 = 4 << 10;

/// The size of the lists that one statement may load. Their hash tables take about twelve times as much memory.
const PART_BYTES: i64 = 4 << 20;

/// Stands for the ID of a range that has no list. Stored IDs start at 1.
const NO_LIST: i64 = 0;

/// A range, and what else its rows must meet.
#[derive(Debug, Clone)]
struct Entry {
    range: Range,
    is_open: bool,
    /// A further condition on the row `o`.
    also: Option<String>,
}

impl Entry {
    /// Returns the conditions apart from the list. `transaction` is the expression for the row's transaction ID.
    fn conditions(&self, transaction: &str) -> Vec<String> {
        let mut conditions = Vec::new();
        if self.range.from_xid > 0 {
            conditions.push(format!("{transaction} >= {}", self.range.from_xid));
        }
        if !self.is_open {
            conditions.push(format!("{transaction} < {}", self.range.until_xid));
        }
        conditions.extend(self.also.clone());
        conditions
    }

    /// Returns the ID of the stored range, if that has a list.
    fn list(&self) -> Option<i64> {
        self.range.id.filter(|_| self.range.has_list())
    }

    fn has_all_rows(&self) -> bool {
        self.list().is_none() && self.conditions("").is_empty()
    }
}

/// Some ranges of one outbox, by the OID of their leaf.
#[derive(Debug, Clone, Default)]
pub struct Ranges(BTreeMap<u32, Vec<Entry>>);

impl Ranges {
    /// Adds a range. An open one has no end. `also` is a further condition on the row `o`.
    pub fn add(&mut self, range: &Range, is_open: bool, also: Option<String>) {
        self.0.entry(range.leaf).or_default().push(Entry { range: range.clone(), is_open, also });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the condition that the row `o` was written within a range of its leaf, and is not on that range's list.
    /// `id` is the SQL expression for the event ID.
    #[must_use]
    pub fn contain_row(&self, id: &str) -> String {
        if self.0.len() > 1 { self.in_subquery(id) } else { self.in_branches(id) }
    }

    /// Returns a branch for each range, which is the fastest form for one leaf.
    fn in_branches(&self, id: &str) -> String {
        let mut sql = "false".to_owned();
        for entry in self.0.values().flatten() {
            let mut conditions = vec![format!("o.tableoid = '{}'", entry.range.leaf)];
            conditions.extend(entry.conditions(&xid::of_row()));
            if let Some(list) = entry.list() {
                // Another process may have replaced the range, and its list must not look empty then.
                let stored = format!("FROM walpost.coverage_range AS stored WHERE stored.id = {list}");
                conditions.push(format!("EXISTS (SELECT {stored})"));
                conditions.push(format!("{} NOT IN (SELECT {LISTED} {stored})", hashed(id)));
            }
            sql.push_str(&format!(" OR ({})", conditions.join(" AND ")));
        }
        sql
    }

    fn in_subquery(&self, id: &str) -> String {
        let mut whole_leaves = Vec::new();
        let mut other_leaves = Vec::new();
        for (leaf, entries) in &self.0 {
            if entries.iter().any(Entry::has_all_rows) {
                whole_leaves.push(*leaf);
            } else {
                other_leaves.push((*leaf, entries.as_slice()));
            }
        }
        let is_whole = format!("o.tableoid = ANY ({})", array(&whole_leaves));
        if other_leaves.is_empty() {
            return format!("(SELECT {is_whole})");
        }
        let mut is_unlisted = format!("WHEN walpost_list = {NO_LIST} THEN true");
        for group in self.lists_in_groups(GROUP_BYTES) {
            let lists: Vec<i64> = group.iter().filter_map(|entry| entry.list()).collect();
            let last = lists.last().unwrap_or(&NO_LIST);
            let stored = format!("FROM walpost.coverage_range AS stored WHERE stored.id = ANY ({})", array(&lists));
            // Another process may have replaced a range, and its list must not look empty then.
            is_unlisted.push_str(&format!(
                " WHEN walpost_list <= {last} THEN walpost_list IN (SELECT stored.id {stored})
                  AND (walpost_list, {}) NOT IN (SELECT stored.id, {LISTED} {stored})",
                hashed(id)
            ));
        }
        format!(
            "(SELECT {is_whole} OR EXISTS (
                 SELECT FROM (SELECT {transaction} AS xid OFFSET 0) AS walpost_row, unnest({lists}) AS walpost_list
                 WHERE CASE {is_unlisted} END))",
            transaction = xid::of_row(),
            lists = lists_of_row(&other_leaves),
        )
    }

    /// Returns the groups of leaves that need a statement each, so that none loads too many lists. Any other leaves go
    /// into one more statement. Most outboxes need no such group.
    pub(crate) fn parts(&self) -> Vec<Vec<u32>> {
        let mut groups = self.lists_in_groups(PART_BYTES);
        groups.pop();
        let mut assigned = BTreeSet::new();
        let mut parts = Vec::new();
        for group in groups {
            let mut leaves = Vec::new();
            for entry in group {
                if assigned.insert(entry.range.leaf) {
                    leaves.push(entry.range.leaf);
                }
            }
            parts.extend(leaves.chunks(MAX_LEAVES).map(<[u32]>::to_vec));
        }
        parts
    }

    /// Returns the ranges that have a list, in the order of their IDs, and in groups of about this size.
    fn lists_in_groups(&self, max_bytes: i64) -> Vec<Vec<&Entry>> {
        let mut listed: Vec<&Entry> = self.0.values().flatten().filter(|entry| entry.list().is_some()).collect();
        listed.sort_by_key(|entry| entry.list());
        let mut groups: Vec<Vec<&Entry>> = Vec::new();
        let mut group_bytes = 0;
        for entry in listed {
            let bytes = i64::from(entry.range.list_bytes).max(MIN_LIST_BYTES);
            group_bytes += bytes;
            match groups.last_mut() {
                Some(group) if group_bytes <= max_bytes => group.push(entry),
                _ => {
                    groups.push(vec![entry]);
                    group_bytes = bytes;
                }
            }
        }
        groups
    }
}

/// The hashes on the list of the range `stored`. The slice hides the column's statistics, by which the planner could
/// expect too many for a hash table.
const LISTED: &str = "unnest(stored.unproven_ids[:])";

/// Returns an expression for an array with an element for each range of the row's leaf. The element is the range's list
/// if the row was written within the range, and otherwise NULL. The expression is a binary search for the leaf.
fn lists_of_row(leaves: &[(u32, &[Entry])]) -> String {
    if let [(leaf, entries)] = leaves {
        let mut lists = Vec::new();
        for entry in *entries {
            let mut conditions = vec![format!("o.tableoid = '{leaf}'")];
            conditions.extend(entry.conditions("walpost_row.xid"));
            lists.push(format!("CASE WHEN {} THEN {} END", conditions.join(" AND "), entry.list().unwrap_or(NO_LIST)));
        }
        return format!("ARRAY[{}]::int8[]", lists.join(", "));
    }
    let (lower, upper) = leaves.split_at(leaves.len() / 2);
    let Some((middle, _)) = upper.first() else { return "NULL::int8[]".to_owned() };
    format!("CASE WHEN o.tableoid < '{middle}' THEN {} ELSE {} END", lists_of_row(lower), lists_of_row(upper))
}

/// Returns the hash by which a list names an event. A collision only keeps a row.
pub(crate) fn hashed(id: &str) -> String {
    format!("hashtextextended({id} COLLATE \"C\", 0)")
}
