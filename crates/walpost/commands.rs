//! The implementation of each command. The command line and the configuration are already validated.

/// Prints a line to standard output. A write error does not interrupt the command, and is reported at the end.
macro_rules! say {
    ($($arguments:tt)*) => {
        $crate::output::line(format_args!($($arguments)*))
    };
}

/// Like `say!`, for prose that a terminal shows coloured and wrapped. Pass a line with a command to `output::report`.
macro_rules! report {
    ($($arguments:tt)*) => {
        $crate::output::report(format!($($arguments)*))
    };
}

/// Prints prose to standard error. Pass a line with a command to `output::error_line`.
macro_rules! complain {
    ($($arguments:tt)*) => {
        $crate::output::error_line(format!($($arguments)*))
    };
}

pub(crate) mod archive;
mod check;
mod checkpoint;
mod config_new;
mod config_sql;
mod contract;
mod dlq;
mod explain;
mod history;
mod import;
mod init;
mod man_pages;
mod pause;
mod prune;
mod reconcile;
mod remove;
mod repair;
mod replay;
mod resend;
mod run;
#[cfg(feature = "kafka")]
mod shadow;
mod status;
mod tail;
mod wait;

pub(crate) use check::check;
pub(crate) use checkpoint::{Checkpoint, Target, checkpoint};
pub(crate) use config_new::url::without_passwords;
pub(crate) use config_new::{NewConfig, NewLayout, NewSink, config_new};
pub(crate) use config_sql::{Migration, config_sql};
pub(crate) use contract::check_contracts;
pub(crate) use dlq::erase::{Erase, erase};
pub(crate) use dlq::{Dlq, DlqFormat, Marking, dlq, shown_cause};
pub(crate) use explain::{Explain, explain};
pub(crate) use history::{History, history};
pub(crate) use import::{Import, Offsets, Position, Version, import};
pub(crate) use init::confirm::confirm;
pub(crate) use init::init;
pub(crate) use init::publication::alter_publication;
pub(crate) use init::records::{accept_discarded, accept_gap, retire};
pub(crate) use man_pages::{completions, man, read_manual};
pub(crate) use pause::{Pausing, pause, resume};
pub(crate) use prune::{Prune, prune};
pub(crate) use reconcile::{Reconcile, reconcile};
pub(crate) use remove::{Remove, remove};
pub(crate) use repair::{RecoveryOption, Repair, accept_deletes, repair, restore};
pub(crate) use replay::{Replay, Request as ReplayRequest, replay};
pub(crate) use run::{drain, run};
#[cfg(feature = "kafka")]
pub(crate) use shadow::{Shadow, shadow};
pub(crate) use status::{StatusFormat, several as several_relays, status, watch};
pub(crate) use tail::{Tail, tail};
pub(crate) use wait::{Ignored, wait};
use walpost_core::codes;
use walpost_core::problem::Problem;

pub(crate) use crate::exit::Outcome;
use crate::exit::{CommandError, Exit};
pub(crate) use crate::operations::recovering::lost_slot::Fill;
use crate::output::counted;

/// Returns the error for a failed system call, such as one that installs a signal handler.
pub(crate) fn system_error(error: &std::io::Error) -> CommandError {
    CommandError::new(Exit::Unexpected, Problem::new(codes::UNEXPECTED, error.to_string()))
}
