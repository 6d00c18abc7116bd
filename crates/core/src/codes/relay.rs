//! The codes for the relay's state.

use super::Advice;
use crate::severity::Severity;

section! {
    RELAY_STATE_SECTION: "Relay state",
    "Run `walpost status`, and see [No relay is ready](runbook.md#no-relay-is-ready).";

    HTTP_ADDRESS_IN_USE = "http_address_in_use": "Another process listens on `http.listen`. Choose another port.";
    HTTP_LISTEN_FAILED = "http_listen_failed" (Passing):
        "The relay cannot listen on `http.listen`. Use a local address.";
    HTTP_TOKEN_REJECTED = "http_token_rejected": "The request lacks the relay's `http.token`, or has a different one.";
    HTTP_ADDRESS_UNKNOWN = "http_address_unknown":
        "`walpost status --watch` cannot find the relay, because `http.listen` is off or uses port 0.";
    STREAM_ABANDONED = "stream_abandoned" (Passing): "The relay closed the stream for the logged reason.";
    RECONNECTING = "reconnecting" (Lasting): "The relay is retrying after an error.",
        Advice::reason(Severity::Error, "Reconnecting", "the-relay-keeps-reconnecting",
            "The relay retries by itself. Fix the cause that its log gives, and run `walpost check`.");
    STANDING_BY = "standing_by" (Passing): "Another instance holds the slot or the checkpoint.",
        Advice::reason(Severity::Note, "Standing by", "no-relay-is-ready",
            "This is normal for a second instance. Otherwise stop the process that holds the slot.");
    TAKEOVER_CHECK_FAILED = "takeover_check_failed" (Lasting):
        "This instance [could not publish](deploy.md#the-takeover-check) in place of another; the cause follows.",
        Advice::reason(Severity::Error, "This instance cannot publish", "a-standby-cannot-take-over",
            "Keep any active instance running. Fix the cause that the log gives, and run `walpost check`.");
    TAKEOVER_CHECK_PASSED = "takeover_check_passed": "The standby can take over again.";
    SINK_CHANGE_UNCONFIRMED = "sink_change_unconfirmed" (Lasting):
        "The configuration has another destination, other topics or a narrower filter, or would abandon dead letters. \
         Restore it, or [confirm the change](checkpoints.md#change-the-sink).";
    MODE_CHANGE_UNCONFIRMED = "mode_change_unconfirmed" (Lasting):
        "The other mode has left a slot or dead letters. See [Switching modes](polling.md#switching-modes).";
    MODE_CHANGED = "mode_changed" (Lasting):
        "WAL mode has left dead letters, which poll mode ignores. Delete them once their rows are sent.";
    DISCARDED_ROWS_MARKED = "discarded_rows_marked":
        "The first start in poll mode has marked the rows that were dropped or erased as sent.";
    INSTANCE_DIFFERS = "instance_differs" (Lasting):
        "A running instance has another name, destination or filter, which is normal during an update.";
    SINK_RECORDED = "sink_recorded": "The relay has a new destination. Earlier events are not published again.";
    SCHEMA_INCOMPLETE = "schema_incomplete" (Lasting):
        "One of [the relay's tables](database-details.md#the-relay-needs-all-its-tables) is missing, damaged or not \
         writable, so it publishes nothing. Run the hint's command.";
    SUPPORT_TABLE_MISSING = "support_table_missing" (Lasting):
        "A command needs one of walpost's tables, or the relay runs \
         [without some](database-details.md#the-relay-needs-all-its-tables). Run `walpost init`.";
    STOP_FORCED = "stop_forced" (Passing): "A second signal ended the relay at once. Expect duplicates.";
    STOP_INCOMPLETE = "stop_incomplete" (Passing):
        "The relay stopped with pending records, which the next start sends. Consider raising `stop.timeout_ms`.";
    EVENTS_UNSETTLED = "events_unsettled":
        "`walpost wait` timed out, or `run --drain` or `--until` has settled no event for a minute.";
    DELIVERY_STALLED = "delivery_stalled" (Passing): "Pending work has not progressed for `http.stalled_after_ms`.";
    ROWS_HELD = "rows_held" (Lasting): "Delivery waits at a row; the cause follows.",
        Advice::reason(Severity::Error, "Delivery is held", "delivery-is-held",
            "Later events wait until you fix the cause that the relay's log gives. The relay then resumes by itself.");
    PROCESS_STUCK = "process_stuck" (Lasting): "The relay's event loop is not running. Restart it.",
        Advice::reason(Severity::Error, "The process is stuck", "no-relay-is-ready",
            "Restart the relay.");
    RELAY_UNRESPONSIVE = "relay_unresponsive": "The relay does not answer on its HTTP port. If it runs, restart it.";
    SLOT_METRICS_FAILED = "slot_metrics_failed" (Lasting): "The query for the slot's metrics failed.",
        Advice::reason(Severity::Warning, "Slot metrics are stale", "slot-metrics-are-stale",
            "Run `walpost status`, and check that the relay's role can still open a new connection.");
    GUARD_RETAINED_WAL = "guard_retained_wal" (Lasting):
        "The retained WAL has reached the warning level of `[guard]`. See [The guard \
         warns](runbook.md#the-guard-warns).",
        Advice::reason(Severity::Warning, "The slot retains too much WAL", "the-guard-warns",
            "Fix any other problem shown here, and end old open transactions. Raise the rate limit if it slows the \
             relay.");
    GUARD_PENDING_ROWS = "guard_pending_rows" (Lasting):
        "The pending rows have reached the warning level of `[guard]`.",
        Advice::reason(Severity::Warning, "Too many rows are pending", "the-guard-warns",
            "Fix any other problem shown here. Raise the rate limit if it slows the relay, or start another \
             instance.");
    GUARD_DROPPING_SLOT = "guard_dropping_slot" (Passing):
        "The guard is dropping the slot. Fix the cause, and [fill the gap](protection.md#dropping-the-slot).";
    GUARD_DROP_FAILED = "guard_drop_failed" (Lasting): "The guard did not drop the slot, for the logged reason.";
    OTLP_INVALID = "otlp_invalid" (Lasting):
        "An `OTEL_*` variable is wrong. Its default applies, or the export is off.";
    OTLP_EXPORT_FAILED = "otlp_export_failed" (Lasting):
        "The OTLP receiver is unreachable or rejects spans. Events are not affected.";
    UPKEEP_FAILED = "upkeep_failed" (Lasting):
        "A periodic job of the relay keeps failing. Delivery goes on; fix the cause.";
    RELAY_REPORTS = "relay_reports": "The running relay is newer, and reports a code that this version lacks.";
    SYSTEMD_NOTIFY_FAILED = "systemd_notify_failed" (Lasting): "The relay cannot reach the socket in `NOTIFY_SOCKET`.";
}
