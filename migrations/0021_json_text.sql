-- Returns the value at a path of a JSON document, or NULL if the document is malformed. Indexes on an outbox call these
-- functions for each insert, so they never fail, and every role may run them.
CREATE SCHEMA IF NOT EXISTS walpost;

CREATE OR REPLACE FUNCTION walpost.json_text(document jsonb, path text[]) RETURNS text
LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE
RETURN pg_catalog.jsonb_extract_path_text(document, VARIADIC path);

CREATE OR REPLACE FUNCTION walpost.json_text(document text, path text[]) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN pg_catalog.json_extract_path_text(document::pg_catalog.json, VARIADIC path);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION walpost.json_text(document json, path text[]) RETURNS text
LANGUAGE sql IMMUTABLE STRICT
RETURN walpost.json_text(document::text, path);

CREATE OR REPLACE FUNCTION walpost.json_text(document bytea, path text[]) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN pg_catalog.json_extract_path_text(pg_catalog.convert_from(document, 'UTF8')::pg_catalog.json, VARIADIC path);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END
$$;

GRANT EXECUTE ON FUNCTION walpost.json_text(jsonb, text[]), walpost.json_text(text, text[]),
    walpost.json_text(json, text[]), walpost.json_text(bytea, text[]) TO PUBLIC;
