//! Regular expressions and replacement strings with the semantics of `java.util.regex`.
//!
//! Debezium passes `route.topic.regex` and `route.topic.replacement` to Java. A Debezium configuration must route to
//! the same topics in walpost, so both options follow the syntax and semantics of JDK 17. A [`Pattern`] is translated
//! for the `fancy_regex` engine, and a [`Replacement`] is interpreted. The translation makes flags, classes and line
//! terminators explicit, so the engine's own rules cannot silently change the result. Matching takes linear time unless
//! the pattern uses lookaround or backreferences, in which case a step limit applies.
//!
//! A construct that cannot be translated exactly is rejected at startup, with its name and position. These differences
//! from JDK 17 remain:
//!
//! - The Unicode tables are newer.
//! - `\b` follows JDK 19, where word characters are those of `\w`. A combining mark after a word does not extend the
//!   word.
//! - When a match attempt fails after a lookahead, atomic group or possessive quantifier, Java may keep the captures
//!   made inside it. walpost discards them.

mod class;
mod escape;
mod flags;
mod group;
mod pattern;
mod property;
mod replacement;
mod set;
mod source;

pub(crate) use pattern::{Pattern, StepLimit};
pub(crate) use replacement::Replacement;

/// Why a pattern or replacement string is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RegexError {
    /// An error at one position.
    #[error("at character {position}, {message}")]
    At {
        /// The position in characters, starting at 1.
        position: usize,
        /// A description of the error.
        message: String,
    },
    /// The regex engine cannot compile the translated pattern.
    #[error("{0}")]
    Compile(String),
}

impl RegexError {
    fn at(position: usize, message: impl Into<String>) -> Self {
        Self::At { position, message: message.into() }
    }
}

#[cfg(test)]
mod tests;
