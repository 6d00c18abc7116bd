//! Transactions and checkpoints.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use tokio::time::timeout;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Checkpoints, Refusal, Sink, Ticket, TransactionalSink};
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::record::Record;
use walpost_kafka::{CheckpointError, CheckpointTopic, Settings, Transactional};

use crate::cluster::{self, CHECKPOINTS, Cluster, TIMEOUT, checkpoint, open};

fn cluster() -> Cluster {
    cluster::cluster(&["orders", CHECKPOINTS])
}

fn settings(cluster: &Cluster) -> Settings {
    cluster::settings(cluster, &[("transaction.timeout.ms", "3000")])
}

fn unopened(cluster: &Cluster) -> Transactional {
    Transactional::new(&settings(cluster), "relay", CHECKPOINTS).unwrap()
}

async fn opened(cluster: &Cluster) -> Transactional {
    open(unopened(cluster)).await
}

fn store(cluster: &Cluster) -> CheckpointTopic {
    CheckpointTopic::new(settings(cluster), "relay", CHECKPOINTS)
}

fn record(value: u64) -> Record {
    cluster::record("orders", &value.to_string())
}

fn publish(sink: &mut Transactional, tickets: std::ops::Range<u64>) {
    for ticket in tickets {
        sink.publish(Ticket(ticket), &record(ticket)).unwrap();
    }
}

async fn deliveries(sink: &mut Transactional, count: usize) -> BTreeMap<u64, Option<Class>> {
    let mut deliveries = Vec::new();
    while deliveries.len() < count {
        timeout(TIMEOUT, sink.next_deliveries(&mut deliveries)).await.unwrap();
    }
    deliveries.into_iter().map(|done| (done.ticket.0, done.outcome.err().map(|failure| failure.class))).collect()
}

async fn stored(cluster: &Cluster) -> Option<u64> {
    store(cluster).load().await.unwrap().map(|stored| stored.position.get())
}

#[tokio::test]
async fn commits_consecutive_transactions_with_their_checkpoints() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    for round in 0..3 {
        publish(&mut sink, round * 100..(round + 1) * 100);
        let expected: BTreeMap<_, _> = (round * 100..(round + 1) * 100).map(|ticket| (ticket, None)).collect();
        assert_eq!(deliveries(&mut sink, 100).await, expected, "the checkpoint record must not be reported");
        timeout(TIMEOUT, sink.commit(&checkpoint(round + 10))).await.unwrap().unwrap();
        assert_eq!(stored(&cluster).await, Some(round + 10));
    }
    // An idle relay commits only the checkpoint.
    sink.commit(&checkpoint(99)).await.unwrap();
    assert_eq!(stored(&cluster).await, Some(99));
    assert!(sink.close(Duration::from_secs(2)).await.is_empty());
}

#[tokio::test]
async fn commit_waits_for_unacknowledged_records_and_keeps_their_reports() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    publish(&mut sink, 0..500);
    timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap();
    assert_eq!(deliveries(&mut sink, 500).await.len(), 500);
}

#[tokio::test]
async fn rejects_records_before_open_and_after_reset() {
    let cluster = cluster();
    let mut sink = unopened(&cluster);
    let is_withdrawn = |sink: &mut Transactional| {
        let refused = sink.publish(Ticket(1), &record(1));
        matches!(refused, Err(Refusal::Failed(failure)) if failure.class == Class::Withdrawn)
    };
    assert!(is_withdrawn(&mut sink));
    assert_eq!(sink.commit(&checkpoint(1)).await.unwrap_err().class, Class::Withdrawn);
    sink.open().await.unwrap();
    publish(&mut sink, 0..10);
    timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
    assert_eq!(deliveries(&mut sink, 10).await.len(), 10, "a reset reports every ticket");
    assert!(is_withdrawn(&mut sink));
    sink.open().await.unwrap();
    publish(&mut sink, 0..10);
    sink.commit(&checkpoint(2)).await.unwrap();
    assert_eq!(stored(&cluster).await, Some(2));
}

#[tokio::test]
async fn failed_record_fails_the_transaction_and_reopening_recovers() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    sink.commit(&checkpoint(1)).await.unwrap();
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE]);
    publish(&mut sink, 0..1);
    assert_eq!(deliveries(&mut sink, 1).await, BTreeMap::from([(0, Some(Class::Row))]));
    let failure = timeout(TIMEOUT, sink.commit(&checkpoint(2))).await.unwrap().unwrap_err();
    assert!(!sink.is_fenced(), "{failure}");
    timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
    assert_eq!(stored(&cluster).await, Some(1));
    timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
    publish(&mut sink, 0..1);
    sink.commit(&checkpoint(2)).await.unwrap();
    assert_eq!(stored(&cluster).await, Some(2));
}

#[tokio::test]
async fn retries_while_the_coordinator_moves() {
    use RDKafkaRespErr::*;
    let cluster = cluster();
    let mut sink = unopened(&cluster);
    cluster.request_errors(
        RDKafkaApiKey::InitProducerId,
        &[RD_KAFKA_RESP_ERR_NOT_COORDINATOR, RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS],
    );
    timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
    publish(&mut sink, 0..10);
    cluster.request_errors(
        RDKafkaApiKey::EndTxn,
        &[RD_KAFKA_RESP_ERR_COORDINATOR_LOAD_IN_PROGRESS, RD_KAFKA_RESP_ERR__TRANSPORT],
    );
    timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap();
}

#[tokio::test]
async fn commit_that_lost_its_connection_closes_the_sink() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    for round in 1..=3 {
        publish(&mut sink, 0..1);
        cluster.request_errors(RDKafkaApiKey::EndTxn, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR__TRANSPORT]);
        timeout(TIMEOUT, sink.commit(&checkpoint(round))).await.unwrap().unwrap();
        assert!(sink.needs_reopening());
        assert!(sink.publish(Ticket(9), &record(9)).is_err());
        assert_eq!(stored(&cluster).await, Some(round));
        timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
        assert!(!sink.needs_reopening());
    }
}

#[tokio::test]
async fn slow_commit_whose_requests_were_all_answered_keeps_the_sink_open() {
    let cluster = cluster();
    let settings = cluster::settings(&cluster, &[]);
    let mut sink = open(Transactional::new(&settings, "relay", CHECKPOINTS).unwrap()).await;
    publish(&mut sink, 0..1);
    cluster.request_errors(RDKafkaApiKey::EndTxn, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS; 2]);
    timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap();
    assert!(!sink.needs_reopening());
    publish(&mut sink, 1..2);
}

#[tokio::test]
async fn fencing_is_reported_as_its_own_error() {
    use RDKafkaRespErr::*;
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    cluster.request_errors(RDKafkaApiKey::EndTxn, &[RD_KAFKA_RESP_ERR_PRODUCER_FENCED]);
    publish(&mut sink, 0..1);
    let failure = timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap_err();
    assert!(sink.is_fenced());
    assert_eq!(failure.class, Class::Configuration);
    assert!(failure.problem.to_string().contains("[transaction_fenced]"), "{failure}");
    let refused = sink.publish(Ticket(9), &record(9));
    assert!(matches!(&refused, Err(Refusal::Failed(reported)) if *reported == failure), "{refused:?}");
    // A reset does not clear the fence. Only opening the sink again does.
    timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
    assert!(sink.publish(Ticket(9), &record(9)).is_err());
    timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
    assert!(!sink.is_fenced());
    sink.commit(&checkpoint(1)).await.unwrap();
}

#[tokio::test]
async fn configuration_errors_include_the_remedy() {
    use RDKafkaRespErr::*;
    let cluster = cluster();
    for (error, expected) in [
        (
            RD_KAFKA_RESP_ERR_TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            &["kafka-acls.sh", "--transactional-id walpost-relay"] as &[&str],
        ),
        (RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED, &["kafka-acls.sh", "IdempotentWrite"]),
        (
            RD_KAFKA_RESP_ERR_INVALID_TRANSACTION_TIMEOUT,
            &["transaction.timeout.ms = 3000", "transaction.max.timeout.ms"],
        ),
    ] {
        let mut sink = unopened(&cluster);
        cluster.request_errors(RDKafkaApiKey::InitProducerId, &[error]);
        let failure = timeout(TIMEOUT, sink.open()).await.unwrap().unwrap_err();
        assert_eq!(failure.class, Class::Configuration, "{failure}");
        for fragment in expected {
            assert!(failure.problem.to_string().contains(fragment), "{fragment} in {failure}");
        }
    }
}

#[tokio::test]
async fn unanswered_commit_times_out_as_a_sink_error() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    publish(&mut sink, 0..1);
    deliveries(&mut sink, 1).await;
    cluster.broker_down(-1).unwrap();
    // The checkpoint record waits for the broker, and times out before its transaction does.
    let failure = timeout(Duration::from_secs(15), sink.commit(&checkpoint(1))).await.unwrap().unwrap_err();
    assert_eq!(failure.class, Class::Sink, "{failure}");
    cluster.broker_up(-1).unwrap();
    timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
    timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
    publish(&mut sink, 0..1);
    timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap();
    assert_eq!(stored(&cluster).await, Some(1));
}

#[tokio::test]
async fn checkpoint_is_claimed_saved_forward_only_replaced_and_forgotten() {
    let cluster = cluster();
    let mut first = store(&cluster);
    assert_eq!(first.load().await.unwrap(), None);
    assert!(matches!(first.save(&checkpoint(1)).await, Err(CheckpointError::NotClaimed)));
    assert_eq!(first.claim(&checkpoint(10)).await.unwrap(), Epoch(1));
    first.save(&checkpoint(20)).await.unwrap();
    assert!(matches!(first.save(&checkpoint(19)).await, Err(CheckpointError::Backwards { .. })));
    assert_eq!(first.load().await.unwrap(), Some(Checkpoint { epoch: Epoch(1), ..checkpoint(20) }));

    let mut second = store(&cluster);
    assert_eq!(second.claim(&checkpoint(15)).await.unwrap(), Epoch(2), "a new claim increments the epoch");
    assert_eq!(stored(&cluster).await, Some(20));
    assert_eq!(second.replace(&checkpoint(5)).await.unwrap(), Epoch(3));
    assert_eq!(stored(&cluster).await, Some(5));
    let other = CheckpointTopic::new(settings(&cluster), "other", CHECKPOINTS).load().await.unwrap();
    assert_eq!(other, None, "a checkpoint belongs to one relay");

    assert!(second.forget().await.unwrap());
    assert!(!second.forget().await.unwrap());
    assert_eq!(stored(&cluster).await, None);
}

#[test]
fn claim_keeps_stored_position_only_for_the_same_slot() {
    let stored = Checkpoint { epoch: Epoch(4), ..checkpoint(30) };
    let offered = checkpoint(20);
    assert_eq!(offered.claimed(None), Checkpoint { epoch: Epoch(1), ..offered.clone() });
    assert_eq!(offered.claimed(Some(&stored)), Checkpoint { epoch: Epoch(5), ..checkpoint(30) });
    let of_another_slot = Checkpoint { slot: "other".to_owned(), ..stored };
    assert_eq!(offered.claimed(Some(&of_another_slot)), Checkpoint { epoch: Epoch(5), ..offered });
}

#[tokio::test]
async fn missing_or_forbidden_topic_error_includes_the_command_to_fix_it() {
    let cluster = cluster();
    cluster.topic_error("absent", RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART).unwrap();
    cluster.topic_error("closed", RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED).unwrap();
    for (topic, expected) in [
        ("absent", &["walpost init", "kafka-topics.sh", "cleanup.policy=compact"] as &[&str]),
        ("closed", &["kafka-acls.sh", "--topic closed"]),
    ] {
        let mut store = CheckpointTopic::new(settings(&cluster), "relay", topic);
        let error = store.load().await.unwrap_err();
        assert!(error.needs_operator(), "{error}");
        let remedy = error.problem().hint.to_string();
        let findings = walpost_kafka::checkpoint::checkpoint_topic_findings(&store).await;
        assert_eq!(findings.len(), 1, "{findings:?}");
        for fragment in expected {
            assert!(remedy.contains(fragment), "{fragment} in {remedy}");
            assert!(findings[0].hint.to_string().contains(fragment), "{fragment} in {findings:?}");
        }
    }
}

/// Makes the second commit of a sink fail and returns the failure. Asserts that the failed checkpoint is not visible
/// and that the next transaction commits.
async fn failed_commit(
    cluster: &Cluster,
    sink: &mut Transactional,
    fail: impl FnOnce(),
    heal: impl FnOnce(),
) -> Failure {
    sink.commit(&checkpoint(1)).await.unwrap();
    publish(sink, 0..1);
    assert_eq!(deliveries(sink, 1).await, BTreeMap::from([(0, None)]));
    fail();
    let failure = timeout(TIMEOUT, sink.commit(&checkpoint(2))).await.unwrap().unwrap_err();
    assert!(!sink.is_fenced(), "{failure}");
    heal();
    timeout(TIMEOUT, sink.reset()).await.unwrap().unwrap();
    assert_eq!(stored(cluster).await, Some(1));
    timeout(TIMEOUT, sink.open()).await.unwrap().unwrap();
    publish(sink, 0..1);
    assert_eq!(deliveries(sink, 1).await, BTreeMap::from([(0, None)]));
    timeout(TIMEOUT, sink.commit(&checkpoint(2))).await.unwrap().unwrap();
    assert_eq!(stored(cluster).await, Some(2));
    failure
}

#[tokio::test]
async fn rejected_checkpoint_write_fails_only_that_transaction() {
    use RDKafkaRespErr::*;
    for (api, error, expected) in [
        (RDKafkaApiKey::Produce, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, "TopicAuthorizationFailed"),
        (RDKafkaApiKey::Produce, RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE, "MessageSizeTooLarge"),
        (RDKafkaApiKey::Produce, RD_KAFKA_RESP_ERR_POLICY_VIOLATION, "PolicyViolation"),
        (RDKafkaApiKey::Produce, RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED, "ClusterAuthorizationFailed"),
        (RDKafkaApiKey::AddPartitionsToTxn, RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, "Topic authorization failed"),
        (RDKafkaApiKey::AddPartitionsToTxn, RD_KAFKA_RESP_ERR_POLICY_VIOLATION, "Policy violation"),
    ] {
        let cluster = cluster();
        let mut sink = opened(&cluster).await;
        let fail = || cluster.request_errors(api, &[error]);
        let failure = failed_commit(&cluster, &mut sink, fail, || ()).await;
        assert!(matches!(failure.class, Class::Sink | Class::Withdrawn), "{error:?}: {failure}");
        for fragment in [CHECKPOINTS, expected] {
            assert!(failure.problem.to_string().contains(fragment), "{fragment} in {failure}");
        }
    }
}

#[tokio::test]
async fn checkpoint_topic_that_becomes_unavailable_is_named_and_retried() {
    use RDKafkaRespErr::*;
    for error in [RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED, RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART] {
        let cluster = cluster();
        // Refresh metadata often, so that the client notices at once instead of after minutes.
        let often = [("transaction.timeout.ms", "3000"), ("topic.metadata.refresh.interval.ms", "100")];
        let settings = cluster::settings(&cluster, &often);
        let mut sink = open(Transactional::new(&settings, "relay", CHECKPOINTS).unwrap()).await;
        let set_error = |error| cluster.topic_error(CHECKPOINTS, error).unwrap();
        let fail = || {
            set_error(error);
            cluster.request_errors(RDKafkaApiKey::Produce, &[error; 20]);
        };
        let heal = || {
            set_error(RD_KAFKA_RESP_ERR_NO_ERROR);
            cluster.clear_request_errors(RDKafkaApiKey::Produce);
        };
        let failure = failed_commit(&cluster, &mut sink, fail, heal).await;
        assert!(matches!(failure.class, Class::Sink | Class::Withdrawn), "{error:?}: {failure}");
        assert!(failure.problem.to_string().contains(CHECKPOINTS), "{failure}");
    }
}

#[tokio::test]
async fn retries_when_the_checkpoint_topic_has_too_few_replicas() {
    use RDKafkaRespErr::*;
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    publish(&mut sink, 0..1);
    deliveries(&mut sink, 1).await;
    let errors = [RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS, RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND];
    cluster.request_errors(RDKafkaApiKey::Produce, &errors);
    timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap();
    assert_eq!(stored(&cluster).await, Some(1));
}

#[tokio::test]
async fn forbidden_first_checkpoint_write_is_a_configuration_error() {
    let cluster = cluster();
    let mut sink = opened(&cluster).await;
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED]);
    let failure = timeout(TIMEOUT, sink.commit(&checkpoint(1))).await.unwrap().unwrap_err();
    assert_eq!(failure.class, Class::Configuration, "{failure}");
    assert!(failure.problem.to_string().contains("walpost check"), "{failure}");
}
