-- The application's side of the poll-mode chaos test. It needs the outbox table and walpost.enqueue.

-- The last sequence number of each key.
CREATE TABLE counter (aggregate_type text, aggregate_id text, seq bigint, PRIMARY KEY (aggregate_type, aggregate_id));

-- Every committed event. The payload lacks the padding of an oversized row, which the operator removes.
CREATE TABLE event (
    message_id uuid, aggregate_type text, aggregate_id text, kind text, seq bigint, payload jsonb,
    occurred_at timestamptz, not_before timestamptz
);

-- Writes one event. Its kind, which writers.rs describes, becomes the event type.
CREATE FUNCTION write(aggregate text, key text, kind text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    payload jsonb := jsonb_build_object('text', repeat(md5(random()::text), 1 + (random() * 8)::int));
    padding jsonb := '{}';
    not_before timestamptz := clock_timestamp() + CASE kind
        WHEN 'Scheduled' THEN random() * interval '5 seconds'
        WHEN 'NeverDue' THEN interval '1 year'
    END;
    message uuid;
    number bigint;
BEGIN
    IF kind IN ('TooLargeForTopic', 'Unfixable') THEN
        -- 896,000 hexadecimal digits exceed the topic's limit even after compression.
        SELECT jsonb_build_object('padding', string_agg(md5(n::text), '')) INTO padding
            FROM generate_series(1, 28000) n;
    ELSIF kind = 'TooLargeForProducer' THEN
        PERFORM set_config('walpost.max_event_bytes', '2000000', true);
        padding := jsonb_build_object('padding', repeat('x', 1100000));
    END IF;
    message := walpost.enqueue(aggregate, key, kind, payload || padding, not_before => not_before);
    IF kind = 'IllegalTopic' THEN
        -- walpost.enqueue would reject this type.
        aggregate := 'not a topic';
        UPDATE outbox SET aggregate_type = aggregate WHERE message_id = message;
    END IF;
    -- The counter's row lock makes the sequence follow commit order. It is taken after the row has its id, as by an ORM
    -- that flushes its inserts first, so only walpost's trigger keeps the ids in the same order.
    INSERT INTO counter VALUES (aggregate, key, 1)
        ON CONFLICT (aggregate_type, aggregate_id) DO UPDATE SET seq = counter.seq + 1 RETURNING seq INTO number;
    INSERT INTO event VALUES (message, aggregate, key, kind, number, payload, now(), not_before);
END
$$;

-- Every failure that a relay recorded. The outbox cannot show these at the end, because a replay resets its row.
CREATE TABLE failure (id bigint, kind text, status text, attempt_count integer, last_error text);

CREATE FUNCTION record_failure() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.failure VALUES (NEW.id, NEW.event_type, NEW.status, NEW.attempt_count, NEW.last_error);
    RETURN NULL;
END
$$;

CREATE TRIGGER record_failure AFTER UPDATE OF status, attempt_count ON outbox FOR EACH ROW
    WHEN (NEW.attempt_count > OLD.attempt_count OR (NEW.status = 'dead' AND OLD.status <> 'dead'))
    EXECUTE FUNCTION record_failure();
