//! The replication stream, for core's port, by one of two engines: [ours](native), or that of a [`library`].
//!
//! A silent server is the session's affair: it knows the time.

mod library;
mod native;
mod target;

use std::time::Duration;

use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};
use crate::client::identifier::{SlotName, quote_identifier};
use crate::client::replication::within;

/// How long a stream may take to end in good order.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// Who reads the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// Our own loop.
    Native,
    /// That of `pgwire-replication`.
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
}

impl StreamSettings {
    /// The server's own default: after so long without a word from us it gives us up.
    pub const DEFAULT_WAL_SENDER_TIMEOUT: Duration = Duration::from_secs(60);

    /// Streams the publications from `start`, and tells the server at once that everything before `acknowledged` is settled.
    ///
    /// `acknowledged` is the checkpoint that is durable, or the slot's own confirmed position: never beyond either.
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
        }
    }

    /// Sets `wal_sender_timeout` for this session. The session's own deadline on silence has to be longer than half of it.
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

    fn server_options(&self) -> String {
        let transaction_timeout = if self.has_transaction_timeout { "-c transaction_timeout=0 " } else { "" };
        format!("{transaction_timeout}-c wal_sender_timeout={}", self.wal_sender_timeout.as_millis())
    }

    /// The server folds and splits a name that is not quoted.
    fn quoted_publications(&self) -> impl Iterator<Item = String> {
        self.publications.iter().map(|name| quote_identifier(name))
    }
}

/// An open replication stream. Dropping it cuts the connection; [`finish_within`](Self::finish_within) ends it in good order.
pub struct Stream(Running);

enum Running {
    Native(Box<native::Stream>),
    Library(Box<library::Stream>),
}

impl Stream {
    /// Connects to this server and starts. The slot is held from then on.
    ///
    /// The connection settings' connect timeout covers connecting, TLS, authentication and the server's consent.
    ///
    /// The server does not look whether the publications exist: 14 to 17 end the stream at the first change, 18 sends nothing
    /// and says so in its own log only. Ask [`crate::admin::inspect::publications`] first.
    ///
    /// # Errors
    /// The server cannot be reached or refused; see [`Error::class`].
    pub async fn connect(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        settings: &StreamSettings,
    ) -> Result<Self, Error> {
        Ok(Self(match settings.engine {
            Engine::Native => Running::Native(native::Stream::connect(connection, endpoint, settings).await?.into()),
            Engine::Library => Running::Library(library::Stream::connect(connection, endpoint, settings).await?.into()),
        }))
    }

    /// Ends the stream in good order: waits until the server has taken the last confirmation, then says goodbye.
    ///
    /// That the status has been written is not enough: a walsender that is sending meets our closed socket before it reads.
    ///
    /// # Errors
    /// It took longer than `timeout`, or the stream had ended before: what was confirmed last may be unknown to the server.
    pub async fn finish_within(self, timeout: Duration) -> Result<(), Error> {
        match self.0 {
            Running::Native(mut stream) => within(timeout, Phase::Streaming, stream.finish(timeout / 10)).await,
            Running::Library(mut stream) => within(timeout, Phase::Streaming, stream.finish()).await,
        }
    }
}

impl Source for Stream {
    type Error = Error;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        match &mut self.0 {
            Running::Native(stream) => stream.next_frames(into).await,
            Running::Library(stream) => stream.next_frames(into).await,
        }
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Error> {
        match &mut self.0 {
            Running::Native(stream) => stream.confirm(status),
            Running::Library(stream) => stream.confirm(status),
        }
        Ok(())
    }

    async fn finish(self) {
        if let Err(error) = self.finish_within(FINISH_TIMEOUT).await {
            tracing::warn!(code = "confirmation_unsent", %error, "the last confirmation may not have reached the server; it will send again what came after the one before");
        }
    }
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stream").finish_non_exhaustive()
    }
}
