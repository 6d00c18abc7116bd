//! Keeps WAL mode from publishing a scheduled row before its time.

use super::column::Column;
use super::event::Event;
use super::time_zone::TimeZone;
use crate::codes;
use crate::diagnostics::row_error::RowError;
use crate::position::NO_TIMELINE;
use crate::problem::Problem;
use crate::time::Timestamp;

/// A row is scheduled only if its time is further ahead than this, because a writer may take "now" from its own clock.
/// `walpost.enqueue` allows the same.
const TOLERANCE_MS: i64 = 60_000;

/// The column in which a writer schedules a row.
#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) column: Column,
    /// The database's time when the table was described. A fill and a replay know no other current time.
    pub(super) described_at: Option<Timestamp>,
}

impl Schedule {
    pub(super) fn check(&self, zone: Option<&TimeZone>, event: &Event<'_>, seen_at: Timestamp) -> Result<(), RowError> {
        let Some(due_ms) = self.due_ms(zone, event) else { return Ok(()) };
        let now = event.commit_time.max(seen_at).max(self.described_at.unwrap_or(seen_at));
        if due_ms.saturating_sub(now.unix_millis()) <= TOLERANCE_MS {
            return Ok(());
        }
        let due = Timestamp::from_unix_micros(due_ms.saturating_mul(1000));
        let due = due.map_or_else(|| "the far future".to_owned(), Timestamp::to_rfc3339);
        let failure = Problem::new(codes::ROW_SCHEDULED, format!("the row is scheduled for {due}"))
            .cause("only poll mode can wait for that time")
            .hint("replay the event then, or drop it");
        Err(RowError::new(failure))
    }

    /// A writer's `infinity` means "until further notice". In a row that is read from its table, a poller may have set it
    /// to park the row. Any other value that is no valid time schedules nothing.
    fn due_ms(&self, zone: Option<&TimeZone>, event: &Event<'_>) -> Option<i64> {
        if self.column.text(event).ok()?? == b"infinity" {
            return (event.identity.timeline != NO_TIMELINE).then_some(i64::MAX);
        }
        self.column.timestamp_ms(zone, event).ok()?
    }
}
