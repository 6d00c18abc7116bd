-- Let a relay maintain the daily partitions of an outbox without owning it. Both functions run with their owner's
-- privileges. They therefore act only on that role's tables, and only on those with walpost's comment.
CREATE SCHEMA IF NOT EXISTS walpost;

-- Creates the partitions for today and the next seven days, and a default partition for all other rows.
CREATE OR REPLACE FUNCTION walpost.add_partitions(outbox regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
-- Writers queue behind a waiting lock request, so the wait is short.
SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' SET TimeZone = 'UTC' AS $$
DECLARE
    prefix text;
    part   record;
BEGIN
    SELECT format('%s."%s_', relnamespace::regnamespace, replace(left(relname, 50), '"', '""')) INTO STRICT prefix
    FROM pg_class WHERE oid = outbox AND pg_get_userbyid(relowner) = current_user
        AND obj_description(oid, 'pg_class') LIKE 'walpost maintains the daily partitions%';
    FOR part IN
        SELECT prefix || 'default"' AS name, 'DEFAULT' AS bounds
        UNION ALL
        SELECT prefix || to_char(day, 'YYYYMMDD') || '"',
               format('FOR VALUES FROM (%L) TO (%L)', to_char(day, 'YYYY-MM-DD'), to_char(day + 1, 'YYYY-MM-DD'))
        FROM (SELECT current_date + ahead AS day FROM generate_series(0, 7) AS ahead) AS days
    LOOP
        CONTINUE WHEN to_regclass(part.name) IS NOT NULL;
        BEGIN
            EXECUTE format('CREATE TABLE %s PARTITION OF %s %s', part.name, outbox, part.bounds);
        EXCEPTION WHEN check_violation THEN
            NULL; -- The default partition already has rows of this day, so it also gets the rest.
        END;
    END LOOP;
END $$;

-- Drops a partition if it has exactly this many rows, all of them older than the transaction `horizon`.
CREATE OR REPLACE FUNCTION walpost.drop_partition(part regclass, expected bigint, horizon xid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $$
DECLARE
    is_unchanged boolean;
BEGIN
    PERFORM FROM pg_inherits JOIN pg_class ON pg_class.oid = inhparent
    WHERE inhrelid = part AND pg_get_userbyid(relowner) = current_user
        AND obj_description(inhparent, 'pg_class') LIKE 'walpost maintains the daily partitions%'
        AND has_table_privilege(session_user, inhparent, 'DELETE');
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    EXECUTE format('LOCK TABLE %s IN SHARE MODE', part);
    EXECUTE format('SELECT count(*) = $1 AND coalesce(min(age(xmin)) > age($2), true) FROM %s', part)
    INTO is_unchanged USING expected, horizon;
    IF is_unchanged THEN
        EXECUTE format('DROP TABLE %s', part);
    END IF;
    RETURN is_unchanged;
END $$;

REVOKE ALL ON FUNCTION walpost.add_partitions, walpost.drop_partition FROM PUBLIC;
