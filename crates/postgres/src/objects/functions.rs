//! The functions in the schema `walpost`.

use walpost_core::router::outbox::Outbox;

use super::Owner;

/// The name of each function that inserts into an outbox starts with this.
pub(crate) const ENQUEUE: &str = "enqueue";

/// The functions of one migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Functions {
    /// `walpost.json_text`.
    Json,
    /// Those that add daily partitions.
    Partitions,
    /// Those that drop a partition without reading it under a lock. Their SQL gives them the owner of
    /// [`Self::Partitions`].
    PartitionDrop,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Declaration {
    /// The functions, without their schema. The first one shows whether all exist.
    pub(crate) names: &'static [&'static str],
    /// The sequence that they use.
    pub(crate) sequence: Option<&'static str>,
    /// What they do, as a phrase that follows "that".
    pub(crate) purpose: &'static str,
    pub(crate) sql: &'static str,
    pub(crate) owner: Owner,
    /// The functions on which a relay's role needs EXECUTE, because `PUBLIC` lacks it.
    pub(crate) called_by_relay: &'static [&'static str],
}

impl Functions {
    pub(crate) const ALL: [Self; 3] = [Self::Json, Self::Partitions, Self::PartitionDrop];

    pub(crate) fn declaration(self) -> Declaration {
        match self {
            Self::Json => Declaration {
                names: &["json_text", "utf8_text"],
                sequence: None,
                purpose: "read JSON fields in SQL",
                sql: include_str!("../../../../migrations/0021_json_text.sql"),
                // They run with the relay's privileges.
                owner: Owner::Creator,
                called_by_relay: &[],
            },
            Self::Partitions => Declaration {
                names: &["add_partitions", "drop_partition"],
                sequence: None,
                purpose: "maintain partitions",
                sql: include_str!("../../../../migrations/0008_partition_functions.sql"),
                owner: Owner::Application,
                called_by_relay: &["add_partitions", "drop_partition"],
            },
            Self::PartitionDrop => Declaration {
                names: &["watch_partition", "drop_watched_partition", "droppable_from", "count_partition_write"],
                sequence: Some("partition_writes"),
                purpose: "drop expired partitions",
                sql: include_str!("../../../../migrations/0016_partition_drop.sql"),
                owner: Owner::Application,
                called_by_relay: &["watch_partition", "drop_watched_partition"],
            },
        }
    }

    /// Returns the name of the function that shows whether all exist.
    pub(crate) fn name(self) -> &'static str {
        self.declaration().names.first().copied().unwrap_or_default()
    }
}

/// Returns the name of an outbox's function in the schema `walpost`.
pub(crate) fn enqueue_name(outbox: &Outbox) -> &str {
    outbox.router.mapping().enqueue_function.as_deref().unwrap_or(ENQUEUE)
}
