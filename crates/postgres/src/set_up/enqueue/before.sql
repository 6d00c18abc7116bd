-- Adds an event to the outbox in the caller's transaction, and returns its message ID. It runs with the caller's
-- privileges, and works in WAL mode and in poll mode.
-- `walpost init --with-enqueue` creates it, and adapts the INSERT to the configured table and its columns.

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

