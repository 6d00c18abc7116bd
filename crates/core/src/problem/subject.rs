//! What a problem is about.

use std::fmt;
use std::sync::Arc;

use crate::table::TableName;

/// The object that a problem is about. Its text is a field of the log and of `/readyz`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Subject {
    /// The relay as a whole. Its text is empty.
    #[default]
    Relay,
    /// An outbox.
    Outbox(Arc<TableName>),
    /// A part of an outbox, such as one of its headers.
    InOutbox(Arc<PartOfOutbox>),
    /// A Kafka topic.
    Topic(Arc<str>),
    /// A publication.
    Publication(Arc<str>),
    /// A role of the database.
    Role(Arc<str>),
    /// A key of the configuration, a setting of the server, or another object with a fixed name.
    Key(&'static str),
    /// Any other object, and each subject that another process has reported.
    Other(Arc<str>),
}

/// A part of an outbox.
#[derive(Debug, PartialEq, Eq)]
pub struct PartOfOutbox {
    table: TableName,
    name: String,
}

impl Subject {
    /// Returns the subject for an outbox.
    #[must_use]
    pub fn outbox(table: &TableName) -> Self {
        Self::Outbox(Arc::new(table.clone()))
    }

    /// Returns the subject for a part of an outbox.
    pub fn in_outbox(table: &TableName, name: impl Into<String>) -> Self {
        Self::InOutbox(Arc::new(PartOfOutbox { table: table.clone(), name: name.into() }))
    }

    /// Returns the subject for a Kafka topic.
    #[must_use]
    pub fn topic(name: &str) -> Self {
        Self::Topic(name.into())
    }

    /// Returns the subject for an object that has no variant of its own.
    pub fn other(name: impl fmt::Display) -> Self {
        let name = name.to_string();
        if name.is_empty() { Self::Relay } else { Self::Other(name.into()) }
    }

    /// Returns whether it is the relay as a whole.
    #[must_use]
    pub fn is_relay(&self) -> bool {
        *self == Self::Relay
    }

    /// Returns whether both are the same object. A subject from another process has only its text.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Other(one), Self::Other(other)) => one == other,
            (Self::Other(text), typed) | (typed, Self::Other(text)) => **text == typed.to_string(),
            _ => self == other,
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Relay => Ok(()),
            Self::Outbox(table) => write!(f, "outbox {table}"),
            Self::InOutbox(part) => write!(f, "outbox {}, {}", part.table, part.name),
            Self::Topic(name) => write!(f, "topic \"{name}\""),
            Self::Publication(name) => write!(f, "publication \"{name}\""),
            Self::Role(name) => write!(f, "role \"{name}\""),
            Self::Key(name) => f.write_str(name),
            Self::Other(name) => f.write_str(name),
        }
    }
}

/// A literal names a key, and an empty one stands for the relay.
impl From<&'static str> for Subject {
    fn from(key: &'static str) -> Self {
        if key.is_empty() { Self::Relay } else { Self::Key(key) }
    }
}

impl From<&Self> for Subject {
    fn from(subject: &Self) -> Self {
        subject.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_from_another_process_is_the_same_object() {
        let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
        for subject in [Subject::Relay, Subject::outbox(&table), Subject::topic("a"), "source.url".into()] {
            let reported = Subject::other(&subject);
            assert!(subject.is_same(&reported) && reported.is_same(&subject), "{subject}");
            assert!(!reported.is_same(&Subject::in_outbox(&table, "header a")), "{subject}");
        }
    }
}
