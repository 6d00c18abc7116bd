//! Builds the commands that we print for the user to paste, and quotes their arguments for the shell.

use std::path::Path;

use walpost_core::problem::hint;
pub(crate) use walpost_core::problem::hint::command;

use crate::output::is_terminal_control;

/// Records the configuration file of this invocation, so that printed commands use the same one.
pub(crate) fn set_config_file(path: &Path) {
    let implied = std::env::var_os("WALPOST_CONFIG").unwrap_or_else(|| "walpost.toml".into());
    let resolved = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    if resolved(path) != resolved(Path::new(&implied)) {
        hint::set_config_file(&quoted(&path.to_string_lossy()));
    }
}

/// Quotes a word for the shell, if necessary.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | ':' | '@' | '+' | ',');
    if !word.is_empty() && !word.starts_with('-') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if word.chars().any(is_terminal_control) {
        return format!("$'{}'", word.chars().map(escaped).collect::<String>());
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Escapes a character for a `$'…'` shell string, so that it cannot affect the terminal.
fn escaped(character: char) -> String {
    match character {
        '\'' | '\\' => format!("\\{character}"),
        '\n' => r"\n".to_owned(),
        '\t' => r"\t".to_owned(),
        _ if is_terminal_control(character) => format!("\\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_words_for_the_shell_only_when_needed() {
        for (word, expected) in [
            ("order-7", "order-7"),
            ("public.outbox", "public.outbox"),
            ("", "''"),
            ("-7", "'-7'"),
            ("two words", "'two words'"),
            ("it's", r"'it'\''s'"),
            ("größe", "'größe'"),
            ("$HOME", "'$HOME'"),
            ("two\nlines\t'", r"$'two\nlines\t\''"),
            ("a\\b\u{1b}[2J\u{202e}", r"$'a\\b\u001b[2J\u202e'"),
        ] {
            assert_eq!(quoted(word), expected);
        }
    }
}
