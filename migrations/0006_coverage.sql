-- Records since when each relay has followed each outbox without a break. Pruning removes only rows from that period.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.coverage (
    relay          text        NOT NULL,
    outbox_schema  text        NOT NULL,
    outbox_table   text        NOT NULL,
    format_version integer     NOT NULL,
    -- The slot, the sink type, the ID column and the publication entries. The period ends when one of them changes.
    setup          text        NOT NULL,
    -- The start of the period, as a time and as a 64-bit transaction ID.
    since          timestamptz NOT NULL,
    since_xid      bigint      NOT NULL,
    -- Whether the table had rows then, and whether a backfill has published all of them.
    had_rows       boolean     NOT NULL,
    is_backfilled  boolean     NOT NULL,
    -- Set by walpost init. The period is valid only if the relay starts at this position, and then clears it.
    awaits_start   pg_lsn,
    PRIMARY KEY (relay, outbox_schema, outbox_table)
);

COMMENT ON TABLE walpost.coverage IS 'Shows walpost which outbox rows it has published. Do not change it.';
