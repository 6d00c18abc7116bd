//! Finds the keys that cannot be streams, and the settings that lose acknowledged entries.

use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_sink::{ErrorKind, SendError, blocked, closed_route, unsafe_setting};

use super::Streams;
use super::link::Link;
use super::options::REDISS;

const DRY_RUN: &str = include_str!("dry_run.lua");

pub(super) async fn findings(streams: &Streams, topics: &[String]) -> Result<Vec<Finding>, SendError> {
    let options = &*streams.options;
    let mut findings = Vec::from_iter(options.servers.exposure(REDISS));
    if !options.needs_fsync {
        let remedy = "turn it on, unless the service has a durable log of its own";
        findings.push(unsafe_setting("sink.redis.fsync", "a restart of Redis can lose acknowledged events", remedy));
    }
    for topic in topics {
        let name = options.stream.for_topic(topic);
        let subject = format!("stream {name}");
        match check_key(streams, topic, &name, &subject).await {
            Ok(finding) => findings.extend(finding),
            Err(SendError { kind: ErrorKind::RouteClosed, message }) => {
                findings.push(closed_route(&subject, &message.what, &message.hint.unwrap_or_default()));
            }
            Err(error) => findings.push(unchecked(&subject, error)?),
        }
    }
    let writers: Vec<_> = streams.writers.lock().await.values().flatten().cloned().collect();
    for link in writers.iter().map(|writer| &writer.link).filter(|link| link.is_primary) {
        let subject = format!("server {}", link.node);
        match link.query::<String>(&redis::cmd("INFO")).await {
            Ok(info) => findings.extend(check_info(link, &subject, &info)),
            Err(failure) => findings.push(unchecked(&subject, failure.into())?),
        }
        link.query::<()>(redis::cmd("EVAL").arg(DRY_RUN).arg(0)).await?;
        findings.extend(check_fsync(link, &subject).await);
    }
    Ok(findings)
}

/// Turns a missing permission into a warning.
fn unchecked(subject: &str, error: SendError) -> Result<Finding, SendError> {
    if error.kind != ErrorKind::Denied {
        return Err(error);
    }
    Ok(unsafe_setting(subject, &format!("cannot check it: {}", error.message.what), "allow that command"))
}

async fn check_key(streams: &Streams, topic: &str, name: &str, subject: &str) -> Result<Option<Finding>, SendError> {
    let kind = streams.key_type(topic).await?;
    if kind != "stream" && kind != "none" {
        return Ok(Some(closed_route(
            subject,
            &format!("that key is a {kind}"),
            "rename it, or set sink.redis.stream",
        )));
    }
    let denied: String = streams.query(topic, redis::cmd("EVAL").arg(DRY_RUN).arg(1).arg(name)).await?;
    if !denied.is_empty() {
        let problem = format!("the user may not run {denied}");
        return Ok(Some(closed_route(subject, &problem, "allow the commands in docs/redis.md")));
    }
    let expires = streams.query::<i64>(topic, redis::cmd("TTL").arg(name)).await? >= 0;
    Ok(expires.then(|| unsafe_setting(subject, "it expires with all its events", "run PERSIST on it")))
}

fn check_info(link: &Link, subject: &str, info: &str) -> Vec<Finding> {
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or("");
    let mut findings = Vec::new();
    if field("maxmemory_policy").starts_with("allkeys") && field("maxmemory") != "0" {
        let warning = "it evicts whole streams when its memory is full";
        findings.push(unsafe_setting(subject, warning, "set maxmemory-policy to noeviction"));
    }
    let options = &link.options;
    let can_fail_over = field("connected_slaves") != "0" || (options.servers.nodes.len() > 1 && !link.is_cluster);
    if can_fail_over && options.replicas == 0 {
        let warning = "a failover to its replica can lose acknowledged events";
        findings.push(unsafe_setting(subject, warning, "set sink.redis.replicas"));
    }
    findings
}

async fn check_fsync(link: &Link, subject: &str) -> Option<Finding> {
    let remedy = "set appendfsync to always";
    match link.setting("appendfsync").await.filter(|_| link.options.needs_fsync)?.as_str() {
        "no" => Some(blocked(subject, "it never syncs its file", remedy)),
        "everysec" => {
            let note = format!("{} each batch of events waits up to a second for fsync", codes::DESTINATION_SLOW);
            Some(Finding::note(subject, note, remedy))
        }
        _ => None,
    }
}
