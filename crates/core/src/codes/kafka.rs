//! The codes for the brokers and the topics.

use super::Advice;
use crate::severity::Severity;

section! {
    KAFKA_SECTION: "Kafka",
    "The relay retries temporary errors. If one persists, see [Kafka is down](runbook.md#kafka-is-down).";

    KAFKA_UNREACHABLE = "kafka_unreachable" (Passing): "No broker answers.",
        Advice::cause(Severity::Error, "Kafka is unreachable", "kafka-is-down",
            "Check the brokers, DNS, `bootstrap.servers` and `security.protocol`. `walpost check` tries them.");
    PARTITION_STALLED = "partition_stalled" (Lasting):
        "The named partition does not acknowledge records, but others do. It has no leader, too few in-sync replicas \
         or a slow broker.";
    KAFKA_CLIENT_STUCK = "kafka_client_stuck" (Passing):
        "Records did not reach a healthy partition, usually of a recreated topic. The relay replaces its client.";
    KAFKA_CLIENT_NOT_ADDED = "kafka_client_not_added" (Passing):
        "An extra Kafka client could not connect, or got no producer ID. Delivery continues, but can be slower.";
    KAFKA_BROKER_UNREACHABLE = "kafka_broker_unreachable" (Lasting):
        "The relay cannot connect to an address that the cluster advertises. Correct `advertised.listeners`.",
        Advice::cause(Severity::Error, "A broker's advertised address is unreachable", "kafka-is-down",
            "Correct the broker's `advertised.listeners`, or use a listener that the relay can reach.");
    KAFKA_TOO_OLD = "kafka_too_old" (Lasting): "Exactly-once delivery needs Kafka 3.6 or later.";
    KAFKA_IDEMPOTENCE_REFUSED = "kafka_idempotence_refused" (Passing):
        "The cluster denies or lacks idempotent writes, which the relay needs.";
    KAFKA_LOGIN_FAILED = "kafka_login_failed" (Passing):
        "The brokers reject the relay's credentials or TLS settings. Correct `[sink.kafka]`.",
        Advice::cause(Severity::Error, "The Kafka login fails", "kafka-is-down",
            "Correct the credentials, or `ssl.ca.location` if the broker's certificate is not trusted.");
    KAFKA_TOKEN_UNAVAILABLE = "kafka_token_unavailable" (Passing):
        "The relay has no valid OAUTHBEARER token, so events wait. The message names the token source and the remedy.",
        Advice::cause(Severity::Error, "The Kafka login fails", "kafka-is-down",
            "Update the credentials, or check the token source.");
    KAFKA_TOKEN_ENDPOINT_UNENCRYPTED = "kafka_token_endpoint_unencrypted" (Lasting):
        "The OAuth token endpoint has an `http` URL.";
    KAFKA_TOKEN_RENEWAL_FAILED = "kafka_token_renewal_failed" (Lasting):
        "A new OAUTHBEARER token could not be obtained. The relay retries; fix the cause before the current token \
         expires.";
    KAFKA_ACL_REVOKED = "kafka_acl_revoked": "An ACL that the relay used was removed. Restore it.",
        Advice::cause(Severity::Error, "Kafka denies access", "delivery-is-held",
            "Restore the ACL. The relay then resumes by itself.");
    KAFKA_THROTTLED = "kafka_throttled" (Passing): "The broker enforces a quota.",
        Advice::cause(Severity::Error, "Kafka throttles the relay", "delivery-is-held",
            "Raise the quota.");
    KAFKA_TEMPORARY_ERROR = "kafka_temporary_error": "The broker returned an error that is retried.";
    KAFKA_CLIENT_ERROR = "kafka_client_error" (Passing): "librdkafka reported another error.";
    LIBRDKAFKA = "librdkafka" (Passing): "A line from librdkafka's own log.";
    KAFKA_SETTINGS_REFUSED = "kafka_settings_refused" (Passing):
        "librdkafka rejects `[sink.kafka]`. Correct the named property.";
    KAFKA_RESET_FAILED = "kafka_reset_failed": "The Kafka client could not be recreated.";
    KAFKA_CLOSE_FAILED = "kafka_close_failed" (Passing): "The Kafka client did not close cleanly.";
    KAFKA_NOT_BUILT_IN = "kafka_not_built_in":
        "This binary was built without Kafka. Build it with the `kafka` feature.";
    KAFKA_AUTO_CREATE_TOPICS = "kafka_auto_create_topics":
        "`allow.auto.create.topics` is on, so a wrong route creates a topic. Remove it.";
    KAFKA_PARTITIONER_DIFFERS = "kafka_partitioner_differs" (Lasting):
        "The partitioner differs from the Java client's. Keep it only if the topic's earlier producer used it.";
    KAFKA_TLS_UNVERIFIED = "kafka_tls_unverified" (Lasting):
        "Verification of the brokers' certificates is off. Set `ssl.ca.location` instead.";
    KAFKA_TLS_FILES_UNUSABLE = "kafka_tls_files_unusable" (Lasting):
        "The changed TLS or password files cannot be loaded. Correct them; the old ones stay in use.";
    COMPRESSION_UNSUPPORTED = "compression_unsupported":
        "The broker rejects the compression codec. Set `\"compression.type\" = \"none\"`.";
    SINK_REFUSED = "sink_refused" (Passing): "The sink rejects the relay's settings or ACLs. Run `walpost check`.";
    SINK_STALLED = "sink_stalled" (Lasting): "The sink has acknowledged nothing for too long.",
        Advice::reason(Severity::Error, "Delivery is stalled", "events-are-late",
            "Check that the sink responds. If it is Kafka, each partition needs a leader and enough in-sync replicas.");
    SINK_UNREACHABLE = "sink_unreachable" (Lasting): "The sink is unreachable; the cause follows.",
        Advice::reason(Severity::Error, "Kafka is unreachable", "kafka-is-down",
            "Check the brokers, DNS, `bootstrap.servers` and `security.protocol`. `walpost check` tries them.");
    SINK_RESET_FAILED = "sink_reset_failed" (Passing): "The sink could not be reset; the relay retries.";
    TRANSACTION_BEGIN_FAILED = "transaction_begin_failed": "A Kafka transaction could not begin.";
    TRANSACTION_COMMIT_FAILED = "transaction_commit_failed":
        "A Kafka transaction was not committed, or its outcome is unknown.";
    TRANSACTION_ABORT_FAILED = "transaction_abort_failed": "A Kafka transaction could not be aborted.";
    TRANSACTION_FAILED = "transaction_failed": "The Kafka client failed during a transaction.";
    TRANSACTION_COMMIT_REPEATED = "transaction_commit_repeated":
        "A commit succeeded, but lost its connection or timed out first. The relay reconnects with a new producer \
         epoch, so that the brokers reject a late copy of the request.";
    TRANSACTION_ENDED_EARLY = "transaction_ended_early" (Lasting):
        "A request that the relay did not send has ended its Kafka transaction, so consumers may get those events \
         twice. Check whether a proxy repeats requests.";
    TRANSACTION_FENCED = "transaction_fenced":
        "Another instance took over, or the transaction timed out. Check for relays with the same `name`.";
    TRANSACTION_OLD = "transaction_old" (Passing):
        "A Kafka transaction is close to `transaction.timeout.ms`. Raise that timeout.";
    TRANSACTION_TIMEOUT = "transaction_timeout": "A record was not acknowledged within `transaction.timeout.ms`.";
    RECORD_WITHDRAWN = "record_withdrawn": "The record was withdrawn after another failure, and is resent.";
    RECORD_UNACKNOWLEDGED = "record_unacknowledged":
        "The broker acknowledged later records of a partition, but not this one. It is resent, and may have been \
         overtaken.";
    RECORD_REFUSED = "record_refused" (Passing): "The sink did not accept a record.";
    RECORD_RETRIED = "record_retried" (Passing): "A record was not delivered, and is retried.";
    RECORDS_RETRIED = "records_retried" (Passing): "More records are retried than are logged one by one.";
}

section! {
    TOPICS_SECTION: "Topics",
    "Run the Kafka command that the message or `walpost check` suggests. See [Delivery is \
     held](runbook.md#delivery-is-held).";

    TOPIC_NAME_INVALID = "topic_name_invalid" (Passing): "The name is not a legal topic name. Correct the route.";
    TOPIC_MISSING = "topic_missing" (Passing): "The topic does not exist.",
        Advice::cause(Severity::Error, "A topic is missing", "delivery-is-held",
            "Create the topic. The relay then resumes by itself.");
    TOPIC_NOT_AUTHORIZED = "topic_not_authorized" (Passing): "The principal lacks an ACL on the topic.",
        Advice::cause(Severity::Error, "Kafka denies access", "delivery-is-held",
            "Restore the ACL. The relay then resumes by itself.");
    TOPIC_UNREADABLE = "topic_unreadable" (Passing): "The topic or its metadata cannot be read.";
    TOPIC_UNWRITABLE = "topic_unwritable" (Passing): "The topic's metadata reports an error.";
    TOPIC_READ_TIMEOUT = "topic_read_timeout": "The topic could not be read to its end in time. Try again.";
    TOPIC_BLOCKED_BY_TRANSACTION = "topic_blocked_by_transaction":
        "Another producer's open transaction blocks reading. Wait for it.";
    TOPIC_TOO_LARGE = "topic_too_large" (Lasting):
        "The topic holds more data than walpost would write to it. Check the topic's name.";
    TOPIC_CREATE_DENIED = "topic_create_denied": "The principal may not create the topic.";
    TOPIC_CREATE_FAILED = "topic_create_failed" (Passing): "The brokers refuse to create a topic.";
    TOPIC_PARTITIONS_CHANGED = "topic_partitions_changed" (Lasting):
        "Another number of partitions would move keys, so it needs a \
         [confirmation](kafka.md#changing-a-topics-partitions).";
    TOPIC_PARTITIONS_ADOPTED = "topic_partitions_adopted":
        "A topic's keys now use the confirmed number of partitions, or the lower one of a recreated topic.";
    TOPIC_SETTINGS_UNREADABLE = "topic_settings_unreadable":
        "The principal may not describe the topic's settings. Grant `DescribeConfigs`.";
    TRANSACTION_LATENCY = "transaction_latency" (Lasting):
        "The topics have many partitions, so [exactly-once delivery](exactly-once.md#costs) has a high latency.";
    TOPIC_SINGLE_REPLICA = "topic_single_replica" (Lasting): "The topic has one replica, so it can lose records.";
    TOPIC_TOO_FEW_REPLICAS = "topic_too_few_replicas" (Lasting):
        "`min.insync.replicas` exceeds the replication factor. Before Kafka 3.7, the topic takes no record.";
    TOPIC_MIN_INSYNC_ONE = "topic_min_insync_one" (Lasting):
        "`min.insync.replicas` is 1, so the topic can lose records.";
    TOPIC_UNCLEAN_ELECTION = "topic_unclean_election" (Lasting):
        "Unclean leader election is on, so the topic can lose records.";
    TOPIC_SIZE_LIMIT = "topic_size_limit" (Lasting): "`max.message.bytes` is lower than the producer's limit.";
    TOPIC_BATCH_LIMIT = "topic_batch_limit" (Lasting): "`max.message.bytes` is lower than the producer's batch size.";
    TOPIC_COMPACTED = "topic_compacted": "An event topic is compacted, so Kafka removes older events of a key.";
    TOPIC_NOT_COMPACTED = "topic_not_compacted" (Lasting):
        "A checkpoint or DLQ topic deletes old records. Set `cleanup.policy=compact`.";
    TOPIC_LOG_APPEND_TIME = "topic_log_append_time": "The broker replaces record timestamps.";
    TOPIC_SHORT_RETENTION = "topic_short_retention": "Events from a backlog may expire on arrival.";
    RECORDS_EXPIRING = "records_expiring" (Lasting):
        "Records are nearly as old as the topic's `retention.ms`, or older, so Kafka may soon delete them. Raise it, \
         or use `LogAppendTime`.";
    TOPIC_TIMESTAMP_LIMIT = "topic_timestamp_limit" (Lasting): "The topic's timestamp limits may refuse events.";
}
