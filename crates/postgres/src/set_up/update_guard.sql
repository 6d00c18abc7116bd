
DECLARE walpost_older text := current_setting('{setting}', true); walpost_xid int8; BEGIN
    PERFORM FROM pg_class WHERE oid = TG_RELID AND xmin <> OLD.xmin AND pg_has_role(relowner, current_user, 'USAGE');
    IF NOT FOUND OR walpost_older = 'many' THEN RETURN NULL; END IF;
    walpost_xid := pg_current_xact_id()::text;
    walpost_xid := walpost_xid + (OLD.xmin::text::int8 - walpost_xid)::bit(32)::int4;
    IF strpos(walpost_older, concat(' ', TG_RELID, OLD.ctid)) > 0
        OR pg_xact_status(walpost_xid::text::xid8) IS DISTINCT FROM 'in progress' THEN
        PERFORM set_config('{setting}', CASE WHEN length(walpost_older) > 8000 THEN 'many'
            ELSE concat(walpost_older, ' ', TG_RELID, NEW.ctid) END, true);
    ELSIF EXISTS (SELECT FROM unnest(ARRAY[{columns}]) AS walpost_name
        WHERE to_jsonb(OLD) -> walpost_name <> to_jsonb(NEW) -> walpost_name) THEN
        RAISE restrict_violation USING MESSAGE = {message},
            HINT = 'walpost publishes the row as it was inserted, so insert it with its final values.';
    END IF;
    RETURN NULL;
EXCEPTION WHEN restrict_violation THEN RAISE; WHEN OTHERS THEN RETURN NULL;
END
