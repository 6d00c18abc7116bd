-- Format 1 of the inbox. The consumer `inventory` has processed events 1 and 2 of order `a`, and pruned the first ID.
CREATE SCHEMA walpost_inbox;
CREATE TABLE walpost_inbox.message (
    consumer    text COLLATE "C" NOT NULL,
    message_id  text COLLATE "C" NOT NULL,
    received_at timestamptz      NOT NULL DEFAULT now(),
    PRIMARY KEY (consumer, message_id)
);
CREATE INDEX message_by_age ON walpost_inbox.message (consumer, received_at);
CREATE TABLE walpost_inbox.aggregate (
    consumer       text COLLATE "C" NOT NULL,
    aggregate_type text COLLATE "C" NOT NULL,
    aggregate_id   text COLLATE "C" NOT NULL,
    last_sequence  bigint,
    PRIMARY KEY (consumer, aggregate_type, aggregate_id)
);
CREATE FUNCTION walpost_inbox.format_version() RETURNS integer LANGUAGE sql AS 'SELECT 1';
INSERT INTO walpost_inbox.message VALUES ('inventory', 'a-2', '2026-01-01 00:00:00+00');
INSERT INTO walpost_inbox.aggregate VALUES ('inventory', 'order', 'a', 2);
