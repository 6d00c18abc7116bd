-- Version 1 of the names of the horizon's files.
UPDATE walpost.horizon SET files = files || 7::oid;
UPDATE walpost.publisher SET observed = observed || '{"files_1": {"7": "tenant_gone.outbox"}}';
