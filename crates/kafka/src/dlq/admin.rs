//! Lets an operator inspect dead letters and mark them for the relay.
//!
//! Only the relay publishes or ends dead letters, because only the relay preserves the order within a key. An
//! operator can delete only unreadable and ended ones. Marks are written outside any transaction, by a producer that
//! fences no other, so a running relay is not disturbed. If the relay ends a dead letter first, its result wins.

mod selection;

use std::time::Duration;

use walpost_core::codes;
use walpost_core::dlq::admin::{Affected, Filter, Listed, Mark, Selection, Unreadable};
use walpost_core::dlq::{DeadLetter, DeadLetterId};
use walpost_core::problem::Problem;
use walpost_core::record::Record;

use super::format::MarkRecord;
use super::key::RowId;
use super::reader::{IndexReader, SharedIndex};
use super::records::RecordBuilder;
use super::writer::DlqWriter;
use super::{DlqError, assemble_dead_letter, now, write_failure};
use crate::internal_topic::PARTITION;
use crate::reader::ReadError;
use crate::reader::stable_offset::await_open_transactions;
use crate::settings::Settings;

/// How long to wait for other producers' open transactions, which may hide dead letters, before showing the visible
/// ones.
const OPEN_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// An operator's view of one relay's dead letters.
#[derive(Debug)]
pub struct DlqAdmin {
    reader: IndexReader,
    /// A warning that an open transaction may hide some dead letters.
    hidden: Option<Problem>,
    records: RecordBuilder,
    settings: Settings,
}

impl DlqAdmin {
    /// Reads the topic. If an open transaction still blocks it after a short wait, reads only the visible records.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn open(settings: &Settings, relay: &str, topic: &str) -> Result<Self, DlqError> {
        let hidden = match await_open_transactions(settings, topic, PARTITION, OPEN_TRANSACTION_TIMEOUT).await {
            Ok(_) => None,
            Err(error @ ReadError::Hidden { offset, .. }) => Some(
                Problem::new(
                    codes::DLQ_LIST_INCOMPLETE,
                    format!("dead letters from offset {offset} onward are not listed"),
                )
                .because(error),
            ),
            Err(error) => return Err(DlqError::Read(error)),
        };
        let index = SharedIndex::new(relay, true);
        let mut admin = Self {
            hidden,
            reader: IndexReader::new(settings.clone(), topic, index),
            records: RecordBuilder::new(relay, topic, settings.message_max_bytes()),
            settings: settings.clone(),
        };
        admin.catch_up().await?;
        Ok(admin)
    }

    /// Returns the unreadable dead letters in order. A relay refuses to start while any exist.
    #[must_use]
    pub fn unreadable(&self) -> Vec<Unreadable> {
        self.reader.index().unreadable()
    }

    /// Deletes the unreadable dead letters among `ids` and returns their count. Their rows are never published.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or written.
    pub async fn give_up(&mut self, ids: &[i64]) -> Result<usize, DlqError> {
        self.catch_up().await?;
        let (keys, count) = self.reader.index().keys_of_unreadable(ids);
        let records: Vec<_> = keys.into_iter().map(|key| self.records.tombstone(key, now())).collect();
        self.write(&records).await.map(|()| count)
    }

    /// Returns warnings about omitted records: the first few damaged ones, and any that an open transaction hides.
    #[must_use]
    pub fn left_out(&self) -> Vec<Problem> {
        let damaged = self.reader.index().damaged().to_vec();
        damaged.into_iter().chain(self.hidden.clone()).collect()
    }

    /// Returns the matching dead letters whose id is greater than `after_id`, in order.
    #[must_use]
    pub fn list(&self, filter: &Filter, after_id: i64) -> Vec<Listed> {
        selection::list(&self.reader.index(), filter, after_id, now())
    }

    /// Counts the matching dead letters, ignoring the filter's limit.
    #[must_use]
    pub fn count(&self, filter: &Filter) -> i64 {
        selection::count(&self.reader.index(), filter, now())
    }

    /// Returns the dead letter with this id in full, if it exists.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or the document is damaged.
    pub async fn show(&mut self, id: i64) -> Result<Option<(Listed, DeadLetter)>, DlqError> {
        let found = {
            let index = self.reader.index();
            index.get(DeadLetterId(id)).and_then(|(row, entry)| {
                let offsets = entry.document.as_ref()?.offsets.clone();
                Some((selection::listed(&index, id, row, entry, now())?, offsets))
            })
        };
        let Some((listed, offsets)) = found else { return Ok(None) };
        let values = self.reader.values(offsets.clone()).await.map_err(DlqError::Read)?;
        let dead_letter =
            assemble_dead_letter(&self.reader, self.records.topic(), DeadLetterId(id), &offsets, &values)?;
        Ok(Some((listed, dead_letter)))
    }

    /// Returns the effect that marking the selection would have on each key.
    #[must_use]
    pub fn preview(&self, selection: &Selection) -> Vec<Affected> {
        selection::preview(&self.reader.index(), selection, now())
    }

    /// Marks dead letters and returns how many did not already have this mark. `by` names the operator, and is stored
    /// along with the Kafka client's identity.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or written.
    pub async fn mark(&mut self, selection: &Selection, mark: Mark, by: &str) -> Result<i64, DlqError> {
        self.catch_up().await?;
        let mut rows: Vec<RowId> = selection::to_mark(&self.reader.index(), selection, mark, now());
        // The relay may read only some of the marks. If it ended a key's first dead letter then, it would publish the
        // stored copies of the parked ones whose marks it has not read.
        if matches!(mark, Mark::Drop | Mark::ReplayChanged) {
            rows.reverse();
        }
        let mark_record = MarkRecord { mark, by: format!("{} ({by})", self.settings.client()), at: now() };
        let records: Vec<_> = rows.iter().map(|row| self.records.mark_record(row, &mark_record)).collect();
        self.write(&records).await?;
        Ok(i64::try_from(rows.len()).unwrap_or(i64::MAX))
    }

    /// Writes tombstones for the sent and dropped dead letters that match the filter, ignoring its limit, and returns
    /// their number. Also completes interrupted deletions, whose remaining records no filter can match.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or written.
    pub async fn erase_ended(&mut self, filter: &Filter) -> Result<i64, DlqError> {
        self.catch_up().await?;
        let (keys, count) = {
            let index = self.reader.index();
            let rows = selection::ended(&index, filter, now());
            (index.keys_to_erase(&rows), rows.len())
        };
        let records: Vec<_> = keys.into_iter().map(|key| self.records.tombstone(key, now())).collect();
        self.write(&records).await?;
        Ok(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Returns whether an open transaction may have hidden dead letters when the topic was opened.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        self.hidden.is_some()
    }

    async fn write(&self, records: &[Record]) -> Result<(), DlqError> {
        let failed = |failure| DlqError::Write(write_failure(failure, self.records.topic()));
        let mut writer = DlqWriter::new(self.settings.clone());
        for record in records {
            writer.write(record).await.map_err(failed)?;
        }
        writer.flush().await.map_err(failed)?;
        writer.close().await;
        Ok(())
    }

    /// Reads the records that were committed since the last read.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn catch_up(&mut self) -> Result<(), DlqError> {
        self.reader.catch_up().await.map_err(DlqError::Read)
    }
}

/// Returns the time elapsed between two timestamps, or zero if the clock went backwards.
fn age(since: walpost_core::time::Timestamp, now: walpost_core::time::Timestamp) -> Duration {
    let micros = now.postgres_micros().saturating_sub(since.postgres_micros());
    Duration::from_micros(u64::try_from(micros).unwrap_or_default())
}
