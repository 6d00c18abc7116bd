CREATE OR REPLACE FUNCTION walpost.enqueue(
    aggregate_type text,
    aggregate_id   text,
    event_type     text,
    payload        jsonb,
    headers        jsonb       DEFAULT NULL,
    schema_version integer     DEFAULT NULL,
    correlation_id text        DEFAULT NULL,
    causation_id   text        DEFAULT NULL,
    message_id     uuid        DEFAULT NULL,
    -- Poll mode publishes the event no earlier than this. WAL mode cannot delay an event.
    not_before     timestamptz DEFAULT NULL,
    -- Waits for other transactions that locked this key, so that the key's rows get their IDs in commit order.
    lock_key       boolean     DEFAULT false,
    -- Allows the payload NULL.
    is_tombstone   boolean     DEFAULT false,
    -- Gives the aggregate's events the header `sequence`: 1, 2, 3 in commit order.
    numbered       boolean     DEFAULT false
) RETURNS uuid LANGUAGE plpgsql AS $enqueue$
DECLARE
    -- Kafka's clients accept 1,000,000 bytes by default. Change the limit with SET walpost.max_event_bytes.
    max_bytes bigint := coalesce(nullif(current_setting('walpost.max_event_bytes', true), '')::bigint, 990000);
    bytes bigint := octet_length(concat(aggregate_id, event_type, payload, headers, correlation_id, causation_id));
    missing text := CASE
        WHEN coalesce(aggregate_type, '') = '' THEN 'aggregate_type'
        WHEN coalesce(aggregate_id, '') = '' THEN 'aggregate_id'
        WHEN coalesce(event_type, '') = '' THEN 'event_type'
        WHEN payload IS NULL AND is_tombstone IS NOT TRUE THEN 'payload'
    END;
    number bigint;
BEGIN
    IF missing IS NOT NULL THEN
        RAISE not_null_violation USING MESSAGE = format('walpost.enqueue: %s must not be NULL or empty', missing);
    ELSIF is_tombstone AND payload IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: a tombstone must have the payload NULL';
    ELSIF jsonb_typeof(headers) <> 'object' THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: headers must be a JSON object';
    ELSIF NOT isfinite(not_before) THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: not_before must be a finite time';
    ELSIF numbered AND not_before IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: a numbered event cannot have not_before',
            DETAIL = 'Later events of its aggregate would overtake it.';
    ELSIF numbered AND jsonb_exists(headers, 'sequence') THEN
        RAISE invalid_parameter_value USING MESSAGE = 'walpost.enqueue: headers of a numbered event has a sequence',
            HINT = 'Remove it with headers - ''sequence''.';
    ELSIF bytes > max_bytes THEN
        RAISE program_limit_exceeded USING
            MESSAGE = format('walpost.enqueue: the event has %s bytes, but the limit is %s', bytes, max_bytes),
            HINT = 'Send a reference to the data, or raise walpost.max_event_bytes and the limits of Kafka.';
    END IF;
    IF lock_key THEN
        PERFORM pg_advisory_xact_lock(hashtext(aggregate_type), hashtext(aggregate_id));
    END IF;
    IF numbered THEN
        -- The row lock lasts until the commit, and a rollback returns the number.
        INSERT INTO walpost.sequence AS counter VALUES ('walpost.enqueue', aggregate_type, aggregate_id, 1)
        ON CONFLICT ON CONSTRAINT sequence_pkey DO UPDATE SET last_sequence = counter.last_sequence + 1
        RETURNING counter.last_sequence INTO number;
        headers := coalesce(headers, '{}') || jsonb_build_object('sequence', number);
    END IF;
    -- A UUID of version 7, which keeps new entries of the unique index together.
    message_id := coalesce(message_id, (lpad(to_hex((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 12, '0')
        || '7' || right(gen_random_uuid()::text, 21))::uuid);
