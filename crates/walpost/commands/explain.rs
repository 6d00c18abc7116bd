//! `walpost explain`: says what became of an event, or of the events of a key.

mod answer;
mod busy_key;
mod events;
mod queue;
mod resends;
mod search;

use crate::operations::{pausing, relays};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use answer::Answer;
use busy_key::{Omitted, Shortlist};
use events::{Event, Unpaired};
use queue::Queue;
use resends::Resends;
use search::Search;
use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::dlq::admin::Filter;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::pgoutput::Message;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::rows::{Reason, State};
use walpost_core::time::Timestamp;
use walpost_core::wal::preview::Preview;
use walpost_postgres::client::long_reads::mark;
use walpost_postgres::client::sql;
use walpost_postgres::retention::proof::Confirmed;
use walpost_postgres::snapshot::row_reader::RowReader;
use walpost_postgres::snapshot::stored::{RowQuery, StoredRow};

use crate::compare::label;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::hint::{command, quoted};
use crate::operations::error::SetupError;
use crate::operations::monitoring::slot_copy;
use crate::operations::reading::{preview, selection};
use crate::operations::reconfiguring::confirmation;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::operations::recovering::backfill;
use crate::operations::rows::state::{Evidence, States, TableStates};
use crate::operations::rows::tables::{self, Readable};
use crate::operations::rows::{discarded, order};
use crate::operations::setting_up::patterns;
use crate::operations::setting_up::polled::require_setup;
use crate::operations::{history, long_reads};
use crate::{output, progress};

const DELETE_DOES_NOT_WITHDRAW: &str =
    "a deleted row is still published from the WAL, unless you withdraw it (see `walpost man --read changes`)";

const WHAT_A_BACKFILL_PROVES: &str =
    "the backfill may send it, but older rows count as published only after a complete backfill without `where`";

/// The most rows of a key that are kept before their states are known, unless all are printed. If there are more, they
/// are read again afterwards.
const MAX_KEPT_ROWS: usize = 1000;

/// For more IDs and keys than this, the whole DLQ is read once.
const MAX_SEARCHES: usize = 10;

/// The most tables whose last prune is reported separately.
const MAX_LISTED_PRUNES: usize = 3;

/// The options of `walpost explain`.
#[derive(Debug)]
pub(crate) struct Explain {
    pub(crate) ids: Vec<String>,
    pub(crate) keys: Vec<String>,
    pub(crate) is_json: bool,
    /// Whether the text has every event of a busy key.
    pub(crate) has_all: bool,
}

#[derive(Debug, Clone, Copy)]
enum Sought<'a> {
    Id(&'a str),
    Key(&'a str),
}

struct Table<'a> {
    /// Its position among the opened tables.
    index: usize,
    outbox: &'a Outbox,
    readable: Readable,
}

/// A row that was found.
struct Row<'a> {
    table: &'a Table<'a>,
    event_id: String,
    in_table: Reason,
    time: Option<Timestamp>,
    topic: Option<String>,
    event_type: Option<String>,
}

/// The first rows of an ID or a key.
struct Found<'a> {
    sought: Sought<'a>,
    queries: Vec<(&'a Table<'a>, RowQuery)>,
    rows: Vec<Row<'a>>,
    /// Whether there are no further rows.
    is_complete: bool,
}

struct Explainer<'a> {
    sql: &'a sql::Session,
    /// The settings before and after their table patterns were expanded.
    configured: &'a Settings,
    settings: &'a Settings,
    tables: &'a [Table<'a>],
}

/// Prints a line for each row, oldest first.
pub(crate) async fn explain(settings: Settings, options: Explain) -> Outcome {
    relays::require_readable_dlq(&settings)?;
    let work = async {
        run(&settings, &patterns::expand(settings.clone()).await?, &options).await?;
        Ok(Exit::Success)
    };
    long_reads::command(&settings, work).await
}

/// Opens each outbox that the role can read. Fails if it can read none of the `configured` ones.
async fn open_tables<'a>(
    sql: &sql::Session,
    settings: &'a Settings,
    configured: usize,
) -> Result<Vec<Table<'a>>, SetupError> {
    let (publications, marked) = tokio::join!(selection::prepare(sql, settings), mark(sql));
    let publications = publications?;
    marked?;
    let mut tables = Vec::new();
    let mut refusals = Vec::new();
    for outbox in settings.outboxes().iter() {
        match tables::open(sql, settings, outbox, &publications, None).await {
            Ok(readable) => tables.push(Table { index: tables.len(), outbox, readable }),
            Err(SetupError::Refused(error)) => refusals.push(error),
            Err(error) => return Err(error),
        }
    }
    let can_read_none = refusals.len() == configured;
    for error in refusals {
        if can_read_none {
            return Err(error.into());
        }
        output::error_line(Hint::new("warning: ").append(error.to_line()));
    }
    Ok(tables)
}

/// Reads how far the relay has come. Returns `None` in poll mode, where each row shows that itself.
async fn read_progress(sql: &sql::Session, settings: &Settings) -> Result<Option<Confirmed>, SetupError> {
    if settings.is_polling() {
        return Ok(None);
    }
    slot_copy::confirmed(sql, settings).await.map(Some)
}

async fn check_setup(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    let (changes, dlq) = tokio::join!(confirmation::review(sql, settings), check_dlq(sql, settings));
    for finding in changes?.findings() {
        output::warning(&finding.into());
    }
    dlq?;
    require_setup(sql, settings).await
}

async fn check_dlq(sql: &sql::Session, settings: &Settings) -> Result<(), CommandError> {
    if settings.is_polling() {
        return Ok(());
    }
    orphaned_dlq::ensure_none(sql, settings).await
}

async fn run(configured: &Settings, settings: &Settings, options: &Explain) -> Result<(), SetupError> {
    let sql = &settings.connect(sql::BULK_TIMEOUT).await?;
    sql.keep_facts();
    relays::require_set_up(sql, configured).await?;
    pausing::print_notes(sql, configured).await;
    let search = Search::run(sql, settings, options).await?;
    let narrowed = settings.reading_only(|table| search.as_ref().is_none_or(|found| found.candidates.contains(table)));
    let mut reader = RowReader::new(settings.connection(), sql.endpoint());
    let prepare = async {
        let tables = open_tables(sql, &narrowed, settings.outboxes().len()).await?;
        check_setup(sql, settings).await?;
        // Behind a pooler, its transaction may take the only server connection.
        if !settings.is_polling() && !sql.is_shared() {
            reader.open().await?;
        }
        Ok::<_, SetupError>(tables)
    };
    let (tables, progress) = tokio::join!(Box::pin(prepare), Box::pin(read_progress(sql, settings)));
    let tables = tables?;
    if settings.reads(Input::Messages) {
        complain!("note: logical messages leave no rows, so only their dead letters are found");
    }
    let explainer = Explainer { sql, configured, settings, tables: &tables };
    let mut states = States::new(sql, &narrowed, explainer.evidence(progress).await?).await?;
    let has_only_uuids = search.as_ref().map_or_else(|| explainer.has_only_uuids(), |found| found.has_only_uuids);
    let ids: Vec<String> = options.ids.iter().map(|id| as_stored(settings, id, has_only_uuids)).collect();
    let ids = ids.iter().map(|id| Sought::Id(id));
    let prints_all = options.is_json || options.has_all;
    let mut all_found = Vec::new();
    for sought in ids.chain(options.keys.iter().map(|key| Sought::Key(key))) {
        let notes_scans = all_found.is_empty() && search.is_none();
        let queries = explainer.queries(&states, sought, notes_scans).await?;
        let limit = if prints_all { usize::MAX } else { MAX_KEPT_ROWS };
        all_found.push(explainer.first_rows(&mut reader, sought, queries, limit).await?);
    }
    let resends = Resends::after(sql, settings, all_found.iter().flat_map(|found| &found.rows), options.is_json);
    let sought: Vec<Filter> = all_found.iter().map(|found| queue::filter_of(found.sought, &found.rows)).collect();
    // Each search reads the whole table.
    let sought = Some(sought.as_slice()).filter(|sought| sought.len() <= MAX_SEARCHES);
    let ((), dlq, resends) = tokio::join!(reader.close(), states.read_some_dead_letters(sought), resends);
    let mut queue = Queue::open(sql, settings, dlq?).await?;
    let mut of_tables = Vec::new();
    for table in &tables {
        of_tables.push(states.of_table(&table.readable.table).await?);
    }
    let resends = resends?;
    for found in all_found {
        let (answers, omitted) = explainer.answers(&mut queue, &of_tables, found).await?;
        print(answers, omitted, options);
    }
    resends.print();
    Ok(())
}

fn print(mut answers: Vec<Answer>, mut omitted: Omitted, options: &Explain) {
    if !options.is_json && !options.has_all {
        let mut shortlist = Shortlist::new(omitted);
        for answer in answers {
            shortlist.push(answer.name, answer);
        }
        (answers, omitted) = shortlist.finish();
    }
    for answer in &answers {
        answer.print(options.is_json);
    }
    if let Some(note) = omitted.note() {
        report!("note: {note}");
    }
}

/// Returns an ID as the server prints it, which is how a dead letter or a record of a drop has it.
fn as_stored(settings: &Settings, id: &str, has_only_uuids: bool) -> String {
    if has_only_uuids && !settings.reads(Input::Messages) { id.to_lowercase() } else { id.to_owned() }
}

fn event_type(outbox: &Outbox, query: &RowQuery, row: &StoredRow) -> Option<String> {
    let source = outbox.router.source(&outbox.router.mapping().type_column);
    let index = query.table.columns.iter().position(|column| source.column() == Some(&column.name))?;
    let Ok(Message::Insert(insert)) = Message::parse(&row.insert) else { return None };
    Some(label(&source.value(insert.new.cells.get(index)?.bytes()?)?))
}

impl<'a> Explainer<'a> {
    async fn evidence(&self, progress: Result<Option<Confirmed>, SetupError>) -> Result<Evidence, SetupError> {
        let Self { sql, settings, .. } = *self;
        let error = match progress {
            Ok(confirmed) => return Ok(Evidence::Progress(confirmed)),
            Err(error) => CommandError::from(error),
        };
        let what = "using the progress that the relay stored last, so recently published rows count as pending";
        output::warning(&Problem::new(codes::EXPLAIN_PROGRESS_STORED, what).because(error));
        Ok(Evidence::Progress(slot_copy::last_stored(sql, settings).await?))
    }

    fn has_only_uuids(&self) -> bool {
        self.tables.iter().all(|table| {
            let id = tables::id_path(table.outbox);
            id.as_column().and_then(|column| table.readable.shape.kind_of(column)) == Some(Kind::Uuid)
        })
    }

    /// Returns the queries for the matching rows of all tables, including those that their filters exclude.
    async fn queries(
        &self,
        states: &States<'_>,
        sought: Sought<'_>,
        notes_scans: bool,
    ) -> Result<Vec<(&'a Table<'a>, RowQuery)>, SetupError> {
        let mut queries = Vec::new();
        for table @ Table { outbox, readable, .. } in self.tables {
            let (path, value) = match (sought, tables::key_path(outbox, &readable.shape)) {
                (Sought::Id(id), _) => (tables::id_path(outbox), id),
                (Sought::Key(key), Some(path)) => (path, key),
                (Sought::Key(_), None) => continue,
            };
            let mut query = selection::query(outbox, readable);
            let filter = query.table.filter.take();
            let values = [value];
            let (state, is_indexed) =
                tokio::join!(states.in_table(outbox, readable), query.restrict_to_values(self.sql, &path, &values));
            query.state = state?.filtered(filter.as_deref());
            if !is_indexed? && notes_scans {
                selection::note_scans(self.sql, &[(&outbox.table, &path)]).await?;
            }
            query.order = order::by_columns(self.sql, self.settings, &query).await?;
            queries.push((table, query));
        }
        Ok(queries)
    }

    async fn first_rows(
        &self,
        reader: &mut RowReader,
        sought: Sought<'a>,
        queries: Vec<(&'a Table<'a>, RowQuery)>,
        limit: usize,
    ) -> Result<Found<'a>, SetupError> {
        let mut rows = Vec::new();
        let keep = |row| {
            rows.push(row);
            if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let is_complete = self.visit_rows(reader, &queries, keep).await?.is_continue();
        Ok(Found { sought, queries, rows, is_complete })
    }

    /// Passes the rows of each query to `visit`, the oldest first.
    async fn visit_rows(
        &self,
        reader: &mut RowReader,
        queries: &[(&'a Table<'a>, RowQuery)],
        mut visit: impl FnMut(Row<'a>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, SetupError> {
        let Self { sql, settings, .. } = *self;
        let _spinner = progress::wait("reading rows");
        for (table, query) in queries {
            let mut preview = Preview::new(settings.outboxes().clone());
            preview::route(&mut preview, sql, &query.table.relation()).await?;
            let mut stored = query.oldest(reader).await?;
            while let Some(row) = stored.next().await? {
                let record = preview::route_stored(&mut preview, sql, &row).await?.and_then(Result::ok);
                let row = Row {
                    table,
                    event_type: event_type(table.outbox, query, &row),
                    event_id: row.event_id,
                    in_table: row.in_table,
                    time: row.time,
                    topic: record.map(|record| record.topic.to_string()),
                };
                if visit(row).is_break() {
                    stored.close().await?;
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Gives each row its state. Of a busy key, it keeps only the rows that may be printed.
    async fn events(
        &self,
        states: &[TableStates],
        found: Found<'a>,
        entries: &mut Unpaired,
    ) -> Result<(Vec<Event<'a>>, Omitted), SetupError> {
        let mut pair = |row: Row<'a>| entries.pair(self.settings, &states[row.table.index], row);
        if found.is_complete {
            return Ok((found.rows.into_iter().map(pair).collect(), Omitted::default()));
        }
        let mut shortlist = Shortlist::new(Omitted::default());
        let add = |row| {
            let event = pair(row);
            shortlist.push(event.name(), event);
            ControlFlow::Continue(())
        };
        let mut reader = RowReader::new(self.settings.connection(), self.sql.endpoint());
        let _ = self.visit_rows(&mut reader, &found.queries, add).await?;
        reader.close().await;
        Ok(shortlist.finish())
    }

    /// Explains the events whose rows are gone, and then the rows.
    async fn answers(
        &self,
        queue: &mut Queue<'_>,
        states: &[TableStates],
        found: Found<'a>,
    ) -> Result<(Vec<Answer>, Omitted), SetupError> {
        let sought = found.sought;
        let mut entries = Unpaired::new(queue.entries(sought, &found.rows).await?);
        let (events, omitted) = self.events(states, found, &mut entries).await?;
        let mut answers = Vec::new();
        for event in &events {
            answers.push(self.of_row(queue, event).await?);
        }
        let mut all = Vec::new();
        for entry in entries.without_rows() {
            let mut answer = Answer::new(&entry.event_id, entry.reason).of(&entry.outbox).without_row();
            queue.describe(&entry, &mut answer).await?;
            all.push(answer);
        }
        all.append(&mut answers);
        if all.iter().any(Answer::may_be_truncated) {
            complain!("warning: the DLQ has only the first 100 characters of an ID, so a state may be another event's");
        }
        match sought {
            Sought::Id(id) if all.is_empty() => all.push(self.of_missing_row(states, id).await?),
            Sought::Id(_) => {}
            Sought::Key(key) => {
                if all.is_empty() {
                    complain!("note: no row and no dead letter has the key {}", quoted(key));
                    if !self.settings.is_polling() {
                        complain!("note: {DELETE_DOES_NOT_WITHDRAW}");
                    }
                }
                self.removals().await?.iter().for_each(|removal| complain!("note: {removal}"));
            }
        }
        Ok((all, omitted))
    }

    async fn of_row(&self, queue: &mut Queue<'_>, event: &Event<'_>) -> Result<Answer, SetupError> {
        let Event { ref row, reason, ref entry } = *event;
        let mut answer = Answer::new(&row.event_id, reason).of(&row.table.outbox.table);
        answer.topic.clone_from(&row.topic);
        answer.r#type.clone_from(&row.event_type);
        answer.time = row.time.map(Timestamp::to_rfc3339);
        if reason == Reason::NotFollowed && self.configured.pattern_of(&row.table.outbox.table).is_some() {
            answer.reason = format!("not proven to be published, because {}", patterns::NO_PROOF);
        }
        if reason == Reason::NotFollowed && backfill::is_configured(self.settings, &row.table.outbox.table) {
            answer.reason = format!("{}; {WHAT_A_BACKFILL_PROVES}", answer.reason);
        }
        match reason {
            Reason::Unconfirmed | Reason::BehindUnconfirmed | Reason::Ready => answer.next = Some(command("status")),
            _ if reason.state() == State::Unproven => {
                answer.next = row.time.map(|time| self.verification(&row.event_id, time));
            }
            _ => {}
        }
        if let Some(entry) = entry {
            queue.describe(entry, &mut answer).await?;
        }
        Ok(answer)
    }

    /// Returns the command that checks or resends the unproven rows of this time.
    fn verification(&self, id: &str, time: Timestamp) -> String {
        match self.settings.can_read_back() {
            true => command(&format!("reconcile --since {}", time.to_rfc3339())),
            false => command(&format!("replay --id {} --include-unproven", quoted(id))),
        }
    }

    /// Explains an ID that neither a row nor a dead letter has.
    async fn of_missing_row(&self, states: &[TableStates], id: &str) -> Result<Answer, SetupError> {
        for (Table { outbox, readable, .. }, states) in self.tables.iter().zip(states) {
            let mut reason = states.reason(&label(id.as_bytes()), Reason::NotFollowed);
            let drops = discarded::drops(self.sql, self.settings, outbox, &readable.table, &readable.shape).await?;
            if let Some(drops) = drops.filter(|_| reason != Reason::Erased)
                && let Some(is_erased) = drops.is_erased(self.sql, id).await?
            {
                reason = if is_erased { Reason::Erased } else { Reason::Dropped };
            }
            if reason.state() != State::Unproven {
                let mut answer = Answer::new(id, reason).of(&outbox.table).without_row();
                answer.next = Some(command("history"));
                return Ok(answer);
            }
        }
        let mut answer = Answer::new(id, Reason::NotFollowed).without_row();
        let outboxes = self.settings.outboxes().iter();
        let columns: BTreeSet<&str> = outboxes.map(|outbox| outbox.router.mapping().id_column.as_str()).collect();
        let columns = Vec::from_iter(columns).join(" or ");
        let mut reasons = vec![format!("no row has this {columns}, and no dead letter, drop or erasure has it")];
        reasons.extend(self.removals().await?);
        if !self.settings.is_polling() {
            reasons.push(DELETE_DOES_NOT_WITHDRAW.to_owned());
        }
        answer.reason = reasons.join("; ");
        Ok(answer)
    }

    /// Returns how walpost may have removed published rows.
    async fn removals(&self) -> Result<Vec<String>, SetupError> {
        if self.settings.is_polling() && self.settings.poll().deletes {
            return Ok(vec!["the relay deletes each row that it has published".to_owned()]);
        }
        let mut pruned = history::pruned_outboxes(self.sql, self.settings).await?;
        if pruned.len() > MAX_LISTED_PRUNES {
            let names: Vec<&String> = pruned.iter().map(|(name, _)| name).collect();
            let latest = pruned.iter().map(|(_, time)| *time).max().unwrap_or_default();
            pruned = vec![(tables::summary(&names).unwrap_or_default(), latest)];
        }
        let mut removals = Vec::new();
        for (tables, time) in pruned {
            removals.push(format!("a prune has removed published rows of {tables} from before {}", time.to_rfc3339()));
        }
        Ok(removals)
    }
}
