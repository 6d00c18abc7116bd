//! Finds the unpublished rows of a transaction that a connector published only in part. Reads the slot's stream up to
//! that transaction's COMMIT, without confirming anything.

use std::collections::BTreeSet;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::port::Source;
use walpost_core::position::SettledRows;
use walpost_core::problem::Problem;
use walpost_core::protocol::frame::{Frame, XLogData};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::protocol::pgoutput::Message;
use walpost_core::table::TableName;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::client::sql;
use walpost_postgres::wal::stream::Stream;

use super::STATEMENT_TIMEOUT;
use super::stored::Resume;
use crate::config::Settings;
use crate::exit::CommandError;

/// How long to wait for the next frame. The server decodes a large transaction completely before sending any of it.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(300);

/// The position at which the relay resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Resumed {
    pub(super) position: Lsn,
    pub(super) settled_rows: Option<SettledRows>,
    /// Explains to the operator which rows will be published or duplicated.
    pub(super) message: String,
}

impl Resumed {
    /// Resumes at a transaction boundary: nothing after `position` has been published.
    pub(super) fn at(position: Lsn) -> Self {
        let what = "no events are lost, and none that Kafka Connect recorded as published will be duplicated";
        let message = Problem::new(codes::IMPORT_POSITION_EXACT, what).to_string();
        Self { position, settled_rows: None, message }
    }
}

/// Reads the WAL from the slot's position, `confirmed`, through the first transaction after the offset, and returns
/// where to resume.
pub(super) async fn find_position(
    settings: &Settings,
    server: &ServerState,
    confirmed: Lsn,
    resume: Resume,
) -> Result<Resumed, CommandError> {
    let source = settings.source();
    let connection = source.connection();
    let session = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
    let mut stream = Stream::connect(connection, session.endpoint(), &source.stream(confirmed, confirmed)).await?;
    let outboxes = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    let mut scanner = Scanner::new(resume, confirmed, server.flushed, outboxes);
    let mut frames = Vec::new();
    loop {
        match tokio::time::timeout(SILENCE_TIMEOUT, stream.next_frames(&mut frames)).await {
            Ok(received) => received?,
            Err(_) => {
                let what = format!("the server sent nothing for {} s", SILENCE_TIMEOUT.as_secs());
                let problem = Problem::new(codes::POSTGRES_REFUSED, what).hint("try again");
                return Err(CommandError::refusal(problem));
            }
        }
        for frame in frames.drain(..) {
            match scanner.receive(&frame) {
                Ok(Some(resumed)) => return Ok(resumed),
                Ok(None) => {}
                Err(problem) => return Err(CommandError::refusal(problem)),
            }
        }
    }
}

/// Scans the stream up to the offset and through the first transaction after it.
struct Scanner {
    resume: Resume,
    /// The slot's position. The relay resumes here if the offset does not belong to this WAL.
    confirmed: Lsn,
    /// Whether the slot is at the offset, or the COMMIT that ends at the offset has been read.
    is_reached: bool,
    /// The end of the WAL when the scan started. The scan does not wait for anything later.
    flushed: Lsn,
    outboxes: BTreeSet<TableName>,
    /// The relation IDs of the outbox tables, from the stream's Relation messages.
    relations: BTreeSet<u32>,
    open: Option<OpenTransaction>,
}

/// Row counts for the transaction that is being read.
#[derive(Debug, Default)]
struct OpenTransaction {
    commit_lsn: Lsn,
    /// The number of changes to any table at the LSN of the offset's row, and how many of them are outbox rows.
    changes_at: u64,
    rows_at: u64,
    /// The number of outbox rows before and after that LSN.
    rows_before: u64,
    rows_after: u64,
}

impl Scanner {
    fn new(resume: Resume, confirmed: Lsn, flushed: Lsn, outboxes: BTreeSet<TableName>) -> Self {
        let is_reached = confirmed == resume.commit();
        Self { resume, confirmed, is_reached, flushed, outboxes, relations: BTreeSet::new(), open: None }
    }

    /// Processes a frame. Returns the resume position once it is known.
    fn receive(&mut self, frame: &Frame) -> Result<Option<Resumed>, Problem> {
        match frame {
            Frame::Keepalive(keepalive) if self.open.is_none() && keepalive.wal_end >= self.flushed => {
                Ok(Some(self.not_found()))
            }
            Frame::Keepalive(_) => Ok(None),
            Frame::XLogData(data) => self.on_data(data),
        }
    }

    fn on_data(&mut self, data: &XLogData) -> Result<Option<Resumed>, Problem> {
        let message = Message::parse(&data.data).map_err(|error| {
            Problem::new(codes::POSTGRES_REFUSED, "cannot decode the replication stream").cause(error)
        })?;
        match message {
            Message::Begin(begin) => {
                self.open = Some(OpenTransaction { commit_lsn: begin.final_lsn, ..OpenTransaction::default() });
            }
            Message::Relation(relation) => {
                let name = TableName { schema: relation.namespace.to_owned(), table: relation.name.to_owned() };
                if self.outboxes.contains(&name) {
                    self.relations.insert(relation.id);
                } else {
                    self.relations.remove(&relation.id);
                }
            }
            Message::Insert(insert) => self.count(data.wal_start, self.relations.contains(&insert.relation)),
            Message::Update(_) | Message::Delete(_) | Message::Truncate(_) => self.count(data.wal_start, false),
            Message::Commit(commit) => return Ok(self.on_commit(commit.end_lsn)),
            _ => {}
        }
        Ok(None)
    }

    fn count(&mut self, at: Lsn, is_outbox: bool) {
        let (Resume::Within { row, .. }, Some(open)) = (self.resume, &mut self.open) else { return };
        let count = u64::from(is_outbox);
        if at < row {
            open.rows_before += count;
        } else if at == row {
            open.changes_at += 1;
            open.rows_at += count;
        } else {
            open.rows_after += count;
        }
    }

    /// Handles a COMMIT. Skips a transaction without outbox rows, because it has nothing to publish. An LSN identifies
    /// one WAL record, so the offset's row cannot match in the wrong transaction.
    fn on_commit(&mut self, end: Lsn) -> Option<Resumed> {
        let open = self.open.take()?;
        if !self.is_reached {
            self.is_reached = end == self.resume.commit();
            return match self.resume {
                Resume::At(commit) if self.is_reached => Some(Resumed::at(commit)),
                _ => (end > self.resume.commit()).then(|| self.not_found()),
            };
        }
        let Resume::Within { commit, row, events } = self.resume else {
            return Some(Resumed::at(self.resume.commit()));
        };
        if open.changes_at == 0 {
            let has_no_outbox_rows = open.rows_before + open.rows_after == 0;
            return if has_no_outbox_rows { None } else { Some(self.not_found()) };
        }
        // The rows of one COPY share an LSN, so only their count shows whether all of them were published.
        let is_whole = open.rows_at <= 1 || events.is_some_and(|events| events >= open.changes_at);
        let unpublished = open.rows_after + if is_whole { 0 } else { open.rows_at };
        if unpublished == 0 {
            return Some(Resumed::at(end));
        }
        let through = if is_whole { row } else { Lsn::new(row.get().saturating_sub(1)) };
        let published = open.rows_before + if is_whole { open.rows_at } else { 0 };
        let mut message = format!(
            "the connector published the first {published} rows of the transaction that commits at {}, and the relay \
             will start with the remaining {unpublished}",
            open.commit_lsn
        );
        if !is_whole {
            message.push_str(&format!(
                ". {} rows share the LSN {row}, as the rows of one COPY do. The offset does not record how many of \
                 them were published, so the relay will publish all of them",
                open.rows_at
            ));
        }
        let settled_rows = Some(SettledRows { commit_lsn: open.commit_lsn, through });
        Some(Resumed { position: commit, settled_rows, message })
    }

    /// Returns the fallback for an offset or row that is not in the stream. It republishes everything that is not known
    /// to be published.
    fn not_found(&self) -> Resumed {
        if !self.is_reached {
            let message = format!(
                "no transaction in the slot's WAL ends at the stored offset {}: either the publication has changed, \
                 or the offset belongs to another server. The relay will start at the slot's position and duplicate \
                 any events published after it",
                self.resume.commit()
            );
            return Resumed { position: self.confirmed, settled_rows: None, message };
        }
        let position = self.resume.commit();
        let message = "the offset's row is not in the first transaction after the offset, so the relay will publish \
                       that whole transaction, which may cause duplicates"
            .to_owned();
        Resumed { position, settled_rows: None, message }
    }
}

#[cfg(test)]
mod tests;
