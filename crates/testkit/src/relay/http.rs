//! A minimal HTTP client for the relay's endpoints.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The timeout for connecting and for each read.
const TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The status line and headers, in lower case.
    pub head: String,
    /// The body.
    pub body: String,
}

/// Sends a request and reads the response until the server closes the connection.
///
/// # Errors
///
/// Fails if the server does not respond in time, or the response is not HTTP.
pub fn ask(address: SocketAddr, method: &str, path: &str) -> io::Result<Answer> {
    ask_with(address, method, path, &[&format!("Host: {address}")])
}

/// Like [`ask`], with exactly these header lines.
///
/// # Errors
///
/// The same as for [`ask`].
pub fn ask_with(address: SocketAddr, method: &str, path: &str, headers: &[&str]) -> io::Result<Answer> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    write!(stream, "{method} {path} HTTP/1.1\r\n{}\r\n\r\n", headers.join("\r\n"))?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::InvalidData)?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
    Ok(Answer { status, head: head.to_lowercase(), body: body.to_owned() })
}
