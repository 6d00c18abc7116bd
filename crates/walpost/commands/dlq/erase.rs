//! `walpost dlq erase`: deletes all dead letters of one key.
//!
//! A relay counts the open dead letters in memory, so deleting one would leave its key parked. The command therefore
//! marks open ones to be dropped, waits for the relay to drop them, and deletes only ended ones, as retention does.
//!
//! Before that, it records the events in `walpost.erased`. Their dead letters were all that kept a restarted relay, a
//! fill or `reconcile` from publishing them.

use crate::operations::relays;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use walpost_core::codes;
use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{Filter, Listed, Mark, Selection, State};
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::pgoutput::Message;
use walpost_core::table::TableName;
use walpost_postgres::admin::timelines::VisibleState;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::erased;
use walpost_postgres::set_up::{self, Batch, Caller, Facts, Need, Wanted};

use super::too_late::{self, POLL_INTERVAL, RelayWatch};
use super::{audit, parked, poll, print_warnings, printable, printable_problem};
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::commands::counted;
use crate::config::settings::DlqStoreKind;
use crate::config::{Process, Settings};
use crate::exit::{CommandError, Exit, Outcome};
use crate::hint::quoted;
use crate::operations::error::SetupError;
use crate::operations::history::{Audit, Entry, operator_name};
use crate::operations::setting_up::polled::Polled;
use crate::output;
use crate::progress;

/// An ID that no dead letter has, because a filter without IDs matches all.
const NO_ID: i64 = i64::MIN;

/// The options of `walpost dlq erase`.
#[derive(Debug)]
pub(crate) struct Erase {
    pub(crate) key: String,
    pub(crate) outbox: Option<TableName>,
    /// The text of the column that selects the topic.
    pub(crate) route: Option<String>,
    /// How long to wait for the relay to drop the open dead letters.
    pub(crate) wait: Duration,
    pub(crate) note: Option<String>,
    pub(crate) is_agreed: bool,
}

/// The numbers of open and ended dead letters, by outbox and route. The same key can mean something else in each.
#[derive(Default)]
struct Matches(BTreeMap<(TableName, Option<String>), (u64, u64)>);

/// Prints the key's dead letters, and deletes them if `--yes` was given.
pub(crate) async fn erase(settings: Settings, options: Erase) -> Outcome {
    if settings.description().is_some() {
        return Err(relays::file_needed("erasing", "only the file says where else the events are stored"));
    }
    match Polled::of(&settings) {
        Some(polled) => {
            reject_unknown_outbox(&settings, &options)?;
            erase_rows(polled, &options).await?;
        }
        None => erase_dead_letters(&settings, &options).await?,
    }
    Ok(Exit::Success)
}

async fn erase_dead_letters(settings: &Settings, options: &Erase) -> Result<(), CommandError> {
    let mut admin = AnyDlqAdmin::open(settings).await?;
    print_warnings(&admin);
    let has_all_keys = reject_unknown_keys(&admin, options).await;
    let mut entries = admin.all(&options.filter()).await?;
    parked::read_own_routes(settings, &mut admin, &mut entries).await;
    options.warn_about_route(entries.iter().map(|entry| entry.route.as_deref()));
    entries.retain(|entry| options.has_route(entry.route.as_deref()));
    let mut matches = Matches::default();
    for entry in &entries {
        matches.add(entry.outbox.clone(), entry.route.clone(), entry.stored.ended_at.is_none());
    }
    if matches.0.is_empty() {
        reject_unknown_outbox(settings, options)?;
    }
    matches.print(options, "dead letter");
    report!("not erased: outbox rows, published records, archives and backups");
    if let DlqStoreKind::Kafka(_) = settings.dead_letter().store() {
        report!(
            "erased dead letters stay readable in topic {} until Kafka compacts it",
            settings.dead_letter().topic()
        );
    }
    if !options.is_agreed {
        report!("dry run, nothing was erased; to apply, add --yes");
        return reject_incomplete(&admin).and(has_all_keys);
    }
    let ids: Vec<i64> = entries.iter().map(|entry| entry.id).collect();
    let history = options.begin(settings, &ids).await;
    record(settings, &mut admin, &entries).await?;
    let filter = options.narrowed(ids.into_iter());
    let open = drop_open(&mut admin, &filter, options.wait).await?;
    // The relay may have parked more rows of the key before they were marked.
    let later = admin.all(&filter).await?;
    record(settings, &mut admin, &later).await?;
    let erased = admin.erase_ended(&filter).await?.unsigned_abs();
    let was_open: BTreeSet<i64> =
        entries.iter().filter(|entry| entry.stored.ended_at.is_none()).map(|entry| entry.id).collect();
    let is_late = |entry: &&Listed| entry.state == State::Sent && was_open.contains(&entry.id);
    let mut sent: BTreeSet<i64> = later.iter().filter(is_late).map(|entry| entry.id).collect();
    // The relay deletes a row of a topic's queue once it has sent it.
    let remaining: BTreeSet<i64> = later.iter().map(|entry| entry.id).collect();
    let queued = entries.iter().filter(|entry| entry.is_in_topic_queue()).map(|entry| entry.id);
    sent.extend(queued.filter(|id| !remaining.contains(id)));
    history.end(erased, open == 0 && sent.is_empty() && !admin.is_incomplete()).await;
    report!("erased {}", counted(erased, "dead letter"));
    if !sent.is_empty() {
        return Err(too_late::already_sent(&sent));
    }
    reject_incomplete(&admin).and(has_all_keys)?;
    if open == 0 {
        return Ok(());
    }
    let (cause, step) = why_open(settings, &admin, &filter, &later).await?;
    let what = format!("{} remained after {:?}", counted(open, "open dead letter"), options.wait);
    let hint = Hint::new(format!("{step}, and then run: ")).walpost(options.arguments());
    let problem = Problem::new(codes::DLQ_ERASE_INCOMPLETE, what).cause(cause).hint(hint);
    Err(CommandError::new(Exit::Unreachable, problem))
}

/// Returns why some of these entries are still open, and the next step.
async fn why_open(
    settings: &Settings,
    admin: &AnyDlqAdmin,
    filter: &Filter,
    entries: &[Listed],
) -> Result<(&'static str, &'static str), CommandError> {
    let relay = RelayWatch::open(settings).await;
    if !relay.may_be_running().await {
        return Ok(("only a running relay can drop an open one, and the marks stay until it does", "start the relay"));
    }
    let reached = relay.within_reach(admin, filter).await?;
    if entries.iter().any(|entry| reached.contains(&entry.id)) {
        return Ok(("it may be too late, because the relay may be retrying a replay", "restart it to end its retries"));
    }
    Ok(("they will not be sent, but are parked behind a dead letter of another route", "replay or drop that one"))
}

/// Records that the events of these dead letters must never be published. Creates the table if it is missing.
async fn record(settings: &Settings, admin: &mut AnyDlqAdmin, entries: &[Listed]) -> Result<(), SetupError> {
    if entries.is_empty() {
        return Ok(());
    }
    let connection = settings.connection();
    let sql = sql::Session::connect(connection, STATEMENT_TIMEOUT).await?;
    let wanted =
        Wanted { caller: Caller::Relay, tables: vec![(RelayTable::Erased, Need::Optional)], ..Wanted::default() };
    for batch in Batch::of(set_up::plan(&wanted, &Facts::read(&sql, &wanted).await?).steps) {
        batch.apply(&sql).await?;
    }
    if !RelayTable::Erased.is_usable(&sql).await? {
        let cause = "the role cannot write walpost.erased, without which the events could be published later";
        let hint = crate::operations::setting_up::support::remedy(&sql).await?;
        let problem = Problem::new(codes::SUPPORT_TABLE_MISSING, "nothing was erased").cause(cause).hint(hint);
        return Err(CommandError::refusal(problem).into());
    }
    let system = VisibleState::read(&sql, connection).await?.server.system;
    let mut outboxes = Vec::new();
    for entry in entries {
        // An entry that cannot be read is still recorded, under the name of its table.
        let shown = admin.show(entry.id).await.unwrap_or_default();
        outboxes.push(shown.and_then(|(_, dead_letter)| table_oid(&dead_letter)));
    }
    Ok(erased::record(&sql, settings.name(), system, entries, &outboxes).await?)
}

/// Returns the OID of a dead letter's table, which may have been renamed since.
fn table_oid(dead_letter: &DeadLetter) -> Option<u32> {
    match Message::parse(&dead_letter.row.relation) {
        Ok(Message::Relation(relation)) => Some(relation.id),
        _ => None,
    }
}

/// A mistyped outbox must not look like a successful erasure.
fn reject_unknown_outbox(settings: &Settings, options: &Erase) -> Result<(), CommandError> {
    let is_configured = |table: &TableName| {
        settings.pattern_of(table).is_some() || settings.all_outboxes().iter().any(|outbox| outbox.table == *table)
    };
    let Some(table) = options.outbox.as_ref().filter(|table| !is_configured(table)) else { return Ok(()) };
    let what = format!("{table} is not a configured outbox, so nothing was erased");
    let hint = format!("choose from: {}", settings.outbox_names());
    let problem = Problem::new(codes::OUTBOX_NOT_CONFIGURED, what).hint(hint);
    Err(CommandError::usage(printable_problem(problem)))
}

/// An instance whose file lacks a table cannot read a key that is a JSON field.
async fn reject_unknown_keys(admin: &AnyDlqAdmin, options: &Erase) -> Result<(), CommandError> {
    // A search by the code reads only the deferred rows.
    let reason = Some(codes::ROW_DEFERRED.to_string());
    let deferred = Filter { key: None, reason, states: State::OPEN.to_vec(), ..options.filter() };
    let mut tables = BTreeSet::new();
    let keep = |entry: Listed| {
        if entry.key.is_none() && matches!(entry.deferred(), Some(Deferred::Unlisted { .. })) {
            tables.insert(entry.outbox);
        }
    };
    admin.visit(&deferred, keep).await?;
    let Some(table) = tables.first() else { return Ok(()) };
    let what = format!("deferred rows of {table} may have this key");
    let cause = "the active instance cannot read their keys, because its file lacks the table";
    let hint = Hint::new("find them by their event IDs, and drop them with: ").walpost("dlq drop --id");
    let problem = Problem::new(codes::DLQ_ERASE_INCOMPLETE, what).cause(cause).hint(hint);
    Err(CommandError::new(Exit::CheckpointRefused, printable_problem(problem)))
}

fn reject_incomplete(admin: &AnyDlqAdmin) -> Result<(), CommandError> {
    if admin.is_incomplete() {
        let what = "more dead letters may have this key";
        let cause = "part of the DLQ is unreadable or not visible yet";
        let hint = Hint::new("for details, run: ").walpost("dlq list");
        let problem = Problem::new(codes::DLQ_ERASE_INCOMPLETE, what).cause(cause).hint(hint);
        return Err(CommandError::new(Exit::CheckpointRefused, problem));
    }
    Ok(())
}

/// Asks the relay to drop the open dead letters, and returns how many are open after the wait. It marks them only once,
/// because the operator has not agreed to drop events that arrive later.
async fn drop_open(admin: &mut AnyDlqAdmin, filter: &Filter, wait: Duration) -> Result<u64, CommandError> {
    let filter = Filter { states: State::OPEN.to_vec(), ..filter.clone() };
    let selection = Selection { filter, with_those_behind: false };
    admin.mark(&selection, Mark::Drop, &operator_name(&Process)).await?;
    let (_spinner, started) = (progress::wait("waiting for the relay"), Instant::now());
    loop {
        let open = admin.count(&selection.filter).await?.unsigned_abs();
        if open == 0 || started.elapsed() >= wait {
            return Ok(open);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        admin.catch_up().await?;
    }
}

/// Deletes the dead, retrying and parked rows of a polled table.
async fn erase_rows(polled: Polled<'_>, options: &Erase) -> Result<(), SetupError> {
    let sql = polled.settings.connect(sql::BULK_TIMEOUT).await?;
    let table = polled.open(&sql, None).await?;
    let mut rows = table.blocking(&sql, &options.filter()).await?;
    options.warn_about_route(rows.iter().map(|row| row.route.as_deref()));
    rows.retain(|row| options.has_route(row.route.as_deref()));
    let ids: Vec<i64> = rows.iter().map(|row| row.id).collect();
    let filter = options.narrowed(ids.iter().copied());
    let mut matches = Matches::default();
    for row in rows {
        matches.add(polled.outbox.table.clone(), row.route, true);
    }
    matches.print(options, "failed, retrying or parked row");
    report!("not erased: pending and sent outbox rows, published records, archives and backups");
    if !options.is_agreed {
        report!("dry run, nothing was erased; to apply, add --yes");
        return Ok(());
    }
    let history = options.begin(polled.settings, &ids).await;
    let deleted = poll::delete_in_time(&sql, polled.settings, &table, &filter, true, &history).await?;
    report!("erased {}", counted(deleted.rows, "row"));
    let (failed, parked) = table.count_blocking(&sql, &filter).await?;
    history.end_recorded(failed + parked == 0 && deleted.is_in_time()).await;
    deleted.reject_late()?;
    if failed + parked > 0 {
        let what = format!("cannot erase {}", counted(failed + parked, "row"));
        let cause = "they failed or were parked during the deletion, or a trigger or row security policy kept them";
        let hint = Hint::new("to try again, run: ").walpost(options.arguments());
        let problem = Problem::new(codes::DLQ_ERASE_INCOMPLETE, what).cause(cause).hint(hint);
        return Err(CommandError::new(Exit::Unreachable, problem).into());
    }
    Ok(())
}

impl Erase {
    async fn begin(&self, settings: &Settings, ids: &[i64]) -> Entry {
        let audit = Audit::new(settings, self.note.as_deref(), std::slice::from_ref(&self.key));
        audit.begin("dlq erase", &audit::subject(&self.filter(), ids)).await
    }

    fn filter(&self) -> Filter {
        Filter { key: Some(self.key.clone()), outbox: self.outbox.clone(), ..Filter::default() }
    }

    /// Names the key's routes if `--route` matches none of them, because a mistyped route must not look like an
    /// erasure.
    fn warn_about_route<'a>(&self, routes: impl Iterator<Item = Option<&'a str>>) {
        let routes: BTreeSet<Option<&str>> = routes.collect();
        if !routes.is_empty() && !routes.iter().any(|route| self.has_route(*route)) {
            let routes: Vec<String> = routes.iter().map(|route| quoted(route.unwrap_or("NULL"))).collect();
            let what = format!("--route matches nothing; the key has these routes: {}", routes.join(", "));
            output::report_warning(Problem::new(codes::DLQ_NO_MATCH, what));
        }
    }

    fn has_route(&self, route: Option<&str>) -> bool {
        self.route.is_none() || self.route.as_deref() == route
    }

    /// Returns the filter for the erasure. No filter selects a route, so the IDs of its matches stand for it.
    fn narrowed(&self, matches: impl Iterator<Item = i64>) -> Filter {
        let ids = if self.route.is_some() { matches.chain([NO_ID]).collect() } else { Vec::new() };
        Filter { ids, ..self.filter() }
    }

    /// Returns the arguments of the command that repeats this erasure.
    fn arguments(&self) -> String {
        let outbox = self.outbox.as_ref().map(|outbox| format!(" --outbox {}", quoted(&outbox.to_string())));
        let route = self.route.as_ref().map(|route| format!(" --route {}", quoted(route)));
        let narrowing: String = outbox.into_iter().chain(route).collect();
        format!("dlq erase --key {}{narrowing} --yes", quoted(&self.key))
    }
}

impl Matches {
    fn add(&mut self, outbox: TableName, route: Option<String>, is_open: bool) {
        let (open, ended) = self.0.entry((outbox, route)).or_default();
        *(if is_open { open } else { ended }) += 1;
    }

    fn print(&self, options: &Erase, noun: &str) {
        let total = self.0.values().map(|(open, ended)| open + ended).sum();
        let outbox = options.outbox.as_ref().map(|outbox| format!(" in {outbox}")).unwrap_or_default();
        let route = options.route.as_ref().map(|route| format!(" and the route {}", quoted(route))).unwrap_or_default();
        report!("found {} with the key {}{route}{}", counted(total, noun), quoted(&options.key), printable(&outbox));
        for ((outbox, route), (open, ended)) in &self.0 {
            let route = route.as_ref().map(|route| format!(", route {route}")).unwrap_or_default();
            let open = (*open > 0).then(|| format!("{open} open (to be dropped)"));
            let counts: Vec<_> =
                open.into_iter().chain((*ended > 0).then(|| format!("{ended} sent or dropped"))).collect();
            report!("  {}: {}", printable(&format!("{outbox}{route}")), counts.join(", "));
        }
        if self.0.len() > 1 {
            let warning = Problem::new(codes::DLQ_ERASE_AMBIGUOUS, "the key may mean something else in each of these");
            output::report_warning(warning.hint("to erase only one, add --route or --outbox"));
        }
    }
}
