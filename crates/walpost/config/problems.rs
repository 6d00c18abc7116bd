//! The problems that many keys can have. The caller adds the next step with [`Problem::hint`].

use std::{fmt, io};

use walpost_core::codes;
use walpost_core::problem::Problem;

/// Settings that contradict each other.
pub(super) fn conflict(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_CONFLICT, what)
}

/// A required key that is not set.
pub(super) fn missing_key(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_MISSING_KEY, what)
}

/// A key that does not exist in its section.
pub(super) fn unknown_key(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_UNKNOWN_KEY, what)
}

/// A value of the wrong TOML type.
pub(super) fn wrong_type(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_WRONG_TYPE, what)
}

/// A number or a list that is too small or too large.
pub(super) fn out_of_range(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_OUT_OF_RANGE, what)
}

/// A key that changes nothing in this configuration.
pub(super) fn no_effect(what: impl Into<String>) -> Problem {
    Problem::new(codes::CONFIG_NO_EFFECT, what)
}

/// A file that the configuration names, and that cannot be read.
pub(super) fn unreadable_file(name: impl fmt::Display, cause: &io::Error) -> Problem {
    Problem::new(codes::CONFIG_FILE_UNREADABLE, format!("cannot read {name}"))
        .hint("check that it exists and that this user can read it")
        .caused_by(cause)
}
