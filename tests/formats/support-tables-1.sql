-- Format 1 of walpost.horizon, walpost.coverage_range, walpost.destination and walpost.erased, for the table
-- public.events with the IDs 1 to 3. No row is settled, the row 2 is listed as unproven, and the row 3 is erased.
-- The relay and the slot have the database's name.
DROP TABLE walpost.horizon, walpost.coverage_range, walpost.destination, walpost.erased;
CREATE TABLE IF NOT EXISTS walpost.horizon (
    relay             text    PRIMARY KEY,
    format_version    integer NOT NULL,
    system_identifier text    NOT NULL,
    settled_xid       bigint  NOT NULL,
    released_xid      bigint  NOT NULL,
    files             oid[]   NOT NULL
) WITH (fillfactor = 50);
CREATE TABLE IF NOT EXISTS walpost.coverage_range (
    id             bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    relay          text        NOT NULL,
    format_version integer     NOT NULL,
    outbox         oid         NOT NULL,
    leaf           oid         NOT NULL,
    created_by     bigint      NOT NULL,
    scope          text        NOT NULL,
    period_xid     bigint      NOT NULL,
    links          text        NOT NULL,
    storage        oid         NOT NULL,
    from_xid       bigint      NOT NULL,
    until_xid      bigint      NOT NULL,
    began_at       timestamptz NOT NULL,
    unproven_ids   bigint[]    NOT NULL,
    is_complete    boolean     NOT NULL,
    is_migrated    boolean     NOT NULL
);
CREATE TABLE IF NOT EXISTS walpost.destination (
    source         text    PRIMARY KEY,
    format_version integer NOT NULL,
    sink           text    NOT NULL,
    place          text    NOT NULL
);
CREATE TABLE IF NOT EXISTS walpost.erased (
    format_version    integer NOT NULL,
    outbox            oid,
    outbox_schema     text    NOT NULL,
    outbox_table      text    NOT NULL,
    id_sha256         bytea,
    relay             text    NOT NULL,
    system_identifier text    NOT NULL,
    timeline          bigint  NOT NULL,
    commit_lsn        pg_lsn  NOT NULL,
    ordinal           bigint  NOT NULL,
    PRIMARY KEY (relay, system_identifier, commit_lsn, ordinal, timeline)
);
INSERT INTO walpost.horizon
SELECT current_database(), 1, system_identifier::text, (SELECT xmin::text::int8 FROM events WHERE id = 1), 0,
       ARRAY[pg_relation_filenode('events')]
FROM pg_control_system();
INSERT INTO walpost.coverage_range OVERRIDING SYSTEM VALUE
SELECT 1, relay, 1, 'events'::regclass, 'events'::regclass,
       (SELECT xmin::text::int8 FROM pg_attribute WHERE attrelid = 'events'::regclass AND attnum = -1),
       'kafka id ', since_xid, '', 0, 0, 0, since, ARRAY[hashtextextended('2' COLLATE "C", 0)], true, false
FROM walpost.coverage;
INSERT INTO walpost.destination VALUES ('slot ' || current_database(), 1, 'kafka', 'kafka old:9092');
INSERT INTO walpost.erased VALUES (1, NULL, 'public', 'events', sha256('3'), current_database(), '1', 0, '0/1', 0);
