//! Repairs the spellings that common writers use, but that a strict parser rejects.

/// Removes the line breaks that PostgreSQL's `encode` puts into base64. Returns `None` if there are none.
pub(super) fn without_line_breaks(text: &str) -> Option<String> {
    text.contains('\n').then(|| text.replace(['\r', '\n'], ""))
}

/// Adds the seconds that Java omits from a time when they are zero. Returns `None` if they are not missing.
pub(super) fn with_seconds(text: &str) -> Option<String> {
    let (start, rest) = text.split_at_checked(text.find(':')? + ":00".len())?;
    (rest.is_empty() || rest.starts_with(['Z', '+', '-'])).then(|| format!("{start}:00{rest}"))
}
