-- Format 1 of walpost.backfill and walpost.coverage: a backfill of public.events that has published the IDs 1 and 2.
-- The relay, the slot and the publication have the database's name.
DROP TABLE walpost.backfill, walpost.coverage;
CREATE TABLE IF NOT EXISTS walpost.backfill (
    relay          text        NOT NULL,
    outbox_schema  text        NOT NULL,
    outbox_table   text        NOT NULL,
    format_version integer     NOT NULL,
    order_by       text[]      NOT NULL,
    is_partial     boolean     NOT NULL,
    last_key       text[]      NOT NULL DEFAULT '{}',
    rows           bigint      NOT NULL DEFAULT 0,
    epoch          bigint      NOT NULL DEFAULT 1,
    started_at     timestamptz NOT NULL DEFAULT now(),
    finished_at    timestamptz,
    PRIMARY KEY (relay, outbox_schema, outbox_table)
);
CREATE TABLE IF NOT EXISTS walpost.coverage (
    relay          text        NOT NULL,
    outbox_schema  text        NOT NULL,
    outbox_table   text        NOT NULL,
    format_version integer     NOT NULL,
    setup          text        NOT NULL,
    since          timestamptz NOT NULL,
    since_xid      bigint      NOT NULL,
    had_rows       boolean     NOT NULL,
    is_backfilled  boolean     NOT NULL,
    awaits_start   pg_lsn,
    PRIMARY KEY (relay, outbox_schema, outbox_table)
);
INSERT INTO walpost.coverage
SELECT current_database(), 'public', 'events', 1,
       format('%s kafka id %s/%s/%s/%s/', current_database(), p.oid, p.xmin, r.prrelid::oid, r.oid),
       now() - interval '1 minute', pg_current_xact_id()::text::int8, true, false, NULL
FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid;
INSERT INTO walpost.backfill VALUES (current_database(), 'public', 'events', 1, '{id}', false, '{2}', 2, 1, now(), NULL);
