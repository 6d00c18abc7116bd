//! Checks that the relay can log in to its servers, and that they let it publish.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::codes::Code;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::router::Target;
use walpost_core::severity::Severity;
use walpost_postgres::admin::functions::denied_functions;

use super::{Checked, Context, User};
#[cfg(feature = "kafka")]
use crate::backends::{checkpoint::AnyStore, dlq::AnyDlq, factory};
use crate::config::settings::Sink;
#[cfg(feature = "kafka")]
use crate::config::settings::Store;
use crate::operations::checking::{sink_check, trial};
use crate::operations::monitoring::endpoint::{self, Readiness};
use crate::operations::reconfiguring::partitions::{self, Added};
use crate::registry::{FetchError, PLACEHOLDER_SUBJECT};

/// The SQLSTATE `too_many_connections`.
const TOO_MANY_CONNECTIONS: &str = "53300";

/// The codes with which a destination refuses an event.
const REFUSALS: [Code; 3] = [codes::DESTINATION_FAILED, codes::DESTINATION_ROUTE_CLOSED, codes::DESTINATION_DENIED];

pub(super) async fn replication_login(context: &Context) -> Checked {
    let refusal = context.inspection().await?.replication_refused.as_ref();
    // Without a free walsender, a standby can still take over the active instance's.
    Ok(Vec::from_iter(
        refusal.filter(|error| error.sqlstate() != Some(TOO_MANY_CONNECTIONS)).map(super::failure_finding),
    ))
}

pub(super) async fn functions(context: &Context) -> Checked {
    let has_dlq_table = context.configured.dead_letter().is_used_table();
    Ok(Vec::from_iter(denied_functions(context.sql().await?, context.configured.is_polling(), has_dlq_table).await?))
}

pub(super) async fn certificate(context: &Context) -> Checked {
    Ok(Vec::from_iter(context.sql().await?.protection().note()))
}

pub(super) async fn http_address(context: &Context) -> Checked {
    let Readiness::Other { address } = endpoint::query(&context.configured).await else { return Ok(Vec::new()) };
    let message = format!("another relay or program is listening on {address}");
    Ok(vec![Finding::error(
        codes::HTTP_ADDRESS_IN_USE,
        "http.listen",
        message,
        "give this relay an address of its own, or \"off\"",
    )])
}

/// Reports a constant header that the destination would refuse in every event.
pub(super) async fn constant_headers(context: &Context) -> Checked {
    Ok(trial::constant_headers(&context.configured))
}

/// Some refusals show only when an event is sent, such as that of a NATS server whose storage is used up.
pub(super) async fn refused_events(context: &Context) -> Checked {
    let mut findings: Vec<Finding> = Vec::new();
    for reason in endpoint::query(&context.configured).await.reasons() {
        if let Some(refusal) = reason.causes().find(|cause| REFUSALS.contains(&cause.code))
            && findings.iter().all(|known| known.code != refusal.code)
        {
            // The finding has the refusal's code, so its cause does not repeat that.
            let finding = Finding::error(refusal.code, "sink", "the running relay cannot deliver", reason.hint.clone());
            findings.push(finding.cause(refusal.without_code()));
        }
    }
    Ok(findings)
}

pub(super) async fn broker_login(context: &Context) -> Checked {
    let login = match context.configured.sink() {
        Sink::Destination(destination) => {
            sink_check::connect(destination).await.map(drop).map_err(|error| error.message)
        }
        Sink::Stdout | Sink::Null => Ok(()),
        #[cfg(feature = "kafka")]
        Sink::Kafka(kafka) => walpost_kafka::check::log_in(kafka).await.map_err(Box::new),
        #[cfg(not(feature = "kafka"))]
        Sink::Kafka(never) => match *never {},
    };
    Ok(Vec::from_iter(login.err().map(|problem| Finding::of(Severity::Error, "sink", problem))))
}

/// Checks the sink, the topics of the rows that were tried, and those whose names do not depend on a row.
pub(super) async fn destination(context: &Context) -> Checked {
    let settings = &context.configured;
    let named_topics = settings.all_outboxes().iter().flat_map(|outbox| outbox.router.named_topics());
    let mut topics: BTreeSet<String> = named_topics.map(str::to_owned).collect();
    if let Some(trial) = context.trial.get() {
        topics.extend(trial.topics.iter().cloned());
    }
    let topics = Vec::from_iter(topics);
    let mut findings = match settings.sink() {
        Sink::Destination(destination) => {
            let prefixes = settings.all_outboxes().iter().map(|outbox| outbox.router.topic_prefix());
            let is_unused = |prefix: &&str| !prefix.is_empty() && !topics.iter().any(|topic| topic.starts_with(prefix));
            let prefixes =
                (context.user == User::Check).then(|| prefixes.filter(is_unused).map(str::to_owned).collect());
            sink_check::findings(destination, topics, prefixes).await
        }
        Sink::Stdout | Sink::Null => Vec::new(),
        #[cfg(feature = "kafka")]
        Sink::Kafka(kafka) => {
            let mut findings = walpost_kafka::check::findings(kafka, &topics).await;
            let is_exactly_once = factory::wanted(settings).is_exactly_once;
            findings.retain(|finding| finding.code != codes::TRANSACTION_LATENCY || is_exactly_once);
            findings.extend(own_topics(context).await);
            findings
        }
        #[cfg(not(feature = "kafka"))]
        Sink::Kafka(never) => match *never {},
    };
    // A running relay's own events test that.
    findings.retain(|finding| context.user == User::Check || finding.code != codes::DESTINATION_UNTESTED);
    Ok(findings)
}

/// Checks the topics for checkpoints and dead letters. Before the first `init`, another finding asks for that command,
/// which creates them.
#[cfg(feature = "kafka")]
async fn own_topics(context: &Context) -> Vec<Finding> {
    let settings = &context.configured;
    let mut findings = Vec::new();
    if let AnyStore::Kafka(topic) = factory::store(settings) {
        findings.extend(walpost_kafka::checkpoint::checkpoint_topic_findings(&topic).await);
    }
    if settings.dead_letter().is_used() {
        findings.extend(AnyDlq::new(settings).findings().await);
    }
    if context.user == User::Check
        && context.connected().is_some()
        && super::setup::is_new(context).await.unwrap_or(false)
    {
        findings.retain(|finding| finding.code != codes::TOPIC_MISSING);
    }
    findings
}

/// Reports brokers that are too old for exactly-once delivery. A relay that publishes to them only warns.
#[cfg_attr(
    not(feature = "kafka"),
    allow(unused_variables, clippy::unused_async, reason = "only Kafka has transactions")
)]
pub(super) async fn transactions(context: &Context) -> Checked {
    #[cfg(feature = "kafka")]
    if let Store::Kafka(kafka) = context.configured.checkpoint().store() {
        let mut topics = vec![context.configured.checkpoint().topic().to_owned()];
        topics.extend(context.trial.get().and_then(|trial| trial.topics.first()).cloned());
        return Ok(Vec::from_iter(walpost_kafka::client::release::too_old_for_transactions(kafka, &topics).await));
    }
    Ok(Vec::new())
}

/// Warns about each topic with partitions that its keys do not use yet. The relay sees those itself.
pub(super) async fn topic_partitions(context: &Context) -> Checked {
    let Some(sql) = context.connected() else { return Ok(Vec::new()) };
    // Other checks report a server that fails.
    let stored = partitions::last_counts(sql, &context.configured).await.unwrap_or_default();
    Ok(partitions::added(&context.configured, &stored).await.iter().map(Added::finding).collect())
}

/// Checks each schema registry. A subject that depends on the row is unknown, so any subject is then requested.
pub(super) async fn registries(context: &Context) -> Checked {
    let mut findings = Vec::new();
    for (outbox, pipeline) in context.configured.pipelines() {
        let Some(encoding) = &pipeline.encoding else { continue };
        let subject = encoding.only_subject(outbox.router.only_topic());
        match encoding.schemas().probe(subject.as_deref().unwrap_or(PLACEHOLDER_SUBJECT)).await {
            Ok(()) => {}
            Err(FetchError::Missing(_) | FetchError::Forbidden(_)) if subject.is_none() => {}
            Err(error) => findings.push(Finding::of(Severity::Error, "outbox.registry", error)),
        }
    }
    Ok(findings)
}

/// Warns about Debezium's envelope. An imported file accepts this warning.
pub(super) async fn envelopes(context: &Context) -> Checked {
    let settings = &context.configured;
    let mut findings = Vec::new();
    for outbox in settings.all_outboxes().iter() {
        let mapping = outbox.router.mapping();
        if mapping.placements.iter().all(|placed| !matches!(placed.target, Target::Envelope(_))) {
            continue;
        }
        let message = if mapping.expands_payload {
            "the placement `envelope` copies Debezium, which drops a payload's nulls and rounds its long numbers"
        } else {
            "the placement `envelope` copies Debezium, so the payload is not embedded as JSON"
        };
        let hint =
            "unless the consumers expect Debezium's records, use [outbox.body]; see `walpost man --read records`";
        findings.push(Finding::warning(codes::ENVELOPE_CHANGES_PAYLOAD, Subject::outbox(&outbox.table), message, hint));
    }
    Ok(findings)
}
