//! Checks that the relay can log in to its servers, and that they let it publish.

use std::collections::BTreeSet;

use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_postgres::internal::checks::denied_functions;

use super::{Checked, Context, User};
#[cfg(feature = "kafka")]
use crate::backends::{checkpoint::AnyStore, dlq::AnyDlq, factory};
use crate::config::settings::SinkSettings;
use crate::operations::endpoint::{self, Readiness};
use crate::operations::{observed, sink_check};
use crate::registry::FetchError;

/// The SQLSTATE `too_many_connections`.
const TOO_MANY_CONNECTIONS: &str = "53300";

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

pub(super) async fn http_address(context: &Context) -> Checked {
    let Readiness::Other { address } = endpoint::query(&context.configured).await else { return Ok(Vec::new()) };
    let message = format!("{} another relay or program is listening on {address}", codes::HTTP_ADDRESS_IN_USE);
    Ok(vec![Finding::error("http.listen", message, "give this relay an address of its own, or \"off\"")])
}

/// Some refusals show only when an event is sent, such as that of a NATS server whose storage is used up.
pub(super) async fn refused_events(context: &Context) -> Checked {
    let reasons = endpoint::query(&context.configured).await.reasons();
    let refusal = |code: &str| {
        let (_, cause) = reasons.iter().find_map(|reason| reason.split_once(code))?;
        Some(Finding::error("sink", format!("{code} the running relay reports:{cause}"), ""))
    };
    let codes = [codes::DESTINATION_FAILED, codes::DESTINATION_ROUTE_CLOSED];
    Ok(codes.iter().filter_map(|code| refusal(&code.to_string())).collect())
}

pub(super) async fn broker_login(context: &Context) -> Checked {
    let login = match context.configured.sink_settings() {
        SinkSettings::Destination(destination) => {
            sink_check::connect(destination).await.map(drop).map_err(|error| error.message.to_string())
        }
        SinkSettings::Stdout | SinkSettings::Null => Ok(()),
        #[cfg(feature = "kafka")]
        SinkSettings::Kafka(kafka) => walpost_kafka::internal::log_in(kafka).await,
        #[cfg(not(feature = "kafka"))]
        SinkSettings::Kafka(never) => match *never {},
    };
    Ok(Vec::from_iter(login.err().map(|reason| Finding::error("sink", reason, ""))))
}

/// Checks the sink, the topics of the rows that were tried, and those whose names do not depend on a row.
pub(super) async fn destination(context: &Context) -> Checked {
    let settings = &context.configured;
    let only_topics = settings.all_outboxes().iter().filter_map(|outbox| outbox.router.only_topic());
    let mut topics: BTreeSet<String> = only_topics.map(str::to_owned).collect();
    if let Some(trial) = context.trial.get() {
        topics.extend(trial.topics.iter().cloned());
    }
    let topics = Vec::from_iter(topics);
    let mut findings = match settings.sink_settings() {
        SinkSettings::Destination(destination) => {
            let prefixes = settings.all_outboxes().iter().map(|outbox| outbox.router.topic_prefix());
            let is_unused = |prefix: &&str| !prefix.is_empty() && !topics.iter().any(|topic| topic.starts_with(prefix));
            let prefixes =
                (context.user == User::Check).then(|| prefixes.filter(is_unused).map(str::to_owned).collect());
            sink_check::findings(destination, topics, prefixes).await
        }
        SinkSettings::Stdout | SinkSettings::Null => Vec::new(),
        #[cfg(feature = "kafka")]
        SinkSettings::Kafka(kafka) => {
            let mut findings = walpost_kafka::check(kafka, &topics).await;
            findings.extend(own_topics(context).await);
            findings
        }
        #[cfg(not(feature = "kafka"))]
        SinkSettings::Kafka(never) => match *never {},
    };
    // A running relay's own events test that.
    findings
        .retain(|finding| context.user == User::Check || !codes::DESTINATION_UNTESTED.is_code_of(&finding.sentence));
    Ok(findings)
}

/// Checks the topics for checkpoints and dead letters. Before the first `init`, another finding asks for that command,
/// which creates them.
#[cfg(feature = "kafka")]
async fn own_topics(context: &Context) -> Vec<Finding> {
    let settings = &context.configured;
    let mut findings = Vec::new();
    if let AnyStore::Kafka(topic) = factory::store(settings) {
        findings.extend(topic.check().await);
    }
    if settings.dead_letter().is_used() {
        findings.extend(AnyDlq::new(settings).check().await);
    }
    if context.user == User::Check
        && context.connected().is_some()
        && super::setup::is_new(context).await.unwrap_or(false)
    {
        findings.retain(|finding| !codes::TOPIC_MISSING.is_code_of(&finding.sentence));
    }
    findings
}

/// Warns about each topic that had another number of partitions when the relay last published to it.
pub(super) async fn topic_partitions(context: &Context) -> Checked {
    let Some(sql) = context.connected() else { return Ok(Vec::new()) };
    // Other checks report a server that fails.
    let recorded = observed::partitions(sql, &context.configured).await.unwrap_or_default();
    let current = observed::current_partitions(&context.configured, &recorded).await;
    Ok(observed::partition_changes(&recorded, &current))
}

/// Checks each schema registry. A subject that depends on the row is unknown, so any subject is then requested.
pub(super) async fn registries(context: &Context) -> Checked {
    let mut findings = Vec::new();
    for (outbox, pipeline) in context.configured.pipelines() {
        let Some(encoding) = &pipeline.encoding else { continue };
        let subject = encoding.only_subject(outbox.router.only_topic());
        match encoding.schemas().probe(subject.as_deref().unwrap_or("walpost-check")).await {
            Ok(()) => {}
            Err(FetchError::Missing(_) | FetchError::Forbidden(_)) if subject.is_none() => {}
            Err(error) => findings.push(Finding::error("outbox.registry", error.to_string(), "")),
        }
    }
    Ok(findings)
}
