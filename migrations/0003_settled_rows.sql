-- Adds the columns that a relay needs to take over a slot in the middle of a transaction.
-- `walpost init` applies this when walpost.checkpoint exists without them.
ALTER TABLE walpost.checkpoint
    ADD COLUMN IF NOT EXISTS settled_commit_lsn pg_lsn,
    ADD COLUMN IF NOT EXISTS settled_through    pg_lsn;
