//! Removes outbox rows that are proven to be published.
//!
//! A row's `xmin` is the transaction that wrote it. The row counts as published if all of this is true:
//!
//! - That transaction is older than the *horizon*, before which the relay has settled every transaction.
//! - It lies in a *range*, in which the relay has followed the row's table or partition without a break.
//! - The row is not among those that were unproven when that range began. The range lists their IDs, because an update,
//!   a rewrite or a wraparound can make their `xmin` look new.
//! - The row matches the publication's row filter, has no open dead letter, and no other relay needs it.
//!
//! The time column decides when a row expires. It also keeps old rows where there were too many to list.
//!
//! The prune adds a trigger to a daily partition before it checks and archives the rows, and drops the partition only
//! if that trigger has not fired. So it reads nothing under a lock. Creating or dropping a partition can block writers
//! for about a second, and is retried in the next round if the table is busy. The relay need not own the table, because
//! it calls functions in the schema `walpost` that run as the owner.

pub mod attachments;
pub mod dormant;
pub mod leaves;
pub mod other_relays;
pub mod partitions;
pub mod proof;
pub mod prune;
pub mod range;
pub mod side_effects;
pub(crate) mod stored_ranges;

pub use prune::{Criteria, Pruner, Removed, Tally};

use crate::client::error::Error;
use crate::client::sql::Session;
pub(crate) use crate::json_fields::event_id;

/// Returns whether the role may delete the rows of the table with this OID.
pub async fn may_delete(session: &Session, table: u32) -> Result<bool, Error> {
    session.query_value("SELECT has_table_privilege($1::oid, 'DELETE')", &[&table]).await
}
