//! Checks brokers and topics before anything is sent, and reports all errors and weak settings at once.
//!
//! The check creates and writes nothing. It cannot verify write access to a topic, because brokers report a missing
//! Write ACL only to a client that writes.

mod brokers;
mod idempotence;
mod lookup;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub use lookup::TopicLookup;
use rdkafka::admin::{ConfigResource, OwnedResourceSpecifier};
use rdkafka::metadata::MetadataPartition;
use rdkafka::producer::Producer as _;
use rdkafka::types::{RDKafkaErrorCode as Code, RDKafkaRespErr};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::util::topic_name;

use crate::client::context::{Context, MISADVERTISED, NEVER_ANSWERED};
use crate::client::topic_configs::{alter_command, value_of};
use crate::client::{Client, creation_problem, release, topic_configs};
use crate::producer::is_legal_topic;
use crate::producer::partition_counts::{fetch_count, was_never_written};
use crate::settings::Settings;

/// The time limit for the whole check.
const LIMIT: Duration = Duration::from_secs(15);

/// How long to retry when every broker refuses connections.
const LIMIT_WHEN_DOWN: Duration = Duration::from_secs(3);

/// One day. An ordinary outage may exceed a shorter retention or timestamp limit.
const SHORT_RETENTION_MS: u64 = 86_400_000;

/// The clock skew to allow for: one minute.
const SKEW_MS: u64 = 60_000;

/// From this many partitions on one broker, a Kafka transaction takes a second or more.
const MANY_PARTITIONS: usize = 20;

/// What each of them adds to the median latency, as the benchmark's `cluster` workload measures it at 10 ms.
const MILLIS_PER_PARTITION: usize = 50;

/// A topic that the brokers have described.
struct Existing {
    name: String,
    /// The lowest number of replicas of its partitions.
    replicas: usize,
    /// The leader of each partition.
    leaders: Vec<i32>,
}

/// Checks the settings, the brokers and these topics.
pub async fn findings(settings: &Settings, topics: &[String]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = settings.warnings().iter().map(setting_finding).collect();
    let deadline = Instant::now() + LIMIT;
    let requested = settings.clone();
    let names = topics.to_vec();
    let checked = tokio::task::spawn_blocking(move || check_brokers(&requested, &names, deadline)).await;
    let Ok((more, existing)) = checked else {
        findings.push(Finding::error(codes::UNEXPECTED, "brokers", "the check failed unexpectedly", "try again"));
        return findings;
    };
    findings.extend(more);
    findings.extend(check_configs(settings, &existing, deadline).await);
    findings
}

fn setting_finding(warning: &Problem) -> Finding {
    // Kafka Connect does that by default, so an imported configuration does too.
    let is_usual = warning.code == codes::KAFKA_AUTO_CREATE_TOPICS;
    Finding::of(if is_usual { Severity::Note } else { Severity::Warning }, "sink settings", warning)
}

/// Logs in to a broker with a new client and the current secret files, in at most about 15 s.
///
/// # Errors
/// Returns the cause and the remedy.
pub async fn log_in(settings: &Settings) -> Result<(), Problem> {
    let settings = settings.clone();
    let attempt = move || {
        let client = Client::new(&settings, Context::quiet(&settings)).map_err(|error| creation_problem(&error))?;
        match cluster_id(&client, Instant::now() + LIMIT) {
            Some(_) => Ok(()),
            None => Err(unreachable(&settings, client.context()).problem),
        }
    };
    tokio::task::spawn_blocking(attempt)
        .await
        .unwrap_or_else(|error| Err(Problem::new(codes::UNEXPECTED, error.to_string())))
}

/// Returns the size of the largest record that the producer accepts.
#[must_use]
pub fn max_record_bytes(settings: &Settings) -> Option<usize> {
    settings.message_max_bytes().parse().ok()
}

/// Returns how long the producer waits for a broker's answer.
#[must_use]
pub fn request_timeout(settings: &Settings) -> Duration {
    Duration::from_millis(settings.get("request.timeout.ms").parse().unwrap_or_default())
}

/// Asks for the cluster's ID. It waits only a few seconds, because a relay also starts while the brokers are unreachable.
pub async fn ask_cluster_id(settings: &Settings) -> Option<String> {
    let (sender, answer) = tokio::sync::oneshot::channel();
    let requested = settings.clone();
    // The answer does not wait for the client to close.
    tokio::task::spawn_blocking(move || {
        if let Ok(client) = Client::new(&requested, Context::quiet(&requested)) {
            let _ = sender.send(cluster_id(&client, Instant::now() + LIMIT_WHEN_DOWN));
        }
    });
    answer.await.ok().flatten()
}

/// Returns the partition counts of those topics that have more than their keys use, as far as the brokers describe them
/// within a few seconds. It leaves out a recreated topic, whose count the producer adopts by itself.
pub async fn higher_counts(settings: &Settings, for_keys: BTreeMap<String, usize>) -> BTreeMap<String, usize> {
    let read_only = settings.with("allow.auto.create.topics", "false");
    let look_up = move || {
        let client = Client::new(&read_only, Context::quiet(&read_only)).ok()?;
        let deadline = Instant::now() + LIMIT_WHEN_DOWN;
        let mut higher = BTreeMap::new();
        for (topic, used) in for_keys.into_iter().take_while(|_| Instant::now() < deadline) {
            if let Ok(count) = fetch_count(&client, &topic)
                && count > used
                && !was_never_written(&client, &topic, used)
            {
                higher.insert(topic, count);
            }
        }
        Some(higher)
    };
    tokio::task::spawn_blocking(look_up).await.ok().flatten().unwrap_or_default()
}

/// Checks that the brokers are reachable and the topics exist. Returns the findings and the existing topics.
fn check_brokers(settings: &Settings, topics: &[String], deadline: Instant) -> (Vec<Finding>, Vec<Existing>) {
    // A metadata request would otherwise create the topics that it names.
    let read_only = idempotence::observable(&settings.with("allow.auto.create.topics", "false"));
    let client = match Client::new(&read_only, Context::new(settings)) {
        Ok(client) => client,
        Err(error) => {
            let remedy = "correct the [sink.kafka] settings";
            let finding = Finding::of(Severity::Error, "sink settings", creation_problem(&error));
            return (vec![finding.also(remedy)], Vec::new());
        }
    };
    let Some(cluster) = cluster_id(&client, deadline) else {
        return (vec![unreachable(settings, client.context())], Vec::new());
    };
    let addresses = brokers::advertised_addresses(&client);
    let failure = match &addresses {
        Some(addresses) => brokers::first_unreachable(addresses, settings),
        None => client.context().last_error(),
    };
    if let Some(cause) = failure {
        let message = format!("cannot connect to an address that the cluster advertises: {cause}");
        return (vec![Finding::error(codes::KAFKA_UNREACHABLE, "brokers", message, MISADVERTISED)], Vec::new());
    }
    let mut findings = vec![Finding::note(
        codes::KAFKA_REACHABLE,
        "brokers",
        format!("connected to {} (cluster id {cluster}); {}", settings.servers(), compression(settings)),
        "",
    )];
    let mut existing = Vec::new();
    for topic in topics {
        match check_topic(&client, settings, topic, deadline) {
            Ok(found) => {
                findings.extend(single_replica(topic, found.replicas));
                existing.push(found);
            }
            Err(finding) => findings.push(finding),
        }
    }
    if let Some(addresses) = &addresses {
        findings.extend(brokers::too_few_for_new_topics(addresses.len(), settings));
    }
    findings.extend(idempotence::finding(&client));
    findings.extend(transaction_latency(&existing));
    (findings, existing)
}

/// Returns the cluster id, or `None` as soon as it is clear that no broker will answer.
fn cluster_id(client: &Client, deadline: Instant) -> Option<String> {
    let context = client.context();
    let down_until = Instant::now() + LIMIT_WHEN_DOWN;
    while Instant::now() < deadline {
        if let Some(cluster) = client.client().fetch_cluster_id(Duration::from_millis(250)) {
            return Some(cluster);
        }
        if context.fatal_login_error().is_some() || (context.is_all_down() && Instant::now() > down_until) {
            return None;
        }
    }
    None
}

/// Names the codec, because a consumer that lacks it stops at the first compressed batch.
fn compression(settings: &Settings) -> String {
    match settings.get("compression.type") {
        "none" => "compression is off".to_owned(),
        codec => format!("batches are compressed with {codec}, which each consumer must support"),
    }
}

fn unreachable(settings: &Settings, context: &Context) -> Finding {
    let servers = settings.servers();
    if let Some(error) = context.token_failure() {
        return Finding::of(
            Severity::Error,
            "brokers",
            error.explain(Problem::new(codes::KAFKA_LOGIN_FAILED, "cannot log in")),
        );
    }
    if let Some(failure) = context.fatal_login_error() {
        let remedy = format!("check which security settings {servers} requires");
        return Finding::of(Severity::Error, "brokers", failure).also(remedy);
    }
    if let Some(problem) = context.login_failure() {
        return Finding::of(Severity::Error, "brokers", problem);
    }
    let message = format!("cannot connect to Kafka at {servers}");
    let finding = Finding::error(codes::KAFKA_UNREACHABLE, "brokers", message, NEVER_ANSWERED);
    match context.last_error() {
        Some(cause) => finding.cause(cause),
        None => finding,
    }
}

/// Describes a topic, or returns the reason why it is unusable.
fn check_topic(client: &Client, settings: &Settings, topic: &str, deadline: Instant) -> Result<Existing, Finding> {
    let subject = Subject::topic(topic);
    if !is_legal_topic(topic) {
        return Err(Finding::error(
            codes::TOPIC_NAME_INVALID,
            &subject,
            "the name is not a valid Kafka topic name",
            topic_name::REMEDY,
        ));
    }
    let metadata = client.client().fetch_metadata(Some(topic), remaining(deadline)).map_err(|error| {
        let remedy = "check the brokers' health and try again";
        Finding::error(codes::TOPIC_UNREADABLE, &subject, format!("cannot fetch the topic's metadata: {error}"), remedy)
    })?;
    let brokers = metadata.brokers().len();
    match metadata.topics().iter().find(|found| found.name() == topic) {
        Some(found) => match found.error() {
            None => Ok(Existing {
                name: topic.to_owned(),
                replicas: found
                    .partitions()
                    .iter()
                    .map(|partition| partition.replicas().len())
                    .min()
                    .unwrap_or_default(),
                leaders: found.partitions().iter().map(MetadataPartition::leader).collect(),
            }),
            Some(error) => Err(topic_error(settings, &subject, topic, brokers, error)),
        },
        None => Err(missing(settings, &subject, topic, brokers)),
    }
}

fn topic_error(settings: &Settings, subject: &Subject, topic: &str, brokers: usize, error: RDKafkaRespErr) -> Finding {
    match Code::from(error) {
        Code::UnknownTopicOrPartition | Code::UnknownTopic => missing(settings, subject, topic, brokers),
        Code::TopicAuthorizationFailed => Finding::error(
            codes::TOPIC_NOT_AUTHORIZED,
            subject,
            "the principal is not authorized to describe the topic",
            Hint::default().shell(crate::grant_command(&settings.servers_argument(), topic)),
        ),
        code => {
            let remedy = "check the brokers' health and try again";
            Finding::error(codes::TOPIC_UNWRITABLE, subject, format!("the topic is not writable: {code}"), remedy)
        }
    }
}

fn missing(settings: &Settings, subject: &Subject, topic: &str, brokers: usize) -> Finding {
    let create = format!(
        "{} --replication-factor {}",
        crate::create_command(&settings.servers_argument(), topic),
        brokers.clamp(1, 3)
    );
    let (severity, message, advice) = if settings.topic_creation().is_some() {
        (Severity::Note, "the topic does not exist, but walpost creates it for the first record", "")
    } else if settings.creates_topics() {
        let message =
            "the topic does not exist, but the first record creates it if the broker has auto.create.topics.enable on";
        (Severity::Warning, message, "")
    } else {
        let message = "the topic does not exist, and walpost does not create it";
        (Severity::Error, message, "set [sink.topic_creation], or run: ")
    };
    let finding = Finding::new(severity, codes::TOPIC_MISSING, subject, message, Hint::new(advice).shell(create));
    finding.of_topic(topic)
}

/// Returns the latency to expect with exactly-once delivery, if it is high. A broker takes a transaction's requests in
/// turn, and each waits for replication.
fn transaction_latency(topics: &[Existing]) -> Option<Finding> {
    let mut led = BTreeMap::<i32, usize>::new();
    for leader in topics.iter().filter(|topic| topic.replicas > 1).flat_map(|topic| &topic.leaders) {
        *led.entry(*leader).or_default() += 1;
    }
    let most = led.into_values().max().filter(|most| *most >= MANY_PARTITIONS)?;
    let seconds = (most * MILLIS_PER_PARTITION) as f64 / 1000.0;
    let message = format!(
        "one broker leads {most} of their partitions, so exactly-once delivery takes about {seconds:.1} s under load if \
         the brokers are 10 ms apart"
    );
    let hint = "if that is too slow, use fewer partitions; see `walpost man --read exactly-once#costs`";
    Some(Finding::note(codes::TRANSACTION_LATENCY, "topics", message, hint))
}

fn single_replica(topic: &str, replicas: usize) -> Option<Finding> {
    let message = "the topic has a single replica: one disk failure loses its records";
    let remedy = "raise its replication factor with kafka-reassign-partitions.sh";
    (replicas == 1).then(|| Finding::warning(codes::TOPIC_SINGLE_REPLICA, Subject::topic(topic), message, remedy))
}

/// Checks the topics' configuration. An unreadable configuration is only a note.
async fn check_configs(settings: &Settings, topics: &[Existing], deadline: Instant) -> Vec<Finding> {
    if topics.is_empty() {
        return Vec::new();
    }
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let Some(described) = topic_configs::describe(settings, &names, remaining(deadline)).await else {
        return vec![config_unreadable(&"topics".into())];
    };
    described.iter().flat_map(|config| check_resource(settings, config, topics)).collect()
}

fn check_resource(settings: &Settings, config: &ConfigResource, topics: &[Existing]) -> Vec<Finding> {
    let OwnedResourceSpecifier::Topic(topic) = &config.specifier else {
        return Vec::new();
    };
    if config.entries.is_empty() {
        return vec![config_unreadable(&Subject::topic(topic))];
    }
    let value = |name: &str| value_of(config, name);
    let mut findings = check_topic_config(settings, topic, &value);
    if let Some(existing) = topics.iter().find(|existing| existing.name == *topic) {
        findings.extend(release::too_few_replicas(settings, topic, existing.replicas, &value));
    }
    findings
}

fn config_unreadable(subject: &Subject) -> Finding {
    let remedy = "to enable this check, grant the principal DescribeConfigs on the topic with kafka-acls.sh";
    Finding::note(
        codes::TOPIC_SETTINGS_UNREADABLE,
        subject,
        "cannot read the topic configuration, so it was not checked",
        remedy,
    )
}

/// Returns the findings for one topic's configuration. `value` looks up a setting by name.
fn check_topic_config(settings: &Settings, topic: &str, value: &dyn Fn(&str) -> Option<String>) -> Vec<Finding> {
    let subject = Subject::topic(topic);
    let alter = |change: &str| Hint::default().shell(alter_command(settings, topic, change));
    let mut findings = Vec::new();
    if value("min.insync.replicas").as_deref() == Some("1") {
        let message = "min.insync.replicas is 1: a record can be acknowledged while only one broker has it, and is \
                       lost if that broker fails";
        // Before Kafka 4, a topic rejects all writes while it has fewer replicas than that.
        let remedy = Hint::new("once the topic has three replicas, run: ").append(alter("min.insync.replicas=2"));
        findings.push(Finding::warning(codes::TOPIC_MIN_INSYNC_ONE, &subject, message, remedy));
    }
    if value("unclean.leader.election.enable").as_deref() == Some("true") {
        let message = "unclean leader election is on: an out-of-sync replica may become the leader and lose records";
        findings.push(Finding::warning(
            codes::TOPIC_UNCLEAN_ELECTION,
            &subject,
            message,
            alter("unclean.leader.election.enable=false"),
        ));
    }
    findings.extend(check_size_limits(settings, topic, value));
    if value("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        let message =
            "the topic is compacted: it rejects records without a key, and removes older records with the same key";
        findings.push(Finding::note(codes::TOPIC_COMPACTED, &subject, message, "give every event a key"));
    }
    if value("message.timestamp.type").as_deref() == Some("LogAppendTime") {
        let message = "the broker replaces every record's timestamp with its own time";
        findings.push(Finding::note(
            codes::TOPIC_LOG_APPEND_TIME,
            &subject,
            message,
            alter("message.timestamp.type=CreateTime"),
        ));
    } else {
        findings.extend(check_timestamp_limits(&subject, value, &alter));
    }
    if let Some(retention) = value("retention.ms").as_deref().and_then(number)
        && retention < SHORT_RETENTION_MS
    {
        let message = format!(
            "retention.ms is {retention} and counts from the record's timestamp: events that arrive late, such as \
             after an outage, may be deleted before consumers read them"
        );
        findings.push(Finding::note(codes::TOPIC_SHORT_RETENTION, &subject, message, alter("retention.ms=604800000")));
    }
    findings.into_iter().map(|finding| finding.of_topic(topic)).collect()
}

/// Compares the topic's `max.message.bytes` with the producer's limits.
fn check_size_limits(settings: &Settings, topic: &str, value: &dyn Fn(&str) -> Option<String>) -> Vec<Finding> {
    let subject = Subject::topic(topic);
    let alter = |change: &str| Hint::default().shell(alter_command(settings, topic, change));
    let mut findings = Vec::new();
    let largest = value("max.message.bytes").as_deref().and_then(number);
    let accepted = number(settings.message_max_bytes());
    if let (Some(largest), Some(accepted)) = (largest, accepted)
        && largest < accepted
    {
        let message = format!(
            "max.message.bytes is {largest}: the topic rejects larger records, but the producer accepts up to \
             {accepted} bytes"
        );
        findings.push(Finding::warning(
            codes::TOPIC_SIZE_LIMIT,
            &subject,
            message,
            alter(&format!("max.message.bytes={accepted}")),
        ));
    }
    // Both batch.size and message.max.bytes limit the size of a batch.
    let batch = number(settings.batch_size()).zip(accepted).map(|(batch, accepted)| batch.min(accepted));
    if let (Some(largest), Some(batch)) = (largest, batch)
        && largest < batch
    {
        let message = format!(
            "max.message.bytes is {largest}, but the producer builds batches of up to {batch} bytes: a batch that \
             exceeds the limit after compression is rejected and resent in parts, which is slow"
        );
        let remedy = alter(&format!("max.message.bytes={batch}"))
            .text(format!(", or set \"batch.size\" under [sink.kafka] to {largest} or less"));
        findings.push(Finding::warning(codes::TOPIC_BATCH_LIMIT, &subject, message, remedy));
    }
    findings
}

fn number(text: &str) -> Option<u64> {
    text.parse().ok()
}

/// Checks the topic's timestamp limits. A record's timestamp is the commit time unless a column is configured.
fn check_timestamp_limits(
    subject: &Subject,
    value: &dyn Fn(&str) -> Option<String>,
    alter: &dyn Fn(&str) -> Hint,
) -> Vec<Finding> {
    let rules = [
        (
            "message.timestamp.before.max.ms",
            SHORT_RETENTION_MS,
            "9223372036854775807",
            "the topic rejects events with an older commit time, such as after an outage, and the stream is held",
        ),
        (
            "message.timestamp.after.max.ms",
            SKEW_MS,
            "3600000",
            "if the database clock is further ahead of the broker's, the topic rejects events and the stream is held",
        ),
    ];
    rules
        .into_iter()
        .filter_map(|(name, minimum, usual, effect)| {
            let limit = value(name)?.parse::<u64>().ok().filter(|limit| *limit < minimum)?;
            let remedy = alter(&format!("{name}={usual}"));
            Some(Finding::warning(
                codes::TOPIC_TIMESTAMP_LIMIT,
                subject,
                format!("{name} is {limit}: {effect}"),
                remedy,
            ))
        })
        .collect()
}

fn remaining(deadline: Instant) -> Duration {
    // librdkafka treats a zero timeout specially.
    deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(100))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Limits;

    #[test]
    fn many_replicated_partitions_get_the_latency_to_expect() {
        let topic = |replicas, partitions| Existing {
            name: "orders".to_owned(),
            replicas,
            leaders: (0..partitions).map(|partition| partition % 3).collect(),
        };
        assert_eq!(transaction_latency(&[topic(3, 12), topic(1, 240)]), None);
        assert!(transaction_latency(&[topic(3, 120), topic(3, 120)]).unwrap().what.contains("leads 80"));
    }

    #[test]
    fn reports_weak_topic_settings_with_a_remedy() {
        let settings = Settings::from_properties(
            [("bootstrap.servers", "127.0.0.1:9092")],
            Limits { records: 1000, bytes: 1 << 20 },
        )
        .unwrap();
        let found = |name: &'static str, value: &'static str| {
            check_topic_config(&settings, "orders", &|requested| (requested == name).then(|| value.to_owned()))
        };
        for (name, value, severity) in [
            ("min.insync.replicas", "1", Severity::Warning),
            ("unclean.leader.election.enable", "true", Severity::Warning),
            ("max.message.bytes", "1048575", Severity::Warning),
            ("cleanup.policy", "compact,delete", Severity::Note),
            ("message.timestamp.type", "LogAppendTime", Severity::Note),
            ("retention.ms", "3600000", Severity::Note),
            ("message.timestamp.before.max.ms", "3600000", Severity::Warning),
            ("message.timestamp.after.max.ms", "1000", Severity::Warning),
        ] {
            let findings = found(name, value);
            assert_eq!(findings.len(), 1, "{name}");
            assert_eq!(findings[0].severity(), severity, "{name}");
            assert_eq!(findings[0].subject, Subject::topic("orders"));
            assert!(!findings[0].hint.is_empty(), "{name}");
        }
        let both = found("max.message.bytes", "999999");
        assert_eq!(both.len(), 2, "{both:?}");
        for (name, value) in [
            ("min.insync.replicas", "2"),
            ("unclean.leader.election.enable", "false"),
            ("max.message.bytes", "1048588"),
            ("max.message.bytes", "a lot"),
            ("cleanup.policy", "delete"),
            ("message.timestamp.type", "CreateTime"),
            ("retention.ms", "604800000"),
            ("retention.ms", "-1"),
            ("message.timestamp.before.max.ms", "9223372036854775807"),
            ("message.timestamp.after.max.ms", "3600000"),
        ] {
            assert!(found(name, value).is_empty(), "{name}={value}");
        }
        // With LogAppendTime, the broker rejects no timestamp.
        let log_append_time = |requested: &str| match requested {
            "message.timestamp.type" => Some("LogAppendTime".to_owned()),
            "message.timestamp.before.max.ms" => Some("1".to_owned()),
            _ => None,
        };
        assert_eq!(check_topic_config(&settings, "orders", &log_append_time).len(), 1);
    }

    #[test]
    fn warns_if_a_full_batch_exceeds_the_topic_limit() {
        for (batch, message, largest, is_found) in [
            ("1000000", "1048576", "1000000", false),
            ("1000000", "500000", "999999", false),
            ("600000", "500000", "499999", true),
            ("1000000", "500000", "500000", false),
            ("400000", "500000", "450000", false),
            ("400000", "500000", "399999", true),
        ] {
            let given =
                [("bootstrap.servers", "127.0.0.1:9092"), ("batch.size", batch), ("message.max.bytes", message)];
            let settings = Settings::from_properties(given, Limits { records: 1000, bytes: 1 << 20 }).unwrap();
            let findings = check_topic_config(&settings, "orders", &|requested| {
                (requested == "max.message.bytes").then(|| largest.to_owned())
            });
            let batch_finding = findings.iter().find(|finding| finding.code == codes::TOPIC_BATCH_LIMIT);
            assert_eq!(batch_finding.is_some(), is_found, "{batch} {message} {largest}: {findings:?}");
            assert!(
                batch_finding.is_none_or(|finding| finding.hint.to_string().contains("\"batch.size\"")),
                "{findings:?}"
            );
        }
    }
}
