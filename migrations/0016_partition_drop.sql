-- Let a relay drop an expired partition without reading it under a lock. The relay watches the partition, checks and
-- archives its rows, and then drops it unless a row was written meanwhile. The functions run with their owner's
-- privileges, so they act only on that role's tables, and only on those with walpost's comment.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE SEQUENCE IF NOT EXISTS walpost.partition_writes;

CREATE OR REPLACE FUNCTION walpost.count_partition_write() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM nextval('walpost.partition_writes');
    RETURN NULL;
END $$;

-- Returns the outbox of a partition that the session may drop, or NULL.
CREATE OR REPLACE FUNCTION walpost.droppable_from(part regclass) RETURNS regclass
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT inhparent::regclass FROM pg_inherits JOIN pg_class ON pg_class.oid = inhparent
    WHERE inhrelid = part AND pg_get_userbyid(relowner) = current_user
        AND obj_description(inhparent, 'pg_class') LIKE 'walpost maintains the daily partitions%'
        AND has_table_privilege(session_user, inhparent, 'DELETE')
$$;

-- Starts to count the writes to a partition, and returns the counter. Creating the trigger waits for open writers.
CREATE OR REPLACE FUNCTION walpost.watch_partition(part regclass) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '400ms' AS $$
BEGIN
    IF walpost.droppable_from(part) IS NULL THEN
        RETURN NULL;
    END IF;
    EXECUTE format('CREATE OR REPLACE TRIGGER walpost_watch AFTER INSERT OR UPDATE ON %s '
                   'FOR EACH ROW EXECUTE FUNCTION walpost.count_partition_write()', part);
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER walpost_watch', part);
    RETURN nextval('walpost.partition_writes');
END $$;

-- Drops a watched partition if the counter has not moved. It locks the parent first, as the application does.
CREATE OR REPLACE FUNCTION walpost.drop_watched_partition(part regclass, counter bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '400ms' AS $$
DECLARE
    outbox regclass := walpost.droppable_from(part);
BEGIN
    IF outbox IS NULL THEN
        RETURN false;
    END IF;
    EXECUTE format('LOCK TABLE ONLY %s, ONLY %s IN ACCESS EXCLUSIVE MODE', outbox, part);
    PERFORM FROM pg_trigger, walpost.partition_writes
    WHERE tgrelid = part AND tgname = 'walpost_watch' AND tgenabled = 'A' AND last_value = counter;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    EXECUTE format('DROP TABLE %s', part);
    RETURN true;
END $$;

REVOKE ALL ON FUNCTION walpost.count_partition_write, walpost.droppable_from, walpost.watch_partition,
    walpost.drop_watched_partition FROM PUBLIC;

-- These objects get the owner of walpost.add_partitions, and the roles that may run it may also run the new functions.
DO $$
DECLARE
    model   pg_proc;
    routine text;
    grantee regrole;
BEGIN
    SELECT * INTO STRICT model FROM pg_proc WHERE oid = 'walpost.add_partitions'::regproc;
    EXECUTE format('ALTER SEQUENCE walpost.partition_writes OWNER TO %s', model.proowner::regrole);
    FOREACH routine IN ARRAY '{count_partition_write,droppable_from,watch_partition,drop_watched_partition}'::text[] LOOP
        EXECUTE format('ALTER FUNCTION walpost.%I OWNER TO %s', routine, model.proowner::regrole);
    END LOOP;
    FOR grantee IN SELECT acl.grantee FROM aclexplode(model.proacl) AS acl WHERE acl.grantee <> 0 LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION walpost.watch_partition, walpost.drop_watched_partition TO %s', grantee);
    END LOOP;
END $$;
