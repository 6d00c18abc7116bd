-- Stores the checkpoint of each relay, one row per relay.
-- `walpost init` applies this when checkpoint.store = "postgres".
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.checkpoint (
    relay             text        PRIMARY KEY,
    format_version    integer     NOT NULL,
    -- An unsigned 64-bit number, which does not fit in bigint.
    system_identifier numeric(20) NOT NULL,
    timeline          bigint      NOT NULL,
    database          text        NOT NULL,
    slot              text        NOT NULL,
    -- Every row before this LSN is settled (acknowledged or dead-lettered).
    position          pg_lsn      NOT NULL,
    -- The commit time of the last settled transaction.
    commit_time       timestamptz,
    -- Set when this relay took over a slot in the middle of a transaction. In the transaction that commits at
    -- settled_commit_lsn, the previous relay has already published the rows up to settled_through.
    settled_commit_lsn pg_lsn,
    settled_through    pg_lsn,
    -- Increases each time the relay starts. A writer with a different epoch is fenced.
    epoch             bigint      NOT NULL,
    updated_at        timestamptz NOT NULL DEFAULT now()
) WITH (fillfactor = 50); -- The row changes every second, so leave room for HOT updates.

COMMENT ON TABLE walpost.checkpoint IS 'Checkpoints of walpost relays. Change them only with walpost checkpoint.';
