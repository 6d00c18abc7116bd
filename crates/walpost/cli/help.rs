//! Lists the commands by task. clap has no headings for commands.

use clap::{Command, Subcommand as _};

const GROUPS: [(&str, &[&str]); 5] = [
    ("Set up", &["config", "import", "init", "check", "contract", "completions"]),
    ("Publish", &["run", "wait"]),
    ("Inspect", &["status", "tail", "explain", "history", "reconcile", "shadow"]),
    ("Recover", &["dlq", "replay", "repair", "checkpoint"]),
    ("Clean up", &["prune", "archive", "remove"]),
];

/// Returns the template of the main help, whose short form fits on one screen.
pub(super) fn template() -> String {
    let commands = super::Command::augment_subcommands(Command::new("walpost"));
    let mut template = "{about}\n{usage-heading} {usage} | --help | --version\n".to_owned();
    for (mut heading, names) in GROUPS {
        for command in names.iter().filter_map(|name| commands.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            template += &format!("{heading:10}{:13}{about}\n", command.get_name());
            heading = "";
        }
    }
    template + "To write your first configuration, run: walpost config new --url URL{after-help}"
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn each_visible_command_has_a_group() {
        for command in crate::cli::Cli::command().get_subcommands() {
            let is_listed = GROUPS.iter().any(|(_, names)| names.contains(&command.get_name()));
            assert_ne!(is_listed, command.is_hide_set(), "{}", command.get_name());
        }
    }
}
