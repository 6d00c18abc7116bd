//! Kafka's rule for topic names (`org.apache.kafka.common.internals.Topic.validate`).

/// The maximum length of a name.
pub const MAX_LENGTH: usize = 249;

/// The next step after an invalid name.
pub const REMEDY: &str = "use 1 to 249 of the characters a-z, A-Z, 0-9, dot, underscore and hyphen";

/// Returns whether a name may contain this character.
#[must_use]
pub fn is_legal_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

/// Returns the part of the rule that a name breaks, if any.
#[must_use]
pub fn broken_rule(topic: &str) -> Option<&'static str> {
    if topic.is_empty() {
        Some("the name is empty")
    } else if matches!(topic, "." | "..") {
        Some("\".\" and \"..\" are not legal names")
    } else if !topic.chars().all(is_legal_character) {
        Some("the only legal characters are ASCII letters, digits, \".\", \"_\" and \"-\"")
    } else if topic.len() > MAX_LENGTH {
        Some("the name is longer than 249 characters")
    } else {
        None
    }
}
