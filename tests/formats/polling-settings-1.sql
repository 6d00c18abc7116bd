-- An instance that recorded its settings in format 1. Never edit this file: later releases must still read it.
INSERT INTO walpost.poller (outbox, instance, expires_at, settings) VALUES (
    'public.outbox', 'recorded-1-00000000', 'infinity',
    '{"version": 1, "table_oid": 16384, "shared": {"sink.type": "stdout", "poll.ordering": "key",
      "poll.columns.id": "id", "poll.columns.status": "status", "table.field.event.key": "aggregate_id"}}'
);
