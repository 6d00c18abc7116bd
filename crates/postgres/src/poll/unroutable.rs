//! Makes a row whose route has no legal topic block its key in all routes, because a correction can give it any topic.
//!
//! The index of blocking rows hashes the route together with the key, so a read cannot look such rows up by their key
//! alone. The reader therefore remembers their IDs. Only the holder of a bucket's lease fails its rows, so the reader
//! searches the table once for each new lease, and sees all later ones in its own reads.

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::poll::Read;
use walpost_core::router::Router;
use walpost_core::util::topic_name::MAX_LENGTH;

use super::sql::{Sql, array, opaque};
use crate::client::error::Error;
use crate::client::planner::NO_SORT;
use crate::client::sql::Session;

/// The expressions for a table in which each route has a topic of its own.
#[derive(Debug, Clone)]
pub(super) struct UnroutableSql {
    /// The hash of a row's key, without its route.
    whole_key: String,
    /// The condition that a row's route makes no legal topic.
    is_unroutable: String,
    /// Whether a row without a route has no [`Sql::key`].
    pub(super) lacks_key: bool,
}

impl UnroutableSql {
    /// Takes the expressions for a row's key and route.
    pub(super) fn new(router: &Router, key: &str, route: &str, is_json: bool) -> Self {
        let is_unroutable = |route: &str| router.is_unroutable(Some(route.as_bytes()));
        // The topic has the route between fixed texts, so only the route's characters and its length matter.
        let lengths: Vec<usize> = (1..=MAX_LENGTH).collect();
        let longest = lengths.partition_point(|length| !is_unroutable(&"a".repeat(*length)));
        let mut illegal = "[^A-Za-z0-9._-]".to_owned();
        for (name, pattern) in [("", "|^$"), (".", "|^[.]$"), ("..", "|^[.][.]$")] {
            if is_unroutable(name) {
                illegal += pattern;
            }
        }
        // Unlike a cast, `format` keeps the padding of char(n), as the router does.
        let text = format!("format('%s', {route})");
        Self {
            whole_key: format!("hashtextextended({key}::text, 0)"),
            is_unroutable: format!(
                "({route} IS NULL OR {text} COLLATE \"C\" ~ '{illegal}' OR octet_length({text}) > {longest})"
            ),
            lacks_key: is_json,
        }
    }
}

impl Sql {
    /// Returns the hash of a row's key without its route, or NULL if an unroutable row blocks no other route.
    pub(super) fn whole_key(&self) -> &str {
        self.unroutable.as_ref().map_or("NULL::int8", |sql| &sql.whole_key)
    }

    /// Returns the condition that a row's route makes no legal topic, if that blocks other routes.
    pub(super) fn is_unroutable(&self) -> &str {
        self.unroutable.as_ref().map_or("false", |sql| &sql.is_unroutable)
    }
}

/// The unroutable rows that a reader knows of.
#[derive(Debug, Default)]
pub(super) struct UnroutableRows {
    /// Their IDs by [whole key](Sql::whole_key). An operator may have corrected or deleted some.
    ids: BTreeMap<i64, BTreeSet<i64>>,
    /// The token of each bucket's lease at the last search.
    tokens: BTreeMap<u8, i64>,
    /// The keys for which the current read has blocked a row.
    used_keys: BTreeSet<i64>,
}

impl UnroutableRows {
    /// Prepares a read. Searches the blocking rows if one of its leases is new.
    pub(super) async fn begin_read(&mut self, session: &Session, sql: &Sql, read: &Read) -> Result<(), Error> {
        self.used_keys.clear();
        let leases = || read.buckets.iter().zip(&read.tokens);
        if sql.unroutable.is_none() || leases().all(|(bucket, token)| self.tokens.get(bucket) == Some(token)) {
            return Ok(());
        }
        for (key, id) in select(session, sql, &sql.blocking_rows(sql.is_unroutable())).await? {
            self.ids.entry(key).or_default().insert(id);
        }
        self.tokens.extend(leases());
        Ok(())
    }

    /// Takes the next row of a read, and returns whether an earlier unroutable row blocks it.
    pub(super) fn blocks(&mut self, whole_key: i64, id: i64, is_unroutable: bool) -> bool {
        if is_unroutable {
            self.ids.entry(whole_key).or_default().insert(id);
            return false;
        }
        let first = self.ids.get(&whole_key).and_then(BTreeSet::first);
        let is_blocked = first.is_some_and(|first| *first < id);
        if is_blocked {
            self.used_keys.insert(whole_key);
        }
        is_blocked
    }

    /// Returns whether the rows that blocked others in this read are still unroutable and unsent. If not, it forgets
    /// them, and the read must be repeated, because a corrected row may be due and was not in the read's snapshot.
    pub(super) async fn confirm(&mut self, session: &Session, sql: &Sql) -> Result<bool, Error> {
        let mut used = BTreeSet::new();
        for key in &self.used_keys {
            used.extend(self.ids.get(key).into_iter().flatten().map(|id| (*key, *id)));
        }
        if used.is_empty() {
            return Ok(true);
        }
        let Sql { table, blocks, is_ready, is_timed, .. } = sql;
        let rows = format!(
            "FROM {table} WHERE {} = ANY ({}) AND {} AND ({blocks} OR {is_ready} OR ({is_timed} AND {})) IS TRUE",
            sql.columns.id,
            opaque(&array(used.iter().map(|(_, id)| *id))),
            sql.is_unroutable(),
            sql.is_due("clock_timestamp()")
        );
        let current = select(session, sql, &rows).await?;
        for (key, id) in used.difference(&current) {
            if let Some(ids) = self.ids.get_mut(key) {
                ids.remove(id);
            }
        }
        self.ids.retain(|_, ids| !ids.is_empty());
        Ok(used.is_subset(&current))
    }
}

/// Returns the whole key and the ID of the rows that these clauses select, apart from those without a key.
async fn select(session: &Session, sql: &Sql, rows: &str) -> Result<BTreeSet<(i64, i64)>, Error> {
    let query =
        format!("{NO_SORT}; SELECT {} AS walpost_key, {} AS walpost_row_id {rows}", sql.whole_key(), sql.columns.id);
    let mut found = BTreeSet::new();
    for row in session.text_rows(&query).await? {
        if row.named("walpost_key")?.is_some() {
            found.insert((row.parse("walpost_key")?, row.parse("walpost_row_id")?));
        }
    }
    Ok(found)
}
