//! Parses libpq's `keyword=value` connection strings.
//!
//! Errors never quote a value, or an unknown word after a password, because it may be a part of the password.

use super::parameters::{Parameter, Values, known_keyword};
use super::{SettingsError, drivers, strictness};

const QUOTE_VALUES: &str = "expected keyword=value; put a value with spaces in single quotes";

pub(super) fn split(text: &str) -> Result<Values, SettingsError> {
    let mut values = Values::new();
    let mut rest = text.trim_start();
    loop {
        let is_word = |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        let pair = rest.split_once('=').map(|(name, after)| (name.trim_end(), after));
        let Some((name, after)) = pair.filter(|(name, _)| is_word(name)) else {
            return Err(if values.is_empty() { SettingsError::NotPostgres } else { syntax(QUOTE_VALUES) });
        };
        let follows_secret = values.contains_key("password") || values.contains_key("sslpassword");
        let keyword = match known_keyword(name) {
            Ok(keyword) => Some(keyword),
            Err(_) if drivers::is_ignored(name) => None,
            Err(SettingsError::UnknownParameter { nearest: None, .. }) if follows_secret => {
                return Err(syntax(
                    "an unknown keyword follows the password; put a value with spaces in single quotes",
                ));
            }
            Err(error) => return Err(error),
        };
        let (value, after) = read_value(after.trim_start())?;
        if !name.ends_with("password") && value.split_once(';').is_some_and(|(_, tail)| tail.contains('=')) {
            return Err(syntax("separate the parameters with spaces, not with semicolons"));
        }
        if let Some(keyword) = keyword {
            strictness::insert(&mut values, keyword, Parameter { name: name.to_owned(), value });
        }
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(values);
        }
    }
}

/// Returns the value at the start of `text`, and the text after it. A backslash escapes the next character.
fn read_value(text: &str) -> Result<(String, &str), SettingsError> {
    let quoted = text.strip_prefix('\'');
    let mut characters = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match (characters.next(), quoted.is_some()) {
            (None, true) => return Err(syntax("a single quote is not closed; write \\' for a quote inside a value")),
            (None, false) | (Some('\''), true) => break,
            (Some(character), false) if character.is_ascii_whitespace() => break,
            (Some('\\'), _) => value.extend(characters.next()),
            (Some(character), _) => value.push(character),
        }
    }
    if value.contains('\0') {
        return Err(syntax("a value contains a NUL character; remove it"));
    }
    Ok((value, characters.as_str()))
}

fn syntax(reason: &'static str) -> SettingsError {
    SettingsError::Syntax { reason }
}
