-- The reference outbox table, with a partition for each UTC day.
-- `walpost init --with-outbox --partitioned` creates it under the configured name if that table does not exist.
CREATE TABLE "public"."outbox" (
    id            uuid         NOT NULL DEFAULT
        (lpad(to_hex((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 12, '0')
        || '7' || right(gen_random_uuid()::text, 21))::uuid,
    aggregatetype varchar(255) NOT NULL,
    aggregateid   varchar(255) NOT NULL,
    type          varchar(255) NOT NULL,
    payload       jsonb,
    created_at    timestamptz  NOT NULL DEFAULT clock_timestamp(),
    -- The key of a partitioned table must include the partition column.
    PRIMARY KEY (id, created_at),
    UNIQUE (created_at, id)
) PARTITION BY RANGE (created_at);

COMMENT ON TABLE "public"."outbox" IS 'walpost maintains the daily partitions while this comment is unchanged.';
