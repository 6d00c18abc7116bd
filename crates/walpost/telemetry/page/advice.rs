//! The next step for each reason code. These are short forms of the entries in `docs/runbook.md`.

use super::report::Level;

/// What a code means, and what to do about it.
pub(super) struct Advice {
    pub(super) level: Level,
    pub(super) title: &'static str,
    /// The anchor of the runbook entry.
    pub(super) anchor: &'static str,
    pub(super) next_step: &'static str,
}

/// Defines advice as `"code" | "code" => Level "title" "anchor" "next step";`.
macro_rules! advice {
    ($( $($code:literal)|+ => $level:ident $title:literal $anchor:literal $next_step:literal; )+) => {
        &[$( (
            &[$($code),+],
            Advice { level: Level::$level, title: $title, anchor: $anchor, next_step: $next_step },
        ), )+]
    };
}

/// The codes that start a reason or a warning.
const REASONS: &[(&[&str], Advice)] = advice! {
    "starting" => Info "Starting" "no-relay-is-ready"
        "Wait. If the relay does not become ready, read its log and run `walpost check`.";
    "standing_by" => Info "Standing by" "no-relay-is-ready"
        "This is normal for a second instance. Otherwise stop the process that holds the slot.";
    "backfilling" => Info "Backfilling" "no-relay-is-ready"
        "Wait. Streaming begins when the backfill is complete.";
    "stopping" => Info "Stopping" "the-relay-does-not-start-or-exits"
        "Wait for the relay to exit. If nobody stopped it, read its last log lines.";
    "process_stuck" => Error "The process is stuck" "no-relay-is-ready"
        "Restart the relay.";
    "reconnecting" => Error "Reconnecting" "the-relay-keeps-reconnecting"
        "The relay retries by itself. Fix the cause that its log gives, and run `walpost check`.";
    "postgres_silent" => Error "PostgreSQL does not respond" "the-relay-keeps-reconnecting"
        "Look for a hung server or a stalled network. The relay reconnects by itself.";
    "rows_held" => Error "Delivery is held" "delivery-is-held"
        "Later events wait until you fix the cause that the relay's log gives. The relay then resumes by itself.";
    "sink_unreachable" => Error "Kafka is unreachable" "kafka-is-down"
        "Check the brokers and their disks, DNS and `bootstrap.servers`. The relay resumes by itself.";
    "sink_stalled" => Error "Delivery is stalled" "kafka-is-down"
        "Check that the brokers respond, and that each partition has a leader and enough in-sync replicas.";
    "checkpoint_overdue" => Error "Checkpoints fail" "checkpoints-fail"
        "Free the disk, end the session that locks `walpost.checkpoint`, or restore the topic's ACLs and replicas.";
    "outbox_describe_failed" => Error "An outbox's columns cannot be read" "events-are-late"
        "Check that the relay's role can open a new connection, and run `walpost check`.";
    "dlq_writer_stalled" | "dlq_requests_unreadable" => Error "The DLQ store does not respond" "events-are-late"
        "End the session that locks `walpost.dead_letter`. If the DLQ is a topic, run `walpost check`.";
    "wal_not_sent" => Error "PostgreSQL is not sending WAL" "events-are-late"
        "Wait if PostgreSQL is decoding a large transaction. If a standby in `synchronized_standby_slots` lags, \
         restore it or remove it from that setting.";
    "guard_retained_wal" => Warning "The slot retains too much WAL" "the-guard-warns"
        "Fix any other problem shown here, and end old open transactions. Raise the rate limit if it slows the relay.";
    "guard_pending_rows" => Warning "Too many rows are pending" "the-guard-warns"
        "Fix any other problem shown here. Raise the rate limit if it slows the relay, or start another instance.";
    "slot_unreserved" => Error "The slot is about to be invalidated" "wal-grows"
        "If the disk has room, raise `max_slot_wal_keep_size` now. Then find out why the slot does not advance.";
    "slot_metrics_failed" => Warning "Slot metrics are stale" "slot-metrics-are-stale"
        "Run `walpost status`, and check that the relay's role can still open a new connection.";
};

/// The codes that appear inside a reason, and have a more specific next step.
const CAUSES: &[(&[&str], Advice)] = advice! {
    "topic_missing" => Error "A topic is missing" "delivery-is-held"
        "Create the topic. The relay then resumes by itself.";
    "topic_not_authorized" | "kafka_acl_revoked" => Error "Kafka denies access" "delivery-is-held"
        "Restore the ACL. The relay then resumes by itself.";
    "record_timestamp_refused" => Error "A topic rejects the timestamps" "delivery-is-held"
        "Raise the topic's `message.timestamp.before.max.ms` for an old backlog. Otherwise correct the clocks.";
    "kafka_throttled" => Error "Kafka throttles the relay" "delivery-is-held"
        "Raise the quota.";
    "registry_unavailable" => Error "The schema registry is unavailable" "delivery-is-held"
        "Check the registry, and the URL and credentials under `[outbox.registry]`. The relay then resumes by itself.";
    "schema_not_registered" | "schema_unusable" => Error "A subject has no usable schema" "delivery-is-held"
        "Register a schema for the subject. The relay then resumes by itself.";
    "dlq_flood_limit" | "dlq_parked_limit" => Error "The DLQ is full" "dead-letters-appear"
        "Replay or drop dead letters, or raise `dead_letter.flood_limit` or `dead_letter.parked_bytes` and restart.";
    "standby_lagging" => Error "A standby lags" "delivery-is-held"
        "Restore the standby, or remove it from `synchronized_standby_slots`.";
    "kafka_login_failed" | "kafka_token_unavailable" => Error "The Kafka login fails" "kafka-is-down"
        "Update the credentials, or check the token source.";
    "login_failed" => Error "The PostgreSQL login fails" "the-relay-keeps-reconnecting"
        "Correct the password file, the role or `pg_hba.conf`.";
};

pub(super) const CIRCUIT_OPEN: Advice = Advice {
    level: Level::Warning,
    title: "The circuit breaker has paused delivery",
    anchor: "the-circuit-breaker-is-open",
    next_step: "Fix any other problem shown here, or check the brokers. The relay probes them and resumes by itself.",
};

pub(super) const LATE: Advice = Advice {
    level: Level::Warning,
    title: "Events are late",
    anchor: "events-are-late",
    next_step: "The relay is draining a backlog, a rate limit applies, or the network is slow. If the lag does not \
                fall, find the bottleneck, and compare the clocks of relay and database.",
};

const UNKNOWN: Advice = Advice {
    level: Level::Error,
    title: "The relay reports a problem",
    anchor: "no-relay-is-ready",
    next_step: "Run `walpost status`, and look up the code in `docs/codes.md`.",
};

pub(super) fn for_reason(code: Option<&str>) -> &'static Advice {
    let entry = REASONS.iter().find(|(codes, _)| code.is_some_and(|code| codes.contains(&code)));
    entry.map_or(&UNKNOWN, |(_, advice)| advice)
}

/// Finds a known cause in a message. It returns only constants, so it reveals nothing else about the message.
pub(super) fn for_cause(message: &str) -> Option<(&'static str, &'static Advice)> {
    let mut causes = CAUSES.iter().flat_map(|(codes, advice)| codes.iter().map(move |code| (*code, advice)));
    causes.find(|(code, _)| message.contains(&format!("[{code}] ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_readiness_code_has_a_next_step() {
        let codes = include_str!("../health.rs").split("\"[").skip(1).filter_map(|rest| Some(rest.split_once("] ")?.0));
        let codes: Vec<&str> = codes.chain(["backfilling"]).collect();
        assert!(codes.len() > 10, "{codes:?}");
        for code in codes {
            assert_ne!(for_reason(Some(code)).title, UNKNOWN.title, "{code}");
        }
    }

    #[test]
    fn codes_and_runbook_entries_exist() {
        let headings = include_str!("../../../../docs/runbook.md").lines().filter_map(|line| line.strip_prefix("## "));
        let anchors: Vec<String> =
            headings.map(|text| text.to_lowercase().replace(',', "").replace(' ', "-")).collect();
        let entries = REASONS.iter().chain(CAUSES);
        for code in entries.clone().flat_map(|(codes, _)| *codes) {
            assert!(include_str!("../../../../docs/codes.md").contains(&format!("| `{code}` |")), "{code}");
        }
        for advice in entries.map(|(_, advice)| advice).chain([&CIRCUIT_OPEN, &LATE, &UNKNOWN]) {
            assert!(anchors.iter().any(|anchor| anchor == advice.anchor), "{}", advice.anchor);
        }
    }
}
