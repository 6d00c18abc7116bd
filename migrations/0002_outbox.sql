-- The reference outbox table, with the columns that Debezium documents for its Outbox Event Router.
-- `walpost init --with-outbox` creates it under the configured name if that table does not exist.
CREATE TABLE IF NOT EXISTS "public"."outbox" (
    -- Consumers detect duplicates by this ID. The default is a UUID of version 7, which starts with the time. With
    -- random values, each insert would write another page of a large index to the WAL.
    id            uuid         PRIMARY KEY DEFAULT
        (lpad(to_hex((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 12, '0')
        || '7' || right(gen_random_uuid()::text, 21))::uuid,
    -- Selects the topic.
    aggregatetype varchar(255) NOT NULL,
    -- The record key. Events of one aggregate stay in order.
    aggregateid   varchar(255) NOT NULL,
    type          varchar(255) NOT NULL,
    -- The record value. NULL is a tombstone.
    payload       jsonb,
    -- For pruning old rows. Unlike now(), the default differs within a transaction.
    created_at    timestamptz  NOT NULL DEFAULT clock_timestamp(),
    -- The index that finds old and recent rows.
    UNIQUE (created_at, id)
);
