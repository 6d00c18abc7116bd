//! Hides the passwords in a command line, so that an error can quote it.

use std::ffi::OsString;

const MASK: &str = "***";

/// Returns an argument without the password of a URL or of a connection string.
pub(super) fn masked(argument: &OsString) -> OsString {
    let mut text = argument.to_string_lossy().into_owned();
    let original = text.clone();
    // A password that is not percent-encoded can contain any character, so the last `@` ends it.
    if let Some((scheme, rest)) = text.split_once("://")
        && let Some((login, host)) = rest.rsplit_once('@')
        && let Some((user, _)) = login.split_once(':')
    {
        text = format!("{scheme}://{user}:{MASK}@{host}");
    }
    if let Some((before, _)) = text.split_once("password=") {
        text = format!("{before}password={MASK}");
    }
    if text == original { argument.clone() } else { text.into() }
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
            ("host=db password='a b'", "host=db password=***"),
            ("postgres://me@db:5432/shop", "postgres://me@db:5432/shop"),
        ] {
            assert_eq!(masked(&argument.into()), expected);
        }
    }
}
