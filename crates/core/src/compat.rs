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
