-- Records up to which transaction each relay has settled the events. A fill selects the rows after it, and the prune of
-- another relay keeps them.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.horizon (
    relay             text    PRIMARY KEY,
    format_version    integer NOT NULL,
    -- The cluster that assigned the transaction IDs.
    system_identifier text    NOT NULL,
    -- The relay has settled the events of all transactions before this 64-bit ID.
    settled_xid       bigint  NOT NULL,
    -- Like settled_xid, but it does not advance while the relay has open dead letters in Kafka.
    released_xid      bigint  NOT NULL,
    -- The relfilenode of each outbox table and partition. One that is gone shows a TRUNCATE or a dropped partition.
    files             oid[]   NOT NULL
) WITH (fillfactor = 50);

COMMENT ON TABLE walpost.horizon IS 'Shows walpost which transactions it has published. Do not change it.';
