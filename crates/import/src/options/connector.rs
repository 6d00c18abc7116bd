//! Debezium's connector options for the database connection, the slot and publication, throughput and error handling.
//!
//! Each entry lists the option's name, its default, the Debezium versions that have it, walpost's level of support (a
//! `Support` variant) and a note.

use super::{Group, entries};

pub(super) const DATABASE: Group = Group {
    title: "Database connection",
    prefix: "",
    about: "walpost takes one connection URL. libpq's environment variables fill in any missing parts.",
    entries: entries! {
        "database.hostname", "", "0.9" .. "", Same:
            "the host in `source.url`. walpost tries comma-separated hosts in order.";
        "database.port", "5432", "0.9" .. "", Same: "the port in `source.url`.";
        "database.user", "", "0.9" .. "", Same: "the user in `source.url`. It still needs REPLICATION.";
        "database.password", "", "0.9" .. "", Same:
            "use `source.password_file` or an environment variable. The importer never prints a password.";
        "database.dbname", "", "0.9" .. "", Same: "the database in `source.url`.";
        "database.sslmode", "prefer", "0.9" .. "", Same: "becomes `source.sslmode`, with `prefer` instead of `allow`.";
        "database.sslcert", "", "0.9" .. "", Same: "becomes `source.sslcert`, a PEM file.";
        "database.sslkey", "", "0.9" .. "", Same: "becomes `source.sslkey`, a PEM or DER file.";
        "database.sslpassword", "", "0.9" .. "", Same:
            "becomes `sslpassword` in `source.url`. The imported file reads it from the variable PGSSLPASSWORD.";
        "database.sslrootcert", "", "0.9" .. "", Same: "becomes `source.sslrootcert`, a PEM file.";
        "database.sslfactory", "", "0.9" .. "", Cannot:
            "walpost cannot load Java classes. Set the certificate files in `[source]`.";
        "database.tcpKeepAlive", "true", "0.9" .. "", Better:
            "always on, and detects a dead peer within a minute. To change the intervals, add libpq's keepalives \
             parameters to the URL.";
        "database.initial.statements", "", "0.9" .. "", Cannot:
            "walpost's sessions need no setup. To change a setting, use `options` in the URL or ALTER ROLE … SET.";
        "database.query.timeout.ms", "600000", "2.7" .. "", Better: "every statement has its own timeout.";
        "database.shutdown.drain.timeout.ms", "0", "3.8" .. "", Better:
            "walpost resumes at its checkpoint when the server is back, so a shutdown loses no row.";
        "database.server.name", "", "0.9" .. "1.9", Same: "the old name of topic.prefix.";
        "database.history", "", "0.9" .. "1.9", Needless: "the PostgreSQL connector never had a schema history.";
        "database.history.*", "", "0.9" .. "1.9", Needless: "the PostgreSQL connector never had a schema history.";
        "database.include.list", "", "1.5" .. "", Needless:
            "a slot decodes only one database, the one in `source.url`.";
        "database.exclude.list", "", "1.5" .. "", Needless:
            "a slot decodes only one database, the one in `source.url`.";
        "database.whitelist", "", "1.5" .. "1.9", Needless:
            "a slot decodes only one database, the one in `source.url`.";
        "database.blacklist", "", "1.5" .. "1.9", Needless:
            "a slot decodes only one database, the one in `source.url`.";
        "database.*", "", "0.9" .. "", Cannot:
            "Debezium passes it to pgjdbc, which walpost does not use. You can add libpq parameters to `source.url`.";
        "driver.*", "", "2.0" .. "", Cannot:
            "Debezium passes it to pgjdbc, which walpost does not use. You can add libpq parameters to `source.url`.";
        "connection.validation.timeout.ms", "60000", "3.2" .. "", Better: "use `source.connect_timeout_ms`.";
        "connection.factory.class", "", "1.3" .. "", Cannot:
            "walpost cannot load Java classes. Only `PostgresAwsIamConnectionFactory` is converted, to \
             `source.aws_iam`.";
    },
};

pub(super) const SLOT: Group = Group {
    title: "Slot, publication and stream",
    prefix: "",
    about: "walpost reuses the connector's slot and publication if the slot uses `pgoutput`.",
    entries: entries! {
        "slot.name", "debezium", "0.9" .. "", Same: "becomes `source.slot`.";
        "plugin.name", "decoderbufs", "0.9" .. "", Same:
            "walpost only reads `pgoutput`. If the slot uses another plugin, you need a new slot.";
        "publication.name", "dbz_publication", "1.0" .. "", Same: "becomes `source.publication`.";
        "publication.autocreate.mode", "all_tables", "1.2" .. "", Better:
            "if the publication is missing, `walpost init` creates it for inserts into the outbox tables only. An \
             existing FOR ALL TABLES publication works, but makes the server send the changes of every table.";
        "publish.via.partition.root", "false", "3.2" .. "", Better:
            "name the root of a partitioned table in `[[outbox]]`. A publication that walpost creates publishes via \
             the root.";
        "replica.identity.autoset.values", "", "2.3" .. "", Needless: "inserts need no replica identity.";
        "slot.drop.on.stop", "false", "1.0" .. "", Better:
            "walpost never drops the slot on stop, because that would lose every row until the next start.";
        "slot.drop_on_stop", "false", "0.9" .. "0.10", Better:
            "walpost never drops the slot on stop, because that would lose every row until the next start.";
        "slot.failover", "false", "3.1" .. "", Same:
            "becomes `source.failover`, for PostgreSQL 17 and later. `walpost init` also enables it on an existing \
             slot.";
        "slot.max.retries", "6", "1.0" .. "", Better:
            "walpost retries indefinitely, and waits while another client uses the slot.";
        "slot.retry.delay.ms", "10000", "1.0" .. "", Better: "set the delays in `[retry]`.";
        "slot.stream.params", "", "0.9" .. "", Cannot: "walpost sets the stream's options itself.";
        "status.update.interval.ms", "10000", "0.9" .. "", Better:
            "walpost sends a status update at least once a second.";
        "flush.lsn.source", "true", "2.1" .. "", Better:
            "walpost confirms the slot up to the stored checkpoint, and never further.";
        "lsn.flush.mode", "connector", "3.4" .. "", Better:
            "the slot also advances while the outbox is idle, but never past an undelivered row.";
        "lsn.flush.timeout.ms", "30000", "3.2" .. "", Needless: "confirming the slot never blocks walpost.";
        "lsn.flush.timeout.action", "fail", "3.2" .. "", Needless: "confirming the slot never blocks walpost.";
        "offset.mismatch.strategy", "no_validation", "3.4" .. "", Better:
            "walpost compares the slot with the checkpoint at every start, and refuses to start if there could be a \
             gap.";
        "internal.slot.seek.to.known.offset.on.start", "false", "2.5" .. "", Better:
            "walpost compares the slot with the checkpoint at every start, and refuses to start if there could be a \
             gap.";
        "wal.search.warning.interval.ms", "60000", "3.8" .. "", Needless:
            "walpost resumes at a commit, and does not search the WAL for its position.";
        "internal.create.slot.command.timeout", "90", "3.0" .. "", Needless: "the slot already exists.";
        "xmin.fetch.interval.ms", "0", "0.9" .. "", Needless: "records do not contain the slot's xmin.";
        "message.prefix.include.list", "", "1.8" .. "", Better:
            "becomes an `[[outbox]]` with `message_prefix` for each prefix, if the connector decodes messages for the \
             router.";
        "message.prefix.exclude.list", "", "1.8" .. "", Needless:
            "walpost only publishes the messages that a `message_prefix` names.";
        "read.only", "false", "2.7" .. "", Needless:
            "it only affects incremental snapshots, and walpost takes none. With `checkpoint.store = \"file\"`, the \
             checkpoint is not written to the database.";
        "heartbeat.interval.ms", "0", "0.9" .. "", Better:
            "the slot advances while the outbox is idle, without a heartbeat table or topic. walpost publishes no \
             heartbeat records.";
        "heartbeat.topics.prefix", "__debezium-heartbeat", "0.9" .. "", Needless:
            "walpost publishes no heartbeat records.";
        "heartbeat.action.query", "", "1.1" .. "", Better:
            "the slot advances while the outbox is idle, without any writes. A table that exists only for this query \
             is no longer needed. If the query writes to an outbox, keep that table.";
        "topic.heartbeat.prefix", "__debezium-heartbeat", "2.0" .. "", Needless:
            "walpost publishes no heartbeat records.";
        "topic.heartbeat.name", "", "3.6" .. "", Needless: "walpost publishes no heartbeat records.";
        "internal.log.position.check.enable", "true", "2.7" .. "", Better:
            "walpost compares the slot with the checkpoint at every start, and refuses to start if there could be a \
             gap.";
    },
};

pub(super) const FAILURES: Group = Group {
    title: "Throughput and error handling",
    prefix: "",
    about: "",
    entries: entries! {
        "max.batch.size", "2048", "0.9" .. "", Better:
            "walpost does not batch rows between the database and the producer. `[limits]` bounds the data in flight.";
        "max.queue.size", "8192", "0.9" .. "", Better: "`limits.in_flight_records` bounds the records in flight.";
        "max.queue.size.in.bytes", "0", "1.4" .. "", Better:
            "`limits.in_flight_bytes` defaults to 32 MiB, so memory is always bounded.";
        "queue.provider.type", "memory", "3.6" .. "", Needless:
            "walpost has no queue between the database and the producer.";
        "poll.interval.ms", "500", "0.9" .. "", Better:
            "walpost does not poll. It publishes a row as soon as the server sends it.";
        "poll.dispatch.interval.ms", "", "3.7" .. "", Better:
            "walpost does not poll. It publishes a row as soon as the server sends it.";
        "errors.max.retries", "-1", "2.4" .. "", Better:
            "walpost retries indefinitely. If retrying cannot help, it exits with an error message.";
        "retriable.restart.connector.wait.ms", "10000", "1.3" .. "", Better:
            "use `[retry]`. The delay starts at 100 ms and doubles up to 30 s.";
        "event.processing.failure.handling.mode", "fail", "1.1" .. "", Better:
            "walpost reports every bad row with its reason and never skips one silently.";
        "event.converting.failure.handling.mode", "warn", "2.6" .. "", Better:
            "walpost reports every bad row with its reason and never skips one silently.";
        "internal.custom.retriable.exception", "", "1.9" .. "", Needless: "walpost cannot load Java classes.";
        "executor.shutdown.timeout.ms", "4000", "3.2" .. "", Better:
            "use `stop.timeout_ms`. Before it exits, walpost delivers and checkpoints the records in flight.";
        "streaming.delay.ms", "0", "2.7" .. "", Needless: "streaming starts as soon as a backfill has finished.";
        "custom.metric.tags", "", "2.4" .. "", Needless: "walpost has no JMX.";
        "custom.sanitize.pattern", "", "3.4" .. "", Better: "walpost never logs secrets.";
        "internal.advanced.metrics.enable", "false", "3.0" .. "", Needless: "walpost has no JMX.";
        "statistics.metrics.enabled", "true", "3.6" .. "", Needless: "walpost has no JMX.";
        "guardrail.collections.max", "0", "3.3" .. "", Needless: "you list each table explicitly.";
        "guardrail.collections.limit.action", "warn", "3.3" .. "", Needless: "you list each table explicitly.";
        "openlineage.integration.*", "", "3.2" .. "", Cannot: "walpost does not report to OpenLineage.";
        "internal.offset.activity.monitor.interval.ms", "", "3.7" .. "", Better:
            "`walpost checkpoint show` prints the relay's position.";
    },
};
