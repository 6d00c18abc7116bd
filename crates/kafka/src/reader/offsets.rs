//! Asks a partition's leader for offsets, also while the leadership moves.
//!
//! If a broker answers that it is not the leader, librdkafka refreshes its metadata but does not repeat the request.
//! See `rd_kafka_handle_ListOffsets`.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::{Client, RESPONSE_TIMEOUT, ReadError, failed};

/// How long the brokers may take to agree on a new leader.
const ELECTION_LIMIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the partition's first offset, and its end offset under the consumer's `isolation.level`.
pub(super) fn watermarks(consumer: &Client, topic: &str, partition: i32) -> Result<(i64, i64), ReadError> {
    ask_leader(topic, || consumer.fetch_watermarks(topic, partition, RESPONSE_TIMEOUT))
}

/// Returns the offset of the first record with a timestamp of `since_ms` or later.
pub(super) fn at_time(consumer: &Client, topic: &str, partition: i32, since_ms: i64) -> Result<Option<i64>, ReadError> {
    ask_leader(topic, || {
        let mut query = TopicPartitionList::new();
        query.add_partition_offset(topic, partition, Offset::Offset(since_ms.max(0)))?;
        let found = consumer.offsets_for_times(query, RESPONSE_TIMEOUT)?;
        let Some(element) = found.find_partition(topic, partition) else { return Ok(None) };
        element.error()?;
        Ok(element.offset().to_raw().filter(|offset| *offset >= 0))
    })
}

fn ask_leader<T>(topic: &str, request: impl Fn() -> KafkaResult<T>) -> Result<T, ReadError> {
    let deadline = Instant::now() + ELECTION_LIMIT;
    loop {
        match request() {
            Ok(answer) => return Ok(answer),
            Err(error) if is_leader_change(&error) && Instant::now() < deadline => sleep(RETRY_PAUSE),
            Err(error) => return Err(failed(topic, &error)),
        }
    }
}

fn is_leader_change(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::NotLeaderForPartition
                | RDKafkaErrorCode::LeaderNotAvailable
                | RDKafkaErrorCode::ReplicaNotAvailable
                | RDKafkaErrorCode::OffsetNotAvailable
                | RDKafkaErrorCode::FencedLeaderEpoch
                | RDKafkaErrorCode::UnknownLeaderEpoch
        )
    )
}
