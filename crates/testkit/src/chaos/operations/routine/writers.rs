//! The application, which commits one event in each transaction.

use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::ledger::{Event, Stream};
use crate::chaos::operations::session::Session;
use crate::chaos::operations::{Clock, Plan, lock};
use crate::failure::Error;
use crate::ordinary::Mode;
use crate::workload::random::Random;

const WRITERS: u32 = 2;
const INTERVAL: Duration = Duration::from_millis(20);
/// Half of a writer's events have one of a few keys, which tests their order. The others have many keys.
const KEY_COUNTS: [u32; 2] = [3, 1_000];

#[derive(Default)]
struct Shared {
    streams: Vec<Stream>,
    committed: Vec<Event>,
    is_stopped: bool,
}

pub(super) struct Writers {
    shared: Arc<Mutex<Shared>>,
    threads: Vec<JoinHandle<Result<(), Error>>>,
}

impl Writers {
    pub(super) fn start(url: &str, plan: &Plan, clock: Clock) -> Self {
        let shared = Arc::default();
        let mut threads = Vec::new();
        for index in 0..WRITERS {
            let writer = Writer {
                index,
                url: url.to_owned(),
                mode: plan.shape.mode,
                clock,
                random: Random::for_writer(plan.seed, index),
                shared: Arc::clone(&shared),
            };
            threads.push(thread::spawn(move || writer.run()));
        }
        Self { shared, threads }
    }

    /// Writes to this stream too from now on.
    pub(super) fn add(&self, stream: Stream) {
        lock(&self.shared).streams.push(stream);
    }

    /// Returns the events that were committed since the last call.
    pub(super) fn take_committed(&self) -> Vec<Event> {
        std::mem::take(&mut lock(&self.shared).committed)
    }

    /// Fails if a write has failed.
    pub(super) fn stop(&mut self) -> Result<(), Error> {
        lock(&self.shared).is_stopped = true;
        for thread in self.threads.drain(..) {
            thread.join().map_err(|_| Error::Undone("a writer panicked".to_owned()))??;
        }
        Ok(())
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        lock(&self.shared).is_stopped = true;
    }
}

/// Has keys of its own, so it knows their commit order.
struct Writer {
    index: u32,
    url: String,
    mode: Mode,
    clock: Clock,
    random: Random,
    shared: Arc<Mutex<Shared>>,
}

impl Writer {
    fn run(mut self) -> Result<(), Error> {
        let session = Session::open(&self.url, "writer")?;
        let mut number = self.index;
        while !lock(&self.shared).is_stopped {
            let streams = lock(&self.shared).streams.clone();
            for stream in streams {
                self.write(&session, stream, number)?;
                number += WRITERS;
            }
            thread::sleep(INTERVAL);
        }
        Ok(())
    }

    fn write(&mut self, session: &Session, stream: Stream, number: u32) -> Result<(), Error> {
        let keys = *self.random.pick(&KEY_COUNTS);
        let key = format!("w{}-k{}", self.index, self.random.below(keys));
        let began = self.clock.now();
        let values = format!("'{}', '{key}', 'Changed', '{number}'", stream.route());
        session.run(&format!("INSERT INTO {} ({}) VALUES ({values})", stream.table(), self.mode.columns()))?;
        lock(&self.shared).committed.push(Event { stream, key, number, began });
        Ok(())
    }
}
