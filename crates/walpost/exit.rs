//! Exit codes. There is one for each condition that an operator, or a supervisor such as systemd, handles differently.

use std::fmt::Write;
use std::io::Write as _;

use walpost_core::codes::{self, Code};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::wal::startup::StartState;
use walpost_postgres::client::error::Class;

/// Defines the enum, the codes and their descriptions from one list.
macro_rules! exits {
    ($( #[doc = $doc:literal] $name:ident = $code:literal, )+) => {
        /// The exit status of the process.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Exit {
            $( #[doc = $doc] $name, )+
        }

        impl Exit {
            /// All exit statuses, ordered by code.
            pub const ALL: &'static [Self] = &[$( Self::$name, )+];

            /// Returns the numeric code.
            #[must_use]
            pub const fn code(self) -> u8 {
                match self {
                    $( Self::$name => $code, )+
                }
            }

            /// Returns the description that the CLI reference shows.
            #[must_use]
            pub const fn meaning(self) -> &'static str {
                match self {
                    $( Self::$name => $doc.trim_ascii(), )+
                }
            }
        }
    };
}

exits! {
    /// Success; a stopped relay has delivered and checkpointed all pending records
    Success = 0,
    /// Unexpected error
    Unexpected = 1,
    /// Invalid command line, or an argument names something that does not exist
    Usage = 2,
    /// Invalid configuration
    Configuration = 3,
    /// PostgreSQL rejected a request, and an operator must fix the cause
    SourceRefused = 4,
    /// `walpost check` or `contract check` found a problem, `reconcile` or `shadow` a difference, or `wait` a dead letter, or a `dlq` request came too late
    Findings = 5,
    /// The sink rejected a request, and an operator must fix the cause
    SinkRefused = 6,
    /// A row cannot be published, and the policy is to stop
    BadRow = 7,
    /// Cannot write to standard output, or its reader closed the pipe
    OutputClosed = 8,
    /// The relay stopped with pending records, which the next start publishes again, or `walpost wait` timed out
    ForcedStop = 9,
    /// `walpost status` found a problem
    Unwell = 10,
    /// The checkpoint store or the DLQ topic is inaccessible or holds unusable data, and an operator must fix it
    CheckpointRefused = 11,
    /// A server, or for `dlq erase` the relay, is temporarily unreachable; try again (`walpost run` retries itself)
    Unreachable = 12,
    /// Start refused: neither the slot nor a checkpoint exists
    Fresh = 20,
    /// Start refused: a checkpoint exists, but the slot does not
    SlotMissing = 21,
    /// Start refused: another process is using the slot (`walpost run` waits instead)
    SlotBusy = 22,
    /// Start refused: the server invalidated the slot
    SlotLost = 23,
    /// Start refused: the slot is ahead of the checkpoint
    SlotAhead = 24,
    /// Start refused: the slot has no confirmed position
    SlotUnfinished = 25,
    /// Start refused: the slot is physical
    SlotPhysical = 26,
    /// Start refused: the slot is temporary
    SlotTemporary = 27,
    /// Start refused: the slot uses an output plugin other than pgoutput
    WrongPlugin = 28,
    /// Start refused: the slot belongs to another database
    WrongDatabase = 29,
    /// Start refused: the position is past the end of the WAL, so the server was restored from a backup
    Future = 30,
    /// Start refused: the server is on an older timeline than the checkpoint
    TimelineBehind = 31,
    /// Start refused: a promotion discarded the WAL that the checkpoint points to
    Promoted = 32,
    /// Start refused: the checkpoint belongs to another cluster
    OtherSystem = 33,
    /// Start refused: the checkpoint belongs to another relay, database or slot
    OtherCheckpoint = 34,
    /// Start refused: the server is a database replica
    InRecovery = 35,
    /// Start refused: the slot has no checkpoint, and exactly-once delivery forbids duplicates
    CheckpointMissing = 36,
}

impl Exit {
    /// Returns the exit status for a state that prevents the relay from starting.
    #[must_use]
    pub(crate) fn of_start(state: &StartState) -> Self {
        let code = state.exit_code();
        Self::ALL.iter().copied().find(|exit| exit.code() == code).unwrap_or(Self::Unexpected)
    }

    /// Returns the exit status for a PostgreSQL error.
    #[must_use]
    pub(crate) fn of_source(class: Class) -> Self {
        match class {
            Class::Transient | Class::ShuttingDown => Self::Unreachable,
            Class::SlotBusy | Class::NeedsOperator(_) | Class::Undecodable | Class::Unforeseen => Self::SourceRefused,
        }
    }

    /// The error code for a message that has none of its own.
    fn default_error_code(self) -> Code {
        match self {
            Self::Usage => codes::USAGE,
            Self::Configuration => codes::CONFIG_INVALID_VALUE,
            Self::SourceRefused => codes::POSTGRES_REFUSED,
            Self::SinkRefused => codes::SINK_REFUSED,
            Self::BadRow => codes::ROW_UNPUBLISHABLE,
            Self::OutputClosed => codes::OUTPUT_FAILED,
            Self::CheckpointRefused => codes::CHECKPOINT_REFUSED,
            Self::Unreachable => codes::SERVER_UNREACHABLE,
            _ => codes::UNEXPECTED,
        }
    }

    /// Formats the exit codes for the man page.
    #[must_use]
    pub fn table() -> String {
        Self::ALL.iter().fold(String::from("Exit codes:\n"), |mut table, exit| {
            // Writing to a `String` cannot fail.
            let _ = writeln!(table, "  {:>2}  {}", exit.code(), exit.meaning());
            table
        })
    }
}

impl Exit {
    /// Flushes standard output and exits without running exit handlers.
    ///
    /// The handlers free OpenSSL's state and C++ statics. Threads of a Kafka client that is still open would keep using
    /// them and crash (see the OpenSSL manual on `OPENSSL_cleanup`).
    pub fn end(self) -> ! {
        // A closed pipe is not an error here.
        let _ = std::io::stdout().flush();
        signal_hook::low_level::exit(self.code().into())
    }
}

/// An error, with the exit status that it causes.
#[derive(Debug, thiserror::Error)]
#[error("{cause:#}")]
pub(crate) struct CommandError {
    /// The exit status.
    pub exit: Exit,
    /// The error. It is displayed on one line, with its chain of causes.
    pub cause: anyhow::Error,
}

impl CommandError {
    /// Wraps an error.
    pub(crate) fn because(exit: Exit, cause: impl Into<anyhow::Error>) -> Self {
        Self { exit, cause: cause.into() }
    }

    /// Creates an error from one message.
    pub(crate) fn with_message(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, cause: anyhow::Error::msg(message.into()) }
    }

    /// Creates the error for invalid arguments.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::with_message(Exit::Usage, message)
    }

    /// Creates the error for a problem in the database that an operator must fix.
    pub(crate) fn refusal(finding: &Finding) -> Self {
        Self::of_findings(Exit::SourceRefused, vec![finding.clone()])
    }

    /// Creates an error from independent findings.
    pub(crate) fn of_findings(exit: Exit, findings: Vec<Finding>) -> Self {
        Self::because(exit, Findings(findings))
    }

    /// Creates an error from several independent messages.
    pub(crate) fn with_messages<'a>(exit: Exit, messages: impl IntoIterator<Item = &'a String>) -> Self {
        Self::because(exit, Messages(messages.into_iter().cloned().collect()))
    }

    /// Returns one message for each problem, without an `error:` label.
    #[must_use]
    pub(crate) fn messages(&self) -> Vec<String> {
        if let Some(Findings(findings)) = self.cause.downcast_ref() {
            return findings.iter().map(Finding::to_string).collect();
        }
        match self.cause.downcast_ref::<Messages>() {
            Some(Messages(messages)) => messages.clone(),
            None => vec![format!("{:#}", self.cause)],
        }
    }

    /// Returns the [messages](Self::messages) with typed commands. It searches only an error that is plain text.
    pub(crate) fn lines(&self) -> Vec<Hint> {
        if let Some(problem) = self.cause.downcast_ref::<Problem>() {
            return vec![problem.to_line()];
        }
        if let Some(Findings(findings)) = self.cause.downcast_ref() {
            return findings.iter().map(Finding::to_line).collect();
        }
        self.messages().iter().map(|message| Hint::parse(message)).collect()
    }

    /// Returns the line that `Display` writes, with typed commands.
    pub(crate) fn to_line(&self) -> Hint {
        self.lines().into_iter().fold(Hint::default(), Hint::also)
    }

    /// Returns all problems on one line, each with its code.
    pub(crate) fn coded_message(&self) -> String {
        Vec::from_iter(self.problems().iter().map(Problem::to_string)).join("; ")
    }

    /// Returns each problem with its parts. Plain errors are read from their messages.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        if let Some(problem) = self.cause.downcast_ref::<Problem>() {
            return vec![problem.clone()];
        }
        if let Some(Findings(findings)) = self.cause.downcast_ref() {
            return findings.iter().cloned().map(Problem::from).collect();
        }
        self.messages().iter().map(|message| Problem::parse(self.exit.default_error_code(), message)).collect()
    }
}

/// Several independent error messages.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("; "))]
struct Messages(Vec<String>);

/// Several independent findings.
#[derive(Debug, thiserror::Error)]
#[error("{}", Vec::from_iter(.0.iter().map(Finding::to_string)).join("; "))]
struct Findings(Vec<Finding>);

/// The result of a command: its exit status, or an error.
pub(crate) type Outcome = Result<Exit, CommandError>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_distinct_and_listed() {
        let table = Exit::table();
        assert!(Exit::ALL.windows(2).all(|pair| pair[0].code() < pair[1].code()), "{table}");
        for exit in Exit::ALL {
            assert!(table.contains(&format!("{:>2}  {}", exit.code(), exit.meaning())), "{table}");
        }
    }

    #[test]
    fn displays_the_chain_of_causes_on_one_line() {
        let cause = anyhow::Error::msg("connection refused").context("the broker is unreachable");
        assert_eq!(
            CommandError::because(Exit::SinkRefused, cause).to_string(),
            "the broker is unreachable: connection refused"
        );
    }

    #[test]
    fn keeps_several_messages_separate() {
        let messages = ["the table is missing", "the role may not create"].map(str::to_owned);
        assert_eq!(CommandError::with_messages(Exit::SourceRefused, &messages).messages(), messages);
        let cause = anyhow::Error::msg("connection refused").context("the broker is unreachable");
        assert_eq!(
            CommandError::because(Exit::SinkRefused, cause).messages(),
            ["the broker is unreachable: connection refused"]
        );
    }
}
