//! Accepts `-c FILE` before the subcommand, as in `walpost -c orders.toml dlq list`.
//!
//! The option is not a global one in clap, because `import debezium` has a `-c` of its own with other rules.

use std::ffi::OsString;

use clap::Command;

/// Moves a `-c` or `--config` that precedes the last subcommand to just after it. The option is dropped if that
/// subcommand reads no configuration, so that a shell alias with `-c` works for every command.
pub(super) fn move_to_subcommand(root: &Command, arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut rest = arguments.into_iter();
    let mut reordered: Vec<OsString> = rest.next().into_iter().collect();
    let mut config = Vec::new();
    let mut command = root;
    while command.has_subcommands() {
        let Some(argument) = rest.next() else { break };
        let text = argument.to_string_lossy().into_owned();
        if text == "-c" || text == "--config" {
            config.push(argument);
            config.extend(rest.next());
        } else if text.starts_with("-c") || text.starts_with("--config=") {
            config.push(argument);
        } else {
            reordered.push(argument);
            let Some(subcommand) = command.find_subcommand(&text) else { break };
            command = subcommand;
        }
    }
    if command.get_arguments().any(|argument| argument.get_long() == Some("config")) {
        reordered.append(&mut config);
    }
    reordered.extend(rest);
    reordered
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn moves_the_option_after_the_last_subcommand() {
        for (typed, expected) in [
            ("walpost -c a.toml run --until 0/1", "walpost run -c a.toml --until 0/1"),
            ("walpost --config=a.toml dlq list", "walpost dlq list --config=a.toml"),
            ("walpost dlq -c run replay 3", "walpost dlq replay -c run 3"),
            ("walpost dlq list --key -c", "walpost dlq list --key -c"),
            ("walpost -c a.toml config reference", "walpost config reference"),
            ("walpost -c a.toml --help", "walpost --help"),
        ] {
            let moved = move_to_subcommand(&super::super::Cli::command(), typed.split(' ').map(OsString::from));
            assert_eq!(moved, expected.split(' ').collect::<Vec<_>>(), "{typed}");
        }
    }
}
