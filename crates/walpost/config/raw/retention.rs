//! The keys for pruning.

use toml::de::DeTable;

use super::{Key, Section, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Millis, Text, Value};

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
        /// seconds and one hour. Without an index on the time column, each round reads the whole table.
        interval_ms: Option<Millis> = None, "60000" | "10000";
        /// The number of rows that one transaction deletes; at most 100,000.
        batch_rows: u64 = 5_000, "1000" | "5000";
        /// The pause between two batches. Raise it to put less load on the database and its standbys.
        pause_ms: Millis = Millis(50), "500" | "50";
    }
}
