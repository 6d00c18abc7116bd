//! Keeps a copied or edited file from taking events away from the topics that have been getting them.
//!
//! A starting instance is compared with the description of the last start, whether or not another one is running, because
//! a stray relay is restarted until it gets in. An added outbox or a wider filter takes nothing away. Nor does replacing a
//! topic that has accepted no event.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::router::Router;
use walpost_core::router::filter::Filter;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::dlq::admin::tally;

use super::change::{self, Change};
use super::partitions::{self, Counts};
use super::profile::Profile;
use super::publisher::source;
use super::{destination, switch};
use crate::config::Settings;
use crate::config::description::Description;
use crate::operations::relays;

/// Stands for any route that no file lists.
const ANY_ROUTE: &str = "walpostanyroute";

/// Returns the change of topics or filters, if it needs a confirmation.
pub(super) async fn change(sql: &sql::Session, settings: &Settings) -> Result<Option<Change>, PostgresError> {
    // Settings from the database are those of the last start.
    if settings.description().is_some() {
        return Ok(None);
    }
    let own = Description::of(settings);
    let last = relays::last_description(sql, settings).await?;
    let Some(last) = last.filter(|last| *last != own && !destination::is_local_sink(&last.sink)) else {
        return Ok(None);
    };
    let (Some(before), Some(now)) = (last.for_comparison(), own.for_comparison()) else { return Ok(None) };
    let mut losses = Vec::new();
    for old in before.all_outboxes().iter() {
        let Some(new) = now.all_outboxes().iter().find(|new| new.table == old.table) else { continue };
        if !passes_all(&new.router.mapping().filters, &old.router.mapping().filters) {
            losses.push(format!("its filters would skip events of {} that go out now", old.table));
        }
        if let Some(topic) = abandoned_topic(sql, settings, old, new).await? {
            losses.push(format!("the topic {topic:?} would no longer get its events"));
        }
        if has_other_route_column(sql, old, new).await? {
            let [old, new] = [old, new].map(|outbox| &outbox.router.mapping().route_column);
            losses.push(format!("{new:?} would choose the topics instead of {old:?}"));
        }
    }
    let Some(loss) = losses.first() else { return Ok(None) };
    let message = format!("this configuration differs from the last start of {}, and {loss}", source(settings));
    let alternative = if settings.is_polling() {
        "a second relay needs WAL mode and its own source.slot"
    } else {
        "a second relay needs its own source.slot"
    };
    let finding = Finding::error(codes::SINK_CHANGE_UNCONFIRMED, "outbox", message, alternative);
    let name = change::name("topics", &(Profile::of(&before).to_json() + &Profile::of(&now).to_json()));
    Ok(Some(Change::new(name, finding, "to make this change")))
}

/// Returns whether another column would choose the topics. A renamed column is still the same one.
async fn has_other_route_column(sql: &sql::Session, old: &Outbox, new: &Outbox) -> Result<bool, PostgresError> {
    let column = &old.router.mapping().route_column;
    if *column == new.router.mapping().route_column || old.router.only_topic().is_some() {
        return Ok(false);
    }
    let Some(shape) = inspect::table::table_shape(sql, &old.table).await? else { return Ok(false) };
    Ok(old.router.required_columns().iter().all(|name| shape.columns.iter().any(|column| column.name == *name)))
}

/// Returns a topic that may have accepted events, and would get no more of some route.
async fn abandoned_topic(
    sql: &sql::Session,
    settings: &Settings,
    old: &Outbox,
    new: &Outbox,
) -> Result<Option<String>, PostgresError> {
    let counts = partitions::last_counts(sql, settings).await?;
    let mut topics = replaced_topics(&old.router, &new.router, &counts);
    if settings.kafka().is_some() {
        // The producer has counted the partitions of each topic that it has found.
        topics.retain(|topic| counts.contains_key(topic));
    } else if !topics.is_empty() {
        let closed = closed_topics(sql, settings, old).await?;
        topics.retain(|topic| !closed.contains(topic));
    }
    let [old_template, new_template] = [old, new].map(|outbox| outbox.router.mapping().shape.topic.as_ref());
    if old_template != new_template && (settings.kafka().is_none() || !counts.is_empty()) {
        topics.extend(old_template.map(ToString::to_string));
    }
    Ok(topics.first().map(|topic| topic.replace(ANY_ROUTE, "{route}")))
}

/// Returns the old topic of each route that has another now. It tries the listed routes, those of the known topics, and
/// one that stands for the rest.
fn replaced_topics(old: &Router, new: &Router, known: &Counts) -> Vec<String> {
    let topic_of =
        |router: &Router, route: &str| router.topic_of(Some(route.as_bytes())).map(|topic| topic.to_string());
    let mut routes = BTreeSet::from([ANY_ROUTE]);
    for router in [old, new] {
        routes.extend(router.mapping().route_mapping.topics.keys().map(String::as_str));
    }
    let template = topic_of(old, ANY_ROUTE).unwrap_or_default();
    if let Some((prefix, suffix)) = template.split_once(ANY_ROUTE) {
        routes.extend(known.keys().filter_map(|topic| topic.strip_circumfix(prefix, suffix)));
    }
    let mut replaced = Vec::new();
    for route in routes {
        replaced.extend(topic_of(old, route).filter(|topic| topic_of(new, route).as_ref() != Some(topic)));
    }
    replaced
}

/// Returns the topics for which events are waiting, because the destination does not accept them.
async fn closed_topics(sql: &sql::Session, settings: &Settings, old: &Outbox) -> Result<Vec<String>, PostgresError> {
    let mut topics = Vec::new();
    if !settings.is_polling() {
        // A relay without that table defers nothing.
        for waiting in tally(sql, settings.name()).await.unwrap_or_default().routes {
            let problem = waiting.reason.as_deref().and_then(Deferred::from_stored).map(|deferred| deferred.problem());
            let closed = problem.filter(|problem| problem.codes().all(|code| code != codes::PAUSED));
            topics.extend(closed.and_then(|problem| problem.topic));
        }
    } else if let Some(table) = switch::polled_table(sql, settings, old).await? {
        for retry in table.retry_reasons(sql).await? {
            let reason = Problem::from_stored(codes::ROW_UNPUBLISHABLE, &retry.reason);
            if reason.codes().any(|code| code == codes::DESTINATION_ROUTE_CLOSED) {
                topics.extend(old.router.topic_of(retry.route.as_deref().map(str::as_bytes)));
            }
        }
    }
    Ok(topics.iter().map(ToString::to_string).collect())
}

/// Returns whether the new filters pass every row that the old ones do.
fn passes_all(new: &[Filter], old: &[Filter]) -> bool {
    new.iter().all(|new| old.iter().any(|old| implies(old, new)))
}

fn implies(old: &Filter, new: &Filter) -> bool {
    if old.name != new.name {
        return false;
    }
    if old.includes {
        return old.values.iter().all(|value| new.values.contains(value) == new.includes);
    }
    !new.includes && new.values.iter().all(|value| old.values.contains(value))
}

/// Refuses a new slot for a relay that has one under another name. The events in that slot would never go out.
pub(crate) async fn abandoned_slot(sql: &sql::Session, settings: &Settings) -> Result<Option<Finding>, PostgresError> {
    let Some(own) = Description::of(settings).for_comparison() else { return Ok(None) };
    for (other_source, description) in relays::descriptions(sql).await? {
        let Some(other) = description.for_comparison().filter(|other| !other.is_polling()) else { continue };
        let slot = other.slot();
        if slot != settings.slot()
            && Profile::of(&other).has_routes_of(&Profile::of(&own))
            && destination::is_shared_with(sql, settings, &other_source).await?
            && inspect::slot_state(sql, slot).await?.is_some()
        {
            let message = format!(
                "the slot \"{slot}\" sends the same outboxes to the same topics. A new slot would lack the events that it \
                 has not sent yet"
            );
            let hint = Hint::new(format!("set source.slot to \"{slot}\". To replace that slot, first end its relay: "))
                .walpost("man --read removal");
            return Ok(Some(Finding::error(codes::RELAY_EXISTS, "source.slot", message, hint)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_may_only_get_wider() {
        let filters = |text: &str| {
            let filter = text.split_once(' ').map(|(kind, values)| Filter {
                name: "route".to_owned(),
                includes: kind == "include",
                checks_type: false,
                values: values.split(' ').map(str::to_owned).collect(),
            });
            Vec::from_iter(filter)
        };
        for (old, new, expected) in [
            ("include a", "", true),
            ("", "exclude a", false),
            ("include a", "include a b", true),
            ("include a b", "include a", false),
            ("include a", "exclude b", true),
            ("include a", "exclude a", false),
            ("exclude a b", "exclude a", true),
            ("exclude a", "exclude a b", false),
            ("exclude a", "include b", false),
        ] {
            assert_eq!(passes_all(&filters(new), &filters(old)), expected, "{old} to {new}");
        }
    }
}
