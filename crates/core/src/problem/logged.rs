//! Attaches typed values to the fields of a log event, for the log for people.
//!
//! `tracing` passes only text and numbers to a subscriber, with one exception: an error, which the subscriber can
//! downcast. So a value travels as an error whose text is that of the field.

use std::error::Error;
use std::fmt;

use super::Problem;

#[derive(Debug)]
struct Attached<T> {
    text: String,
    value: T,
}

impl<T> fmt::Display for Attached<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl<T: fmt::Debug> Error for Attached<T> {}

/// Returns the value of a field that reads as `text`, and carries `value`.
pub fn attach<T: fmt::Debug + 'static>(text: impl Into<String>, value: T) -> Box<dyn Error> {
    Box::new(Attached { text: text.into(), value })
}

/// Returns what a field carries, if it has this type.
#[must_use]
pub fn attached<'a, T: fmt::Debug + 'static>(field: &'a (dyn Error + 'static)) -> Option<&'a T> {
    field.downcast_ref::<Attached<T>>().map(|attached| &attached.value)
}

/// Returns the value of the field `code`, for an event that reports this problem.
#[must_use]
pub fn code(problem: &Problem) -> Box<dyn Error> {
    attach(problem.code.name(), problem.clone())
}

/// Returns the value of the field `reason`.
pub fn reason(problem: impl Into<Problem>) -> Box<dyn Error> {
    let problem = problem.into();
    attach(problem.to_string(), problem)
}
