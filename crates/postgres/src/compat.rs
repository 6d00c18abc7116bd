//! Released paths and names that have since changed. They are hidden from the docs; do not use them in new code.

#![allow(missing_docs, reason = "each item is documented at its current path")]

#[deprecated(note = "moved to `walpost_postgres::client::connection`")]
pub mod connection {
    pub use crate::client::connection::*;
    pub mod password {
        pub mod token {
            use std::panic::RefUnwindSafe;
            use std::pin::Pin;

            use crate::client::connection::ConnectionSettings;
            use crate::client::connection::password::token;
            pub use crate::client::connection::password::token::*;

            type PendingToken = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

            #[must_use]
            pub fn with_tokens(
                settings: ConnectionSettings,
                source: String,
                get: impl Fn(TokenRequest) -> PendingToken + Send + Sync + RefUnwindSafe + 'static,
            ) -> ConnectionSettings {
                token::with_tokens(settings, Cloud::Aws, source, get)
            }
        }
    }
}

#[deprecated(note = "moved to `walpost_postgres::dlq`")]
pub mod dead_letter {
    pub use crate::dlq::{DlqTable as LetterStore, *};
    pub mod deferred {
        pub use crate::dlq::deferred::*;
        pub use crate::dlq::released::waiting_rows;
    }
    pub mod operator {
        pub use crate::dlq::admin::{DlqAdmin as Letters, *};
    }
}

#[deprecated(note = "moved to `walpost_postgres::wal::describe`")]
pub mod describe {
    pub use crate::wal::describe::{CatalogReader as Catalogue, *};
}

#[deprecated(note = "moved to `walpost_postgres::client::error`")]
pub mod error {
    pub use crate::client::error::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::failover`")]
pub mod failover {
    pub use crate::admin::failover::*;
}

#[deprecated(note = "moved to `walpost_postgres::dlq::orphaned`")]
pub mod former {
    pub use crate::dlq::orphaned::*;
}

#[deprecated(note = "moved to `walpost_postgres::client::identifier`")]
pub mod identifier {
    pub use crate::client::identifier::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::inspect`")]
pub mod inspect {
    pub use crate::admin::inspect::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::patroni`")]
pub mod patroni {
    pub use crate::admin::patroni::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::preflight`")]
pub mod preflight {
    pub use crate::admin::preflight::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::repair`")]
pub mod repair {
    pub use crate::admin::repair::*;
}

#[deprecated(note = "moved to `walpost_postgres::client::replication`")]
pub mod replication {
    pub use crate::client::replication::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::setup`")]
pub mod setup {
    pub use crate::admin::setup::*;
}

#[deprecated(note = "moved to `walpost_postgres::client::sql`")]
pub mod sql {
    pub use crate::client::sql::*;
}

#[deprecated(note = "moved to `walpost_postgres::wal::stream`")]
pub mod stream {
    pub use crate::wal::stream::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::synchronous`")]
pub mod synchronous {
    pub use crate::admin::synchronous::*;
}

#[deprecated(note = "moved to `walpost_postgres::admin::usage`")]
pub mod usage {
    pub use crate::admin::usage::*;
}

/// Re-exported by `snapshot`.
pub(crate) mod in_snapshot {
    pub use crate::snapshot::SkippedRows as Lettered;
}

mod snapshot_rows_methods {
    use crate::client::error::Error;
    use crate::snapshot::Rows;

    #[doc(hidden)]
    impl Rows {
        #[deprecated(note = "renamed to `match_dead_letters`")]
        pub async fn meet_letters(self) -> Result<(), Error> {
            Self::match_dead_letters(self).await
        }
    }
}

/// Re-exported by `admin::setup`.
pub(crate) mod in_admin_setup {
    pub use crate::set_up::reference_table;
    pub use crate::set_up::released::additions::*;
    pub use crate::set_up::released::wal::*;
}

/// Re-exported by `admin::patroni`.
pub(crate) mod in_patroni {
    pub use crate::set_up::released::patroni::replace_slot;
}
