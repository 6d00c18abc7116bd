-- The reference outbox table, with the columns that Debezium documents for its Outbox Event Router.
-- `walpost init --with-outbox` creates it under the configured name if that table does not exist.
CREATE TABLE IF NOT EXISTS "public"."outbox" (
    -- The event id. Consumers use it to detect duplicates.
    id            uuid         PRIMARY KEY DEFAULT gen_random_uuid(),
    -- Selects the topic.
    aggregatetype varchar(255) NOT NULL,
    -- The record key. Events of one aggregate stay in order.
    aggregateid   varchar(255) NOT NULL,
    -- The event type.
    type          varchar(255) NOT NULL,
    -- The record value, byte for byte. NULL is a tombstone.
    payload       jsonb,
    -- For pruning old rows. It is not published.
    created_at    timestamptz  NOT NULL DEFAULT now()
);
