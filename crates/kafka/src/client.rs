//! A producer of librdkafka's, with a thread that hands its events to the [`Context`].
//!
//! rdkafka's `ThreadedProducer` is the same but for the waiting: its thread polls for 100 ms at a time and spins through the last of them,
//! which is all the processor time of an idle relay, and whoever drops it waits for that. This one sleeps until there is an event.

pub(crate) mod bootstrap;
pub(crate) mod classify;
pub(crate) mod context;
pub(crate) mod inbox;
pub(crate) mod raw;
pub(crate) mod reload;
pub(crate) mod token;
pub(crate) mod topic_configs;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::error::KafkaError;
use rdkafka::producer::BaseProducer;

use crate::client::context::Context;
use crate::client::raw::Handle;
use crate::client::reload::FileVersions;
use crate::settings::Settings;

/// Clones are the same client. Dropping the last one blocks until its threads have ended.
#[derive(Clone)]
pub(crate) struct Client(Arc<Served>);

struct Served {
    handle: Arc<Handle>,
    is_ending: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    file_versions: FileVersions,
}

impl Client {
    pub(crate) fn new(settings: &Settings, context: Context) -> Result<Self, KafkaError> {
        // Read before librdkafka reads the files, so that a change in between is not missed.
        let file_versions = FileVersions::read(settings);
        // A client with the password from the start must not replace one that works.
        settings.with_current_secrets().map_err(KafkaError::ClientCreation)?;
        let (bell, rung) = sync_channel(1);
        let handle = Arc::new(Handle::new(settings.client_config().create_with_context(context)?, bell));
        let is_ending = Arc::<AtomicBool>::default();
        let thread = thread::Builder::new().name("kafka-events".to_owned()).spawn({
            let (handle, is_ending) = (Arc::clone(&handle), Arc::clone(&is_ending));
            move || serve(&handle, &rung, &is_ending)
        });
        let thread =
            thread.map_err(|error| KafkaError::ClientCreation(format!("no thread can be started: {error}")))?;
        Ok(Self(Arc::new(Served { handle, is_ending, thread: Some(thread), file_versions })))
    }

    /// The versions of the TLS and password files that this client has loaded.
    pub(crate) fn file_versions(&self) -> &FileVersions {
        &self.0.file_versions
    }

    pub(crate) fn raw(&self) -> &Arc<Handle> {
        &self.0.handle
    }
}

fn serve(handle: &Handle, rung: &Receiver<()>, is_ending: &AtomicBool) {
    while !is_ending.load(Ordering::SeqCst) {
        if handle.has_events() {
            handle.producer().poll(Duration::ZERO);
        } else if rung.recv().is_err() {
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

impl Drop for Served {
    fn drop(&mut self) {
        self.is_ending.store(true, Ordering::SeqCst);
        // Neither fails unless the thread has ended.
        let _ = self.handle.bell().send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// The sentence for settings that librdkafka refuses as a whole. The error's own text may hold a property's value.
pub(crate) fn refusal_of_settings(error: &KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(_, _, name, _) => {
            format!("[kafka_settings_refused] librdkafka refuses the value of {name}; correct it")
        }
        KafkaError::ClientCreation(reason) => {
            format!("[kafka_settings_refused] librdkafka refuses the settings of the sink: {reason}")
        }
        error => format!("[kafka_settings_refused] the Kafka client cannot be made: {error}"),
    }
}

/// Does something that blocks where it is in nobody's way.
pub(crate) fn run_in_background(work: impl FnOnce() + Send + 'static) {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(work)),
        Err(_) => work(),
    }
}
