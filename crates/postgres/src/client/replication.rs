//! A replication session: a connection to a walsender, which takes commands and can be made to stream.
//!
//! tokio-postgres has no such mode, so the protocol is spoken here, by the rules of the ordinary session: [`socket`] connects and encrypts,
//! [`authentication`] logs in, [`reader`] cuts what comes into messages. Nothing here knows what a stream carries.
//!
//! "Message Flow" and "Streaming Replication Protocol" in PostgreSQL's manual are the sources.

mod authentication;
mod low_water;
pub(crate) mod message;
pub(crate) mod reader;
pub(crate) mod socket;

use std::io;
use std::time::Duration;

use bytes::BytesMut;
pub(crate) use low_water::Chatter;
use message::{Message, Row, tag};
use postgres_protocol::message::frontend;
use reader::Reader;
use socket::{Connected, Socket};
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use walpost_core::position::{SystemIdentifier, Timeline};
use walpost_core::wal::startup::{Switch, parse_history};

use crate::client::connection::attempt::Attempt;
use crate::client::connection::{ConnectionSettings, Endpoint, TEXT_FORMS, attempt};
use crate::client::error::{Error, Phase};

/// The settings that would end a stream which is only slow.
const NO_TIMEOUTS: &str = "-c statement_timeout=0 -c lock_timeout=0";

/// A session that is logged in. Dropping it cuts the connection.
pub(crate) struct Session {
    pub(crate) incoming: Incoming,
    pub(crate) outgoing: Outgoing,
    /// Whether it goes by Linux's TCP to this machine.
    pub(crate) is_loopback: bool,
    pub(crate) chatter: Chatter,
}

/// What the server says.
pub(crate) type Incoming = Reader<ReadHalf<Box<dyn Socket>>>;

/// What it is told.
pub(crate) struct Outgoing(WriteHalf<Box<dyn Socket>>);

impl Session {
    /// Opens a session for commands, within the connect timeout; `options` are added to ours.
    pub(crate) async fn connect(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        options: &str,
    ) -> Result<Self, Error> {
        let opened =
            within(settings.connect_timeout(), Phase::Connecting, Self::open(settings, endpoint, options)).await;
        opened.map_err(|error| error.of_servers(settings, std::slice::from_ref(endpoint)))
    }

    /// The same for whoever keeps a deadline of their own.
    pub(crate) async fn open(settings: &ConnectionSettings, endpoint: &Endpoint, options: &str) -> Result<Self, Error> {
        attempt::connect(settings, endpoint, |attempt| Self::open_once(settings, endpoint, options, attempt)).await
    }

    async fn open_once(
        settings: &ConnectionSettings,
        endpoint: &Endpoint,
        options: &str,
        attempt: Attempt,
    ) -> Result<Self, Error> {
        let chatter = Chatter::default();
        let Connected { socket, certificate_hash, is_loopback, .. } =
            socket::connect(settings, endpoint, &attempt, Some(chatter.clone())).await?;
        let (incoming, outgoing) = tokio::io::split(socket);
        let mut session = Self { incoming: Reader::new(incoming), outgoing: Outgoing(outgoing), is_loopback, chatter };
        let options = server_options(settings, options);
        let parameters = [
            ("user", settings.user()),
            ("database", settings.database()),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
            ("application_name", settings.application_name()),
            ("options", &options),
        ];
        session.outgoing.send(Phase::Connecting, |into| frontend::startup_message(parameters, into)).await?;
        authentication::log_in(&mut session, settings, attempt.password(), certificate_hash).await?;
        session.answer(Phase::Connecting).await?;
        Ok(session)
    }

    /// Runs a command and answers its row; none has more than one. After an error the session is of no more use.
    pub(crate) async fn command(&mut self, command: &str, limit: Duration) -> Result<Row, Error> {
        within(limit, Phase::Starting, async {
            self.outgoing.send(Phase::Starting, |into| frontend::query(command, into)).await?;
            self.answer(Phase::Starting).await
        })
        .await
    }

    /// Runs a command that makes the server stream, up to its consent.
    pub(crate) async fn start_streaming(&mut self, command: &str) -> Result<(), Error> {
        self.outgoing.send(Phase::Starting, |into| frontend::query(command, into)).await?;
        match self.incoming.next(Phase::Starting).await? {
            Message { tag: tag::COPY_BOTH_RESPONSE, .. } => Ok(()),
            other => Err(other.out_of_place(Phase::Starting)),
        }
    }

    /// Reads until the server is ready for the next command.
    async fn answer(&mut self, phase: Phase) -> Result<Row, Error> {
        let mut row = Row::new();
        loop {
            let message = self.incoming.next(phase).await?;
            match message.tag {
                tag::READY_FOR_QUERY => return Ok(row),
                tag::DATA_ROW => row = message.row().ok_or_else(|| message.malformed(phase))?,
                tag::BACKEND_KEY_DATA | tag::ROW_DESCRIPTION | tag::COMMAND_COMPLETE => {}
                _ => return Err(message.out_of_place(phase)),
            }
        }
    }
}

impl Outgoing {
    /// Sends a message of a stream's end, which has no content.
    pub(crate) async fn say(&mut self, message: fn(&mut BytesMut)) -> Result<(), Error> {
        self.send(Phase::Streaming, |into| {
            message(into);
            Ok(())
        })
        .await
    }

    /// Sends what `encode` writes. Not cancel-safe.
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

/// The operator's options for the server, those of every replication session, and `more`. The last win.
pub(crate) fn server_options(settings: &ConnectionSettings, more: &str) -> String {
    settings.options_with(&format!("{TEXT_FORMS} {NO_TIMEOUTS} {more}"))
}

/// What `work` comes to, unless it takes too long.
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

/// Asks the server which timelines its current one descends from.
///
/// A replication command, so it needs the same privileges as the stream; it also shows whether a stream can be opened at all.
/// Timeline 1 has no ancestors and no history file, so only the session is tried.
///
/// # Errors
/// No replication session can be had.
pub async fn timeline_history(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
    timeline: Timeline,
) -> Result<Option<Vec<Switch>>, Error> {
    let mut session = Session::connect(settings, endpoint, "").await?;
    if timeline == Timeline(1) {
        // A pooler may let anybody in, and knows no such command.
        return session.command("IDENTIFY_SYSTEM", settings.connect_timeout()).await.map(|_| Some(Vec::new()));
    }
    match session.command(&format!("TIMELINE_HISTORY {}", timeline.0), settings.connect_timeout()).await {
        Ok(row) => Ok(row.get(1).and_then(|content| parse_history(content))),
        // undefined_file: it was removed from pg_wal. The history is unknown, and the comparison refuses.
        Err(error) if error.sqlstate() == Some("58P01") => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_session_settings_come_last_so_that_they_win() {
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
