-- The tables through which the relays of a polled outbox share its buckets. Format version 1.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.lease (
    -- The qualified name of the outbox table.
    outbox     text        NOT NULL,
    bucket     smallint    NOT NULL,
    -- The instance that holds the lease, or NULL.
    owner      text,
    expires_at timestamptz NOT NULL DEFAULT '-infinity',
    -- The fencing token. Each new owner increments it.
    token      bigint      NOT NULL DEFAULT 0,
    PRIMARY KEY (outbox, bucket)
);

-- The running instances, including those without a lease. Their number determines each one's share.
CREATE TABLE IF NOT EXISTS walpost.poller (
    outbox     text        NOT NULL,
    instance   text        NOT NULL,
    expires_at timestamptz NOT NULL,
    PRIMARY KEY (outbox, instance)
);

COMMENT ON TABLE walpost.lease IS 'walpost leases, format 1';
