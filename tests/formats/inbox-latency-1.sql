-- The optional latency column of format 1, on top of inbox-1.sql. Never edit this file: later releases must read it.
ALTER TABLE walpost_inbox.message ADD COLUMN latency interval;
INSERT INTO walpost_inbox.message VALUES ('inventory', 'b-1', '2026-01-01 00:00:01+00', '250 milliseconds');
