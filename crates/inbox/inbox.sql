-- walpost's inbox, format 1. Run this file in the consumer's database; docs/consumers.md shows how to use it.
-- It is one statement, so it is atomic with any client. Running it again keeps the data and replaces the functions.
DO $install$
BEGIN

-- Several instances of a service may install at the same time.
PERFORM pg_advisory_xact_lock(hashtext('walpost_inbox'), 0);

IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'walpost_inbox') THEN
    CREATE SCHEMA walpost_inbox;
END IF;

-- CREATE INDEX IF NOT EXISTS would block running consumers even if the index exists, so the tables are created once.
IF to_regprocedure('walpost_inbox.format_version()') IS NULL THEN
    -- The IDs of processed messages.
    CREATE TABLE walpost_inbox.message (
        consumer    text COLLATE "C" NOT NULL,
        message_id  text COLLATE "C" NOT NULL,
        received_at timestamptz      NOT NULL DEFAULT now(),
        PRIMARY KEY (consumer, message_id)
    );
    CREATE INDEX message_by_age ON walpost_inbox.message (consumer, received_at);

    -- The position of each aggregate. It is never pruned, because the aggregate's next event would look like a gap.
    CREATE TABLE walpost_inbox.aggregate (
        consumer       text COLLATE "C" NOT NULL,
        aggregate_type text COLLATE "C" NOT NULL,
        aggregate_id   text COLLATE "C" NOT NULL,
        -- NULL until the first event is processed.
        last_sequence  bigint,
        PRIMARY KEY (consumer, aggregate_type, aggregate_id)
    );

    CREATE FUNCTION walpost_inbox.format_version() RETURNS integer LANGUAGE sql AS 'SELECT 1';
ELSIF walpost_inbox.format_version() > 1 THEN
    RAISE SQLSTATE 'WP004' USING MESSAGE = format(
        '[inbox_format_newer] cannot install format 1 of the inbox: the database has format %s; upgrade the inbox',
        walpost_inbox.format_version());
END IF;

-- Records a message in the caller's transaction, and returns 'first', 'duplicate', 'stale' or 'skipped'.
-- Process the message only after 'first'. A gap and an unknown schema version raise an error instead of returning a
-- value, so that a caller cannot mistake them for a duplicate and move on.
CREATE OR REPLACE FUNCTION walpost_inbox.receive(
    consumer           text,
    -- The `id` header, with or without JSON quotes.
    message_id         text,
    -- These three turn on the sequence check.
    aggregate_type     text      DEFAULT NULL,
    aggregate_id       text      DEFAULT NULL,
    sequence           bigint    DEFAULT NULL,
    -- The number of an aggregate's first event. NULL accepts any number.
    first_sequence     bigint    DEFAULT 1,
    -- 'fail' or 'accept'.
    on_gap             text      DEFAULT 'fail',
    schema_version     integer   DEFAULT NULL,
    -- Turns on the schema version check.
    known_versions     integer[] DEFAULT NULL,
    -- 'fail' or 'skip'.
    on_unknown_version text      DEFAULT 'fail'
) RETURNS text LANGUAGE plpgsql
-- A session that planned a sequential scan while the tables were small would keep that plan as they grow.
SET enable_seqscan = off SET enable_sort = off AS $receive$
#variable_conflict use_variable
DECLARE
    id text := coalesce(substring(message_id FROM '^"([^"\\]*)"$'), message_id);
    -- The length limits keep each key within the size of a B-tree entry.
    problem text := CASE
        WHEN coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 200 THEN 'consumer must have 1 to 200 bytes'
        WHEN coalesce(octet_length(id), 0) NOT BETWEEN 1 AND 2000 THEN 'message_id must have 1 to 2000 bytes'
        WHEN num_nulls(aggregate_type, aggregate_id, sequence) NOT IN (0, 3)
            THEN 'aggregate_type, aggregate_id and sequence must be all set or all NULL'
        WHEN octet_length(aggregate_type) NOT BETWEEN 1 AND 255 THEN 'aggregate_type must have 1 to 255 bytes'
        WHEN octet_length(aggregate_id) NOT BETWEEN 1 AND 2000 THEN 'aggregate_id must have 1 to 2000 bytes'
        WHEN least(sequence, first_sequence) < 0 THEN 'sequence and first_sequence must not be negative'
        WHEN coalesce(on_gap, '') NOT IN ('fail', 'accept') THEN format('on_gap is %L, not fail or accept', on_gap)
        WHEN coalesce(on_unknown_version, '') NOT IN ('fail', 'skip')
            THEN format('on_unknown_version is %L, not fail or skip', on_unknown_version)
        WHEN cardinality(known_versions) = 0 THEN 'known_versions must not be empty'
        WHEN known_versions IS NOT NULL AND schema_version IS NULL
            THEN 'known_versions is set, but the message has no schema_version'
    END;
    is_unknown boolean := known_versions IS NOT NULL AND array_position(known_versions, schema_version) IS NULL;
    is_stale boolean := false;
    is_gap boolean := false;
    is_duplicate boolean := false;
    has_position boolean;
    previous bigint;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE SQLSTATE 'WP001' USING MESSAGE = '[inbox_input_invalid] cannot receive the message: ' || problem;
    END IF;

    -- Lock the aggregate before the ID. In the other order, two transactions with overlapping events would deadlock.
    IF sequence IS NOT NULL THEN
        INSERT INTO walpost_inbox.aggregate VALUES (consumer, aggregate_type, aggregate_id) ON CONFLICT DO NOTHING;
        SELECT coalesce(a.last_sequence, coalesce(first_sequence, sequence) - 1), a.last_sequence IS NOT NULL
        INTO STRICT previous, has_position
        FROM walpost_inbox.aggregate AS a
        WHERE (a.consumer, a.aggregate_type, a.aggregate_id) = (consumer, aggregate_type, aggregate_id)
        FOR UPDATE;
        is_stale := sequence <= previous;
        is_gap := sequence - 1 > previous AND on_gap = 'fail';
    END IF;

    IF NOT (is_stale OR is_gap OR is_unknown) THEN
        -- Waits for a concurrent transaction with the same ID, and inserts only if that transaction rolls back.
        INSERT INTO walpost_inbox.message VALUES (consumer, id) ON CONFLICT DO NOTHING;
        is_duplicate := NOT FOUND;
    ELSIF (
        -- The range and the order force the primary key. With an equality, a plan made for a small table can use
        -- message_by_age, and read all of the consumer's IDs in each call.
        SELECT true FROM walpost_inbox.message AS m
        WHERE m.consumer = consumer AND m.message_id BETWEEN id AND id
        ORDER BY m.message_id
    ) THEN
        -- A duplicate above the position was processed without the sequence check. It gives an aggregate its first
        -- position, but does not pass over later events that are still missing.
        IF is_stale OR (is_gap AND has_position) THEN
            RETURN 'duplicate';
        END IF;
        is_duplicate := true;
    ELSIF is_stale THEN
        RETURN 'stale';
    ELSIF is_gap THEN
        RAISE SQLSTATE 'WP002' USING MESSAGE = format(
            '[inbox_sequence_gap] consumer %L cannot process message %L: %s %L expects sequence %s, but got %s; '
            'process the missing events first, or accept the gap',
            consumer, id, aggregate_type, aggregate_id, previous + 1, sequence);
    ELSIF on_unknown_version = 'fail' THEN
        RAISE SQLSTATE 'WP003' USING MESSAGE = format(
            '[inbox_version_unknown] consumer %L cannot process message %L: its schema version is %s, but the known '
            'versions are %s; upgrade the consumer, or skip unknown versions',
            consumer, id, schema_version, known_versions);
    END IF;

    -- A skipped event or a duplicate also advances the sequence, because the next event would otherwise be a gap.
    IF sequence IS NOT NULL THEN
        UPDATE walpost_inbox.aggregate AS a SET last_sequence = sequence
        WHERE (a.consumer, a.aggregate_type, a.aggregate_id) = (consumer, aggregate_type, aggregate_id);
    END IF;
    RETURN CASE WHEN is_duplicate THEN 'duplicate' WHEN is_unknown THEN 'skipped' ELSE 'first' END;
END
$receive$;

-- Deletes up to batch_rows of a consumer's oldest IDs, and returns their number. Call it again, in a new transaction,
-- until it returns less than batch_rows.
CREATE OR REPLACE FUNCTION walpost_inbox.prune(consumer text, older_than interval, batch_rows integer DEFAULT 1000)
RETURNS integer LANGUAGE plpgsql AS $prune$
#variable_conflict use_variable
DECLARE
    problem text := CASE
        WHEN coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 200 THEN 'consumer must have 1 to 200 bytes'
        WHEN coalesce(older_than, '0') NOT BETWEEN '1 microsecond' AND '1000 years'
            THEN 'older_than must be positive and at most 1000 years'
        WHEN coalesce(batch_rows, 0) < 1 THEN 'batch_rows must be positive'
    END;
    deleted integer;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE SQLSTATE 'WP001' USING MESSAGE = '[inbox_input_invalid] cannot prune the inbox: ' || problem;
    END IF;
    DELETE FROM walpost_inbox.message WHERE ctid = ANY (ARRAY(
        SELECT m.ctid FROM walpost_inbox.message AS m
        WHERE m.consumer = consumer AND m.received_at < now() - older_than
        ORDER BY m.received_at LIMIT batch_rows FOR UPDATE SKIP LOCKED
    ));
    GET DIAGNOSTICS deleted = ROW_COUNT;
    RETURN deleted;
END
$prune$;

-- Records the time since an event occurred. Call it after the work, in the transaction in which `receive` returned
-- 'first'. It ignores any other message, so a duplicate does not count.
CREATE OR REPLACE FUNCTION walpost_inbox.record_latency(consumer text, message_id text, occurred_at timestamptz)
RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_sort = off AS $record_latency$
#variable_conflict use_variable
DECLARE
    id text := coalesce(substring(message_id FROM '^"([^"\\]*)"$'), message_id);
    problem text := CASE
        WHEN coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 200 THEN 'consumer must have 1 to 200 bytes'
        WHEN coalesce(octet_length(id), 0) NOT BETWEEN 1 AND 2000 THEN 'message_id must have 1 to 2000 bytes'
        WHEN isfinite(occurred_at) IS NOT TRUE THEN 'occurred_at must be a finite time'
    END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE SQLSTATE 'WP001' USING MESSAGE = '[inbox_input_invalid] cannot record the latency: ' || problem;
    END IF;
    -- The writer's clock may be ahead of this server's.
    UPDATE walpost_inbox.message SET latency = greatest(clock_timestamp() - occurred_at, '0')
    WHERE ctid = (
        -- The range and the order force the primary key, as in `receive`.
        SELECT m.ctid FROM walpost_inbox.message AS m
        WHERE m.consumer = consumer AND m.message_id BETWEEN id AND id AND m.received_at = now()
        ORDER BY m.message_id
    );
END
$record_latency$;

-- Reports the latencies of the messages that a consumer received in the last `period`. If it recorded none, the count
-- is 0 and the other columns are NULL.
CREATE OR REPLACE FUNCTION walpost_inbox.latency(consumer text, period interval)
RETURNS TABLE (count bigint, p50 interval, p95 interval, p99 interval, max interval)
LANGUAGE plpgsql STABLE AS $latency$
#variable_conflict use_variable
DECLARE
    problem text := CASE
        WHEN coalesce(octet_length(consumer), 0) NOT BETWEEN 1 AND 200 THEN 'consumer must have 1 to 200 bytes'
        WHEN coalesce(period, '0') NOT BETWEEN '1 microsecond' AND '1000 years'
            THEN 'period must be positive and at most 1000 years'
    END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE SQLSTATE 'WP001' USING MESSAGE = '[inbox_input_invalid] cannot report the latency: ' || problem;
    END IF;
    RETURN QUERY
    SELECT count(m.latency),
        percentile_disc(0.50) WITHIN GROUP (ORDER BY m.latency),
        percentile_disc(0.95) WITHIN GROUP (ORDER BY m.latency),
        percentile_disc(0.99) WITHIN GROUP (ORDER BY m.latency),
        max(m.latency)
    FROM walpost_inbox.message AS m
    WHERE m.consumer = consumer AND m.received_at >= now() - period;
END
$latency$;

-- The latency column is an optional part of format 1, so an older inbox.sql still installs, and its functions still
-- work. Adding it rewrites no rows, but locks the table until the commit, so this step is the last.
IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'walpost_inbox.message'::regclass AND attname = 'latency') THEN
    DECLARE
        max_attempts CONSTANT integer := 20;
        caller_timeout CONSTANT text := current_setting('lock_timeout');
    BEGIN
        -- Autovacuum yields only to a session that has waited for deadlock_timeout. This lock blocks no consumer.
        SET LOCAL lock_timeout = '20s';
        LOCK TABLE walpost_inbox.message IN SHARE UPDATE EXCLUSIVE MODE;

        -- Consumers queue behind a waiting ALTER TABLE, so each attempt is short.
        SET LOCAL lock_timeout = '500ms';
        FOR attempt IN 1..max_attempts LOOP
            BEGIN
                ALTER TABLE walpost_inbox.message ADD COLUMN IF NOT EXISTS latency interval;
                EXIT;
            EXCEPTION WHEN lock_not_available THEN
                IF attempt = max_attempts THEN
                    RAISE;
                END IF;
                PERFORM pg_sleep(0.5);
            END;
        END LOOP;
        PERFORM set_config('lock_timeout', caller_timeout, true);
    EXCEPTION WHEN lock_not_available THEN
        RAISE lock_not_available USING MESSAGE =
            'cannot add the column latency to walpost_inbox.message: other transactions kept the table locked; '
            'wait for long transactions and backups to end, and install the inbox again';
    END;
END IF;

END
$install$;
