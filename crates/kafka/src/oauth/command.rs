//! Gets a token from a shell command.

use crate::bearer::{Token, TokenError};
use crate::settings::token_source::TOKEN_COMMAND;

/// Dropping the future kills the command.
pub(super) async fn fetch(command: &str) -> Result<Token, TokenError> {
    let refused = |what: String| TokenError::Refused(format!("{TOKEN_COMMAND} {what}; test the command in a shell"));
    let output = walpost_shell::read_secret(command).await.map_err(refused)?;
    Token::parse(&String::from_utf8_lossy(&output)).map_err(|what| refused(format!("printed {what}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn returns_the_output_and_never_quotes_it() {
        assert_eq!(fetch("sleep 5 & echo hunter2; echo note >&2").await.unwrap().value, "hunter2");
        let error = fetch("echo hunter2; echo expired hunter2 >&2; exit 7").await.err().unwrap().to_string();
        assert!(error.contains('7') && error.contains("expired") && !error.contains("hunter2"), "{error}");
        for command in ["true", "echo hunter2; echo hunter2", "yes hunter2", "a\0b"] {
            let error = fetch(command).await.err().unwrap();
            assert!(matches!(&error, TokenError::Refused(text) if !text.contains("hunter2")), "{command}: {error}");
        }
    }
}
