//! The codes that the destinations other than Kafka share.

use super::Advice;
use crate::severity::Severity;

section! {
    OTHER_DESTINATIONS_SECTION: "Other destinations",
    "See [Destinations](destinations.md#failures).";

    DESTINATION_NOT_BUILT_IN = "destination_not_built_in": "This build lacks the sink. Add the named cargo feature.";
    DESTINATION_UNREACHABLE = "destination_unreachable" (Passing): "The relay cannot connect, and retries.",
        Advice::cause(Severity::Error, "The destination is unreachable", "another-destination-fails",
            "Check the server, DNS and the sink's `url`. The relay resumes by itself.");
    DESTINATION_DENIED = "destination_denied" (Passing): "The credentials or a certificate are not accepted.",
        Advice::cause(Severity::Error, "The destination denies access", "another-destination-fails",
            "Correct the credentials or certificates. The relay reads their files again within seconds.");
    DESTINATION_FAILED = "destination_failed" (Passing):
        "The destination failed or did not answer, so the record is retried.",
        Advice::cause(Severity::Error, "The destination fails", "another-destination-fails",
            "Check the destination's log for the event that the relay's log names. The relay resumes by itself.");
    DESTINATION_ROUTE_CLOSED = "destination_route_closed" (Passing):
        "The destination has no place for the record's topic.",
        Advice::cause(Severity::Error, "The destination does not take a topic", "another-destination-fails",
            "Create what the message names, or correct the sink's settings.");
    DESTINATION_REJECTED = "destination_rejected": "The destination does not accept this record.";
    DESTINATION_UNFIT = "destination_unfit": "The destination's protocol cannot carry the record's key or headers.";
    DESTINATION_UNSAFE = "destination_unsafe" (Lasting): "A setting can lose or expose events. Follow the hint.";
    DESTINATION_DISCARDS = "destination_discards" (Lasting):
        "A topic has lost its last subscriber, and may have discarded events. \
         [Replay them, or accept the loss](destinations.md#topics-without-subscribers).";
    DESTINATION_SLOW = "destination_slow": "A setting of the destination delays events. Follow the hint.";
    DESTINATION_UNTESTED = "destination_untested": "`check` sends no event, so it cannot test everything.";
    DESTINATION_RELOADED = "destination_reloaded": "A secret or TLS file of the sink has changed, and is now in use.";
    DESTINATION_RELOAD_FAILED = "destination_reload_failed" (Lasting):
        "A changed secret file of the sink is unusable. Correct it; the old values stay in use.";
    RECORD_NOT_SENT = "record_not_sent": "The record was behind one that was not delivered, and is queued again.";
}
