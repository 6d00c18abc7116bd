-- Records which rows of each outbox table or partition a relay has published. It refines walpost.coverage.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.coverage_range (
    id             bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    relay          text        NOT NULL,
    format_version integer     NOT NULL,
    outbox         oid         NOT NULL,
    -- The table or partition that stores the rows, and the transaction that created it.
    leaf           oid         NOT NULL,
    created_by     bigint      NOT NULL,
    -- The sink type, the ID column and the row filter. A range proves nothing for another scope.
    scope          text        NOT NULL,
    -- The range is open while these are unchanged: since_xid in walpost.coverage, the transactions that attached the
    -- leaf and its ancestors, and the storage of a leaf that can be made unlogged.
    period_xid     bigint      NOT NULL,
    links          text        NOT NULL,
    storage        oid         NOT NULL,
    -- The range, as 64-bit transaction IDs. An open range also includes all that the relay has settled since until_xid.
    from_xid       bigint      NOT NULL,
    until_xid      bigint      NOT NULL,
    began_at       timestamptz NOT NULL,
    -- The hashed event IDs of the rows that were unproven when the range began, and whether the list has them all.
    unproven_ids   bigint[]    NOT NULL,
    is_complete    boolean     NOT NULL,
    -- Whether the range was derived from walpost.coverage alone.
    is_migrated    boolean     NOT NULL
);

COMMENT ON TABLE walpost.coverage_range IS 'Shows walpost which outbox rows it has published. Do not change it.';
