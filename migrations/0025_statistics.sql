-- Records since when each relay has seen that the server's statistics were not reset.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.statistics (
    relay          text    PRIMARY KEY,
    format_version integer NOT NULL,
    -- The time of the last reset, in microseconds since 2000.
    reset_at       bigint  NOT NULL,
    -- The OID of this table. A dump that is restored on the same server has the same time, but another OID.
    own_oid        oid     NOT NULL,
    -- The 64-bit transaction IDs at which the relay first read the statistics, and first read them after that reset.
    first_xid      bigint  NOT NULL,
    since_xid      bigint  NOT NULL,
    -- For the OID of each outbox with updates: their number, and the transaction since which it has not grown.
    updated        jsonb   NOT NULL
);

COMMENT ON TABLE walpost.statistics IS 'Shows walpost which outbox rows were never updated. Do not change it.';
