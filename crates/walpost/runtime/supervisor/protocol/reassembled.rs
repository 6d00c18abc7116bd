//! Puts the reassembler between the stream and the session.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::atomic::Ordering;

use walpost_core::diagnostics::failure::chain;
use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::wal::reassembly::{Committed, Reassembler};
use walpost_postgres::client::error::{Class, Error};
use walpost_postgres::client::sql;
use walpost_postgres::wal::stream::Stream;
use walpost_postgres::wal::streaming;

use super::{Change, Switch};

/// A stream whose frames are those of protocol 1, whichever protocol the server speaks.
pub(in crate::runtime::supervisor) struct Reassembled<'a> {
    stream: Stream,
    reassembler: Option<Reassembler>,
    sql: &'a sql::Session,
    pub(in crate::runtime::supervisor) switch: &'a Switch,
    /// The frames that the reassembler has not taken yet.
    unread: VecDeque<Frame>,
    /// The query for a committed transaction's aborted subtransactions. It is kept here to make reading cancel-safe.
    lookup: Option<Lookup<'a>>,
}

type Lookup<'a> = Pin<Box<dyn Future<Output = Result<(Box<Committed>, BTreeSet<u32>), Error>> + Send + 'a>>;

impl<'a> Reassembled<'a> {
    pub(in crate::runtime::supervisor) fn new(
        stream: Stream,
        reassembler: Option<Reassembler>,
        sql: &'a sql::Session,
        switch: &'a Switch,
    ) -> Self {
        Self { stream, reassembler, sql, switch, unread: VecDeque::new(), lookup: None }
    }

    /// Passes the unread frames through the reassembler, up to a commit that needs a lookup.
    fn reassemble(&mut self, into: &mut Vec<Frame>) {
        let Some(reassembler) = &mut self.reassembler else { return };
        while let Some(frame) = self.unread.pop_front() {
            let committed = match reassembler.push(frame, into) {
                Ok(Some(committed)) => committed,
                Ok(None) => continue,
                Err(fallback) => return self.fall_back(&fallback),
            };
            let subtransactions = committed.subtransactions();
            if !subtransactions.is_empty() {
                let aborted = streaming::aborted(self.sql, subtransactions);
                self.lookup = Some(Box::pin(async { Ok((committed, aborted.await?)) }));
                break;
            }
            reassembler.emit(*committed, &subtransactions, into);
        }
        self.switch.uncommitted_bytes.store(reassembler.bytes(), Ordering::Relaxed);
    }

    /// Makes the next read end the stream, after the session has received the earlier frames.
    fn fall_back(&self, cause: &(dyn std::error::Error + 'static)) {
        if let Some(reassembler) = &self.reassembler {
            self.switch
                .change
                .get_or_init(|| Change::FallBack { position: reassembler.position(), reason: chain(cause) });
        }
    }
}

impl Source for Reassembled<'_> {
    type Error = Error;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        let Some(reassembler) = &mut self.reassembler else {
            self.stream.next_frames(into).await?;
            self.switch.is_caught_up.store(matches!(into.last(), Some(Frame::Keepalive(_))), Ordering::Relaxed);
            return Ok(());
        };
        if self.switch.change.get().is_some() {
            return Err(Error::Ended);
        }
        if let Some(lookup) = &mut self.lookup {
            let answer = lookup.await;
            self.lookup = None;
            match answer {
                Ok((committed, aborted)) => {
                    reassembler.emit(*committed, &aborted, into);
                    self.reassemble(into);
                }
                Err(error) => self.fall_back(&error),
            }
            return Ok(());
        }
        let before = into.len();
        match self.stream.next_frames(into).await {
            Ok(()) if reassembler.can_bypass(&into[before..]) => {}
            Ok(()) => {
                self.unread.extend(into.drain(before..));
                self.reassemble(into);
            }
            // The change that the server cannot decode may yet be rolled back, and protocol 1 would never meet it.
            Err(error) if reassembler.has_open_transaction() && !is_outage(&error) => self.fall_back(&error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Error> {
        self.stream.confirm(status)
    }

    async fn finish(self) {
        self.stream.finish().await;
    }
}

fn is_outage(error: &Error) -> bool {
    matches!(error.class(), Class::Transient | Class::ShuttingDown)
}
