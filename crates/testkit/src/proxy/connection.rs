//! Forwards one connection through the proxy.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::kafka::Conversation;
use super::late_commit::{self, Handling};
use super::{Behaviour, Cut, Direction, PendingCut, Rules, Shared, lock};
use crate::clock::now_ms;

const BUFFER: usize = 16 * 1024;
/// The most bytes that a muted connection buffers before it stops reading from the server.
const MAX_WITHHELD_BYTES: usize = 1 << 20;
/// A throttled connection forwards this many chunks per second.
const CHUNKS_PER_SECOND: u32 = 20;

/// Why a connection, or one direction of it, ended.
enum Outcome {
    /// Both sides have finished, or the proxy is shutting down.
    Closed,
    /// The connection was cut.
    Cut(Cut),
    /// Only the server side must be dropped.
    HalfOpen,
}

/// Handles one connection until it ends.
pub(super) async fn run(client: TcpStream, mut rules: watch::Receiver<Rules>, shared: Arc<Shared>) {
    shared.open.fetch_add(1, Ordering::Relaxed);
    let first = *rules.borrow_and_update();
    match first.behaviour {
        Behaviour::Refuse => reset(&client),
        Behaviour::HalfOpen => discard(client, rules, first.cuts).await,
        Behaviour::Pass | Behaviour::Stall | Behaviour::Mute | Behaviour::Slow { .. } => {
            forward(client, rules, first, &shared).await;
        }
    }
    shared.open.fetch_sub(1, Ordering::Relaxed);
}

async fn forward(mut client: TcpStream, rules: watch::Receiver<Rules>, first: Rules, shared: &Shared) {
    let Ok(mut server) = TcpStream::connect(first.upstream).await else { return reset(&client) };
    // Disable Nagle's algorithm. A failure here only adds latency.
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);
    let outcome = {
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let observer = Observer::new(shared);
        let out = pump(&mut from_client, &mut to_server, Direction::ToServer, rules.clone(), &observer);
        let back = pump(&mut from_server, &mut to_client, Direction::ToClient, rules.clone(), &observer);
        tokio::select! {
            // Check for a cut first, so that withheld bytes cannot slip through when `pass` directly follows `cut`.
            biased;
            outcome = wait_for_fault(rules.clone(), first.cuts) => outcome,
            outcome = both(out, back) => outcome,
        }
    };
    match outcome {
        Outcome::Closed | Outcome::Cut(Cut::Close) => {}
        Outcome::Cut(Cut::Reset) => {
            reset(&client);
            reset(&server);
        }
        Outcome::HalfOpen => {
            reset(&server);
            drop(server);
            discard(client, rules, first.cuts).await;
        }
    }
}

/// Waits until both directions close, or until either ends abnormally.
async fn both(out: impl Future<Output = Outcome>, back: impl Future<Output = Outcome>) -> Outcome {
    let (mut out, mut back) = (std::pin::pin!(out), std::pin::pin!(back));
    tokio::select! {
        outcome = &mut out => match outcome {
            Outcome::Closed => back.await,
            other => other,
        },
        outcome = &mut back => match outcome {
            Outcome::Closed => out.await,
            other => other,
        },
    }
}

/// Waits until the test cuts the connection or makes it half-open.
async fn wait_for_fault(mut rules: watch::Receiver<Rules>, cuts: u64) -> Outcome {
    let requested = rules.wait_for(|rules| rules.cuts > cuts || rules.behaviour == Behaviour::HalfOpen).await;
    match requested {
        Ok(rules) if rules.cuts > cuts => Outcome::Cut(rules.cut),
        Ok(_) => Outcome::HalfOpen,
        // The proxy is being dropped.
        Err(_) => Outcome::Closed,
    }
}

/// Discards the client's data until it disconnects or the connection is cut.
async fn discard(mut client: TcpStream, mut rules: watch::Receiver<Rules>, cuts: u64) {
    let mut sink = tokio::io::sink();
    let cut = tokio::select! {
        // EOF and a read error both end the connection.
        _ = tokio::io::copy(&mut client, &mut sink) => None,
        cut = rules.wait_for(|rules| rules.cuts > cuts) => cut.ok().map(|rules| rules.cut),
    };
    if cut == Some(Cut::Reset) {
        reset(&client);
    }
}

/// Tracks the Kafka traffic of one connection, if tracking is enabled.
struct Observer<'a> {
    shared: &'a Shared,
    conversation: Option<Mutex<Conversation>>,
}

impl<'a> Observer<'a> {
    fn new(shared: &'a Shared) -> Self {
        let tracks_kafka = shared.tracks_kafka.load(Ordering::Relaxed);
        Self { shared, conversation: tracks_kafka.then(Mutex::default) }
    }

    /// Observes a client's bytes, and returns what to do with them.
    fn observe_requests(&self, bytes: &[u8]) -> Handling {
        let Some(conversation) = &self.conversation else { return Handling::Forward };
        let requests = lock(conversation).requests(bytes);
        for request in &requests {
            lock(&self.shared.requests).add(request.name);
            if let Some(batch) = &request.batch {
                lock(&self.shared.producers).sent(batch.clone(), now_ms());
            }
        }
        match lock(&self.shared.late_commit).as_mut() {
            Some(injection) => injection.on_requests(&requests, bytes),
            None => Handling::Forward,
        }
    }

    /// Observes a broker's bytes that are forwarded, or that a muted proxy withholds.
    fn observe_responses(&self, bytes: &[u8], is_withheld: bool) {
        let Some(conversation) = &self.conversation else { return };
        let mut conversation = lock(conversation);
        let shared = self.shared;
        for (request, error) in conversation.responses(bytes) {
            if is_withheld {
                lock(&shared.withheld).add(request.name);
            } else if let Some((batch, error)) = request.batch.zip(error) {
                lock(&shared.producers).answered(&batch, error, now_ms());
            }
        }
    }
}

/// Forwards one direction until it ends.
async fn pump(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    direction: Direction,
    mut rules: watch::Receiver<Rules>,
    observer: &Observer<'_>,
) -> Outcome {
    let shared = observer.shared;
    let mut buffer = vec![0; BUFFER];
    let mut withheld = Vec::new();
    loop {
        let behaviour = rules.borrow_and_update().behaviour;
        let is_muted = behaviour == Behaviour::Mute && direction == Direction::ToClient;
        let is_held = behaviour == Behaviour::Stall || (is_muted && withheld.len() >= MAX_WITHHELD_BYTES);
        if is_held {
            match rules.changed().await {
                Ok(()) => continue,
                Err(_) => return Outcome::Closed,
            }
        }
        if !is_muted && !withheld.is_empty() {
            let bytes = std::mem::take(&mut withheld);
            if let Some(outcome) = pass(apply_pending_cut(&bytes, direction, shared), to, direction, shared).await {
                return outcome;
            }
        }
        let read = tokio::select! {
            // Apply rule changes before reading more data.
            biased;
            changed = rules.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return Outcome::Closed,
            },
            read = from.read(buffer.get_mut(..chunk_size(behaviour)).unwrap_or_default()) => read,
        };
        let bytes = match read {
            Ok(0) => return close(to).await,
            Ok(count) => buffer.get(..count).unwrap_or_default(),
            Err(_) => return Outcome::Cut(Cut::Reset),
        };
        if is_muted {
            observer.observe_responses(bytes, true);
            withheld.extend_from_slice(bytes);
            continue;
        }
        let (passed, cut) = apply_pending_cut(bytes, direction, shared);
        match direction {
            Direction::ToClient => observer.observe_responses(passed, false),
            Direction::ToServer => match observer.observe_requests(passed) {
                Handling::Forward => {}
                Handling::CutConnection => return Outcome::Cut(Cut::Reset),
                Handling::ForwardAfter(commit) => {
                    let broker = rules.borrow().upstream;
                    send_late_commit(broker, &commit, shared).await;
                }
            },
        }
        if let Some(outcome) = pass((passed, cut), to, direction, shared).await {
            return outcome;
        }
        if let Behaviour::Slow { .. } = behaviour {
            // This sleep is the throttle.
            tokio::time::sleep(Duration::from_secs(1) / CHUNKS_PER_SECOND).await;
        }
    }
}

async fn send_late_commit(broker: SocketAddr, commit: &[u8], shared: &Shared) {
    // Without an answer, the test that waits for one fails.
    let Ok(error) = late_commit::send(broker, commit).await else { return };
    if let Some(injection) = lock(&shared.late_commit).as_mut() {
        injection.on_answer(error);
    }
}

/// Returns how many bytes to read at a time.
fn chunk_size(behaviour: Behaviour) -> usize {
    match behaviour {
        Behaviour::Slow { bytes_per_second } => ((bytes_per_second / CHUNKS_PER_SECOND).max(1) as usize).min(BUFFER),
        _ => BUFFER,
    }
}

/// Writes the bytes that [`apply_pending_cut`] lets through. Returns the outcome if the write fails or a cut follows.
async fn pass(
    (passed, cut): (&[u8], Option<Cut>),
    to: &mut (impl AsyncWrite + Unpin),
    direction: Direction,
    shared: &Shared,
) -> Option<Outcome> {
    let count = u64::try_from(passed.len()).unwrap_or(u64::MAX);
    // Count before writing, so that a test that has read a byte always finds it counted.
    shared.bytes(direction).fetch_add(count, Ordering::Relaxed);
    let is_lost = to.write_all(passed).await.is_err();
    if is_lost { Some(Outcome::Cut(Cut::Reset)) } else { cut.map(Outcome::Cut) }
}

/// Applies the pending cut. Returns the bytes to forward, and the cut if it triggers after them.
fn apply_pending_cut<'a>(bytes: &'a [u8], direction: Direction, shared: &Shared) -> (&'a [u8], Option<Cut>) {
    let mut pending_cut = shared.pending_cut();
    let Some(pending) = pending_cut.as_mut().filter(|pending_cut: &&mut PendingCut| pending_cut.direction == direction)
    else {
        return (bytes, None);
    };
    let left = usize::try_from(pending.bytes_left).unwrap_or(usize::MAX);
    match bytes.get(..left) {
        Some(passed) => {
            let cut = pending.cut;
            *pending_cut = None;
            (passed, Some(cut))
        }
        None => {
            pending.bytes_left -= u64::try_from(bytes.len()).unwrap_or(pending.bytes_left);
            (bytes, None)
        }
    }
}

/// Shuts down the write side. The other direction can continue.
async fn close(to: &mut (impl AsyncWrite + Unpin)) -> Outcome {
    match to.shutdown().await {
        Ok(()) => Outcome::Closed,
        Err(_) => Outcome::Cut(Cut::Reset),
    }
}

/// Makes the stream send a TCP reset when it is dropped.
fn reset(stream: &TcpStream) {
    // The connection may already be broken.
    let _ = stream.set_zero_linger();
}
