//! Lists the commands by task. clap has no headings for commands.

use clap::{Command, Subcommand as _};
use console::Term;
use textwrap::Options;

/// The width of a pipe or a file.
const UNLIMITED_WIDTH: usize = 200;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Set up", &["config", "import", "init", "check", "contract"]),
    ("Publish", &["run", "wait", "pause", "resume"]),
    ("Inspect", &["status", "tail", "explain", "history", "reconcile", "shadow"]),
    ("Recover", &["dlq", "replay", "repair", "checkpoint"]),
    ("Clean up", &["prune", "archive", "remove"]),
];

/// Returns the template of the main help, whose short form fits on one screen.
pub(super) fn template() -> String {
    let commands = super::Command::augment_subcommands(Command::new("walpost"));
    let mut template = "{before-help}{usage-heading} {usage} | completions <SHELL> | --help | --version\n".to_owned();
    let width = Term::stdout().size_checked().map_or(UNLIMITED_WIDTH, |(_, columns)| columns.into());
    for (mut heading, names) in GROUPS {
        for command in names.iter().filter_map(|name| commands.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            let start = format!("{heading:10}{:13}", command.get_name());
            let indent = " ".repeat(start.len());
            let options = Options::new(width).initial_indent(&start).subsequent_indent(&indent).break_words(false);
            template += &textwrap::fill(&about.to_string(), options);
            template.push('\n');
            heading = "";
        }
    }
    template + "To publish an outbox, start with: walpost config new --layout debezium --url URL{after-help}"
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn each_visible_command_has_a_group() {
        for command in crate::cli::Cli::command().get_subcommands() {
            // It has no line of its own, so that the help fits.
            let is_mentioned = command.get_name() == "completions" && template().contains(command.get_name());
            let is_listed = is_mentioned || GROUPS.iter().any(|(_, names)| names.contains(&command.get_name()));
            assert_ne!(is_listed, command.is_hide_set(), "{}", command.get_name());
        }
    }
}
