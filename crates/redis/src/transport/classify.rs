//! Decides what an error means.

use std::fmt;

use redis::{FromRedisValue, Value};
use walpost_sink::{ErrorKind, Node, SendError};

#[derive(Clone)]
pub(super) enum Failure {
    /// Another node of the cluster owns the key.
    Moved(Node),
    Final(SendError),
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        Self::Final(error)
    }
}

impl From<Failure> for SendError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Moved(node) => lost(&node, &"a command without a key was redirected"),
            Failure::Final(error) => error,
        }
    }
}

pub(super) fn lost(node: &Node, cause: &dyn fmt::Display) -> SendError {
    SendError::new(ErrorKind::Unreachable, format!("the connection to {node} failed")).cause(cause)
}

/// Converts a reply. The client's own conversion error is not used, because it quotes the reply.
pub(super) fn reply<T: FromRedisValue>(node: &Node, value: Value) -> Result<T, Failure> {
    match value {
        Value::ServerError(error) => Err(server_error(node, error.code(), error.details().unwrap_or_default())),
        value => T::from_redis_value(value).map_err(|_| lost(node, &"a reply has an unexpected form").into()),
    }
}

fn server_error(node: &Node, code: &str, details: &str) -> Failure {
    if let Some(owner) = redirect(node, details).filter(|_| code == "MOVED") {
        return Failure::Moved(owner);
    }
    // The error for an unknown command repeats its arguments, which may be a password or a payload.
    let details = details.split(", with args").next().unwrap_or_default();
    let details = details.rsplit_once(" script: ").map_or(details, |(cause, _)| cause).trim_end_matches('.');
    let (kind, hint) = match code {
        "WRONGTYPE" => (ErrorKind::RouteClosed, "rename that key, or set sink.redis.stream"),
        "NOPERM" if !details.contains("' command") => (ErrorKind::RouteClosed, "add the stream to the user's keys"),
        "NOPERM" => (ErrorKind::Denied, "allow the commands in `walpost man --read redis`"),
        "ERR" if details.contains("ACL") => (ErrorKind::Denied, "allow the commands in `walpost man --read redis`"),
        "WRONGPASS" | "NOAUTH" | "DENIED" => (ErrorKind::Denied, "check the user and the password"),
        "ERR" if details.contains("WAITAOF") && !details.contains("replica instances") => (
            ErrorKind::Denied,
            "use Redis 7.2 or later with appendonly yes, or accept the risk with sink.redis.fsync = false",
        ),
        "ERR" if details.starts_with("unknown command") && details.to_uppercase().contains("WAIT") => (
            ErrorKind::Denied,
            "the service cannot wait for its replicas. If it replicates each write itself, or you accept the risk, set \
             sink.redis.replicas = 0",
        ),
        "ERR" if details.starts_with("unknown command") => (ErrorKind::Denied, "use Redis 7.0 or later with scripting"),
        "ERR" if details.starts_with("DB index") || details.starts_with("SELECT") => {
            (ErrorKind::Denied, "correct or remove the database's number in the URL's path")
        }
        "READONLY" | "MASTERDOWN" | "CLUSTERDOWN" => (ErrorKind::Unreachable, "the relay looks for the new primary"),
        "OOM" => (ErrorKind::Temporary, "trim the entries that all consumers have read, or raise maxmemory"),
        "ASK" | "TRYAGAIN" => (ErrorKind::Temporary, "the relay resumes when the slot's migration is finished"),
        _ => (ErrorKind::Temporary, "see the server's log"),
    };
    SendError::new(kind, format!("{node} answered {code} {details}")).hint(hint).into()
}

/// Parses `SLOT HOST:PORT`. An empty host is that of the current node, and an IPv6 address has no brackets.
fn redirect(current: &Node, details: &str) -> Option<Node> {
    let (host, port) = details.split_once(' ')?.1.rsplit_once(':')?;
    let host = if host.is_empty() { &current.host } else { host };
    let port = port.parse().ok()?;
    Node::parse(&format!("[{host}]"), port).or_else(|| Node::parse(host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_every_form_of_a_redirect_and_quotes_no_argument() {
        let node = Node::parse("here", 1).unwrap();
        for (details, owner) in [("7 there:2", "there:2"), ("7 :2", "here:2"), ("7 ::1:2", "[::1]:2")] {
            assert_eq!(redirect(&node, details).unwrap().to_string(), owner);
        }
        let error: SendError = server_error(&node, "ERR", "unknown command 'HELLO', with args: 'hunter2'").into();
        assert!(error.kind == ErrorKind::Denied && !error.message.to_string().contains("hunter2"));
    }
}
