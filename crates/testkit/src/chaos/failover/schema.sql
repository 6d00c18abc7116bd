CREATE ROLE walpost LOGIN REPLICATION;

CREATE TABLE outbox (
    id uuid PRIMARY KEY,
    aggregatetype text NOT NULL,
    aggregateid text NOT NULL,
    type text NOT NULL,
    payload jsonb,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX ON outbox (created_at);

CREATE TABLE counter (key text PRIMARY KEY, seq bigint NOT NULL);
-- Every committed event. Nothing prunes this table.
CREATE TABLE ledger (id uuid PRIMARY KEY, key text NOT NULL, seq bigint NOT NULL);

-- The function that the writers call. Every kind of row is an ordinary one here. An event's ID starts with the
-- timeline, which shows the primary that wrote it.
CREATE FUNCTION write(aggregate text, name text, kind text) RETURNS void LANGUAGE sql AS $$
    WITH counted AS (
        -- The row lock lasts until the commit, so a key's sequence numbers are in commit order.
        INSERT INTO counter VALUES (aggregate || '-' || name, 1)
        ON CONFLICT (key) DO UPDATE SET seq = counter.seq + 1
        RETURNING key, seq
    ), recorded AS (
        INSERT INTO ledger
        SELECT (left(pg_walfile_name(pg_current_wal_lsn()), 8) || substr(gen_random_uuid()::text, 9))::uuid, key, seq
        FROM counted
        RETURNING id, key, seq
    )
    INSERT INTO outbox SELECT id, '$AGGREGATE_TYPE', key, kind, to_jsonb(seq) FROM recorded
$$;
