//! The thread that batches finished spans and sends them.

use std::collections::BTreeMap;
use std::hash::RandomState;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::sync::mpsc::{self, Receiver};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, raise};

use super::client::Client;
use super::options::Options;
use super::otlp::{Encoder, rejected_spans};
use super::{Finished, SPANS, Tracer};
use crate::config::{Process, Settings};
use crate::telemetry::log;
use crate::telemetry::status::SharedStatus;

/// How long a stopping relay waits for the last spans to be sent.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The delays before the retries of one request. The first is for a kept connection that the receiver has just closed.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(50), Duration::from_secs(1), Duration::from_secs(4)];

/// The longest delay that a receiver can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(5);

/// The subject of the findings about the export.
const SUBJECT: &str = "traces";

/// A handle to the thread, if one runs.
pub(crate) struct Exporter(Option<oneshot::Receiver<()>>);

impl Exporter {
    /// Starts the thread and sets `tracer`, if an outbox has a trace column and the environment asks for an export. A
    /// wrong setting is only logged, because tracing must not stop events.
    pub(crate) fn start(settings: &Settings, status: &SharedStatus, tracer: &mut Option<Tracer>) -> Self {
        let started = spawn(settings, status).unwrap_or_else(|error| {
            report_invalid("not exporting spans; records keep their writer's context", &format!("{error:#}"));
            None
        });
        let finished;
        (*tracer, finished) = started.unzip();
        Self(finished)
    }

    /// Waits briefly for the last spans to be sent. The tracer must have been dropped.
    pub(crate) async fn finish(self) {
        if let Some(finished) = self.0 {
            // Either way, there is nothing left to do.
            let _ = timeout(FINISH_TIMEOUT, finished).await;
        }
    }
}

fn report_invalid(message: &str, reason: &str) {
    let finding = Finding::warning(codes::OTLP_INVALID, SUBJECT, message, "correct the variable, and restart");
    raise!(finding.cause(reason), Lifetime::UntilCleared);
}

fn spawn(settings: &Settings, status: &SharedStatus) -> Result<Option<(Tracer, oneshot::Receiver<()>)>> {
    let mut routers = settings.all_outboxes().iter().map(|outbox| &outbox.router);
    let Some(router) = routers.find(|router| router.mapping().trace_column.is_some()) else { return Ok(None) };
    let Some(options) = Options::read(&Process).map_err(|reason| anyhow!(reason))? else { return Ok(None) };
    for reason in &options.ignored {
        report_invalid("ignoring a variable, and using its default", reason);
    }
    let own = [
        ("service.name", "walpost"),
        ("service.version", env!("CARGO_PKG_VERSION")),
        ("service.instance.id", log::instance()),
        ("walpost.relay", settings.name()),
    ];
    let encoder = Encoder {
        system: settings.destination().map_or("kafka", |destination| destination.kind.messaging_system),
        resource: own
            .map(|(name, value)| (name.into(), value.into()))
            .into_iter()
            .chain(options.resource.clone())
            .collect(),
        operation: router.mapping().span_name.clone(),
        database: settings.connection().database().to_owned(),
    };
    let (queue, attempts) = mpsc::channel(attempts_for(options.queue_spans));
    let (sampler, ids) = (options.sampler, (RandomState::new(), 0));
    let tracer = Tracer { sampler, open: BTreeMap::new(), ids, queue, status: status.clone() };
    let receiver = options.endpoint.authority().map(ToString::to_string);
    let worker = Worker { client: Client::new(options)?, encoder, status: status.clone(), is_failing: false };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (running, finished) = oneshot::channel();
    std::thread::Builder::new().name("otlp".to_owned()).spawn(move || {
        runtime.block_on(worker.run(attempts));
        drop(running);
    })?;
    status.lock().spans.get_or_insert_default();
    tracing::info!(code = "otlp_started", receiver, "exporting spans");
    Ok(Some((tracer, finished)))
}

fn attempts_for(spans: u64) -> usize {
    usize::try_from(spans / SPANS).unwrap_or(usize::MAX).max(1)
}

struct Worker {
    client: Client,
    encoder: Encoder,
    status: SharedStatus,
    is_failing: bool,
}

impl Worker {
    /// Sends batches until the queue is closed and empty.
    async fn run(mut self, mut queue: Receiver<Finished>) {
        let Options { batch_spans, queue_spans, delay, .. } = self.client.options;
        let (size, mut batch) = (attempts_for(batch_spans.min(queue_spans)), Vec::new());
        while queue.recv_many(&mut batch, size).await > 0 {
            let fill = async {
                while let room @ 1.. = size - batch.len()
                    && queue.recv_many(&mut batch, room).await > 0
                {}
            };
            // A batch that is not full by then goes as it is.
            let _ = timeout(delay, fill).await;
            let outcome = self.send(&self.encoder.encode(&batch)).await;
            self.record(outcome, batch.len() as u64 * SPANS);
            batch.clear();
        }
    }

    /// Sends a request, and retries the failures that the OTLP specification calls retryable. Returns the number of
    /// rejected spans.
    async fn send(&mut self, body: &[u8]) -> Result<u64> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let delay = match self.client.post(body).await {
                Ok(response) if response.status.is_success() => {
                    return Ok(rejected_spans(&response.body.unwrap_or_default()));
                }
                Ok(response) => {
                    let is_retryable = matches!(response.status.as_u16(), 429 | 502..=504);
                    let delay = delays.next().filter(|_| is_retryable);
                    let delay = delay.ok_or_else(|| anyhow!("the receiver answered {}", response.status))?;
                    response.retry_after.unwrap_or_default().clamp(delay, MAX_RETRY_AFTER)
                }
                Err(error) => delays.next().ok_or(error)?,
            };
            sleep(delay).await;
        }
    }

    /// Counts a batch. Only the first failure of a series is logged.
    fn record(&mut self, rejected: Result<u64>, spans: u64) {
        let dropped = rejected.as_ref().map_or(spans, |rejected| spans.min(*rejected));
        let mut snapshot = self.status.lock();
        let counts = snapshot.spans.get_or_insert_default();
        counts.exported += spans - dropped;
        counts.dropped += dropped;
        drop(snapshot);
        let outcome = match rejected {
            Ok(0) => Ok(()),
            Ok(_) => Err(anyhow!("the receiver rejected {dropped} of {spans} spans; see its log")),
            Err(error) => Err(error),
        };
        match (std::mem::replace(&mut self.is_failing, outcome.is_err()), outcome) {
            (false, Err(error)) => {
                let message = "cannot export spans; dropping them meanwhile";
                let finding = Finding::warning(codes::OTLP_EXPORT_FAILED, SUBJECT, message, "");
                raise!(finding.cause(format!("{error:#}")), Lifetime::UntilCleared);
            }
            (true, Ok(())) => {
                lasting::clear(codes::OTLP_EXPORT_FAILED, SUBJECT);
                tracing::info!(code = "otlp_export_resumed", "exporting spans again");
            }
            _ => {}
        }
    }
}
