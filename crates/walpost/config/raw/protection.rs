//! The keys that protect the relay's memory, the brokers and the database.

use toml::de::DeTable;

use super::{Key, Section, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Properties, Size, Value};

section! {
    /// Upper limits on the publishing rate, and on the pending records, which walpost has read but the sink has not
    /// acknowledged. The latter bound the relay's memory use. walpost reads only as far ahead as the sink needs. That
    /// is 5,000 records, plus up to 27,500 for many partitions (60 for each), plus up to 7,500 for distant brokers.
    /// While a partition has no leader, it uses the whole limit.
    "[limits]" Limits {
        /// The maximum number of pending records. Each uses about 1.5 kB of memory in addition to its data. Raise it if
        /// a backlog spans thousands of partitions, or to keep other partitions going longer while one has no leader.
        in_flight_records: u64 = 50_000, "500" | "50000";
        /// The maximum total size of the pending records. A single record above this size is sent alone. Raise it
        /// together with `in_flight_records`, and lower it to save memory. The uncommitted outbox rows of large
        /// transactions count too, and streaming is suspended if they exceed half of it.
        in_flight_bytes: Size = Size::mib(32), "\"64MiB\"" | "\"32MiB\"";
        /// The most records that this instance publishes per second, including retries, replays and backfills. See
        /// `docs/protection.md`.
        events_per_second: Option<u64> = None, "5000" | "100";
        /// The most bytes of keys, values and headers that this instance publishes per second, before compression.
        bytes_per_second: Option<Size> = None, "\"10MiB\"" | "\"1MiB\"";
        /// The most events a second of single topics, as `"topic" = 500`. A final `*` stands for any rest of a name, and
        /// gives each such topic that limit. Events above it wait in the DLQ table while the other topics flow. It needs
        /// WAL mode, and `on_closed_route = "defer"`.
        topics: Properties<true> = Properties::default(), "{ \"outbox.event.bulk\" = 500 }" | "{ \"*\" = 100 }";
    }
}

section! {
    /// Warns before a backlog endangers the database, with an estimate of the time left. See `docs/protection.md`.
    "[guard]" Guard {
        /// In WAL mode, the most WAL that the slot may retain. Choose less than the free space of the server's disk.
        max_retained_wal: Option<Size> = None, "\"50GiB\"" | "\"10GiB\"";
        /// In poll mode, the most unsent rows that the table may hold, including failed and parked ones.
        max_pending_rows: Option<u64> = None, "5000000" | "100000";
        /// The percentage of the maximum at which the warning starts, from 1 to 100.
        warn_percent: u64 = 50, "80" | "50";
        /// Whether the relay drops its slot when the retained WAL is above the maximum and delivery has fallen further
        /// behind for 30 seconds. The relay then exits, and publishes nothing until you run `walpost repair --fill`. It
        /// needs `rows_are_kept`.
        drop_slot: bool = false, "true" | "false";
        /// Your assertion that nothing deletes an outbox row before it is published. `[retention]` removes only
        /// published rows. It implies `--rows-are-kept` for `walpost repair --fill`, except after a `TRUNCATE`.
        rows_are_kept: bool = false, "true" | "false";
    }
}
