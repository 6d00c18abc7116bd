//! Options that select tables and columns, convert values, and control snapshots and signals.

use super::{Group, entries};

pub(super) const TABLES: Group = Group {
    title: "Tables and columns",
    prefix: "",
    about: "Each outbox table has its own `[[outbox]]` section.",
    entries: entries! {
        "table.include.list", "", "1.3" .. "", Same:
            "each table name becomes an `[[outbox]]` section. Replace a pattern with the names that it matches.";
        "table.whitelist", "", "0.9" .. "1.9", Same: "the old name of table.include.list.";
        "table.exclude.list", "", "1.3" .. "", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "table.blacklist", "", "0.9" .. "1.9", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "schema.include.list", "", "1.3" .. "", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "schema.exclude.list", "", "1.3" .. "", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "schema.whitelist", "", "0.9" .. "1.9", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "schema.blacklist", "", "0.9" .. "1.9", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "table.ignore.builtin", "true", "0.9" .. "", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "table.filter.excluded.cache.size", "0", "3.8" .. "", Needless:
            "walpost only publishes tables that have an `[[outbox]]` section.";
        "column.include.list", "", "1.3" .. "", Needless:
            "walpost only publishes the columns that the router's options name.";
        "column.exclude.list", "", "1.3" .. "", Needless:
            "walpost only publishes the columns that the router's options name.";
        "column.whitelist", "", "1.2" .. "1.9", Needless:
            "walpost only publishes the columns that the router's options name.";
        "column.blacklist", "", "0.9" .. "1.9", Needless:
            "walpost only publishes the columns that the router's options name.";
        "column.mask.hash.*", "", "1.2" .. "", Decide:
            "walpost publishes values unchanged; mask them before you insert the row.";
        "column.mask.with.*.chars", "", "0.9" .. "", Decide:
            "walpost publishes values unchanged; mask them before you insert the row.";
        "column.truncate.to.*.chars", "", "0.9" .. "", Decide:
            "walpost publishes values unchanged; truncate them before you insert the row.";
        "column.propagate.source.type", "", "0.9" .. "", Decide:
            "walpost does not add column types to schemas as parameters. This only matters with converters that write \
             schemas.";
        "datatype.propagate.source.type", "", "1.0" .. "", Decide:
            "walpost does not add column types to schemas as parameters. This only matters with converters that write \
             schemas.";
        "message.key.columns", "", "1.0" .. "", Needless:
            "the router takes the key from the column in table.field.event.key.";
        "skipped.operations", "t", "1.1" .. "", Better:
            "walpost only publishes inserts. With a publication that walpost creates, the server sends nothing else.";
        "skip.messages.without.change", "false", "2.2" .. "", Needless:
            "it only affects updates, which walpost does not publish.";
        "tombstones.on.delete", "true", "0.9" .. "", Needless:
            "walpost does not publish deletes, so they need no tombstones.";
        "schema.refresh.mode", "columns_diff", "0.9" .. "", Better:
            "walpost reads the catalog once for each table, and again when the table changes.";
        "truncate.handling.mode", "skip", "1.5" .. "1.9", Needless: "walpost does not publish truncations.";
        "toasted.value.placeholder", "", "1.0" .. "1.9", Needless: "an insert always contains every value in full.";
        "unavailable.value.placeholder", "__debezium_unavailable_value", "1.8" .. "", Needless:
            "an insert always contains every value in full.";
        "rows.fetch.size", "", "0.9" .. "0.9", Needless: "walpost does not query the tables.";
    },
};

pub(super) const VALUES: Group = Group {
    title: "Values, topics and headers",
    prefix: "",
    about: "Options that affect a record's bytes keep their names and go in `[outbox.connect]`.",
    entries: entries! {
        "topic.prefix", "", "2.0" .. "", Same:
            "set in `[outbox.connect]`. It is the prefix of schema names and the value of a context header.";
        "extended.headers.enabled", "true", "3.2" .. "", Same:
            "set in `[outbox.connect]`, and off by default. The importer turns it on if the connector sent these \
             headers.";
        "decimal.handling.mode", "precise", "0.9" .. "", Same: "set in `[outbox.connect]`.";
        "time.precision.mode", "adaptive", "0.9" .. "", Same: "set in `[outbox.connect]`.";
        "binary.handling.mode", "bytes", "1.2" .. "", Same: "set in `[outbox.connect]`.";
        "hstore.handling.mode", "json", "0.9" .. "", Same: "set in `[outbox.connect]`.";
        "interval.handling.mode", "numeric", "1.0" .. "", Same: "set in `[outbox.connect]`.";
        "money.fraction.digits", "2", "1.8" .. "", Same: "set in `[outbox.connect]`.";
        "include.unknown.datatypes", "false", "0.9" .. "", Same: "set in `[outbox.connect]`.";
        "schema.name.adjustment.mode", "none", "1.9" .. "", Same:
            "set in `[outbox.connect]`. Up to Debezium 1.9 the default was `avro`.";
        "field.name.adjustment.mode", "none", "2.2" .. "", Needless:
            "this connector option only affects column names. The router has a separate option with the same name.";
        "sanitize.field.names", "false", "1.0" .. "2.1", Needless:
            "records contain no column names, except those in `table.fields.additional.placement`.";
        "converters", "", "1.1" .. "", Decide:
            "custom converters are Java classes. walpost converts every PostgreSQL type as Debezium's built-in \
             converters do.";
        "post.processors", "", "2.5" .. "", Decide: "post processors are Java classes, which walpost cannot load.";
        "source.struct.version", "v2", "1.0" .. "1.9", Needless: "the router drops the source block.";
        "sourceinfo.struct.maker", "", "2.3" .. "", Needless: "the router drops the source block.";
        "include.schema.changes", "true", "0.9" .. "", Needless:
            "the PostgreSQL connector never published schema changes.";
        "include.schema.comments", "false", "1.8" .. "", Needless:
            "walpost's records contain no comments. Debezium 3.8 writes them into a schema's `doc`.";
        "provide.transaction.metadata", "false", "1.1" .. "", Cannot:
            "walpost only publishes outbox rows, not BEGIN and END records.";
        "transaction.metadata.factory", "", "2.7" .. "", Needless: "walpost does not publish BEGIN and END records.";
        "transaction.topic", "", "1.8" .. "1.9", Needless: "walpost does not publish BEGIN and END records.";
        "topic.transaction", "transaction", "2.0" .. "", Needless: "walpost does not publish BEGIN and END records.";
        "topic.delimiter", ".", "2.0" .. "", Same: "set in `[outbox.connect]`. It is part of schema names.";
        "topic.cache.size", "10000", "2.0" .. "", Needless: "the router chooses the topic names.";
        "topic.naming.strategy", "", "2.0" .. "", Needless: "the router chooses the topic names.";
        "topic.selection.strategy", "", "0.9" .. "0.9", Needless: "the router chooses the topic names.";
        "memory.management.schemas.*", "", "3.6" .. "", Needless:
            "walpost keeps one table schema in memory for each outbox.";
        "memory.management.tables.*", "", "3.6" .. "", Needless:
            "walpost keeps one table schema in memory for each outbox.";
        "schema.history.internal", "", "2.0" .. "", Needless: "the PostgreSQL connector never had a schema history.";
        "schema.history.internal.*", "", "2.0" .. "", Needless: "the PostgreSQL connector never had a schema history.";
    },
};

pub(super) const SNAPSHOTS: Group = Group {
    title: "Snapshots",
    prefix: "",
    about: "`[outbox.backfill]` takes the place of an initial snapshot. After a handover it would publish the \
            connector's events again, so the importer writes it only with `--first-start`.",
    entries: entries! {
        "snapshot.mode", "initial", "0.9" .. "", Better:
            "with `--first-start`, a mode that reads rows becomes `[outbox.backfill]`, which runs once. If the slot is \
             lost, walpost reports that instead of republishing every row.";
        "snapshot.mode.*", "", "2.6" .. "", Needless: "a backfill has no such setting.";
        "snapshot.locking.mode", "none", "2.6" .. "", Needless: "a backfill has no such setting.";
        "snapshot.locking.mode.custom.name", "", "2.6" .. "", Needless: "a backfill has no such setting.";
        "snapshot.query.mode", "select_all", "2.6" .. "", Needless: "a backfill has no such setting.";
        "snapshot.query.mode.custom.name", "", "2.6" .. "", Needless: "a backfill has no such setting.";
        "snapshot.isolation.mode", "serializable", "3.0" .. "", Needless: "a backfill has no such setting.";
        "snapshot.include.collection.list", "", "1.4" .. "", Needless: "a backfill has no such setting.";
        "snapshot.select.statement.overrides", "", "0.9" .. "", Better: "each table's backfill has its own `where`.";
        "snapshot.select.statement.overrides.*", "", "0.9" .. "", Better:
            "with `--first-start`, its condition becomes `where` under `[outbox.backfill]`.";
        "snapshot.lock.timeout.ms", "10000", "0.9" .. "", Needless: "a backfill has no such setting.";
        "snapshot.delay.ms", "0", "0.9" .. "", Needless: "a backfill has no such setting.";
        "snapshot.fetch.size", "10240", "0.9" .. "", Needless: "a backfill has no such setting.";
        "snapshot.max.threads", "1", "1.4" .. "", Needless: "a backfill has no such setting.";
        "snapshot.max.threads.multiplier", "1", "3.5" .. "", Needless: "a backfill has no such setting.";
        "legacy.snapshot.max.threads", "false", "3.6" .. "", Needless: "a backfill has no such setting.";
        "internal.legacy.snapshot.max.threads", "false", "3.5" .. "3.6", Needless: "a backfill has no such setting.";
        "internal.snapshot.scan.all.columns.force", "false", "1.5" .. "", Needless: "a backfill has no such setting.";
        "snapshot.tables.order.by.row.count", "disabled", "2.2" .. "", Needless: "a backfill has no such setting.";
        "snapshot.custom.class", "", "0.9" .. "2.5", Needless: "a backfill has no such setting.";
        "query.fetch.size", "0", "1.3" .. "", Needless: "a backfill has no such setting.";
        "incremental.snapshot.*", "", "1.6" .. "", Cannot:
            "walpost has no incremental snapshots. To send a row again, insert it again.";
    },
};

pub(super) const SIGNALS: Group = Group {
    title: "Signals and notifications",
    prefix: "",
    about: "",
    entries: entries! {
        "signal.data.collection", "", "1.5" .. "", Needless:
            "walpost has no signals. You can remove this table from the publication.";
        "signal.data.collection.validation.enabled", "false", "3.8" .. "", Needless: "walpost has no signals.";
        "signal.enabled.channels", "source", "2.3" .. "", Needless: "walpost has no signals.";
        "signal.*", "", "2.3" .. "", Needless: "walpost has no signals.";
        "notification.enabled.channels", "", "2.3" .. "", Needless:
            "a backfill reports its progress in the log and the status.";
        "notification.*", "", "2.3" .. "", Needless: "a backfill reports its progress in the log and the status.";
    },
};
