//! A Kafka cluster with a fault proxy in front of each broker.
//!
//! The controller is a separate node, so it can still shrink the in-sync replicas when two brokers are down.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde_json::json;

use crate::failure::Error;
use crate::proxy::Proxy;
use crate::servers::{Kafka, KafkaBuilder, KafkaEndpoint, Scratch, kafka_tool, wait_until};

/// The number of brokers, which is also the replication factor. Their node ids start at 1.
pub const BROKERS: i32 = 3;

/// The topic whose leader is the transaction coordinator. The test kit gives it one partition.
pub const TRANSACTION_LOG: &str = "__transaction_state";

/// Production settings, except that leaders return to their preferred broker within seconds.
const PROPERTIES: &[(&str, &str)] = &[
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("leader.imbalance.check.interval.seconds", "5"),
];

const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// One or three brokers. Dropping the cluster kills them and deletes their data.
#[derive(Debug)]
pub struct Cluster {
    /// The proxies and the brokers, in the order of their node ids.
    proxies: Vec<Proxy>,
    brokers: Vec<Kafka>,
    _controller: Option<Kafka>,
    endpoint: KafkaEndpoint,
}

/// The replicas of a partition, by node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub number: i32,
    /// The leader, or -1 if there is none.
    pub leader: i32,
    /// The replicas, starting with the preferred leader.
    pub replicas: Vec<i32>,
    /// The number of in-sync replicas.
    pub in_sync: usize,
}

impl Cluster {
    /// Starts three brokers. Topics have three replicas, of which two must be in sync.
    ///
    /// # Errors
    ///
    /// Fails if a server or a proxy cannot be started.
    pub fn start() -> Result<Self, Error> {
        let node = |id: i32| {
            let builder = Kafka::builder().property("node.id", &id.to_string());
            PROPERTIES.iter().fold(builder, |builder, (name, value)| builder.property(name, value))
        };
        let controller = node(0).controller_only().start()?;
        Self::of((1..=BROKERS).map(|id| node(id).beside(&controller)).collect(), Some(controller))
    }

    /// Starts one broker that is its own controller.
    ///
    /// # Errors
    ///
    /// Same as [`Cluster::start`].
    pub fn single() -> Result<Self, Error> {
        Self::of(vec![Kafka::builder()], None)
    }

    fn of(builders: Vec<KafkaBuilder>, controller: Option<Kafka>) -> Result<Self, Error> {
        let (mut proxies, mut brokers) = (Vec::new(), Vec::new());
        for builder in builders {
            let proxy = proxies.first().map_or_else(|| Proxy::to_port(0), Proxy::sibling);
            let proxy = proxy.map_err(Error::io("listen for connections to a broker"))?;
            proxy.listen_to_kafka();
            let broker = builder.proxied_by(proxy.port()).start()?;
            proxy.set_upstream((Ipv4Addr::LOCALHOST, broker.proxied_port().unwrap_or(0)).into());
            proxies.push(proxy);
            brokers.push(broker);
        }
        let bootstrap = brokers.iter().map(Kafka::bootstrap).collect::<Vec<_>>().join(",");
        let endpoint = KafkaEndpoint::at(&bootstrap).replicated(if controller.is_some() { BROKERS } else { 1 });
        Ok(Self { proxies, brokers, _controller: controller, endpoint })
    }

    /// Returns the endpoint that bypasses the proxies.
    #[must_use]
    pub fn endpoint(&self) -> &KafkaEndpoint {
        &self.endpoint
    }

    /// Returns `bootstrap.servers` that bypasses the proxies.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        self.endpoint.bootstrap()
    }

    /// Returns `bootstrap.servers` for connections through the proxies.
    #[must_use]
    pub fn proxied_bootstrap(&self) -> String {
        self.proxies.iter().map(|proxy| proxy.address().to_string()).collect::<Vec<_>>().join(",")
    }

    /// Returns the broker with this node id.
    pub fn broker(&mut self, id: i32) -> &mut Kafka {
        &mut self.brokers[index_of(id)]
    }

    /// Returns the proxy of the broker with this node id.
    #[must_use]
    pub fn proxy(&self, id: i32) -> &Proxy {
        &self.proxies[index_of(id)]
    }

    /// Returns all partitions, as a running broker sees them. `id` names a broker that is running.
    ///
    /// # Errors
    ///
    /// Fails if no broker answers.
    pub fn partitions(&self, id: i32) -> Result<Vec<Partition>, Error> {
        let failed = |error| Error::Undone(format!("cannot read the metadata of broker {id}: {error}"));
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.brokers[index_of(id)].bootstrap());
        let client: BaseConsumer = config.create().map_err(failed)?;
        let metadata = client.fetch_metadata(None, METADATA_TIMEOUT).map_err(failed)?;
        let partitions = metadata.topics().iter().flat_map(|topic| {
            topic.partitions().iter().map(|partition| Partition {
                topic: topic.name().to_owned(),
                number: partition.id(),
                leader: partition.leader(),
                replicas: partition.replicas().to_vec(),
                in_sync: partition.isr().len(),
            })
        });
        Ok(partitions.collect())
    }

    /// Waits until `condition` holds for every partition. `id` names a broker that is running.
    ///
    /// # Errors
    ///
    /// Fails if that takes longer than `limit`.
    pub fn wait_for(
        &self,
        what: &str,
        id: i32,
        limit: Duration,
        condition: impl Fn(&Partition) -> bool,
    ) -> Result<(), Error> {
        wait_until(what, limit, || {
            // Each check creates a client, so checking less often leaves the brokers more CPU time.
            std::thread::sleep(Duration::from_millis(200));
            self.partitions(id).is_ok_and(|partitions| partitions.iter().all(&condition))
        })?;
        Ok(())
    }

    /// Waits until all replicas are in sync.
    ///
    /// # Errors
    ///
    /// Fails if that takes longer than `limit`.
    pub fn wait_until_in_sync(&self, limit: Duration) -> Result<(), Error> {
        self.wait_for("all replicas to be in sync", 1, limit, |partition| partition.in_sync == partition.replicas.len())
    }

    /// Moves each of these partitions to its `replicas`, and waits until the move is complete.
    ///
    /// # Errors
    ///
    /// Fails if Kafka's tool fails, or the move takes longer than `limit`.
    pub fn reassign(&self, partitions: &[Partition], limit: Duration) -> Result<(), Error> {
        let entry = |to: &Partition| json!({ "topic": to.topic, "partition": to.number, "replicas": to.replicas });
        let plan = json!({ "version": 1, "partitions": partitions.iter().map(entry).collect::<Vec<_>>() });
        let scratch = Scratch::new("reassignment")?;
        let file = scratch.path().join("plan.json");
        fs::write(&file, plan.to_string()).map_err(Error::io("write a reassignment plan"))?;
        let mut tool = kafka_tool("org.apache.kafka.tools.reassign.ReassignPartitionsCommand")?;
        tool.args(["--bootstrap-server", self.bootstrap(), "--execute", "--reassignment-json-file"]).arg(&file);
        let output = tool.output().map_err(Error::io("run Kafka's reassignment tool"))?;
        if !output.status.success() {
            return Err(Error::Undone(format!("the reassignment failed: {output:?}")));
        }
        self.wait_for("the reassignment to complete", 1, limit, |found| {
            let planned = partitions.iter().find(|to| to.topic == found.topic && to.number == found.number);
            planned.is_none_or(|to| to.replicas == found.replicas && found.in_sync == found.replicas.len())
        })
    }

    /// Restores all proxies, and resumes or restarts all brokers.
    ///
    /// # Errors
    ///
    /// Fails if a broker cannot be started.
    pub fn heal(&mut self) -> Result<(), Error> {
        self.proxies.iter().for_each(Proxy::pass);
        for broker in &mut self.brokers {
            broker.sigcont()?;
            broker.start_again()?;
        }
        Ok(())
    }
}

/// Returns the node id after this one, wrapping around.
#[must_use]
pub fn next_broker(id: i32) -> i32 {
    id % BROKERS + 1
}

fn index_of(id: i32) -> usize {
    usize::try_from(id - 1).unwrap_or(0)
}
