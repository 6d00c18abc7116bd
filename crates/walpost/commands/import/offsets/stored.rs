//! Parses offsets as Kafka Connect stores them: JSON values under keys of the form `["connector",{"server":"prefix"}]`.

use serde_json::{Map, Value};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;

use super::invalid;
use super::java::Pairs;

/// A stored offset of Debezium's PostgreSQL connector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Offset {
    /// `lsn_commit`: the end of the last complete transaction.
    commit: Option<Lsn>,
    /// `lsn_proc`: the LSN of the last message that the connector processed.
    processed: Option<Lsn>,
    /// `messageType`: the type of that message, such as `INSERT` or `COMMIT`.
    message: Option<String>,
    /// `lsn_events_processed`: the number of changes read at that LSN.
    events: Option<u64>,
    /// `snapshot`: whether the offset belongs to a snapshot record.
    is_of_snapshot: bool,
}

/// How far the connector had published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resume {
    /// Exactly the transactions before this LSN are published.
    At(Lsn),
    /// The transactions before `commit` are published, as are the next transaction's rows up to `row`.
    Within {
        /// The end of the last complete transaction.
        commit: Lsn,
        /// The LSN of the last published row.
        row: Lsn,
        /// The number of changes read at that LSN, if known.
        events: Option<u64>,
    },
}

impl Resume {
    /// Returns the end of the last complete transaction.
    pub(super) fn commit(self) -> Lsn {
        match self {
            Self::At(commit) | Self::Within { commit, .. } => commit,
        }
    }
}

/// Finds the connector's offset by `topic.prefix`, and by name if several connectors share the prefix.
///
/// # Errors
/// The offset is missing, ambiguous or malformed.
pub(super) fn find(pairs: &Pairs, connector: &str, prefix: &str) -> Result<Offset, Problem> {
    let mut found = Vec::new();
    let mut seen = Vec::new();
    for (key, value) in pairs {
        let Some((name, server)) = serde_json::from_slice(key).ok().and_then(|key| owner(&key)) else { continue };
        if server == prefix {
            found.push((name.clone(), value.as_deref()));
        }
        seen.push(format!("{name} ({server})"));
    }
    if found.len() > 1 {
        found.retain(|(name, _)| name == connector);
    }
    match found.as_slice() {
        [(_, Some(value))] => Offset::parse(value),
        [(name, None)] => Err(invalid(format!("the offset of connector {name:?} was reset"))),
        [] if seen.is_empty() => Err(invalid("found no offset of any Debezium connector")),
        [] => Err(invalid(format!(
            "found no offset for connector {connector:?} with topic.prefix {prefix:?}, only for {}",
            seen.join(", ")
        ))),
        _ => Err(invalid(format!("found several offsets for connector {connector:?}"))),
    }
}

/// Extracts the connector's name and `topic.prefix` from a key.
fn owner(key: &Value) -> Option<(String, String)> {
    let [name, partition] = unwrapped(key).as_array()?.as_slice() else { return None };
    let server = partition.as_object()?.get("server")?;
    Some((name.as_str()?.to_owned(), server.as_str()?.to_owned()))
}

/// Removes the `schema` and `payload` envelope, which old workers added by default.
fn unwrapped(value: &Value) -> &Value {
    match value.as_object() {
        Some(members) if members.len() == 2 && members.contains_key("schema") => {
            members.get("payload").unwrap_or(value)
        }
        _ => value,
    }
}

impl Offset {
    fn parse(value: &[u8]) -> Result<Self, Problem> {
        let value: Value =
            serde_json::from_slice(value).map_err(|error| invalid("the offset is not valid JSON").cause(error))?;
        let members = unwrapped(&value).as_object().ok_or_else(|| invalid("the offset is not a JSON object"))?;
        let snapshot = members.get("snapshot");
        Ok(Self {
            commit: lsn(members, "lsn_commit")?,
            processed: lsn(members, "lsn_proc")?,
            message: members.get("messageType").and_then(Value::as_str).map(str::to_owned),
            events: members.get("lsn_events_processed").and_then(Value::as_u64),
            is_of_snapshot: snapshot.is_some_and(|snapshot| !matches!(snapshot, Value::Null | Value::Bool(false))),
        })
    }

    /// Returns how far the connector had published.
    ///
    /// # Errors
    /// The offset does not give a reliable position.
    pub(super) fn resume(&self) -> Result<Resume, Problem> {
        if self.is_of_snapshot {
            return Err(invalid("the offset belongs to a snapshot, which precedes the slot's position"));
        }
        let Some(commit) = self.commit else {
            let cause = "Debezium 1.4 or earlier wrote it, or nothing was streamed yet";
            return Err(invalid("the offset has no lsn_commit").cause(cause));
        };
        let Some(row) = self.processed else { return Ok(Resume::At(commit)) };
        let is_between = match self.message.as_deref() {
            // For a heartbeat or a transaction metadata record, the last thing processed was a COMMIT.
            Some("BEGIN" | "COMMIT") | None => true,
            // A transactional message follows a row or the previous COMMIT. A non-transactional one counts as a COMMIT.
            Some("MESSAGE") => row == commit,
            // A row's WAL record can start where the previous commit ends. The LSNs are then equal, but the row is
            // published.
            Some(_) => false,
        };
        Ok(if is_between { Resume::At(commit) } else { Resume::Within { commit, row, events: self.events } })
    }
}

fn lsn(members: &Map<String, Value>, name: &str) -> Result<Option<Lsn>, Problem> {
    match members.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(number) => {
            let lsn = number.as_u64().or_else(|| number.as_i64().map(i64::cast_unsigned));
            lsn.filter(|lsn| *lsn > 0)
                .map(Lsn::new)
                .map(Some)
                .ok_or_else(|| invalid(format!("the offset has an invalid {name}")).cause(number))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = br#"["orders",{"server":"app"}]"#;

    fn found(pairs: &[(&[u8], Option<&str>)], connector: &str, prefix: &str) -> Result<Offset, Problem> {
        let pairs: Pairs =
            pairs.iter().map(|(key, value)| (key.to_vec(), value.map(|value| value.as_bytes().to_vec()))).collect();
        find(&pairs, connector, prefix)
    }

    #[test]
    fn derives_the_resume_point_from_an_offset() {
        let within = |row, events| Ok(Resume::Within { commit: Lsn::new(100), row: Lsn::new(row), events });
        for (value, expected) in [
            (
                r#"{"lsn_proc":120,"lsn_commit":100,"lsn":120,"txId":7,"ts_usec":1,"messageType":"INSERT"}"#,
                within(120, None),
            ),
            (r#"{"lsn_proc":100,"lsn_commit":100,"lsn":100,"messageType":"INSERT"}"#, within(100, None)),
            (
                r#"{"lsn_proc":120,"lsn_commit":100,"messageType":"UPDATE","lsn_events_processed":3}"#,
                within(120, Some(3)),
            ),
            (r#"{"lsn_proc":100,"lsn_commit":100,"lsn":100,"messageType":"COMMIT"}"#, Ok(Resume::At(Lsn::new(100)))),
            (r#"{"lsn_proc":100,"lsn_commit":100,"lsn":110,"messageType":"BEGIN"}"#, Ok(Resume::At(Lsn::new(100)))),
            (r#"{"lsn_proc":100,"lsn_commit":100,"messageType":"MESSAGE"}"#, Ok(Resume::At(Lsn::new(100)))),
            (r#"{"lsn_proc":110,"lsn_commit":100,"messageType":"MESSAGE"}"#, within(110, None)),
            (r#"{"schema":null,"payload":{"lsn_commit":100,"lsn":110}}"#, Ok(Resume::At(Lsn::new(100)))),
        ] {
            let offset = found(&[(KEY, Some(value))], "orders", "app").unwrap();
            assert_eq!(offset.resume(), expected, "{value}");
        }
    }

    #[test]
    fn rejects_incomplete_and_malformed_offsets() {
        for (value, word) in [
            (r#"{"lsn":100,"snapshot":"INITIAL","last_snapshot_record":true}"#, "snapshot"),
            (r#"{"lsn":100,"snapshot":true}"#, "snapshot"),
            (r#"{"lsn_proc":120}"#, "lsn_commit"),
        ] {
            let offset = found(&[(KEY, Some(value))], "orders", "app").unwrap();
            assert!(offset.resume().unwrap_err().to_string().contains(word), "{value}");
        }
        for value in ["[]", "x", r#"{"lsn_commit":"7"}"#, r#"{"lsn_commit":0}"#] {
            assert!(found(&[(KEY, Some(value))], "orders", "app").is_err(), "{value}");
        }
    }

    #[test]
    fn finds_an_offset_by_prefix_then_by_name() {
        let good = Some(r#"{"lsn_commit":100}"#);
        let wrapped: &[u8] = br#"{"schema":null,"payload":["orders",{"server":"app"}]}"#;
        assert!(found(&[(KEY, good)], "renamed", "app").is_ok());
        assert!(found(&[(wrapped, good)], "orders", "app").is_ok());
        let other: &[u8] = br#"["other",{"server":"app"}]"#;
        assert!(found(&[(other, None), (KEY, good), (b"junk", good)], "orders", "app").is_ok());
        for (pairs, word) in
            [(vec![], "no offset"), (vec![(KEY, None)], "reset"), (vec![(KEY, good), (KEY, good)], "several")]
        {
            let error = found(&pairs, "orders", "app").unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        }
        assert!(found(&[(KEY, good)], "orders", "other").unwrap_err().to_string().contains("orders (app)"));
    }
}
