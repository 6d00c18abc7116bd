//! Decides whether a relay's stream had a break, and whether that break is closed.
//!
//! The stream gives no sign when it omits a table's rows, so walpost compares the catalog with what it has stored.
//! [`plan`] takes the stored [`Records`], the facts of the [`CatalogFacts`] and an [`Occasion`], and returns writes that the
//! caller applies in one transaction. A crash therefore cannot erase the evidence of a gap before the gap is stored. A
//! command that only reads ignores the writes.
//!
//! - A [`Period`] says since when the relay has followed an outbox with the same publication and configuration.
//! - A [`Range`] says which rows of one table or partition are proven to be in the stream. A prune removes only those.
//! - A [`Gap`] says that rows may have missed the stream. It is an alarm, and lasts until an operator has acted.
//!
//! Ranges and gaps have different safe defaults. Any doubt closes a range, because that only keeps rows. A gap needs
//! evidence, because it calls for an operator.

mod adoption;
mod backlog;
mod catalog;
mod closing;
mod evidence;
mod gap;
#[cfg(test)]
mod model;
mod occasion;
mod periods;
mod planner;
mod range;
mod ranges;
mod records;
#[cfg(test)]
mod tests;
mod writes;

pub use backlog::{Backlog, LateEntry, Origin, needs_backlog, needs_origin};
pub use catalog::{Bypass, CatalogFacts, Details, FormerTable, Leaf, OutboxFacts, ServerPoint, Setup};
pub use closing::{Obstacle, Reading};
pub use evidence::{Assessment, leaves_to_inspect, needs_details};
pub use gap::{Certainty, Change, Gap, GapDetails, OpenGap, StoredGap};
pub use occasion::Occasion;
pub use planner::plan;
pub use range::{ANOTHER_SERVER, Range};
pub use records::{Entries, OutboxRecord, Period, PublicationEntry, Records};
pub use writes::{Listing, Plan, PlanNotice, Write};
