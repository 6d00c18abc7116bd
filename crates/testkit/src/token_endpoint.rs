//! An OAuth 2.0 token endpoint on loopback, with TLS and the client credentials grant.
//!
//! It issues unsigned JWTs, which Kafka's default OAUTHBEARER validator accepts until they expire.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod};
use serde_json::json;

use crate::clock::now_ms;
use crate::servers::Certificates;

/// A running endpoint with one client, whose id becomes the subject of the tokens.
#[derive(Debug)]
pub struct TokenEndpoint {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

/// The endpoint's behaviour, which a test may change, and its history.
#[derive(Debug, Default)]
pub struct State {
    /// The client's id.
    pub client_id: String,
    /// The client's secret.
    pub client_secret: String,
    /// The lifetime of new tokens.
    pub lifetime: Duration,
    /// Whether requests get the status 503.
    pub is_down: bool,
    /// The body of each successful request, and the token that it got.
    pub issued: Vec<(String, String)>,
    is_dropped: bool,
}

/// Returns an unsigned JWT that expires after `lifetime`.
#[must_use]
pub fn unsigned_token(subject: &str, lifetime: Duration) -> String {
    let now = now_ms().unsigned_abs() / 1000;
    let claims = json!({ "sub": subject, "iat": now, "exp": now + lifetime.as_secs() });
    let [header, claims] =
        [json!({ "alg": "none" }), claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
    format!("{header}.{claims}.")
}

impl TokenEndpoint {
    /// Starts the endpoint with the server certificate of `certificates`.
    ///
    /// # Errors
    ///
    /// If the certificate cannot be loaded, or the endpoint cannot listen on a port.
    pub fn start(
        certificates: &Certificates,
        client_id: &str,
        client_secret: &str,
        lifetime: Duration,
    ) -> io::Result<Self> {
        let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
        tls.set_certificate_chain_file(&certificates.certificate)?;
        tls.set_private_key_file(&certificates.key, SslFiletype::PEM)?;
        let (tls, listener) = (tls.build(), TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?);
        let (client_id, client_secret) = (client_id.to_owned(), client_secret.to_owned());
        let state = Arc::new(Mutex::new(State { client_id, client_secret, lifetime, ..State::default() }));
        let endpoint = Self { address: listener.local_addr()?, state: Arc::clone(&state) };
        thread::spawn(move || {
            for socket in listener.incoming().flatten().take_while(|_| !lock(&state).is_dropped) {
                // A client that fails the handshake or disconnects reports the error itself.
                let _ = tls.accept(socket).map(|stream| serve(stream, &state));
            }
        });
        Ok(endpoint)
    }

    /// Returns the value for `sasl.oauthbearer.token.endpoint.url`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("https://{}/token", self.address)
    }

    /// Returns the endpoint's state.
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for TokenEndpoint {
    fn drop(&mut self) {
        self.state().is_dropped = true;
        // The connection wakes the listener's thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Answers one request.
fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head: Vec<String> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| {
        let mut headers = head.iter().filter_map(|line| line.split_once(": "));
        headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    };
    let body = io::read_to_string(stream.by_ref().take(header("content-length").parse().unwrap_or(0)))?;
    let mut state = lock(state);
    let credentials = BASE64_STANDARD.encode(format!("{}:{}", state.client_id, state.client_secret));
    let is_grant = head.first().is_some_and(|line| line.starts_with("POST /token "))
        && header("content-type") == "application/x-www-form-urlencoded"
        && body.split('&').any(|field| field == "grant_type=client_credentials");
    let (status, response) = if state.is_down {
        ("503 Service Unavailable", json!({}))
    } else if header("authorization") != format!("Basic {credentials}") {
        ("401 Unauthorized", json!({ "error": "invalid_client" }))
    } else if !is_grant {
        ("400 Bad Request", json!({ "error": "invalid_request" }))
    } else {
        let token = unsigned_token(&state.client_id, state.lifetime);
        state.issued.push((body, token.clone()));
        ("200 OK", json!({ "access_token": token, "token_type": "Bearer", "expires_in": state.lifetime.as_secs() }))
    };
    let response = response.to_string();
    write!(stream.get_mut(), "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{response}", response.len())
}
