//! Reports the columns that a migration has taken from a polled table, because adding them does not restore their values.

use walpost_core::codes;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;

use super::TablePlanner;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::poll::Columns;

const KEEP_COLUMNS: &str = "keep your ORM from migrating the table, as `walpost man --read frameworks` shows";

impl TablePlanner<'_> {
    /// Reports an error if the sent rows would be published again, and a note if only their schedule is lost.
    pub(super) fn check_lost_state(&mut self) {
        if !self.facts.was_polled {
            return;
        }
        let Columns { status, next_attempt_at, .. } = &self.options.columns;
        let needs_status = self.facts.has_rows && !self.options.deletes && self.options.sent_flag.is_none();
        if needs_status && !self.has_column(status) {
            self.refuse_lost_status();
        } else if !self.has_column(next_attempt_at) {
            let message =
                format!("the table has lost column \"{next_attempt_at}\", so any scheduled rows become due at once");
            self.report(Severity::Note, codes::POLL_STATE_LOST, &message, KEEP_COLUMNS);
        }
    }

    fn refuse_lost_status(&mut self) {
        let table = quote_table(&self.outbox.table);
        let status = quote_identifier(&self.options.columns.status);
        let pending = quote_literal(&self.options.statuses.pending);
        let sent = quote_literal(&self.options.statuses.sent);
        let message = format!(
            "the table was polled before and now has no column {status}, so nothing shows which rows are published. \
             Adding the column, or reverting the migration, would send them all again"
        );
        let remedy = Hint::new(format!(
            "if it was renamed, set status under [poll.columns]. Otherwise {KEEP_COLUMNS}, and run this with a \
             condition for the published rows, followed by `"
        ))
        .walpost("init")
        .text("`: ")
        .sql(format!(
            "BEGIN; ALTER TABLE {table} ADD {status} text NOT NULL DEFAULT {pending}; UPDATE {table} SET {status} = \
             {sent} WHERE …; COMMIT"
        ));
        self.refuse(codes::POLL_STATE_LOST, &message, remedy);
    }
}
