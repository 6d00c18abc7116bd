//! Unstable: only the walpost binary may use this module, and any release can change it.

pub use crate::admin::inspect::table::table_shape;
pub use crate::admin::removal::Removal;
pub use crate::client::connection::password::token::{TokenRequest, with_tokens};
pub use crate::client::connection::url_reload::with_url_reload;

/// Where the events of a slot or a polled table go.
pub mod destination {
    pub use crate::destination::*;
}

/// The tables of a database and the values of a column, for a generated configuration.
pub mod discovery {
    pub use crate::admin::discovery::*;
}

/// The current columns of a dead letter's row, and the deferred rows.
pub mod dlq {
    pub use crate::dlq::columns::with_current_columns;
    pub use crate::dlq::deferred::{WaitingRows, move_behind_backfill, waiting_rows};
    pub use crate::dlq::fetch::ahead::{WantedRow, forget_read_ahead, read_ahead};
}

/// The events that nothing may publish.
pub mod erased {
    pub use crate::erased::*;
}

/// The rows that an operator has dropped.
pub mod dropped {
    pub use crate::dropped::*;
}

/// The server on which a relay stored its transaction IDs.
pub mod origin {
    pub use crate::origin::*;
}

/// The tables that setup has added for a relay.
pub mod outbox_records {
    pub use crate::outbox_records::*;
}

/// The records and the facts from which periods, ranges and gaps are planned.
pub mod continuity {
    pub use crate::admin::publication_access::{Grant, PublicationAccess, owner_after_narrowing};
    pub use crate::admin::publication_change::{OtherReader, PublicationChange, other_readers};
    pub use crate::continuity::*;
}

/// How each relay last published.
pub mod publisher {
    pub use crate::publisher::*;
}

/// The sequences of walpost's own tables.
pub mod sequences {
    pub use crate::sequences::*;
}

/// The periods for which the server's counters are complete.
pub mod statistics {
    pub use crate::statistics::*;
}

/// What a standby would offer after a promotion.
pub mod standby {
    pub use crate::admin::standby::*;
}

/// The timeline history, for a role that may lack REPLICATION.
pub mod timelines {
    pub use crate::admin::timelines::*;
}

/// The other sessions of the database, and their locks.
pub mod sessions {
    pub use crate::admin::blockers::*;
    pub use crate::admin::sessions::*;
}

/// The audit trail.
pub mod history {
    pub use crate::history::deletes::*;
    pub use crate::history::*;
}

/// The rows and the changes that `tail` and `replay` read.
pub mod stored {
    pub use crate::column_search::{ColumnSearch, ValueSearch};
    pub use crate::poll::arrivals::Arrivals;
    pub use crate::row_state::StateSql;
    pub use crate::snapshot::row_reader::*;
    pub use crate::snapshot::stored::*;
    pub use crate::snapshot::writers::Writers;
    pub use crate::wal::temporary::follower::Follower;
}

/// The transaction up to which a relay has settled the events.
pub mod horizon {
    pub use crate::horizon::*;
}

/// The progress that a streaming relay shows to other sessions.
pub mod report {
    pub use crate::wal::report::*;
}

/// The start of a slot's backlog.
pub mod scan {
    pub use crate::wal::temporary::scan::*;
}

/// The checks that the released preflight lacks.
pub mod checks {
    pub use crate::admin::functions::denied_functions;
    pub use crate::admin::table_costs::{slow_to_scan, table_costs};
    pub use crate::admin::writers::roles_with_asynchronous_commits;
    pub use crate::wal::slot::two_phase_finding;
    pub use crate::wal::temporary::unreadable::precedes_publication;
}

/// The JSON fields of an outbox in SQL.
pub mod preflight {
    pub use crate::admin::checks::*;
}

pub mod json_fields {
    pub use crate::json_fields::{column_path, filter_condition, needs_functions};
}

/// The objects that walpost can create.
pub mod objects {
    pub use crate::objects::outboxes::REFERENCE_COLUMNS;
    pub use crate::objects::{Functions, Object, RelayTable};
}

/// The newest rows of a table.
pub mod sample {
    pub use crate::sample::*;
}

/// The marks by which reads that block a migration are ended.
pub mod long_reads {
    pub use crate::client::long_reads::*;
}

/// The plan that creates a relay's objects, and the one that drops them.
pub mod setup {
    pub use crate::set_up::access::foreign_code::{foreign_code, foreign_code_of_reads};
    pub use crate::set_up::access::web_roles::exposed_to_web;
    pub use crate::set_up::access::{Access, exposed_dead_letters};
    pub use crate::set_up::enqueue::installed::ambiguous_enqueue;
    pub use crate::set_up::enqueue::stale::broken_enqueue;
    pub use crate::set_up::removal::{Installed, Uninstallation};
    pub use crate::set_up::*;
}

/// The proof on which pruning relies, and the steps of a prune that the released types lack.
pub mod retention {
    pub use crate::retention::attachments::{Attachment, Attachments};
    pub use crate::retention::dormant::Dormancy;
    pub use crate::retention::leaves::{leaves, leaves_of_each, matching_files};
    pub use crate::retention::other_relays::{
        OtherRelay, backfilling_relays, has_live_pollers, is_in_a_publication, open_event_ids, other_relays,
    };
    pub use crate::retention::partitions::upkeep::{
        Obstacle, Upcoming, can_drop, drop_watched, obstacle, owner_without_usage, upcoming, watch,
    };
    pub use crate::retention::proof::{Confirmed, Proof};
    pub use crate::retention::prune::batch::{Batch, Deletion};
    pub use crate::retention::prune::expired::Expired;
    pub use crate::retention::prune::{pruner, try_lock, unlock, unmatched_dead_letters};
    pub use crate::retention::range::Ranges;
    pub use crate::retention::side_effects::{SideEffects, cascading_key};
}

/// The table reads that the released types lack.
pub mod reads {
    pub use crate::snapshot::gap::{EarlierKeys, GapColumns, GapScan, GapStart, GapTable, tally_of};
    pub use crate::snapshot::held::HeldRows;
    pub use crate::snapshot::local_time::{earliest_from, has_repeated_hour};
    pub use crate::snapshot::preparation::estimated_rows;
}

/// Large transactions that the server sends before they commit.
pub mod streaming {
    pub use crate::wal::streaming::*;
}
