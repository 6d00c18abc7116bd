-- Records how each slot or polled table was last published, so that another relay or a changed one cannot take over
-- unnoticed.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.publisher (
    -- "slot NAME" or "table NAME".
    source            text        PRIMARY KEY,
    format_version    integer     NOT NULL,
    relay             text        NOT NULL,
    started_at        timestamptz NOT NULL,
    -- The server process that streams to the relay. The relay is running while that process holds the slot.
    walsender         integer,
    -- The relay's name, hashes of its destination and its topics, and the filters of each outbox.
    profile           jsonb       NOT NULL,
    -- The DLQ topic, if the dead letters are in Kafka, and the number of open ones there.
    dlq_topic         text,
    open_dead_letters bigint      NOT NULL,
    -- What the relay has seen, for later checks: its publications, its topics' partitions, the table's counters, and
    -- its progress within a large transaction. Each member is optional.
    observed          jsonb       NOT NULL DEFAULT '{}'
);

COMMENT ON TABLE walpost.publisher IS 'The modes of walpost relays. Change them only with walpost.';
