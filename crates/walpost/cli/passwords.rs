//! Hides the passwords in a command line, so that an error can quote it.

use std::ffi::OsString;

const MASK: &str = "***";

/// Returns an argument without the password of a URL, a connection string or a variable.
pub(super) fn masked(argument: &OsString) -> OsString {
    let original = argument.to_string_lossy();
    let mut text = original.to_string();
    if let Some(value) = start_of_password_value(&text) {
        text.replace_range(value.., MASK);
    }
    // A password that is not percent-encoded can contain any character, so the last `@` ends it.
    let login = text.find("://").map_or(0, |scheme| scheme + "://".len());
    if let Some(end) = text[login..].rfind('@').map(|length| login + length)
        && let Some(colon) = text[login..end].find(':').map(|length| login + length)
    {
        text.replace_range(colon + 1..end, MASK);
    }
    if text == original { argument.clone() } else { text.into() }
}

/// Returns the position after `password=`, in any case and with any spaces before the sign.
fn start_of_password_value(text: &str) -> Option<usize> {
    let ends_key = |sign: &usize| text[..*sign].trim_end().to_ascii_lowercase().ends_with("password");
    text.match_indices('=').map(|(sign, _)| sign).find(ends_key).map(|sign| sign + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_each_form_of_a_password_and_nothing_else() {
        for (argument, expected) in [
            ("postgres://me:a@b/c@db:5432/shop", "postgres://me:***@db:5432/shop"),
            ("--uri=postgres://me:secret@db/shop", "--uri=postgres://me:***@db/shop"),
            ("postgres://db/shop?password=a&user=me", "postgres://db/shop?password=***"),
            ("postgres://db:5432/shop?password=a@b", "postgres://db:5432/shop?password=***"),
            ("host=db password = a", "host=db password =***"),
            ("PGPASSWORD=a", "PGPASSWORD=***"),
            ("me:secret@db:5432/shop", "me:***@db:5432/shop"),
            ("host=db password='a b'", "host=db password=***"),
            ("postgres://me@db:5432/shop", "postgres://me@db:5432/shop"),
        ] {
            assert_eq!(masked(&argument.into()), expected);
        }
    }
}
