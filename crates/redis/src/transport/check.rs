//! Finds the keys that cannot be streams, and the settings that lose acknowledged entries.

use std::collections::BTreeSet;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_sink::{ErrorKind, SHORT_RETENTION_SECONDS, SendError, blocked, closed_route, unsafe_setting, untested};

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
    if (1..SHORT_RETENTION_SECONDS * 1000).contains(&options.max_age_ms) {
        findings.push(unsafe_setting(
            "sink.redis.max_age_ms",
            "it drops events within a day, even unread ones",
            "set it to 86400000 or more",
        ));
    }
    for name in topics.iter().flat_map(|topic| options.stream.all_for_topic(topic)).collect::<BTreeSet<_>>() {
        let subject = Subject::other(format!("stream {name}"));
        match check_key(streams, &name, &subject).await {
            Ok(finding) => findings.extend(finding),
            Err(SendError { kind: ErrorKind::RouteClosed, message }) => {
                findings.push(closed_route(&subject, &message.message_with_cause(), message.hint));
            }
            Err(error) => findings.push(unchecked(&subject, error)?),
        }
    }
    let writers: Vec<_> = streams.writers.lock().await.values().flatten().cloned().collect();
    for link in writers.iter().map(|writer| &writer.link).filter(|link| link.is_primary) {
        findings.extend(check_server(link).await?);
        link.query::<()>(redis::cmd("EVAL").arg(DRY_RUN).arg(0)).await?;
    }
    // A replica becomes the primary with its own settings.
    for node in options.servers.nodes.iter().filter(|node| **node != streams.first.link.node) {
        match Link::open(&streams.options, node).await {
            Ok(link) if link.is_primary => {}
            Ok(link) => findings.extend(check_server(&link).await?),
            Err(error) => {
                let warning =
                    format!("the relay could not follow a failover to it: {}", error.message.message_with_cause());
                findings.push(unsafe_setting(
                    Subject::other(format!("server {node}")),
                    &warning,
                    "start it, or correct its users",
                ));
            }
        }
    }
    Ok(findings)
}

async fn check_server(link: &Link) -> Result<Vec<Finding>, SendError> {
    let subject = Subject::other(format!("server {}", link.node));
    let mut findings = match link.query::<String>(&redis::cmd("INFO")).await {
        Ok(info) => check_info(link, &subject, &info),
        Err(failure) => vec![unchecked(&subject, failure.into())?],
    };
    findings.extend(check_fsync(link, &subject).await);
    Ok(findings)
}

/// Turns a missing permission into a warning.
fn unchecked(subject: &Subject, error: SendError) -> Result<Finding, SendError> {
    if error.kind != ErrorKind::Denied {
        return Err(error);
    }
    Ok(unsafe_setting(
        subject,
        &format!("cannot check it: {}", error.message.message_with_cause()),
        "allow that command",
    ))
}

async fn check_key(streams: &Streams, name: &str, subject: &Subject) -> Result<Option<Finding>, SendError> {
    let kind = streams.key_type(name).await?;
    if kind != "stream" && kind != "none" {
        return Ok(Some(closed_route(
            subject,
            &format!("that key is a {kind}"),
            "rename it, or set sink.redis.stream",
        )));
    }
    let denied = denied_commands(streams, name).await?;
    if !denied.is_empty() {
        return Ok(Some(denial(subject, &denied)));
    }
    let expires = streams.query::<i64>(name, redis::cmd("TTL").arg(name)).await? >= 0;
    Ok(expires.then(|| unsafe_setting(subject, "it expires with all its events", "run PERSIST on it")))
}

fn check_info(link: &Link, subject: &Subject, info: &str) -> Vec<Finding> {
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or("");
    let mut findings = Vec::new();
    if field("maxmemory_policy").starts_with("allkeys") && field("maxmemory") != "0" {
        let warning = "it evicts whole streams when its memory is full";
        findings.push(unsafe_setting(subject, warning, "set maxmemory-policy to noeviction"));
    }
    let options = &link.options;
    if options.needs_fsync && field("aof_enabled") == "0" {
        findings.push(unsafe_setting(subject, "it has no append-only file", "set appendonly to yes"));
    }
    let listed = if link.is_cluster { 0 } else { options.servers.nodes.len() as u64 - 1 };
    let replicas = field("connected_slaves").parse().unwrap_or(0).max(listed);
    if link.is_primary && options.replicas.is_some_and(|fixed| fixed < replicas) {
        let warning = "a failover to its replica can lose acknowledged events, even a planned one";
        findings.push(unsafe_setting(subject, warning, format!("set sink.redis.replicas to {replicas}, or remove it")));
    }
    findings
}

async fn check_fsync(link: &Link, subject: &Subject) -> Option<Finding> {
    let remedy = "set appendfsync to always";
    match link.setting("appendfsync").await.filter(|_| link.options.needs_fsync)?.as_str() {
        "no" => Some(blocked(subject, "it never syncs its file", remedy)),
        "everysec" => {
            let note = "each batch of events waits up to a second for fsync";
            Some(Finding::note(codes::DESTINATION_SLOW, subject, note, remedy))
        }
        _ => None,
    }
}

/// Tests the commands with a sample stream. A user who may not even append to it may still be right for the real ones.
pub(super) async fn of_prefixes(streams: &Streams, prefixes: &[String]) -> Result<Vec<Finding>, SendError> {
    let Some(prefix) = prefixes.first() else { return Ok(Vec::new()) };
    let name = streams.options.stream.all_for_topic(prefix).swap_remove(0);
    Ok(vec![match denied_commands(streams, &name).await {
        Ok(denied) if !denied.is_empty() && !denied.contains("XADD") => denial(&"sink.redis".into(), &denied),
        _ => untested("sink.redis", "no topic is known yet, so no stream was checked", ""),
    }])
}

async fn denied_commands(streams: &Streams, name: &str) -> Result<String, SendError> {
    streams
        .query(
            name,
            redis::cmd("EVAL")
                .arg(DRY_RUN)
                .arg(1)
                .arg(name)
                .arg(streams.options.max_age_ms)
                .arg(streams.options.max_length),
        )
        .await
}

fn denial(subject: &Subject, commands: &str) -> Finding {
    let hint = "give the user the ACL in `walpost man --read redis`, with a key pattern that matches the stream";
    closed_route(subject, &format!("the user may not run {commands}"), hint)
}
