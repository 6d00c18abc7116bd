-- Records on which server each relay stored its transaction IDs. A dump or a subscription copies those IDs to a server
-- that counts its own, where they prove nothing.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.origin (
    relay             text        PRIMARY KEY,
    format_version    integer     NOT NULL,
    system_identifier text        NOT NULL,
    timeline          bigint      NOT NULL,
    position          pg_lsn      NOT NULL,
    -- The 32-bit ID of the transaction that wrote this row. A logical copy has another xmin.
    written_by        bigint      NOT NULL,
    -- The value in walpost.horizon at that time. If it differs, a release without this table has run since.
    settled_xid       bigint,
    -- When the relay first wrote this row, and so began to record its drops in walpost.dropped.
    created_at        timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 50);

COMMENT ON TABLE walpost.origin IS 'Shows walpost whether its progress belongs to this server. Do not change it.';
