//! The brokers' load tools, whose messages are as large and as durable as the relay's, and their Debezium sinks.

use std::process::Command;
use std::time::{Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use walpost_testkit::destinations::{self, Nats, PASSWORD, RabbitMq, Redis, Server, USER};
use walpost_testkit::relay::Config;
use walpost_testkit::servers::{Tool, perf_test_class_path};

use super::{Numbered, Receiver};
use crate::outbox::number_of;
use crate::steady::traffic::Publisher;
use crate::topics::Arrival;

const TOPIC: &str = "outbox.event.order0";
const ID: &str = "e0000000-0000-0000-0000-000000000000";
const KEY: &str = "order-1000";

/// The parts of a [`Receiver`] that differ between brokers.
trait Broker: Server {
    fn properties(port: u16) -> Vec<(&'static str, String)>;

    fn recreate(&self) -> Result<()>;

    fn stored(&self) -> Result<u64>;

    fn run_load_tool(port: u16, is_one_key: bool) -> Result<f64>;

    fn connect(&self, port: u16) -> Result<destinations::Publisher>;
}

impl<B: Broker> Receiver for B {
    fn own_port(&self) -> u16 {
        self.port()
    }

    fn relay_config(&self, config: Config, port: u16) -> Config {
        self.configure(config, &[port])
    }

    fn debezium_properties(&self, port: u16) -> Vec<(&'static str, String)> {
        B::properties(port)
    }

    fn clear(&self) -> Result<()> {
        self.recreate()
    }

    fn count(&self) -> Result<u64> {
        self.stored()
    }

    fn receive(&self) -> Result<Vec<Numbered>> {
        let records = self.take(TOPIC)?;
        let arrival = Arrival { appended: SystemTime::now(), received: Instant::now() };
        Ok(records.iter().map(|record| (record.value.as_deref().and_then(number_of), arrival)).collect())
    }

    fn load(&self, port: u16, keys: u32) -> Result<f64> {
        let rate = B::run_load_tool(port, keys == 1)?;
        ensure!(self.stored()? > 0, "the load tool has stored nothing");
        Ok(rate)
    }

    fn direct_publisher(&self, port: u16) -> Result<Publisher> {
        let publish = self.connect(port)?;
        Ok(Box::new(move |_, _, payload| Ok(publish(TOPIC, payload)?)))
    }
}

impl Broker for RabbitMq {
    fn properties(port: u16) -> Vec<(&'static str, String)> {
        vec![
            ("type", "rabbitmq".into()),
            ("rabbitmq.connection.host", "127.0.0.1".into()),
            ("rabbitmq.connection.port", port.to_string()),
            ("rabbitmq.exchange", "events".into()),
            ("rabbitmq.routingKey", TOPIC.into()),
        ]
    }

    fn recreate(&self) -> Result<()> {
        self.create_topic(TOPIC)?;
        self.delete_queue(TOPIC)?;
        Ok(self.create_topic(TOPIC)?)
    }

    fn stored(&self) -> Result<u64> {
        Ok(self.queue_length(TOPIC)?.into())
    }

    fn run_load_tool(port: u16, is_one_key: bool) -> Result<f64> {
        let mut java = Command::new("java");
        java.args(["-cp", &perf_test_class_path()?, "com.rabbitmq.perf.PerfTest"]);
        let open = if is_one_key { 1 } else { 1000 };
        let headers = format!("id={ID},walpost-topic={TOPIC},walpost-key={KEY},walpost-deduplication-id={ID}");
        let arguments = format!(
            "--uri amqp://127.0.0.1:{port} --predeclared --skip-binding-queues --exchange events --routing-key {TOPIC} \
             --consumers 0 --flag persistent --flag mandatory --confirm {open} --size 200 --time 8 \
             --message-properties messageId={ID},contentType=application/json,{headers}"
        );
        let output = run(java, &arguments)?;
        let rates: Vec<f64> = output.lines().filter_map(|line| number_after("confirmed: ", line)).collect();
        // The JVM warms up during the first half.
        let warm = &rates[rates.len() / 2..];
        ensure!(!warm.is_empty(), "PerfTest printed no rate:\n{output}");
        Ok(warm.iter().sum::<f64>() / warm.len() as f64)
    }

    fn connect(&self, port: u16) -> Result<destinations::Publisher> {
        Ok(Self::publisher(port)?)
    }
}

impl Broker for Nats {
    fn properties(port: u16) -> Vec<(&'static str, String)> {
        vec![("type", "nats-jetstream".into()), ("nats-jetstream.url", nats_url(port))]
    }

    fn recreate(&self) -> Result<()> {
        Ok(self.create_topic(TOPIC)?)
    }

    fn stored(&self) -> Result<u64> {
        self.manage("INFO", TOPIC, &json!({}))?["state"]["messages"].as_u64().context("the stream has no state")
    }

    fn run_load_tool(port: u16, is_one_key: bool) -> Result<f64> {
        let mode = if is_one_key { "atomic --batch 500" } else { "async --batch 1000" };
        let arguments = format!(
            "--no-context -s {} bench js pub {mode} {TOPIC} --stream {} --size 200 --msgs 100000 --dedup --no-progress \
             -H id:{ID} -H walpost-key:{KEY}",
            nats_url(port),
            TOPIC.replace('.', "_")
        );
        let output = run(Tool::NATS.command()?, &arguments)?;
        number_after("stats: ", &output).with_context(|| format!("nats printed no rate:\n{output}"))
    }

    fn connect(&self, port: u16) -> Result<destinations::Publisher> {
        Ok(Self::publisher(port)?)
    }
}

impl Broker for Redis {
    fn properties(port: u16) -> Vec<(&'static str, String)> {
        let address = format!("127.0.0.1:{port}");
        vec![("type", "redis".into()), ("redis.address", address), ("redis.message.format", "extended".into())]
    }

    fn recreate(&self) -> Result<()> {
        self.query::<()>(0, "FLUSHALL")?;
        Ok(self.create_topic(TOPIC)?)
    }

    fn stored(&self) -> Result<u64> {
        Ok(self.query(0, &format!("XLEN {TOPIC}"))?)
    }

    /// With `appendfsync always`, each reply follows an `fsync`.
    fn run_load_tool(port: u16, is_one_key: bool) -> Result<f64> {
        let open = if is_one_key { 500 } else { 4000 };
        let entry = format!("id {ID} topic {TOPIC} key {KEY} value {}", "x".repeat(200));
        let arguments = format!("-h 127.0.0.1 -p {port} -c 1 -P {open} -n 100000 XADD {TOPIC} * {entry}");
        let output = run(Tool::REDIS_BENCHMARK.command()?, &arguments)?;
        number_after("throughput summary: ", &output).with_context(|| format!("redis-benchmark printed:\n{output}"))
    }

    fn connect(&self, port: u16) -> Result<destinations::Publisher> {
        Ok(self.publisher(port)?)
    }
}

fn nats_url(port: u16) -> String {
    format!("nats://{USER}:{PASSWORD}@127.0.0.1:{port}")
}

/// Returns all output of a tool. Its arguments are split at spaces.
fn run(mut tool: Command, arguments: &str) -> Result<String> {
    let output = tool.args(arguments.split(' ')).output().context("cannot run the load tool")?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "the load tool failed:\n{text}");
    Ok(text)
}

fn number_after(label: &str, text: &str) -> Option<f64> {
    text.split_once(label)?.1.split(' ').next()?.replace(',', "").parse().ok()
}
