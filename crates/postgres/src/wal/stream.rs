//! Implements core's [`Source`] port with one of two engines: walpost's [`native`] one, or the [`library`] fallback.
//!
//! Neither engine detects a silent server. Core's session does that, because it tracks the time.

mod library;
mod native;
mod slot_poller;

use std::time::Duration;

use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};
use crate::client::identifier::{SlotName, quote_identifier};
use crate::client::replication::within;

/// The time limit for closing a stream cleanly.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The implementation that reads the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// walpost's own implementation.
    Native,
    /// The `pgwire-replication` crate.
    Library,
}

/// What to stream and from where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamSettings {
    slot: SlotName,
    publications: Vec<String>,
    start: Lsn,
    acknowledged: Lsn,
    wal_sender_timeout: Duration,
    engine: Engine,
    has_transaction_timeout: bool,
    /// Whether the native engine asks for large transactions before they commit.
    pub(super) is_streaming: bool,
    /// Whether the native engine asks for logical messages.
    wants_messages: bool,
}

impl StreamSettings {
    /// PostgreSQL's default. The server drops the connection after this long without a message from the client.
    pub(crate) const DEFAULT_WAL_SENDER_TIMEOUT: Duration = Duration::from_secs(60);

    /// Creates settings that stream the publications from `start`. The first status update confirms `acknowledged`.
    ///
    /// `acknowledged` must be the durable checkpoint or the slot's confirmed position, and never a later position.
    #[must_use]
    pub fn new(slot: SlotName, publications: Vec<String>, start: Lsn, acknowledged: Lsn) -> Self {
        Self {
            slot,
            publications,
            start,
            acknowledged,
            wal_sender_timeout: Self::DEFAULT_WAL_SENDER_TIMEOUT,
            engine: Engine::Native,
            has_transaction_timeout: false,
            is_streaming: false,
            wants_messages: true,
        }
    }

    /// Sets `wal_sender_timeout` for this stream. The relay's own timeout for a silent server must exceed half of it.
    #[must_use]
    pub fn with_wal_sender_timeout(mut self, timeout: Duration) -> Self {
        self.wal_sender_timeout = timeout;
        self
    }

    /// Sets the engine.
    #[must_use]
    pub fn with_engine(mut self, engine: Engine) -> Self {
        self.engine = engine;
        self
    }

    /// Sets the server's `server_version_num`. From PostgreSQL 17 on, the stream turns `transaction_timeout` off,
    /// because the walsender decodes each transaction inside one of its own.
    #[must_use]
    pub fn with_server_version(mut self, version: i32) -> Self {
        self.has_transaction_timeout = version >= 170_000;
        self
    }

    /// Sets whether the server sends logical messages, which any role can emit in any size.
    #[must_use]
    pub fn with_messages(mut self, wants_messages: bool) -> Self {
        self.wants_messages = wants_messages;
        self
    }

    fn server_options(&self) -> String {
        let transaction_timeout = if self.has_transaction_timeout { "-c transaction_timeout=0 " } else { "" };
        format!("{transaction_timeout}-c wal_sender_timeout={}", self.wal_sender_timeout.as_millis())
    }

    /// Quotes the names, because the server lowercases unquoted names and splits them at commas.
    fn quoted_publications(&self) -> impl Iterator<Item = String> {
        self.publications.iter().map(|name| quote_identifier(name))
    }
}

/// An open replication stream. Dropping it aborts the connection; [`finish_within`](Self::finish_within) closes it
/// cleanly.
pub struct Stream(EngineStream);

enum EngineStream {
    Native(Box<native::Stream>),
    Library(Box<library::Stream>),
}

impl Stream {
    /// Connects to the server and starts streaming, which acquires the slot.
    ///
    /// The connect timeout covers connecting, TLS, authentication and START_REPLICATION.
    ///
    /// The server does not check that the publications exist. PostgreSQL 14 to 17 end the stream at the first change,
    /// and 18 sends nothing and only reports it in the server log. Call [`crate::admin::inspect::publications`] first.
    ///
    /// # Errors
    /// The server is unreachable or returned an error; see [`Error::class`].
    pub async fn connect(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        settings: &StreamSettings,
    ) -> Result<Self, Error> {
        // Behind a pooler, a query must pin the text formats, and the library cannot send one.
        if settings.engine == Engine::Library && !endpoint.is_pooler && library::can_connect(connection, endpoint) {
            let stream = library::Stream::connect(connection, endpoint, settings).await?;
            return Ok(Self(EngineStream::Library(stream.into())));
        }
        let stream = native::Stream::connect(connection, endpoint, settings).await?;
        Ok(Self(EngineStream::Native(stream.into())))
    }

    /// Closes the stream cleanly, after waiting until the server has processed the last confirmation.
    ///
    /// Writing the status update is not enough, because a walsender that is busy sending would notice the closed socket
    /// before it reads the update.
    ///
    /// # Errors
    /// `timeout` expired, or the stream had already ended. The server may not have received the last confirmation.
    pub async fn finish_within(self, timeout: Duration) -> Result<(), Error> {
        match self.0 {
            EngineStream::Native(mut stream) => within(timeout, Phase::Streaming, stream.finish(timeout / 10)).await,
            EngineStream::Library(mut stream) => within(timeout, Phase::Streaming, stream.finish()).await,
        }
    }
}

impl Source for Stream {
    type Error = Error;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        match &mut self.0 {
            EngineStream::Native(stream) => stream.next_frames(into).await,
            EngineStream::Library(stream) => stream.next_frames(into).await,
        }
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Error> {
        match &mut self.0 {
            EngineStream::Native(stream) => stream.confirm(status),
            EngineStream::Library(stream) => stream.confirm(status),
        }
        Ok(())
    }

    async fn finish(self) {
        if let Err(error) = self.finish_within(FINISH_TIMEOUT).await {
            tracing::warn!(
                code = "confirmation_unsent",
                %error,
                "the last confirmation may not have reached the server, which would then resend the changes since the \
                 previous confirmation"
            );
        }
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}
