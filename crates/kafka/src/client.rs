//! A librdkafka producer with a thread that dispatches its events to the [`Context`].
//!
//! rdkafka's `ThreadedProducer` does the same, but it polls for 100 ms at a time and spins through the last
//! millisecond. That would be all the CPU time of an idle relay, and dropping the producer would wait for the poll.
//! This thread sleeps until there is an event.

pub(crate) mod bootstrap;
pub(crate) mod classify;
pub(crate) mod context;
pub(crate) mod create_topic;
pub(crate) mod describe_topics;
pub(crate) mod inbox;
pub(crate) mod message;
pub(crate) mod raw;
pub mod release;
pub(crate) mod reload;
mod throttle;
pub(crate) mod token;
pub(crate) mod topic_configs;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::admin::AdminClient;
use rdkafka::client::DefaultClientContext;
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, Producer as _};

use walpost_core::codes;
use walpost_core::problem::Problem;

use crate::client::context::Context;
use crate::client::raw::Handle;
use crate::client::reload::FileVersions;
use crate::oauth::Authenticated;
use crate::settings::Settings;

/// A shared handle to one client. Dropping the last clone blocks until the client's threads have exited.
#[derive(Clone)]
pub(crate) struct Client(Arc<Inner>);

struct Inner {
    handle: Arc<Handle>,
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    file_versions: FileVersions,
}

impl Client {
    pub(crate) fn new(settings: &Settings, context: Context) -> Result<Self, KafkaError> {
        // Read before librdkafka reads the files, so that a change in between is not missed.
        let file_versions = FileVersions::read(settings);
        // Fail if a secret file is unreadable, so that a client with the startup password never replaces a working one.
        settings.with_current_secrets().map_err(KafkaError::ClientCreation)?;
        let (wakeup, wakeups) = sync_channel(1);
        let producer: BaseProducer<Context> = settings.producer_config().create_with_context(context)?;
        let producer = Authenticated::new(settings, producer, |producer| producer.client().native_ptr())?;
        let handle = Arc::new(Handle::new(producer, wakeup));
        handle.report_throttling();
        if settings.is_transactional() {
            handle.report_closed_connections();
        }
        if !settings.limits_requests_per_connection() {
            handle.raise_requests_per_connection();
        }
        let is_stopping = Arc::<AtomicBool>::default();
        let thread = thread::Builder::new().name("kafka-events".to_owned()).spawn({
            let handle = Arc::clone(&handle);
            let is_stopping = Arc::clone(&is_stopping);
            move || poll_events(&handle, &wakeups, &is_stopping)
        });
        let thread =
            thread.map_err(|error| KafkaError::ClientCreation(format!("cannot start the event thread: {error}")))?;
        Ok(Self(Arc::new(Inner { handle, is_stopping, thread: Some(thread), file_versions })))
    }

    /// The versions of the TLS and password files that this client has loaded.
    pub(crate) fn file_versions(&self) -> &FileVersions {
        &self.0.file_versions
    }

    pub(crate) fn raw(&self) -> &Arc<Handle> {
        &self.0.handle
    }
}

fn poll_events(handle: &Handle, wakeups: &Receiver<()>, is_stopping: &AtomicBool) {
    while !is_stopping.load(Ordering::SeqCst) {
        if handle.has_events() {
            handle.producer().poll(Duration::ZERO);
        } else if wakeups.recv().is_err() {
            return;
        }
    }
}

impl Deref for Client {
    type Target = BaseProducer<Context>;

    fn deref(&self) -> &Self::Target {
        self.0.handle.producer()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        // Both calls fail only if the thread has already exited.
        let _ = self.handle.wakeup().send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Creates a client for admin requests.
pub(crate) fn admin(settings: &Settings) -> Result<Authenticated<AdminClient<DefaultClientContext>>, KafkaError> {
    Authenticated::new(settings, settings.client_config().create()?, |admin| admin.inner().native_ptr())
}

/// Returns the problem of a failed client creation. The error's own text may contain a property's value.
pub(crate) fn creation_problem(error: &KafkaError) -> Problem {
    match error {
        KafkaError::ClientConfig(_, _, name, _) => {
            Problem::new(codes::KAFKA_SETTINGS_REFUSED, format!("librdkafka rejects the value of {name}"))
                .hint("correct it under [sink.kafka]")
        }
        KafkaError::ClientCreation(reason) if reason.contains("asn1 encoding") || reason.contains("PKCS#12") => {
            Problem::new(codes::KAFKA_SETTINGS_REFUSED, "librdkafka cannot read a key or a key store")
                .cause(reason)
                .hint(
                    "ssl.keystore.location needs PKCS#12 and its password. Convert a JKS file with keytool \
                       -importkeystore -deststoretype PKCS12",
                )
        }
        KafkaError::ClientCreation(reason) => {
            Problem::new(codes::KAFKA_SETTINGS_REFUSED, "librdkafka rejects the [sink.kafka] settings").cause(reason)
        }
        error => Problem::new(codes::KAFKA_SETTINGS_REFUSED, "cannot create the Kafka client").cause(error),
    }
}

/// Runs blocking work on Tokio's blocking pool, or on this thread if there is no runtime.
pub(crate) fn run_in_background(work: impl FnOnce() + Send + 'static) {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(work)),
        Err(_) => work(),
    }
}
