-- The progress of each backfill. `walpost init` applies this when an outbox has an [outbox.backfill] section.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE TABLE IF NOT EXISTS walpost.backfill (
    relay          text        NOT NULL,
    outbox_schema  text        NOT NULL,
    outbox_table   text        NOT NULL,
    format_version integer     NOT NULL,
    order_by       text[]      NOT NULL,
    -- Whether a "where" condition has excluded rows.
    is_partial     boolean     NOT NULL,
    -- The order_by values of the last published row, and the number of rows up to it. An exactly-once relay stores both
    -- in its checkpoint topic instead, until the backfill is finished.
    last_key       text[]      NOT NULL DEFAULT '{}',
    rows           bigint      NOT NULL DEFAULT 0,
    -- Increases each time the backfill resumes. A writer with a different epoch is fenced.
    epoch          bigint      NOT NULL DEFAULT 1,
    started_at     timestamptz NOT NULL DEFAULT now(),
    finished_at    timestamptz,
    PRIMARY KEY (relay, outbox_schema, outbox_table)
);

COMMENT ON TABLE walpost.backfill IS 'Backfills of walpost relays. Deleting a row makes its backfill run again.';
