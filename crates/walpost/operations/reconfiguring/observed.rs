//! Keeps in `walpost.publisher` what a relay has seen, so that a later start or a command can compare with it.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::identifier::quote_literal;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::publisher;

use super::publisher::source;
use crate::config::Settings;

// These names are part of a stored format.
const FIRST_PENDING: &str = "first_pending";
const PARTITIONS: &str = "partitions";
pub(super) const ADDRESS_PARTITIONS: &str = "address_partitions_1";
pub(in crate::operations) const UPDATES: &str = "updates_1";
pub(in crate::operations) const REDACTIONS: &str = "redactions_1";

/// The number of partitions of each topic.
pub(crate) type Partitions = BTreeMap<String, usize>;

pub(in crate::operations) async fn load<T: DeserializeOwned>(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
) -> Result<Option<T>, PostgresError> {
    publisher::observed(sql, &source(settings), name).await
}

pub(in crate::operations) async fn store(
    sql: &sql::Session,
    settings: &Settings,
    name: &str,
    value: &(impl Serialize + Sync),
) -> Result<(), PostgresError> {
    publisher::observe(sql, &source(settings), name, value).await
}

/// Returns the SQL by which an operator dismisses a warning that rests on an observation.
pub(in crate::operations) fn reset_statement(settings: &Settings, name: &str) -> String {
    let source = quote_literal(&source(settings));
    format!("UPDATE walpost.publisher SET observed = observed - '{name}' WHERE source = {source}")
}

/// Returns a text that changes while a relay of version 0.2.0 works its way through one transaction.
pub(in crate::operations) async fn first_pending(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Option<String>, PostgresError> {
    load(sql, settings, FIRST_PENDING).await
}

/// Returns the partitions that each topic had when the relay last published to it.
pub(crate) async fn partitions(sql: &sql::Session, settings: &Settings) -> Result<Partitions, PostgresError> {
    Ok(load(sql, settings, PARTITIONS).await?.unwrap_or_default())
}

pub(crate) async fn store_partitions(
    sql: &sql::Session,
    settings: &Settings,
    all: &Partitions,
) -> Result<(), PostgresError> {
    store(sql, settings, PARTITIONS, all).await
}

/// Returns the partitions of the topics to which this process has published.
pub(crate) fn seen_partitions(settings: &Settings) -> Partitions {
    match settings.kafka() {
        #[cfg(feature = "kafka")]
        Some(kafka) => walpost_kafka::check::seen_partitions(kafka),
        _ => Partitions::new(),
    }
}

/// Asks the brokers about these topics, and stops at the first failure.
pub(crate) async fn current_partitions(settings: &Settings, topics: &Partitions) -> Partitions {
    match settings.kafka().filter(|_| !topics.is_empty()) {
        #[cfg(feature = "kafka")]
        Some(kafka) => walpost_kafka::check::current_partitions(kafka, topics.keys().cloned().collect()).await,
        _ => Partitions::new(),
    }
}

pub(crate) fn partition_changes(before: &Partitions, now: &Partitions) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (topic, partitions) in now {
        let Some(before) = before.get(topic).filter(|before| *before != partitions) else { continue };
        let message = format!(
            "the topic had {before} partitions and now has {partitions}, so a consumer that has not caught up can read \
             a key's new events before its old ones"
        );
        let remedy = "let the consumers read the older events first";
        findings.push(Finding::warning(codes::TOPIC_PARTITIONS_CHANGED, format!("topic \"{topic}\""), message, remedy));
    }
    findings
}
