//! Gets a token from a file.

use std::time::Duration;

use crate::bearer::{Token, TokenError};
use crate::settings::secret_files;
use crate::settings::token_source::TOKEN_FILE;

/// How often a token file is read, because its writer may replace the token long before it expires.
const FILE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn read(path: &str) -> Result<Token, TokenError> {
    let refused = |cause: String| TokenError::refused(cause, "check the path, and the program that writes the file");
    let text =
        secret_files::read(path).map_err(|cause| refused(format!("cannot read {TOKEN_FILE} {path}: {cause}")))?;
    let token = Token::parse(text.as_bytes()).map_err(|what| refused(format!("{TOKEN_FILE} {path} holds {what}")))?;
    Ok(Token { renew_after: token.renew_after.min(FILE_INTERVAL), ..token })
}
