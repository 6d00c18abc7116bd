//! The keys of poll mode.

use toml::de::DeTable;

use super::{Key, Section, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Millis, Names, Properties, Text, Value, choice};

choice! {
    pub(in crate::config) enum Mode ("`\"wal\"` or `\"poll\"`") {
        Wal = "wal",
        Poll = "poll",
    }
}

choice! {
    pub(in crate::config) enum Layout ("`\"debezium\"` or `\"walpost\"`") {
        Debezium = "debezium",
        Walpost = "walpost",
    }
}

choice! {
    pub(in crate::config) enum Ordering ("`\"key\"` or `\"none\"`") {
        Key = "key",
        None = "none",
    }
}

choice! {
    pub(in crate::config) enum AfterPublish ("`\"mark\"` or `\"delete\"`") {
        Mark = "mark",
        Delete = "delete",
    }
}

choice! {
    pub(in crate::config) enum Guard ("`\"refuse\"` or `\"allow\"`") {
        Refuse = "refuse",
        Allow = "allow",
    }
}

section! {
    /// How the relay polls with `source.mode = "poll"`. WAL mode ignores this section. All instances that poll a table
    /// must have the same `ordering`, `columns.id` and `columns.status`. See `docs/polling.md`.
    "[poll]" Poll {
        /// Whether the events of a key stay in order.
        ///
        /// - `key`: each instance leases buckets of keys, and publishes each key's rows in ID order.
        /// - `none`: instances claim single rows, and a failed row blocks nothing. This writes each row twice, so it is
        ///   slower.
        ordering: Ordering = Ordering::Key, "\"none\"" | "\"key\"";
        /// Whether a trigger gives rows their IDs in the order of their commits. Turn it off only if your writers lock
        /// each key before they insert its event. Run `walpost init` after a change.
        order_at_commit: bool = true, "false" | "true";
        /// What happens when the application deletes a row that is not published yet. With `refuse`, a trigger fails
        /// the statement. With `allow`, the event is lost. By default, walpost refuses, but asks first if something
        /// already deletes from an existing table. Run `walpost init` after a change.
        unsent_deletes: Option<Guard> = None, "\"allow\"" | "\"refuse\"";
        /// What happens to a published row: `mark` sets its status to sent, and `delete` deletes it. Deleting is
        /// faster, but leaves nothing for `walpost reconcile` to compare.
        after_publish: AfterPublish = AfterPublish::Mark, "\"delete\"" | "\"mark\"";
        /// The most rows that one read takes from each of the 16 buckets; at most 10,000. Each bucket is also limited
        /// to a sixteenth of `[limits]`. By default, a read takes 500 rows, and up to 2000 while only a few buckets
        /// have a backlog. Raise it for distant servers.
        batch_rows: Option<u64> = None, "2000" | "500";
        /// The duration of a lease or claim, from 1 second to 1 hour. The other instances wait this long before they
        /// take over from one that crashed or froze. Keep it well above the time that the sink needs for a batch.
        /// With a destination other than Kafka, a claim lasts at least twice its `timeout_ms`.
        lease_ms: Millis = Millis(10_000), "30000" | "10000";
        /// The time between two reads of an idle table; at most a minute. It is the longest delay of the first event
        /// after a quiet time. While events arrive, the relay reads every few milliseconds.
        idle_interval_ms: Millis = Millis(250), "50" | "250";
        /// The number of attempts after which a row has failed, when its topic is missing or denied; at most 10,000.
        /// By default, the row waits until the topic accepts it. `[retry]` sets the delays, which are at least two
        /// seconds here. An outage of Kafka counts against no row, and one of another destination at most once.
        max_attempts: Option<u64> = None, "100" | "20";
        /// A `timestamptz` column in which the relay keeps the due time of each scheduled row; `walpost init` adds it.
        /// That time then replaces an earlier one from `table.field.event.timestamp` as the record timestamp, so that
        /// Kafka's retention does not count the time that the row waited.
        due_column: Option<Text> = None, "\"due_at\"" | "\"scheduled_for\"";
        /// The names of an existing table's state columns: `id`, `status`, `attempt_count`, `next_attempt_at`,
        /// `last_error`, `sent_at` and `claim_token`. Each defaults to its key, and `walpost init` adds the missing
        /// ones. `id` defaults to `walpost_id`. A table without that column uses its integer `id` if it was set up with
        /// that, or if `ordering` or `order_at_commit` turns the commit order off. `status` may also name a boolean or a
        /// timestamp that is set once a row is published.
        columns: Properties<true> = Properties::default(), "{ id = \"position\" }" | "{ id = \"id\" }";
        /// The values of an existing status column: `pending`, `processing`, `sent` and `dead`. Each defaults to its
        /// key. They must differ, except that `processing` may equal `pending`.
        statuses: Properties<true> = Properties::default(), "{ pending = \"NEW\" }" | "{ pending = \"pending\" }";
        /// Further values of the status column, whose rows are not meant to be published. `walpost check` and `status`
        /// report any other value.
        ignored_statuses: Option<Names> = None, "[\"DRAFT\", \"ON_HOLD\"]" | "\"DRAFT\"";
    }
}
