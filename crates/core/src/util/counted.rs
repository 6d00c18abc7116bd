//! Formats counts for messages.

/// Formats a count with its noun, whose plural must end in `s`.
#[must_use]
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
