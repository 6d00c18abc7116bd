//! A stub of Confluent's API that serves the versions of subjects. It can require credentials and simulate outages.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod, SslVerifyMode};
use serde_json::{Value, json};

use super::Schema;
use crate::servers::{Certificates, Error, Result, ports};

/// A way in which the registry fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Nothing listens on the port, and open connections close.
    Refused,
    /// Every response has this status.
    Status(u16),
    /// Every response has this status and an HTML page, like that of a proxy.
    Html(u16),
    /// Requests get no response, even after the outage.
    Silent,
}

/// A running stub on loopback.
pub struct StubRegistry {
    address: SocketAddr,
    tls: Option<SslAcceptor>,
    state: Arc<Mutex<State>>,
    listener: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct State {
    /// The response for each version of each subject.
    subjects: BTreeMap<String, Vec<Value>>,
    authorization: Option<String>,
    last_headers: Vec<(String, String)>,
    outage: Option<Outage>,
    requests: usize,
}

impl StubRegistry {
    /// Starts a registry without TLS.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen on a port.
    pub fn start() -> Result<Self> {
        Self::start_with(None)
    }

    /// Starts a registry that requires a client certificate from the same CA as its own.
    ///
    /// # Errors
    ///
    /// Fails if the certificates cannot be loaded, or it cannot listen on a port.
    pub fn with_mutual_tls(certificates: &Certificates) -> Result<Self> {
        Self::start_with(Some(acceptor(certificates).map_err(Error::io("load the registry's certificates"))?))
    }

    fn start_with(tls: Option<SslAcceptor>) -> Result<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free()?));
        let mut registry = Self { address, tls, state: Arc::default(), listener: None };
        registry.restore()?;
        Ok(registry)
    }

    /// Returns the base URL.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    /// Adds a version to a subject, and returns the schema's ID. The subject's name must need no escape in a URL.
    pub fn register(&self, subject: &str, schema: &Schema) -> u64 {
        let mut state = lock(&self.state);
        // An ID of several bytes shows a wrong byte order.
        let id = 70_001 + state.subjects.values().map(|versions| versions.len() as u64).sum::<u64>();
        let versions = state.subjects.entry(subject.to_owned()).or_default();
        let mut version = schema.0.clone();
        (version["subject"], version["id"]) = (subject.into(), id.into());
        version["version"] = (versions.len() + 1).into();
        versions.push(version);
        id
    }

    /// Returns a header of the last request, by its name in lower case.
    #[must_use]
    pub fn last_header(&self, name: &str) -> Option<String> {
        lock(&self.state).last_headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone())
    }

    /// Responds with 401 unless a request has this `Authorization` header.
    pub fn require(&self, authorization: &str) {
        lock(&self.state).authorization = Some(authorization.to_owned());
    }

    /// Returns the number of requests so far.
    #[must_use]
    pub fn requests(&self) -> usize {
        lock(&self.state).requests
    }

    /// Starts an outage. Call [`Self::restore`] before the next one.
    pub fn fail(&mut self, outage: Outage) {
        lock(&self.state).outage = Some(outage);
        if let Some(listener) = self.listener.take_if(|_| outage == Outage::Refused) {
            // The connection wakes the listener's thread, which closes the port.
            let _ = (TcpStream::connect(self.address), listener.join());
        }
    }

    /// Ends an outage.
    ///
    /// # Errors
    ///
    /// Fails if it cannot listen on its port again.
    pub fn restore(&mut self) -> Result<()> {
        lock(&self.state).outage = None;
        if self.listener.is_none() {
            let listener = TcpListener::bind(self.address).map_err(Error::io("listen as the stub registry"))?;
            let (tls, state) = (self.tls.clone(), Arc::clone(&self.state));
            self.listener = Some(thread::spawn(move || accept(&listener, tls.as_ref(), &state)));
        }
        Ok(())
    }
}

impl Drop for StubRegistry {
    fn drop(&mut self) {
        self.fail(Outage::Refused);
    }
}

impl std::fmt::Debug for StubRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url())
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn acceptor(certificates: &Certificates) -> io::Result<SslAcceptor> {
    let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    tls.set_certificate_chain_file(&certificates.certificate)?;
    tls.set_private_key_file(&certificates.key, SslFiletype::PEM)?;
    tls.set_ca_file(&certificates.authority)?;
    tls.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
    // Without a context, OpenSSL rejects a client that resumes a session.
    tls.set_session_id_context(b"registry")?;
    Ok(tls.build())
}

fn accept(listener: &TcpListener, tls: Option<&SslAcceptor>, state: &Arc<Mutex<State>>) {
    for socket in listener.incoming().flatten().take_while(|_| lock(state).outage != Some(Outage::Refused)) {
        let (tls, state) = (tls.cloned(), Arc::clone(state));
        // A client that fails the handshake or disconnects reports the error itself.
        thread::spawn(move || match tls {
            Some(tls) => tls.accept(socket).map_or(Ok(()), |stream| serve(stream, &state)),
            None => serve(socket, &state),
        });
    }
}

/// Responds to the requests of one connection.
fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let head: Vec<_> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let mut state = lock(state);
        state.requests += usize::from(!head.is_empty());
        let (status, kind, body) = match state.outage {
            _ if head.is_empty() => return Ok(()),
            Some(Outage::Refused) => return Ok(()),
            Some(Outage::Silent) => continue,
            Some(Outage::Html(status)) => (status, "text/html", "<html><body>Please wait</body></html>".to_owned()),
            Some(Outage::Status(status)) => (status, "application/json", error(status.into()).to_string()),
            None => {
                let (status, body) = state.respond(&head);
                (status, "application/vnd.schemaregistry.v1+json", body.to_string())
            }
        };
        drop(state);
        let headers = format!("content-type: {kind}\r\ncontent-length: {}", body.len());
        stream.get_mut().write_all(format!("HTTP/1.1 {status} \r\n{headers}\r\n\r\n{body}").as_bytes())?;
    }
}

impl State {
    fn respond(&mut self, head: &[String]) -> (u16, Value) {
        let mut headers = head.iter().filter_map(|line| line.split_once(": "));
        self.last_headers = headers.clone().map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        let authorization = headers.find(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        if self.authorization.is_some() && self.authorization.as_deref() != authorization.map(|(_, value)| value) {
            return (401, error(401));
        }
        let target = head.first().and_then(|line| line.strip_prefix("GET /subjects/")?.split([' ', '?']).next());
        let Some((subject, version)) = target.and_then(|path| path.split_once("/versions/")) else {
            return (404, error(404));
        };
        let Some(versions) = self.subjects.get(subject) else { return (404, error(40_401)) };
        let found =
            versions.iter().rfind(|found| version == "latest" || version.parse().ok() == found["version"].as_u64());
        found.map_or_else(|| (404, error(40_402)), |found| (200, found.clone()))
    }
}

fn error(code: u32) -> Value {
    json!({ "error_code": code, "message": "The request failed." })
}
