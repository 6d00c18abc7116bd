//! Builds the SQL condition that some [`Range`] has a row.
//!
//! The server plans a statement's conditions once for each partition. A condition with a branch for each partition
//! would therefore need memory in proportion to the square of their number. A subquery is planned only once, so the
//! ranges of a partitioned outbox are arrays inside one.
//!
//! The server turns a list of unproven rows into a hash table when the first row needs it, and keeps that until the
//! statement ends. The lists are therefore loaded in small groups, and a read of a whole outbox is split into
//! [parts](Ranges::parts).

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::continuity::Range;
use walpost_core::time::Timestamp;

use crate::bounds::{MAX_LEAVES, array};
use crate::client::identifier::quote_identifier;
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

/// Stands for the earliest time of a range that has none.
const ANY_TIME: &str = "-infinity";

/// A range, and what else its rows must meet.
#[derive(Debug, Clone)]
struct Entry {
    range: Range,
    is_open: bool,
    /// The earliest time that a row may have.
    since: Option<Timestamp>,
}

impl Entry {
    fn until_xid(&self) -> i64 {
        if self.is_open { i64::MAX } else { self.range.until_xid }
    }

    /// Returns the ID of the stored range, if that has a list.
    fn list(&self) -> Option<i64> {
        self.range.id.filter(|_| self.range.has_list())
    }

    fn has_all_rows(&self) -> bool {
        self.range.from_xid == 0 && self.is_open && self.since.is_none() && self.list().is_none()
    }
}

/// Some ranges of one outbox.
#[derive(Debug, Clone, Default)]
pub struct Ranges {
    by_leaf: BTreeMap<u32, Vec<Entry>>,
    /// The expression for the time of the row `o`, once a range needs it.
    time: Option<String>,
}

impl Ranges {
    /// Adds a range. An open one has no end.
    pub fn add(&mut self, range: &Range, is_open: bool) {
        self.by_leaf.entry(range.leaf).or_default().push(Entry { range: range.clone(), is_open, since: None });
    }

    /// Adds a range whose rows must also have this time or a later one. All ranges must name the same column.
    pub fn add_since(&mut self, range: &Range, is_open: bool, time_column: &str, since: Timestamp) {
        self.time = Some(format!("o.{}", quote_identifier(time_column)));
        self.by_leaf.entry(range.leaf).or_default().push(Entry { range: range.clone(), is_open, since: Some(since) });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_leaf.is_empty()
    }

    /// Returns the condition that the row `o` was written within a range of its leaf, and is not on that range's list.
    /// `id` is the SQL expression for the event ID.
    #[must_use]
    pub fn contain_row(&self, id: &str) -> String {
        if self.by_leaf.len() > 1 { self.in_subquery(id) } else { self.in_branches(id) }
    }

    /// Returns a branch for each range, which is the fastest form for one leaf.
    fn in_branches(&self, id: &str) -> String {
        let mut sql = "false".to_owned();
        for entry in self.by_leaf.values().flatten() {
            let mut conditions = vec![format!("o.tableoid = '{}'", entry.range.leaf)];
            if entry.range.from_xid > 0 {
                conditions.push(format!("{} >= {}", xid::of_row(), entry.range.from_xid));
            }
            if !entry.is_open {
                conditions.push(format!("{} < {}", xid::of_row(), entry.range.until_xid));
            }
            if let (Some(time), Some(since)) = (&self.time, entry.since) {
                conditions.push(format!("{time} >= timestamptz '{}'", since.to_rfc3339()));
            }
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
        let mut other_entries = Vec::new();
        for (leaf, entries) in &self.by_leaf {
            if entries.iter().any(Entry::has_all_rows) {
                whole_leaves.push(*leaf);
            } else {
                other_entries.extend(entries);
            }
        }
        let is_whole = format!("o.tableoid = ANY ({})", array(&whole_leaves));
        if other_entries.is_empty() {
            return format!("(SELECT {is_whole})");
        }
        format!("(SELECT {is_whole} OR {})", self.in_arrays(&other_entries, id))
    }

    /// Returns the condition for entries that are sorted by their leaf. Each field becomes an array with an element for
    /// each entry. `width_bucket` is a binary search, which gives the indexes of the entries of the row's leaf.
    fn in_arrays(&self, entries: &[&Entry], id: &str) -> String {
        let numbers = |field: fn(&Entry) -> i64| {
            let values: Vec<i64> = entries.iter().map(|entry| field(entry)).collect();
            format!("({}::int8[])", array(&values))
        };
        let mut is_late_enough = "true".to_owned();
        if let Some(time) = &self.time {
            let text = |entry: &&Entry| entry.since.map_or(ANY_TIME.to_owned(), Timestamp::to_rfc3339);
            let times: Vec<String> = entries.iter().map(text).collect();
            let since = format!("({}::timestamptz[])[walpost_index]", array(&times));
            is_late_enough = format!("{since} = '{ANY_TIME}' OR {time} >= {since}");
        }
        // CASE makes the server test the bounds first, so that it loads no list needlessly.
        format!(
            "EXISTS (
                 SELECT FROM (SELECT {transaction} AS xid, o.tableoid::int8 AS leaf OFFSET 0) AS walpost_row,
                      generate_series(width_bucket(walpost_row.leaf - 1, {leaves}) + 1,
                                      width_bucket(walpost_row.leaf, {leaves})) AS walpost_index,
                      LATERAL (SELECT {lists}[walpost_index] AS id OFFSET 0) AS walpost_list
                 WHERE CASE WHEN walpost_row.xid >= {starts}[walpost_index] AND walpost_row.xid < {ends}[walpost_index]
                                 AND ({is_late_enough})
                            THEN {is_unlisted} END)",
            transaction = xid::of_row(),
            leaves = numbers(|entry| entry.range.leaf.into()),
            lists = numbers(|entry| entry.list().unwrap_or(NO_LIST)),
            starts = numbers(|entry| if entry.range.from_xid > 0 { entry.range.from_xid } else { i64::MIN }),
            ends = numbers(Entry::until_xid),
            is_unlisted = self.is_not_on_list("walpost_list.id", id),
        )
    }

    /// Returns the condition that the row `o` is not on a list. `list` is the expression for the ID of its range.
    fn is_not_on_list(&self, list: &str, id: &str) -> String {
        let mut sql = format!("CASE WHEN {list} = {NO_LIST} THEN true");
        for group in self.lists_in_groups(GROUP_BYTES) {
            let lists: Vec<i64> = group.iter().filter_map(|entry| entry.list()).collect();
            let last = lists.last().unwrap_or(&NO_LIST);
            let stored = format!("FROM walpost.coverage_range AS stored WHERE stored.id = ANY ({})", array(&lists));
            // Another process may have replaced a range, and its list must not look empty then.
            sql.push_str(&format!(
                " WHEN {list} <= {last} THEN {list} IN (SELECT stored.id {stored})
                  AND ({list}, {}) NOT IN (SELECT stored.id, {LISTED} {stored})",
                hashed(id)
            ));
        }
        sql + " END"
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
        let mut listed: Vec<&Entry> = self.by_leaf.values().flatten().filter(|entry| entry.list().is_some()).collect();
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

/// Returns the hash by which a list names an event. A collision only keeps a row.
pub(crate) fn hashed(id: &str) -> String {
    format!("hashtextextended({id} COLLATE \"C\", 0)")
}
