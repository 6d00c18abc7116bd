//! Generates `docs/cli.md` from the command-line definition.

use std::fmt::{self, Write as _};

use clap::{Arg, Command};

use crate::exit::Exit;

const HEADER: &str = "\
# Command-line reference

<!-- Generated: `walpost config cli > docs/cli.md`. A test fails when it is stale. -->

[Commands](#commands) · [Exit codes](#exit-codes) · [JSON output](#json-output)

Commands print results to standard output and errors to standard error. Each error has a stable code in brackets,
which [codes.md](codes.md) explains. Scripts should rely on exit codes, error codes and JSON fields, because the
wording may change between releases.

## Commands
";

/// Returns the reference as Markdown.
pub(super) fn render(command: Command) -> String {
    let mut page = String::from(HEADER);
    // Writing to a `String` cannot fail.
    let _ = write_page(&mut page, command);
    page
}

fn write_page(page: &mut String, command: Command) -> fmt::Result {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    write_command(page, "walpost", &command)?;
    writeln!(page, "\n## Exit codes\n\n| code | meaning |\n|---|---|")?;
    for exit in Exit::ALL {
        writeln!(page, "| {} | {} |", exit.code(), exit.meaning())?;
    }
    write!(page, "\n## JSON output\n\n{}", include_str!("json_fields.md"))
}

fn write_command(page: &mut String, path: &str, command: &Command) -> fmt::Result {
    if command.has_subcommands() {
        let mut subcommands = command.get_subcommands();
        return subcommands.try_for_each(|sub| write_command(page, &format!("{path} {}", sub.get_name()), sub));
    }
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    writeln!(page, "\n### `{path}`\n\n{about}")?;
    let is_listed = |argument: &&Arg| !matches!(argument.get_long(), Some("help" | "version"));
    for (index, argument) in command.get_arguments().filter(is_listed).enumerate() {
        if index == 0 {
            writeln!(page, "\n| argument | meaning |\n|---|---|")?;
        }
        let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
        writeln!(page, "| {short}`{argument}` | {} |", describe(argument))?;
    }
    match command.get_after_long_help().or(command.get_after_help()) {
        Some(examples) => writeln!(page, "\n```text\n{examples}\n```"),
        None => Ok(()),
    }
}

/// Returns the help of an argument on one line, with its allowed values and default.
fn describe(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut parts: Vec<String> = help.split("\n\n").map(|part| part.trim_end_matches('.').to_owned()).collect();
    if argument.get_action().takes_values() {
        let values: Vec<_> = argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        parts.extend((!values.is_empty()).then(|| format!("Values: {}", values.join(", "))));
        parts.extend(argument.get_default_values().iter().map(|value| format!("Default: `{}`", value.display())));
    }
    parts.join(". ")
}
