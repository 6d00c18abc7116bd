//! The implementation of each command. The command line and the configuration are already validated.

/// Prints a line to standard output. A write error does not interrupt the command, and is reported at the end.
macro_rules! say {
    ($($arguments:tt)*) => {
        $crate::output::line(format_args!($($arguments)*))
    };
}

/// Prints a line to standard error.
macro_rules! complain {
    ($($arguments:tt)*) => {
        $crate::output::error_line(&format!($($arguments)*))
    };
}

mod check;
mod checkpoint;
mod dlq;
pub(crate) mod hint;
mod import;
mod init;
mod man_pages;
mod repair;
mod run;
mod status;

pub use check::check;
pub use checkpoint::{Checkpoint, Target, checkpoint};
pub use dlq::{Dlq, DlqFormat, Marking, dlq};
pub use import::{Import, Offsets, Position, Version, import};
pub use init::{Init, init};
pub use man_pages::{completions, man};
pub use repair::{Fill, RecoveryOption, Repair, repair};
pub use run::run;
pub use status::{StatusFormat, status};

#[doc(hidden)]
pub use crate::compat::in_commands::*;
pub use crate::exit::Outcome;
