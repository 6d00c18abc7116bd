//! What code needs to know about an entry of the audit trail. The entry's subject says the same to a person.

use serde::{Deserialize, Serialize};

use crate::client::identifier::quote_literal;

/// The member of an entry's progress that has its facts.
pub(super) const MEMBER: &str = "facts_1";

/// The facts of one entry. The names are part of a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Facts {
    /// A prune may have removed rows.
    Prune {
        /// The qualified name of the table.
        table: String,
    },
    /// A backfill has finished.
    Backfill {
        /// The qualified name of the table.
        table: String,
        /// The hash of its `where`, which may name a key.
        condition: Option<String>,
    },
    /// A topic without subscribers may have discarded events.
    Discarded {
        /// The topic.
        topic: String,
        /// A time before the first of those events, in microseconds since 2000.
        since: i64,
    },
    /// An operator has removed a relay, and has accepted the loss of its unpublished events.
    AcceptedLoss {
        /// The relay's slot or polled table, as in `walpost.destination`.
        source: String,
    },
}

/// Returns an SQL expression for a progress that has only these facts.
pub(super) fn progress_with(facts: Option<&Facts>) -> String {
    match facts {
        Some(facts) => format!("{}::jsonb", quote_literal(&serde_json::json!({ MEMBER: facts }).to_string())),
        None => "NULL::jsonb".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_version_1() {
        let table = || "public.outbox".to_owned();
        for (stored, expected) in [
            (r#"{"prune": {"table": "public.outbox"}}"#, Facts::Prune { table: table() }),
            (
                r#"{"backfill": {"table": "public.outbox", "condition": "1f"}}"#,
                Facts::Backfill { table: table(), condition: Some("1f".to_owned()) },
            ),
            (r#"{"discarded": {"topic": "a", "since": 7}}"#, Facts::Discarded { topic: "a".to_owned(), since: 7 }),
            (r#"{"accepted_loss": {"source": "slot a"}}"#, Facts::AcceptedLoss { source: "slot a".to_owned() }),
        ] {
            assert_eq!(serde_json::from_str::<Facts>(stored).unwrap(), expected);
        }
    }
}
