//! The codes for events that need no action.

use super::Advice;
use crate::severity::Severity;

section! {
    NORMAL_OPERATION_SECTION: "Normal operation",
    "These events need no action.";

    STARTING = "starting": "The relay is starting.",
        Advice::reason(Severity::Note, "Starting", "no-relay-is-ready",
            "Wait. If the relay does not become ready, read its log and run `walpost check`.");
    HTTP_LISTENING = "http_listening": "The HTTP endpoints are available.";
    STREAMING = "streaming": "A replication stream has started.";
    FIRST_RECORD_DELIVERED = "first_record_delivered": "The sink acknowledged this process's first record.";
    STREAM_SUMMARY = "stream_summary": "A stream has ended; the fields hold its totals.";
    STOPPING = "stopping": "The relay is delivering pending records before it exits.",
        Advice::reason(Severity::Note, "Stopping", "the-relay-does-not-start-or-exits",
            "Wait for the relay to exit. If nobody stopped it, read its last log lines.");
    PAUSED = "paused": "An operator has [paused](pausing.md) the relay or a topic. `walpost resume` ends that.";
    RESUMED = "resumed": "An operator has ended a pause.";
    STOPPED = "stopped": "The relay delivered and checkpointed everything, and exits.";
    DRAINED = "drained":
        "`run --drain` has settled all events from before its start.";
    DELIVERY_RESUMED = "delivery_resumed": "Delivery is progressing again.";
    WAIT_ENDED = "wait_ended": "A topic's deferred events are being sent or have left, or no polled row is retrying.";
    DESTINATION_CHECKED = "destination_checked": "The relay has tried its first login to the destination.";
    STOP_UNRECORDED = "stop_unrecorded":
        "PostgreSQL has restarted since the previous instance ran, which therefore could not record a clean stop.";
    UNCLEAN_STOP = "unclean_stop":
        "The previous instance was killed or lost its connection, so consumers may get its last events twice.";
    DELIVERY_SUMMARY = "delivery_summary": "What the relay published in the last second. This is logged at the level `debug`.";
    EVENT_PUBLISHED = "event_published": "The sink acknowledged an event. This is logged at the level `trace`.";
    LOG_LEVEL_CHANGED = "log_level_changed" (Passing): "SIGUSR1 has toggled debug logging.";
    GUARD_CLEARED = "guard_cleared": "The backlog is below the guard's warning level again.";
    OTLP_STARTED = "otlp_started": "The relay exports spans.";
    OTLP_EXPORT_RESUMED = "otlp_export_resumed": "The OTLP receiver accepts spans again.";
    CREATING = "creating": "`source.create` runs a statement.";
    OUTBOX_DESCRIBED = "outbox_described": "The relay read the outbox's columns from the catalog.";
    CHECKPOINT_TOPIC_CREATED = "checkpoint_topic_created": "The checkpoint topic was created.";
    KAFKA_REACHABLE = "kafka_reachable": "The brokers answer.";
    KAFKA_RECOVERED = "kafka_recovered": "The brokers answer again.";
    KAFKA_TLS_FILES_RELOADED = "kafka_tls_files_reloaded":
        "The client was recreated after a TLS or password file changed.";
    KAFKA_CLIENT_ADDED = "kafka_client_added": "Requests were queueing, so the relay sends through one more client.";
    KAFKA_CLIENTS_CLOSED = "kafka_clients_closed": "The relay has returned to one Kafka client.";
    KAFKA_CLIENT_RENEWED = "kafka_client_renewed":
        "The client was recreated, because many of its topics were deleted. With exactly once, the relay then \
         reconnects.";
    DLQ_TOPIC_CREATED = "dlq_topic_created": "The DLQ topic was created.";
    DLQ_REQUESTS_READABLE = "dlq_requests_readable": "Replay and drop requests can be read again.";
    DLQ_ENTRY_SENT = "dlq_entry_sent": "A dead letter was replayed.";
    DLQ_ENTRY_DROPPED = "dlq_entry_dropped": "A dead letter was dropped.";
    DLQ_SUMMARY = "dlq_summary": "Totals of replayed and dropped dead letters.";
    FILL_STARTED = "fill_started": "The fill has recreated the slot and is publishing.";
    FILL_FINISHED = "fill_finished": "The automatic fill has finished, and streaming resumes.";
    FILL_PROGRESS = "fill_progress": "The fill has published up to the logged time.";
    IMPORT_POSITION_EXACT = "import_position_exact": "The connector's offset was imported with no gap or duplicates.";
    BACKFILL_STARTED = "backfill_started": "A backfill has started or resumed.";
    BACKFILL_PROGRESS = "backfill_progress": "A backfill has published this many rows.";
    BACKFILL_FINISHED = "backfill_finished": "A backfill has finished.";
    PRUNED = "pruned": "`[retention]` has removed published rows.";
    TOPIC_CREATED = "topic_created": "The relay has created an event topic.";
}
