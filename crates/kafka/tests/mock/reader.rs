//! Reading a topic while its leader changes.

use rdkafka::types::RDKafkaApiKey;
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR_NO_ERROR, RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, RD_KAFKA_RESP_ERR_OFFSET_NOT_AVAILABLE,
    RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
};
use walpost_kafka::TopicReader;

use crate::cluster::{cluster, settings};
use crate::delivery::producer;

#[tokio::test]
async fn a_new_leader_does_not_end_a_read() {
    for error in [RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION, RD_KAFKA_RESP_ERR_OFFSET_NOT_AVAILABLE] {
        let cluster = cluster(&["orders"]);
        let mut reader = TopicReader::new(&settings(&cluster, &[])).unwrap();
        // Two requests for the watermarks precede the one for a time.
        let responses = [RD_KAFKA_RESP_ERR_NO_ERROR, RD_KAFKA_RESP_ERR_NO_ERROR, error];
        cluster.request_errors(RDKafkaApiKey::ListOffsets, &responses);
        reader.read("orders", 0, |record| panic!("{record:?}")).unwrap();

        let mut producer = producer(&cluster, &[]);
        producer.publish("orders", 0..5).await;
        producer.deliveries(5).await;
        cluster.request_errors(RDKafkaApiKey::ListOffsets, &[error; 4]);
        let mut records = 0;
        reader.read("orders", 0, |_| records += 1).unwrap();
        assert_eq!(records, 5, "{error:?}");
    }
}

#[test]
fn a_denied_request_is_not_repeated() {
    let cluster = cluster(&["orders"]);
    let mut reader = TopicReader::new(&settings(&cluster, &[])).unwrap();
    cluster.request_errors(RDKafkaApiKey::ListOffsets, &[RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED; 2]);
    assert!(reader.read("orders", 0, |_| {}).is_err());
}
