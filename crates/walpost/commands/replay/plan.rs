//! Selects the rows of each outbox, and warns about those that a replay cannot find or order.

use std::collections::BTreeMap;
use std::time::Duration;
use walpost_postgres::json_fields::ColumnPath;

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::client::{long_reads, sql};
use walpost_postgres::continuity::GapRows;
use walpost_postgres::own_records::horizon;
use walpost_postgres::retention::proof::Confirmed;
use walpost_postgres::snapshot::local_time::has_repeated_hour;
use walpost_postgres::snapshot::stored::{Order, RowQuery};

use super::Request;
use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::checking::schema_check::local_time;
use crate::operations::error::SetupError;
use crate::operations::history;
use crate::operations::monitoring::slot_copy;
use crate::operations::reading::selection;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::operations::recovering::backfill;
use crate::operations::recovering::continuity::closing::Closing;
use crate::operations::rows::state::{Evidence, States, TableStates};
use crate::operations::rows::tables::{self, Readable};
use crate::operations::rows::{changes, order};
use crate::operations::setting_up::polled::require_setup;
use crate::wall_clock::wall_clock;
use crate::{output, progress};

/// A running relay confirms a published row within about a second.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(600);
const CONFIRM_WAITS: u32 = 3;

/// The most tables whose order is reported separately.
const MAX_LISTED_TABLES: usize = 5;

/// How to read one outbox.
pub(super) struct Plan {
    /// The outbox with the filters of the selection.
    pub(super) outbox: Outbox,
    pub(super) query: RowQuery,
    pub(super) states: TableStates,
    pruned_before: Option<Timestamp>,
    is_by_insert_time: bool,
    /// The column of the selected IDs or keys, if no index finds them.
    unindexed_path: Option<ColumnPath>,
}

struct Planner<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    request: &'a Request,
    publications: Vec<Publication>,
    states: States<'a>,
}

pub(super) async fn outboxes(
    sql: &sql::Session,
    settings: &Settings,
    request: &Request,
    gaps: &Closing,
) -> Result<Vec<Plan>, SetupError> {
    let publications = selection::prepare(sql, settings).await?;
    let selected = settings.outboxes().iter().filter(|outbox| request.selects(&outbox.table));
    let outboxes = request.selection.narrow(sql, &selected.cloned().collect()).await?;
    let mut evidence = if request.archive.is_some() { Evidence::Archive } else { Evidence::Progress(None) };
    if !settings.is_polling() && request.archive.is_none() {
        long_reads::mark(sql).await?;
        if !backfill::pending(sql, settings, true).await?.is_empty() {
            let failure = Problem::new(codes::BACKFILLING, "cannot replay").cause("a backfill has not finished");
            return Err(CommandError::usage(failure.hint("let the relay finish it first")).into());
        }
        evidence = Evidence::Progress(Some(await_confirmed(sql, settings).await?));
        orphaned_dlq::ensure_none(sql, settings).await?;
        for finding in changes::findings(sql, settings).await? {
            output::error_line(Hint::new("warning: ").append(finding.to_line()));
        }
    }
    for finding in local_time::of_outboxes(sql, settings).await? {
        output::error_line(Hint::new("warning: ").append(finding.to_line()));
    }
    require_setup(sql, settings).await?;
    let mut states = States::new(sql, settings, evidence).await?;
    states.read_dead_letters().await?;
    let planner = Planner { sql, settings, request, publications, states };
    let mut plans = Vec::new();
    let bar = progress::start("inspecting the outboxes", Some(outboxes.len() as u64));
    for outbox in bar.wrap_iter(outboxes.iter()) {
        match gaps.rows_of(&outbox.table) {
            _ if !request.is_of_gap => plans.push(planner.plan(outbox, None).await?),
            Some(rows) => plans.push(planner.plan(outbox, Some(rows)).await?),
            None => {}
        }
    }
    drop(bar);
    if request.archive.is_none() && !request.has_period() {
        let unindexed = plans.iter().filter_map(|plan| Some((&plan.outbox.table, plan.unindexed_path.as_ref()?)));
        selection::note_scans(sql, &Vec::from_iter(unindexed)).await?;
    }
    Ok(plans)
}

/// Returns the relay's progress, after a short wait for the rows that it has just published.
async fn await_confirmed(sql: &sql::Session, settings: &Settings) -> Result<Confirmed, SetupError> {
    let wanted = horizon::sample(sql).await?.xid;
    for _ in 0..CONFIRM_WAITS {
        let confirmed = slot_copy::confirmed(sql, settings).await?;
        if confirmed.horizon >= wanted {
            return Ok(confirmed);
        }
        tokio::time::sleep(CONFIRM_INTERVAL).await;
    }
    slot_copy::confirmed(sql, settings).await
}

impl Planner<'_> {
    async fn plan(&self, outbox: &Outbox, gap: Option<&GapRows>) -> Result<Plan, SetupError> {
        let Self { sql, settings, request, .. } = *self;
        let readable = tables::open(sql, settings, outbox, &self.publications, request.by.as_deref()).await?;
        let mut query = selection::query(outbox, &readable);
        if request.has_period() {
            self.warn_about_repeated_hour(&readable, readable.require_time()?).await?;
            query.restrict_to(sql, request.since(), request.until()).await?;
        }
        match (gap, tables::key_path(outbox, &readable.shape)) {
            (Some(rows), Some(key_path)) => rows.restrict_to_keys(&mut query, &key_path),
            (Some(rows), None) => rows.restrict(&mut query),
            (None, _) => {}
        }
        let unindexed_path = request.selection.restrict(sql, outbox, &readable, &mut query).await?;
        query.order = self.order(&readable, &query).await?;
        let is_by_insert_time =
            matches!(query.order.first(), Some(Order::Time(name)) if tables::is_insert_time(&readable.shape, name));
        query.state = self.states.in_table(outbox, &readable).await?;
        let states = self.states.of_table(&readable.table).await?;
        let retained = settings.retention().older_than.map(|age| wall_clock().before(age));
        let pruned_before = history::pruned_before(sql, &outbox.table).await?.max(retained);
        Ok(Plan { outbox: outbox.clone(), query, states, pruned_before, is_by_insert_time, unindexed_path })
    }

    async fn warn_about_repeated_hour(&self, readable: &Readable, time: &str) -> Result<(), SetupError> {
        let Some(zone) = &readable.zone else { return Ok(()) };
        let until = self.request.until().unwrap_or_else(wall_clock);
        if has_repeated_hour(self.sql, self.request.since(), until, zone).await? {
            let what = format!("all rows that may be from the period are sent, and \"{time}\" does not order them all");
            let cause = format!("the clocks of {zone} were set back, so they showed one hour twice");
            output::warning(&Problem::new(codes::REPLAY_REPEATED_HOUR, what).cause(cause));
        }
        Ok(())
    }

    async fn order(&self, readable: &Readable, query: &RowQuery) -> Result<Vec<Order>, SetupError> {
        let Self { sql, settings, request, .. } = *self;
        if request.order_by.is_none() && request.archive.is_none() {
            return Ok(order::for_sending(sql, settings, query).await?);
        }
        let named = request.order_by.as_ref().map(|name| named_order(readable, name)).transpose()?;
        Ok(named.into_iter().chain(order::by_columns(sql, settings, query).await?).collect())
    }
}

fn named_order(readable: &Readable, name: &str) -> Result<Order, CommandError> {
    if let Some(header) = name.strip_prefix("header:").filter(|header| !header.is_empty()) {
        return Ok(Order::Header(header.to_owned()));
    }
    if tables::is_timestamp(&readable.shape, name) {
        return Ok(Order::Time(name.to_owned()));
    }
    if readable.shape.kind_of(name).is_some_and(Kind::is_integer) {
        return Ok(Order::Integer(name.to_owned()));
    }
    let what = format!("{} has no integer or timestamp column \"{name}\"", readable.table.name);
    let hint = "pass such a column to --order-by, or header:sequence for numbered events";
    Err(CommandError::usage(Problem::new(codes::SELECTION_INVALID, what).hint(hint)))
}

/// Returns a line for the order of each table. Many tables with the same order share one.
pub(super) fn describe_orders(plans: &[Plan]) -> Vec<String> {
    if plans.len() <= MAX_LISTED_TABLES {
        return plans.iter().map(|plan| format!("{}: ordered by {}", plan.outbox.table, plan.order_name())).collect();
    }
    let mut tables_by_order: BTreeMap<String, Vec<&TableName>> = BTreeMap::new();
    for plan in plans {
        tables_by_order.entry(plan.order_name()).or_default().push(&plan.outbox.table);
    }
    let mut lines = Vec::new();
    for (order, names) in tables_by_order {
        lines.push(format!("{}: ordered by {order}", tables::summary(&names).unwrap_or_default()));
    }
    lines
}

impl Plan {
    fn order_name(&self) -> String {
        match self.query.order.first() {
            Some(Order::Header(name)) => format!("the header {name}"),
            Some(Order::Transaction) => "transaction ID".to_owned(),
            _ => self.order_column().unwrap_or("commit time").to_owned(),
        }
    }

    fn order_column(&self) -> Option<&str> {
        match self.query.order.first()? {
            Order::Transaction => Some("xmin"),
            order => order.column(),
        }
    }
}

/// Warns about the events of the period that the replay cannot find.
pub(super) fn warn_about_missing_rows(settings: &Settings, request: &Request, plans: &[Plan]) {
    if settings.reads(Input::Messages) {
        output::warning(&Problem::new(codes::REPLAY_INCOMPLETE, "logical messages leave no rows to resend"));
    }
    for plan in plans {
        let Some(pruned) = plan.pruned_before else { continue };
        let rows = |side: &str| format!("rows of {} from {side} {}", plan.outbox.table, pruned.to_rfc3339());
        let (what, hint) = match request.archive {
            None if request.since() < pruned => {
                (rows("before") + " may have been pruned", "if they were archived, replay with --archive first")
            }
            Some(_) if request.until().is_none_or(|until| until > pruned) => {
                (rows("after") + " are not in the archive", "to resend them, replay without --archive next")
            }
            _ => continue,
        };
        output::warning(&Problem::new(codes::REPLAY_INCOMPLETE, what).hint(hint));
    }
}

/// Warns if the order of the events that are sent cannot be proven.
pub(super) fn warn_about_order(settings: &Settings, request: &Request, plans: &[Plan], may_have_ties: bool) {
    const ORDER_HINT: &str =
        "name the column that orders each key's events with --order-by, or header:sequence if they are numbered";
    // A polling relay publishes in ID order.
    if settings.is_polling() {
        return;
    }
    if let Some(column) = plans
        .iter()
        .filter(|plan| !plan.is_by_insert_time)
        .find_map(Plan::order_column)
        .filter(|_| request.order_by.is_none())
    {
        let what =
            format!("the commit order is unknown, and \"{column}\" can differ from it where transactions overlapped");
        output::warning(&Problem::new(codes::REPLAY_ORDER_UNPROVEN, what).hint(ORDER_HINT));
    }
    let is_number = |order: &Order| matches!(order, Order::Integer(_) | Order::Header(_));
    let has_ties = |plan: &&Plan| may_have_ties && !plan.query.order.iter().any(is_number);
    if let Some(plan) = plans.iter().find(has_ties) {
        let unit = if request.archive.is_some() { "transaction" } else { "statement" };
        let what = format!("a key's events from one {unit} may be out of order");
        let cause = format!("{} has no serial column", plan.outbox.table);
        output::warning(&Problem::new(codes::REPLAY_ORDER_UNPROVEN, what).cause(cause).hint(ORDER_HINT));
    }
}
