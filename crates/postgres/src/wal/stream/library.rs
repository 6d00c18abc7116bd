//! The engine based on `pgwire-replication`. It is a supported alternative to the native engine.
//!
//! The library owns the socket in its own task. This module works around the library's limitations:
//!
//! | Limitation | Workaround |
//! |---|---|
//! | Joins publication names unquoted, so the server lowercases and splits them | Quote each name first |
//! | The first status update confirms the start position, which may be too far | Pass `acknowledged` separately |
//! | Idle wakeups suppress server keepalives, so a quiet stream looks dead | Set the wakeup interval to an hour |
//! | No timeout for connecting, TLS, authentication and the start | Apply one timeout to all of them |
//! | `stop` sends no final status update | [`Stream::finish`] waits until the slot shows the last confirmation |
//! | Its task hangs if the peer dies in the middle of a message | Dropping the stream aborts the task |
//! | Decodes Begin, Commit and logical messages | Encode them again, so that the session sees one format |
//! | Buffers 8192 events of any size, which the session's limits do not count | Buffer only 64 |
//! | Wakes for every row, because the server sends each one separately | [Coalesce reads](pace) at high rates |
//!
//! The library cannot set [`StatusUpdate::reply_requested`]. The server's own keepalives, which it sends every half
//! `wal_sender_timeout`, take its place.

mod config;
mod pace;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::{BufMut, Bytes, BytesMut};
pub(super) use config::can_connect;
use config::{BUFFERED_EVENTS, config};
use pace::Pace;
use pgwire_replication::client::ReplicationMetrics;
use pgwire_replication::{Lsn as WireLsn, ReplicationClient, ReplicationEvent};
use walpost_core::protocol::frame::{Frame, Keepalive, StatusUpdate, XLogData};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::StreamSettings;
use super::slot_poller::SlotPoller;
use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::{Error, Phase};

/// The maximum number of frames per call, so that the caller can return to its other work.
const MAX_BATCH_FRAMES: usize = 256;
/// A call returns once its frames reach this many bytes.
const MAX_BATCH_BYTES: usize = 1 << 20;

pub(super) struct Stream {
    client: ReplicationClient,
    metrics: Arc<ReplicationMetrics>,
    slot: SlotPoller,
    /// The number of events received from the library, to compare with its count of forwarded events.
    taken: u64,
    /// The position in the first status update.
    first_confirmed: Lsn,
    confirmed: Lsn,
    translator: Translator,
    pace: Pace,
    /// The error that ended the stream. It is returned after the frames that preceded it.
    ended: Option<Error>,
}

impl Stream {
    pub(super) async fn connect(
        connection: &ConnectionSettings,
        endpoint: &Endpoint,
        settings: &StreamSettings,
    ) -> Result<Self, Error> {
        let current = connection.with_current_login().with_current_password(endpoint).await?;
        let config = config(&current, endpoint, settings)?;
        let failed = |error| Error::from_replication(error, Phase::Starting);
        // rustls panics without a default provider if two are compiled in, as they are with the AWS SDK. The call fails
        // only if there is a default already.
        #[cfg(feature = "library-tls")]
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but it is the provider of this build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut client = ReplicationClient::connect(config).await.map_err(failed)?;
        let after = connection.connect_timeout();
        match tokio::time::timeout(after, client.wait_started()).await {
            Ok(started) => started.map_err(failed)?,
            Err(_) => {
                client.abort();
                return Err(Error::Deadline { phase: Phase::Starting, after });
            }
        }
        Ok(Self {
            metrics: client.metrics(),
            client,
            slot: SlotPoller::new(connection, endpoint, settings),
            taken: 0,
            first_confirmed: settings.acknowledged,
            confirmed: settings.acknowledged,
            translator: Translator::default(),
            pace: Pace::default(),
            ended: None,
        })
    }

    /// Discards incoming events and polls the slot over an SQL session until it shows the last confirmed position, then
    /// shuts the stream down.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        if self.confirmed > self.first_confirmed {
            tokio::select! {
                result = self.slot.wait_until_confirmed(self.confirmed) => result?,
                error = drain(&mut self.client) => return Err(error),
            }
        }
        if self.client.is_running() {
            self.client.shutdown().await.map_err(|error| Error::from_replication(error, Phase::Streaming))?;
        }
        Ok(())
    }

    /// Returns an event that is already queued.
    ///
    /// It polls only if the library's counter shows a queued event. On an empty queue, `recv` may be joining the
    /// library's failed task, and dropping that future would lose the error.
    fn poll_event(&mut self) -> Poll<Result<ReplicationEvent, Error>> {
        if self.taken >= self.metrics.events_forwarded() {
            return Poll::Pending;
        }
        let mut context = Context::from_waker(Waker::noop());
        let polled = pin!(self.client.recv()).poll(&mut context);
        polled.map(|event| self.count_event(event))
    }

    fn count_event(
        &mut self,
        event: Result<Option<ReplicationEvent>, pgwire_replication::PgWireError>,
    ) -> Result<ReplicationEvent, Error> {
        match event {
            Ok(Some(event)) => {
                self.taken += 1;
                Ok(event)
            }
            Ok(None) => Err(Error::Ended),
            Err(error) => Err(Error::from_replication(error, Phase::Streaming)),
        }
    }

    /// Cancel-safe for frames. If the stream fails just as a call is cancelled, the next call returns [`Error::Ended`]
    /// instead of the cause. The next connection then hits the same cause when it starts.
    pub(super) async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        if let Some(error) = self.ended.take() {
            return Err(error);
        }
        self.pace.pause();
        let event = self.client.recv().await;
        let (before, mut bytes) = (into.len(), 0);
        let mut event = self.count_event(event)?;
        loop {
            if let Some(frame) = self.translator.frame(event) {
                bytes += size_of_frame(&frame);
                into.push(frame);
            }
            if bytes >= MAX_BATCH_BYTES || into.len() - before >= MAX_BATCH_FRAMES {
                break;
            }
            match self.poll_event() {
                Poll::Ready(Ok(next)) => event = next,
                Poll::Ready(Err(error)) => {
                    self.ended = Some(error);
                    break;
                }
                Poll::Pending => break,
            }
        }
        // A batch as large as the library's buffer means that more events are already waiting.
        let is_drained = into.len() - before < BUFFERED_EVENTS;
        self.pace.record_batch(is_drained, Instant::now());
        Ok(())
    }

    /// Does nothing if the stream has ended; the next call of `next_frames` returns the cause.
    pub(super) fn confirm(&mut self, status: StatusUpdate) {
        if self.client.is_running() {
            self.confirmed = self.confirmed.max(status.confirmed);
            self.client.update_applied_lsn(WireLsn(self.confirmed.get()));
        }
    }
}

impl Drop for Stream {
    /// Aborts the library's task to release the slot immediately. Otherwise the task would run until it noticed.
    fn drop(&mut self) {
        self.client.abort();
    }
}

/// Discards events until the stream ends, and returns the reason.
async fn drain(client: &mut ReplicationClient) -> Error {
    loop {
        match client.recv().await {
            Ok(Some(_)) => {}
            Ok(None) => return Error::Ended,
            Err(error) => return Error::from_replication(error, Phase::Streaming),
        }
    }
}

fn size_of_frame(frame: &Frame) -> usize {
    match frame {
        Frame::XLogData(data) => data.data.len(),
        Frame::Keepalive(_) => 0,
    }
}

/// Encodes the messages that the library has decoded back into pgoutput frames.
///
/// The library discards some fields, so they are reconstructed. Commit's flags are unused and always 0. The header LSN
/// is `0/0` for Begin, the end LSN for Commit, and the message's own LSN for a logical message. The header time is that
/// of the last frame that had one.
#[derive(Default)]
struct Translator {
    server_time: Timestamp,
    /// Small messages share an allocation.
    scratch: BytesMut,
}

impl Translator {
    fn frame(&mut self, event: ReplicationEvent) -> Option<Frame> {
        Some(match event {
            ReplicationEvent::KeepAlive { wal_end, reply_requested, server_time_micros } => {
                self.server_time = Timestamp::from_postgres_micros(server_time_micros);
                let wal_end = Lsn::new(wal_end.as_u64());
                Frame::Keepalive(Keepalive { wal_end, server_time: self.server_time, reply_requested })
            }
            ReplicationEvent::XLogData { wal_start, wal_end, server_time_micros, data } => {
                self.server_time = Timestamp::from_postgres_micros(server_time_micros);
                Frame::XLogData(XLogData {
                    wal_start: Lsn::new(wal_start.as_u64()),
                    wal_end: Lsn::new(wal_end.as_u64()),
                    server_time: self.server_time,
                    data,
                })
            }
            ReplicationEvent::Begin { final_lsn, xid, commit_time_micros } => {
                self.scratch.put_u8(b'B');
                self.scratch.put_u64(final_lsn.as_u64());
                self.scratch.put_i64(commit_time_micros);
                self.scratch.put_u32(xid);
                self.message_at(Lsn::INVALID)
            }
            ReplicationEvent::Commit { lsn, end_lsn, commit_time_micros } => {
                self.scratch.put_u8(b'C');
                self.scratch.put_u8(0);
                self.scratch.put_u64(lsn.as_u64());
                self.scratch.put_u64(end_lsn.as_u64());
                self.scratch.put_i64(commit_time_micros);
                self.message_at(Lsn::new(end_lsn.as_u64()))
            }
            ReplicationEvent::Message { transactional, lsn, prefix, content } => {
                self.put_logical(transactional, lsn, &prefix, &content)?;
                self.message_at(Lsn::new(lsn.as_u64()))
            }
            // Only occurs if a stop position was configured.
            ReplicationEvent::StoppedAt { .. } => return None,
        })
    }

    /// Returns `None` if the content is too long for the protocol's length field, which a server never sends.
    fn put_logical(&mut self, transactional: bool, lsn: WireLsn, prefix: &str, content: &Bytes) -> Option<()> {
        let length = u32::try_from(content.len()).ok()?;
        self.scratch.put_u8(b'M');
        self.scratch.put_u8(u8::from(transactional));
        self.scratch.put_u64(lsn.as_u64());
        self.scratch.put_slice(prefix.as_bytes());
        self.scratch.put_u8(0);
        self.scratch.put_u32(length);
        self.scratch.put_slice(content);
        Some(())
    }

    fn message_at(&mut self, wal: Lsn) -> Frame {
        let data = self.scratch.split().freeze();
        Frame::XLogData(XLogData { wal_start: wal, wal_end: wal, server_time: self.server_time, data })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_of(frame: Option<Frame>) -> XLogData {
        match frame {
            Some(Frame::XLogData(data)) => data,
            other => panic!("expected XLogData, got {other:?}"),
        }
    }

    #[test]
    fn encodes_begin_and_commit_in_wire_format() {
        let mut translator = Translator::default();
        let begin = ReplicationEvent::Begin { final_lsn: WireLsn(0x0102), xid: 7, commit_time_micros: -1 };
        let begin = data_of(translator.frame(begin));
        assert_eq!(&begin.data[..], b"B\0\0\0\0\0\0\x01\x02\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\0\0\0\x07");
        assert_eq!((begin.wal_start, begin.wal_end), (Lsn::INVALID, Lsn::INVALID));
        let commit = ReplicationEvent::Commit { lsn: WireLsn(1), end_lsn: WireLsn(2), commit_time_micros: 3 };
        let commit = data_of(translator.frame(commit));
        assert_eq!(&commit.data[..], b"C\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03");
        assert_eq!(commit.wal_end, Lsn::new(2));
    }

    #[test]
    fn logical_messages_keep_flag_prefix_and_content() {
        for transactional in [false, true] {
            let content = Bytes::from_static(b"\0x");
            let event = ReplicationEvent::Message { transactional, lsn: WireLsn(5), prefix: "pre".to_owned(), content };
            let data = data_of(Translator::default().frame(event)).data;
            let mut expected = vec![b'M', u8::from(transactional), 0, 0, 0, 0, 0, 0, 0, 5];
            expected.extend_from_slice(b"pre\0\0\0\0\x02\0x");
            assert_eq!(&data[..], expected);
        }
    }

    #[test]
    fn rows_pass_unchanged_and_set_time_for_later_frames() {
        let mut translator = Translator::default();
        let data = Bytes::from_static(b"I...");
        let row = ReplicationEvent::XLogData {
            wal_start: WireLsn(1),
            wal_end: WireLsn(2),
            server_time_micros: 77,
            data: data.clone(),
        };
        let row = data_of(translator.frame(row));
        assert_eq!(row.data.as_ptr(), data.as_ptr(), "the bytes must not be copied");
        let commit = ReplicationEvent::Commit { lsn: WireLsn(1), end_lsn: WireLsn(2), commit_time_micros: 3 };
        assert_eq!(data_of(translator.frame(commit)).server_time, Timestamp::from_postgres_micros(77));
        assert_eq!(translator.frame(ReplicationEvent::StoppedAt { reached: WireLsn(1) }), None);
    }
}
