//! Creates and checks the compacted topics that walpost keeps for checkpoints and dead letters.
//!
//! This module does not interpret their records. A [`TopicSpec`] supplies each topic's settings and the nouns for its
//! messages.

use crate::client::classify::UNKNOWN_SERVERS;
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::util::topic_name;

use crate::client::create_topic::{NewTopic, Refusal};
use crate::client::release;
use crate::oauth::Authenticated;
use crate::producer::is_legal_topic;
use crate::reader::{ReadError, broker_ids, check_partition};
use crate::settings::Settings;

/// The settings of an internal topic, and the words that messages use for its contents.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicSpec {
    /// The topic's contents as a plural noun, such as "checkpoints".
    pub(crate) contents: &'static str,
    /// The singular with its article, such as "a checkpoint".
    pub(crate) item: &'static str,
    /// The configuration key that names the topic.
    pub(crate) config_key: &'static str,
    /// A clause that describes the consequence if retention deletes old records.
    pub(crate) deletion_effect: &'static str,
    /// The settings that the topic is created with.
    pub(crate) config: &'static [(&'static str, &'static str)],
    /// The size of the largest record that walpost writes, or `None` if all records are small.
    pub(crate) max_record_bytes: Option<u64>,
}

/// An error in creating a topic.
#[derive(Debug)]
pub(crate) enum CreateError {
    /// An operator must intervene.
    Permanent(Failure),
    /// The brokers did not respond, or returned an unexpected error.
    Transient(ReadError),
}

/// The timeout for admin requests.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How often to poll for a newly created topic.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates the topic if it does not exist, and returns whether it did so.
///
/// Looks the topic up first, because a user without the Create ACL gets an authorization error even if the topic
/// exists.
pub(crate) async fn create(settings: &Settings, topic: &str, spec: &TopicSpec) -> Result<bool, CreateError> {
    let owned_settings = settings.clone();
    let name = topic.to_owned();
    let found = tokio::task::spawn_blocking(move || check_partition(&owned_settings, &name, PARTITION)).await;
    match found {
        Ok(Ok(_) | Err(ReadError::Forbidden { .. })) => return Ok(false),
        Ok(Err(error @ (ReadError::Unreachable { .. } | ReadError::Locked { .. }))) => {
            return Err(CreateError::Transient(error));
        }
        _ => {}
    }
    let admin = admin(settings).map_err(CreateError::Permanent)?;
    let owned_settings = settings.clone();
    let name = topic.to_owned();
    let config = spec.config;
    let created = tokio::task::spawn_blocking(move || create_within_policy(&owned_settings, &name, config)).await;
    let created = created.unwrap_or_else(|error| Err(Refusal { code: Code::Unknown, reason: error.to_string() }));
    if matches!(created, Ok(true)) {
        await_all_brokers(settings, &admin, topic).await;
    }
    // Dropping the client joins its thread, which may be asleep for 100 ms.
    tokio::task::spawn_blocking(move || drop(admin));
    created.map_err(|Refusal { code, reason }| create_error(&bootstrap_argument(settings), topic, spec, code, &reason))
}

/// Waits until each broker knows a new topic, or until the timeout. Otherwise the next client could ask a broker that
/// lags, and report the topic as missing. Kafka does not signal when a broker has learned of a topic, so this polls.
async fn await_all_brokers(settings: &Settings, admin: &AdminClient<DefaultClientContext>, topic: &str) {
    let deadline = Instant::now() + ADMIN_TIMEOUT;
    let settings = settings.clone();
    let name = topic.to_owned();
    // The topic's next reader reports brokers that do not respond.
    let Ok(Ok(brokers)) = tokio::task::spawn_blocking(move || broker_ids(&settings, &name)).await else { return };
    for broker in brokers {
        while Instant::now() < deadline && describe(admin, Some(broker), topic, deadline).await.is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Confluent Cloud and MSK Serverless refuse the settings that only make compaction run sooner.
fn create_within_policy(settings: &Settings, name: &str, config: &[(&str, &str)]) -> Result<bool, Refusal> {
    let mut topic = NewTopic { name, partitions: 1, replication_factor: -1, config: config.to_vec() };
    match topic.create(settings) {
        Err(Refusal { code: Code::PolicyViolation | Code::InvalidConfig, .. }) => {
            topic.config.retain(|(name, _)| {
                !["segment.bytes", "min.cleanable.dirty.ratio", "delete.retention.ms"].contains(name)
            });
            topic.create(settings)
        }
        outcome => outcome,
    }
}

fn admin(settings: &Settings) -> Result<Authenticated<AdminClient<DefaultClientContext>>, Failure> {
    crate::client::admin(settings)
        .map_err(|error: KafkaError| Failure::new(Class::Configuration, crate::client::creation_problem(&error)))
}

fn create_error(servers: &str, topic: &str, spec: &TopicSpec, code: Code, reason: &str) -> CreateError {
    let refused = |own_code, cause: &str, step: &str| {
        let hint = Hint::new(step).shell(create_command(servers, topic, spec));
        let problem = Problem::new(own_code, format!("cannot create topic \"{topic}\"")).cause(cause).hint(hint);
        CreateError::Permanent(Failure::new(Class::Configuration, problem))
    };
    match code {
        Code::TopicAuthorizationFailed | Code::ClusterAuthorizationFailed => {
            refused(codes::TOPIC_CREATE_DENIED, "the user is not authorized", "ask a Kafka administrator to run: ")
        }
        Code::PolicyViolation | Code::InvalidReplicationFactor | Code::InvalidConfig | Code::InvalidTopic => {
            let step = "adjust this command to settings that the brokers accept, then run it: ";
            refused(codes::TOPIC_CREATE_FAILED, reason, step)
        }
        _ => CreateError::Transient(ReadError::Kafka { topic: topic.to_owned(), reason: reason.to_owned() }),
    }
}

/// Returns the problem of a read error, with the next step that depends on the topic.
pub(crate) fn read_problem(error: &ReadError, spec: &TopicSpec) -> Problem {
    match error {
        ReadError::Missing { topic } => error.problem().hint(create_remedy(UNKNOWN_SERVERS, topic, spec)),
        ReadError::Forbidden { topic } => {
            error.problem().hint(Hint::default().shell(grant_command(UNKNOWN_SERVERS, topic)))
        }
        _ => error.problem(),
    }
}

/// Returns the problem of a write error. One that needs an operator ends the relay.
pub(crate) fn write_problem(failure: &Failure) -> Problem {
    let problem = Problem::from(failure);
    if failure.class == Class::Configuration {
        return problem.also("fix the cause, then restart walpost (no events are lost in the meantime)");
    }
    problem
}

/// Returns the bootstrap servers as one shell word, for the `--bootstrap-server` option of Kafka's tools.
pub(crate) fn bootstrap_argument(settings: &Settings) -> String {
    settings.servers().split([',', ' ']).filter(|server| !server.is_empty()).collect::<Vec<_>>().join(",")
}

/// Returns a hint on creating the topic, with or without walpost.
fn create_remedy(servers: &str, topic: &str, spec: &TopicSpec) -> Hint {
    Hint::run("init").text(", or: ").shell(create_command(servers, topic, spec))
}

/// Returns the Kafka command that creates the topic.
fn create_command(servers: &str, topic: &str, spec: &TopicSpec) -> String {
    let config: Vec<String> = spec.config.iter().map(|(name, value)| format!("--config {name}={value}")).collect();
    format!("kafka-topics.sh --bootstrap-server {servers} --create --topic {topic} --partitions 1 {}", config.join(" "))
}

/// Returns the Kafka command that grants the user access to the topic.
pub(crate) fn grant_command(servers: &str, topic: &str) -> String {
    format!(
        "kafka-acls.sh --bootstrap-server {servers} --add --allow-principal <principal> --operation Read \
         --operation Write --operation Describe --topic {topic}"
    )
}

/// Reports problems with the topic, including settings that weaken the delivery guarantees. The health of the brokers
/// themselves is left to [`findings`](crate::check::findings).
pub(crate) async fn check(settings: &Settings, topic: &str, spec: &TopicSpec) -> Vec<Finding> {
    let subject = Subject::topic(topic);
    if !is_legal_topic(topic) {
        return vec![Finding::error(
            codes::TOPIC_NAME_INVALID,
            subject,
            "invalid Kafka topic name",
            topic_name::REMEDY,
        )];
    }
    let TopicSpec { contents, .. } = spec;
    let servers = bootstrap_argument(settings);
    let owned_settings = settings.clone();
    let name = topic.to_owned();
    let checked = tokio::task::spawn_blocking(move || check_partition(&owned_settings, &name, PARTITION)).await;
    match checked {
        Ok(Err(ReadError::Missing { .. })) => {
            let message = format!("the topic for {contents} does not exist");
            vec![Finding::error(codes::TOPIC_MISSING, subject, message, create_remedy(&servers, topic, spec))]
        }
        Ok(Err(ReadError::Forbidden { .. })) => {
            let message = format!("the user is not authorized to read the topic for {contents}");
            vec![Finding::error(
                codes::TOPIC_NOT_AUTHORIZED,
                subject,
                message,
                Hint::default().shell(grant_command(&servers, topic)),
            )]
        }
        Ok(Err(ReadError::TooLarge { .. })) => {
            let remedy = format!("set {} to a dedicated topic", spec.config_key);
            vec![Finding::error(
                codes::TOPIC_TOO_LARGE,
                subject,
                format!("the topic is too large to hold only {contents}"),
                remedy,
            )]
        }
        Ok(Err(ReadError::Unreachable { reason, .. })) => {
            let message = format!("cannot check the topic because no broker responds: {reason}");
            vec![Finding::error(
                codes::KAFKA_UNREACHABLE,
                subject,
                message,
                "start Kafka, or correct bootstrap.servers and security.protocol",
            )]
        }
        Ok(Err(error @ ReadError::Locked { .. })) => {
            vec![Finding::of(Severity::Error, subject, error)]
        }
        Ok(Err(error @ (ReadError::Kafka { .. } | ReadError::Deadline { .. } | ReadError::Hidden { .. }))) => {
            vec![Finding::of(Severity::Error, subject, error).also("check the brokers' health, then try again")]
        }
        Ok(Ok(replicas)) => check_settings(settings, topic, spec, replicas).await,
        Err(_) => vec![Finding::error(codes::UNEXPECTED, subject, "the topic check failed unexpectedly", "try again")],
    }
}

async fn check_settings(settings: &Settings, topic: &str, spec: &TopicSpec, replicas: usize) -> Vec<Finding> {
    let Ok(admin) = admin(settings) else { return Vec::new() };
    let found = describe(&admin, None, topic, Instant::now() + ADMIN_TIMEOUT).await;
    tokio::task::spawn_blocking(move || drop(admin));
    let subject = Subject::topic(topic);
    let Some(config) = found else {
        let remedy = "grant the user DescribeConfigs on the topic with kafka-acls.sh";
        return vec![Finding::note(
            codes::TOPIC_SETTINGS_UNREADABLE,
            subject,
            "cannot read the topic's settings, so they were not checked",
            remedy,
        )];
    };
    let value = |name: &str| config.get(name).and_then(|entry| entry.value.clone());
    let mut findings = settings_findings(&subject, &bootstrap_argument(settings), topic, spec, replicas, &value);
    findings.extend(release::too_few_replicas(settings, topic, replicas, &value));
    findings
}

/// Returns a hint on adding replicas to a topic that has only one. The replicas must come first, because with
/// `min.insync.replicas=2` a single replica rejects all writes.
fn add_replicas_remedy(servers: &str, topic: &str, then: Hint) -> Hint {
    let plan =
        format!(r#"{{"version":1,"partitions":[{{"topic":"{topic}","partition":{PARTITION},"replicas":[1,2,3]}}]}}"#);
    let reassign = format!(
        "kafka-reassign-partitions.sh --bootstrap-server {servers} --reassignment-json-file replicas.json --execute"
    );
    Hint::new(format!("write {plan} to replicas.json, using your own broker ids, and run "))
        .shell(reassign)
        .text("; then run ")
        .append(then)
}

fn settings_findings(
    subject: &Subject,
    servers: &str,
    topic: &str,
    spec: &TopicSpec,
    replicas: usize,
    value: &dyn Fn(&str) -> Option<String>,
) -> Vec<Finding> {
    let TopicSpec { contents, item, deletion_effect, max_record_bytes, .. } = spec;
    let alter = |change: &str| {
        Hint::default().shell(format!(
            "kafka-configs.sh --bootstrap-server {servers} --alter --entity-type topics --entity-name {topic} \
             --add-config {change}"
        ))
    };
    let mut findings = Vec::new();
    if value("cleanup.policy").is_some_and(|policy| policy != "compact") {
        let message = format!("cleanup.policy is not \"compact\": Kafka deletes old {contents}, {deletion_effect}");
        findings.push(Finding::error(codes::TOPIC_NOT_COMPACTED, subject, message, alter("cleanup.policy=compact")));
    }
    if value("min.insync.replicas").as_deref() == Some("1") {
        let message = format!(
            "min.insync.replicas is 1: {item} can be acknowledged by a single broker and lost if that broker fails"
        );
        let min_insync = alter("min.insync.replicas=2");
        let remedy = if replicas < 2 { add_replicas_remedy(servers, topic, min_insync) } else { min_insync };
        findings.push(Finding::warning(codes::TOPIC_MIN_INSYNC_ONE, subject, message, remedy));
    } else if replicas < 2 {
        let message = format!("the topic has only one replica: {item} is lost if that broker fails");
        let remedy = add_replicas_remedy(servers, topic, alter("min.insync.replicas=2"));
        findings.push(Finding::warning(codes::TOPIC_SINGLE_REPLICA, subject, message, remedy));
    }
    if value("unclean.leader.election.enable").as_deref() == Some("true") {
        let message = format!(
            "unclean leader election is enabled: an out-of-sync replica can become the leader and lose {contents}"
        );
        findings.push(Finding::warning(
            codes::TOPIC_UNCLEAN_ELECTION,
            subject,
            message,
            alter("unclean.leader.election.enable=false"),
        ));
    }
    let largest = value("max.message.bytes").and_then(|bytes| bytes.parse::<u64>().ok());
    if let (Some(largest), Some(required)) = (largest, *max_record_bytes)
        && largest < required
    {
        let message = format!("max.message.bytes is only {largest}: {item} needs records of up to {required} bytes");
        findings.push(Finding::error(
            codes::TOPIC_SIZE_LIMIT,
            subject,
            message,
            alter(&format!("max.message.bytes={required}")),
        ));
    }
    findings
}

/// Returns the topic's settings, or `None` if they cannot be read, for example because the topic does not exist.
/// Without a broker's ID, librdkafka chooses one.
async fn describe(
    admin: &AdminClient<DefaultClientContext>,
    broker: Option<i32>,
    topic: &str,
    deadline: Instant,
) -> Option<ConfigResource> {
    let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(100));
    let options = AdminOptions::new().request_timeout(Some(left)).broker_id(broker);
    let results = admin.describe_configs([&ResourceSpecifier::Topic(topic)], &options).await.ok()?;
    // rdkafka discards the error for an individual resource and returns it with no entries.
    results.into_iter().flatten().find(|config| !config.entries.is_empty())
}

/// The only partition that walpost uses in an internal topic, regardless of the partitioner and the partition count.
pub(crate) const PARTITION: i32 = 0;

#[cfg(test)]
mod tests {
    use walpost_core::severity::Severity;

    use super::*;

    const TOPIC_SPEC: TopicSpec = TopicSpec {
        contents: "things",
        item: "a thing",
        config_key: "thing.topic",
        deletion_effect: "and that is that",
        config: &[("cleanup.policy", "compact"), ("segment.bytes", "16777216")],
        max_record_bytes: Some(1_048_588),
    };

    #[test]
    fn reports_weak_topic_settings_with_a_fix() {
        for (name, value, severity) in [
            ("cleanup.policy", "delete", Some(Severity::Error)),
            ("cleanup.policy", "compact,delete", Some(Severity::Error)),
            ("cleanup.policy", "compact", None),
            ("min.insync.replicas", "1", Some(Severity::Warning)),
            ("min.insync.replicas", "2", None),
            ("unclean.leader.election.enable", "true", Some(Severity::Warning)),
            ("unclean.leader.election.enable", "false", None),
            ("max.message.bytes", "1048587", Some(Severity::Error)),
            ("max.message.bytes", "1048588", None),
            ("max.message.bytes", "many", None),
        ] {
            let lookup = |property: &str| (property == name).then(|| value.to_owned());
            let found = settings_findings(&Subject::topic("c"), "kafka:9092", "c", &TOPIC_SPEC, 3, &lookup);
            assert_eq!(found.first().map(|finding| finding.severity()), severity, "{name}={value}");
            assert!(
                found.iter().all(|finding| finding.hint.to_string().contains("--entity-name c --add-config")),
                "{found:?}"
            );
        }
    }

    #[test]
    fn advises_adding_replicas_before_raising_min_insync_replicas() {
        for min_insync in ["1", "2"] {
            let lookup = |property: &str| (property == "min.insync.replicas").then(|| min_insync.to_owned());
            let found = settings_findings(&Subject::topic("c"), "kafka:9092", "c", &TOPIC_SPEC, 1, &lookup);
            let [finding] = found.as_slice() else { panic!("{found:?}") };
            assert_eq!(finding.severity(), Severity::Warning);
            let hint = finding.hint.to_string();
            let (reassign, alter) = hint.split_once("; then ").unwrap();
            assert!(
                reassign.contains("kafka-reassign-partitions.sh") && reassign.contains("\"topic\":\"c\""),
                "{reassign}"
            );
            assert!(alter.ends_with("min.insync.replicas=2"), "{alter}");
        }
    }

    #[test]
    fn commands_name_the_bootstrap_servers_as_one_word() {
        let limits = crate::settings::Limits { records: 1, bytes: 1 };
        let settings = Settings::from_properties([("bootstrap.servers", "a:9092, b:9092")], limits).unwrap();
        let servers = bootstrap_argument(&settings);
        for command in [
            create_command(&servers, "c", &TOPIC_SPEC),
            grant_command(&servers, "c"),
            add_replicas_remedy(&servers, "c", Hint::new("")).to_string(),
        ] {
            assert!(command.contains("--bootstrap-server a:9092,b:9092 --"), "{command}");
        }
    }

    #[test]
    fn create_command_includes_all_topic_settings() {
        let command = create_command("kafka:9092", "things", &TOPIC_SPEC);
        for (name, value) in TOPIC_SPEC.config {
            assert!(command.contains(&format!("--config {name}={value}")), "{command}");
        }
    }
}
