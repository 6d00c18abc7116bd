//! `cargo xtask demo`: shows in about a minute that walpost loses no events in a crash.
//!
//! A shop commits orders, each in one transaction with its outbox row, and rolls one order back. The demo kills the
//! relay, commits more orders and restarts the relay. It fails unless every committed order arrives and the rolled-back
//! order does not.
//!
//! In poll mode, two relays share the table, and the survivor takes over from the killed one.

mod broker;
mod capture;
mod leases;
mod relay;
mod shop;
mod webhook;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use capture::Capture;
use relay::{Relay, walpost};
use shop::Shop;
use walpost_testkit::servers::{Kafka, Need, Postgres, Scratch, dependent, kafka_tool, wait_until};

use crate::cargo::run_cargo;
use crate::interrupt;
use crate::packages::install;

const TOPIC: &str = "outbox.event.order";
/// How long to wait for records or for the relay to exit. Both normally take far less.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The destination of the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Sink {
    /// The relay's standard output.
    Stdout,
    /// The receiver in examples/webhook.
    Webhook,
    /// A real Kafka broker.
    Kafka,
    /// RabbitMQ with a quorum queue. Needs micromamba.
    Rabbitmq,
    /// NATS with JetStream. Needs Go or micromamba.
    Nats,
    /// Redis Streams. Needs micromamba.
    Redis,
    /// ElasticMQ, which stands in for Amazon SQS.
    Sqs,
    /// moto, which stands in for Amazon SNS.
    Sns,
    /// walpost's own stand-in for Google Pub/Sub.
    Pubsub,
}

impl Sink {
    /// Returns the value of `sink.type`.
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// How the relay finds new rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Wal,
    Poll,
}

pub(crate) fn run(sink: Sink, mode: Mode) -> Result<()> {
    let since = Instant::now();
    let demo = Demo::prepare(sink, mode)?;
    let outcome = demo.run();
    if outcome.is_err() && interrupt::check().is_ok() {
        demo.show_logs();
    }
    outcome?;
    drop(demo);
    step(&format!("Done in {:.0} s. Stopped the servers and removed their data.", since.elapsed().as_secs_f32()));
    Ok(())
}

/// The servers and files of one run. Dropping it stops the servers and removes the files.
struct Demo {
    sink: Sink,
    mode: Mode,
    postgres: Postgres,
    kafka: Option<Kafka>,
    scratch: Scratch,
}

impl Demo {
    fn prepare(sink: Sink, mode: Mode) -> Result<Self> {
        step("Building walpost");
        build(sink)?;
        let wal_level = if mode == Mode::Wal { "logical" } else { "replica" };
        step(&format!("Starting a temporary PostgreSQL with wal_level={wal_level}"));
        let postgres = Postgres::builder().setting("wal_level", wal_level).start()?;
        interrupt::check()?;
        let mut kafka = None;
        if sink == Sink::Kafka {
            step("Starting a temporary Kafka");
            kafka = Some(Kafka::start()?);
        }
        interrupt::check()?;
        Ok(Self { sink, mode, postgres, kafka, scratch: Scratch::new("demo")? })
    }

    fn run(&self) -> Result<()> {
        let mut shop = Shop::open(&self.postgres, self.mode)?;
        let (sink, consumer) = self.start_consumer()?;
        self.configure(&shop, &sink)?;

        step("Starting the relay: walpost run");
        let mut relay = Relay::start(&self.scratch, None)?;
        let second = (self.mode == Mode::Poll).then(|| self.start_second_relay(&relay)).transpose()?;
        step("Committing three orders, each with its outbox row in one transaction");
        shop.commit(3)?;
        step("Placing a fourth order and rolling it back");
        shop.roll_back()?;
        Self::wait_for_all(&shop, &mut relay, consumer.as_ref())?;

        let mut relay = match second {
            None => self.kill_and_restart(relay, &mut shop)?,
            Some(second) => self.kill_and_wait_for_takeover(relay, &mut shop).map(|()| second)?,
        };
        Self::wait_for_all(&shop, &mut relay, consumer.as_ref())?;

        step("Stopping the relay with SIGTERM");
        let output = relay.stop(TIMEOUT)?;
        verify(&shop, consumer.as_ref().unwrap_or(&output))
    }

    fn kill_and_restart(&self, relay: Relay, shop: &mut Shop<'_>) -> Result<Relay> {
        step("Killing the relay with SIGKILL");
        let before = relay.kill()?;
        step("Committing three more orders while the relay is down");
        shop.commit(3)?;
        step("Restarting the relay");
        Relay::start(&self.scratch, Some(&before))
    }

    fn start_second_relay(&self, first: &Relay) -> Result<Relay> {
        step("Starting a second relay with the same configuration");
        let second = Relay::start(&self.scratch, Some(first.capture()))?;
        leases::wait_for_owners(&self.postgres, 2)?;
        Ok(second)
    }

    fn kill_and_wait_for_takeover(&self, first: Relay, shop: &mut Shop<'_>) -> Result<()> {
        step("Killing the first relay with SIGKILL");
        first.kill()?;
        step("Committing five more orders; those in the killed relay's buckets wait until its leases expire");
        shop.commit(5)?;
        leases::wait_for_owners(&self.postgres, 1)
    }

    /// Returns the lines under `[sink]`, and the consumer unless that is the relay's own output.
    fn start_consumer(&self) -> Result<(String, Option<Capture>)> {
        let (lines, consumer) = match (self.sink, &self.kafka) {
            (_, Some(kafka)) => {
                let brokers = format!("\"bootstrap.servers\" = \"{}\"", kafka.bootstrap());
                (format!("type = \"kafka\"\n\n[sink.kafka]\n{brokers}\n"), self.kafka_consumer(kafka)?)
            }
            (Sink::Stdout, _) => return Ok(("type = \"stdout\"\n".to_owned(), None)),
            (Sink::Webhook, _) => webhook::start(&self.scratch, &self.consumer_log())?,
            (other, _) => broker::start(&other.name(), &self.scratch, &self.consumer_log())?,
        };
        Ok((lines, Some(consumer)))
    }

    fn configure(&self, shop: &Shop<'_>, sink: &str) -> Result<()> {
        relay::write_configuration(&self.scratch, self.mode, shop.url(), sink)?;
        step("Preparing the database: walpost init --with-outbox");
        let mut init = walpost(&self.scratch, "init")?;
        let output = init.arg("--with-outbox").output().context("cannot run walpost init")?;
        if !output.status.success() {
            bail!("walpost init failed ({}):\n{}", output.status, String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    }

    /// Creates the topic and starts a console consumer.
    fn kafka_consumer(&self, kafka: &Kafka) -> Result<Capture> {
        step(&format!("Creating topic {TOPIC} with three partitions and starting a consumer"));
        let mut create = kafka_tool("org.apache.kafka.tools.TopicCommand")?;
        create.args(["--bootstrap-server", kafka.bootstrap(), "--create", "--topic", TOPIC, "--partitions", "3"]);
        let output = create.output().context("cannot run Kafka's topic tool")?;
        ensure!(output.status.success(), "cannot create the topic: {}", String::from_utf8_lossy(&output.stdout).trim());
        let mut consume = as_dependent(&kafka_tool("org.apache.kafka.tools.consumer.ConsoleConsumer")?);
        consume.args(["--bootstrap-server", kafka.bootstrap(), "--topic", TOPIC, "--from-beginning"]);
        for print in ["partition", "key", "headers", "value"] {
            consume.args(["--formatter-property", &format!("print.{print}=true")]);
        }
        consume.stderr(File::create(self.consumer_log()).context("cannot write the consumer's log")?);
        Capture::spawn(consume, None)
    }

    fn wait_for_all(shop: &Shop<'_>, relay: &mut Relay, consumer: Option<&Capture>) -> Result<()> {
        let mut died = false;
        let waited = wait_until("the committed orders to arrive", TIMEOUT, || {
            died = relay.has_exited();
            let arrived = consumer.unwrap_or(relay.capture()).missing(shop.committed()).is_empty();
            arrived || died || interrupt::check().is_err()
        });
        interrupt::check()?;
        ensure!(!died, "the relay exited unexpectedly");
        let missing = || consumer.unwrap_or(relay.capture()).missing(shop.committed()).join(", ");
        waited.with_context(|| format!("committed orders did not arrive: {}", missing())).map(drop)
    }

    fn show_logs(&self) {
        for (name, path) in [("relay", relay::log(&self.scratch)), ("consumer", self.consumer_log())] {
            let Ok(log) = fs::read_to_string(path) else { continue };
            let lines: Vec<&str> = log.lines().collect();
            let last = lines.get(lines.len().saturating_sub(20)..).unwrap_or_default();
            say!("\nLast lines of the {name}'s log:\n{}\n", last.join("\n"));
        }
    }

    fn consumer_log(&self) -> PathBuf {
        self.scratch.path().join("consumer.log")
    }
}

fn build(sink: Sink) -> Result<()> {
    let build = ["build", "--locked", "--package", "walpost"];
    let of_sink = match sink {
        Sink::Kafka => Some(Need::Kafka),
        Sink::Sqs => Some(Need::Java),
        Sink::Webhook | Sink::Sns => Some(Need::Python),
        Sink::Stdout | Sink::Rabbitmq | Sink::Nats | Sink::Redis | Sink::Pubsub => None,
    };
    install(&[&[Need::Build, Need::Postgres], of_sink.as_slice()].concat())?;
    match sink {
        // Omitting the Kafka sink avoids building librdkafka.
        Sink::Stdout => run_cargo(&[&build[..], &["--no-default-features"]].concat(), &[]),
        Sink::Webhook => run_cargo(&[&build[..], &["--no-default-features", "--features=webhook"]].concat(), &[]),
        Sink::Kafka => run_cargo(&build, &[]),
        other => broker::build(&other.name()),
    }
}

/// Checks that every committed order arrived and that no rolled-back order did.
fn verify(shop: &Shop<'_>, arrived: &Capture) -> Result<()> {
    let missing = arrived.missing(shop.committed());
    ensure!(missing.is_empty(), "committed orders did not arrive: {}", missing.join(", "));
    for order in shop.rolled_back() {
        ensure!(arrived.count(order) == 0, "{order} arrived although it was rolled back");
    }
    let duplicates: usize = shop.committed().iter().map(|order| arrived.count(order).saturating_sub(1)).sum();
    let summary = match duplicates {
        0 => "no duplicates".to_owned(),
        1 => "1 duplicate caused by the crash".to_owned(),
        _ => format!("{duplicates} duplicates caused by the crash"),
    };
    step(&format!(
        "All {} committed orders arrived, with {summary}. The rolled-back order did not arrive.",
        shop.committed().len()
    ));
    Ok(())
}

/// Returns a copy of the command whose process is killed when xtask exits.
fn as_dependent(command: &Command) -> Command {
    let mut copy = dependent(command.get_program());
    copy.args(command.get_args());
    copy
}

fn step(text: &str) {
    say!("==> {text}");
}
