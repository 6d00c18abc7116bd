//! Manages connectors and their tasks through Kafka Connect's REST API.
//!
//! The HTTP client is minimal: it sends one request per connection and reads the response until the connection closes.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use serde_json::{Map, Value, json};

use super::Debezium;
use crate::servers::wait::Patience;
use crate::servers::{Error, Result};

/// The timeout for one response. A single request may validate and start a connector.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// The state of a connector's only task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// The task does not exist yet, or Connect has not reported it.
    Absent,
    /// The task has started, which does not mean that it is publishing.
    Running,
    /// The task failed with this stack trace.
    Failed(String),
    /// Any other state, as Connect names it.
    Other(String),
}

/// A client for one worker's REST API. Each thread can have its own copy.
#[derive(Clone, Copy, Debug)]
pub struct Connectors {
    port: u16,
}

impl Debezium {
    /// Returns a client for the worker's connectors.
    #[must_use]
    pub fn connectors(&self) -> Connectors {
        Connectors { port: self.port }
    }
}

impl Connectors {
    /// Creates a connector with exactly this configuration, or restarts an existing one with it.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with Connect's error message if it rejects the configuration.
    pub fn put<K: AsRef<str>, V: AsRef<str>>(&self, name: &str, configuration: &[(K, V)]) -> Result<()> {
        let pairs = configuration.iter().map(|(key, value)| (key.as_ref().to_owned(), json!(value.as_ref())));
        let body = Value::Object(pairs.collect::<Map<_, _>>()).to_string();
        self.call("PUT", &format!("/connectors/{name}/config"), &body).map(drop)
    }

    /// Stops and deletes a connector, but keeps its offsets.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the connector does not exist.
    pub fn remove(&self, name: &str) -> Result<()> {
        self.call("DELETE", &format!("/connectors/{name}"), "").map(drop)
    }

    /// Returns the offsets that have been flushed for a connector.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the connector does not exist.
    pub fn offsets(&self, name: &str) -> Result<Value> {
        self.call("GET", &format!("/connectors/{name}/offsets"), "")
    }

    /// Returns the current state of the connector's task.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the connector does not exist.
    pub fn task(&self, name: &str) -> Result<Task> {
        let status = self.call("GET", &format!("/connectors/{name}/status"), "")?;
        // The connector itself may have failed before it had a task.
        let task = status.pointer("/tasks/0").or_else(|| {
            status.pointer("/connector").filter(|connector| connector.get("state") == Some(&json!("FAILED")))
        });
        let Some(task) = task else { return Ok(Task::Absent) };
        let text = |key: &str| task.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        Ok(match text("state").as_str() {
            "RUNNING" => Task::Running,
            "FAILED" => Task::Failed(text("trace")),
            other => Task::Other(other.to_owned()),
        })
    }

    /// Waits until the connector's task is running or has failed.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if neither happens within `limit`.
    pub fn wait_for_task(&self, name: &str, limit: Duration) -> Result<Task> {
        let deadline = Patience::of(limit);
        loop {
            let task = self.task(name)?;
            if matches!(task, Task::Running | Task::Failed(_)) {
                return Ok(task);
            }
            deadline.pause(&format!("the task of connector {name} (currently {task:?})"))?;
        }
    }

    fn call(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        let doing = format!("call {method} {path} on Kafka Connect");
        let response = self.exchange(method, path, body).map_err(Error::io(&doing))?;
        let malformed = || Error::Malformed { what: "the response from Kafka Connect", text: response.clone() };
        let (head, content) = response.split_once("\r\n\r\n").ok_or_else(malformed)?;
        let status = head.split_whitespace().nth(1).ok_or_else(malformed)?;
        if !status.starts_with('2') {
            return Err(Error::Refused { doing: format!("cannot {doing}"), answer: error_message(content) });
        }
        if content.is_empty() { Ok(Value::Null) } else { serde_json::from_str(content).map_err(|_| malformed()) }
    }

    fn exchange(&self, method: &str, path: &str, body: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        // With HTTP/1.0 the response is not chunked, and ends when the connection closes.
        let head = format!(
            "{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes())?;
        stream.write_all(body.as_bytes())?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }
}

/// Extracts the error message from an error response.
fn error_message(content: &str) -> String {
    let parsed: Option<Value> = serde_json::from_str(content).ok();
    let error_message = parsed.as_ref().and_then(|body| body.get("message")).and_then(Value::as_str);
    error_message.unwrap_or(content).to_owned()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::net::TcpListener;
    use std::thread::{JoinHandle, spawn};

    use super::*;

    /// Starts a fake Connect that sends one (status, body) response per connection. The thread returns the requests
    /// that it received.
    ///
    /// The real one takes half a minute to start and is a 41 MB download. `cargo xtask handover` covers starting,
    /// stopping and killing it.
    fn fake_connect(responses: &'static [(&str, &str)]) -> (Connectors, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let serve = move |(status, content): &(&str, &str)| {
            let (mut stream, _) = listener.accept().unwrap();
            let received = read_request(&mut stream);
            write!(stream, "HTTP/1.1 {status}\r\n\r\n{content}").unwrap();
            received
        };
        (Connectors { port }, spawn(move || responses.iter().map(serve).collect()))
    }

    /// The first line of a request, and its body.
    fn read_request(stream: &mut TcpStream) -> String {
        let mut lines = BufReader::new(stream);
        let (mut first, mut length) = (String::new(), 0);
        lines.read_line(&mut first).unwrap();
        loop {
            let mut line = String::new();
            lines.read_line(&mut line).unwrap();
            match line.trim_end().split_once(": ") {
                Some(("Content-Length", value)) => length = value.parse().unwrap(),
                Some(_) => {}
                None => break,
            }
        }
        let mut body = vec![0; length];
        lines.read_exact(&mut body).unwrap();
        format!("{} {}", first.trim_end(), String::from_utf8(body).unwrap())
    }

    #[test]
    fn sends_exact_configuration_and_reports_rejection() {
        let (connectors, received) = fake_connect(&[
            ("201 Created", r#"{"name":"good"}"#),
            ("400 Bad Request", r#"{"error_code":400,"message":"no.where is unknown"}"#),
            ("204 No Content", ""),
        ]);
        connectors.put("good", &[("connector.class", "some.where")]).unwrap();
        let error = connectors.put("bad", &[("connector.class", "no.where")]).unwrap_err().to_string();
        assert!(error.contains("no.where is unknown"), "{error}");
        connectors.remove("good").unwrap();
        let expected = [
            r#"PUT /connectors/good/config HTTP/1.0 {"connector.class":"some.where"}"#,
            r#"PUT /connectors/bad/config HTTP/1.0 {"connector.class":"no.where"}"#,
            "DELETE /connectors/good HTTP/1.0 ",
        ];
        assert_eq!(received.join().unwrap(), expected);
    }

    #[test]
    fn waits_until_task_runs_or_fails() {
        const ABSENT: (&str, &str) = ("200 OK", r#"{"connector":{"state":"RUNNING"},"tasks":[]}"#);
        const RESTARTING: (&str, &str) =
            ("200 OK", r#"{"connector":{"state":"RUNNING"},"tasks":[{"state":"RESTARTING"}]}"#);
        const RUNNING: (&str, &str) = ("200 OK", r#"{"connector":{"state":"RUNNING"},"tasks":[{"state":"RUNNING"}]}"#);
        const FAILED: (&str, &str) = ("200 OK", r#"{"connector":{"state":"FAILED","trace":"at x"},"tasks":[]}"#);
        let (connectors, received) = fake_connect(&[ABSENT, RESTARTING, RUNNING, FAILED]);
        assert_eq!(connectors.wait_for_task("c", RESPONSE_TIMEOUT).unwrap(), Task::Running);
        assert_eq!(connectors.wait_for_task("c", RESPONSE_TIMEOUT).unwrap(), Task::Failed("at x".to_owned()));
        assert_eq!(received.join().unwrap(), ["GET /connectors/c/status HTTP/1.0 "; 4]);
    }

    #[test]
    fn extracts_message_from_error_response() {
        assert_eq!(error_message(r#"{"error_code":400,"message":"no such thing"}"#), "no such thing");
        assert_eq!(error_message("<html>"), "<html>");
    }
}
