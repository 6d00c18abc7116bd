//! What the clients of the test servers share.

use std::io::{self, BufRead, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use percent_encoding::percent_decode;
use tokio::runtime::{Builder, Handle};

use super::{Message, PASSWORD, USER};
use crate::consumer::Received;
use crate::failure::Error;
use crate::servers::Patience;

const LIMIT: Duration = Duration::from_secs(60);

/// How long a read waits for its first record.
pub(super) const READ_WAIT: Duration = Duration::from_millis(100);

/// The result of any client library.
pub(super) type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// It has its own thread, so that the clients answer heartbeats between calls.
pub(super) static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime starts");
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
});

/// Runs an operation of an asynchronous client.
pub(super) fn call<T>(operation: impl Future<Output = Outcome<T>>) -> Result<T, Error> {
    RUNTIME.block_on(async { tokio::time::timeout(LIMIT, operation).await? }).map_err(failed)
}

/// Repeats an operation until the server has started or has elected a leader.
pub(super) fn retry<T>(mut operation: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    let patience = Patience::of(LIMIT);
    loop {
        match operation() {
            Ok(value) => return Ok(value),
            Err(error) => patience.pause(&format!("an end of this error: {error}"))?,
        }
    }
}

/// Returns a publisher that sends on its own thread, because its caller may be asynchronous.
pub(super) fn publisher(
    mut send: impl FnMut(String, String) -> Result<(), Error> + Send + 'static,
) -> super::Publisher {
    let (sender, queue) = mpsc::channel();
    thread::spawn(move || queue.into_iter().try_for_each(|(topic, payload)| send(topic, payload)));
    Box::new(move |topic, payload| sender.send((topic.to_owned(), payload.to_owned())).map_err(failed))
}

pub(super) fn failed(error: impl std::fmt::Display) -> Error {
    Error::Undone(format!("a request to the destination failed: {error}"))
}

/// Sends an HTTP request, and returns the status and the body. Each of the `headers` ends with a line break.
pub(super) fn http(port: u16, method_and_path: &str, headers: &str, body: &str) -> Result<(u16, String), Error> {
    let exchange = || -> Outcome<(u16, String)> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(LIMIT))?;
        let head = format!("{method_and_path} HTTP/1.0\r\nhost: 127.0.0.1:{port}\r\ncontent-length: {}", body.len());
        stream.write_all(format!("{head}\r\n{headers}\r\n{body}").as_bytes())?;
        read_response(BufReader::new(stream))
    };
    exchange().map_err(failed)
}

/// The emulator of Pub/Sub keeps even a connection of HTTP/1.0 open, so the body ends at its stated length.
fn read_response(mut stream: impl BufRead) -> Outcome<(u16, String)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head)? == 0 {
            return Err("the response is incomplete".into());
        }
    }
    let head = head.to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok());
    let body = io::read_to_string(stream.take(length.unwrap_or(u64::MAX)))?;
    Ok((head.split(' ').nth(1).unwrap_or_default().parse()?, body))
}

/// Returns a TOML list with the URL of each port.
pub(super) fn urls(scheme: &str, ports: &[u16]) -> String {
    let urls: Vec<_> = ports.iter().map(|port| format!("{scheme}://{USER}:{PASSWORD}@127.0.0.1:{port}")).collect();
    format!("{urls:?}")
}

/// Returns the record of a message with the `walpost-` headers.
pub(super) fn record(message: Message) -> Received {
    let Message { fields: mut headers, body } = message;
    Received {
        topic: String::from_utf8_lossy(&headers.remove("walpost-topic").unwrap_or_default()).into_owned(),
        partition: -1,
        offset: 0,
        key: headers.remove("walpost-key"),
        value: headers.remove("walpost-tombstone").is_none().then_some(body),
        headers: headers.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        timestamp_ms: None,
    }
}

/// Like [`record`], for a protocol in which the key is percent-encoded.
pub(super) fn record_with_encoded_key(message: Message) -> Received {
    let record = record(message);
    Received { key: record.key.map(|key| percent_decode(&key).collect()), ..record }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
