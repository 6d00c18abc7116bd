-- The dead-letter queue (DLQ): rows that failed, and rows parked behind a dead letter with the same key.
-- `walpost init` applies this when the configuration enables dead-lettering. The table is in the source database, so
-- restoring a backup also rolls the DLQ back to the same point in the WAL.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.dead_letter (
    -- Increases in the order of dead-lettering, which is also the order within each key.
    id                bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    relay             text        NOT NULL,
    -- These four columns identify the outbox row: its cluster, its timeline, the commit LSN of its transaction, and the
    -- number of its insert in that transaction. The system identifier is an unsigned 64-bit number.
    system_identifier numeric(20) NOT NULL,
    timeline          bigint      NOT NULL,
    commit_lsn        pg_lsn      NOT NULL,
    ordinal           bigint      NOT NULL,
    commit_time       timestamptz NOT NULL,
    outbox_schema     text        NOT NULL,
    outbox_table      text        NOT NULL,
    event_id          text,
    -- The column values that select the topic and the key. A byte that text cannot store is written as \xHH, and a
    -- backslash as \\.
    route             text        COLLATE "C",
    key               text        COLLATE "C",
    -- The SHA-256 of outbox, route and key. Entries with the same value stay in order. NULL entries are unordered.
    queue             bytea,
    -- waiting: waits for an operator, or for earlier entries with the same key.
    -- replay, drop: an operator requested this, and the relay has not done it yet. The relay also sets replay itself to
    -- release a parked entry.
    -- sent, dropped: final states.
    state             text        NOT NULL DEFAULT 'waiting' CHECK (state IN ('waiting', 'replay', 'drop', 'sent', 'dropped')),
    -- row: the row itself cannot be published.
    -- route: its topic is missing, or access to the topic is denied.
    -- parked: it only waits behind earlier entries with the same key, and is replayed automatically after them.
    cause             text        NOT NULL CHECK (cause IN ('row', 'route', 'parked')),
    reason            text        CHECK (reason IS NOT NULL OR cause = 'parked'),
    attempts          integer     NOT NULL DEFAULT 1,
    first_at          timestamptz NOT NULL DEFAULT now(),
    last_at           timestamptz NOT NULL DEFAULT now(),
    -- The Kafka record, if routing produced one.
    topic             text        COLLATE "C",
    partition         integer,
    record_key        bytea,
    -- [["name", "value"], ...] in order. A value is null, a string, or {"bytea": "\\x..."} if it is not text.
    headers           json,
    timestamp_ms      bigint,
    -- The record value. If it equals a column of the row, only that column's zero-based index is stored.
    payload           bytea,
    payload_column    integer,
    -- The pgoutput messages of the row.
    relation_message  bytea       NOT NULL,
    insert_message    bytea       NOT NULL,
    -- Set if the entry stores only a reference to its row. insert_message then contains only the key, and this is the
    -- SHA-256 of the full message.
    row_sha256        bytea,
    -- Who last requested or canceled a replay or drop, and when. An automatic replay has no marked_at.
    marked_by         text,
    marked_at         timestamptz,
    -- Whether a replay may publish a referenced row that has changed since it was dead-lettered.
    accepts_changed   boolean     NOT NULL DEFAULT false,
    -- When the entry was sent or dropped.
    ended_at          timestamptz,
    UNIQUE (relay, system_identifier, timeline, commit_lsn, ordinal)
);

-- Turns compression off. The default method handles about 10 MB/s, so a large row would exceed the relay's timeout.
ALTER TABLE walpost.dead_letter ALTER payload SET STORAGE EXTERNAL, ALTER insert_message SET STORAGE EXTERNAL;

-- Finds the first and last open entry of each queue without reading the entries between them.
CREATE INDEX IF NOT EXISTS dead_letter_open ON walpost.dead_letter (relay, queue, id) WHERE state IN ('waiting', 'replay', 'drop');
-- Finds pending replay and drop requests. This index is almost always empty.
CREATE INDEX IF NOT EXISTS dead_letter_marked ON walpost.dead_letter (relay, queue, id) WHERE state IN ('replay', 'drop');
-- Finds sent and dropped entries whose retention has expired.
CREATE INDEX IF NOT EXISTS dead_letter_ended ON walpost.dead_letter (relay, ended_at) WHERE state IN ('sent', 'dropped');

COMMENT ON TABLE walpost.dead_letter IS 'Dead letters of walpost relays. Inspect, replay or drop them with walpost dlq.';
