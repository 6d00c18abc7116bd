//! The configured DLQ store: a table in the source database, or a Kafka topic.
//!
//! If a dead letter stores only a reference to its row, a replay reads the row from the outbox table. This depends on
//! the entry, not on whether the current configuration stores references.

use walpost_core::codes;
use walpost_core::dlq::deferral::Deferral;
use walpost_core::dlq::topic_queue::{Page, QueueStep};
use walpost_core::dlq::{
    Cause, Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, ParkingKey, Request, TableNames,
};
use walpost_core::port::DeadLetters;
use walpost_core::problem::Problem;
#[cfg(feature = "kafka")]
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::router::outbox::{self, Outbox, Outboxes};
#[cfg(feature = "kafka")]
use walpost_kafka::{DlqCache, DlqError, DlqTopic, ReadError};
use walpost_postgres::client::error::Class;
use walpost_postgres::client::sql;
use walpost_postgres::dlq;
use walpost_postgres::dlq::columns::with_current_columns;
use walpost_postgres::dlq::fetch::ahead::{WantedRow, forget_read_ahead, read_ahead};
use walpost_postgres::dlq::{DlqTable, Fetched, RowReader};
use walpost_postgres::own_records::dropped::{DroppedRow, Owner};
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::backends::sink::{SelectedSink, Transactional};
use crate::config::settings::{self, Settings};
use crate::exit::{CommandError, Exit};

/// The number of bytes of source rows after which a batch of marked entries is returned.
const FETCHED_BYTES: usize = 16 << 20;

const STATEMENT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// How long read-only commands wait for other producers' open transactions.
#[cfg(feature = "kafka")]
const READ_ONLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// A DLQ store of any supported kind, with a reader for the source rows of its entries.
#[derive(Debug)]
pub(crate) struct AnyDlq {
    store: Store,
    rows: RowReader,
    /// An outbox's `table.field.event.id` column identifies a row if the table has no primary key.
    outboxes: Outboxes,
    connection: ConnectionSettings,
    owner: Owner,
}

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one or two of them")]
enum Store {
    Table(DlqTable),
    #[cfg(feature = "kafka")]
    Topic(DlqTopic),
}

/// DLQ state that survives reconnects, so that a process reads the whole DLQ topic only once.
#[derive(Debug)]
pub(crate) struct AnyDlqCache {
    #[cfg(feature = "kafka")]
    topic: DlqCache,
}

impl AnyDlqCache {
    /// Creates an empty cache.
    #[must_use]
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only a topic is cached"))]
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            #[cfg(feature = "kafka")]
            topic: DlqCache::new(settings.name()),
        }
    }
}

/// An error from reading or writing dead letters.
#[derive(Debug)]
pub(crate) enum Error {
    /// An error from the DLQ table.
    Table(dlq::Error),
    /// An error from the DLQ topic.
    #[cfg(feature = "kafka")]
    Topic(DlqError),
}

walpost_core::error_with_problem!(Error);

impl From<dlq::Error> for Error {
    fn from(error: dlq::Error) -> Self {
        Self::Table(error)
    }
}

#[cfg(feature = "kafka")]
impl From<DlqError> for Error {
    fn from(error: DlqError) -> Self {
        Self::Topic(error)
    }
}

impl Error {
    /// Returns the problem.
    pub(crate) fn problem(&self) -> Problem {
        match self {
            Self::Table(error) => error.problem(),
            #[cfg(feature = "kafka")]
            Self::Topic(error) => error.problem(),
        }
    }

    /// Returns whether no retry can succeed until an operator has acted.
    pub(crate) fn needs_operator(&self) -> bool {
        match self {
            Self::Table(error) => matches!(error.class(), Class::NeedsOperator) || error.is_about_content(),
            #[cfg(feature = "kafka")]
            Self::Topic(error) => error.needs_operator(),
        }
    }

    /// Returns the class of a PostgreSQL error, or `None` for a Kafka error.
    #[must_use]
    pub(crate) fn class(&self) -> Option<Class> {
        match self {
            Self::Table(error) => Some(error.class()),
            #[cfg(feature = "kafka")]
            Self::Topic(_) => None,
        }
    }

    /// Returns whether the error is in the stored entries rather than in access to the store.
    #[must_use]
    pub(crate) fn is_about_content(&self) -> bool {
        match self {
            Self::Table(error) => error.is_about_content(),
            #[cfg(feature = "kafka")]
            Self::Topic(error) => matches!(error, DlqError::Unreadable { .. }),
        }
    }

    /// Returns whether a relay that has already streamed keeps retrying: the topic is now missing or forbidden, or the
    /// brokers reject the login. Before the first stream, these are configuration errors.
    #[must_use]
    pub(crate) fn is_retried_while_streaming(&self) -> bool {
        match self {
            Self::Table(_) => false,
            #[cfg(feature = "kafka")]
            Self::Topic(error) => {
                matches!(error, DlqError::Read(error) if error.is_about_access())
            }
        }
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            error if error.is_about_content() => Exit::CheckpointRefused,
            Self::Table(error) => Exit::of_source(error.class()),
            #[cfg(feature = "kafka")]
            Self::Topic(DlqError::Read(error)) if error.is_retried() => Exit::Unreachable,
            #[cfg(feature = "kafka")]
            Self::Topic(DlqError::Write(failure))
                if failure.class == walpost_core::diagnostics::failure::Class::Sink =>
            {
                Exit::Unreachable
            }
            #[cfg(feature = "kafka")]
            Self::Topic(_) => Exit::SinkRefused,
        }
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        Self::new(error.exit(), error)
    }
}

impl AnyDlq {
    /// Opens the DLQ store of a running relay. If the sink writes dead letters in its own Kafka transactions, this
    /// store only reads them.
    #[must_use]
    pub(crate) fn of_relay(settings: &Settings, sink: &SelectedSink, cache: &AnyDlqCache) -> Self {
        Self::with_store(settings, Store::of_transactions(settings, sink.transactions(), cache))
    }

    fn with_store(settings: &Settings, store: Store) -> Self {
        Self {
            store,
            rows: reader(settings),
            outboxes: settings.all_outboxes().clone(),
            connection: settings.connection().clone(),
            owner: drop_owner(settings),
        }
    }

    /// Returns the topic, if the store is one.
    #[cfg(feature = "kafka")]
    pub(crate) fn into_topic(self) -> Option<DlqTopic> {
        match self.store {
            Store::Table(_) => None,
            Store::Topic(topic) => Some(topic),
        }
    }

    /// Opens the DLQ store for a caller without a sink that writes dead letters.
    #[must_use]
    pub(crate) fn new(settings: &Settings) -> Self {
        Self::with_store(settings, Store::with_cache(settings, &AnyDlqCache::new(settings)))
    }

    /// Opens the DLQ store for a read-only command, which waits only briefly for other producers' open transactions.
    #[must_use]
    pub(crate) fn with_short_timeout(settings: &Settings) -> Self {
        let store = match Self::new(settings).store {
            Store::Table(table) => Store::Table(table),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Store::Topic(topic.with_timeout(READ_ONLY_TIMEOUT)),
        };
        Self::with_store(settings, store)
    }

    /// Creates the DLQ topic if the store needs one. Returns its description if this call created it.
    ///
    /// # Errors
    /// Fails if the brokers are unreachable or reject the request.
    pub(crate) async fn create(&self) -> Result<Option<String>, Error> {
        match &self.store {
            Store::Table(_) => Ok(None),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.create().await?.then(|| topic.place())),
        }
    }

    /// Checks the settings of the DLQ topic, if the store is one.
    #[cfg(feature = "kafka")]
    pub(crate) async fn findings(&self) -> Vec<Finding> {
        match &self.store {
            Store::Table(_) => Vec::new(),
            Store::Topic(topic) => walpost_kafka::dlq::dlq_topic_findings(topic).await,
        }
    }

    /// Reads the entries that another instance has written to the DLQ topic. A table needs no catching up, because it
    /// can be counted directly.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub(crate) async fn catch_up(&mut self) -> Result<(), Error> {
        match &mut self.store {
            Store::Table(_) => Ok(()),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.catch_up().await?),
        }
    }

    /// Records the rows that the relay is about to drop, because the store forgets their dead letters.
    async fn record_drops(&self, marked: &[Marked]) -> Result<(), PostgresError> {
        let dropped = marked.iter().filter(|entry| entry.request == Request::Drop);
        let rows: Vec<DroppedRow> = dropped.filter_map(|entry| DroppedRow::of_dead_letter(&entry.letter)).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let sql = sql::Session::connect(&self.connection, STATEMENT_TIMEOUT).await?;
        self.owner.record(&sql, &rows).await
    }

    /// Adopts the rows of these outboxes that an instance without them has deferred. Call it before the inventory.
    pub(crate) async fn adopt(&mut self, outboxes: &[Outbox]) -> Result<(), Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.adopt(outboxes).await?),
            #[cfg(feature = "kafka")]
            Store::Topic(_) => Ok(()),
        }
    }

    /// Finds the queues of waiting topics, and lets the session create more if `is_allowed`. Call it before the
    /// inventory.
    pub(crate) async fn open_topic_queues(&mut self, is_allowed: bool) -> Result<(), Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.open_topic_queues(self.outboxes.clone(), is_allowed).await?),
            #[cfg(feature = "kafka")]
            Store::Topic(_) => Ok(()),
        }
    }

    pub(crate) fn deferral(&self) -> Deferral {
        match &self.store {
            Store::Table(table) => table.deferral(),
            #[cfg(feature = "kafka")]
            Store::Topic(_) => Deferral::default(),
        }
    }

    /// Returns the table names of the dead letters in the last inventory.
    pub(crate) fn table_names(&self) -> TableNames {
        match &self.store {
            Store::Table(table) => table.table_names(),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => topic.table_names(),
        }
    }

    /// Fetches the source rows that these entries need. Entries beyond [`FETCHED_BYTES`] stay marked for the next poll.
    async fn fetch(&mut self, marked: Vec<Marked>) -> Result<Vec<Marked>, Error> {
        let mut wanted = Vec::new();
        for Marked { letter, request, fetched, .. } in &marked {
            let is_changed = *request == Request::ReplayChanged && fetched.is_none();
            if is_changed || (*request != Request::Drop && letter.row.reference.is_some()) {
                wanted.push(WantedRow { entry: letter, is_changed, id_column: id_column(&self.outboxes, letter) });
            }
        }
        read_ahead(&mut self.rows, &wanted, FETCHED_BYTES).await;
        let fetched = self.fetch_each(marked).await;
        forget_read_ahead(&mut self.rows);
        fetched
    }

    async fn fetch_each(&mut self, mut marked: Vec<Marked>) -> Result<Vec<Marked>, Error> {
        let mut bytes = 0;
        for index in 0..marked.len() {
            if bytes >= FETCHED_BYTES {
                marked.truncate(index);
                break;
            }
            let Some(entry) = marked.get_mut(index).filter(|entry| entry.request != Request::Drop) else { continue };
            if entry.request == Request::ReplayChanged && entry.fetched.is_none() {
                self.fetch_changed(entry).await?;
                bytes += entry.fetched.iter().flatten().map(bytes::Bytes::len).sum::<usize>();
            } else if entry.letter.row.reference.is_some() {
                let fetched = self.rows.fetch(&entry.letter).await?;
                bytes += fetched.as_ref().map_or(0, bytes::Bytes::len);
                entry.fetched = Some(reject_if_changed(entry, fetched));
            }
        }
        Ok(marked)
    }

    /// Reads the row for `dlq replay --changed`, with the columns that its table has now.
    async fn fetch_changed(&mut self, marked: &mut Marked) -> Result<(), Error> {
        let current = with_current_columns(&mut self.rows, &marked.letter).await?;
        marked.fetched = match current.row.reference {
            Some(_) => Some(self.rows.fetch(&current).await?),
            None => self.fetch_current(marked.id.0, &current).await?,
        };
        if matches!(marked.fetched, Some(Ok(_))) {
            marked.letter.row.relation = current.row.relation;
        }
        Ok(())
    }

    /// Reads a row of which the dead letter has a copy. `None` means that the stored copy is sent.
    async fn fetch_current(&mut self, id: i64, entry: &DeadLetter) -> Result<Option<Fetched>, Error> {
        let unreadable = Problem::new(codes::DLQ_SOURCE_ROW_UNREADABLE, "--changed cannot read the current row");
        let problem = match self.rows.fetch_current(entry, id_column(&self.outboxes, entry)).await? {
            Some(Ok(row)) => return Ok(Some(Ok(row))),
            // A replay includes the parked rows, which the application may have deleted as usual.
            None if entry.cause == Cause::Parked => return Ok(None),
            None => unreadable.cause(format!("it is no longer in {}", entry.table)),
            Some(Err(cause)) => unreadable.because(cause),
        };
        Ok(Some(
            Err(problem.hint(Hint::new("to send the stored copy, run: ").walpost(format!("dlq replay --id {id}")))),
        ))
    }
}

fn id_column<'a>(outboxes: &'a [Outbox], entry: &DeadLetter) -> &'a str {
    outbox::of_table(outboxes, &entry.table).map_or("id", |outbox| &outbox.router.mapping().id_column)
}

/// Counts the open dead letters of `relay` in the DLQ topic. Returns 0 if the topic is missing or forbidden.
///
/// # Errors
/// Fails if the topic cannot be read for another reason.
#[cfg_attr(not(feature = "kafka"), allow(unused_variables, clippy::unused_async, reason = "only a topic is read"))]
pub(crate) async fn open_of(settings: &Settings, relay: &str) -> Result<u64, Error> {
    match settings.dead_letter().store() {
        #[cfg(feature = "kafka")]
        settings::DlqStoreKind::Kafka(kafka) => {
            let (topic, keep) = (settings.dead_letter().topic(), settings.dead_letter().keep_ended());
            match DlqTopic::new(kafka.clone(), relay, topic, keep).inventory().await {
                Err(DlqError::Read(ReadError::Missing { .. } | ReadError::Forbidden { .. })) => Ok(0),
                inventory => Ok(inventory?.entries),
            }
        }
        _ => Ok(0),
    }
}

/// Returns the relay, as the records of drops name it.
pub(crate) fn drop_owner(settings: &Settings) -> Owner {
    let slot = (!settings.is_polling()).then(|| settings.slot().to_string());
    Owner { relay: settings.name().to_owned(), slot }
}

/// Returns a reader for the source rows that dead letters refer to.
pub(crate) fn reader(settings: &Settings) -> RowReader {
    RowReader::new(settings.connection().clone())
}

/// Rejects a row that has changed since it was dead-lettered, unless the replay was requested with `--changed`.
fn reject_if_changed(marked: &Marked, fetched: Fetched) -> Fetched {
    let is_same = |row: &[u8]| marked.letter.row.reference.as_ref().is_some_and(|reference| reference.is_of(row));
    match fetched {
        Ok(row) if marked.request == Request::ReplayChanged || is_same(&row) => Ok(row),
        Ok(_) => Err(changed(marked.id.0, &marked.letter)),
        gone => gone,
    }
}

/// Returns the error message for a dead letter whose source row has changed.
pub(crate) fn changed(id: i64, entry: &DeadLetter) -> Problem {
    Problem::new(
        codes::DLQ_SOURCE_ROW_CHANGED,
        format!("the source row in {} has changed since it was dead-lettered", entry.table),
    )
    .hint(Hint::new("to send the current row, run: ").walpost(format!("dlq replay --id {id} --changed")))
}

impl Store {
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink has transactions"))]
    fn of_transactions(settings: &Settings, sink: Option<&Transactional>, cache: &AnyDlqCache) -> Self {
        #[cfg(feature = "kafka")]
        if let (Some(sink), settings::DlqStoreKind::Kafka(kafka)) = (sink, settings.dead_letter().store())
            && let Some(topic) = sink.dlq_topic(kafka, settings.dead_letter().keep_ended())
        {
            return Self::Topic(topic);
        }
        Self::with_cache(settings, cache)
    }

    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only a topic is cached"))]
    fn with_cache(settings: &Settings, cache: &AnyDlqCache) -> Self {
        let dead_letter = settings.dead_letter();
        match dead_letter.store() {
            settings::DlqStoreKind::Postgres => {
                let connection = settings.connection().clone();
                let table = DlqTable::new(connection, settings.name(), dead_letter.keep_ended())
                    .deferring(dead_letter.defers, !dead_letter.policy().is_parking());
                Self::Table(table.for_standbys(settings.source().is_for_standbys()))
            }
            #[cfg(feature = "kafka")]
            settings::DlqStoreKind::Kafka(kafka) => {
                let (kafka, topic, keep) = (kafka.clone(), dead_letter.topic(), dead_letter.keep_ended());
                Self::Topic(DlqTopic::with_cache(kafka, settings.name(), topic, keep, &cache.topic))
            }
            #[cfg(not(feature = "kafka"))]
            settings::DlqStoreKind::Kafka(never) => match *never {},
        }
    }
}

impl DeadLetters for AnyDlq {
    type Error = Error;

    async fn inventory(&mut self) -> Result<Inventory, Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.inventory().await?),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.inventory().await?),
        }
    }

    async fn are_unparked(&mut self, keys: &[ParkingKey]) -> Result<bool, Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.are_unparked(keys).await?),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.are_unparked(keys).await?),
        }
    }

    async fn write(&mut self, entries: &[DeadLetter]) -> Result<Vec<bool>, Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.write(entries).await?),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.write(entries).await?),
        }
    }

    async fn marked(&mut self, limit: usize, is_overtaking: bool) -> Result<Vec<Marked>, Error> {
        let marked = match &mut self.store {
            Store::Table(table) => table.marked(limit, is_overtaking).await?,
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => topic.marked(limit, is_overtaking).await?,
        };
        let marked = self.fetch(marked).await?;
        self.record_drops(&marked).await.map_err(dlq::Error::from)?;
        Ok(marked)
    }

    async fn conclude(&mut self, conclusions: &[(DeadLetterId, Conclusion)]) -> Result<(), Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.conclude(conclusions).await?),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.conclude(conclusions).await?),
        }
    }

    async fn separate(&mut self, rows: &[(DeadLetterId, DeadLetter)]) -> Result<Vec<bool>, Error> {
        match &mut self.store {
            Store::Table(table) => Ok(table.separate(rows).await?),
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => Ok(topic.separate(rows).await?),
        }
    }

    async fn step(&mut self, step: &QueueStep) -> Result<Page, Error> {
        let Page { entries, is_last } = match &mut self.store {
            Store::Table(table) => table.step(step).await?,
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => topic.step(step).await?,
        };
        let count = entries.len();
        let entries = self.fetch(entries).await?;
        self.record_drops(&entries).await.map_err(dlq::Error::from)?;
        Ok(Page { is_last: is_last && entries.len() == count, entries })
    }

    async fn tidy(&mut self) {
        match &mut self.store {
            Store::Table(table) => table.tidy().await,
            #[cfg(feature = "kafka")]
            Store::Topic(topic) => topic.tidy().await,
        }
    }
}
