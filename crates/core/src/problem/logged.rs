//! Passes a problem to the log for people, which needs its parts, although a log event has only text.
//!
//! A subscriber handles an event on the thread that logs it, so the problem waits in a variable of that thread.

use std::cell::RefCell;

use super::Problem;

thread_local! {
    static FINDING: RefCell<Option<Problem>> = const { RefCell::new(None) };
    static REASON: RefCell<Option<Problem>> = const { RefCell::new(None) };
}

/// Exists while a whole problem is being logged.
#[derive(Debug)]
pub struct Logged(());

impl Logged {
    /// Makes the problem available until the result is dropped.
    #[must_use]
    pub fn begin(problem: &Problem) -> Self {
        FINDING.set(Some(problem.clone()));
        Self(())
    }

    /// Returns the problem that this thread is logging, if there is one.
    #[must_use]
    pub fn problem() -> Option<Problem> {
        FINDING.with_borrow(Clone::clone)
    }
}

impl Drop for Logged {
    fn drop(&mut self) {
        FINDING.set(None);
    }
}

/// Returns the value of a log event's field `reason`.
pub fn reason(problem: impl Into<Problem>) -> String {
    let problem = problem.into();
    let text = problem.to_string();
    REASON.set(Some(problem));
    text
}

/// Returns the problem of which [`reason`] has made this text.
#[must_use]
pub fn take_reason(text: &str) -> Option<Problem> {
    REASON.take().filter(|problem| problem.to_string() == text)
}
