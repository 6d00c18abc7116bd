-- Version 1 of the record of an added outbox, with skipped rows. Never edit this file.
UPDATE walpost.publisher SET observed = observed || '{"outbox public.shipping": {
    "version": 1, "schema_name": "public", "table_name": "shipping",
    "id_column": "id", "route_column": "aggregatetype", "key_column": "aggregateid",
    "membership": "16500", "lsn": "0/19A2B48",
    "recorded_at": "2026-01-02T03:00:00.123456+00:00", "skipped_since": "2026-01-02T03:04:05+00:00"
}}';
