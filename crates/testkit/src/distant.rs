//! Kafka brokers at a distance from their clients and from each other.
//!
//! Each broker has a [`Delay`] in front of one listener. The followers fetch through it too, so a request with
//! `acks=all` waits for replication as it does between data centres. The first broker is also the controller.

use std::time::Duration;

use crate::delay::Delay;
use crate::failure::Error;
use crate::servers::{Kafka, KafkaBuilder, KafkaEndpoint};

/// The brokers, each of which has a replica of every partition. Dropping them deletes their data.
#[derive(Debug)]
pub struct DistantBrokers {
    brokers: Vec<Kafka>,
    delays: Vec<Delay>,
    endpoint: KafkaEndpoint,
}

impl DistantBrokers {
    /// Starts `count` brokers from one builder, without a delay. A majority of the replicas must be in sync.
    ///
    /// # Errors
    ///
    /// Fails if a broker or a proxy cannot be started.
    pub fn start(count: i32, builder: &KafkaBuilder) -> Result<Self, Error> {
        let mut brokers: Vec<Kafka> = Vec::new();
        let mut delays = Vec::new();
        for id in 1..=count {
            let delay = Delay::start().map_err(Error::io("start a delaying proxy"))?;
            let mut builder = builder.clone().proxied_by(delay.address().port()).property("node.id", &id.to_string());
            if count > 1 {
                builder = with_replication(builder, count);
            }
            if let Some(first) = brokers.first() {
                builder = builder.beside(first);
            }
            let broker = builder.start()?;
            delay.set_upstream(broker.proxied_port().unwrap_or(0));
            brokers.push(broker);
            delays.push(delay);
        }
        let bootstrap = brokers.iter().map(Kafka::bootstrap).collect::<Vec<_>>().join(",");
        Ok(Self { brokers, delays, endpoint: KafkaEndpoint::at(&bootstrap).replicated(count) })
    }

    /// Returns the brokers, in the order of their node ids.
    #[must_use]
    pub fn brokers(&self) -> &[Kafka] {
        &self.brokers
    }

    /// Returns the proxy in front of each broker.
    #[must_use]
    pub fn delays(&self) -> &[Delay] {
        &self.delays
    }

    /// Returns the endpoint that bypasses the delay.
    #[must_use]
    pub fn endpoint(&self) -> &KafkaEndpoint {
        &self.endpoint
    }

    /// Returns `bootstrap.servers` for connections with the delay.
    #[must_use]
    pub fn delayed_bootstrap(&self) -> String {
        self.delays.iter().map(|delay| delay.address().to_string()).collect::<Vec<_>>().join(",")
    }

    /// Sets the round trip from a client to a broker, and between any two brokers.
    pub fn set_round_trip(&self, round_trip: Duration) {
        for delay in &self.delays {
            delay.set_round_trip(round_trip);
        }
    }
}

fn with_replication(builder: KafkaBuilder, brokers: i32) -> KafkaBuilder {
    let all = brokers.to_string();
    let majority = (brokers / 2 + 1).to_string();
    builder
        .property("inter.broker.listener.name", "PROXIED")
        .property("default.replication.factor", &all)
        .property("min.insync.replicas", &majority)
        .property("transaction.state.log.replication.factor", &all)
        .property("transaction.state.log.min.isr", &majority)
}
