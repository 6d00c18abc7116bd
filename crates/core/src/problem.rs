//! Errors, findings and hints whose parts stay separate until they are printed.

pub mod finding;
pub mod hint;
pub mod lasting;
mod macros;
pub mod text;

use std::fmt;

use self::hint::Hint;
use crate::codes::Code;

/// What failed, why, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The stable code.
    pub code: Code,
    /// What failed.
    pub what: String,
    /// Why it failed.
    pub cause: Option<String>,
    /// The next step. It may be empty.
    pub hint: Hint,
}

impl Problem {
    /// Creates a diagnostic without a cause or a hint.
    pub fn new(code: Code, what: impl Into<String>) -> Self {
        Self { code, what: what.into(), cause: None, hint: Hint::default() }
    }

    /// Adds the cause.
    #[must_use]
    pub fn cause(self, cause: impl Into<String>) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// Adds the next step.
    #[must_use]
    pub fn hint(self, hint: impl Into<Hint>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    /// Returns the line that `Display` writes, with its commands still typed.
    #[must_use]
    pub fn to_line(&self) -> Hint {
        let problem = Self { hint: Hint::default(), ..self.clone() };
        Hint::new(problem.to_string()).also(self.hint.clone())
    }

    /// Returns the one line, for a log event that has the code as a field.
    #[must_use]
    pub fn without_code(&self) -> String {
        let mut line = self.what.clone();
        if let Some(cause) = &self.cause {
            line = format!("{line}: {cause}");
        }
        if self.hint.is_empty() { line } else { format!("{line}; {}", self.hint) }
    }
}

/// Writes one line, `[code] what: cause; hint`.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.code, self.without_code())
    }
}

impl std::error::Error for Problem {}
