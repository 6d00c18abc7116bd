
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
