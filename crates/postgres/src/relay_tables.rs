//! The relay's own tables. They stay with the role that creates them, and a relay's role gets [`READ_AND_WRITE`].

/// Starts each file in `migrations/`, so that it runs by itself.
const CREATE_SCHEMA: &str = "CREATE SCHEMA IF NOT EXISTS walpost;\n";

/// What a relay needs on each of its tables.
pub(crate) const READ_AND_WRITE: &str = "SELECT, INSERT, UPDATE, DELETE";

/// Lets a relay advance a [sequence](crate::own_records::sequences) that a move has left behind.
pub(crate) const ADVANCE_SEQUENCE: &str = "SELECT, UPDATE";

/// The table in which `walpost.enqueue` keeps the last number of each aggregate. The function's SQL creates it.
pub(crate) const EVENT_NUMBERS: &str = "sequence";

macro_rules! migration {
    ($file:literal) => {
        include_str!(concat!("../../../migrations/", $file))
    };
}

/// A table in the schema `walpost`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RelayTable {
    /// See [`checkpoint`](crate::checkpoint).
    Checkpoint,
    /// See [`dlq`](crate::dlq).
    DeadLetter,
    /// See [`backfill`](crate::backfill).
    Backfill,
    /// The periods in which a relay has followed each outbox without a break.
    Coverage,
    /// The leases of poll mode, and its instances.
    Leases,
    /// See [`horizon`](crate::own_records::horizon).
    Horizon,
    /// The ranges of transaction IDs whose rows are proven to be published.
    CoverageRange,
    /// See [`destination`](crate::own_records::destination).
    Destination,
    /// See [`erased`](crate::own_records::erased).
    Erased,
    /// See [`history`](crate::own_records::history).
    History,
    /// See [`origin`](crate::own_records::origin).
    Origin,
    /// See [`statistics`](crate::own_records::statistics).
    Statistics,
    /// See [`dropped`](crate::own_records::dropped).
    Dropped,
    /// See [`publisher`](crate::own_records::publisher).
    Publisher,
    /// The sizes of the topic queues in the [`dlq`](crate::dlq).
    DeferredTopic,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Declaration {
    /// The tables that the migration creates, without their schema.
    pub(crate) names: &'static [&'static str],
    /// The indexes without which it is incomplete.
    pub(crate) indexes: &'static [&'static str],
    /// The sequence of its identity column.
    pub(crate) sequence: Option<&'static str>,
    /// What walpost needs it for, as a phrase that follows "to".
    pub(crate) purpose: &'static str,
    /// Whether it only protects the events. A relay publishes without it, and warns. The roles that can write the
    /// other tables get the same privileges on a new one, so that an upgrade needs no `--grant-to`.
    pub(crate) is_support: bool,
    migration: &'static str,
}

/// Columns that a later release has added to a table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Upgrade {
    pub(crate) table: &'static str,
    pub(crate) columns: &'static [&'static str],
    pub(crate) sql: &'static str,
}

pub(crate) const SETTLED_ROWS: Upgrade = Upgrade {
    table: "checkpoint",
    columns: &["settled_commit_lsn", "settled_through"],
    sql: migration!("0003_settled_rows.sql"),
};

pub(crate) const POLLER_SETTINGS: Upgrade =
    Upgrade { table: "poller", columns: &["settings"], sql: migration!("0020_poller_settings.sql") };

impl RelayTable {
    pub(crate) const ALL: [Self; 15] = [
        Self::Checkpoint,
        Self::DeadLetter,
        Self::Backfill,
        Self::Coverage,
        Self::Leases,
        Self::Horizon,
        Self::CoverageRange,
        Self::Destination,
        Self::Erased,
        Self::History,
        Self::Origin,
        Self::Statistics,
        Self::Dropped,
        Self::Publisher,
        Self::DeferredTopic,
    ];

    pub(crate) fn declaration(self) -> Declaration {
        match self {
            Self::Checkpoint => {
                essential(&["checkpoint"], "store the relay's position", migration!("0001_checkpoint.sql"))
            }
            Self::DeadLetter => Declaration {
                indexes: &["dead_letter_open", "dead_letter_marked", "dead_letter_ended"],
                sequence: Some("dead_letter_id_seq"),
                ..essential(&["dead_letter"], "keep rows that cannot be delivered", migration!("0004_dead_letter.sql"))
            },
            Self::DeferredTopic => Declaration {
                indexes: &[
                    "dead_letter_by_topic",
                    "dead_letter_dropping",
                    "dead_letter_by_key",
                    "dead_letter_marked_by_key",
                ],
                ..support(
                    &["deferred_topic"],
                    "let any number of events wait for one topic",
                    migration!("0028_deferred_topic.sql"),
                )
            },
            Self::Backfill => essential(&["backfill"], "resume a backfill", migration!("0005_backfill.sql")),
            Self::Coverage => essential(&["coverage"], "prune published rows", migration!("0006_coverage.sql")),
            Self::Leases => {
                essential(&["lease", "poller"], "share the work between instances", migration!("0010_leases.sql"))
            }
            Self::Horizon => {
                support(&["horizon"], "find the rows of a gap by their transaction IDs", migration!("0012_horizon.sql"))
            }
            Self::CoverageRange => Declaration {
                sequence: Some("coverage_range_id_seq"),
                ..support(
                    &["coverage_range"],
                    "prune after a repair, an update or an attached partition",
                    migration!("0013_coverage_range.sql"),
                )
            },
            Self::Destination => support(&["destination"], "notice a changed sink", migration!("0014_destination.sql")),
            Self::Erased => support(&["erased"], "keep erased events unpublished", migration!("0015_erased.sql")),
            Self::History => Declaration {
                sequence: Some("history_id_seq"),
                ..support(&["history"], "keep an audit trail", migration!("0022_history.sql"))
            },
            Self::Origin => support(&["origin"], "keep its proof through a failover", migration!("0024_origin.sql")),
            Self::Statistics => {
                support(&["statistics"], "notice a reset of the statistics", migration!("0025_statistics.sql"))
            }
            Self::Dropped => support(&["dropped"], "keep dropped events unpublished", migration!("0026_dropped.sql")),
            Self::Publisher => {
                support(&["publisher"], "notice a changed mode or a copied relay", migration!("0027_publisher.sql"))
            }
        }
    }

    /// Returns its name, without the schema.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.declaration().names.first().copied().unwrap_or_default()
    }

    /// Returns what walpost needs it for, as a phrase that follows "to".
    #[must_use]
    pub fn purpose(self) -> &'static str {
        self.declaration().purpose
    }

    /// Returns the names of all tables, without their schema.
    pub(crate) fn all_names() -> Vec<&'static str> {
        Self::ALL.iter().flat_map(|table| table.declaration().names).copied().collect()
    }

    /// Returns the qualified names of its tables.
    pub(crate) fn qualified_names(self) -> Vec<String> {
        self.declaration().names.iter().map(|name| format!("walpost.{name}")).collect()
    }

    /// Returns the statements that create it, with all columns of this release.
    pub(crate) fn sql(self) -> String {
        let sql = without_schema(self.declaration().migration);
        if self == Self::Leases { format!("{sql}\n{}", POLLER_SETTINGS.sql) } else { sql }
    }
}

fn essential(names: &'static [&'static str], purpose: &'static str, migration: &'static str) -> Declaration {
    Declaration { names, indexes: &[], sequence: None, purpose, is_support: false, migration }
}

fn support(names: &'static [&'static str], purpose: &'static str, migration: &'static str) -> Declaration {
    Declaration { is_support: true, ..essential(names, purpose, migration) }
}

/// Returns a file of `migrations/` for use in a plan, which creates the schema in a step of its own. `CREATE SCHEMA`
/// needs the CREATE privilege on the database even if the schema exists.
pub(crate) fn without_schema(migration: &str) -> String {
    migration.replace(CREATE_SCHEMA, "")
}
