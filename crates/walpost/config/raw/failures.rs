//! The keys for retries and dead letters.

use toml::de::DeTable;

use super::{Key, Section, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Millis, Size, Text, Value, choice};

choice! {
    /// The policy for a row that cannot be delivered.
    pub(in crate::config) enum OnBadRow ("`\"park\"`, `\"dead_letter\"` or `\"stop\"`") {
        Park = "park",
        DeadLetter = "dead_letter",
        Stop = "stop",
    }
}

choice! {
    /// The policy for a topic that does not accept records.
    pub(in crate::config) enum OnClosedRoute ("`\"hold\"`, `\"defer\"` or `\"dead_letter\"`") {
        Hold = "hold",
        Defer = "defer",
        DeadLetter = "dead_letter",
    }
}

choice! {
    /// The DLQ store.
    pub(in crate::config) enum DlqStoreChoice ("`\"postgres\"` or `\"kafka\"`") {
        Postgres = "postgres",
        Kafka = "kafka",
    }
}

choice! {
    /// How much of its row a dead letter stores.
    pub(in crate::config) enum Keep ("`\"row\"` or `\"reference\"`") {
        Row = "row",
        Reference = "reference",
    }
}

section! {
    /// How the relay handles rows that it cannot deliver. By default it moves them to the dead-letter queue (DLQ). Use
    /// `walpost dlq` to list, replay or drop them.
    "[dead_letter]" DeadLetter {
        /// Where dead letters are stored. Defaults to `kafka` with `checkpoint.store = "kafka"`, which writes dead
        /// letters in the same Kafka transaction as the events, and to `postgres` otherwise.
        ///
        /// - `postgres`: in the table `walpost.dead_letter` of the source database.
        /// - `kafka`: in the compacted topic named by `topic`. It requires the `kafka` sink. Choose it to keep dead
        ///   letters out of the source database.
        store: Option<DlqStoreChoice> = None, "\"kafka\"" | "\"postgres\"";
        /// The DLQ topic for `store = "kafka"`. `walpost init` creates it with one partition and, if there are
        /// enough brokers, three replicas. Several relays may share it. Change it to fit your naming rules or ACLs.
        topic: Text = Text::from("walpost.dead_letters"), "\"orders.dead_letters\"" | "\"walpost.dead_letters\"";
        /// What to do with a row that cannot be converted to a record, or that the broker rejects permanently.
        ///
        /// - `park`: dead-letter the row, and park later events with the same key in the DLQ until that key's dead
        ///   letters are replayed or dropped. This preserves the order of each key.
        /// - `dead_letter`: dead-letter only the row, so that later events with the same key overtake it. Choose it if
        ///   order does not matter.
        /// - `stop`: stop the relay at the row. Choose it if no event may be skipped.
        on_bad_row: OnBadRow = OnBadRow::Park, "\"stop\"" | "\"park\"";
        /// What to do when a topic is missing, is denied by an ACL, or rejects the commit time as a record timestamp.
        /// Defaults to `defer`. The default is `hold` if an outbox has redaction rules or no key, or with a setting that
        /// excludes `defer`.
        ///
        /// - `defer`: keep the topic's rows in the DLQ table, and send them automatically once it accepts records.
        ///   `defer` keeps the order of each key, but different keys can overtake each other, even in one partition.
        ///   Use `hold` if consumers need that order. The rows of an added outbox that this file lacks wait there too.
        ///   Poll mode treats it as `hold`. It cannot be combined with the `kafka` store, `keep = "reference"`,
        ///   `on_bad_row = "stop"` or limits for closed topics under `[retry]`.
        /// - `hold`: stop all delivery until the topic accepts records, and likewise at a row of an added outbox that
        ///   this file lacks. In poll mode, only that topic's rows wait.
        /// - `dead_letter`: dead-letter the topic's rows like bad rows, which you must then replay.
        on_closed_route: Option<OnClosedRoute> = None, "\"dead_letter\"" | "\"hold\"";
        /// How much of its row a dead letter stores.
        ///
        /// - `row`: the whole row.
        /// - `reference`: the row's key in its table, a hash, and the record without its payload. Choose it to keep
        ///   payloads out of the DLQ.
        ///
        /// With `reference`, a replay reads the row from the outbox table, and does not send a row that was deleted or
        /// changed. Rows must therefore stay in the table until their dead letters are replayed or dropped. Each outbox
        /// table needs a primary key or another replica identity other than `FULL`, and the relay needs the SELECT
        /// privilege on it.
        keep: Keep = Keep::Row, "\"reference\"" | "\"row\"";
        /// The maximum number of failed rows that may be open in the DLQ, meaning neither replayed nor dropped. Parked
        /// and deferred rows do not count. At the limit, the relay holds the stream so that a systematic error does not
        /// move every row to the DLQ. Raise it if you expect more isolated failures.
        ///
        /// In poll mode, it limits the rows of one topic that an instance marks as failed. Further bad rows are
        /// retried instead, until the instance restarts or failed rows are replayed or dropped.
        flood_limit: u64 = 100, "1000" | "100";
        /// The maximum total size of the parked and deferred rows. At the limit, the relay holds the stream. Raise it to
        /// get more time to open a topic, or to fix a dead letter on a busy key.
        ///
        /// The events of waiting topics count here only if you lower it. Otherwise they may take 4 GiB on disk, or this
        /// size if it is larger.
        ///
        /// On disk, each row takes about 800 bytes more, so 256 MiB of rows with a 100-byte payload need 1.1 GiB.
        parked_bytes: Size = Size::mib(256), "\"1GiB\"" | "\"256MiB\"";
        /// The number of days (1 to 3653) for which a replayed or dropped dead letter is kept. Raise it for a longer
        /// audit trail.
        keep_ended_days: u64 = 7, "30" | "7";
    }
}

section! {
    /// The backoff between retries of a failed operation. The delay doubles after each attempt, with jitter. The relay
    /// retries forever during an outage, which counts toward none of the limits below. They need WAL mode.
    "[retry]" Retry {
        /// The delay before the first retry. Raise it to put less load on a failing server.
        initial_ms: Millis = Millis(100), "1000" | "100";
        /// The maximum delay between retries; at least `initial_ms`. Lower it to recover sooner after a long outage.
        max_ms: Millis = Millis(30_000), "60000" | "30000";
        /// The number of attempts after which the rows of a missing or denied topic become dead letters. The stream is
        /// held until then. It implies `dead_letter.on_closed_route = "dead_letter"`. See `docs/dead-letters.md`.
        route_max_attempts: Option<u64> = None, "20" | "5";
        /// Like `route_max_attempts`, but limits the time. With both, the first one that is reached applies.
        route_timeout_ms: Option<Millis> = None, "600000" | "60000";
        /// The number of attempts after which `dead_letter.on_bad_row` applies to a record that the sink rejects, for
        /// example for its size. The stream is held until then. By default, there is one attempt.
        row_max_attempts: Option<u64> = None, "3" | "5";
        /// Like `row_max_attempts`, but limits the time. With both, the first one that is reached applies.
        row_timeout_ms: Option<Millis> = None, "60000" | "10000";
    }
}
