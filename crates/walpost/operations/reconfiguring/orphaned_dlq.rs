//! Finds open dead letters that were written under a previous relay name, DLQ store or policy.
//!
//! The relay no longer sees these entries, so it would publish later rows with the same key ahead of them.

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::codes;
use walpost_core::dlq::admin::{CauseKind, Filter, Listed, State};
use walpost_core::dlq::{DeadLetter, OnBadRow};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::pgoutput::Message;
use walpost_core::router::OrderScope;
use walpost_core::router::outbox::{self, Outbox};

use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::orphaned;

use crate::backends::dlq;
use crate::config::settings::{DlqStoreKind, Settings, Store};
use crate::exit::{CommandError, Exit};
use crate::operations::rows::dead_letters::open_whole;

/// An error from the search for orphaned dead letters.
#[derive(Debug)]
pub(crate) enum LookupError {
    /// The database query failed.
    Postgres(PostgresError),
    /// The DLQ store could not be read.
    Dlq(dlq::Error),
}

/// Fails if any orphaned dead letters are open.
pub(crate) async fn ensure_none(sql: &sql::Session, settings: &Settings) -> Result<(), CommandError> {
    match orphans(sql, settings).await {
        Ok(None) => Ok(()),
        Ok(Some(finding)) => Err(CommandError::new(Exit::CheckpointRefused, finding)),
        Err(LookupError::Postgres(error)) => Err(error.into()),
        Err(LookupError::Dlq(error)) => Err(error.into()),
    }
}

/// Returns an error finding if any orphaned dead letters are open.
pub(crate) async fn orphans(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, LookupError> {
    match in_previous_store(sql, settings).await? {
        None => under_previous_name(sql, settings).await,
        finding => Ok(finding),
    }
}

/// Warns about open dead letters that may no longer park their keys.
///
/// Parking follows a renamed table only while it keeps its OID, and only if the DLQ stores whole rows. A parked row has
/// the route of the dead letter that it follows, which parks the row's own topic only with the same routing.
pub(crate) async fn unparked_keys(settings: &Settings, tables: &[TableName]) -> Result<Vec<Finding>, CommandError> {
    let Some(mut admin) = open_whole(settings).await? else { return Ok(Vec::new()) };
    let mut changes = BTreeSet::new();
    let mut oldest: BTreeMap<TableName, i64> = BTreeMap::new();
    let mut routes_of_keys: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    let parks_keys = settings.dead_letter().policy().on_bad_row != OnBadRow::DeadLetter;
    let examine = |entry: Listed| {
        let name = &entry.outbox;
        let outbox = outbox::of_table(settings.all_outboxes(), name);
        // A message prefix or a partition is not among the tables.
        if !tables.contains(name) && outbox.is_none_or(|outbox| outbox.table != *name) {
            changes.insert((name.clone(), Change::Table));
        }
        if let (Some(outbox), Some(topic), Some(route)) = (outbox, &entry.topic, &entry.route)
            && entry.cause == CauseKind::Parked
            && outbox.router.order_scope() != OrderScope::Key
            && outbox.router.parked_topic(Some(route.as_bytes())).is_some_and(|own| *own != **topic)
        {
            changes.insert((name.clone(), Change::Routes));
        }
        if let (Some(Outbox { router, .. }), Some(key), Some(route)) = (outbox, &entry.key, &entry.route)
            && parks_keys
            && !router.mapping().route_mapping.is_empty()
        {
            let routes = routes_of_keys.entry((name.clone(), key.clone())).or_default();
            let is_merged = |other: &String| router.keeps_order(Some(route.as_bytes()), Some(other.as_bytes()));
            if routes.iter().filter(|other| *other != route).any(is_merged) {
                changes.insert((name.clone(), Change::MergedRoutes));
            }
            routes.insert(route.clone());
        }
        if entry.key.is_some() {
            oldest.entry(name.clone()).or_insert(entry.id);
        }
    };
    admin.visit(&Filter { states: State::OPEN.to_vec(), is_by_key: true, ..Filter::default() }, examine).await?;
    for (name, id) in oldest {
        if let Some(outbox) = outbox::of_table(settings.all_outboxes(), &name)
            && let Some((_, entry)) = admin.show(id).await?
            && outbox.router.mapping().json_fields.iter().all(|field| field.name != outbox.router.mapping().key_column)
            && has_key_of_other_column(&entry, &outbox.router.mapping().key_column)
        {
            changes.insert((name, Change::KeyColumn));
        }
    }
    Ok(changes.iter().map(|(name, change)| change.warning(name)).collect())
}

/// What has changed since a dead letter was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Table,
    Routes,
    MergedRoutes,
    KeyColumn,
}

impl Change {
    fn warning(self, table: &TableName) -> Finding {
        let (code, message) = match self {
            Self::Table => (
                codes::DLQ_TABLE_RENAMED,
                "the table has open dead letters, but no longer exists under this name: if it was renamed, its new \
                 rows may overtake them",
            ),
            Self::Routes => (
                codes::DLQ_ROUTING_CHANGED,
                "rows were parked with order_across_topics or other routes, so new rows of their keys may overtake \
                 them",
            ),
            Self::MergedRoutes => (
                codes::DLQ_ROUTING_CHANGED,
                "rows of one key were stored under routes that now share their order, but each route's rows are still \
                 released on their own, so the later ones may overtake the earlier ones",
            ),
            Self::KeyColumn => (
                codes::DLQ_ROUTING_CHANGED,
                "rows in the DLQ were stored with another key column, so new rows of their keys may overtake them",
            ),
        };
        let remedy = Hint::new("replay or drop them; to list them, run: ").walpost("dlq list");
        Finding::warning(code, Subject::outbox(table), message, remedy)
    }
}

/// Returns whether a dead letter parks the value of another column than the configured one.
fn has_key_of_other_column(entry: &DeadLetter, key_column: &str) -> bool {
    let Some(parked) = &entry.parking_key else { return false };
    let Ok(Message::Relation(relation)) = &Message::parse(&entry.row.relation) else { return false };
    let Ok(Message::Insert(insert)) = &Message::parse(&entry.row.insert) else { return false };
    let mut sources = Vec::new();
    for (column, cell) in relation.columns.iter().zip(&insert.new.cells) {
        if cell.bytes() == Some(&parked.key[..]) {
            sources.push(column.name);
        }
    }
    !sources.is_empty() && !sources.contains(&key_column)
}

/// Finds this relay's dead letters in a store that it no longer uses.
async fn in_previous_store(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, LookupError> {
    let (dead_letter, name) = (settings.dead_letter(), settings.name());
    let orphaned_in = |open: u64, place: &str| {
        let message = format!(
            "later rows would overtake {} in {place}: the current configuration does not use that DLQ store",
            count_label(open)
        );
        let remedy = "restore the previous settings (dead_letter.on_bad_row, dead_letter.store, checkpoint.store), \
                      at least until the entries are replayed or dropped";
        (open > 0).then(|| Finding::error(codes::DLQ_ORPHANED_STORE, "dead_letter", message, remedy))
    };
    let mut finding = None;
    if !dead_letter.is_used_table() {
        let open = orphaned::open_dead_letters(sql, name).await.map_err(LookupError::Postgres)?;
        finding = orphaned_in(open, "walpost.dead_letter");
    }
    if finding.is_none() && !dead_letter.is_used() {
        let open = dlq::open_of(settings, name).await.map_err(LookupError::Dlq)?;
        finding = orphaned_in(open, &format!("topic \"{}\"", dead_letter.topic()));
    }
    Ok(finding)
}

/// Finds dead letters that were written under a previous relay name.
async fn under_previous_name(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, LookupError> {
    let dead_letter = settings.dead_letter();
    // Only the checkpoint table shows which relay used the slot before. A file holds a single relay's checkpoint, and
    // exactly-once mode refuses to start without a checkpoint anyway.
    if !dead_letter.is_used() || settings.checkpoint().store() != &Store::Postgres {
        return Ok(None);
    }
    let names = orphaned::names(sql, settings.name(), settings.slot()).await.map_err(LookupError::Postgres)?;
    for name in names {
        let open = match dead_letter.store() {
            DlqStoreKind::Postgres => orphaned::open_dead_letters(sql, &name).await.map_err(LookupError::Postgres)?,
            DlqStoreKind::Kafka(_) => dlq::open_of(settings, &name).await.map_err(LookupError::Dlq)?,
        };
        if open > 0 {
            return Ok(Some(finding(settings, &name, open)));
        }
    }
    Ok(None)
}

fn count_label(count: u64) -> String {
    if count == 1 { "1 dead letter".to_owned() } else { format!("{count} dead letters") }
}

fn finding(settings: &Settings, previous_name: &str, open: u64) -> Finding {
    let (name, slot) = (settings.name(), settings.slot());
    let entries = count_label(open);
    let message = format!(
        "slot \"{slot}\" was previously read by relay \"{previous_name}\", which left {entries}: this relay cannot see \
         entries of another name, so later rows would overtake them"
    );
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
    let restore_name = format!("set name = \"{previous_name}\", at least until the entries are replayed or dropped");
    let remedy = match settings.dead_letter().store() {
        DlqStoreKind::Postgres => Hint::new(format!("{restore_name}, or take them over with: ")).sql(format!(
            "UPDATE walpost.dead_letter SET relay = {} WHERE relay = {}",
            quoted(name),
            quoted(previous_name)
        )),
        DlqStoreKind::Kafka(_) => Hint::new(restore_name),
    };
    Finding::error(codes::DLQ_ORPHANED_NAME, "name", message, remedy)
}
