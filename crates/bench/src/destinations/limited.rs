//! Measures a relay against destinations that cannot take its full rate.
//!
//! The worker's times are a tenth of a real one's, and the queue's are ten times as long, so that one machine can play
//! all parts.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::{Value, json};
use walpost_testkit::destinations::{HttpServer, Reply};

use super::{Prepared, Sink, relay};
use crate::contestant::Contestant;
use crate::outbox::{Outbox, number_of};
use crate::report::{Measurements, Metric};
use crate::steady::traffic::Traffic;
use crate::workload::Pace;

/// With the default concurrency, the worker's queue outlasts the timeout twice over.
const WORK: Duration = Duration::from_millis(120);
const TIMEOUT_MS: &str = "3000";

/// The requests that the queue takes in a second, and how long each takes.
const QUOTA: u32 = 30;
const ROUND_TRIP: Duration = Duration::from_millis(150);

/// A relay that has not finished after this long is measured by what it has done so far.
const TIME_LIMIT: Duration = Duration::from_secs(45);

#[derive(Default)]
struct State {
    /// When the worker will be idle, or when the quota will be whole again.
    busy_until: Option<Instant>,
    requests: u32,
    /// The events whose answer was in time.
    events: BTreeSet<Option<usize>>,
}

type Shared = Arc<Mutex<State>>;

fn lock(state: &Shared) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn turn(prepared: &Prepared<'_>, contestant: Contestant, sink: Sink, events: u32) -> Result<Measurements> {
    let state = Shared::default();
    let is_queue = sink == Sink::Sqs;
    let server = if is_queue { queue(Arc::clone(&state))? } else { worker(Arc::clone(&state))? };
    let outbox = Outbox::create(prepared.testbed)?;
    let url = format!("'http://127.0.0.1:{}/1/events.fifo'", server.port());
    let walpost = relay::init(prepared.testbed, &outbox, contestant, |config| {
        if !is_queue {
            return config.sink("webhook").set("sink.webhook", "url", &url).set(
                "sink.webhook",
                "timeout_ms",
                TIMEOUT_MS,
            );
        }
        let config = config.sink("sqs").set("sink.sqs", "queue_url", &url).set("retry", "initial_ms", "1000");
        let keys = ["region", "access_key_id", "secret_access_key"];
        keys.into_iter().fold(config, |config, key| config.set("sink.sqs", key, "'test'"))
    })?;
    let per_second = if is_queue { 2 * QUOTA } else { 2000 };
    let _relay = walpost.start()?;
    let since = Instant::now();
    Traffic::of_one_topic(outbox.database.url(), Pace { events, ..Pace::new(per_second, 0) }, None).write()?;
    while lock(&state).events.len() < events as usize && since.elapsed() < TIME_LIMIT {
        thread::sleep(WORK);
    }
    let state = lock(&state);
    let requests_per_event = f64::from(state.requests) / state.events.len() as f64;
    if is_queue {
        return Ok(Measurements::default().with(Metric::EventsPerRequest, 1.0 / requests_per_event));
    }
    let elapsed = state.busy_until.map_or(Duration::ZERO, |until| until - since);
    let share = WORK.as_secs_f64() * state.events.len() as f64 / elapsed.as_secs_f64();
    Ok(Measurements::default().with(Metric::RequestsPerEvent, requests_per_event).with(Metric::ShareOfCapacity, share))
}

/// The worker also finishes the requests that have timed out.
fn worker(state: Shared) -> Result<HttpServer> {
    let timeout = Duration::from_millis(TIMEOUT_MS.parse()?);
    Ok(HttpServer::start(move |request| {
        let mut state = lock(&state);
        let now = Instant::now();
        let done_at = state.busy_until.unwrap_or(now).max(now) + WORK;
        state.busy_until = Some(done_at);
        state.requests += 1;
        if done_at < now + timeout {
            state.events.insert(number_of(request.body()));
        }
        Reply::At(done_at)
    })?)
}

/// The queue allows a burst of one second's requests.
fn queue(state: Shared) -> Result<HttpServer> {
    Ok(HttpServer::answering(move |request| {
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let entries = body["Entries"].as_array().map_or(&[][..], Vec::as_slice);
        let mut state = lock(&state);
        let now = Instant::now();
        let busy_until = state.busy_until.unwrap_or(now).max(now) + Duration::from_secs(1) / QUOTA;
        let answer = if busy_until > now + Duration::from_secs(1) {
            (400, json!({"__type": "ThrottlingException"}))
        } else {
            state.busy_until = Some(busy_until);
            state.requests += u32::from(!entries.is_empty());
            state.events.extend(entries.iter().map(|entry| number_of(entry["MessageBody"].as_str()?.as_bytes())));
            (200, json!({"Successful": entries.iter().map(|entry| json!({"Id": entry["Id"]})).collect::<Vec<_>>()}))
        };
        async move {
            tokio::time::sleep(ROUND_TRIP).await;
            (answer.0, answer.1.to_string())
        }
    })?)
}
