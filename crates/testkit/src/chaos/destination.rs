//! The chaos test for a destination other than Kafka.
//!
//! Two shops publish to it through proxies: one in WAL mode with a standby, and one in poll mode with two relays.
//! After each fault, every committed event must arrive, in the order of its key. Nobody replays a dead letter unless
//! the fault was meant to cause it, so any other one fails the run.
//!
//! RabbitMQ and NATS run with three nodes, and the leader of a queue or stream is killed. Redis has a replica, which is
//! promoted. The stand-ins for SQS and SNS keep no data on disk, so only a gateway in front of them is killed. The
//! stand-in for Pub/Sub keeps its messages while it is down.

mod shop;

use std::path::Path;
use std::time::{Duration, Instant};

use shop::Shop;

use super::fault::faults;
use super::inject::LIMIT;
use super::{Error, Step};
use crate::clock::sleep_for;
use crate::destinations::{self, Nodes, Server};
use crate::proxy::{Cut, Proxy};
use crate::servers::Postgres;

faults! {
    RelayKill = "relay-kill", "kill -9 a relay of each shop, then restart it";
    RelayFreeze = "relay-freeze", "SIGSTOP a relay of each shop, then SIGCONT";
    RelayStop = "relay-stop", "SIGTERM a relay of each shop, which must exit with code 0, then restart it";
    ServerKill = "server-kill", "kill the destination or its leader, then restart it with its data";
    NetworkCut = "network-cut", "reset all connections to the destination, again and again";
    NetworkStall = "network-stall", "pass no data to or from the destination";
    AnswersLost = "answers-lost", "discard the destination's answers, then reset its connections";
    ConnectionsForgotten = "connections-forgotten", "discard all data on the open connections, as a NAT gateway does";
    SlowReceiver = "slow-receiver", "let each connection to the destination carry only a few events a second";
    PlannedFailover = "planned-failover", "move the destination's leader, or close a webhook's connections in order";
    Rejection = "rejection", "make the destination reject an event of a busy key, then replay its dead letter";
    PostgresKill = "postgres-kill", "kill -9 all PostgreSQL processes, then restart PostgreSQL";
}

const CUT_INTERVAL: Duration = Duration::from_millis(50);

const SLOW_BYTES_PER_SECOND: u32 = 2000;

/// A run in progress. The fields are declared in the order in which they must be dropped.
struct Run {
    shops: Vec<Shop>,
    /// One proxy for each node.
    network: Vec<Proxy>,
    server: Box<dyn Server>,
    postgres: Postgres,
}

/// Runs the steps in order against this type of sink, and starts no new step after `limit`.
///
/// # Errors
///
/// Fails if the run cannot start, or at the first violation.
pub fn run(
    program: &Path,
    sink: &str,
    steps: impl Iterator<Item = Step<Fault>>,
    limit: Duration,
    on_progress: impl Fn(&str),
) -> Result<(), Error> {
    let mut run = Run::begin(program, sink)?;
    let since = Instant::now();
    for step in steps.take_while(|_| since.elapsed() < limit) {
        on_progress(&format!("{:>5.0} s step {}: {}", since.elapsed().as_secs_f32(), step.number, step.fault));
        sleep_for(step.pause);
        run.inject(step)?;
        for shop in &mut run.shops {
            shop.await_backlog(&*run.server)?;
            // After the other faults, a request that timed out can still arrive.
            if matches!(step.fault, Fault::RelayKill | Fault::RelayStop | Fault::Rejection) {
                shop.await_newest(&*run.server)?;
            }
        }
    }
    for shop in &mut run.shops {
        on_progress(&shop.finish(&*run.server)?);
    }
    Ok(())
}

impl Run {
    fn begin(program: &Path, sink: &str) -> Result<Self, Error> {
        let server = destinations::start(sink, Nodes::Replicated)?;
        let network: Result<Vec<_>, _> = server.ports().into_iter().map(Proxy::to_port).collect();
        let network = network.map_err(Error::io("start a proxy"))?;
        let ports: Vec<u16> = network.iter().map(Proxy::port).collect();
        let postgres = Postgres::builder().start()?;
        let shops = ["wal", "poll"].map(|mode| Shop::open(program, sink, mode, &postgres, &*server, &ports));
        Ok(Self { shops: shops.into_iter().collect::<Result<_, _>>()?, network, server, postgres })
    }

    /// Injects a fault while the relays are busy, and heals it.
    fn inject(&mut self, step: Step<Fault>) -> Result<(), Error> {
        let relay = usize::from(step.dice.is_multiple_of(2));
        for shop in &mut self.shops {
            shop.burst(&*self.server)?;
            match step.fault {
                Fault::RelayKill | Fault::RelayStop => shop.restart(relay, step.fault == Fault::RelayStop)?,
                Fault::RelayFreeze => shop.relays[relay].sigstop()?,
                Fault::Rejection => shop.reject_and_replay(&*self.server)?,
                _ => {}
            }
        }
        match step.fault {
            Fault::RelayKill | Fault::RelayStop | Fault::Rejection => return Ok(()),
            Fault::RelayFreeze | Fault::NetworkCut => {}
            Fault::ServerKill => self.server.kill()?,
            Fault::NetworkStall => self.network.iter().for_each(Proxy::stall),
            Fault::AnswersLost => self.network.iter().for_each(Proxy::mute),
            Fault::ConnectionsForgotten => self.network.iter().for_each(Proxy::half_open),
            Fault::SlowReceiver => self.network.iter().for_each(|proxy| proxy.slow(SLOW_BYTES_PER_SECOND)),
            Fault::PlannedFailover if self.network.len() == 1 => self.network[0].cut(Cut::Close),
            Fault::PlannedFailover => self.server.hand_over()?,
            Fault::PostgresKill => self.postgres.kill9()?,
        }
        let since = Instant::now();
        while since.elapsed() < step.lasts {
            if step.fault == Fault::NetworkCut {
                self.network.iter().for_each(|proxy| proxy.cut(Cut::Reset));
            }
            sleep_for(CUT_INTERVAL);
        }
        if step.fault == Fault::AnswersLost {
            self.network.iter().for_each(|proxy| proxy.cut(Cut::Reset));
        }
        self.network.iter().for_each(Proxy::pass);
        self.server.start_again()?;
        self.postgres.start_again()?;
        Ok(self.shops.iter().try_for_each(|shop| shop.relays[relay].sigcont())?)
    }
}
