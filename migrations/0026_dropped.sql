-- Records the rows that an operator has dropped, so that nothing publishes them after the DLQ has forgotten them.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.dropped (
    format_version integer     NOT NULL,
    -- Either identifies the relay, which may be renamed or get another slot. A polling relay has no slot.
    relay          text        NOT NULL,
    slot           text,
    -- Either identifies the outbox: the OID survives a rename, and the name survives a dump and restore.
    outbox         oid         NOT NULL,
    outbox_schema  text        NOT NULL,
    outbox_table   text        NOT NULL,
    -- The SHA-256 of the first 100 characters of the event ID.
    id_sha256      bytea       NOT NULL,
    -- These distinguish the row from a later one with its ID: the values of its timestamp columns by name, and the next
    -- 64-bit transaction ID at the drop.
    times          jsonb       NOT NULL,
    next_xid       bigint      NOT NULL,
    -- Where the row is now. The record of a row that is gone expires like a dead letter.
    place          text        NOT NULL CHECK (place IN ('table', 'archive', 'gone')),
    -- Set if `walpost dlq erase` deleted the row from a polled table.
    is_erased      boolean     NOT NULL DEFAULT false,
    dropped_at     timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (id_sha256, relay, outbox, times)
);

COMMENT ON TABLE walpost.dropped IS 'Rows that walpost dlq drop has dropped. Deleting a row lets walpost publish it.';
GRANT SELECT ON walpost.dropped TO PUBLIC;
