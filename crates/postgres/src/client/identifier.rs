//! Quotes names and values for SQL, so that no statement interpolates raw text.
//!
//! Identifiers are always quoted, so `"Order.Outbox"` and `order` work as well as `orders`. A literal means
//! the same under any setting of `standard_conforming_strings`.

use std::fmt;

pub use postgres_protocol::escape::{escape_identifier as quote_identifier, escape_literal as quote_literal};
use walpost_core::table::TableName;

/// Returns the quoted, schema-qualified name of a table.
#[must_use]
pub fn quote_table(name: &TableName) -> String {
    format!("{}.{}", quote_identifier(&name.schema), quote_identifier(&name.table))
}

/// A valid replication slot name: 1 to 63 characters from `a-z`, `0-9` and `_` (`ReplicationSlotValidateName` in
/// PostgreSQL).
///
/// The name goes into START_REPLICATION unescaped, so it is validated before connecting.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SlotName(String);

/// An invalid replication slot name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{name}\" is not a valid replication slot name: {rule}")]
pub struct SlotNameError {
    name: String,
    rule: &'static str,
}

impl SlotName {
    /// The maximum length in bytes (`NAMEDATALEN - 1`).
    pub(crate) const MAX_LENGTH: usize = 63;

    /// Validates a slot name by PostgreSQL's rules.
    ///
    /// # Errors
    /// The name is empty, too long, or has a character that is not allowed.
    pub fn new(name: impl Into<String>) -> Result<Self, SlotNameError> {
        let name = name.into();
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        let rule = if name.is_empty() {
            "it is empty"
        } else if name.len() > Self::MAX_LENGTH {
            "it is longer than 63 bytes"
        } else if !name.bytes().all(is_allowed) {
            "only lower-case letters, digits and the underscore are allowed"
        } else {
            return Ok(Self(name));
        };
        Err(SlotNameError { name, rule })
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SlotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for SlotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// Returns a DO statement whose quotes no name in it can end.
pub(crate) fn do_block(variables: &str, statements: &str) -> String {
    let declare = if variables.is_empty() { String::new() } else { format!("DECLARE\n{variables}\n") };
    let body = format!("\n{declare}BEGIN\n{statements};\nEND\n");
    let mut quote = "$walpost$".to_owned();
    while body.contains(&quote) {
        quote.insert(1, '_');
    }
    format!("DO {quote}{body}{quote}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_always_quoted_and_quotes_doubled() {
        for (name, quoted) in [
            ("outbox", "\"outbox\""),
            ("Order.Outbox", "\"Order.Outbox\""),
            ("a\"b", "\"a\"\"b\""),
            ("MyPub,x", "\"MyPub,x\""),
            ("", "\"\""),
        ] {
            assert_eq!(quote_identifier(name), quoted);
        }
    }

    #[test]
    fn literals_survive_quotes_and_backslashes() {
        for (text, quoted) in [("a", "'a'"), ("a'b", "'a''b'"), ("a\\b", " E'a\\\\b'"), ("'\\", " E'''\\\\'")] {
            assert_eq!(quote_literal(text), quoted);
        }
    }

    #[test]
    fn validates_slot_names_like_postgresql() {
        for name in ["walpost", "a", "0_1", &"x".repeat(63)] {
            assert_eq!(SlotName::new(name).expect(name).as_str(), name);
        }
        for name in ["", "Walpost", "wal-post", "wal post", "walpöst", "a;b", "a'b", &"x".repeat(64)] {
            let error = SlotName::new(name).expect_err(name);
            assert!(error.to_string().starts_with(&format!("\"{name}\" is not a valid replication slot name: ")));
        }
    }
}
