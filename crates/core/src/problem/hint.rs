//! The next step after an error, and the commands in it.
//!
//! Every suggested walpost command comes from this module, which adds the caller's configuration file. Without it, a
//! pasted command could act on another relay.

use std::fmt;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use crate::quoting::shell_word;

/// The `-c` option of this process, with a leading space. Unset if the file is found without the option.
static CONFIG_OPTION: OnceLock<String> = OnceLock::new();

/// Records the configuration file of this process. `path` must already be quoted for the shell.
pub fn set_config_file(path: &str) {
    CONFIG_OPTION.get_or_init(|| format!(" -c {path}"));
}

/// The options by which this process has found its relay without a file, with a leading space.
static URL_OPTIONS: OnceLock<String> = OnceLock::new();

/// The commands that accept those options.
pub const COMMANDS_WITH_URL: [&str; 7] = ["status", "dlq", "explain", "wait", "history", "pause", "resume"];

/// Records how this process has found its relay without a file. The values must already be quoted for the shell.
pub fn set_database(url: &str, relay: &str) {
    URL_OPTIONS.get_or_init(|| format!(" --url {url} --relay {relay}"));
}

/// Returns a walpost command for a message that is plain text. `arguments` must already be quoted for the shell.
#[must_use]
pub fn command(arguments: &str) -> String {
    let accepts_url = arguments.split(' ').next().is_some_and(|name| COMMANDS_WITH_URL.contains(&name));
    let options = match URL_OPTIONS.get() {
        Some(options) if accepts_url => options,
        Some(_) => " -c FILE",
        None => CONFIG_OPTION.get().map_or("", String::as_str),
    };
    format!("walpost {arguments}{options}")
}

/// Prose, and the commands and statements that it suggests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint(Vec<Part>);

/// A piece of a [`Hint`]. The names are part of `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// Prose.
    Text(String),
    /// The arguments of a walpost command, without the configuration file.
    Walpost(String),
    /// Another shell command.
    Shell(String),
    /// One or more SQL statements.
    Sql(String),
}

impl Hint {
    /// Starts a hint with prose.
    pub fn new(text: impl Into<String>) -> Self {
        Self::default().text(text)
    }

    /// Returns the hint to run a walpost command.
    pub fn run(arguments: impl Into<String>) -> Self {
        Self::new("run: ").walpost(arguments)
    }

    /// Returns the hint to run the one command that repairs a relay's tables, grants and indexes.
    #[must_use]
    pub fn grant_to(role: &str) -> Self {
        Self::as_owner(format!("init --grant-to {}", shell_word(role)))
    }

    /// Returns the hint to run a walpost command as the outbox's owner.
    pub fn as_owner(arguments: impl Into<String>) -> Self {
        Self::new("with the owner's URL in WALPOST_SOURCE__URL, run: ").walpost(arguments)
    }

    /// Appends prose.
    #[must_use]
    pub fn text(self, text: impl Into<String>) -> Self {
        let text = text.into();
        if text.is_empty() { self } else { self.with(Part::Text(text)) }
    }

    /// Appends a walpost command. `arguments` must already be quoted for the shell.
    #[must_use]
    pub fn walpost(self, arguments: impl Into<String>) -> Self {
        self.with(Part::Walpost(arguments.into()))
    }

    /// Appends a shell command that takes no configuration file.
    #[must_use]
    pub fn shell(self, command: impl Into<String>) -> Self {
        self.with(Part::Shell(command.into()))
    }

    /// Appends SQL.
    #[must_use]
    pub fn sql(self, statements: impl Into<String>) -> Self {
        self.with(Part::Sql(statements.into()))
    }

    /// Appends another hint directly, without a separator.
    #[must_use]
    pub fn append(mut self, other: impl Into<Self>) -> Self {
        self.0.extend(other.into().0);
        self
    }

    /// Appends another hint after a semicolon. Either may be empty.
    #[must_use]
    pub fn also(self, other: impl Into<Self>) -> Self {
        let other = other.into();
        let separator = if self.is_empty() || other.is_empty() { "" } else { "; " };
        self.text(separator).append(other)
    }

    /// Returns whether there is no next step.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the pieces in order.
    #[must_use]
    pub fn parts(&self) -> &[Part] {
        &self.0
    }

    fn with(mut self, part: Part) -> Self {
        self.0.push(part);
        self
    }
}

impl From<&str> for Hint {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl From<&String> for Hint {
    fn from(text: &String) -> Self {
        Self::new(text)
    }
}

impl From<String> for Hint {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|part| part.fmt(f))
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Walpost(arguments) => f.write_str(&command(arguments)),
            Self::Text(text) | Self::Shell(text) | Self::Sql(text) => f.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_prose_and_commands() {
        let hint = Hint::run("init").text(", or run: ").sql("DROP TABLE a");
        assert_eq!(hint.to_string(), "run: walpost init, or run: DROP TABLE a");
    }

    #[test]
    fn semicolon_separates_only_two_steps() {
        assert_eq!(Hint::new("a").also("b").to_string(), "a; b");
        assert_eq!(Hint::new("").also("b").also("").to_string(), "b");
        assert!(Hint::from("").is_empty());
    }

    #[test]
    fn json_names_each_kind_of_part() {
        let hint = Hint::run("init").shell("ls").sql("SELECT 1");
        let json = r#"[{"text":"run: "},{"walpost":"init"},{"shell":"ls"},{"sql":"SELECT 1"}]"#;
        assert_eq!(serde_json::to_string(&hint).unwrap(), json);
        assert_eq!(serde_json::from_str::<Hint>(json).unwrap(), hint);
    }
}
