//! A TCP proxy on loopback that adds a network's delay, without limiting the bandwidth.
//!
//! It uses threads, because Tokio's timers round up to a millisecond.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

const BUFFER: usize = 256 * 1024;
/// The most reads under way in one direction.
const CHUNKS: usize = 1024;

/// A delaying proxy for one server. After it is dropped, it accepts no new connections.
#[derive(Debug)]
pub struct Delay {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    upstream: AtomicU16,
    one_way_micros: AtomicU64,
    is_dropped: AtomicBool,
    is_refusing: AtomicBool,
    /// The most open connections, like Kafka's `max.connections.per.ip`.
    limit: Mutex<Option<usize>>,
    /// The client's side of each open connection, and when it was accepted.
    connections: Mutex<Vec<(Instant, Weak<TcpStream>)>>,
}

impl Shared {
    fn connections(&self) -> MutexGuard<'_, Vec<(Instant, Weak<TcpStream>)>> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.retain(|(_, stream)| stream.strong_count() > 0);
        connections
    }

    fn limit(&self) -> MutexGuard<'_, Option<usize>> {
        self.limit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Delay {
    /// Starts listening, without a delay. Connections fail until [`set_upstream`](Self::set_upstream) is called.
    ///
    /// # Errors
    ///
    /// If the proxy cannot listen on a port.
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let delay = Self { address: listener.local_addr()?, shared: Arc::default() };
        let shared = Arc::clone(&delay.shared);
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !shared.is_dropped.load(Ordering::SeqCst)) {
                // A failure closes the client's connection, as a stopped server would.
                let _ = client.and_then(|client| connect(client, &shared));
            }
        });
        Ok(delay)
    }

    /// Returns the listen address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Forwards new connections to this loopback port.
    pub fn set_upstream(&self, port: u16) {
        self.shared.upstream.store(port, Ordering::SeqCst);
    }

    /// Makes the proxy close each new connection, or accept them again. Open connections are unaffected.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.shared.is_refusing.store(is_refusing, Ordering::SeqCst);
    }

    /// Allows only this many connections in addition to the number that is open now. `None` removes the limit.
    pub fn limit_further_connections(&self, further: Option<usize>) {
        let open = self.shared.connections().len();
        *self.shared.limit() = further.map(|further| open + further);
    }

    /// Closes the connections that were accepted after this time.
    pub fn cut_newer_than(&self, time: Instant) {
        for (accepted_at, stream) in self.shared.connections().iter() {
            if *accepted_at > time
                && let Some(stream) = stream.upgrade()
            {
                // The connection may be closed already.
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
    }

    /// Sets the round trip of all connections. Each direction gets half of it.
    pub fn set_round_trip(&self, round_trip: Duration) {
        let micros = u64::try_from((round_trip / 2).as_micros()).unwrap_or(u64::MAX);
        self.shared.one_way_micros.store(micros, Ordering::SeqCst);
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.shared.is_dropped.store(true, Ordering::SeqCst);
        // The connection wakes the listener's thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn connect(client: TcpStream, shared: &Arc<Shared>) -> io::Result<()> {
    let is_full = shared.limit().is_some_and(|limit| shared.connections().len() >= limit);
    if is_full || shared.is_refusing.load(Ordering::SeqCst) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    let upstream = Some(shared.upstream.load(Ordering::SeqCst)).filter(|port| *port != 0);
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, upstream.ok_or(io::ErrorKind::NotConnected)?))?;
    let server = Arc::new(server);
    let client = Arc::new(client);
    shared.connections().push((Instant::now(), Arc::downgrade(&client)));
    for (from, to) in [(Arc::clone(&client), Arc::clone(&server)), (server, client)] {
        to.set_nodelay(true)?;
        forward(from, to, Arc::clone(shared));
    }
    Ok(())
}

/// Forwards one direction. When either side ends, the whole connection closes.
fn forward(from: Arc<TcpStream>, to: Arc<TcpStream>, shared: Arc<Shared>) {
    let (sender, chunks) = sync_channel::<(Instant, Vec<u8>)>(CHUNKS);
    thread::spawn(move || {
        let mut buffer = vec![0; BUFFER];
        while let Ok(count @ 1..) = from.as_ref().read(&mut buffer) {
            let due = Instant::now() + Duration::from_micros(shared.one_way_micros.load(Ordering::SeqCst));
            if sender.send((due, buffer[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.as_ref().write_all(&bytes).is_err() {
                break;
            }
        }
        // The connection may be closed already.
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_a_round_trip_and_keeps_the_bytes() {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let delay = Delay::start().unwrap();
        delay.set_upstream(server.local_addr().unwrap().port());
        delay.set_round_trip(Duration::from_millis(100));
        thread::spawn(move || {
            let (mut echo, _) = server.accept().unwrap();
            io::copy(&mut echo.try_clone().unwrap().take(5), &mut echo).unwrap();
        });
        let (mut client, since) = (TcpStream::connect(delay.address()).unwrap(), Instant::now());
        client.write_all(b"pearl").unwrap();
        assert_eq!(io::read_to_string(client).unwrap(), "pearl");
        assert!(since.elapsed() >= Duration::from_millis(100));
    }
}
