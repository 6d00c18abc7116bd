//! A TCP proxy on loopback that injects network faults between the relay and a server.
//!
//! The proxy forwards or withholds raw bytes, so it works with any protocol. A fault applies to all of its connections,
//! both current and future. Kafka clients connect to the address that the broker advertises, so the broker must
//! advertise the proxy's. The proxy parses Kafka traffic only after [`Proxy::listen_to_kafka`].

mod connection;
mod kafka;
mod late_commit;
mod produce;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

pub use kafka::Exchanges;
pub use late_commit::LateCommit;
pub use produce::Abandoned;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use crate::workload::connection::block_on;

/// The direction of traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// How a connection is terminated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// With a TCP reset, like a host that has lost the connection's state.
    Reset,
    /// With an orderly close, like a process that has exited.
    Close,
}

/// How the proxy treats connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Pass,
    Stall,
    Mute,
    Slow { bytes_per_second: u32 },
    Refuse,
    HalfOpen,
}

/// The settings that every connection watches.
#[derive(Clone, Copy, Debug)]
struct Rules {
    behaviour: Behaviour,
    upstream: SocketAddr,
    /// The number of calls to [`Proxy::cut`]. `cut` holds the mode of the latest one.
    cuts: u64,
    cut: Cut,
}

/// A cut that triggers after a number of bytes.
#[derive(Clone, Copy, Debug)]
struct PendingCut {
    direction: Direction,
    bytes_left: u64,
    cut: Cut,
}

/// State shared between the proxy and its connections.
#[derive(Debug, Default)]
struct Shared {
    pending_cut: Mutex<Option<PendingCut>>,
    open: AtomicUsize,
    accepted: AtomicUsize,
    to_server: AtomicU64,
    to_client: AtomicU64,
    tracks_kafka: AtomicBool,
    requests: Mutex<Exchanges>,
    withheld: Mutex<Exchanges>,
    producers: Arc<Mutex<produce::Producers>>,
    late_commit: Mutex<Option<late_commit::Injection>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn pending_cut(&self) -> MutexGuard<'_, Option<PendingCut>> {
        lock(&self.pending_cut)
    }

    fn bytes(&self, direction: Direction) -> &AtomicU64 {
        match direction {
            Direction::ToServer => &self.to_server,
            Direction::ToClient => &self.to_client,
        }
    }
}

/// A proxy for one server. Dropping it closes all of its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    rules: watch::Sender<Rules>,
    shared: Arc<Shared>,
    shutdown: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy that forwards all traffic to `upstream`.
    ///
    /// # Errors
    ///
    /// If the proxy cannot listen on a port.
    pub fn start(upstream: SocketAddr) -> io::Result<Self> {
        Self::start_with(upstream, Shared::default())
    }

    /// Starts a proxy for another broker of the same cluster. Both proxies report the same
    /// [abandoned](Self::abandoned) producers. The caller must [set its upstream](Self::set_upstream).
    ///
    /// # Errors
    ///
    /// Same as [`Proxy::start`].
    pub fn sibling(&self) -> io::Result<Self> {
        let shared = Shared { producers: Arc::clone(&self.shared.producers), ..Shared::default() };
        Self::start_with((Ipv4Addr::LOCALHOST, 0).into(), shared)
    }

    fn start_with(upstream: SocketAddr, shared: Shared) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let (rules, watched) = watch::channel(Rules { behaviour: Behaviour::Pass, upstream, cuts: 0, cut: Cut::Reset });
        let shared = Arc::new(shared);
        let (shutdown, shutdown_requested) = oneshot::channel();
        let thread_shared = Arc::clone(&shared);
        let thread = thread::spawn(move || block_on(serve(listener, watched, thread_shared, shutdown_requested)));
        Ok(Self { address, rules, shared, shutdown: Some(shutdown), thread: Some(thread) })
    }

    /// Starts a proxy for a server on the loopback address.
    ///
    /// # Errors
    ///
    /// Same as [`Proxy::start`].
    pub fn to_port(port: u16) -> io::Result<Self> {
        Self::start((Ipv4Addr::LOCALHOST, port).into())
    }

    /// Returns the listen address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the listen port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Starts tracking Kafka requests on new connections.
    pub fn listen_to_kafka(&self) {
        self.shared.tracks_kafka.store(true, Ordering::Relaxed);
    }

    /// Returns the counts of produce and transaction requests forwarded so far.
    #[must_use]
    pub fn asked(&self) -> Exchanges {
        lock(&self.shared.requests).clone()
    }

    /// Returns the counts of responses to those requests that [`Proxy::mute`] has withheld so far.
    #[must_use]
    pub fn kept_back(&self) -> Exchanges {
        lock(&self.shared.withheld).clone()
    }

    /// Returns the producers that ended with a rejected batch while other batches were unacknowledged.
    #[must_use]
    pub fn abandoned(&self) -> Vec<Abandoned> {
        lock(&self.shared.producers).abandoned()
    }

    /// Returns the number of producers that are sending side by side, through this proxy and its siblings.
    #[must_use]
    pub fn sending_producers(&self) -> usize {
        lock(&self.shared.producers).sending(crate::clock::now_ms())
    }

    /// Makes the next request to commit a Kafka transaction arrive just before a later transaction's checkpoint. Call
    /// [`Proxy::listen_to_kafka`] before the client connects.
    pub fn delay_next_commit(&self, kind: LateCommit, checkpoint_topic: &str) {
        *lock(&self.shared.late_commit) = Some(late_commit::Injection::new(kind, checkpoint_topic));
    }

    /// Returns the broker's error code for that request, once it has arrived. 0 means that the broker accepted it.
    #[must_use]
    pub fn late_commit_answer(&self) -> Option<i16> {
        lock(&self.shared.late_commit).as_ref()?.answer()
    }

    /// Forwards new connections to another server.
    pub fn set_upstream(&self, upstream: SocketAddr) {
        self.rules.send_modify(|rules| rules.upstream = upstream);
    }

    /// Resumes normal forwarding, including any data that was held back.
    pub fn pass(&self) {
        self.set_behaviour(Behaviour::Pass);
    }

    /// Keeps connections open, but reads from neither side.
    pub fn stall(&self) {
        self.set_behaviour(Behaviour::Stall);
    }

    /// Forwards client traffic but withholds server traffic. To lose the withheld responses permanently, call
    /// [`Proxy::cut`] before changing the mode again.
    pub fn mute(&self) {
        self.set_behaviour(Behaviour::Mute);
    }

    /// Limits the throughput in each direction of each connection.
    pub fn slow(&self, bytes_per_second: u32) {
        self.set_behaviour(Behaviour::Slow { bytes_per_second });
    }

    /// Resets every new connection. Open connections are unaffected.
    pub fn refuse(&self) {
        self.set_behaviour(Behaviour::Refuse);
    }

    /// Drops the server side, as if the client had vanished, and keeps the client side open. The client's data is
    /// discarded, and it receives nothing. An affected connection stays half-open after later mode changes.
    pub fn half_open(&self) {
        self.set_behaviour(Behaviour::HalfOpen);
    }

    /// Terminates all open connections. New connections are unaffected.
    pub fn cut(&self, cut: Cut) {
        self.rules.send_modify(|rules| {
            rules.cuts += 1;
            rules.cut = cut;
        });
    }

    /// Schedules a single cut after `bytes` more bytes in `direction`. It terminates the connection that carries the
    /// last of those bytes.
    pub fn cut_after(&self, direction: Direction, bytes: u64, cut: Cut) {
        *self.shared.pending_cut() = Some(PendingCut { direction, bytes_left: bytes.max(1), cut });
    }

    /// Returns whether the cut scheduled by [`Proxy::cut_after`] is still pending.
    #[must_use]
    pub fn is_cut_pending(&self) -> bool {
        self.shared.pending_cut().is_some()
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.shared.open.load(Ordering::Relaxed)
    }

    /// Returns the number of connections accepted so far.
    #[must_use]
    pub fn accepted(&self) -> usize {
        self.shared.accepted.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes forwarded so far.
    #[must_use]
    pub fn bytes(&self, direction: Direction) -> u64 {
        self.shared.bytes(direction).load(Ordering::Relaxed)
    }

    fn set_behaviour(&self, behaviour: Behaviour) {
        self.rules.send_modify(|rules| rules.behaviour = behaviour);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        drop(self.shutdown.take());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }
}

async fn serve(
    listener: std::net::TcpListener,
    rules: watch::Receiver<Rules>,
    shared: Arc<Shared>,
    mut shutdown_requested: oneshot::Receiver<()>,
) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((client, _)) = accepted else { continue };
                shared.accepted.fetch_add(1, Ordering::Relaxed);
                connections.spawn(connection::run(client, rules.clone(), Arc::clone(&shared)));
            }
            Some(_) = connections.join_next() => {}
            _ = &mut shutdown_requested => return,
        }
    }
}

#[cfg(test)]
mod tests;
