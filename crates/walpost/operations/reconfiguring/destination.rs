//! Keeps a changed sink from consuming events that the previous one still expects.
//!
//! A slot and a polled table each have one position, whichever sink reads from it. So only an instance with the recorded
//! destination may publish, until one starts with a confirmed other one. Nobody expects the events of `stdout` or `null`
//! once that relay has stopped, so leaving those needs no confirmation. Nor does a new address at which the same server
//! answers, as its [identity](super::identity) shows.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::destination::{self, Destination};

use super::change::{self, Change};
use super::identity::{self, Identity};
use super::profile::{Profile, digest};
use super::publisher::source;
use super::{partitions, switch};
use crate::config::Settings;
use crate::config::settings::Backfill;
use crate::destinations::SinkType;
use crate::operations::earlier;
use crate::operations::recovering::backfill;

const KAFKA: &str = "kafka";

/// The default of `CLUSTER_ID` in the container image `apache/kafka`.
const ID_OF_APACHE_IMAGE: &str = "5L6g3nShT-eMCtK--X86sw";

/// Every regional endpoint of Pub/Sub ends with this, and serves the same topics.
const PUBSUB_HOST: &str = "pubsub.googleapis.com";

/// Returns the change from the previous destination to the configured one, if it needs a confirmation.
pub(super) async fn change(
    sql: &sql::Session,
    settings: &Settings,
    previous: Option<&Destination>,
) -> Result<Option<Change>, PostgresError> {
    // Settings from the database are those of the last start.
    let Some(previous) = previous.filter(|_| settings.description().is_none()) else { return Ok(None) };
    if is_same(previous, &current(settings)) || (is_local(previous) && !is_running(sql, settings, previous).await?) {
        return Ok(None);
    }
    let mut is_uncertain = false;
    if let Some(known) = known_id(previous).filter(|_| has_same_target(previous, &current(settings))) {
        let answer = identity::ask(settings).await;
        identity::remember(settings, &answer);
        if answer.includes(known) {
            return Ok(None);
        }
        is_uncertain = answer == Identity::Unreachable;
    }
    let current = current(settings);
    let message = format!(
        "the events of {} go to {}, and this configuration would take them for {}",
        source(settings),
        describe(previous, &current),
        describe(&current, previous)
    );
    let alternative = if is_local(previous) {
        Hint::new("stop the running relay first")
    } else if is_local(&current) {
        Hint::new("to look at records without consuming them, run: ").walpost("tail")
    } else {
        Hint::new("a second destination needs WAL mode and its own source.slot")
    };
    let mut finding = Finding::error(codes::SINK_CHANGE_UNCONFIRMED, "sink", message, alternative);
    if is_uncertain {
        finding =
            finding.cause("the new address does not answer yet. If it is the same server, the relay then goes on");
    }
    let change = Change::new(name(previous, &current), finding, "to send all further events to the new destination");
    Ok(Some(Change { is_uncertain, ..change }))
}

/// Describes a destination with what distinguishes it from another.
fn describe(destination: &Destination, other: &Destination) -> String {
    let place = &destination.place;
    match destination {
        Destination { cluster: Some(cluster), sink, .. } if sink == KAFKA => format!("{place} (cluster {cluster})"),
        Destination { path: Some(path), .. } if *place == other.place => {
            format!("{place} (the path or subject with the hash {path})")
        }
        _ => place.clone(),
    }
}

/// The name omits the new cluster's ID, because the operator may have no login to Kafka. The ID of Redis changes now and
/// then.
fn name(previous: &Destination, current: &Destination) -> String {
    let cluster = previous.cluster.as_ref().filter(|_| previous.sink == KAFKA);
    let identity = serde_json::json!([previous.place, previous.path, cluster, current.place, current.path]);
    change::name("sink", &identity.to_string())
}

/// Returns the name of the change to the configured destination, even if this process cannot see a difference.
pub(crate) async fn name_of_change(sql: &sql::Session, settings: &Settings) -> Result<Option<String>, PostgresError> {
    Ok(previous(sql, settings).await?.map(|previous| name(&previous, &current(settings))))
}

/// Says what a start with the configured destination will change, unless that is known to be the previous one.
pub(super) async fn announce(sql: &sql::Session, settings: &Settings) -> Result<Option<Hint>, PostgresError> {
    identify(settings).await;
    let current = current(settings);
    let Some(previous) = previous(sql, settings).await? else { return Ok(None) };
    let may_be_other_cluster = previous.sink == KAFKA && previous.cluster.is_some() && current.cluster.is_none();
    if is_same(&previous, &current) && !may_be_other_cluster {
        return Ok(None);
    }
    Ok(Some(Hint::new("once an instance has started with this file, ").append(consequences(settings, &previous))))
}

fn consequences(settings: &Settings, previous: &Destination) -> Hint {
    let line = Hint::new(format!(
        "the events of {} go to {} instead of {}, and earlier events are not published again",
        source(settings),
        settings.sink_place(),
        previous.place
    ));
    // A backfill keeps its progress, so the new sink lacks the rows that it has already published.
    let restart = |configured: &Backfill| backfill::restart_statement(settings, &configured.table);
    let statements: Vec<String> = settings.backfills().into_iter().map(restart).collect();
    if statements.is_empty() {
        return line;
    }
    line.also(Hint::new("to repeat the backfill, run this and restart the relay: ").sql(statements.join("; ")))
}

/// Brings the record up to date for a relay that is about to publish, unless that needs a confirmation that is not
/// among these.
pub(super) async fn adopt(
    sql: &sql::Session,
    settings: &Settings,
    confirmed: &[String],
) -> Result<Result<(), Change>, PostgresError> {
    loop {
        let stored = destination::load(sql, &source(settings)).await?;
        match change(sql, settings, stored.as_ref()).await? {
            Some(change) if !confirmed.contains(&change.name) => return Ok(Err(change)),
            // The counts are those of the previous destination's topics.
            Some(_) => partitions::forget(sql, settings).await?,
            None => {}
        }
        let mut current = current(settings);
        let mut left = None;
        match &stored {
            // The brokers may be unreachable now.
            Some(stored) if is_same(stored, &current) => current.cluster = current.cluster.or(stored.cluster.clone()),
            stored => left = stored.as_ref(),
        }
        if stored.as_ref() == Some(&current) {
            return Ok(Ok(()));
        }
        // Of two first starts with different destinations, only one may pass.
        if destination::replace(sql, &source(settings), stored.as_ref(), &current).await? {
            if let Some(left) = left {
                tracing::info!(code = "sink_recorded", "{}", consequences(settings, left));
            }
            return Ok(Ok(()));
        }
    }
}

/// Records the ID that the recorded destination has now. Returns `false` if this process has another destination.
pub(crate) async fn record_id(sql: &sql::Session, settings: &Settings, id: &str) -> Result<bool, PostgresError> {
    let source = source(settings);
    let Some(stored) = destination::load(sql, &source).await? else { return Ok(false) };
    if stored.cluster.as_deref() == Some(id) {
        return Ok(true);
    }
    let identified = Destination { cluster: Some(id.to_owned()), ..stored.clone() };
    Ok(is_same(&stored, &current(settings)) && destination::replace(sql, &source, Some(&stored), &identified).await?)
}

/// Returns whether another slot sends its events to the configured destination, where somebody expects them.
pub(super) async fn is_shared_with(
    sql: &sql::Session,
    settings: &Settings,
    other_source: &str,
) -> Result<bool, PostgresError> {
    let other = destination::load(sql, other_source).await?;
    let is_comparable = |other: &Destination| !is_local(other) && settings.knows_sink_address();
    Ok(other.is_some_and(|other| is_comparable(&other) && is_same(&other, &current(settings))))
}

/// Records the sink during setup. A source that is not new keeps the one that it had.
pub(crate) async fn set_up(sql: &sql::Session, settings: &Settings, is_new: bool) -> Result<(), PostgresError> {
    if is_new {
        return store(sql, settings, &current(settings)).await;
    }
    let first = previous(sql, settings).await?.unwrap_or_else(|| current(settings));
    destination::replace(sql, &source(settings), None, &first).await.map(drop)
}

async fn store(sql: &sql::Session, settings: &Settings, new: &Destination) -> Result<(), PostgresError> {
    let source = source(settings);
    loop {
        let stored = destination::load(sql, &source).await?;
        if destination::replace(sql, &source, stored.as_ref(), new).await? {
            return Ok(());
        }
    }
}

/// Asks Kafka for the ID of its cluster, once in the life of the process. Later comparisons use the answer.
pub(crate) async fn identify(settings: &Settings) {
    if identity::was_never_asked(settings) {
        identity::remember(settings, &identity::ask(settings).await);
    }
}

fn current(settings: &Settings) -> Destination {
    let mut current = Destination::of_type(settings.sink_type());
    if !settings.knows_sink_address() {
        return current;
    }
    current.place = settings.sink_place();
    current.path = settings.destination().and_then(|destination| Some(digest(&destination.path()?)));
    #[cfg(feature = "kafka")]
    if let Some(kafka) = settings.kafka() {
        current.cluster = kafka.cluster().id();
    }
    current
}

pub(super) async fn previous(sql: &sql::Session, settings: &Settings) -> Result<Option<Destination>, PostgresError> {
    let stored = destination::load(sql, &source(settings)).await?;
    if stored.is_some() || settings.is_polling() {
        return Ok(stored);
    }
    earlier::destination(sql, settings).await
}

pub(super) fn has_left_kafka(settings: &Settings, previous: Option<&Destination>) -> bool {
    settings.kafka().is_none() && previous.is_some_and(|previous| previous.sink == KAFKA)
}

fn is_local(destination: &Destination) -> bool {
    is_local_sink(&destination.sink)
}

pub(super) fn is_local_sink(sink: &str) -> bool {
    [SinkType::Stdout.word(), SinkType::Null.word()].contains(&sink)
}

/// Returns whether an instance is publishing to this local sink.
async fn is_running(sql: &sql::Session, settings: &Settings, local: &Destination) -> Result<bool, PostgresError> {
    let profiles = switch::running_profiles(sql, settings).await?;
    Ok(profiles.iter().any(|profile| Profile::has_address(profile, &local.place)))
}

/// Compares what is known of both destinations.
fn is_same(one: &Destination, other: &Destination) -> bool {
    if one.sink != other.sink {
        return false;
    }
    if let (Some(one), Some(other)) = (known_id(one), known_id(other)) {
        return one == other;
    }
    if one.path.is_some() && other.path.is_some() && one.path != other.path {
        return false;
    }
    match (Address::of(one), Address::of(other)) {
        (Some(one), Some(other)) => one.target == other.target && !one.servers.is_disjoint(&other.servers),
        _ => true,
    }
}

/// Returns the ID of a destination's server, unless other servers have it too.
fn known_id(destination: &Destination) -> Option<&str> {
    destination.cluster.as_deref().filter(|id| *id != ID_OF_APACHE_IMAGE)
}

/// Returns whether two destinations differ at most in their servers.
fn has_same_target(one: &Destination, other: &Destination) -> bool {
    let target = |destination| Address::of(destination).map(|address| address.target);
    one.sink == other.sink && target(one) == target(other)
}

/// The parts of a recorded place.
#[derive(Debug)]
struct Address<'a> {
    servers: BTreeSet<String>,
    /// What follows the servers, such as a queue or a virtual host with an exchange.
    target: &'a str,
}

impl<'a> Address<'a> {
    /// Returns `None` if the destination has no address, or it is unknown.
    fn of(destination: &'a Destination) -> Option<Self> {
        let address = destination.place.strip_prefix(&destination.sink)?.strip_prefix(' ')?;
        if destination.sink == KAFKA {
            let servers = address.split([',', ' ', '\t', '\n']).filter(|server| !server.is_empty());
            return Some(Self { servers: servers.map(kafka_server).collect(), target: "" });
        }
        let address = without_scheme(address);
        let (list, target) = address.split_at(address.find(['/', ' ']).unwrap_or(address.len()));
        let servers = list.split(',').map(|server| if server.ends_with(PUBSUB_HOST) { PUBSUB_HOST } else { server });
        Some(Self { servers: servers.map(str::to_owned).collect(), target })
    }
}

fn kafka_server(server: &str) -> String {
    let server = without_scheme(server).to_lowercase();
    server.strip_suffix(":9092").unwrap_or(&server).to_owned()
}

fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(place: &str) -> Destination {
        Destination { place: place.to_owned(), ..Destination::of_type(place.split(' ').next().unwrap()) }
    }

    #[test]
    fn lists_of_servers_are_the_same_destination_if_they_overlap() {
        for (one, other, expected) in [
            ("kafka a:9092,b:9092", "kafka c:9092, SSL://B", true),
            ("kafka a:9092,b:9092", "kafka a:9093,c:9092", false),
            ("kafka a:9092", "kafka", true),
            ("kafka", "stdout", false),
            ("nats nats://a:1,b:1", "nats tls://b:1,c:1", true),
            ("nats nats://a:1", "redis redis://a:1", false),
            (r#"redis redis://a:1,b:1 (stream "s")"#, r#"redis redis://b:1 (stream "s")"#, true),
            (r#"redis redis://a:1 (stream "s")"#, r#"redis redis://a:1 (stream "t")"#, false),
            (r#"rabbitmq amqp://a:1/x (exchange "e")"#, r#"rabbitmq amqp://a:1/y (exchange "e")"#, false),
            ("sqs https://sqs.example/1/orders", "sqs https://sqs.example/1/test", false),
            ("sns arn:aws:sns:r:1:orders", "sns arn:aws:sns:r:1:test", false),
            (
                "pubsub https://pubsub.googleapis.com/projects/p",
                "pubsub https://r-pubsub.googleapis.com/projects/p",
                true,
            ),
            (
                "pubsub https://pubsub.googleapis.com/projects/p",
                "pubsub https://pubsub.googleapis.com/projects/q",
                false,
            ),
            ("pubsub https://pubsub.googleapis.com/projects/p", "pubsub http://localhost:1/projects/p", false),
        ] {
            assert_eq!(is_same(&at(one), &at(other)), expected, "{one} and {other}");
            assert_eq!(is_same(&at(other), &at(one)), expected, "{other} and {one}");
        }
    }

    #[test]
    fn cluster_ids_decide_where_both_are_known() {
        let of_cluster = |place: &str, id: &str| Destination { cluster: Some(id.to_owned()), ..at(place) };
        assert!(is_same(&of_cluster("kafka a:1", "x"), &of_cluster("kafka b:1", "x")));
        assert!(!is_same(&of_cluster("kafka a:1", "x"), &of_cluster("kafka a:1", "y")));
        assert!(is_same(&of_cluster("kafka a:1", "x"), &at("kafka a:1")));
        assert!(!is_same(&of_cluster("kafka a:1", "x"), &at("kafka b:1")));
        assert!(!is_same(&of_cluster("kafka a:1", ID_OF_APACHE_IMAGE), &of_cluster("kafka b:1", ID_OF_APACHE_IMAGE)));
    }
}
