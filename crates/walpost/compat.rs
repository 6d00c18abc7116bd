//! Released paths and names that have since changed. They are hidden from the docs; do not use them in new code.

#![allow(missing_docs, reason = "each item is documented at its current path")]

#[deprecated(note = "moved to `walpost::runtime::driver`")]
pub mod driver {
    pub use crate::runtime::driver::{DescribeTimeouts as Patience, DlqWriter as LetterWriter, Workers as Staff, *};
}

#[deprecated(note = "only the walpost binary needs this")]
pub mod former {
    pub use crate::operations::reconfiguring::orphaned_dlq::{LookupError as Unknown, *};
}

#[deprecated(note = "moved to `walpost::telemetry::events`")]
pub mod journal {
    pub use crate::telemetry::events::*;
}

#[deprecated(note = "moved to `walpost::backends::dlq`")]
pub mod letters {
    pub use crate::backends::dlq::{AnyDlq as AnyLetters, AnyDlqCache as Memory, *};
}

#[deprecated(note = "only the walpost binary needs this")]
pub mod misfit {
    pub use crate::operations::checking::schema_check::*;
}

#[deprecated(note = "moved to `walpost::telemetry`")]
pub mod observe {
    pub use crate::telemetry::*;
    pub mod behind {
        pub use crate::telemetry::lag::*;
    }
    pub mod board {
        pub use crate::telemetry::status::{
            DlqSnapshot as Letters, ServerSnapshot as ServerSight, SharedStatus as Board, Snapshot as Sight,
            StreamSnapshot as Link, *,
        };
    }
    pub mod manual {
        pub use crate::telemetry::reference::*;
    }
    pub mod standstill {
        pub use crate::telemetry::stall::*;
    }
}

#[deprecated(note = "moved to `walpost::backends::factory`")]
pub mod relay {
    pub use crate::backends::factory::*;
    pub use crate::runtime::driver::describer_for as describer;
}

#[deprecated(note = "moved to `walpost::runtime::signals`")]
pub mod signals {
    pub use crate::runtime::signals::*;
}

#[deprecated(note = "moved to `walpost::backends::sink`")]
pub mod sink {
    pub use crate::backends::sink::*;
}

#[deprecated(note = "moved to `walpost::backends::checkpoint`")]
pub mod store {
    pub use crate::backends::checkpoint::*;
}

#[deprecated(note = "moved to `walpost::runtime::supervisor`")]
pub mod supervisor {
    pub use crate::runtime::supervisor::*;
}

/// Re-exported by `backends`.
pub(crate) mod in_backends {
    #[deprecated(note = "only the walpost binary needs this")]
    pub mod orphaned_dlq {
        pub use crate::operations::reconfiguring::orphaned_dlq::*;
    }

    #[deprecated(note = "only the walpost binary needs this")]
    pub mod schema_check {
        pub use crate::operations::checking::schema_check::*;
    }

    #[deprecated(note = "only the walpost binary needs this")]
    pub mod setup {
        pub use crate::operations::error::SetupError;
        pub use crate::runtime::create::create;
    }
}

/// Re-exported by `commands`.
pub(crate) mod in_commands {
    pub use crate::commands::{DlqFormat as LetterForm, RecoveryOption as Way, StatusFormat as Form};
    pub use crate::operations::error::SetupError as Hindrance;
    pub use crate::runtime::create::create;
}

/// Re-exported by `config::settings`.
pub(crate) mod in_config_settings {
    pub use crate::config::settings::DlqStoreKind as LetterStore;
}

/// Re-exported by `config`.
pub(crate) mod in_config {
    pub use crate::config::Environment as Surroundings;
    #[deprecated(note = "moved to `walpost::config::environment`")]
    pub mod surroundings {
        pub use crate::config::environment::{Environment as Surroundings, *};
    }
}

/// Re-exported by `debezium::options`.
pub(crate) mod in_debezium_options {
    #[doc(no_inline)]
    pub use crate::debezium::options::Support as Fate;
}

/// Re-exported by `debezium`.
pub(crate) mod in_debezium {
    #[doc(no_inline)]
    pub use crate::debezium::Support as Fate;
}

/// Re-exported by `exit`.
pub(crate) mod in_exit {
    pub use crate::exit::CommandError as Ended;
}

mod backends_checkpoint_methods {
    use crate::backends::checkpoint::{AnyStore, Error};
    use std::time::Duration;
    use walpost_core::position::Checkpoint;

    #[doc(hidden)]
    impl Error {
        #[deprecated(note = "renamed to `message`")]
        pub fn sentence(&self) -> String {
            Self::message(self)
        }

        #[deprecated(note = "renamed to `is_retried_while_streaming`")]
        pub fn is_retried_under_way(&self) -> bool {
            Self::is_retried_while_streaming(self)
        }
    }

    #[doc(hidden)]
    impl AnyStore {
        #[deprecated(note = "renamed to `await_open_transactions`")]
        pub async fn settle(&self, limit: Duration) -> Result<(), Error> {
            Self::await_open_transactions(self, limit).await
        }

        #[deprecated(note = "renamed to `peek`")]
        pub async fn look(&mut self) -> Result<(Option<Checkpoint>, Option<String>), Error> {
            Self::peek(self).await
        }
    }
}

mod backends_dlq_methods {
    use crate::backends::dlq::AnyDlq;
    use crate::backends::dlq::Error;
    use crate::config::settings::Settings;

    #[doc(hidden)]
    impl Error {
        #[deprecated(note = "renamed to `message`")]
        pub fn sentence(&self) -> String {
            Self::message(self)
        }

        #[deprecated(note = "renamed to `is_retried_while_streaming`")]
        pub fn is_retried_under_way(&self) -> bool {
            Self::is_retried_while_streaming(self)
        }
    }

    #[doc(hidden)]
    impl AnyDlq {
        #[deprecated(note = "renamed to `with_short_timeout`")]
        pub fn in_haste(settings: &Settings) -> Self {
            Self::with_short_timeout(settings)
        }

        #[deprecated(note = "renamed to `catch_up`")]
        pub async fn read_along(&mut self) -> Result<(), Error> {
            Self::catch_up(self).await
        }
    }
}

mod exit_methods {
    use crate::exit::{CommandError, Exit};

    #[doc(hidden)]
    impl CommandError {
        #[deprecated(note = "renamed to `with_message`")]
        pub fn with_sentence(exit: Exit, sentence: impl Into<String>) -> Self {
            Self::with_message(exit, sentence)
        }

        #[deprecated(note = "renamed to `with_messages`")]
        pub fn with_sentences<'a>(exit: Exit, sentences: impl IntoIterator<Item = &'a String>) -> Self {
            Self::with_messages(exit, sentences)
        }

        #[deprecated(note = "renamed to `messages`")]
        pub fn sentences(&self) -> Vec<String> {
            Self::messages(self)
        }
    }
}

mod telemetry_recorder_methods {
    use crate::telemetry::recorder::Recorder;
    use crate::telemetry::status::SharedStatus;

    #[doc(hidden)]
    impl Recorder {
        #[deprecated(note = "renamed to `status`")]
        pub fn board(&self) -> &SharedStatus {
            Self::status(self)
        }

        #[deprecated(note = "renamed to `sink_unreachable`")]
        pub fn sink_away(&mut self, reason: Option<&str>) {
            Self::sink_unreachable(self, reason);
        }
    }
}
