//! Takes the README's screenshot of the status page, from a relay that publishes to a temporary Kafka under load.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use walpost_testkit::servers::{Browser, Kafka, Postgres, Scratch, dependent, free_port, spawn_dependent, wait_until};

use crate::cargo::{target_directory, workspace};
use crate::files::{output_of, read, write};
use crate::interrupt;

/// How long the load runs, which is the time that the page's charts cover. It is no multiple of 15 s, because the
/// retained WAL drops then, and the chart's last sample would be far from the figure in the page's first lines.
const LOAD: Duration = Duration::from_secs(67);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The width of the page in CSS pixels.
const WIDTH: u32 = 1200;

const EVENTS: &str = "
    INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
    SELECT (ARRAY['order', 'order', 'order', 'payment', 'payment', 'shipment'])[1 + n % 6],
           (random() * 5000)::int::text,
           'Changed',
           jsonb_build_object('total', n)
    FROM generate_series(1, 100) AS n";

pub(super) fn take() -> Result<()> {
    say!("==> Taking the screenshot of the status page");
    let postgres = Postgres::builder().setting("fsync", "on").setting("max_slot_wal_keep_size", "10GB").start()?;
    postgres.psql("postgres", "CREATE DATABASE shop")?;
    let kafka = Kafka::start()?;
    let address = format!("127.0.0.1:{}", free_port()?);
    let directory = Scratch::new("screenshot")?;
    write(&configuration(&directory), configuration_text(&postgres.url("shop"), kafka.bootstrap(), &address))?;
    output_of(walpost(&directory, "init")?.arg("--with-outbox"))?;

    let log = directory.path().join("walpost.log");
    let mut run = walpost(&directory, "run")?;
    run.stderr(File::create(&log).context("cannot write the relay's log")?);
    let mut relay = spawn_dependent(run)?;
    let picture = photograph_under_load(&postgres, &address);
    relay.kill().context("cannot stop the relay")?;
    relay.wait().context("cannot wait for the relay")?;
    let picture = picture.with_context(|| format!("the relay's log:\n{}", read(&log).unwrap_or_default()))?;
    write(&workspace().join("docs/images/status-page.png"), picture)
}

fn configuration(directory: &Scratch) -> PathBuf {
    directory.path().join("walpost.toml")
}

fn configuration_text(url: &str, brokers: &str, address: &str) -> String {
    format!(
        r#"[source]
url = "{url}"

[[outbox]]
table = "public.outbox"
layout = "debezium"
topic = "outbox.event.{{route}}"

[http]
listen = "{address}"

[sink]
type = "kafka"

[sink.kafka]
"bootstrap.servers" = "{brokers}"

[sink.topic_creation]
"default.partitions" = 3
"#
    )
}

fn walpost(directory: &Scratch, command: &str) -> Result<Command> {
    let mut walpost = dependent(target_directory()?.join("debug/walpost"));
    walpost.arg(command).arg("-c").arg(configuration(directory));
    Ok(walpost)
}

/// Writes events while the page is open, and returns a PNG of the whole page.
fn photograph_under_load(postgres: &Postgres, address: &str) -> Result<Vec<u8>> {
    let mut browser = Browser::start()?;
    let screen = json!({ "width": WIDTH, "height": 600, "deviceScaleFactor": 1.5, "mobile": false });
    browser.call("Emulation.setDeviceMetricsOverride", &screen)?;
    browser.call("Emulation.setScrollbarsHidden", &json!({ "hidden": true }))?;
    wait_until("the status page", TIMEOUT, || std::net::TcpStream::connect(address).is_ok())?;
    browser.call("Page.navigate", &json!({ "url": format!("http://{address}/") }))?;

    let start = Instant::now();
    while start.elapsed() < LOAD {
        interrupt::check()?;
        postgres.psql("shop", EVENTS)?;
        thread::sleep(Duration::from_millis(50));
    }
    let waited = wait_until("the page to show a healthy relay", TIMEOUT, || {
        let shown = browser.evaluate("/^Healthy$/m.test(document.body.innerText)");
        shown.is_ok_and(|shown| shown == true)
    });
    if let Err(error) = waited {
        bail!("{error}; the page says: {}", browser.evaluate("document.body.innerText")?);
    }

    let picture = browser.call("Page.captureScreenshot", &json!({ "captureBeyondViewport": true }))?;
    let encoded = picture["data"].as_str().context("the browser returned no picture")?;
    BASE64_STANDARD.decode(encoded).context("the browser's picture is not in base64")
}
