//! `walpost dlq` in poll mode, where the dead letters are rows of the outbox table.
//!
//! A replay or drop changes the rows at once. The relay then releases the rows that were parked behind them.

use crate::operations::{pausing, relays};
use std::io::IsTerminal as _;
use std::time::Instant;

use walpost_core::codes;
use walpost_core::dlq::admin::{Filter, Mark, PolledRow, Wait};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::dropped::DroppedRow;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::retention::other_relays;

use super::masking::Masking;
use super::table::EntryTable;
use super::too_late::{MAX_WAIT, POLL_INTERVAL};
use super::{Dlq, DlqFormat, Marking, audit, json, printable, show, summarize};
use crate::backends::dlq::drop_owner;
use crate::commands::counted;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::history::{self, Audit};
use crate::operations::setting_up::polled::{Polled, keeps_order, require_wal};
use crate::output;

/// The number of rows that a preview lists.
const PREVIEW_ROWS: u32 = 20;

/// What became of the rows that a drop or an erasure has selected.
#[derive(Default)]
pub(super) struct Deleted {
    pub(super) rows: u64,
    /// The rows that a relay may still be sending.
    sending: u64,
    /// The rows that were sent or became pending before they could be deleted.
    escaped: u64,
}

impl Deleted {
    pub(super) fn is_in_time(&self) -> bool {
        self.sending + self.escaped == 0
    }

    pub(super) fn reject_late(&self) -> Result<(), CommandError> {
        if self.is_in_time() {
            return Ok(());
        }
        let what = format!("it is too late to delete {}", counted(self.sending + self.escaped, "row"));
        let failure = Problem::new(codes::DLQ_TOO_LATE, what);
        let failure = if self.escaped > 0 {
            let cause = format!("the relay has published or released {} meanwhile", counted(self.escaped, "row"));
            failure.cause(cause).hint("undo the effects in the consumers")
        } else {
            failure
                .cause(format!("the relay has begun an attempt, which has not ended within {MAX_WAIT:?}"))
                .hint("stop all instances, and run this command again")
        };
        Err(CommandError::new(Exit::Findings, failure))
    }
}

/// Deletes the rows that match a filter. While a relay runs, a retrying row is deleted only between two attempts,
/// because the relay sends a row that it has read even if the row is gone.
pub(super) async fn delete_in_time(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
    filter: &Filter,
    is_erased: bool,
    entry: &history::Entry,
) -> Result<Deleted, SetupError> {
    let ids: Vec<i64> = table.blocking(sql, filter).await?.iter().map(|row| row.id).collect();
    let selected = ids.len() as u64;
    let mut deleted = Deleted::default();
    if ids.is_empty() {
        return Ok(deleted);
    }
    let filter = Filter { ids, ..filter.clone() };
    let idle_rows = table.without_sending();
    let started = Instant::now();
    loop {
        if !other_relays::has_live_pollers(sql, &table.outbox().table).await? {
            deleted.rows += delete(sql, settings, table, &filter, is_erased, entry).await?;
            deleted.sending = 0;
            break;
        }
        // An attempt can begin or end during the deletion.
        let was_sending = table.count_sending(sql, &filter).await?;
        deleted.rows += delete(sql, settings, &idle_rows, &filter, is_erased, entry).await?;
        if deleted.rows >= selected {
            return Ok(Deleted { sending: 0, ..deleted });
        }
        deleted.sending = was_sending.max(table.count_sending(sql, &filter).await?);
        if deleted.sending == 0 || started.elapsed() >= MAX_WAIT {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let (failed, parked) = table.count_blocking(sql, &filter).await?;
    deleted.escaped = selected.saturating_sub(deleted.rows + failed + parked);
    deleted.sending = deleted.sending.min(failed);
    Ok(deleted)
}

/// Records the rows that match a filter as dropped or erased, deletes them, and returns their number. The
/// entry of the audit trail gets that number too.
async fn delete(
    sql: &sql::Session,
    settings: &Settings,
    table: &PolledTable,
    filter: &Filter,
    is_erased: bool,
    entry: &history::Entry,
) -> Result<u64, SetupError> {
    let name = &table.outbox().table;
    let oid = repair::outbox(sql, name).await?.map_or(0, |outbox| outbox.id);
    let blocking = table.blocking(sql, filter).await?;
    let event_ids = blocking.into_iter().filter_map(|row| row.event_id);
    let rows: Vec<DroppedRow> = event_ids.map(|id| DroppedRow::deleted(oid, name, id, is_erased)).collect();
    drop_owner(settings).record(sql, &rows).await?;
    let recorder = entry.recorder(sql, oid).await?;
    Ok(table.drop_and_record(sql, filter, &recorder).await?)
}

struct Admin<'a> {
    settings: &'a Settings,
    sql: sql::Session,
    table: PolledTable,
}

pub(super) async fn dlq(
    polled: Polled<'_>,
    action: Dlq,
    only_failed: bool,
    audit: &Audit<'_>,
) -> Result<(), SetupError> {
    let sql = polled.settings.connect(sql::BULK_TIMEOUT).await?;
    if matches!(action, Dlq::Mark(_)) {
        relays::require_own_table(&sql, polled).await?;
        pausing::print_notes(&sql, polled.settings).await;
    }
    let mut admin = Admin { settings: polled.settings, table: polled.open(&sql, None).await?, sql };
    if let Dlq::List { filter, .. } | Dlq::Mark(Marking { filter, .. }) = &action {
        if let Some(topic) = &filter.topic {
            match admin.table.only_topic(&admin.sql, topic).await? {
                Some(table) => admin.table = table,
                None => require_wal(polled.settings, "--topic for a topic that has more than the route")?,
            }
        }
        if filter.has_time_bound() && !admin.table.has_time() {
            let what = "--since, --until and --committed-before need a time column";
            let problem = Problem::new(codes::TIME_COLUMN_NEEDED, what).hint("set outbox.time_column");
            return Err(CommandError::usage(problem).into());
        }
    }
    match action {
        Dlq::List { filter, is_json } => {
            if only_failed {
                admin.table = admin.table.only_failed();
            }
            admin.list(&filter, is_json).await
        }
        Dlq::Show { id, form, .. } => admin.show(id, form).await,
        Dlq::Mark(Marking { mark: Mark::Nothing, .. }) => Ok(require_wal(polled.settings, "dlq unmark")?),
        Dlq::Mark(marking) => {
            if !marking.filter.ids.is_empty() {
                admin.find(&marking.filter.ids).await?;
            }
            // Only an ID or an age shows that the operator means rows that have not failed.
            let means_waiting_rows = !marking.filter.ids.is_empty() || marking.filter.committed_before.is_some();
            if only_failed {
                admin.table = admin.table.only_failed();
            } else if marking.mark == Mark::Drop && !means_waiting_rows {
                admin.refuse_paused_rows().await?;
                admin.keep_retrying(&marking.filter).await?;
            }
            admin.change(&marking, audit).await
        }
    }
}

impl Admin<'_> {
    async fn list(&self, filter: &Filter, is_json: bool) -> Result<(), SetupError> {
        let rows = self.table.blocking(&self.sql, filter).await?;
        if is_json {
            rows.iter().for_each(|row| say!("{}", json::line(&json::Event::new(row))));
            return Ok(());
        }
        self.print(&rows);
        let (failed, parked) = self.table.count_blocking(&self.sql, &Filter { limit: None, ..filter.clone() }).await?;
        summarize(rows.len() as u64, failed + parked, "row");
        Ok(())
    }

    /// Fails if a drop by a filter could delete the rows that are parked behind a paused one, which have not failed.
    async fn refuse_paused_rows(&self) -> Result<(), SetupError> {
        let paused = pausing::load(&self.sql, self.settings).await?.paused();
        let Some(topic) = self.table.paused_topics(&self.sql, &paused).await?.pop() else { return Ok(()) };
        let problem = Problem::new(
            codes::PAUSED,
            format!("nothing was dropped, because rows wait for the paused topic {topic:?}"),
        )
        .hint("add --state failed, or select the rows with --id or --committed-before");
        Err(CommandError::new(Exit::Paused, problem).into())
    }

    async fn show(&self, id: i64, form: DlqFormat) -> Result<(), SetupError> {
        let found = self.find(&[id]).await?;
        let mut columns = self.table.row(&self.sql, id).await?;
        if let Some(masking) = Masking::announce(self.settings, &self.table.outbox().table) {
            for (name, text) in columns.iter_mut().filter_map(|(name, text)| Some((name, text.as_mut()?))) {
                *text = String::from_utf8_lossy(&masking.column(name, text.as_bytes())).into_owned();
            }
        }
        match form {
            DlqFormat::Json => {
                for row in &found {
                    say!("{}", json::line(&json::FullRow { event: json::Event::new(row), row: &columns }));
                }
            }
            DlqFormat::Text => {
                self.print(&found);
                for (name, value) in &columns {
                    say!("{}: {}", printable(name), show::value(value.as_deref().map(str::as_bytes)));
                }
                if found.iter().any(|row| row.wait == Wait::Failed) {
                    let hint = Hint::new("hint: fix the cause, or correct the row with UPDATE, and then run: ");
                    output::report(hint.walpost(format!("dlq replay --id {id} --yes")));
                }
            }
            DlqFormat::Payload => {
                let router = &self.table.outbox().router;
                let source = router.source(&router.mapping().payload_column);
                let column = columns.iter().find(|(column, _)| source.column() == Some(column));
                let text = column.and_then(|(_, value)| value.as_deref()).unwrap_or_default().as_bytes();
                // A masked column holds only the payload, and a malformed one is shown whole.
                let payload = &*source.value(text).unwrap_or(text.into());
                match std::io::stdout().is_terminal() {
                    true => show::payload_for_terminal(payload).iter().for_each(|line| say!("{line}")),
                    false => output::bytes(payload),
                }
            }
        }
        Ok(())
    }

    /// Keeps a filter from selecting the rows that the relay has not given up on.
    async fn keep_retrying(&mut self, filter: &Filter) -> Result<(), SetupError> {
        if let rows @ 1.. = self.table.count_retrying(&self.sql, filter).await? {
            report!("keeping {}; to delete one anyway, name it with --id", counted(rows, "retrying row"));
        }
        self.table = self.table.without_retrying();
        Ok(())
    }

    async fn change(&self, marking: &Marking, audit: &Audit<'_>) -> Result<(), SetupError> {
        let Marking { filter, mark, is_meant, .. } = marking;
        let (failed, parked) = self.table.count_blocking(&self.sql, filter).await?;
        let drops = *mark == Mark::Drop;
        let count = if drops { failed + parked } else { failed };
        if *mark == Mark::ReplayChanged && count > 0 && keeps_order(self.settings.poll()) {
            output::report(super::changed_order().to_line());
        }
        if count == 0 {
            let mut no_match = Problem::new(codes::DLQ_NO_MATCH, "no failed row matches");
            if parked > 0 {
                no_match = no_match.hint("a parked row follows once the failed row before it is replayed or dropped");
            }
            output::report(no_match.also(Hint::new("to list the rows, run: ").walpost("dlq list")).to_line());
        } else if !is_meant {
            match drops {
                true => report!("would delete {} without publishing:", counted(count, "row")),
                false => report!("would replay {}, and then the parked rows with the same key:", counted(count, "row")),
            }
            let limit = Some(filter.limit.map_or(PREVIEW_ROWS, |limit| limit.min(PREVIEW_ROWS)));
            self.print(&self.table.blocking(&self.sql, &Filter { limit, ..filter.clone() }).await?);
            report!("dry run, nothing was changed; to apply, add --yes");
        } else {
            self.apply(*mark, filter, audit).await?;
        }
        Ok(())
    }

    async fn apply(&self, mark: Mark, filter: &Filter, audit: &Audit<'_>) -> Result<(), SetupError> {
        let first = self.table.blocking(&self.sql, &audit::first_of(filter)).await?;
        let ids: Vec<i64> = first.iter().map(|row| row.id).collect();
        let entry = audit::begin(audit, mark, filter, &ids).await;
        if mark == Mark::Drop {
            let deleted = delete_in_time(&self.sql, self.settings, &self.table, filter, false, &entry).await?;
            entry.end_recorded(deleted.is_in_time()).await;
            report!(
                "deleted {}; a running relay now publishes any parked rows with the same key",
                counted(deleted.rows, "row")
            );
            deleted.reject_late()?;
        } else {
            let count = self.table.replay(&self.sql, filter).await?;
            entry.finish(count).await;
            output::report(
                Hint::new(format!("{} pending again; to see any that fail again, run: ", counted(count, "row")))
                    .walpost("dlq list"),
            );
        }
        Ok(())
    }

    /// Returns the rows with these IDs. Fails unless all are dead, retrying or parked, so that a typo changes nothing.
    async fn find(&self, ids: &[i64]) -> Result<Vec<PolledRow>, SetupError> {
        let found = self.table.blocking(&self.sql, &Filter { ids: ids.to_vec(), ..Filter::default() }).await?;
        let Some(id) = ids.iter().find(|id| found.iter().all(|row| row.id != **id)) else { return Ok(found) };
        let what = format!("no failed, retrying or parked row has the ID {id}");
        let hint = Hint::new("to list them, run: ").walpost("dlq list");
        let problem = Problem::new(codes::DLQ_ENTRY_NOT_FOUND, what).hint(hint);
        Err(CommandError::usage(problem).into())
    }

    fn print(&self, rows: &[PolledRow]) {
        if !rows.is_empty() {
            EntryTable::new().lines(self.settings, rows).iter().for_each(|line| say!("{line}"));
        }
    }
}
