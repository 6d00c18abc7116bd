-- Returns the string, number or boolean at a path of a JSON document. Anything else is NULL, and so is a malformed
-- document. Indexes on an outbox call these functions for each insert, so they never fail, and every role may run them.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE OR REPLACE FUNCTION walpost.json_text(document jsonb, path text[]) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE
    WHEN pg_catalog.jsonb_typeof(pg_catalog.jsonb_extract_path(document, VARIADIC path)) NOT IN ('object', 'array')
    THEN pg_catalog.jsonb_extract_path_text(document, VARIADIC path)
END;

CREATE OR REPLACE FUNCTION walpost.json_text(document text, path text[]) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
DECLARE
    value pg_catalog.json;
BEGIN
    -- PostgreSQL rejects the escapes of a zero byte and of half a surrogate pair anywhere in the document, so remove
    -- them. The first group keeps escaped backslashes and whole pairs.
    IF pg_catalog.strpos(document COLLATE "C", $escape$\u$escape$) > 0 THEN
        document := pg_catalog.regexp_replace(document COLLATE "C",
            $pattern$(\\\\|\\ud[89ab]\w\w\\ud[c-f]\w\w)|\\u0000|\\ud[89a-f][0-9a-f]{2}$pattern$, $group$\1$group$, 'gi');
    END IF;
    value := pg_catalog.json_extract_path(document::pg_catalog.json, VARIADIC path);
    IF pg_catalog.json_typeof(value) IN ('object', 'array') THEN
        RETURN NULL;
    END IF;
    RETURN value OPERATOR(pg_catalog.#>>) '{}';
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION walpost.json_text(document json, path text[]) RETURNS text
LANGUAGE sql IMMUTABLE STRICT
RETURN walpost.json_text(document::text, path);

CREATE OR REPLACE FUNCTION walpost.utf8_text(document bytea) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN pg_catalog.convert_from(document, 'UTF8');
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END
$$;

-- An SQL body resolves its names now, so a writer needs no privilege on the schema.
CREATE OR REPLACE FUNCTION walpost.json_text(document bytea, path text[]) RETURNS text
LANGUAGE sql IMMUTABLE STRICT
RETURN walpost.json_text(walpost.utf8_text(document), path);

GRANT EXECUTE ON FUNCTION walpost.json_text(jsonb, text[]), walpost.json_text(text, text[]),
    walpost.json_text(json, text[]), walpost.json_text(bytea, text[]), walpost.utf8_text(bytea) TO PUBLIC;
