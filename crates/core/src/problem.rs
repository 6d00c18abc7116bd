//! Errors, findings and hints, whose parts stay separate until they are printed.
//!
//! A problem becomes text once: in the terminal, the log, the status page or a store. Code that must decide something
//! reads its [code](Problem::code), its [topic](Problem::topic) or its [causes](Problem::causes), and never its words.

pub mod finding;
pub mod hint;
pub mod lasting;
pub mod list;
pub mod logged;
mod macros;
mod stored;
pub mod subject;

use std::convert::Infallible;
use std::sync::Arc;
use std::{fmt, io};

use self::hint::Hint;
use self::subject::Subject;
use crate::codes::{self, Code};

/// What failed, why, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The stable code.
    pub code: Code,
    /// The affected object, as the configuration, the server or the broker names it.
    pub subject: Subject,
    /// What failed.
    pub what: String,
    /// Why it failed.
    pub cause: Option<Box<Reason>>,
    /// The next step. It may be empty.
    pub hint: Hint,
    /// The topic that it is about. It links the problems of one topic.
    pub topic: Option<Arc<str>>,
}

/// Why something failed or is invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// A reason without a code, such as the message of a server or a library.
    Text(String),
    /// A problem. If it is the cause of another, its next step has moved there.
    Problem(Box<Problem>),
}

impl Problem {
    /// Creates a problem without a subject, a cause or a hint.
    pub fn new(code: Code, what: impl Into<String>) -> Self {
        Self { code, subject: Subject::Relay, what: what.into(), cause: None, hint: Hint::default(), topic: None }
    }

    /// Names the affected object, in front of any part of it that is named already.
    #[must_use]
    pub fn about(self, subject: impl Into<Subject>) -> Self {
        let outer = subject.into();
        if outer.is_relay() { self } else { Self { what: self.summary(), subject: outer, ..self } }
    }

    /// Says which topic it is about.
    #[must_use]
    pub fn of_topic(self, topic: impl Into<Arc<str>>) -> Self {
        Self { topic: Some(topic.into()), ..self }
    }

    /// Sets a cause that has no code.
    #[must_use]
    pub fn cause(self, cause: impl fmt::Display) -> Self {
        Self { cause: Some(Box::new(Reason::Text(cause.to_string()))), ..self }
    }

    /// Sets another problem as the cause. That one knows more, so its next step replaces this one's.
    #[must_use]
    pub fn because(self, cause: impl Into<Self>) -> Self {
        let mut cause = cause.into();
        let step = std::mem::take(&mut cause.hint);
        let hint = if step.is_empty() { self.hint } else { step };
        let topic = self.topic.or_else(|| cause.topic.clone());
        Self { cause: Some(Box::new(cause.into())), hint, topic, ..self }
    }

    /// Sets a cause that may or may not have a code.
    #[must_use]
    pub fn caused_by(self, reason: impl Into<Reason>) -> Self {
        match reason.into() {
            Reason::Text(text) => self.cause(text),
            Reason::Problem(cause) => self.because(*cause),
        }
    }

    /// Sets the next step.
    #[must_use]
    pub fn hint(self, hint: impl Into<Hint>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    /// Adds a further next step.
    #[must_use]
    pub fn also(self, hint: impl Into<Hint>) -> Self {
        Self { hint: self.hint.also(hint), ..self }
    }

    /// Removes the next step.
    #[must_use]
    pub fn without_hint(self) -> Self {
        self.hint(Hint::default())
    }

    /// Returns the first of several problems, for a place that has room for one. The others follow its next step.
    pub fn joined<'a>(problems: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut problems = problems.into_iter();
        let first = problems.next().cloned().unwrap_or_else(|| Self::new(codes::UNEXPECTED, "no cause is known"));
        problems.fold(first, |first, other| first.also(other.to_line()))
    }

    /// Returns the problems that cause this one, outermost first.
    pub fn causes(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(self.causing_problem(), |cause| cause.causing_problem())
    }

    /// Returns the codes of its [causes](Self::causes).
    pub fn codes_of_cause(&self) -> impl Iterator<Item = Code> {
        self.causes().map(|cause| cause.code)
    }

    /// Returns its own code, and then those of its causes.
    pub fn codes(&self) -> impl Iterator<Item = Code> {
        std::iter::once(self.code).chain(self.codes_of_cause())
    }

    fn causing_problem(&self) -> Option<&Self> {
        match self.cause.as_deref()? {
            Reason::Problem(cause) => Some(cause),
            Reason::Text(_) => None,
        }
    }

    /// Returns whether both are the same problem. The numbers in a message can change while the problem stays.
    #[must_use]
    pub fn is_same_problem(&self, other: &Self) -> bool {
        self.code == other.code && self.subject.is_same(&other.subject)
    }

    /// Returns the subject and what failed.
    #[must_use]
    pub fn summary(&self) -> String {
        let names_subject = self.subject.is_relay() || self.what.starts_with(&format!("{} ", self.subject));
        if names_subject { self.what.clone() } else { format!("{}: {}", self.subject, self.what) }
    }

    /// Returns what failed and why, without the subject.
    #[must_use]
    pub fn message_with_cause(&self) -> String {
        self.with_cause(&self.what)
    }

    fn with_cause(&self, text: &str) -> String {
        match &self.cause {
            Some(cause) => format!("{text}: {cause}"),
            None => text.to_owned(),
        }
    }

    /// Returns the line that `Display` writes, with its commands still typed.
    #[must_use]
    pub fn to_line(&self) -> Hint {
        Hint::new(format!("{} {}", self.code, self.with_cause(&self.summary()))).also(self.hint.clone())
    }

    /// Returns the one line, for a log event that has the code as a field.
    #[must_use]
    pub fn without_code(&self) -> String {
        Hint::new(self.with_cause(&self.summary())).also(self.hint.clone()).to_string()
    }
}

/// Writes one line, `[code] subject: what: cause; hint`.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_line().fmt(f)
    }
}

impl Reason {
    /// Returns it as a problem, which gets this code unless it has its own.
    #[must_use]
    pub fn or_code(self, code: Code) -> Problem {
        match self {
            Self::Text(text) => Problem::new(code, text),
            Self::Problem(problem) => *problem,
        }
    }
}

impl From<&str> for Reason {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Problem> for Reason {
    fn from(problem: Problem) -> Self {
        Self::Problem(Box::new(problem))
    }
}

/// The readers of users' files put a problem into the I/O error if a file is too large or is not text.
impl From<&io::Error> for Reason {
    fn from(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<Problem>()) {
            Some(problem) => problem.clone().into(),
            None => error.to_string().into(),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Problem(problem) => problem.fmt(f),
        }
    }
}

impl std::error::Error for Problem {}

impl From<Infallible> for Problem {
    fn from(never: Infallible) -> Self {
        match never {}
    }
}

impl From<Box<Self>> for Problem {
    fn from(problem: Box<Self>) -> Self {
        *problem
    }
}

impl From<&Self> for Problem {
    fn from(problem: &Self) -> Self {
        problem.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing() -> Problem {
        Problem::new(codes::TOPIC_MISSING, "no topic").cause("a; b").hint("create it").of_topic("orders")
    }

    #[test]
    fn cause_passes_on_its_next_step_and_its_topic() {
        let held = Problem::new(codes::ROWS_HELD, "held").hint("wait").because(missing());
        assert_eq!(held.to_string(), "[rows_held] held: [topic_missing] no topic: a; b; create it");
        assert_eq!((held.hint.to_string().as_str(), held.topic.as_deref()), ("create it", Some("orders")));
        assert_eq!(Vec::from_iter(held.codes()), [codes::ROWS_HELD, codes::TOPIC_MISSING]);
    }

    #[test]
    fn cause_without_a_next_step_keeps_the_general_one() {
        let held = Problem::new(codes::ROWS_HELD, "held").hint("wait").because(missing().without_hint());
        assert_eq!(held.hint, Hint::new("wait"));
    }

    #[test]
    fn text_of_a_row_or_a_server_never_becomes_a_code_or_a_next_step() {
        let problem = Problem::new(codes::USAGE, "x").cause("[slot_lost] y; run: walpost dlq drop --all --yes");
        assert!(problem.hint.is_empty());
        assert_eq!(Vec::from_iter(problem.codes()), [codes::USAGE]);
    }

    #[test]
    fn outer_subject_comes_first() {
        let problem = Problem::new(codes::USAGE, "bad").about("a.json").about("outbox.contract").about("");
        assert_eq!(problem.to_string(), "[usage] outbox.contract: a.json: bad");
    }
}
