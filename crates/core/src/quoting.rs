//! Quotes text for a shell or a TOML file. Users see the result, so it has no character on which a terminal would act.

use toml_writer::{ToTomlKey as _, ToTomlValue as _, TomlKeyBuilder, TomlStringBuilder};

/// Returns whether a character can control a terminal, or change the order in which it shows a line.
#[must_use]
pub fn is_terminal_control(character: char) -> bool {
    let is_format =
        matches!(u32::from(character), 0x061C | 0x200E | 0x200F | 0x2028 | 0x2029 | 0x202A..=0x202E | 0x2066..=0x2069);
    character.is_control() || is_format
}

/// Quotes a word for the shell, if necessary.
#[must_use]
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | ':' | '@' | '+' | ',');
    if !word.is_empty() && !word.starts_with('-') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if word.contains(is_terminal_control) {
        let escaped = word.replace('\\', r"\\").replace('\'', r"\'").replace('\n', r"\n").replace('\t', r"\t");
        return format!("$'{}'", escape_controls(&escaped));
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Formats a TOML string on one line. It has single quotes if that saves escapes, as in a regular expression.
#[must_use]
pub fn toml_string(value: &str) -> String {
    let builder = TomlStringBuilder::new(value);
    if value.contains(is_terminal_control) {
        // TOML itself requires escapes only for ASCII's control characters.
        return escape_controls(&builder.as_basic().to_toml_value());
    }
    let without_escapes = builder.as_basic_pretty().or_else(|| builder.as_literal());
    without_escapes.unwrap_or_else(|| builder.as_basic()).to_toml_value()
}

/// Formats a TOML key, with quotes only if it needs them.
#[must_use]
pub fn toml_key(name: &str) -> String {
    TomlKeyBuilder::new(name).as_unquoted().map_or_else(|| toml_string(name), |key| key.to_toml_key())
}

/// Writes control characters as `\uXXXX`, which both TOML and a shell's `$'…'` understand.
fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_terminal_control(character) {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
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
            assert_eq!(shell_word(word), expected);
        }
    }

    #[test]
    fn toml_stays_on_one_line_without_control_characters() {
        for (value, expected) in [
            ("", r#""""#),
            ("it's", r#""it's""#),
            (r"\d+", r"'\d+'"),
            (r"\d'", r#""\\d'""#),
            ("a\n\u{1b}\u{9b}\u{202e}", r#""a\n\u001B\u009b\u202e""#),
        ] {
            assert_eq!(toml_string(value), expected);
        }
        assert_eq!(["a-b", "a.b", ""].map(toml_key), ["a-b", r#""a.b""#, r#""""#]);
    }
}
