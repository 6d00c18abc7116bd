-- Records the unpublished events that `walpost dlq erase` has removed, so that nothing publishes them later.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.erased (
    format_version    integer NOT NULL,
    -- Either identifies the outbox: the OID survives a rename, and the name survives a dump and restore.
    outbox            oid,
    outbox_schema     text    NOT NULL,
    outbox_table      text    NOT NULL,
    -- The SHA-256 of the first 100 characters of the event ID. It identifies the row in its table.
    id_sha256         bytea,
    -- These columns identify the event in the relay's stream. The timeline is 0 if a fill or a backfill read the row.
    relay             text    NOT NULL,
    system_identifier text    NOT NULL,
    timeline          bigint  NOT NULL,
    commit_lsn        pg_lsn  NOT NULL,
    ordinal           bigint  NOT NULL,
    PRIMARY KEY (relay, system_identifier, commit_lsn, ordinal, timeline)
);

COMMENT ON TABLE walpost.erased IS 'Events that walpost dlq erase has removed. Deleting a row lets walpost publish it.';

-- Every role that may publish rows must see which ones are erased.
GRANT SELECT ON walpost.erased TO PUBLIC;
