//! Generates shell completions and man pages from the command-line definition.

use std::io;
use std::path::Path;

use clap::Command;
use clap_complete::Shell;

use walpost_core::codes;
use walpost_core::problem::Problem;

use crate::commands::Outcome;
use crate::exit::{CommandError, Exit};
use crate::manual;

/// Returns the completion script for a shell.
#[must_use]
pub(crate) fn completions(mut command: Command, shell: Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "walpost", &mut script);
    script
}

/// Writes one man page for the program and one for each of its commands. The program's page lists the exit codes.
///
/// # Errors
/// A page cannot be written.
pub(crate) fn man(command: Command, directory: &Path) -> Outcome {
    let examples = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
    let command = command.after_long_help(format!("{examples}\n\n{}", Exit::table()));
    clap_mangen::generate_to(command, directory).map_err(|cause| write_error(directory, &cause))?;
    Ok(Exit::Success)
}

/// Prints a page of the manual or one of its sections, or the index.
pub(crate) fn read_manual(reference: Option<&str>) -> Outcome {
    let text = manual::read(reference.unwrap_or(manual::INDEX)).map_err(CommandError::usage)?;
    say!("{}", text.trim_end());
    Ok(Exit::Success)
}

fn write_error(directory: &Path, cause: &io::Error) -> CommandError {
    let directory = directory.display();
    let what = format!("cannot write man pages to {directory}");
    let problem = Problem::new(codes::OUTPUT_FAILED, what).cause(cause).hint("pass an existing directory");
    CommandError::usage(problem)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn completions_cover_every_command() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::Elvish, Shell::PowerShell] {
            let script = String::from_utf8(completions(Cli::command(), shell)).unwrap();
            for command in Cli::command().get_subcommands() {
                assert!(script.contains(command.get_name()), "{} in {shell}", command.get_name());
            }
        }
    }

    #[test]
    fn error_names_the_missing_directory() {
        let directory = Path::new("/no/such/folder");
        let error = man(Cli::command(), directory).unwrap_err();
        assert!(error.to_string().contains("/no/such/folder"), "{error}");
        assert_eq!(error.exit, Exit::Usage);
    }
}
