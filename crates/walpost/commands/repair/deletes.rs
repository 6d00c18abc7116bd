//! `walpost repair --accept-deletes`: records that the rows which others have deleted so far had been published.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_postgres::own_records::history;
use walpost_postgres::own_records::history::deletes::{ACCEPT_DELETES, Account, DeleteRecorder};

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::commands::{Outcome, counted};
use crate::config::Settings;
use crate::exit::Exit;
use crate::operations::error::refuse_errors;
use crate::operations::history::Audit;
use crate::operations::monitoring::slot_copy;
use crate::operations::recovering::continuity;
use crate::operations::rows::changes::Changes;
use crate::operations::setting_up::patterns;
use crate::operations::setting_up::polled::require_wal;

pub(crate) async fn accept_deletes(settings: Settings, is_agreed: bool, note: Option<String>) -> Outcome {
    require_wal(&settings, "walpost repair")?;
    let sql = &settings.connect(STATEMENT_TIMEOUT).await?;
    // Without a usable slot, or beside a gap, a deleted row may have been the only copy of an unpublished event.
    slot_copy::start_state(sql, &settings).await?;
    if let Some(open) = continuity::open_gaps(sql, &settings).await?.first() {
        let message = "it has an open gap, so a deleted row may not have been published";
        let hint = Hint::new("close the gap first; for the steps, run: ").walpost("status");
        refuse_errors(&[Finding::error(codes::OUTBOX_ROWS_DELETED, Subject::outbox(&open.table), message, hint)])?;
    }
    let audit = Audit::new(&settings, note.as_deref(), &[]);
    let mut has_deletes = false;
    for outbox in patterns::expand(settings.clone()).await?.outboxes().iter() {
        let table = outbox.table.to_string();
        let changes = Changes::read(sql, &settings, &outbox.table).await?;
        let unexplained = changes.unexplained_deletes(sql, &outbox.table).await?;
        if unexplained == 0 {
            continue;
        }
        has_deletes = true;
        let rows = counted(unexplained, "deleted row");
        if is_agreed {
            let id = history::begin(sql, audit.start(ACCEPT_DELETES, &table)).await?;
            let recorder = DeleteRecorder::new(sql, Account::Entry(id), changes.relation()).await?;
            recorder.add(sql, unexplained, unexplained.cast_signed()).await?;
            history::end(sql, id, true).await?;
            report!("{table}: accepted {rows}. walpost reports any later delete again.");
        } else {
            report!("{table}: no prune accounts for {rows}. If no application deletes rows routinely, add --yes.");
        }
    }
    if !has_deletes {
        report!("nothing to accept: the statistics show no unexplained delete");
    }
    Ok(Exit::Success)
}
