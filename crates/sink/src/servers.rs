//! The URLs of a broker's nodes, with the credentials and TLS files that they share.

use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use percent_encoding::percent_decode_str;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::{Problem, Reason};
use walpost_core::util::options::OptionError;
use walpost_http::{Dialer, Stream, TlsFiles};

use crate::{ErrorKind, SendError, Values, unsafe_setting};

/// The time for connecting to one node and logging in.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A URL scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scheme {
    /// Its name.
    pub name: &'static str,
    /// Its default port.
    pub port: u16,
}

/// The address of one server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    /// A name or an IP address. An IPv6 address is in brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// The values of `url`, the [`LOGIN_KEYS`](crate::LOGIN_KEYS) and the [`TLS_KEYS`](crate::TLS_KEYS).
pub struct Servers {
    /// The scheme of all URLs.
    pub scheme: Scheme,
    /// At least one node.
    pub nodes: Vec<Node>,
    /// The user.
    pub username: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// The decoded path, without its first slash.
    pub path: Option<String>,
    /// `None` without TLS.
    pub tls: Option<TlsFiles>,
    next_node: AtomicUsize,
}

impl Servers {
    /// Reads the values, for a protocol with these schemes.
    ///
    /// # Errors
    /// A URL is invalid, or the values contradict each other.
    pub fn parse(values: &Values, plain: Scheme, encrypted: Scheme) -> Result<Self, OptionError> {
        let urls = values.list("url").unwrap_or_default();
        let scheme = if urls.iter().any(|url| after_scheme(url, encrypted).is_some()) { encrypted } else { plain };
        let mut servers = Self {
            scheme,
            nodes: Vec::new(),
            username: values.text("username").map(str::to_owned),
            password: values.text("password").map(str::to_owned),
            path: None,
            tls: (scheme == encrypted).then(|| values.tls_files()),
            next_node: AtomicUsize::new(0),
        };
        let Some(urls) = urls.iter().map(|url| after_scheme(url, scheme)).collect::<Option<Vec<_>>>() else {
            let reason = format!(
                "start all URLs with {}:// or all with {}://, and percent-encode any comma or space in them",
                plain.name, encrypted.name
            );
            return Err(OptionError::new("url", reason));
        };
        for url in urls {
            servers.add(url).map_err(|reason| OptionError::new("url", reason))?;
        }
        values.check_tls(servers.tls.is_some())?;
        Ok(servers)
    }

    fn add(&mut self, url: &str) -> Result<(), Reason> {
        let (login, rest) = url.rsplit_once('@').unwrap_or(("", url));
        let (username, password) = login.split_once(':').unwrap_or((login, ""));
        if rest.contains(['?', '#']) {
            return Err("a query or a fragment has no effect; use the keys of this section instead".into());
        }
        let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
        let node = Node::parse(address, self.scheme.port).ok_or("a host or a port is invalid; write HOST:PORT")?;
        if !self.nodes.contains(&node) {
            self.nodes.push(node);
        }
        merge(&mut self.username, username, "user")?;
        merge(&mut self.password, password, "password")?;
        merge(&mut self.path, path, "path")
    }

    /// Returns the nodes and the path, without credentials.
    #[must_use]
    pub fn address(&self) -> String {
        let nodes: Vec<String> = self.nodes.iter().map(Node::to_string).collect();
        let path = self.path.as_ref().map(|path| format!("/{}", path.replace('/', "%2F")));
        format!("{}://{}{}", self.scheme.name, nodes.join(","), path.unwrap_or_default())
    }

    /// Opens a connection without a timeout.
    ///
    /// # Errors
    /// The node is unreachable or untrusted.
    pub async fn dial(&self, node: &Node) -> Result<Box<dyn Stream>, SendError> {
        let connecting = async { Dialer::new(self.tls.as_ref())?.connect(&node.host, node.port).await };
        connecting.await.map_err(|error| SendError::from(&error))
    }

    /// Returns the first connection that opens. Each call starts with the node after the last one, because a node that
    /// is cut off from its cluster may still accept connections.
    ///
    /// # Errors
    /// No node works. A denial takes precedence over other errors.
    pub async fn connect_to_any<T, F>(&self, open: impl Fn(Node) -> F) -> Result<T, SendError>
    where
        F: Future<Output = Result<T, SendError>>,
    {
        let mut error = SendError::new(ErrorKind::Unreachable, "the sink has no URL");
        for _ in &self.nodes {
            let node = &self.nodes[self.next_node.fetch_add(1, Ordering::Relaxed) % self.nodes.len()];
            match node.answer_within(CONNECT_TIMEOUT, open(node.clone())).await {
                Ok(connection) => return Ok(connection),
                Err(_) if error.kind == ErrorKind::Denied => {}
                Err(latest) => error = latest,
            }
        }
        Err(error)
    }

    /// Returns a warning if the traffic leaves the machine unencrypted.
    #[must_use]
    pub fn exposure(&self, encrypted: Scheme) -> Option<Finding> {
        let is_exposed = self.tls.is_none() && !self.nodes.iter().all(|node| is_loopback(&node.host));
        let remedy = format!("use {}://", encrypted.name);
        is_exposed.then(|| unsafe_setting("sink", "events and credentials may travel unencrypted", &remedy))
    }
}

impl Node {
    /// Parses `HOST` or `HOST:PORT`.
    #[must_use]
    pub fn parse(address: &str, default_port: u16) -> Option<Self> {
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port > 0)?),
            None => (address, default_port),
        };
        let is_name = !host.is_empty() && host.chars().all(|ch| ch.is_ascii_alphanumeric() || "-._".contains(ch));
        let is_ipv6 = format!("{host}:{port}").parse::<std::net::SocketAddrV6>().is_ok();
        (is_name || is_ipv6).then(|| Self { host: host.to_owned(), port })
    }

    /// Waits for an operation on this node.
    ///
    /// # Errors
    /// It fails, or takes so long that the connection counts as lost.
    pub async fn answer_within<T>(
        &self,
        limit: Duration,
        operation: impl Future<Output = Result<T, SendError>>,
    ) -> Result<T, SendError> {
        let late = |_| {
            SendError::new(ErrorKind::Unreachable, format!("{self} did not answer within {limit:?}"))
                .hint("check the server and the network, and whether that port uses TLS")
        };
        tokio::time::timeout(limit, operation).await.map_err(late)?
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// Returns whether a URL's host is this machine.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn after_scheme(url: &str, scheme: Scheme) -> Option<&str> {
    let (name, rest) = url.split_once("://")?;
    name.eq_ignore_ascii_case(scheme.name).then_some(rest)
}

/// Stores a part of a URL, which must agree with the other URLs and keys.
fn merge(known: &mut Option<String>, encoded: &str, part: &str) -> Result<(), Reason> {
    let value = percent_decode_str(encoded).decode_utf8();
    let value = value.map_err(|_| format!("the {part} is not UTF-8 once it is decoded; write % as %25"))?;
    if !value.is_empty() && *known.get_or_insert_with(|| value.to_string()) != value {
        let what = format!("another URL or key has a different {part}");
        return Err(Problem::new(codes::CONFIG_CONFLICT, what).hint("give only one").into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Servers, OptionError> {
        Servers::parse(&[("url", url)].into(), Scheme { name: "a", port: 1 }, Scheme { name: "as", port: 2 })
    }

    #[test]
    fn nodes_share_their_credentials_and_their_path() {
        let servers = parse("as://u:p/@:%2C@one/%2f, AS://[::1]:7\nas://[::1]").unwrap();
        assert_eq!(servers.address(), "as://one:2,[::1]:7,[::1]:2/%2F");
        assert_eq!([servers.username, servers.password], [Some("u".into()), Some("p/@:,".into())]);
    }

    #[test]
    fn errors_quote_no_part_of_a_url() {
        for url in ["hunter", "a://u:hunter", "a://u:1,hunter@h", "a://h?hunter", "a://h,as://h", "a://h/1,a://h/2"] {
            assert!(parse(url).is_err_and(|error| !error.to_string().contains("hunter")), "{url}");
        }
    }
}
