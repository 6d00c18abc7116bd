//! Stable codes of errors, warnings and log events. `docs/codes.md` lists them.
//!
//! A message starts with its code in brackets: `[slot_missing] the slot "orders" does not exist`. The code is part of
//! the text, so it survives wherever the text goes: into another error's cause, a dead letter's reason, `/readyz` or
//! the log. The wording after the code may change in any release; the code may not.

/// Splits a message into its leading code, if it has one, and the remaining text.
#[must_use]
pub fn split(message: &str) -> (Option<&str>, &str) {
    let is_code = |code: &str| !code.is_empty() && code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    match message.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
        Some((code, text)) if is_code(code) => (Some(code), text),
        _ => (None, message),
    }
}

/// Returns the message with `default` as its code, unless it already starts with one.
#[must_use]
pub fn or_default(default: &str, message: &str) -> String {
    let (code, text) = split(message);
    format!("[{}] {text}", code.unwrap_or(default))
}

/// Returns `context: message`, with the message's code moved to the front.
#[must_use]
pub fn in_context(context: &str, message: &str) -> String {
    match split(message) {
        (Some(code), text) => format!("[{code}] {context}: {text}"),
        (None, text) => format!("{context}: {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leading_lowercase_word_in_brackets_is_a_code() {
        assert_eq!(split("[slot_missing] a [b] c"), (Some("slot_missing"), "a [b] c"));
        for text in ["", "a: [b] c", "[] a", "[sink.kafka] a", "[::1]:9464 a", "[[outbox]] a", "[a]", "[a b] c"] {
            assert_eq!(split(text), (None, text));
        }
    }

    #[test]
    fn default_code_does_not_replace_existing_code() {
        assert_eq!(or_default("usage", "text"), "[usage] text");
        assert_eq!(or_default("usage", "[slot_busy] text"), "[slot_busy] text");
    }

    #[test]
    fn code_stays_in_front_of_added_context() {
        assert_eq!(in_context("source.slot", "[slot_busy] text"), "[slot_busy] source.slot: text");
        assert_eq!(in_context("source.slot", "text"), "source.slot: text");
    }
}
