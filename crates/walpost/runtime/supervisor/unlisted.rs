//! Keeps the rows of an [unlisted](walpost_core::dlq::deferral) table from being skipped.
//!
//! A connection has a fixed set of unlisted tables, and the relay reconnects when the records have changed. The server
//! describes a table before its first row, so the stream pauses there to read the records. The session then defers the
//! table's rows, or holds the stream at the first one.
//!
//! The relay also reconnects once an [awaited](added_outboxes::awaited) outbox is published, before it reads a row of it.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::dlq::deferral::UnlistedTable;
use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::pgoutput::{Message, Relation};
use walpost_core::table::TableName;
use walpost_core::wal::session::Start;
use walpost_postgres::client::error::Error;
use walpost_postgres::client::sql;

use crate::config::Settings;
use crate::hint::command;
use crate::operations::reconfiguring::added_outboxes;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The unlisted tables of one connection.
pub(super) struct Unlisted<'a> {
    sql: &'a sql::Session,
    settings: Settings,
    pub(super) tables: Vec<UnlistedTable>,
    awaited: Vec<TableName>,
    /// The outboxes by OID. The WAL can have their former names.
    outboxes: BTreeMap<u32, TableName>,
    has_changed: AtomicBool,
}

/// A stream that holds back frames until the records have been read for them.
pub(super) struct Watched<'a, S> {
    pub(super) stream: S,
    pub(super) unlisted: &'a Unlisted<'a>,
    /// The ID of the latest transaction.
    transaction: Option<u32>,
    held: Vec<Frame>,
    /// The queries for the held frames. They are kept here to make reading cancel-safe.
    queries: Option<Queries<'a>>,
}

type Queries<'a> = Pin<Box<dyn Future<Output = Result<(), Error>> + 'a>>;

/// What a batch of frames needs.
#[derive(Default)]
struct Work {
    /// The transactions that have described a table which is not an outbox.
    describing: Vec<u32>,
    /// An awaited table that the server has described.
    awaited: Option<TableName>,
}

impl<'a> Unlisted<'a> {
    pub(super) fn new(
        sql: &'a sql::Session,
        settings: Settings,
        tables: Vec<UnlistedTable>,
        awaited: Vec<TableName>,
        start: &Start,
    ) -> Self {
        let outboxes = start.relations.clone();
        Self { sql, settings, tables, awaited, outboxes, has_changed: AtomicBool::new(false) }
    }

    pub(super) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed)
    }

    pub(super) fn watch<S>(&self, stream: S) -> Watched<'_, S> {
        Watched { stream, unlisted: self, transaction: None, held: Vec::new(), queries: None }
    }

    /// Completes when a table was retired, or was recorded after the server had described it.
    pub(super) async fn changed(&self) {
        while !self.has_changed() {
            sleep(CHECK_INTERVAL).await;
            // The session's watcher reports a lost connection.
            let _ = self.compare().await;
        }
    }

    /// Fails if the records have changed.
    async fn compare(&self) -> Result<(), Error> {
        if added_outboxes::unlisted(self.sql, &self.settings).await? == self.tables
            && (self.awaited.is_empty() || added_outboxes::awaited(self.sql, &self.settings).await? == self.awaited)
        {
            return Ok(());
        }
        self.has_changed.store(true, Ordering::Relaxed);
        Err(Error::Ended)
    }

    async fn perform(&self, work: Work) -> Result<(), Error> {
        let records = added_outboxes::records(self.sql, &self.settings);
        records.await_commits(&work.describing).await?;
        self.compare().await?;
        if let Some(table) = work.awaited {
            tracing::warn!(
                code = "outbox_not_published",
                %table,
                "the stream has rows of this outbox, but the publication lacks it now; run: {}", command("init")
            );
            return Err(Error::Ended);
        }
        Ok(())
    }
}

impl<S> Watched<'_, S> {
    fn scan(&mut self, data: &[u8], work: &mut Work) {
        if !matches!(data.first(), Some(b'B' | b'R')) {
            return;
        }
        match &Message::parse(data) {
            Ok(Message::Begin(begin)) => self.transaction = Some(begin.xid),
            Ok(Message::Relation(relation)) => self.on_relation(relation, work),
            // The session reports a damaged message.
            Ok(_) | Err(_) => {}
        }
    }

    fn on_relation(&self, relation: &Relation<'_>, work: &mut Work) {
        let Unlisted { settings, awaited, outboxes, .. } = self.unlisted;
        let name = TableName { schema: relation.namespace.to_owned(), table: relation.name.to_owned() };
        if awaited.contains(&name) {
            work.awaited = Some(name);
        } else if outboxes.contains_key(&relation.id) || added_outboxes::is_listed(settings, &name) {
            return;
        }
        work.describing.extend(self.transaction);
    }
}

impl<S: Source<Error = Error>> Source for Watched<'_, S> {
    type Error = Error;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        if let Some(queries) = &mut self.queries {
            let outcome = queries.await;
            self.queries = None;
            return outcome.map(|()| into.append(&mut self.held));
        }
        let before = into.len();
        let outcome = self.stream.next_frames(into).await;
        let mut work = Work::default();
        for frame in &into[before..] {
            if let Frame::XLogData(frame) = frame {
                self.scan(&frame.data, &mut work);
            }
        }
        if !work.describing.is_empty() {
            self.held = into.split_off(before);
            self.queries = Some(Box::pin(self.unlisted.perform(work)));
        }
        outcome
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Error> {
        self.stream.confirm(status)
    }

    async fn finish(self) {
        self.stream.finish().await;
    }
}
