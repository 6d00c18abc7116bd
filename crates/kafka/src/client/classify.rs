//! Maps broker and client errors to a failure class and a message.
//!
//! Each error is classified once, where it occurs, so no other code parses error text. Errors that librdkafka retries
//! internally (a leader change, too few in-sync replicas, a lost connection) never get here. An unknown error counts as
//! an outage, because logging it and retrying loses nothing.

use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::time::Timestamp;

/// Stands in for the bootstrap servers in a command when the error does not carry them.
pub(crate) const UNKNOWN_SERVERS: &str = "<broker>";

/// The code for a record that librdkafka reported as delivered, although no broker acknowledged it.
pub(crate) const UNACKNOWLEDGED: Code = Code::NoOffset;

/// The facts about an undelivered record that its error message needs. Excludes the record's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Undelivered<'a> {
    pub(crate) topic: &'a str,
    /// The size of the key and value, in bytes.
    pub(crate) size: usize,
    /// The partition that the row's partition column requested, if any.
    pub(crate) partition: Option<i32>,
    /// The record's timestamp, if known.
    pub(crate) timestamp_ms: Option<i64>,
    /// Whether the timestamp comes from a column rather than from the commit time.
    pub(crate) is_dated_by_row: bool,
}

/// Classifies the error code of a delivery report or a failed produce call.
fn class_of(code: Code) -> Class {
    match code {
        // The broker will never accept the record or its batch. Valid records may share the batch, so the caller must
        // send a record alone before treating it as the cause.
        Code::MessageSizeTooLarge
        | Code::MessageBatchTooLarge
        | Code::InvalidMessageSize
        | Code::InvalidRecord
        | Code::InvalidTimestamp
        | Code::InvalidTopic
        // The client itself rejects the topic name, or a partition that the topic does not have.
        | Code::InvalidArgument
        | Code::UnknownPartition => Class::Row,

        Code::UnknownTopic
        | Code::UnknownTopicOrPartition
        | Code::UnknownTopicId
        | Code::TopicAuthorizationFailed => Class::Route,

        Code::PurgeQueue
        | Code::PurgeInflight
        // The client was closed while it held the record.
        | Code::BrokerDestroy
        | Code::DestroyBroker
        // Another record in the batch (KIP-467), or an earlier record, caused the failure.
        | Code::InvalidDifferentRecord
        | Code::GaplessGuarantee
        | Code::Fatal => Class::Withdrawn,

        Code::ClusterAuthorizationFailed
        | Code::TransactionalIdAuthorizationFailed
        | Code::SaslAuthenticationFailed
        | Code::Authentication
        | Code::UnsupportedSASLMechanism
        | Code::IllegalSASLState
        | Code::SecurityDisabled
        | Code::SSL
        | Code::UnsupportedVersion
        | Code::UnsupportedFeature
        | Code::UnsupportedCompressionType
        // Azure Event Hubs rejects a compression codec with this code. No content of a record causes it.
        | Code::UnsupportedForMessageFormat
        | Code::InvalidRequiredAcks
        | Code::InvalidConfig
        | Code::NotConfigured
        | Code::NotImplemented => Class::Configuration,

        // The broker is unreachable, overloaded, or out of sync with this producer (a new producer fixes that):
        // NetworkException, ThrottlingQuotaExceeded, RequestTimedOut, MessageTimedOut, OutOfOrderSequenceNumber,
        // InvalidProducerEpoch, Unknown, and any future code (the enum is non-exhaustive). Also PolicyViolation: Azure
        // Event Hubs returns it when throttling delays a request beyond request.timeout.ms.
        _ => Class::Sink,
    }
}

/// Returns the class and the problem of a record that failed with this code. A suggested command names `servers`.
pub(crate) fn failure(code: Code, record: &Undelivered<'_>, servers: &str) -> Failure {
    let class = match code {
        // The row requested no partition, so the topic has none at all.
        Code::UnknownPartition if record.partition.is_none() => Class::Route,
        // The topic rejects the commit time. An outage or a wrong clock causes that, and it affects every row.
        Code::InvalidTimestamp if !record.is_dated_by_row => Class::Route,
        _ => class_of(code),
    };
    Failure::new(class, problem(class, code, record, servers))
}

/// Like [`failure`], for a principal that has delivered records before. A revoked ACL is treated as an outage, because
/// an administrator can restore it without restarting the relay.
pub(crate) fn failure_after_delivery(code: Code, record: &Undelivered<'_>, servers: &str) -> Failure {
    if !is_non_topic_acl_error(code) {
        return failure(code, record, servers);
    }
    let problem = undelivered(codes::KAFKA_ACL_REVOKED, record)
        .cause(format!("{code}, although the principal was authorized earlier"))
        .hint(Hint::new("to restore the ACL, run: ").shell(grant_command(servers, record.topic)));
    Failure::new(Class::Sink, problem)
}

/// Returns the command that creates a topic for events.
#[must_use]
pub fn create_command(servers: &str, topic: &str) -> String {
    format!("kafka-topics.sh --bootstrap-server {servers} --create --topic {topic} --partitions 3")
}

/// Returns the command that lets the relay publish to a topic.
#[must_use]
pub fn grant_command(servers: &str, topic: &str) -> String {
    format!("kafka-acls.sh --bootstrap-server {servers} --add --allow-principal <principal> --producer --topic {topic}")
}

fn undelivered(code: codes::Code, record: &Undelivered<'_>) -> Problem {
    let Undelivered { topic, size, .. } = *record;
    Problem::new(code, format!("cannot deliver a record of {size} bytes to topic \"{topic}\"")).of_topic(topic)
}

/// Whether the code reports a missing ACL on the cluster or the transactional id. Kafka allows idempotent writes to any
/// principal that may write to some topic, so revoking the last topic ACL also causes a cluster-level error.
pub(crate) fn is_non_topic_acl_error(code: Code) -> bool {
    matches!(code, Code::ClusterAuthorizationFailed | Code::TransactionalIdAuthorizationFailed)
}

/// Returns the failure for a record that the producer rejected as too large before sending it.
pub(crate) fn too_large_for_producer(record: &Undelivered<'_>, limit: &str) -> Failure {
    let cause = format!("{}: it exceeds the producer's message.max.bytes = {limit}", Code::MessageSizeTooLarge);
    let hint = format!(
        "set \"message.max.bytes\" = {} under [sink.kafka] and restart, and raise the topic's max.message.bytes too",
        sufficient_limit(record.size)
    );
    Failure::new(Class::Row, undelivered(codes::RECORD_EXCEEDS_PRODUCER_LIMIT, record).cause(cause).hint(hint))
}

/// Returns the failure for a record that the broker rejected as too large. `limit` is the topic's limit, if known.
pub(crate) fn too_large_for_topic(record: &Undelivered<'_>, limit: Option<&str>, servers: &str) -> Failure {
    Failure::new(Class::Row, exceeds(Code::MessageSizeTooLarge, limit, record, servers))
}

/// Names the topic setting that a record exceeds, and the command that raises it.
fn exceeds(code: Code, limit: Option<&str>, record: &Undelivered<'_>, servers: &str) -> Problem {
    // RECORD_LIST_TOO_LARGE: the batch does not fit in a log segment.
    let setting = if code == Code::MessageBatchTooLarge { "segment.bytes" } else { "max.message.bytes" };
    let value = limit.map(|limit| format!(" = {limit}")).unwrap_or_default();
    let raise = format!(
        "kafka-configs.sh --bootstrap-server {servers} --entity-type topics --entity-name {} --alter --add-config \
         {setting}={}",
        record.topic,
        sufficient_limit(record.size)
    );
    undelivered(codes::RECORD_TOO_LARGE, record)
        .cause(format!("{code}: it exceeds the topic's {setting}{value}"))
        .hint(Hint::new("to raise the limit, run: ").shell(raise))
}

/// Returns a limit that fits a key and value of `size` bytes, with room for headers and the batch overhead.
fn sufficient_limit(size: usize) -> usize {
    const ROOM: usize = 64 << 10;
    size.saturating_add(ROOM)
}

fn problem(class: Class, code: Code, record: &Undelivered<'_>, servers: &str) -> Problem {
    let failed = |own_code| undelivered(own_code, record).cause(code);
    let failed_as = |own_code, detail: &str| undelivered(own_code, record).cause(format!("{code}: {detail}"));
    match (class, code) {
        (_, Code::MessageSizeTooLarge | Code::InvalidMessageSize) => {
            exceeds(Code::MessageSizeTooLarge, None, record, servers)
        }
        (_, Code::MessageBatchTooLarge) => exceeds(code, None, record, servers),
        (_, Code::InvalidRecord) => failed(codes::RECORD_INVALID).hint(
            "check the topic's cleanup.policy, because a compacted topic rejects records without a key. With \
                   broker-side schema validation (Confluent), the key and value must be in the schema registry's \
                   format",
        ),
        (_, Code::UnsupportedForMessageFormat | Code::UnsupportedCompressionType) => failed_as(
            codes::COMPRESSION_UNSUPPORTED,
            "the broker does not accept the compression codec or the record format",
        )
        .hint("set \"compression.type\" = \"none\" under [sink.kafka]"),
        (_, Code::PolicyViolation) => {
            failed_as(codes::KAFKA_THROTTLED, "the broker is throttling the producer or enforcing a quota")
                .hint("retrying. If this continues, check the cluster's throughput and storage limits")
        }
        (_, UNACKNOWLEDGED) => failed_as(
            codes::RECORD_UNACKNOWLEDGED,
            "the broker acknowledged later records of the partition, but not this one",
        )
        .hint(
            "sending it again. Those records may have overtaken it, so check the order of the topic's keys at this \
               time",
        ),
        (_, Code::InvalidTimestamp) => refused_timestamp(record, now_ms(), servers),
        (Class::Row, Code::UnknownPartition) => {
            let detail =
                format!("the topic has no partition {}, which the row requests", record.partition.unwrap_or(-1));
            failed_as(codes::RECORD_PARTITION_MISSING, &detail)
        }
        (_, Code::TopicAuthorizationFailed) => failed(codes::TOPIC_NOT_AUTHORIZED)
            .hint(Hint::new("to grant access, run: ").shell(grant_command(servers, record.topic))),
        (Class::Route, _) => failed(codes::TOPIC_MISSING)
            .hint(Hint::new("to create the topic, run: ").shell(create_command(servers, record.topic))),
        (Class::Row, _) => failed(codes::RECORD_INVALID).hint("correct the row or the routing settings"),
        (Class::Withdrawn, _) => {
            failed(codes::RECORD_WITHDRAWN).hint("the record was withdrawn and will be sent again")
        }
        (Class::Configuration, _) => {
            failed(codes::SINK_REFUSED).hint("correct the [sink.kafka] settings or the principal's ACLs")
        }
        (Class::Sink, _) => failed(codes::KAFKA_TEMPORARY_ERROR).hint("retrying"),
    }
}

/// Returns the failure for a negative timestamp. No topic setting allows one, so it is a row error even if a wrong
/// clock caused it.
pub(crate) fn before_1970(record: &Undelivered<'_>) -> Failure {
    let time = format_timestamp(record.timestamp_ms.unwrap_or_default());
    let origin = timestamp_origin(record.is_dated_by_row);
    let cause =
        format!("{}: its timestamp {time} ({origin}) is before 1970, which Kafka cannot store", Code::InvalidTimestamp);
    let hint = if record.is_dated_by_row {
        "correct the row"
    } else {
        "correct the database server's clock. To send this row, set table.field.event.timestamp to a column that \
         holds a valid time"
    };
    Failure::new(Class::Row, undelivered(codes::RECORD_TIMESTAMP_NEGATIVE, record).cause(cause).hint(hint))
}

/// Explains which topic limit a timestamp violates and how to fix it. librdkafka drops the broker's explanation, so the
/// local clock decides between "too old" and "too new". The text stays the same across retries.
fn refused_timestamp(record: &Undelivered<'_>, now_ms: i64, servers: &str) -> Problem {
    let Undelivered { topic, timestamp_ms, is_dated_by_row, .. } = *record;
    let origin = timestamp_origin(is_dated_by_row);
    let (before, after) = ("message.timestamp.before.max.ms", "message.timestamp.after.max.ms");
    // The number is Kafka's default.
    let (allow_past, allow_future) = (format!("{before}=9223372036854775807"), format!("{after}=<ms>"));
    let (violation, clocks, change) = match timestamp_ms {
        Some(ms) if ms <= now_ms => {
            (format!("{} ({origin}) is older than the topic's {before} allows", format_timestamp(ms)), "", allow_past)
        }
        Some(ms) => (
            format!("{} ({origin}) is further ahead than the topic's {after} allows", format_timestamp(ms)),
            if is_dated_by_row {
                "if that column holds local time, set time_zone in [[outbox]]. Otherwise correct the clocks, or "
            } else {
                "correct the clocks, or "
            },
            allow_future,
        ),
        None => (
            format!("({origin}) is further from the broker's clock than the topic's {before} or {after} allows"),
            "",
            allow_past,
        ),
    };
    let row = if is_dated_by_row { ", or correct the row" } else { "" };
    let alter = format!(
        "kafka-configs.sh --bootstrap-server {servers} --alter --entity-type topics --entity-name \
                         {topic} --add-config {change}"
    );
    let hint = Hint::new(format!("{clocks}raise the limit with "))
        .shell(alter)
        .text(format!(", or set message.timestamp.type=LogAppendTime to use the broker's clock{row}"));
    let cause = format!("{}: its timestamp {violation}", Code::InvalidTimestamp);
    undelivered(codes::RECORD_TIMESTAMP_REFUSED, record).cause(cause).hint(hint)
}

fn timestamp_origin(is_dated_by_row: bool) -> &'static str {
    if is_dated_by_row { "from a column of the row" } else { "the commit time" }
}

/// Formats a timestamp as RFC 3339, or as milliseconds if it is out of range.
fn format_timestamp(ms: i64) -> String {
    let time = ms.checked_mul(1000).and_then(Timestamp::from_unix_micros);
    time.map_or_else(|| format!("{ms} ms"), Timestamp::to_rfc3339)
}

pub(crate) fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMITTED_MS: i64 = 1_700_000_000_000;

    const RECORD: Undelivered<'_> = Undelivered {
        topic: "orders",
        size: 42,
        partition: None,
        timestamp_ms: Some(COMMITTED_MS),
        is_dated_by_row: false,
    };

    #[track_caller]
    fn assert_class(class: Class, codes: &[Code]) {
        for code in codes {
            assert_eq!(class_of(*code), class, "{code:?}");
        }
    }

    fn timestamp_advice(record: &Undelivered<'_>, now_ms: i64) -> String {
        refused_timestamp(record, now_ms, "<broker>").to_string()
    }

    #[test]
    fn permanent_rejections_are_row_errors() {
        use Code::*;
        assert_class(Class::Row, &[MessageSizeTooLarge, MessageBatchTooLarge, InvalidMessageSize, InvalidRecord]);
        assert_class(Class::Row, &[InvalidTopic]);
        assert_class(Class::Row, &[InvalidArgument, UnknownPartition]);
    }

    #[test]
    fn throttling_and_unsupported_codec_are_not_row_errors() {
        for classify in [failure, failure_after_delivery] {
            assert_eq!(classify(Code::PolicyViolation, &RECORD, "<broker>").class, Class::Sink);
            for code in [Code::UnsupportedForMessageFormat, Code::UnsupportedCompressionType] {
                let failure = classify(code, &RECORD, "<broker>");
                assert_eq!(failure.class, Class::Configuration);
                assert!(failure.problem.to_string().contains("compression.type"), "{failure}");
            }
        }
    }

    #[test]
    fn missing_or_forbidden_topic_is_a_route_error() {
        use Code::*;
        assert_class(Class::Route, &[UnknownTopic, UnknownTopicOrPartition, UnknownTopicId, TopicAuthorizationFailed]);
    }

    #[test]
    fn transient_and_unknown_errors_are_retried() {
        use Code::*;
        assert_class(
            Class::Sink,
            &[Unknown, InvalidMessage, LeaderNotAvailable, NotLeaderForPartition, RequestTimedOut],
        );
        assert_class(
            Class::Sink,
            &[BrokerNotAvailable, NetworkException, NotEnoughReplicas, NotEnoughReplicasAfterAppend],
        );
        assert_class(Class::Sink, &[KafkaStorageError, ThrottlingQuotaExceeded, MessageTimedOut, OperationTimedOut]);
        assert_class(Class::Sink, &[OutOfOrderSequenceNumber, DuplicateSequenceNumber, InvalidProducerEpoch]);
        assert_class(
            Class::Sink,
            &[UnknownProducerId, ProducerFenced, BrokerTransportFailure, AllBrokersDown, Resolve],
        );
        assert_class(Class::Sink, &[QueueFull, Fail, ResourceNotFound]);
    }

    #[test]
    fn purged_records_are_withdrawn() {
        use Code::*;
        assert_class(Class::Withdrawn, &[PurgeQueue, PurgeInflight, Fatal, GaplessGuarantee, InvalidDifferentRecord]);
        assert_class(Class::Withdrawn, &[BrokerDestroy, DestroyBroker]);
    }

    #[test]
    fn revoked_acl_is_retried_after_a_delivery() {
        for code in [Code::ClusterAuthorizationFailed, Code::TransactionalIdAuthorizationFailed] {
            assert_eq!(failure(code, &RECORD, "<broker>").class, Class::Configuration);
            let retried = failure_after_delivery(code, &RECORD, "<broker>");
            assert_eq!(retried.class, Class::Sink);
            assert!(retried.problem.to_string().contains("kafka-acls.sh"), "{retried}");
        }
        assert_eq!(failure_after_delivery(Code::SSL, &RECORD, "<broker>"), failure(Code::SSL, &RECORD, "<broker>"));
    }

    #[test]
    fn login_and_protocol_errors_are_configuration_errors() {
        use Code::*;
        assert_class(
            Class::Configuration,
            &[ClusterAuthorizationFailed, SaslAuthenticationFailed, Authentication, SSL],
        );
        assert_class(Class::Configuration, &[UnsupportedSASLMechanism, IllegalSASLState, SecurityDisabled]);
        assert_class(Class::Configuration, &[UnsupportedVersion, UnsupportedFeature, UnsupportedCompressionType]);
        assert_class(Class::Configuration, &[InvalidRequiredAcks, InvalidConfig, NotConfigured, NotImplemented]);
    }

    #[test]
    fn reason_names_topic_error_and_remedy() {
        for (code, fragments) in [
            (
                Code::MessageSizeTooLarge,
                &["42 bytes", "MessageSizeTooLarge", "--add-config max.message.bytes"] as &[&str],
            ),
            (
                Code::UnknownTopicOrPartition,
                &["UnknownTopicOrPartition", "kafka-topics.sh --bootstrap-server <broker> --create --topic orders"],
            ),
            (
                Code::UnknownTopic,
                &["UnknownTopic", "kafka-topics.sh --bootstrap-server <broker> --create --topic orders"],
            ),
            (
                Code::TopicAuthorizationFailed,
                &["TopicAuthorizationFailed", "kafka-acls.sh --bootstrap-server <broker> --add"],
            ),
            (Code::InvalidRecord, &["InvalidRecord", "cleanup.policy"]),
            (Code::InvalidTopic, &["InvalidTopic", "[record_invalid]"]),
            (Code::ClusterAuthorizationFailed, &["ClusterAuthorizationFailed", "ACLs"]),
            (Code::PurgeQueue, &["PurgeQueue", "[record_withdrawn]"]),
            (Code::NetworkException, &["NetworkException", "[kafka_temporary_error]"]),
        ] {
            let reason = failure(code, &RECORD, "<broker>").problem.to_string();
            assert!(reason.contains("\"orders\""), "{reason}");
            for fragment in fragments {
                assert!(reason.contains(fragment), "{fragment:?} in {reason}");
            }
        }
    }

    #[test]
    fn reason_names_missing_partition() {
        let requested = failure(Code::UnknownPartition, &Undelivered { partition: Some(7), ..RECORD }, "<broker>");
        assert_eq!(requested.class, Class::Row);
        assert!(requested.problem.to_string().contains("no partition 7"), "{requested}");
        assert_eq!(failure(Code::UnknownPartition, &RECORD, "<broker>").class, Class::Route);
    }

    #[test]
    fn rejected_timestamp_is_a_row_error_only_if_it_comes_from_a_column() {
        let chosen = Undelivered { is_dated_by_row: true, ..RECORD };
        assert_eq!(failure(Code::InvalidTimestamp, &RECORD, "<broker>").class, Class::Route);
        assert_eq!(failure(Code::InvalidTimestamp, &chosen, "<broker>").class, Class::Row);
        assert_eq!(failure_after_delivery(Code::InvalidTimestamp, &RECORD, "<broker>").class, Class::Route);
    }

    #[test]
    fn negative_timestamp_is_a_row_error_and_suggests_no_topic_setting() {
        for (is_dated_by_row, fragments) in [(true, "correct the row"), (false, "correct the database server's clock")]
        {
            for ms in [-1, -946_684_800_000, i64::MIN] {
                let message = before_1970(&Undelivered { timestamp_ms: Some(ms), is_dated_by_row, ..RECORD });
                assert_eq!(message.class, Class::Row);
                assert!(
                    message.problem.to_string().contains("before 1970")
                        && message.problem.to_string().ends_with(fragments) == is_dated_by_row,
                    "{message}"
                );
                assert!(
                    message.problem.to_string().contains(fragments)
                        && !message.problem.to_string().contains("kafka-configs"),
                    "{message}"
                );
            }
        }
    }

    #[test]
    fn rejected_timestamp_names_the_violated_limit() {
        let from_column = Undelivered { is_dated_by_row: true, ..RECORD };
        let time = "2023-11-14T22:13:20.000000Z";
        let before = "--entity-name orders --add-config message.timestamp.before.max.ms=9223372036854775807,";
        let after = "--entity-name orders --add-config message.timestamp.after.max.ms=";
        for (record, now_ms, fragments) in [
            (RECORD, COMMITTED_MS + 1, [time, "the commit time", "is older than", before]),
            (RECORD, COMMITTED_MS - 1, ["correct the clocks", "the commit time", "is further ahead", after]),
            (from_column, COMMITTED_MS + 1, [time, "a column of the row", "or correct the row", before]),
            (from_column, COMMITTED_MS - 1, [time, "a column of the row", "or correct the row", after]),
        ] {
            let message = timestamp_advice(&record, now_ms);
            for fragment in fragments.into_iter().chain(["message.timestamp.type=LogAppendTime"]) {
                assert!(message.contains(fragment), "{fragment:?} in {message}");
            }
        }
        let unknown = timestamp_advice(&Undelivered { timestamp_ms: None, ..RECORD }, 0);
        assert!(unknown.contains("before.max.ms or message.timestamp.after.max.ms"), "{unknown}");
        let out_of_range = timestamp_advice(&Undelivered { timestamp_ms: Some(i64::MIN), ..from_column }, 0);
        assert!(out_of_range.contains("-9223372036854775808 ms"), "{out_of_range}");
    }
}
