//! Manages topics with an admin client, which avoids the JVM startup of Kafka's command-line tools.

use std::thread;
use std::time::{Duration, Instant};

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::metadata::{Metadata, MetadataTopic};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::KafkaEndpoint;
use super::probe::{Probe, Rejection};
use crate::servers::{Error, Result, wait_until};

const LIMIT: Duration = Duration::from_secs(120);
/// The initial interval between metadata polls.
const POLL: Duration = Duration::from_millis(20);
/// An upper bound on the overhead of a batch that holds one record without key or headers.
const BATCH_OVERHEAD: usize = 100;

impl KafkaEndpoint {
    /// Creates a topic and waits until the broker serves it. It is safe to call from an async runtime, but blocks the
    /// calling thread.
    ///
    /// # Errors
    ///
    /// [`Error::Kafka`] if the broker is unreachable or rejects the request, for example because the topic exists.
    pub fn create_topic(&self, name: &str, partitions: i32) -> Result<()> {
        self.create_topic_with(name, partitions, &[])
    }

    /// Like [`KafkaEndpoint::create_topic`], with topic configuration such as `("cleanup.policy", "compact")`.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn create_topic_with(&self, name: &str, partitions: i32, configuration: &[(&str, &str)]) -> Result<()> {
        let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(self.replicas));
        for (key, value) in configuration {
            topic = topic.set(key, value);
        }
        self.create(&[topic], name)
    }

    /// Creates several topics in one request. Each entry is a name and a partition count.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`], if any topic cannot be created.
    pub fn create_topics(&self, topics: &[(&str, i32)]) -> Result<()> {
        let new = |&(name, partitions)| NewTopic::new(name, partitions, TopicReplication::Fixed(self.replicas));
        let names: Vec<&str> = topics.iter().map(|&(name, _)| name).collect();
        self.create(&topics.iter().map(new).collect::<Vec<_>>(), &names.join(", "))
    }

    /// Like [`KafkaEndpoint::create_topic`], with the only broker of each partition.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn create_topic_on(&self, name: &str, brokers: &[i32]) -> Result<()> {
        let replicas: Vec<&[i32]> = brokers.chunks(1).collect();
        let partitions = i32::try_from(brokers.len()).unwrap_or(i32::MAX);
        self.create(&[NewTopic::new(name, partitions, TopicReplication::Variable(&replicas))], name)
    }

    /// Like [`KafkaEndpoint::create_topic`], with a replication factor of `replicas`.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn create_replicated_topic(&self, name: &str, partitions: i32, replicas: i32) -> Result<()> {
        self.create(&[NewTopic::new(name, partitions, TopicReplication::Fixed(replicas))], name)
    }

    /// Increases a topic's partition count to `partitions`, and waits until the broker serves them all.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn widen_topic(&self, name: &str, partitions: i32) -> Result<()> {
        let expected = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
        self.run_admin(&format!("cannot grow topic {name} to {partitions} partitions"), async |admin, options| {
            let count = usize::try_from(partitions).unwrap_or_default();
            let results = admin.create_partitions(&[NewPartitions::new(name, count)], options).await?;
            results
                .into_iter()
                .try_for_each(|result| result.map(drop).map_err(|(_, code)| KafkaError::AdminOp(code)))?;
            wait_for(admin, |metadata| has_leaders(metadata, &expected))
        })?;
        // The brokers learn of the change one by one, and a producer may ask any of them.
        for broker in self.bootstrap().split(',') {
            let mut client = ClientConfig::new();
            client.set("bootstrap.servers", broker);
            wait_until(&format!("{broker} to know all partitions of {name}"), LIMIT, || {
                partitions_of(&client, name).is_ok_and(|known| known >= partitions)
            })?;
        }
        Ok(())
    }

    /// Replaces a topic's entire configuration. If it sets `max.message.bytes`, waits until every partition enforces
    /// it.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`], or [`Error::TimedOut`].
    pub fn configure_topic(&self, name: &str, configuration: &[(&str, &str)]) -> Result<()> {
        self.order_configuration(name, configuration)?;
        let limit = configuration.iter().find(|(key, _)| *key == "max.message.bytes");
        limit.and_then(|(_, bytes)| bytes.parse().ok()).map_or(Ok(()), |bytes| self.wait_for_size_limit(name, bytes))
    }

    /// Like [`KafkaEndpoint::configure_topic`], but returns as soon as the broker acknowledges the change.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn order_configuration(&self, name: &str, configuration: &[(&str, &str)]) -> Result<()> {
        let empty = AlterConfig::new(ResourceSpecifier::Topic(name));
        let config = configuration.iter().fold(empty, |config, (key, value)| config.set(key, value));
        self.run_admin(&format!("cannot configure topic {name}"), async |admin, options| {
            let results = admin.alter_configs([&config], options).await?;
            results.into_iter().try_for_each(|result| result.map(drop).map_err(|(_, code)| KafkaError::AdminOp(code)))
        })
    }

    fn wait_for_size_limit(&self, topic: &str, bytes: usize) -> Result<()> {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", self.bootstrap());
        let failed = |source| Error::Kafka { doing: format!("cannot list the partitions of topic {topic}"), source };
        let probe = Probe::new(&client).map_err(failed)?;
        for partition in 0..partitions_of(&client, topic).map_err(failed)? {
            wait_until(&format!("{topic}/{partition} to enforce a limit of {bytes} bytes"), LIMIT, || {
                probe.send(topic, partition, bytes.saturating_sub(BATCH_OVERHEAD)) == Ok(Rejection::OtherwiseValid)
                    && probe.send(topic, partition, bytes) == Ok(Rejection::TooLarge)
            })?;
        }
        Ok(())
    }

    /// Deletes a topic and waits until it leaves the broker's metadata. Until then, the broker still accepts records
    /// and discards them with the topic.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn delete_topic(&self, name: &str) -> Result<()> {
        self.run_admin(&format!("cannot delete topic {name}"), async |admin, options| {
            let results = admin.delete_topics(&[name], options).await?;
            results
                .into_iter()
                .try_for_each(|result| result.map(drop).map_err(|(_, code)| KafkaError::AdminOp(code)))?;
            wait_for(admin, |metadata| metadata.topics().iter().all(|topic| topic.name() != name))
        })
    }

    /// Asks the broker to delete topics, and does not wait until they have left its metadata.
    pub(crate) fn request_deletion(&self, names: &[String]) -> Result<()> {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.run_admin("cannot delete topics", async |admin, options| {
            admin.delete_topics(&names, options).await.map(drop)
        })
    }

    /// Deletes a partition's records before this offset.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaEndpoint::create_topic`].
    pub fn delete_records(&self, topic: &str, partition: i32, offset: i64) -> Result<()> {
        self.run_admin(&format!("cannot delete records of topic {topic}"), async |admin, options| {
            let mut offsets = TopicPartitionList::new();
            offsets.add_partition_offset(topic, partition, Offset::Offset(offset))?;
            let results = admin.delete_records(&offsets, options).await?;
            results.elements().iter().try_for_each(rdkafka::topic_partition_list::TopicPartitionListElem::error)
        })
    }

    /// Returns the names of all topics except Kafka's internal ones. Never creates a topic.
    ///
    /// # Errors
    ///
    /// [`Error::Kafka`] if the broker does not respond.
    pub fn topics(&self) -> Result<Vec<String>> {
        let failed = |source| Error::Kafka { doing: "cannot list the topics".to_owned(), source };
        let consumer: BaseConsumer =
            ClientConfig::new().set("bootstrap.servers", self.bootstrap()).create().map_err(failed)?;
        let metadata = consumer.fetch_metadata(None, LIMIT).map_err(failed)?;
        let names = metadata.topics().iter().map(MetadataTopic::name);
        Ok(names.filter(|name| !name.starts_with("__")).map(str::to_owned).collect())
    }

    fn create(&self, topics: &[NewTopic<'_>], names: &str) -> Result<()> {
        self.run_admin(&format!("cannot create topic {names}"), async |admin, options| {
            let results = admin.create_topics(topics, options).await?;
            results
                .into_iter()
                .try_for_each(|result| result.map(drop).map_err(|(_, code)| KafkaError::AdminOp(code)))?;
            // The controller has created the topics, but the broker learns of them a little later.
            wait_for(admin, |metadata| topics.iter().all(|topic| has_leaders(metadata, topic)))
        })
    }

    /// Runs an admin request on a separate thread, because a runtime cannot block inside another runtime.
    fn run_admin<Q>(&self, doing: &str, request: Q) -> Result<()>
    where
        Q: AsyncFnOnce(&AdminClient<DefaultClientContext>, &AdminOptions) -> KafkaResult<()> + Send,
    {
        let result = thread::scope(|scope| {
            let worker = scope.spawn(|| {
                let admin = ClientConfig::new().set("bootstrap.servers", self.bootstrap()).create()?;
                let options = AdminOptions::new().request_timeout(Some(LIMIT)).operation_timeout(Some(LIMIT));
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                let runtime = runtime.map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
                runtime.block_on(request(&admin, &options))
            });
            worker.join().unwrap_or(Err(KafkaError::Canceled))
        });
        result.map_err(|source| Error::Kafka { doing: doing.to_owned(), source })
    }
}

/// Polls the broker's metadata until `condition` holds.
fn wait_for(admin: &AdminClient<DefaultClientContext>, condition: impl Fn(&Metadata) -> bool) -> KafkaResult<()> {
    let (since, mut pause) = (Instant::now(), POLL);
    while !condition(&admin.inner().fetch_metadata(None, LIMIT)?) {
        if since.elapsed() > LIMIT {
            return Err(KafkaError::AdminOp(RDKafkaErrorCode::RequestTimedOut));
        }
        // The broker sends no notification of topic changes, and listing thousands of topics is slow, so back off.
        thread::sleep(pause);
        pause = (pause * 2).min(Duration::from_secs(1));
    }
    Ok(())
}

/// Returns whether every partition of the topic has a leader.
fn has_leaders(metadata: &Metadata, expected: &NewTopic<'_>) -> bool {
    let known = metadata.topics().iter().find(|topic| topic.name() == expected.name);
    let partitions = known.map(MetadataTopic::partitions).unwrap_or_default();
    let led = partitions.iter().filter(|partition| partition.leader() >= 0).count();
    i32::try_from(led).is_ok_and(|led| led >= expected.num_partitions.max(1))
}

fn partitions_of(client: &ClientConfig, topic: &str) -> KafkaResult<i32> {
    let consumer: BaseConsumer = client.create()?;
    let metadata = consumer.fetch_metadata(Some(topic), LIMIT)?;
    let partitions = metadata.topics().first().map_or(0, |topic| topic.partitions().len());
    match i32::try_from(partitions) {
        Ok(partitions) if partitions > 0 => Ok(partitions),
        _ => Err(KafkaError::AdminOp(RDKafkaErrorCode::UnknownTopicOrPartition)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::{Kafka, shared_kafka};

    #[test]
    fn rejects_duplicate_topic() {
        let kafka = shared_kafka();
        let name = format!("made-once-{}", std::process::id());
        kafka.create_topic_with(&name, 3, &[("cleanup.policy", "compact")]).unwrap();
        assert!(kafka.create_topic(&name, 3).unwrap_err().to_string().contains(&name));
    }

    #[test]
    fn size_limit_takes_effect_and_probe_writes_nothing() {
        let kafka = shared_kafka();
        let name = format!("limited-{}", std::process::id());
        kafka.create_topic(&name, 2).unwrap();
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", kafka.bootstrap());
        for (limit, fits) in [("1000", false), ("3000", true)] {
            kafka.configure_topic(&name, &[("max.message.bytes", limit)]).unwrap();
            let rejection = Probe::new(&client).unwrap().send(&name, 1, 2_000).unwrap();
            assert_eq!(rejection, if fits { Rejection::OtherwiseValid } else { Rejection::TooLarge });
        }
        let consumer: BaseConsumer = client.create().unwrap();
        assert_eq!(consumer.fetch_watermarks(&name, 1, LIMIT).unwrap(), (0, 0));
    }

    #[test]
    fn creates_several_topics_with_their_partition_counts() {
        let kafka = shared_kafka();
        let [one, other] = ["one", "other"].map(|name| format!("several-{name}-{}", std::process::id()));
        kafka.create_topics(&[(&one, 1), (&other, 3)]).unwrap();
        let consumer: BaseConsumer = ClientConfig::new().set("bootstrap.servers", kafka.bootstrap()).create().unwrap();
        for (topic, partitions) in [(&one, 1), (&other, 3)] {
            let metadata = consumer.fetch_metadata(Some(topic), LIMIT).unwrap();
            assert_eq!(metadata.topics()[0].partitions().len(), partitions);
        }
        assert!(kafka.create_topics(&[(&one, 1)]).unwrap_err().to_string().contains(&one));
    }

    #[test]
    fn rejects_illegal_topic_name() {
        assert!(shared_kafka().create_topic("no spaces", 1).is_err());
    }

    #[test]
    #[ignore = "slow: extends events_arrive_by_sasl_over_tls"]
    fn scram_over_tls_accepts_only_the_right_password() {
        let kafka = Kafka::builder().scram("relay", "pearl").start().unwrap();
        let authority = kafka.certificates().unwrap().authority.display().to_string();
        let topics = |mechanism: &str, password: &str| {
            let consumer: BaseConsumer = ClientConfig::new()
                .set("bootstrap.servers", kafka.sasl_bootstrap().unwrap())
                .set("security.protocol", "SASL_SSL")
                .set("ssl.ca.location", &authority)
                .set("sasl.mechanism", mechanism)
                .set("sasl.username", "relay")
                .set("sasl.password", password)
                .create()
                .unwrap();
            consumer.fetch_metadata(None, Duration::from_secs(10)).map(drop)
        };
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            topics(mechanism, "pearl").unwrap();
        }
        assert!(topics("SCRAM-SHA-256", "stone").is_err());
    }
}
