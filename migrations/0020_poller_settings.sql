-- The settings that the instances of a polled outbox must share. The object's member `version` is its format, 1.
-- An instance that leaves the column NULL agrees with all others.
ALTER TABLE walpost.poller ADD COLUMN IF NOT EXISTS settings jsonb;
