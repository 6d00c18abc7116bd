//! A receiver of webhooks that only notes each event's arrival, and the other clients that post to it.

use std::fs;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::delay::Delay;
use walpost_testkit::destinations::{HttpServer, Reply};
use walpost_testkit::relay::Config;
use walpost_testkit::servers::{Scratch, dependent};

use crate::TIMEOUT;
use crate::outbox::number_of;
use crate::steady::traffic::Publisher;
use crate::topics::Arrival;

/// The default of `sink.webhook.concurrency`.
const CONNECTIONS: u32 = 64;

const SECRET: &str = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// Makes wrk's one request as large as those of the relay. It is not signed.
const SCRIPT: &str = r#"
wrk.method = "POST"
wrk.body = '{"n": 0, "note": "' .. string.rep("x", 180) .. '"}'
for name, length in pairs({
    ["content-type"] = 16, ["id"] = 36, ["walpost-topic"] = 19, ["walpost-key"] = 10, ["user-agent"] = 13,
    ["webhook-id"] = 36, ["webhook-timestamp"] = 10, ["webhook-signature"] = 47,
}) do wrk.headers[name] = string.rep("x", length) end
"#;

pub(super) struct Receiver {
    /// `None` for a round trip of zero.
    delay: Option<Delay>,
    server: HttpServer,
    arrivals: mpsc::Receiver<(Option<usize>, Arrival)>,
}

impl Receiver {
    pub(super) fn start(round_trip: Duration) -> Result<Self> {
        let (sender, arrivals) = mpsc::channel();
        let server = HttpServer::start(move |request| {
            let arrival = Arrival { appended: SystemTime::now(), received: Instant::now() };
            Reply::Status(sender.send((number_of(request.body()), arrival)).map_or(503, |()| 204))
        })?;
        let delay = (!round_trip.is_zero()).then(Delay::start).transpose()?;
        if let Some(delay) = &delay {
            delay.set_upstream(server.port());
            delay.set_round_trip(round_trip);
        }
        Ok(Self { delay, server, arrivals })
    }

    pub(super) fn port(&self) -> u16 {
        self.delay.as_ref().map_or(self.server.port(), |delay| delay.address().port())
    }

    pub(super) fn configure(&self, config: Config) -> Config {
        let config = config.sink("webhook").set("sink.webhook", "url", &format!("'http://127.0.0.1:{}'", self.port()));
        config.set("sink.webhook", "secret", &format!("'{SECRET}'"))
    }

    pub(super) fn debezium_properties(&self) -> Vec<(String, String)> {
        let properties = [
            ("type", "http"),
            ("http.url", &format!("http://127.0.0.1:{}", self.port())),
            ("http.authentication.type", "standard-webhooks"),
            ("http.authentication.webhook.secret", SECRET),
        ];
        properties.map(|(name, value)| (format!("debezium.sink.{name}"), value.to_owned())).into()
    }

    pub(super) fn next_arrival(&self) -> Result<Instant> {
        Ok(self.arrivals.recv_timeout(TIMEOUT).context("no event arrived")?.1.received)
    }

    /// Returns the arrival of each event, by its number. Fails unless each has arrived exactly once.
    pub(super) fn arrivals(&self, events: u32) -> Result<Vec<Arrival>> {
        let received = (0..events).map(|_| self.arrivals.recv_timeout(TIMEOUT));
        let mut received = received.collect::<Result<Vec<_>, _>>().context("some events did not arrive")?;
        received.extend(self.arrivals.try_iter());
        received.sort_by_key(|(number, _)| *number);
        let numbers = received.iter().map(|(number, _)| *number);
        ensure!(numbers.eq((0..events as usize).map(Some)), "an event is missing or has arrived twice");
        Ok(received.into_iter().map(|(_, arrival)| arrival).collect())
    }

    /// Returns wrk's requests per second, with as many connections as the relay can use for these keys.
    pub(super) fn load(&self, keys: u32) -> Result<f64> {
        let scratch = Scratch::new("wrk")?;
        let script = scratch.path().join("post.lua");
        fs::write(&script, SCRIPT)?;
        let mut wrk = dependent("wrk");
        wrk.args(["--threads=1", "--duration=4s", &format!("--connections={}", CONNECTIONS.min(keys)), "--script"]);
        let output = wrk.arg(script).arg(format!("http://127.0.0.1:{}", self.port())).output()?;
        let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(!output.contains("errors") && !output.contains("Non-2xx"), "some of wrk's requests failed:\n{output}");
        let rate = output.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
        rate.with_context(|| format!("wrk printed no rate:\n{output}"))
    }

    /// Returns a publisher that pipelines its requests on one connection.
    pub(super) fn publisher(&self) -> Result<Publisher> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port()))?;
        stream.set_nodelay(true)?;
        let mut responses = stream.try_clone()?;
        // The thread ends with the receiver.
        thread::spawn(move || io::copy(&mut responses, &mut io::sink()));
        Ok(Box::new(move |_, key, payload| {
            let length = payload.len();
            let request =
                format!("POST / HTTP/1.1\r\nhost: bench\r\nkey: {key}\r\ncontent-length: {length}\r\n\r\n{payload}");
            (&stream).write_all(request.as_bytes()).context("cannot publish")
        }))
    }
}
