//! Released paths and names that have since changed. They are hidden from the docs; do not use them in new code.

#![allow(missing_docs, reason = "each item is documented at its current path")]

#[deprecated(note = "moved to `walpost_core::util::backoff`")]
pub mod backoff {
    pub use crate::util::backoff::*;
}

#[deprecated(note = "moved to `walpost_core::wal::catalog`")]
pub mod catalog {
    pub use crate::wal::catalog::*;
}

#[deprecated(note = "moved to `walpost_core::diagnostics::code`")]
pub mod code {
    pub use crate::diagnostics::code::*;
}

#[deprecated(note = "moved to `walpost_core::connect::column`")]
pub mod column {
    pub use crate::connect::column::*;
}

#[deprecated(note = "moved to `walpost_core::connect::convert`")]
pub mod convert {
    pub use crate::connect::convert::*;
}

#[deprecated(note = "moved to `walpost_core::table::description`")]
pub mod description {
    pub use crate::table::description::*;
}

#[deprecated(note = "moved to `walpost_core::router::event`")]
pub mod event {
    pub use crate::router::event::*;
}

#[deprecated(note = "moved to `walpost_core::connect::expand`")]
pub mod expand {
    pub use crate::connect::expand::*;
}

#[deprecated(note = "moved to `walpost_core::diagnostics::failure`")]
pub mod failure {
    pub use crate::diagnostics::failure::*;
}

#[deprecated(note = "moved to `walpost_core::wal::feedback`")]
pub mod feedback {
    pub use crate::wal::feedback::{Urgency as Wanted, *};
}

#[deprecated(note = "moved to `walpost_core::diagnostics::finding`")]
pub mod finding {
    pub use crate::diagnostics::finding::*;
}

#[deprecated(note = "moved to `walpost_core::protocol::frame`")]
pub mod frame {
    pub use crate::protocol::frame::*;
}

#[deprecated(note = "moved to `walpost_core::delivery::ledger`")]
pub mod ledger {
    pub use crate::delivery::ledger::*;
    pub type Ledger = crate::delivery::ledger::Ledger<crate::protocol::lsn::Lsn>;
    pub type Watermark = crate::delivery::ledger::Watermark<crate::protocol::lsn::Lsn>;
}

#[deprecated(note = "moved to `walpost_core::protocol::lsn`")]
pub mod lsn {
    pub use crate::protocol::lsn::*;
}

#[deprecated(note = "moved to `walpost_core::util::nearest`")]
pub mod nearest {
    pub use crate::util::nearest::*;
}

#[deprecated(note = "moved to `walpost_core::util::options`")]
pub mod options {
    pub use crate::util::options::{OptionError as OptionFault, *};
}

#[deprecated(note = "moved to `walpost_core::router::outbox`")]
pub mod outbox {
    pub use crate::router::outbox::*;
    pub use crate::table::TableName;
}

#[deprecated(note = "moved to `walpost_core::protocol::pgoutput`")]
pub mod pgoutput {
    pub use crate::protocol::pgoutput::*;
}

#[deprecated(note = "moved to `walpost_core::dlq`")]
pub mod poison {
    pub use crate::diagnostics::row_error::RowError as RowFault;
    pub use crate::dlq::{
        DeadLetterId as LetterId, DeadLetteredRows as LetteredRows, RowLayout as Letterhead, WalRow as LoggedRow, *,
    };
    pub mod operator {
        pub use crate::dlq::admin::{CauseKind as Why, TimeBound as When, *};
    }
}

#[deprecated(note = "moved to `walpost_core::wal::session`")]
pub mod session {
    pub use crate::wal::session::{Bisection as Lessons, TransactionLimits as Grouping, *};
}

#[deprecated(note = "moved to `walpost_core::wal::startup`")]
pub mod start {
    pub use crate::wal::startup::{Expected as Wanted, *};
}

#[deprecated(note = "moved to `walpost_core::util::text_file`")]
pub mod text_file {
    pub use crate::util::text_file::*;
}

#[deprecated(note = "moved to `walpost_core::wal::traffic`")]
pub mod traffic {
    pub use crate::wal::traffic::*;
}

#[deprecated(note = "moved to `walpost_core::connect::postgres_text`")]
pub mod value {
    pub use crate::connect::postgres_text::*;
}

mod delivery_ledger_methods {
    use crate::delivery::ledger::Item;
    use crate::delivery::ledger::Ledger;
    use crate::delivery::ledger::Load;
    use crate::delivery::ledger::Report;
    use crate::dlq::DeadLetterId;
    use crate::port::Ticket;
    use crate::position::Identity;
    use crate::protocol::lsn::Lsn;

    #[doc(hidden)]
    impl Ledger<Lsn> {
        #[deprecated(note = "renamed to `next_replay`")]
        pub fn next_letter(&self) -> Option<Ticket> {
            Self::next_replay(self)
        }

        #[deprecated(note = "renamed to `waiting_replay`")]
        pub fn waiting_letter(&self, letter: DeadLetterId) -> Option<Ticket> {
            Self::waiting_replay(self, letter)
        }

        #[deprecated(note = "renamed to `mark_in_flight`")]
        pub fn hand_over(&mut self, ticket: Ticket) {
            Self::mark_in_flight(self, ticket);
        }

        #[deprecated(note = "renamed to `begin_dead_letter`")]
        pub fn put_aside(&mut self, ticket: Ticket) {
            Self::begin_dead_letter(self, ticket);
        }

        #[deprecated(note = "renamed to `has_waiting_replays`")]
        pub fn has_waiting_letters(&self) -> bool {
            Self::has_waiting_replays(self)
        }

        #[deprecated(note = "renamed to `is_in_flight`")]
        pub fn is_out(&self, ticket: Ticket) -> bool {
            Self::is_in_flight(self, ticket)
        }

        #[deprecated(note = "renamed to `is_waiting_or_in_flight`")]
        pub fn is_pending(&self, ticket: Ticket) -> bool {
            Self::is_waiting_or_in_flight(self, ticket)
        }

        #[deprecated(note = "renamed to `acknowledge`")]
        pub fn settle(&mut self, ticket: Ticket) -> Report {
            Self::acknowledge(self, ticket)
        }

        #[deprecated(note = "renamed to `finish_dead_letter`")]
        pub fn set_aside(&mut self, ticket: Ticket) -> Report {
            Self::finish_dead_letter(self, ticket)
        }

        #[deprecated(note = "renamed to `cancel_replay`")]
        pub fn give_up_letter(&mut self, ticket: Ticket) {
            Self::cancel_replay(self, ticket);
        }

        #[deprecated(note = "renamed to `requeue`")]
        pub fn take_back(&mut self, ticket: Ticket) -> Report {
            Self::requeue(self, ticket)
        }

        #[deprecated(note = "renamed to `pending`")]
        pub fn owed(&self) -> Load {
            Self::pending(self)
        }

        #[deprecated(note = "renamed to `in_flight`")]
        pub fn out(&self) -> usize {
            Self::in_flight(self)
        }

        #[deprecated(note = "renamed to `replays`")]
        pub fn letters(&self) -> usize {
            Self::replays(self)
        }

        #[deprecated(note = "renamed to `first_pending`")]
        pub fn first_owed(&self) -> Option<Identity> {
            Self::first_pending(self)
        }

        #[deprecated(note = "renamed to `advance_to`")]
        pub fn rest_at(&mut self, wal_end: Lsn) {
            Self::advance_to(self, wal_end);
        }

        #[deprecated(note = "renamed to `is_settled_at_boundary`")]
        pub fn is_at_rest(&self) -> bool {
            Self::is_settled_at_boundary(self)
        }
    }

    #[doc(hidden)]
    impl Item {
        #[deprecated(note = "renamed to `replay_id`")]
        pub fn letter(&self) -> Option<DeadLetterId> {
            Self::replay_id(self)
        }
    }
}

mod dlq_methods {
    use crate::dlq::Conclusion;

    #[doc(hidden)]
    impl Conclusion {
        #[deprecated(note = "renamed to `is_final`")]
        pub fn is_for_good(&self) -> bool {
            Self::is_final(self)
        }
    }
}

mod dlq_wal_row_methods {
    use crate::dlq::Cause;
    use crate::dlq::DeadLetter;
    use crate::dlq::WalRow;
    use crate::position::Identity;
    use crate::record::Record;

    #[doc(hidden)]
    impl WalRow {
        #[deprecated(note = "renamed to `to_dead_letter`")]
        pub fn letter(&self, identity: Identity, cause: Cause, record: Option<Record>) -> DeadLetter {
            Self::to_dead_letter(self, identity, cause, record)
        }
    }
}

mod router_methods {
    use crate::dlq::RowLayout;
    use crate::protocol::pgoutput::Relation;
    use crate::router::Router;
    use crate::table::TableName;

    #[doc(hidden)]
    impl Router {
        #[deprecated(note = "renamed to `dead_letter_fields`")]
        pub fn letterhead(&self, table: TableName, relation: &Relation<'_>) -> RowLayout {
            Self::dead_letter_fields(self, table, relation)
        }
    }
}

mod router_binding_methods {
    use crate::diagnostics::row_error::RowError;
    use crate::router::Binding;

    #[doc(hidden)]
    impl Binding {
        #[deprecated(note = "renamed to `errors`")]
        pub fn faults(&self) -> impl Iterator<Item = &RowError> {
            Self::errors(self)
        }
    }
}

mod wal_catalog_methods {
    use crate::diagnostics::row_error::RowError;
    use crate::dlq::DeadLetter;
    use crate::record::Record;
    use crate::table::description::Description;
    use crate::wal::catalog::Catalog;

    #[doc(hidden)]
    impl Catalog {
        #[deprecated(note = "renamed to `take_describe_request`")]
        pub fn take_question(&mut self) -> bool {
            Self::take_describe_request(self)
        }

        #[deprecated(note = "renamed to `reroute`")]
        pub fn route_anew(&self, letter: &DeadLetter, description: &Description) -> Result<Record, RowError> {
            Self::reroute(self, letter, description)
        }
    }
}

mod wal_feedback_methods {
    use crate::wal::feedback::Feedback;

    #[doc(hidden)]
    impl Feedback {
        #[deprecated(note = "renamed to `divergence_check_passed`")]
        pub fn retraced(&mut self) {
            Self::divergence_check_passed(self);
        }
    }
}

mod wal_session_methods {
    use crate::port::Delivery;
    use crate::port::Refusal;
    use crate::port::Ticket;
    use crate::time::Moment;
    use crate::wal::session::Session;

    #[doc(hidden)]
    impl Session {
        #[deprecated(note = "renamed to `dlq_write_refused`")]
        pub fn letter_refused(&mut self, refusal: Refusal, now: Moment) {
            Self::dlq_write_refused(self, refusal, now);
        }

        #[deprecated(note = "renamed to `delivery_reported`")]
        pub fn settle(&mut self, delivery: Delivery, now: Moment) {
            Self::delivery_reported(self, delivery, now);
        }

        #[deprecated(note = "renamed to `dead_lettered`")]
        pub fn set_aside(&mut self, ticket: Ticket, is_new: bool) {
            Self::dead_lettered(self, ticket, is_new);
        }

        #[deprecated(note = "renamed to `dlq_failed`")]
        pub fn letters_failed(&mut self, reason: &str, now: Moment) {
            Self::dlq_failed(self, reason, now);
        }

        #[deprecated(note = "renamed to `is_transactional`")]
        pub fn is_grouping(&self) -> bool {
            Self::is_transactional(self)
        }
    }
}

mod session_status_methods {
    use crate::delivery::ledger::Load;
    use crate::diagnostics::failure::Failure;
    use crate::wal::session::Session;

    #[doc(hidden)]
    impl Session {
        #[deprecated(note = "renamed to `pending`")]
        pub fn owed(&self) -> Load {
            Self::pending(self)
        }

        #[deprecated(note = "renamed to `open_dead_letters`")]
        pub fn open_letters(&self) -> u64 {
            Self::open_dead_letters(self)
        }

        #[deprecated(note = "renamed to `stall_reason`")]
        pub fn trouble(&self) -> Option<&Failure> {
            Self::stall_reason(self)
        }
    }
}

mod startup_messages_methods {
    use crate::wal::startup::StartState;

    #[doc(hidden)]
    impl StartState {
        #[deprecated(note = "renamed to `message`")]
        pub fn sentence(&self) -> String {
            Self::message(self)
        }
    }
}
