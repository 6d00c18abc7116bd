//! The native engine. It reads only when the caller asks for frames, and returns all frames from one read together.
//!
//! A separate task sends the status updates, so the server keeps receiving them while the caller is not reading or a
//! frame is incomplete.

mod read_pause;

use std::time::{Duration, SystemTime};

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use read_pause::ReadPause;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::StreamSettings;
use super::slot_poller::SlotPoller;
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};
use crate::client::replication::message::tag;
use crate::client::replication::{Incoming, Outgoing, Session, within};
use crate::client::socket::TransactionBoundary;

const PHASE: Phase = Phase::Streaming;

/// How many times per `wal_sender_timeout` the client requests a reply. The server pings only silent clients. While it
/// decodes changes that it does not send, it reads only twice per timeout (`WalSndUpdateProgress`), so a request must
/// already be waiting by then.
const PINGS_PER_TIMEOUT: u32 = 4;

pub(super) struct Stream {
    incoming: Incoming,
    pending: watch::Sender<PendingStatus>,
    status_writer: JoinHandle<Result<Outgoing, Error>>,
    slot: SlotPoller,
    boundary: TransactionBoundary,
    /// Set only on loopback, where read pauses help.
    read_pause: Option<ReadPause>,
    paused_until: Option<Instant>,
    /// The position in the first status update.
    first_confirmed: Lsn,
    /// The error that ended the stream. It is returned after the frames that preceded it.
    ended: Option<Error>,
}

/// The status for the writer task to send. Only the latest value matters.
#[derive(Clone, Copy)]
struct PendingStatus {
    confirmed: Lsn,
    /// The number of replies requested so far.
    requests: u64,
    is_last: bool,
}

impl Stream {
    pub(super) async fn connect(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        settings: &StreamSettings,
    ) -> Result<Self, Error> {
        let start = async {
            let mut session = Session::open(connection, endpoint, &settings.server_options()).await?;
            session.start_streaming(&command(settings)).await?;
            Ok(session)
        };
        let Session { incoming, outgoing, is_loopback, boundary } =
            within(connection.connect_timeout(), Phase::Starting, start).await?;
        let (pending, receiver) =
            watch::channel(PendingStatus { confirmed: settings.acknowledged, requests: 0, is_last: false });
        let status_writer =
            tokio::spawn(write_status_updates(outgoing, receiver, settings.wal_sender_timeout / PINGS_PER_TIMEOUT));
        Ok(Self {
            incoming,
            pending,
            status_writer,
            slot: SlotPoller::new(connection, endpoint, settings),
            boundary,
            read_pause: is_loopback.then(ReadPause::default),
            paused_until: None,
            first_confirmed: settings.acknowledged,
            ended: None,
        })
    }

    pub(super) async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        if let Some(error) = self.ended.take() {
            return Err(error);
        }
        if let Some(until) = self.paused_until {
            sleep_until(until).await;
            self.paused_until = None;
        }
        let before = into.len();
        self.incoming.fill(PHASE).await?;
        self.ended = self.take_frames(into).err();
        let frames = into.get(before..).unwrap_or_default();
        self.boundary.record(frames.last().is_some_and(is_boundary));
        let pause = self.read_pause.as_mut().and_then(|pause| pause.after(frames, wall_clock()));
        self.paused_until = pause.map(|pause| Instant::now() + pause);
        Ok(())
    }

    fn take_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        while let Some(message) = self.incoming.take(PHASE)? {
            match message.tag {
                tag::COPY_DATA => {
                    let frame = Frame::parse(message.body);
                    into.push(frame.map_err(|error| Error::Protocol { phase: PHASE, reason: error.to_string() })?);
                }
                // A server that is shutting down sends CommandComplete without CopyDone (`WalSndDone`).
                tag::COPY_DONE | tag::COMMAND_COMPLETE => return Err(Error::Ended),
                _ => return Err(message.unexpected(PHASE)),
            }
        }
        Ok(())
    }

    /// Queues a status update. If writing it fails, the next read returns the cause, including any server error.
    pub(super) fn confirm(&mut self, status: StatusUpdate) {
        self.pending.send_modify(|pending| {
            pending.confirmed = pending.confirmed.max(status.confirmed);
            pending.requests += u64::from(status.reply_requested);
        });
    }

    /// Closes the stream, and falls back to polling the slot after `close_timeout`. It cannot fail if the confirmed
    /// position has not advanced since the first status update.
    pub(super) async fn finish(&mut self, close_timeout: Duration) -> Result<(), Error> {
        let confirmed = self.pending.borrow().confirmed;
        match timeout(close_timeout, self.close()).await {
            _ if confirmed == self.first_confirmed => Ok(()),
            Ok(result) => result,
            // During a transaction, a walsender reads only once its writes block (`WalSndWriteData`). Stop reading so
            // that they do, and poll the slot.
            Err(_) => self.slot.wait_until_confirmed(confirmed).await,
        }
    }

    /// Ends the COPY stream. The server reads messages in order, so its CopyDone proves that it has processed the last
    /// status update. Its ReadyForQuery proves that it has released the slot.
    async fn close(&mut self) -> Result<(), Error> {
        self.pending.send_modify(|pending| pending.is_last = true);
        let mut outgoing = (&mut self.status_writer).await.map_err(|_| Error::Ended)??;
        self.skip_to(tag::COPY_DONE).await?;
        // The remaining steps are optional, so their errors are ignored.
        if self.skip_to(tag::READY_FOR_QUERY).await.is_ok() {
            let _ = outgoing.send_closing(frontend::terminate).await;
        }
        Ok(())
    }

    /// Discards messages up to and including the first one with this tag. The server resends them on the next stream.
    async fn skip_to(&mut self, tag: u8) -> Result<(), Error> {
        while self.incoming.next(PHASE).await?.tag != tag {}
        Ok(())
    }
}

impl Drop for Stream {
    /// The socket closes once the writer task has dropped its half.
    fn drop(&mut self) {
        self.status_writer.abort();
    }
}

/// Returns whether the frame is a Commit, or a keepalive, which the server rarely sends within a transaction.
fn is_boundary(frame: &Frame) -> bool {
    match frame {
        Frame::XLogData(frame) => frame.data.starts_with(b"C"),
        Frame::Keepalive(_) => true,
    }
}

/// Builds the START_REPLICATION command. Its grammar has no escapes other than a doubled quote (`repl_scanner.l`).
fn command(settings: &StreamSettings) -> String {
    let StreamSettings { slot, start, .. } = settings;
    let publications = settings.quoted_publications().collect::<Vec<_>>().join(",").replace('\'', "''");
    let protocol = if settings.is_streaming { "proto_version '2', streaming 'on'" } else { "proto_version '1'" };
    let options = format!("{protocol}, publication_names '{publications}', messages '{}'", settings.wants_messages);
    format!("START_REPLICATION SLOT \"{slot}\" LOGICAL {start} ({options})")
}

/// Sends a status update immediately, after each change, and every `ping_interval`. Sends CopyDone after the last one.
async fn write_status_updates(
    mut outgoing: Outgoing,
    mut pending: watch::Receiver<PendingStatus>,
    ping_interval: Duration,
) -> Result<Outgoing, Error> {
    let mut requested = 0;
    let mut ping_at = Instant::now() + ping_interval;
    loop {
        let PendingStatus { confirmed, requests, is_last } = *pending.borrow_and_update();
        let reply_requested = requests > requested || Instant::now() >= ping_at;
        if reply_requested {
            (requested, ping_at) = (requests, Instant::now() + ping_interval);
        }
        outgoing.send(PHASE, |into| encode(StatusUpdate { confirmed, reply_requested }, into)).await?;
        if is_last {
            outgoing.send_closing(frontend::copy_done).await?;
            return Ok(outgoing);
        }
        if let Ok(Err(_)) = timeout_at(ping_at, pending.changed()).await {
            return Err(Error::Ended);
        }
    }
}

fn encode(status: StatusUpdate, into: &mut BytesMut) -> std::io::Result<()> {
    let mut body = BytesMut::new();
    status.encode(wall_clock(), &mut body);
    frontend::CopyData::new(body)?.write(into);
    Ok(())
}

fn wall_clock() -> Timestamp {
    let micros = SystemTime::UNIX_EPOCH.elapsed().ok().and_then(|since| i64::try_from(since.as_micros()).ok());
    micros.and_then(Timestamp::from_unix_micros).unwrap_or_default()
}
