//! Finds the subjects without a stream, and the streams that lose acknowledged messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::quoting::shell_word;
use walpost_core::severity::Severity;
use walpost_sink::{
    ErrorKind, SHORT_RETENTION_SECONDS, SendError, Servers, Subscribers, blocked, closed_route, is_older,
    unsafe_setting, untested,
};

use super::subjects::is_subject;
use super::{JetStream, interest};

use super::options::TLS;

pub(super) async fn findings(jetstream: &JetStream, topics: &[String]) -> Result<Vec<Finding>, SendError> {
    let mut findings = Vec::from_iter(jetstream.options.servers.exposure(TLS));
    findings.extend(old_version(&jetstream.session.client.server_info().version));
    let types =
        if jetstream.options.subjects.has_type() { ", and that a stream has the subject of its type" } else { "" };
    findings.push(untested("sink.nats", &format!("only an event can test the permission to publish{types}"), ""));
    let subjects =
        topics.iter().filter(|topic| is_subject(topic)).flat_map(|topic| jetstream.options.subjects.all(topic));
    let mut findings = check_subjects(jetstream, subjects.collect(), findings).await?;
    let options = &jetstream.options;
    let needed = topics.iter().filter(|topic| is_subject(topic) && !options.exempt.contains(topic));
    for subject in needed.flat_map(|topic| options.subjects.all(topic)).collect::<BTreeSet<_>>() {
        if let Subscribers::Absent(error) = interest::subscribers(jetstream, &subject).await? {
            findings.push(Finding::of(Severity::Error, Subject::other(format!("subject {subject}")), error.message));
        }
    }
    Ok(findings)
}

fn old_version(version: &str) -> Option<Finding> {
    let message = format!(
        "the server has version {version}, which can evict a stored event from a full stream despite `discard: new`"
    );
    is_older(version, [2, 10]).then(|| unsafe_setting("sink.nats", &message, "upgrade to NATS 2.10.27 or later"))
}

/// Checks the streams that may take the topics with these prefixes.
pub(super) async fn of_prefixes(jetstream: &JetStream, prefixes: &[String]) -> Result<Vec<Finding>, SendError> {
    let filters = prefixes.iter().flat_map(|prefix| jetstream.options.subjects.all(&format!("{prefix}{{")));
    // Most of the streams that `>` matches may be those of others.
    let filters: BTreeSet<String> = filters.filter(|filter| filter != ">" && is_subject(filter)).collect();
    if filters.is_empty() { Ok(Vec::new()) } else { check_subjects(jetstream, filters, Vec::new()).await }
}

async fn check_subjects(
    jetstream: &JetStream,
    subjects: BTreeSet<String>,
    mut findings: Vec<Finding>,
) -> Result<Vec<Finding>, SendError> {
    match check_streams(jetstream, &subjects, &mut findings).await {
        Err(error) if error.kind == ErrorKind::RouteClosed => {
            let remedy = "allow it to publish to $JS.API.STREAM.NAMES and $JS.API.STREAM.INFO.*";
            findings.push(unsafe_setting("sink.nats", "the user may not check the streams", remedy));
        }
        outcome => outcome?,
    }
    Ok(findings)
}

async fn check_streams(
    jetstream: &JetStream,
    subjects: &BTreeSet<String>,
    findings: &mut Vec<Finding>,
) -> Result<(), SendError> {
    let session = &jetstream.session;
    if session.streams_of(">").await?.is_empty() && subjects.is_empty() {
        findings.push(closed_route("sink.nats", "the account has no stream", "create one for the outbox's topics"));
    }
    let mut topics_by_stream: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for subject in subjects {
        let streams = session.streams_of(subject).await?;
        if streams.is_empty() {
            let remedy =
                Hint::new("add it to a stream, or run: ").shell(create_command(&jetstream.options.servers, subject));
            findings.push(closed_route(Subject::other(format!("subject {subject}")), "no stream has it", remedy));
        }
        for stream in streams {
            topics_by_stream.entry(stream).or_default().push(subject);
        }
    }
    for (name, topics) in topics_by_stream {
        let subject = Subject::other(format!("stream {name}"));
        let info = session.stream_info(&name).await?;
        let config = &info["config"];
        if config["discard"] == "new" && is_full(config, &info["state"]) {
            findings.push(blocked(&subject, "it is full", "raise its limits, or remove the events that were consumed"));
        }
        if let Some(limit) =
            config["max_msgs_per_subject"].as_u64().filter(|_| config["discard_new_per_subject"] == true)
        {
            for topic in topics {
                if session.subject_messages(&name, topic).await? >= limit {
                    findings.push(blocked(
                        Subject::other(format!("subject {topic}")),
                        "it is full",
                        "raise max_msgs_per_subject",
                    ));
                }
            }
        }
        if config["no_ack"] == true || config["sealed"] == true {
            findings.push(closed_route(
                &subject,
                "it acknowledges no message",
                "use a stream without no_ack or sealed",
            ));
        }
        findings.extend(risks(config).into_iter().map(|(warning, remedy)| unsafe_setting(&subject, warning, remedy)));
    }
    Ok(())
}

/// Returns the shell command that creates a stream for one subject.
fn create_command(servers: &Servers, subject: &str) -> String {
    let name = subject.trim_end_matches(['.', '>']).replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    format!(
        "nats --server {} stream add {} --subjects {} --replicas {} --discard new --defaults",
        servers.nodes[0],
        name.to_uppercase(),
        shell_word(subject),
        servers.nodes.len().min(3)
    )
}

/// Returns whether another message of the average size would exceed a limit.
fn is_full(config: &Value, state: &Value) -> bool {
    let [messages, bytes] = ["messages", "bytes"].map(|name| state[name].as_u64().unwrap_or_default());
    let exceeds = |name: &str, total: u64| config[name].as_u64().is_some_and(|limit| (1..total).contains(&limit));
    exceeds("max_msgs", messages + 1) || exceeds("max_bytes", bytes + bytes / messages.max(1))
}

/// Returns how a stream can lose acknowledged messages, with the remedy.
fn risks(config: &Value) -> Vec<(&'static str, &'static str)> {
    let is_limited = |name: &str| config[name].as_i64() > Some(0);
    let mut risks = Vec::new();
    if config["storage"] == "memory" {
        risks.push(("it keeps its events only in memory", "use file storage"));
    }
    if config["num_replicas"].as_i64() < Some(2) {
        let warning = "it has one replica, so one disk failure or power loss can lose acknowledged events";
        risks.push((warning, "use three replicas"));
    }
    if config["persist_mode"] == "async" {
        risks.push(("it acknowledges an event before writing it", "use the default persist_mode"));
    }
    if (is_limited("max_msgs") || is_limited("max_bytes")) && config["discard"] != "new" {
        risks.push(("it drops its oldest events when it is full, even unread ones", "set discard to new"));
    }
    if is_limited("max_msgs_per_subject") && config["discard_new_per_subject"] != true {
        risks.push(("it keeps only the newest events of each topic", "remove max_msgs_per_subject"));
    }
    let max_age = Duration::from_nanos(config["max_age"].as_u64().unwrap_or_default());
    if !max_age.is_zero() && max_age.as_secs() < SHORT_RETENTION_SECONDS {
        risks.push(("it drops its events within a day, even unread ones", "raise max_age"));
    }
    risks
}
