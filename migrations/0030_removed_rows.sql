-- Records in walpost.history when a DELETE or a TRUNCATE removes unsent rows from the reference table of poll mode.
-- It runs as its owner, so the application needs no privilege. If it fails, the statement goes on with a warning.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE OR REPLACE FUNCTION walpost.record_removed_rows() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' SET enable_seqscan = off SET jit = off
AS $function$
DECLARE
    polled text;
    unsent bigint;
BEGIN
    -- In WAL mode, a published row stays pending.
    SELECT source INTO polled FROM walpost.destination
    WHERE replace(source, '"', '') = replace(format('table %s.%s', TG_TABLE_SCHEMA, TG_TABLE_NAME), '"', '');
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    IF TG_OP = 'DELETE' THEN
        -- Deleting a scheduled row before its time cancels it.
        SELECT count(*) INTO unsent FROM removed
        WHERE status IN ('pending', 'processing', 'dead') AND sent_at IS NULL
            AND (status = 'pending' AND attempt_count = 0
                 AND next_attempt_at > now() AND next_attempt_at < 'infinity') IS NOT TRUE;
    ELSE
        -- Each alternative fits a partial index, so the sent rows are not read.
        EXECUTE format($query$
            SELECT count(*) FROM ONLY %s
            WHERE sent_at IS NULL AND (status = 'dead'
                OR status IN ('pending', 'processing') AND next_attempt_at IS NULL
                OR status IN ('pending', 'processing') AND next_attempt_at < 'infinity'
                OR status IN ('pending', 'processing') AND next_attempt_at = 'infinity')
            $query$, TG_RELID::regclass) INTO unsent;
    END IF;
    IF unsent > 0 THEN
        -- The entry stays unfinished until an operator accepts the loss.
        INSERT INTO walpost.history (format_version, relay, operation, subject, note, operator, events)
        VALUES (1, coalesce((SELECT relay FROM walpost.publisher WHERE source = polled), 'unknown'),
                'unsent rows removed', polled, TG_OP,
                coalesce(nullif(current_setting('application_name'), ''), 'a client'), unsent);
    END IF;
    RETURN NULL;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'walpost cannot record whether unsent rows were removed: %', SQLERRM;
    RETURN NULL;
END
$function$;

REVOKE ALL ON FUNCTION walpost.record_removed_rows() FROM PUBLIC;

-- Every release of walpost turns off both kinds of scan for its own deletes, which are no loss.
CREATE OR REPLACE TRIGGER walpost_deleted AFTER DELETE ON "public"."outbox"
    REFERENCING OLD TABLE AS removed FOR EACH STATEMENT
    WHEN (current_setting('enable_seqscan') = 'on' OR current_setting('enable_bitmapscan') = 'on')
    EXECUTE FUNCTION walpost.record_removed_rows();

CREATE OR REPLACE TRIGGER walpost_truncated BEFORE TRUNCATE ON "public"."outbox"
    FOR EACH STATEMENT EXECUTE FUNCTION walpost.record_removed_rows();
