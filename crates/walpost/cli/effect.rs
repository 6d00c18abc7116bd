//! Keeps a command from acting on the wrong relay because an environment variable is empty.
//!
//! An empty variable counts as unset, so `WALPOST_SOURCE__URL=$COPY_URL` with a mistyped name would select the file's
//! database, which may be production's.

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::{Checkpoint, Command, dlq, import};
use crate::config::{self, Process};
use crate::output;

/// What a command does to its relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// It only reads, or it is the relay itself.
    None,
    /// It creates objects, or sends events again.
    Adds,
    /// It deletes something, gives events up, or shows the preview for that.
    Destroys,
}

fn effect_of(command: &Command) -> Effect {
    match command {
        Command::Init(init) if init.retire.is_some() || init.accept_gap.is_some() => Effect::Destroys,
        Command::Init(init) if init.alter_publication.is_some() || init.accept_discarded.is_some() => Effect::Destroys,
        Command::Init(init) if !init.confirm.is_empty() => Effect::Destroys,
        Command::Repair(repair) if repair.has_recovery_option() => Effect::Destroys,
        Command::Import(import::Import::Debezium(options)) if options.has_position() => Effect::Destroys,
        Command::Checkpoint(Checkpoint::Forget(_) | Checkpoint::Copy(_))
        | Command::Prune(_)
        | Command::Remove { .. }
        | Command::Dlq(dlq::Command::Erase(_)) => Effect::Destroys,
        Command::Dlq(dlq::Command::Action(action)) => match **action {
            dlq::Dlq::Drop(_) => Effect::Destroys,
            dlq::Dlq::List(_) | dlq::Dlq::Show(_) => Effect::None,
            _ => Effect::Adds,
        },
        Command::Init(_) | Command::Replay(_) | Command::Reconcile(_) | Command::Pause(_) | Command::Resume(_) => {
            Effect::Adds
        }
        _ => Effect::None,
    }
}

/// Reports an empty variable that selects what the command acts on. Returns whether the command must not run.
pub(super) fn has_doubtful_target(command: &Command) -> bool {
    let effect = effect_of(command);
    let Some(name) = config::empty_selector(&Process).filter(|_| effect != Effect::None) else { return false };
    let hint = format!("give {name} a value, or unset it");
    if effect == Effect::Adds {
        let what = format!("{name} is empty, so the command uses the file's value");
        output::warning(&Problem::new(codes::CONFIG_VARIABLE_EMPTY, what).hint(hint));
        return false;
    }
    let refusal = Problem::new(codes::CONFIG_VARIABLE_EMPTY, "nothing was changed")
        .cause(format!("{name} is empty, and the file's value may name another database, relay or table than you mean"))
        .hint(hint);
    output::error_problem(&output::ProblemLines::new("error", refusal));
    true
}
