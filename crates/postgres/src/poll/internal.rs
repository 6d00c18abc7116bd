//! Unstable: only walpost's own crates may use these items.

pub use super::hazards::{cascade_to_events, hazards};
pub use super::held::{HeldOutcomes, WriteError};
pub use super::join::{Conflict, Running, SharedSettings, profiles, records_settings};
pub use super::old_snapshot::old_snapshot;
pub use super::progress::{Committed, StuckRow, stuck_row};
pub use super::rejected::RejectedRows;
pub use super::removals::{DeleteSurplus, file_of, recorded_removals, records_removals};
pub use super::time::{default_time_zones, knows_time_zone, latest_local_time};
pub use super::write::Written;
