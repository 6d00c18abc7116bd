-- Adds an event to the outbox in the caller's transaction, and returns its message ID. It runs with the caller's
-- privileges, and works in WAL mode and in poll mode.
-- `walpost init --with-enqueue` creates it, and adapts the INSERT to the configured table and its columns.
CREATE SCHEMA IF NOT EXISTS walpost;

-- A call would be ambiguous while an earlier form exists too, so one statement replaces it.
DO $install$
DECLARE
    outbox regclass := '"public"."outbox"';
    common text := 'jsonb, integer, text, text, uuid, timestamptz, boolean';
    old_jsonb regprocedure := to_regprocedure(format('walpost.enqueue(text, text, text, jsonb, %s)', common));
    old_json regprocedure := to_regprocedure(format('walpost.enqueue(bpchar, text, text, json, %s, bool)', common));
    new_jsonb text := format('walpost.enqueue(text, text, text, jsonb, %s, bool, bool)', common);
    new_json text := format('walpost.enqueue(bpchar, text, text, json, %s, bool, bool)', common);
    -- The functions before the change, and the two whose owner, privileges and settings the new forms take.
    earlier pg_proc[] := ARRAY(SELECT pg_proc FROM pg_proc WHERE pronamespace = 'walpost'::regnamespace);
    jsonb_model regprocedure := coalesce(to_regprocedure(new_jsonb), old_jsonb);
    json_model regprocedure := coalesce(to_regprocedure(new_json), old_json, jsonb_model);
    -- These find a function's table, and the name under which it stores its numbers.
    table_pattern text := 'INSERT INTO (("[^"]*")+[.]("[^"]*")+) [(]';
    counter_pattern text := 'AS counter VALUES [(]''([^'']+)';
    counter_name text;
    abandoned text;
    form record;
    privilege record;
    setting text;
    dependents text;
BEGIN

-- The last number of each aggregate. It belongs to the function, so that numbers continue if the outbox is replaced.
IF to_regclass('walpost.sequence') IS NULL THEN
    CREATE TABLE walpost.sequence (
        function_name  text COLLATE "C" NOT NULL,
        aggregate_type text COLLATE "C" NOT NULL,
        aggregate_id   text COLLATE "C" NOT NULL,
        last_sequence  bigint           NOT NULL,
        CONSTRAINT sequence_pkey PRIMARY KEY (function_name, aggregate_type, aggregate_id)
    );
    COMMENT ON TABLE walpost.sequence IS 'Format 1. Deleting a row makes the events of its aggregate start at 1 again.';
END IF;

-- The outbox's writers may number events.
FOR privilege IN
    SELECT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
    FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
    WHERE oid = outbox AND privilege_type = 'INSERT'
      AND has_table_privilege('walpost.sequence', 'UPDATE WITH GRANT OPTION')
LOOP
    EXECUTE format('GRANT SELECT, INSERT, UPDATE ON walpost.sequence TO %s', privilege.role);
END LOOP;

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
    -- The insert:
    INSERT INTO "public"."outbox" (aggregate_type, aggregate_id, event_type, payload, headers, schema_version,
        correlation_id, causation_id, message_id, next_attempt_at)
    VALUES (aggregate_type, aggregate_id, event_type, payload, headers, coalesce(schema_version, 1),
        correlation_id, causation_id, message_id, not_before);
    RETURN message_id;
END
$enqueue$;

-- The callers rely on each column that the function has filled so far.
SELECT string_agg(format('%s.%I', attrelid::regclass, attname), ', ') INTO abandoned
FROM unnest(earlier) AS replaced
JOIN pg_attribute ON attrelid = to_regclass(substring(replaced.prosrc FROM table_pattern))
JOIN pg_proc AS replacement ON replacement.oid = to_regprocedure(new_jsonb)
CROSS JOIN format(E'\n        "%s"', replace(attname, '"', '""')) AS line
WHERE replaced.oid = jsonb_model AND strpos(replaced.prosrc, line) > 0
    AND (attrelid <> outbox OR strpos(replacement.prosrc, line) = 0);
IF abandoned IS NOT NULL THEN
    RAISE SQLSTATE 'WP001' USING MESSAGE = '[enqueue_exists] walpost.enqueue would no longer fill ' || abandoned,
        HINT = 'Leave out --with-enqueue, or name those columns in [[outbox]]. To replace it anyway, drop the function';
END IF;

-- A renamed function, or a second one for the same table, continues the numbers of the first.
SELECT substring(prosrc FROM counter_pattern) INTO counter_name FROM unnest(earlier)
WHERE prosrc ~ counter_pattern AND (oid = jsonb_model OR to_regclass(substring(prosrc FROM table_pattern)) = outbox)
ORDER BY oid IS DISTINCT FROM jsonb_model, oid;
IF counter_name <> 'walpost.enqueue' THEN
    EXECUTE regexp_replace(pg_get_functiondef(to_regprocedure(new_jsonb)), counter_pattern,
        'AS counter VALUES (''' || counter_name);
    EXECUTE regexp_replace(pg_get_functiondef(to_regprocedure(new_json)), counter_pattern,
        'AS counter VALUES (''' || counter_name);
ELSIF counter_name IS NULL AND has_table_privilege('walpost.sequence', 'SELECT') THEN
    SELECT function_name INTO abandoned FROM (SELECT DISTINCT function_name FROM walpost.sequence) AS counters
    WHERE NOT EXISTS (SELECT FROM walpost.sequence WHERE function_name = 'walpost.enqueue')
        AND NOT EXISTS (SELECT FROM unnest(earlier) WHERE substring(prosrc FROM counter_pattern) = function_name
            AND to_regclass(substring(prosrc FROM table_pattern)) IS NOT NULL);
    IF abandoned IS NOT NULL THEN
        RAISE SQLSTATE 'WP001' USING
            MESSAGE = format('[enqueue_exists] walpost.sequence has numbers of %s, which is no longer in use', abandoned),
            HINT = 'To continue them, set their function_name to ''walpost.enqueue''. Otherwise, delete them';
    END IF;
END IF;

-- Each new form takes the owner, the privileges and the settings of the one that it replaces.
FOR form IN
    SELECT new_form, new_form = model AS is_same, proowner, prosecdef, proconfig,
        coalesce(proacl, acldefault('f', proowner)) AS acl
    FROM (VALUES (to_regprocedure(new_jsonb), jsonb_model), (to_regprocedure(new_json), json_model))
        AS forms (new_form, model)
    JOIN unnest(earlier) ON oid = model
    WHERE new_form IS NOT NULL
LOOP
    IF form.prosecdef THEN
        EXECUTE format('ALTER FUNCTION %s SECURITY DEFINER', form.new_form);
    END IF;
    FOREACH setting IN ARRAY coalesce(form.proconfig, '{}') LOOP
        DECLARE
            name text := split_part(setting, '=', 1);
            before text := current_setting(name, true);
        BEGIN
            PERFORM set_config(name, substr(setting, length(name) + 2), true);
            EXECUTE pg_catalog.format('ALTER FUNCTION %s SET %I FROM CURRENT', form.new_form, name);
            PERFORM pg_catalog.set_config(name, before, true);
        END;
    END LOOP;
    -- CREATE OR REPLACE has kept the rest.
    CONTINUE WHEN form.is_same;
    EXECUTE format('ALTER FUNCTION %s OWNER TO %s', form.new_form, form.proowner::regrole);
    FOR privilege IN
        SELECT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role
        FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner))) WHERE oid = form.new_form
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', form.new_form, privilege.role);
    END LOOP;
    FOR privilege IN
        SELECT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS role, is_grantable FROM aclexplode(form.acl)
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s %s', form.new_form, privilege.role,
            CASE WHEN privilege.is_grantable THEN 'WITH GRANT OPTION' END);
    END LOOP;
END LOOP;

IF old_jsonb IS NOT NULL THEN
    EXECUTE format('DROP FUNCTION %s', old_jsonb);
END IF;
IF old_json IS NOT NULL AND to_regprocedure(new_json) IS NOT NULL THEN
    EXECUTE format('DROP FUNCTION %s', old_json);
END IF;

-- The server's own hint suggests CASCADE, which would drop the application's functions.
EXCEPTION WHEN dependent_objects_still_exist THEN
    GET STACKED DIAGNOSTICS dependents = PG_EXCEPTION_DETAIL;
    RAISE dependent_objects_still_exist USING MESSAGE = 'cannot replace walpost.enqueue: ' || dependents,
        HINT = 'In one transaction, drop those objects, run this statement, and create them again.';
END
$install$;
