//! The keys for pruning and reconciliation.

use toml::de::DeTable;

use super::{Key, Section, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Millis, Names, Text, Value};

section! {
    /// Removal of published rows from the outbox tables. See `docs/retention.md`. `walpost prune` also uses `archive`,
    /// `archive_key_file`, `batch_rows` and `pause_ms`.
    "[retention]" Retention {
        /// Makes the running relay remove published rows once they have this age, such as `"7d"`. With `"published"`,
        /// it removes them as soon as it can. Removed rows are unavailable to `repair --fill` and `reconcile`.
        older_than: Option<Text> = None, "\"7d\"" | "\"published\"";
        /// An existing directory. Rows are written there as compressed JSON Lines before they are removed.
        archive: Option<Text> = None, "\"/var/lib/walpost/archive\"" | "\"/srv/archive\"";
        /// A file with a key (32 bytes as base64 or hex) that encrypts new archives. See `docs/personal-data.md`.
        archive_key_file: Option<Text> = None,
            "\"/run/secrets/keys/2026-12.key\"" | "\"/run/secrets/keys/2027-01.key\"";
        /// The time between two rounds of pruning; at least 1000. Defaults to a tenth of `older_than`, within ten
        /// seconds (15 minutes with `archive`) and one hour. Without an index on the time column, each round reads the
        /// whole table.
        interval_ms: Option<Millis> = None, "60000" | "10000";
        /// The number of rows that one transaction deletes; at most 100,000.
        batch_rows: u64 = 5_000, "1000" | "5000";
        /// The pause between two batches. Raise it to put less load on the primary and the database replicas.
        pause_ms: Millis = Millis(50), "500" | "50";
    }
}

section! {
    /// Makes the running relay compare the outbox tables with the topics, as `walpost reconcile` does. It only reports
    /// differences, in its log, metrics and status. See `docs/retention.md`.
    "[reconcile]" Reconcile {
        /// The time between two comparisons; at least 1000. Without it, the relay does not compare.
        interval_ms: Option<Millis> = None, "3600000" | "600000";
        /// How far back each comparison reaches. Defaults to twice `interval_ms`, and at least one hour.
        window_ms: Option<Millis> = None, "86400000" | "7200000";
        /// How far a row's time may be from its record's timestamp.
        margin_ms: Millis = Millis(300_000), "900000" | "300000";
        /// The results that are counted, but are no differences: `duplicated`, `unknown`, `unverifiable` or `altered`.
        ignore: Names = Names(vec!["duplicated".to_owned()]), "[\"duplicated\", \"unknown\"]" | "[]";
    }
}
