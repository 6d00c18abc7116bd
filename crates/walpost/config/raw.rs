//! Defines every configuration key with its type, default and documentation.
//!
//! The doc comment of each key is its entry in `docs/configuration.md`. From one definition, `section!` generates the
//! struct that holds the values, the code that reads them, and the [`Section`] that the page is rendered from.
//! `settings` validates the values.
//!
//! The structs that hold raw values do not implement `Debug`, because they may contain passwords.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::body::Body;
use super::conditions::Conditions;
use super::field::Field;
use super::finding::Place;
use super::reader::TomlReader;
use super::value::{Millis, Names, Properties, Size, Text, Value, choice};
use super::{constant_headers, time_format};
use crate::destinations::{self, SinkType};

/// The documentation of one key.
#[derive(Debug, Clone)]
pub struct Key {
    /// The key's name within its section.
    pub name: &'static str,
    /// The type of its value, as the reference page shows it.
    pub kind: &'static str,
    /// The default in TOML syntax, or `none`.
    pub default: String,
    /// The lines of its description.
    pub doc: &'static [&'static str],
    /// Two values in TOML syntax that produce different settings. The reference page shows the first as the example.
    pub samples: [&'static str; 2],
}

/// The documentation of one section.
#[derive(Debug, Clone)]
pub struct Section {
    /// The TOML header, such as `[source]`. Empty for the top-level keys.
    pub header: &'static str,
    /// The lines of its description.
    pub doc: &'static [&'static str],
    /// Its keys.
    pub keys: Vec<Key>,
}

/// Strips the `r#` prefix from a field name that is a Rust keyword.
fn key_name(field: &'static str) -> &'static str {
    field.strip_prefix("r#").unwrap_or(field)
}

/// Defines a section: its struct, the function that reads it, and its documentation.
macro_rules! section {
    (
        $(#[doc = $doc:literal])+
        $header:literal $name:ident {
            $(
                $(#[doc = $key_doc:literal])+
                $key:ident: $kind:ty = $default:expr, $sample:literal | $other:literal;
            )+
        }
    ) => {
        $(#[doc = $doc])+
        pub(in crate::config) struct $name {
            /// The position of the section's header.
            #[allow(dead_code, reason = "only some sections have errors that point at their header")]
            pub(in crate::config) place: Option<Place>,
            $( $(#[doc = $key_doc])+ pub(in crate::config) $key: Field<$kind>, )+
        }

        impl $name {
            pub(in crate::config) fn names() -> Vec<&'static str> {
                vec![$( key_name(stringify!($key)), )+]
            }

            pub(in crate::config) fn describe() -> Section {
                Section {
                    header: $header,
                    doc: &[$( $doc, )+],
                    keys: vec![$( Key {
                        name: key_name(stringify!($key)),
                        kind: <$kind as Value>::KIND,
                        default: <$kind as Value>::show(&$default),
                        doc: &[$( $key_doc, )+],
                        samples: [$sample, $other],
                    }, )+],
                }
            }

            /// Reads the keys of this section. An absent section (`table` is `None`) gets the defaults.
            pub(in crate::config) fn read(
                table: Option<&DeTable<'_>>,
                prefix: &str,
                place: Option<Place>,
                reader: &mut TomlReader<'_>,
            ) -> Self {
                Self { place, $( $key: Field::read(table, prefix, key_name(stringify!($key)), $default, reader), )+ }
            }
        }
    };
}

pub(super) mod destination;
pub(super) mod events;
mod failures;
pub(super) mod poll;
mod protection;
mod retention;
mod telemetry;

use events::{Redaction, Steps};
pub(super) use failures::{DeadLetter, DlqStoreChoice, Keep, OnBadRow, OnClosedRoute, Retry};
use poll::{Layout, Mode, Poll};
pub(super) use protection::{Guard, Limits};
use retention::{Reconcile, Retention};
pub(crate) use telemetry::LogFormat;
pub(crate) use telemetry::LogStyle;
pub(super) use telemetry::{Http, Log};

section! {
    /// These keys must come before the first section header, because TOML assigns every later key to a section.
    "" Relay {
        /// The name of this relay: 1 to 63 letters, digits, `.`, `_` or `-`. walpost stores the checkpoint under this
        /// name. PostgreSQL shows it as `application_name`, unless `url` or `PGAPPNAME` sets another. Defaults to the
        /// slot name. Set it when relays with the same slot name share a checkpoint store.
        /// After a rename, all earlier rows are unproven, so prune first.
        name: Option<Text> = None, "\"orders\"" | "\"invoices\"";
        /// The codes of the warnings and notes that your team has accepted, which walpost then no longer prints or
        /// logs. It applies only to advice: warnings about this file, and about weak settings of a server. It never
        /// hides an error, a loss or a leak.
        accepted_warnings: Option<Names> = None, "[\"topic_min_insync_one\"]" | "[\"wal_retention_unlimited\"]";
    }
}

choice! {
    /// The TLS mode of the PostgreSQL connection.
    pub(super) enum SslMode ("`\"disable\"`, `\"allow\"`, `\"prefer\"`, `\"require\"`, `\"verify-ca\"` or \
                              `\"verify-full\"`") {
        Disable = "disable",
        Allow = "allow",
        Prefer = "prefer",
        Require = "require",
        VerifyCa = "verify-ca",
        VerifyFull = "verify-full",
    }
}

choice! {
    /// What the relay does when its slot is gone.
    pub(super) enum OnSlotLost ("`\"stop\"` or `\"fill\"`") {
        Stop = "stop",
        Fill = "fill",
    }
}

choice! {
    /// The client that reads the replication stream.
    pub(super) enum Engine ("`\"native\"` or `\"library\"`") {
        Native = "native",
        Library = "library",
    }
}

section! {
    /// The PostgreSQL database that contains the outbox, and the replication slot that retains its WAL for the relay.
    "[source]" Source {
        /// How the relay finds new events. `wal` follows a replication slot. `poll` queries the outbox table, and needs
        /// no slot, no `wal_level` and no special role; it ignores the slot, the publication and `[checkpoint]`. See
        /// `docs/polling.md`.
        mode: Mode = Mode::Wal, "\"poll\"" | "\"wal\"";
        /// The connection string, in libpq's format: `postgres://user:password@host:port/database?sslmode=verify-full`.
        /// The forms `host=db dbname=app user=walpost` and `jdbc:postgresql://db/app` also work, and
        /// `docs/connecting.md` lists the parameters. Omitted parts come from libpq's environment variables (`PGHOST`,
        /// `PGPORT`, `PGUSER`, `PGPASSWORD`, `PGDATABASE` and so on). Defaults to the variable `DATABASE_URL`,
        /// unless `PGHOST`, `PGDATABASE` or `PGSERVICE` is set. walpost then warns that it ignores `DATABASE_URL`.
        url: Option<Text> = None, "\"postgres://walpost@127.0.0.1:5432/app\"" | "\"postgres://walpost@127.0.0.1:5433/app\"";
        /// The path of a file that contains only the password. A final line break is ignored. walpost rereads the file
        /// for each connection, so rotating the password needs no restart. Use it for a mounted secret. Conflicts with
        /// a password in `url`.
        password_file: Option<Text> = None, "\"/run/secrets/postgres\"" | "\"/run/secrets/other\"";
        /// A shell command that prints the password. Use it for short-lived credentials such as IAM tokens. walpost
        /// runs it with `/bin/sh -c` for each connection, and it must finish within the connect timeout. Conflicts with
        /// `password_file` and with a password in `url`.
        password_command: Option<Text> = None, "\"vault kv get -field=password secret/walpost\"" | "\"/usr/local/bin/database-token\"";
        /// Logs in to Amazon RDS or Aurora with an IAM token instead of a password. walpost signs a new token for each
        /// connection, with the AWS SDK's default credentials. Needs `sslmode` `require` or stricter.
        aws_iam: bool = false, "true" | "false";
        /// The region for `aws_iam`. Defaults to the one in the host's name, and then to `AWS_REGION`.
        aws_region: Option<Text> = None, "\"eu-west-1\"" | "\"us-east-1\"";
        /// Logs in to Google Cloud SQL as an IAM user instead of with a password. The tokens come from
        /// [Application Default Credentials](google.md). Needs `sslmode` `require` or stricter.
        google_iam: bool = false, "true" | "false";
        /// The TLS mode, as in libpq. `prefer` uses TLS if the server offers it, and `require` fails without TLS.
        /// `verify-ca` also verifies the certificate's issuer, and `verify-full` verifies the host name too. Use
        /// `verify-full` on an untrusted network. Defaults to `PGSSLMODE`, then `prefer`. With `sslrootcert`, every
        /// mode but `disable` verifies the issuer. If `url` has a mode too, the stricter one applies.
        sslmode: Option<SslMode> = None, "\"verify-full\"" | "\"require\"";
        /// The path of a PEM file with the CA certificates that verify the server, or `system` for the system's trust
        /// store. Set it for `verify-ca` and `verify-full`. Defaults to `PGSSLROOTCERT`, then `~/.postgresql/root.crt`
        /// if that file exists.
        sslrootcert: Option<Text> = None, "\"/etc/walpost/ca.pem\"" | "\"/etc/walpost/other-ca.pem\"";
        /// The path of a PEM file with the client certificate. Set it, together with `sslkey`, if the server requires
        /// one. Defaults to `PGSSLCERT`.
        sslcert: Option<Text> = None, "\"/etc/walpost/client.pem\"" | "\"/etc/walpost/other.pem\"";
        /// The path of a PEM file with the private key for `sslcert`. An encrypted key needs `sslpassword` in `url`.
        /// Defaults to `PGSSLKEY`.
        sslkey: Option<Text> = None, "\"/etc/walpost/client.key\"" | "\"/etc/walpost/other.key\"";
        /// The timeout for connecting, including TLS and authentication. It also applies to queries that should return
        /// immediately: if one gets no reply in this time, walpost closes the connection. Raise it for a slow network
        /// or a slow `password_command`. Defaults to `PGCONNECT_TIMEOUT` (which is in seconds), then 10000. Conflicts
        /// with `connect_timeout` in `url`.
        connect_timeout_ms: Option<Millis> = None, "3000" | "10000";
        /// The name of the replication slot: 1 to 63 lower-case letters, digits or `_`. Each relay needs its own slot,
        /// so change it when several relays read from one PostgreSQL cluster.
        slot: Text = Text::from("walpost"), "\"orders\"" | "\"walpost\"";
        /// The publication that contains the outbox tables, or a list of publications. Names are case-sensitive. Set it
        /// to use an existing publication.
        publication: Names = Names(vec!["walpost".to_owned()]), "[\"orders\", \"invoices\"]" | "\"walpost\"";
        /// Whether `walpost run` creates a missing publication, slot and walpost's own tables, as `walpost init` does.
        /// If `false`, `run` creates nothing and reports what is missing. Enable it to skip the separate `init` step.
        create: bool = false, "true" | "false";
        /// Whether the slot is a failover slot, which PostgreSQL 17 and later synchronizes to database replicas.
        /// Enable it so that the relay can resume after a failover. `walpost init` sets the slot's failover flag, even
        /// on an existing slot. The database replicas must synchronize slots (`sync_replication_slots`), and the
        /// primary must wait for them (`synchronized_standby_slots`).
        failover: bool = false, "true" | "false";
        /// What the relay does when its slot is missing or invalid, as after a failover. `stop` exits. `fill` recreates
        /// the slot, publishes the gap from the outbox tables, and goes on streaming. With it, you state that only
        /// walpost removes outbox rows. It needs `track_commit_timestamp` or a time column. Turn it off for a
        /// restored copy of the database. See `docs/failover.md`.
        on_slot_lost: OnSlotLost = OnSlotLost::Stop, "\"fill\"" | "\"stop\"";
        /// PostgreSQL's `wal_sender_timeout` for the replication connection; at least 1000. The server closes the
        /// connection if the relay is silent for this long, and the relay reconnects if the server is. Lower it to free
        /// the slot sooner after the relay's host is lost. Raise it if network stalls cause reconnects.
        wal_sender_timeout_ms: Millis = Millis(30_000), "60000" | "30000";
        /// The client that reads the replication stream. Ordinary SQL connections are not affected.
        ///
        /// - `native`: walpost's own client.
        /// - `library`: the `pgwire-replication` crate, a supported alternative for the case that `native` fails. It is
        ///   slower, supports neither MD5 passwords nor `channel_binding`, and needs each row to arrive within
        ///   `wal_sender_timeout_ms`.
        engine: Engine = Engine::Native, "\"native\"" | "\"library\"";
        /// Whether the server sends large transactions while they run, so that a bulk load does not delay events. Rows
        /// are still published only after their commit. Disable it to use pgoutput protocol 1 throughout, as the
        /// `library` engine does. `docs/scaling.md` lists the transactions that still delay events.
        streaming: bool = true, "false" | "true";
    }
}

section! {
    /// An outbox table, and the router that turns its inserted rows into records. Repeat the section for each table.
    "[[outbox]]" Outbox {
        /// The table name in SQL syntax: `schema.table`. Names are folded to lower case unless quoted
        /// (`'"Order"."Outbox"'`), and the schema defaults to `public`. For a partitioned table, name the root table.
        /// Exactly one of `table`, `table_pattern` and `message_prefix` is required.
        table: Option<Text> = None, "\"public.outbox\"" | "'\"Order\".\"Outbox\"'";
        /// A table name in which `*` stands for any text. Use it for a schema per tenant. New tables need no restart,
        /// and the publication must be `FOR ALL TABLES`.
        table_pattern: Option<Text> = None, "\"tenant_*.outbox\"" | "\"*.outbox\"";
        /// The prefix of the transactional `pg_logical_emit_message` calls to publish. A message's content is a JSON
        /// object whose members take the place of columns. By default, any role may emit messages.
        message_prefix: Option<Text> = None, "\"outbox\"" | "\"events\"";
        /// The table layout that the router's defaults assume, and that `init --with-outbox` creates. Defaults to
        /// `walpost` in poll mode and to `debezium` in WAL mode.
        ///
        /// - `debezium`: Debezium's columns and defaults, as listed under `outbox.router`.
        /// - `walpost`: the table for polling. The `id` header is `message_id`, the key `aggregate_id`, the route
        ///   `aggregate_type`, the timestamp `occurred_at`, and `headers_column` is `headers`. Unless you set
        ///   `table.fields.additional.placement`, the columns `event_type`, `schema_version`, `correlation_id` and
        ///   `causation_id` become headers if they exist.
        layout: Option<Layout> = None, "\"walpost\"" | "\"debezium\"";
        /// The topic of the events, by default `outbox.event.{route}`. `{route}` stands for the value in
        /// `route_column`, `{schema}` for the table's schema, and any other `{name}` for that column, as in
        /// `{route|lower}.v{version}`. The router calls it `route.topic.replacement`. See `docs/records.md`.
        topic: Option<Text> = None, "\"orders\"" | "\"shop.{route}\"";
        /// The topic of each route, as `route = "topic"`. Several routes may share a topic. A route that is not listed
        /// goes to `topic`. If that is not set, its row becomes a dead letter. See `docs/records.md`.
        topics: Properties<true> = Properties::default(), "{ order = \"orders\" }" | "{ order = \"sales\" }";
        /// The key, if it joins text and columns, as in `{route}:{key}`. It must contain `{key}`, the value in
        /// `key_column`, on which the order of events rests.
        key: Option<Text> = None, "\"{route}:{key}\"" | "\"order-{key}\"";
        /// The members of a JSON object that becomes the value. Each is a constant, a nested section, or a string with
        /// placeholders for columns and JSON fields, such as `"{name}"`. The payload is embedded unchanged, and a NULL
        /// payload stays a tombstone. See `docs/records.md`.
        body: Body = Body::default(), "{ id = \"{id}\", data = \"{payload}\" }" | "{ data = \"{payload}\" }";
        /// Whether the value has the payload's own members, followed by those of `body`. A member of `body` replaces
        /// the payload's member of that name.
        merge_payload: bool = false, "true" | "false";
        /// Further headers, each a text with placeholders, as in `body`. A NULL part leaves the header out. In WAL
        /// mode, `{position()}` and `{transaction()}` stand for the event's place in the WAL. See `docs/records.md`.
        headers: Properties<true> = Properties::default(),
            "{ x-region = \"{region}\" }" | "{ source = \"billing\" }";
        /// How a placeholder writes a `timestamp` or `timestamptz`, in the syntax of `strftime`. The time is in
        /// UTC. `%.3f` is a point and three decimals, which are cut off and not rounded. `%.f` has no trailing zeros.
        time_format: Text = Text::from(time_format::DEFAULT),
            "\"%Y-%m-%dT%H:%M:%S%.3fZ\"" | "\"%Y-%m-%d %H:%M:%S\"";
        /// The column for the `id` header, by which consumers detect duplicates. Defaults to `id`, or to `message_id`
        /// with the layout `walpost`. The router calls it `table.field.event.id`.
        id_column: Option<Text> = None, "\"event_id\"" | "\"uuid\"";
        /// The column for the key. Events with the same key stay in order. Defaults to `aggregateid`, or to
        /// `aggregate_id` with the layout `walpost`. The router calls it `table.field.event.key`.
        key_column: Option<Text> = None, "\"order_id\"" | "\"customer\"";
        /// The column for the value, by default `payload`. The router calls it `table.field.event.payload`.
        payload_column: Option<Text> = None, "\"body\"" | "\"document\"";
        /// The column for `{route}` in `topic`. Defaults to `aggregatetype`, or to `aggregate_type` with the layout
        /// `walpost`. The router calls it `route.by.field`.
        route_column: Option<Text> = None, "\"destination\"" | "\"entity\"";
        /// A `json`, `jsonb` or `text` column that holds an object. Each member becomes a header: a string as it is,
        /// `null` as a null header, and any other value as JSON. A member is ignored if it is named `id`, or like
        /// a header that another key sets, such as `type_header`. A list such as `[{"key": "a", "value": "1"}]` works
        /// too. SQL NULL, `null` and empty text add no headers, and any other value makes a dead letter.
        headers_column: Option<Text> = None, "\"headers\"" | "\"metadata\"";
        /// A column that holds the writer's trace context: a W3C `traceparent`, a JSON object with `traceparent` and
        /// `tracestate`, or Debezium's properties text. They become headers. NULL and malformed values add none. See
        /// `docs/tracing.md`.
        trace_column: Option<Text> = None, "\"trace_context\"" | "\"tracingspancontext\"";
        /// Whether the W3C `baggage` in `trace_column` becomes a header too. Baggage may hold personal data.
        trace_baggage: bool = false, "true" | "false";
        /// The name of a header that holds the name of the table's schema. Use it with `table_pattern`.
        schema_header: Option<Text> = None, "\"tenant\"" | "\"schema\"";
        /// The timestamp column that holds a row's insert time, for pruning, reconciliation and fills. Defaults to
        /// the router's `table.field.event.timestamp`. It then defaults to a column with a usual name such
        /// as `created_at`.
        time_column: Option<Text> = None, "\"created_at\"" | "\"occurred_at\"";
        /// The IANA name of the zone in which the table's columns of type `timestamp` (without time zone) are written.
        /// `DEFAULT now()` writes the writer's local time there. The zone applies to the record timestamp, to the age
        /// of rows, and to the times of poll mode. It also applies to placeholders, but not to a plain key or to
        /// Debezium's placements. The first set-up of a table needs it if walpost reads a time from such a column.
        /// Otherwise, these columns count as UTC, as in Debezium.
        time_zone: Option<Text> = None, "\"Europe/Berlin\"" | "\"UTC\"";
        /// The columns that neither delay nor cancel a row, although their names suggest it. The first set-up of a
        /// table [asks about each such column](outboxes.md#columns-that-delay-or-cancel-a-row).
        ignored_columns: Option<Names> = None, "[\"expires_at\"]" | "[\"next_attempt_at\"]";
        /// In WAL mode, what happens if a transaction [changes an event that it has
        /// inserted](writing.md#insert-each-event-complete). `walpost init` applies it, as the table's owner. Without
        /// it, only a table that walpost creates gets the trigger.
        ///
        /// - `refuse`: a trigger fails the `UPDATE`.
        /// - `allow`: consumers get the values of the insert.
        updates_before_commit: Option<poll::Guard> = None, "\"refuse\"" | "\"allow\"";
        /// The column that holds an event's type, for filters, contracts, registry subjects and CloudEvents. Defaults
        /// to `type`, or to `event_type` with the layout `walpost`.
        type_column: Option<Text> = None, "\"event_name\"" | "\"kind\"";
        /// The name of a header that holds the value in `type_column`. Without it, only the layout `walpost` publishes
        /// the type.
        type_header: Option<Text> = None, "\"eventType\"" | "\"type\"";
        /// In WAL mode, publishes only the rows with one of these values in `route_column`.
        /// Other rows are counted, and this relay never prunes them. See `docs/outboxes.md`.
        include_routes: Option<Names> = None, "[\"order\", \"invoice\"]" | "\"order\"";
        /// Like `include_routes`, but publishes all rows except these.
        exclude_routes: Option<Names> = None, "[\"order\", \"invoice\"]" | "\"order\"";
        /// Like `include_routes`, for the values in `type_column`. A row must pass all filters.
        include_types: Option<Names> = None, "[\"OrderPlaced\", \"OrderPaid\"]" | "\"OrderPlaced\"";
        /// Like `include_types`, but publishes all rows except these.
        exclude_types: Option<Names> = None, "[\"OrderPlaced\", \"OrderPaid\"]" | "\"OrderPlaced\"";
        /// In WAL mode, publishes only the rows in which each named column or JSON field has the given value, or one of
        /// a list. The column must be text, an integer, a boolean, a UUID or an enum, and must never be updated. See
        /// `docs/outboxes.md`.
        include: Conditions = Conditions::default(), "{ region = \"eu\", version = [2, 3] }" | "{ region = \"us\" }";
        /// Like `include`, but skips each row in which any of them has such a value.
        exclude: Conditions = Conditions::default(), "{ tenant = [\"test\"] }" | "{ is_internal = true }";
        /// Whether the records have a key. With `false`, the table needs no key column, and events have no order.
        has_key: bool = true, "false" | "true";
        /// States that no two events of a table ever get the same ID, as with UUIDs. The deduplication ID then survives
        /// a fill, a resumed backfill and a change of mode. A destination discards an event that repeats an ID, so do
        /// not set it if a sequence fills the column. Kafka has no deduplication IDs.
        id_is_unique: bool = false, "true" | "false";
        /// Whether the events of a key keep their order, and are parked together, even if they go to different topics.
        /// Defaults to `true` if the sink is not Kafka, and `route_column` is `type_column` or `topic` has another column.
        /// Kafka has no order across topics, so there it only parks the events that are not sent yet.
        order_across_topics: Option<bool> = None, "true" | "false";
        /// The name of this outbox's function in the schema `walpost`, which `init --with-enqueue` creates. It must
        /// start with `enqueue`. Set it if the database has several outboxes.
        enqueue_function: Option<Text> = None, "\"enqueue_invoice\"" | "\"enqueue_order\"";
        /// Values from inside a `json`, `jsonb`, `text` or `bytea` column, each as `name = "column:$.path"`. The router
        /// options, `headers_column`, `trace_column` and `type_column` can then use the name like a text column. See
        /// `docs/outboxes.md`.
        json_fields: Properties<false> = Properties::default(),
            "{ aggregateid = \"headers:$.PARTITION_ID\" }" | "{ aggregateid = \"payload:$.order.id\" }";
        /// Publishes the rows that the table already holds, once, before streaming starts. See `docs/backfill.md`.
        ///
        /// - `order_by` (required): the column, or a list of columns, whose order is that of the events. They must be
        ///   integers, timestamps, UUIDs or text, without NULLs.
        /// - `where`: an SQL condition that selects the rows, such as `published_at IS NULL`.
        backfill: Properties<true> = Properties::default(), "{ order_by = \"created_at\" }" | "{ order_by = \"id\" }";
        /// Renames each routed topic that matches `regex`, like Kafka Connect's `RegexRouter`.
        regex_router: Properties<false> = Properties::default(),
            "{ regex = \"outbox.event.(.*)\", replacement = \"$1-events\" }" | "{ regex = \"(.*)\", replacement = \"$1\" }";
        /// Options of Debezium's Outbox Event Router, under their Debezium names. Five of them also have a plain key
        /// above; set only one of the two. Values may be strings or native TOML values,
        /// including lists. Write an environment variable as `${env:NAME}` here, because `${name}` refers to a regex
        /// group.
        router: Properties<false> = Properties::default(),
            "{ \"route.topic.replacement\" = \"orders.${routedByValue}\" }" | "{ \"route.topic.replacement\" = \"${routedByValue}\" }";
        /// Options of Kafka Connect and the Debezium connector that control how keys, values and headers are
        /// serialized, under their original names. Values may be strings or native TOML values. Set them to match the
        /// output of an existing connector. Without them, text, JSON and `bytea` columns are published byte for byte.
        connect: Properties<true> = Properties::default(),
            "{ \"value.converter\" = \"JsonConverter\" }" | "{ \"value.converter\" = \"StringConverter\" }";
    }
}

choice! {
    /// The checkpoint store.
    pub(super) enum StoreKind ("`\"postgres\"`, `\"file\"`, `\"slot\"` or `\"kafka\"`") {
        Postgres = "postgres",
        File = "file",
        Slot = "slot",
        Kafka = "kafka",
    }
}

section! {
    /// Where and how often the relay saves its checkpoint, the WAL position from which it resumes. After a crash, the
    /// relay publishes the events after the last checkpoint again.
    "[checkpoint]" Checkpoint {
        /// Where the checkpoint is stored.
        ///
        /// - `postgres`: in a row of `walpost.checkpoint` in the source database.
        /// - `file`: in the file named by `path`.
        /// - `slot`: only in the slot's own position. PostgreSQL flushes that position lazily, so a database crash
        ///   causes more duplicates.
        /// - `kafka`: in the compacted topic named by `topic`, in the same Kafka transaction as the events. Choose it
        ///   for exactly-once delivery to consumers that use `isolation.level = read_committed`. It requires the
        ///   `kafka` sink, and a relay name that is unique on the Kafka cluster.
        store: StoreKind = StoreKind::Postgres, "\"slot\"" | "\"postgres\"";
        /// The path of the checkpoint file. Required with `store = "file"`, and an error with any other store. Its
        /// directory must exist, outlive the container and support `fsync`.
        path: Option<Text> = None, "\"/var/lib/walpost/checkpoint\"" | "\"/var/lib/walpost/other\"";
        /// The checkpoint topic for `store = "kafka"`. `walpost init` creates it with one partition and, if there
        /// are enough brokers, three replicas. Change it to fit your naming rules or ACLs.
        topic: Text = Text::from("walpost.checkpoint"), "\"orders.checkpoint\"" | "\"walpost.checkpoint\"";
        /// With `store = "kafka"`, the target duration of a Kafka transaction. After this time, walpost commits the
        /// events and their checkpoint at the next source transaction boundary. It commits immediately if no more
        /// events are waiting. Lower it for less latency under load, or raise it for fewer commits.
        ///
        /// During a backlog, a transaction may stay open longer than this setting: a tenth of the time that its events
        /// have already waited, up to one second or a quarter of `transaction.timeout.ms`. This store ignores
        /// `interval_ms` and `events`.
        group_interval_ms: Millis = Millis(100), "20" | "100";
        /// With `store = "kafka"`, the number of events after which walpost commits the Kafka transaction at the next
        /// source transaction boundary. A larger source transaction gets a Kafka transaction of its own. Lower it for
        /// smaller transactions during a backlog.
        group_events: u64 = 50_000, "500" | "50000";
        /// Like `group_events`, but limits the total size of the events in a Kafka transaction.
        group_bytes: Size = Size::mib(16), "\"4MiB\"" | "\"16MiB\"";
        /// The maximum time between checkpoints while records are being delivered. Lower it for fewer duplicates after
        /// a crash, at the cost of more checkpoint writes.
        interval_ms: Millis = Millis(1000), "250" | "1000";
        /// The number of settled (acknowledged or dead-lettered) events that triggers a checkpoint before `interval_ms`
        /// has passed. Lower it for fewer duplicates after a crash under heavy load.
        events: u64 = 50_000, "1000" | "50000";
        /// The minimum time between idle checkpoints. While there are no events to deliver, the relay still writes
        /// checkpoints so that PostgreSQL can remove the WAL of other tables. Lower it if the slot retains too much WAL
        /// while the outbox is idle.
        idle_interval_ms: Millis = Millis(10_000), "60000" | "10000";
        /// The amount of WAL from other tables that triggers an idle checkpoint, once `idle_interval_ms` has passed.
        /// Raise it for fewer checkpoint writes while the outbox is idle.
        idle_bytes: Size = Size::mib(1), "\"16MiB\"" | "\"1MiB\"";
        /// The checkpoint age after which any new WAL triggers an idle checkpoint, even if there is less than
        /// `idle_bytes`. Lower it to keep the slot's position current on a quiet database.
        idle_max_age_ms: Millis = Millis(300_000), "60000" | "300000";
    }
}

section! {
    /// Where the relay publishes records.
    "[sink]" Sink {
        /// The sink type. Required.
        ///
        /// - `kafka`: the cluster configured under `[sink.kafka]`.
        /// - `stdout`: one JSON object per line on standard output, for piping into another program. A record counts
        ///   as delivered once it is flushed, so use `walpost tail` to look at events.
        ///   A `position` with timeline 0 is not an LSN: that row was read from its table.
        /// - `null`: discards all records, for benchmarks.
        /// - Any other: the [destination](destinations.md) configured under `[sink.TYPE]`.
        r#type: Option<SinkType> = None, "\"null\"" | "\"stdout\"";
        /// librdkafka producer properties, passed through under their own names. `bootstrap.servers` is required.
        /// Configure TLS and SASL here too. If `linger.ms` is unset, batching adapts to the load: a single record is
        /// sent immediately, and a busy stream is batched for longer as its rate and its number of partitions grow.
        ///
        /// walpost's own property `max.clients` limits the [clients that share the
        /// partitions](kafka.md#many-partitions) of a replicated cluster. It takes 1 to 8, and the default is 8.
        /// Exactly-once delivery ignores it, and uses one client.
        kafka: Properties<true> = Properties::default(),
            "{ \"bootstrap.servers\" = \"127.0.0.1:9092\" }" | "{ \"bootstrap.servers\" = \"127.0.0.1:9093\" }";
        /// Makes walpost create missing event topics. It takes Kafka Connect's `topic.creation.*` options without that
        /// prefix: `default.partitions`, `default.replication.factor`, any topic setting such as
        /// `default.retention.ms`, and further `groups` with their `include` and `exclude` patterns. By default, a
        /// topic has the brokers' number of partitions, and three replicas if there are that many brokers.
        topic_creation: Properties<true> = Properties::default(),
            "{ \"default.partitions\" = 6 }" | "{ \"default.partitions\" = 3 }";
        /// Whether an [old record](kafka.md#old-records-and-retention) keeps its timestamp, although Kafka may then
        /// delete or reject it. Use it for topics that keep their records, if the relay cannot read their settings.
        keep_timestamps: bool = false, "true" | "false";
    }
}

section! {
    /// Graceful shutdown on SIGTERM, SIGINT and SIGHUP. A second SIGTERM or SIGINT stops the relay immediately.
    "[stop]" Stop {
        /// How long the relay waits at shutdown for in-flight records to be delivered and checkpointed. With 0 it does
        /// not wait. Closing the connections takes up to a second more. Keep the sum below the grace period of your
        /// process manager (10 s in Docker).
        timeout_ms: Millis = Millis(8000), "2000" | "8000";
    }
}

/// All values of a configuration file, before validation.
pub(super) struct File {
    pub(super) relay: Relay,
    pub(super) source: Source,
    pub(super) outboxes: Vec<Outbox>,
    /// The nested sections of each outbox, in the same order.
    pub(super) steps: Vec<Steps>,
    pub(super) redaction: Redaction,
    pub(super) poll: Poll,
    pub(super) checkpoint: Checkpoint,
    pub(super) sink: Sink,
    /// The sections under `[sink]`, one for each destination.
    pub(super) destinations: Vec<destination::Options>,
    pub(super) dead_letter: DeadLetter,
    pub(super) retention: Retention,
    pub(super) reconcile: Reconcile,
    pub(super) limits: Limits,
    pub(super) guard: Guard,
    pub(super) retry: Retry,
    pub(super) stop: Stop,
    pub(super) http: Http,
    pub(super) log: Log,
}

impl File {
    pub(super) const SECTIONS: [&'static str; 15] = [
        "source",
        "outbox",
        "redaction",
        "poll",
        "checkpoint",
        "sink",
        "dead_letter",
        "retention",
        "reconcile",
        "limits",
        "guard",
        "retry",
        "stop",
        "http",
        "log",
    ];

    /// Reads the syntax tree and records errors in `reader`. An invalid key gets its default value.
    pub(super) fn read(root: &DeTable<'_>, reader: &mut TomlReader<'_>) -> Self {
        reader.reject_unknown(root, "", &[Relay::names(), Self::SECTIONS.to_vec()].concat());
        macro_rules! read_section {
            ($section:ident, $name:literal) => {{
                let table = reader.section(root, $name);
                let place = header_place(root, $name, reader);
                if let Some(table) = table {
                    reader.reject_unknown(table, $name, &$section::names());
                }
                $section::read(table, $name, place, reader)
            }};
        }
        let (relay, source) = (Relay::read(Some(root), "", None, reader), read_section!(Source, "source"));
        let (outboxes, steps) = outboxes(root, reader).into_iter().unzip();
        let (sink, destinations) = sink(root, reader);
        Self {
            relay,
            source,
            outboxes,
            steps,
            redaction: read_section!(Redaction, "redaction"),
            poll: read_section!(Poll, "poll"),
            checkpoint: read_section!(Checkpoint, "checkpoint"),
            sink,
            destinations,
            dead_letter: read_section!(DeadLetter, "dead_letter"),
            retention: read_section!(Retention, "retention"),
            reconcile: read_section!(Reconcile, "reconcile"),
            limits: read_section!(Limits, "limits"),
            guard: read_section!(Guard, "guard"),
            retry: read_section!(Retry, "retry"),
            stop: read_section!(Stop, "stop"),
            http: read_section!(Http, "http"),
            log: read_section!(Log, "log"),
        }
    }
}

fn outboxes(root: &DeTable<'_>, reader: &mut TomlReader<'_>) -> Vec<(Outbox, Steps)> {
    let sections = reader.sections(root, "outbox");
    let mut outboxes = Vec::new();
    for (index, (table, place)) in sections.into_iter().enumerate() {
        let prefix = format!("outbox[{index}]");
        constant_headers::reject(root, table, &prefix, reader);
        reader.reject_unknown(table, &prefix, &[Outbox::names(), Steps::NAMES.to_vec()].concat());
        outboxes.push((Outbox::read(Some(table), &prefix, place, reader), Steps::read(table, &prefix, reader)));
    }
    outboxes
}

fn sink(root: &DeTable<'_>, reader: &mut TomlReader<'_>) -> (Sink, Vec<destination::Options>) {
    let table = reader.section(root, "sink");
    if let Some(table) = table {
        let mut names = Sink::names();
        names.extend(destinations::kinds().map(|kind| kind.name));
        reader.reject_unknown(table, "sink", &names);
    }
    let sink = Sink::read(table, "sink", header_place(root, "sink", reader), reader);
    (sink, destinations::kinds().map(|kind| destination::Options::read(kind, table, reader)).collect())
}

fn header_place(root: &DeTable<'_>, name: &str, reader: &TomlReader<'_>) -> Option<Place> {
    let (_, value): (_, &Spanned<DeValue<'_>>) = root.iter().find(|(key, _)| key.get_ref() == name)?;
    reader.place(value)
}

/// Returns the documentation of all sections and keys, in the order of the reference page.
#[must_use]
pub fn manual() -> Vec<Section> {
    let mut sections = vec![
        Relay::describe(),
        Source::describe(),
        Outbox::describe(),
        events::Contract::describe(),
        events::Registry::describe(),
        events::CloudEvents::describe(),
        events::Redact::describe(),
        Redaction::describe(),
        Poll::describe(),
        Checkpoint::describe(),
        Sink::describe(),
    ];
    sections.extend(destinations::kinds().map(destination::describe));
    sections.extend([
        DeadLetter::describe(),
        Retention::describe(),
        Reconcile::describe(),
        Limits::describe(),
        Guard::describe(),
        Retry::describe(),
        Stop::describe(),
        Http::describe(),
        Log::describe(),
    ]);
    sections
}
