//! The DLQ topic.

use std::time::Duration;

use bytes::Bytes;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use tokio::time::timeout;
use walpost_core::diagnostics::failure::Class;
use walpost_core::dlq::admin::CauseKind;
use walpost_core::dlq::{Cause, DeadLetter, ParkingKey, Row};
use walpost_core::port::{DeadLetters, Refusal, Sink, TransactionalSink};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_kafka::{DlqAdmin, DlqError, DlqTopic, Settings, Transactional};

use crate::cluster::{self, CHECKPOINTS, Cluster, TIMEOUT, checkpoint, identity, open};

const DLQ_TOPIC: &str = "letters";

fn cluster() -> Cluster {
    cluster::cluster(&[DLQ_TOPIC, CHECKPOINTS])
}

fn settings(cluster: &Cluster) -> Settings {
    cluster::settings(cluster, &[("client.id", "desk")])
}

fn store(cluster: &Cluster) -> DlqTopic {
    DlqTopic::new(settings(cluster), "relay", DLQ_TOPIC, Duration::from_secs(3600))
}

async fn opened(cluster: &Cluster) -> Transactional {
    let settings = settings(cluster);
    let sink = Transactional::new(&settings, "relay", CHECKPOINTS).unwrap();
    open(sink.with_dlq(&settings, DLQ_TOPIC)).await
}

fn dead_letter(ordinal: u64) -> DeadLetter {
    let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
    DeadLetter {
        identity: identity(ordinal),
        commit_time: Timestamp::from_postgres_micros(1),
        parking_key: Some(ParkingKey { table: table.clone(), route: None, key: Bytes::from_static(b"key") }),
        table,
        event_id: None,
        cause: Cause::from_stored(CauseKind::Row, "odd"),
        record: None,
        row: Row { relation: Bytes::from_static(b"R"), insert: Bytes::from_static(b"I"), reference: None },
    }
}

#[tokio::test]
async fn missing_or_forbidden_topic_error_includes_the_command_to_fix_it() {
    let cluster = cluster();
    cluster.topic_error("absent", RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART).unwrap();
    cluster.topic_error("closed", RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED).unwrap();
    for (topic, fragments) in [
        ("absent", &["walpost init", "kafka-topics.sh", "cleanup.policy=compact", "max.message.bytes"] as &[&str]),
        ("closed", &["kafka-acls.sh", "--topic closed"]),
    ] {
        let mut store = DlqTopic::new(settings(&cluster), "relay", topic, TIMEOUT);
        let errors = [
            store.inventory().await.unwrap_err(),
            store.write(&[dead_letter(0)]).await.unwrap_err(),
            store.marked(10, false).await.unwrap_err(),
            DlqAdmin::open(&settings(&cluster), "relay", topic).await.unwrap_err(),
        ];
        let findings = walpost_kafka::dlq::dlq_topic_findings(&store).await;
        assert_eq!(findings.len(), 1, "{findings:?}");
        for fragment in fragments {
            for error in &errors {
                assert!(error.needs_operator(), "{error}");
                let remedy = error.problem().hint.to_string();
                assert!(remedy.contains(fragment), "{fragment} in {remedy}");
            }
            assert!(findings[0].hint.to_string().contains(fragment), "{fragment} in {findings:?}");
        }
    }
}

#[tokio::test]
async fn failed_write_stores_nothing_and_can_be_retried() {
    let cluster = cluster();
    let mut store = store(&cluster);
    for (error, is_final) in [
        (RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, true),
        (RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, true),
        (RDKafkaRespErr::RD_KAFKA_RESP_ERR_NETWORK_EXCEPTION, false),
    ] {
        cluster.request_errors(RDKafkaApiKey::Produce, &[error]);
        let failed = timeout(TIMEOUT, store.write(&[dead_letter(0)])).await.unwrap().unwrap_err();
        assert!(matches!(failed, DlqError::Write(_)), "{failed:?}");
        assert_eq!(failed.needs_operator(), is_final, "{failed}");
        assert!(!is_final || failed.to_string().contains("walpost check"), "{failed}");
    }
    assert_eq!(store.inventory().await.unwrap().entries, 0);
    let both = [dead_letter(0), dead_letter(1)];
    assert_eq!(timeout(TIMEOUT, store.write(&both)).await.unwrap().unwrap(), [true, true]);
    assert_eq!(timeout(TIMEOUT, store.write(&both)).await.unwrap().unwrap(), [false, false]);
    assert_eq!(store.inventory().await.unwrap().entries, 2);
}

#[tokio::test]
async fn mark_records_the_client_and_the_user() {
    use walpost_core::dlq::admin::{Filter, Mark, Selection};
    let cluster = cluster();
    store(&cluster).write(&[dead_letter(0)]).await.unwrap();
    let mut admin = DlqAdmin::open(&settings(&cluster), "relay", DLQ_TOPIC).await.unwrap();
    let all = Selection { filter: Filter::default(), with_those_behind: false };
    assert_eq!(admin.mark(&all, Mark::Drop, "alice@box").await.unwrap(), 1);
    let admin = DlqAdmin::open(&settings(&cluster), "relay", DLQ_TOPIC).await.unwrap();
    let listed = admin.list(&Filter::default(), -1);
    assert_eq!(listed[0].stored.marked_by.as_deref(), Some("desk (alice@box)"));
}

#[tokio::test]
async fn failed_dead_letter_fails_the_commit_and_the_next_transaction_starts_clean() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD]);
    sink.write_dead_letter(&dead_letter(0)).unwrap();
    // The delivery report arrives, but the sink does not pass it on.
    let mut deliveries = Vec::new();
    assert!(timeout(Duration::from_secs(2), sink.next_deliveries(&mut deliveries)).await.is_err());
    assert!(deliveries.is_empty(), "{deliveries:?}");
    let refused = sink.write_dead_letter(&dead_letter(1)).unwrap_err();
    let Refusal::Failed(refused) = refused else { panic!("{refused:?}") };
    let failure = timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap_err();
    for failure in [refused, failure] {
        assert_eq!(failure.class, Class::Sink, "the failure must be retryable: {failure}");
        for fragment in ["[dlq_write_failed]", "topic \"letters\"", "walpost check"] {
            assert!(failure.problem.to_string().contains(fragment), "{fragment} in {failure}");
        }
    }
    timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
    assert!(matches!(sink.write_dead_letter(&dead_letter(0)),
 Err(Refusal::Failed(failure)) if failure.class == Class::Withdrawn));
    timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
    assert!(sink.write_dead_letter(&dead_letter(0)).unwrap(), "the aborted entry must not count as stored");
    timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap();
    let mut store = sink.dlq_topic(&settings(&cluster), TIMEOUT).unwrap();
    assert!(store.inventory().await.unwrap().entries >= 1);
    assert!(!sink.write_dead_letter(&dead_letter(0)).unwrap(), "the store has read the entry, so it is not new");
}

#[tokio::test]
async fn sink_without_a_dlq_topic_rejects_dead_letters() {
    let cluster = cluster();
    let mut sink = open(Transactional::new(&settings(&cluster), "relay", CHECKPOINTS).unwrap()).await;
    let refused = sink.write_dead_letter(&dead_letter(0));
    assert!(matches!(refused, Err(Refusal::Failed(failure)) if failure.class == Class::Configuration));
    assert!(sink.dlq_topic(&settings(&cluster), TIMEOUT).is_none());
}
