//! Replication sessions: connections to a walsender that run replication commands and stream the WAL.
//!
//! tokio-postgres has no replication mode, so this module implements the protocol, with the same connection rules as
//! SQL sessions. [`socket`] connects and negotiates TLS, [`authentication`] logs in, and [`reader`] splits the incoming
//! bytes into messages. This module does not interpret the content of the stream.
//!
//! The sources are "Message Flow" and "Streaming Replication Protocol" in PostgreSQL's manual.

mod authentication;
pub(crate) mod message;
pub(crate) mod reader;

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use message::{Message, Row, tag};
use postgres_protocol::message::frontend;
use reader::MessageReader;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use walpost_core::position::{SystemIdentifier, Timeline};
use walpost_core::wal::startup::{Switch, parse_history};

use crate::client::connection::attempt::Attempt;
use crate::client::connection::{ConnectionSettings, Endpoint, TEXT_FORMS, attempt};
use crate::client::error::{Error, Phase};
use crate::client::socket::{self, Connected, Socket, TransactionBoundary};
use crate::client::sql::pooled::set_all;

/// Disables the timeouts that would end a slow but healthy stream.
const NO_TIMEOUTS: &str = "-c statement_timeout=0 -c lock_timeout=0";

/// An authenticated replication session. Dropping it closes the connection.
pub(crate) struct Session {
    pub(crate) incoming: Incoming,
    pub(crate) outgoing: Outgoing,
    /// Whether the connection uses TCP loopback on Linux.
    pub(crate) is_loopback: bool,
    pub(crate) boundary: TransactionBoundary,
}

/// The read half of a session.
pub(crate) type Incoming = MessageReader<ReadHalf<Box<dyn Socket>>>;

/// The write half of a session.
pub(crate) struct Outgoing(WriteHalf<Box<dyn Socket>>);

impl Session {
    /// Opens a session within the connect timeout. `options` are appended to the standard server options.
    pub(crate) async fn connect(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        options: &str,
    ) -> Result<Self, Error> {
        let opened =
            within(settings.connect_timeout(), Phase::Connecting, Self::open(settings, endpoint, options)).await;
        opened.map_err(|error| error.with_servers(settings, std::slice::from_ref(endpoint)))
    }

    /// Like [`connect`](Self::connect), for callers that apply their own timeout.
    pub(crate) async fn open(settings: &ConnectionSettings, endpoint: &Endpoint, options: &str) -> Result<Self, Error> {
        let settings = &settings.with_current_login();
        attempt::connect(settings, endpoint, |attempt| Self::open_once(settings, endpoint, options, attempt)).await
    }

    async fn open_once(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        options: &str,
        attempt: Attempt,
    ) -> Result<Self, Error> {
        let boundary = TransactionBoundary::default();
        let Connected { socket, certificate_hash, is_loopback, .. } =
            socket::connect(settings, endpoint, &attempt, Some(boundary.clone())).await?;
        let (incoming, outgoing) = tokio::io::split(socket);
        let mut session =
            Self { incoming: MessageReader::new(incoming), outgoing: Outgoing(outgoing), is_loopback, boundary };
        let all_options = server_options(settings, options);
        let parameters = [
            ("user", settings.user()),
            ("database", settings.database()),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
            ("application_name", settings.application_name()),
            ("options", &all_options),
        ];
        session.outgoing.send(Phase::Connecting, |into| frontend::startup_message(parameters, into)).await?;
        authentication::log_in(&mut session, settings, attempt.password(), certificate_hash).await?;
        session.read_result(Phase::Connecting).await?;
        if endpoint.is_pooler {
            // PgBouncer resets DateStyle, TimeZone and IntervalStyle to the database's defaults, which would change the
            // text of streamed values. It never lends the backend of a replication connection to another client.
            let calls = set_all(&own_options(options), false);
            session.command(&format!("SELECT {calls}"), settings.connect_timeout()).await?;
        }
        Ok(session)
    }

    /// Runs a command and returns its row; no command returns more than one. The session is unusable after an error.
    pub(crate) async fn command(&mut self, command: &str, limit: Duration) -> Result<Row, Error> {
        within(limit, Phase::Starting, async {
            self.outgoing.send(Phase::Starting, |into| frontend::query(command, into)).await?;
            self.read_result(Phase::Starting).await
        })
        .await
    }

    /// Runs a streaming command and waits for the server's CopyBothResponse.
    pub(crate) async fn start_streaming(&mut self, command: &str) -> Result<(), Error> {
        self.outgoing.send(Phase::Starting, |into| frontend::query(command, into)).await?;
        match self.incoming.next(Phase::Starting).await? {
            Message { tag: tag::COPY_BOTH_RESPONSE, .. } => Ok(()),
            other => Err(other.unexpected(Phase::Starting)),
        }
    }

    /// Reads until the server is ready for the next command, and returns the result row.
    async fn read_result(&mut self, phase: Phase) -> Result<Row, Error> {
        let mut row = Row::new();
        loop {
            let message = self.incoming.next(phase).await?;
            match message.tag {
                tag::READY_FOR_QUERY => return Ok(row),
                tag::DATA_ROW => row = message.row().ok_or_else(|| message.malformed(phase))?,
                tag::BACKEND_KEY_DATA | tag::ROW_DESCRIPTION | tag::COMMAND_COMPLETE => {}
                _ => return Err(message.unexpected(phase)),
            }
        }
    }
}

impl Outgoing {
    /// Sends a message without a body that ends the stream or the session (CopyDone or Terminate).
    pub(crate) async fn send_closing(&mut self, message: fn(&mut BytesMut)) -> Result<(), Error> {
        self.send(Phase::Streaming, |into| {
            message(into);
            Ok(())
        })
        .await
    }

    /// Sends the bytes that `encode` writes. Not cancel-safe.
    pub(crate) async fn send(
        &mut self,
        phase: Phase,
        encode: impl FnOnce(&mut BytesMut) -> io::Result<()>,
    ) -> Result<(), Error> {
        let mut bytes = BytesMut::new();
        encode(&mut bytes).map_err(|error| Error::Protocol { phase, reason: error.to_string() })?;
        self.0.write_all(&bytes).await.map_err(|error| Error::from_socket(error, phase))?;
        self.0.flush().await.map_err(|error| Error::from_socket(error, phase))
    }
}

/// Joins the configured server options, the standard replication options and `more`. Later options take precedence.
pub(crate) fn server_options(settings: &ConnectionSettings, more: &str) -> String {
    settings.options_with(&own_options(more))
}

fn own_options(more: &str) -> String {
    format!("{TEXT_FORMS} {NO_TIMEOUTS} {more}")
}

/// Awaits `work`, or returns [`Error::Deadline`] if it takes longer than `after`.
pub(crate) async fn within<T>(
    after: Duration,
    phase: Phase,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::time::timeout(after, work).await.unwrap_or(Err(Error::Deadline { phase, after }))
}

/// Reads the system identifier and the current timeline with `IDENTIFY_SYSTEM`.
pub(crate) async fn identify_system(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
) -> Result<(SystemIdentifier, Timeline), Error> {
    let mut session = Session::connect(settings, endpoint, "").await?;
    let row = session.command("IDENTIFY_SYSTEM", settings.connect_timeout()).await?;
    let system = row.first().and_then(|text| text.parse().ok()).map(SystemIdentifier);
    let timeline = row.get(1).and_then(|text| text.parse().ok()).map(Timeline);
    system
        .zip(timeline)
        .ok_or_else(|| Error::Unexpected { what: "the result of IDENTIFY_SYSTEM", value: row.join(", ") })
}

/// Returns the history of `timeline`, or `None` if the history file is missing or malformed.
///
/// This is a replication command, so it needs the same privileges as the stream and also shows whether a stream can be
/// opened. Timeline 1 has no history file, so for it the function only tests the session.
///
/// # Errors
/// A replication session cannot be opened, or the command fails.
pub(crate) async fn timeline_history(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
    timeline: Timeline,
) -> Result<Option<Vec<Switch>>, Error> {
    let mut session = Session::connect(settings, endpoint, "").await?;
    if timeline == Timeline(1) {
        // A pooler may accept the login, but it does not support this command.
        return session.command("IDENTIFY_SYSTEM", settings.connect_timeout()).await.map(|_| Some(Vec::new()));
    }
    match session.command(&format!("TIMELINE_HISTORY {}", timeline.0), settings.connect_timeout()).await {
        Ok(row) => Ok(row.get(1).and_then(|content| parse_history(content))),
        // undefined_file: the history file was removed from pg_wal. The startup check rejects an unknown history.
        Err(error) if error.sqlstate() == Some("58P01") => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_options_override_configured_ones() {
        let settings = ConnectionSettings::new(Endpoint::new("h", 1), "u", "d").with_options("-c DateStyle=German");
        let options = server_options(&settings, "-c wal_sender_timeout=30000");
        assert!(options.starts_with("-c DateStyle=German -c DateStyle=ISO "), "{options}");
        assert!(options.ends_with(" -c wal_sender_timeout=30000"), "{options}");
        for value in
            ["IntervalStyle=postgres", "bytea_output=hex", "extra_float_digits=1", "lc_monetary=C", "TimeZone=UTC"]
        {
            assert!(options.contains(value), "{options}");
        }
    }
}
