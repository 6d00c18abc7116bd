//! A receiver of webhooks that only notes each event's arrival, and the other clients that post to it.

use std::fs;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::destinations::{HttpServer, Reply};
use walpost_testkit::relay::Config;
use walpost_testkit::servers::{Scratch, dependent};

use super::{Numbered, Receiver};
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

/// Makes a relay post signed webhooks to this port.
pub(crate) fn configure(config: Config, port: u16) -> Config {
    let config = config.sink("webhook").set("sink.webhook", "url", &format!("'http://127.0.0.1:{port}'"));
    config.set("sink.webhook", "secret", &format!("'{SECRET}'"))
}

pub(super) struct Endpoint {
    server: HttpServer,
    arrivals: Arc<Mutex<Vec<Numbered>>>,
}

impl Endpoint {
    pub(super) fn start() -> Result<Self> {
        let arrivals = Arc::<Mutex<Vec<Numbered>>>::default();
        let shared = Arc::clone(&arrivals);
        let server = HttpServer::start(move |request| {
            let arrival = Arrival { appended: SystemTime::now(), received: Instant::now() };
            shared.lock().unwrap_or_else(PoisonError::into_inner).push((number_of(request.body()), arrival));
            Reply::Status(204)
        })?;
        Ok(Self { server, arrivals })
    }
}

impl Receiver for Endpoint {
    fn own_port(&self) -> u16 {
        self.server.port()
    }

    fn relay_config(&self, config: Config, port: u16) -> Config {
        configure(config, port)
    }

    fn debezium_properties(&self, port: u16) -> Vec<(&'static str, String)> {
        vec![
            ("type", "http".into()),
            ("http.url", format!("http://127.0.0.1:{port}")),
            ("http.authentication.type", "standard-webhooks".into()),
            ("http.authentication.webhook.secret", SECRET.into()),
        ]
    }

    fn clear(&self) -> Result<()> {
        self.receive().map(drop)
    }

    fn count(&self) -> Result<u64> {
        Ok(self.arrivals.lock().unwrap_or_else(PoisonError::into_inner).len() as u64)
    }

    fn receive(&self) -> Result<Vec<Numbered>> {
        thread::sleep(Duration::from_millis(200));
        Ok(std::mem::take(&mut self.arrivals.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    fn load(&self, port: u16, keys: u32) -> Result<f64> {
        let scratch = Scratch::new("wrk")?;
        let script = scratch.path().join("post.lua");
        fs::write(&script, SCRIPT)?;
        let mut wrk = dependent("wrk");
        wrk.args(["--threads=1", "--duration=4s", &format!("--connections={}", CONNECTIONS.min(keys)), "--script"]);
        let output = wrk.arg(script).arg(format!("http://127.0.0.1:{port}")).output()?;
        let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(!output.contains("errors") && !output.contains("Non-2xx"), "some of wrk's requests failed:\n{output}");
        let rate = output.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
        rate.with_context(|| format!("wrk printed no rate:\n{output}"))
    }

    /// Returns a publisher that pipelines its requests on one connection.
    fn direct_publisher(&self, port: u16) -> Result<Publisher> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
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
