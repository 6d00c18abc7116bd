//! Finds free ports on the loopback address.
//!
//! Ports come from below the kernel's ephemeral range. While a server is down, any outgoing connection could take an
//! ephemeral port, and a reconnecting client could even connect to itself. If another process takes a port before the
//! server binds it, the start fails and is retried with another port.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use socket2::{Domain, Socket, Type};

use super::{Error, Result};

const LOWEST: u16 = 15_000;
const HIGHEST_BY_DEFAULT: u16 = 32_767;

static ALLOCATED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Returns a port that was free a moment ago and that this process has not allocated before.
pub fn free() -> Result<u16> {
    let mut allocated = ALLOCATED.lock().unwrap_or_else(PoisonError::into_inner);
    let highest = highest();
    let span = u32::from(highest - LOWEST) + 1;
    let start = seed() % span;
    let candidates = (0..span).filter_map(|step| u16::try_from(u32::from(LOWEST) + (start + step) % span).ok());
    let is_free = |port: &u16| !allocated.contains(port) && probe(*port).is_ok();
    let port = candidates.into_iter().find(is_free).ok_or(Error::Malformed {
        what: "the loopback port range, in which every port is taken",
        text: format!("{LOWEST}-{highest}"),
    })?;
    allocated.insert(port);
    Ok(port)
}

/// Binds the port without listening. A child that another thread forks holds a copy of the socket until it executes its
/// program, and a copy that listened would keep the server from binding the port.
fn probe(port: u16) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
    Ok(socket)
}

/// Returns the last port below the ephemeral range, or a port inside that range if there is too little room below it.
fn highest() -> u16 {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let first = range.split_whitespace().next().and_then(|text| text.parse::<u16>().ok());
    first.map_or(HIGHEST_BY_DEFAULT, |first| first.saturating_sub(1)).max(LOWEST + 1_000)
}

/// Returns a seed that differs between processes that start together, so that they try different ports.
fn seed() -> u32 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.subsec_micros());
    now.wrapping_add(std::process::id().wrapping_mul(2_654_435_761))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn open_probe_does_not_block_the_server_and_detects_it() {
        let port = free().unwrap();
        let _inherited = probe(port).unwrap();
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(probe(port).is_err());
    }

    #[test]
    fn never_allocates_a_port_twice() {
        let ports: Vec<u16> = (0..50).map(|_| free().unwrap()).collect();
        let distinct: BTreeSet<u16> = ports.iter().copied().collect();
        assert_eq!(distinct.len(), ports.len());
    }

    #[test]
    fn allocates_below_the_ephemeral_range() {
        let outgoing = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
        assert!(free().unwrap() < outgoing.max(LOWEST + 1_000));
    }
}
