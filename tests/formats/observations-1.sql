-- Version 1 of a record of removed rows, and of what a relay observes about redactions, partitions and deletes.
INSERT INTO walpost.history (format_version, relay, operation, subject, note, operator, role, started_at, events) VALUES (1, 'compat', 'unsent rows removed', 'table public.outbox', 'DELETE', 'cleanup', 'app', '2026-12-29 09:00:00+00', 77);
UPDATE walpost.publisher SET observed = observed || '{"address_partitions_1": 8, "redactions_1": {"public.outbox $.email": {"orders/Placed": {"$.email": {"events": 900, "matched": 500, "misses": 400}}}}}';
-- The period belongs to the server, so it stays.
UPDATE walpost.publisher SET observed = observed || jsonb_build_object('delete_limit_1', jsonb_build_object('period', observed #> '{delete_limit_1,period}', 'rows', -33, 'exceeded_by', 12));
