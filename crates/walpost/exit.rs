//! Exit codes. There is one for each condition that an operator, or a supervisor such as systemd, handles differently.

use std::fmt::Write;
use std::io::Write as _;

use walpost_core::problem::Problem;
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
    /// `walpost check`, `contract check` or `tail --no-follow` found a problem, `reconcile` or `shadow` a difference, or `wait` a dead letter, or a `dlq` request came too late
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
    /// The relay or a topic is paused, so the command would have to wait, or would publish paused events
    Paused = 13,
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
            Class::SlotBusy | Class::NeedsOperator | Class::Undecodable | Class::Unforeseen => Self::SourceRefused,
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

/// The problems that end a command, with the exit status that they cause.
#[derive(Debug)]
pub(crate) struct CommandError {
    pub(crate) exit: Exit,
    /// They are independent of each other. There is at least one.
    pub(crate) problems: Vec<Problem>,
}

impl CommandError {
    pub(crate) fn new(exit: Exit, problem: impl Into<Problem>) -> Self {
        Self { exit, problems: vec![problem.into()] }
    }

    pub(crate) fn of_all(exit: Exit, problems: impl IntoIterator<Item = impl Into<Problem>>) -> Self {
        Self { exit, problems: problems.into_iter().map(Into::into).collect() }
    }

    /// Creates the error for invalid arguments.
    pub(crate) fn usage(problem: impl Into<Problem>) -> Self {
        Self::new(Exit::Usage, problem)
    }

    /// Creates the error for a problem in the database that an operator must fix.
    pub(crate) fn refusal(problem: impl Into<Problem>) -> Self {
        Self::new(Exit::SourceRefused, problem)
    }

    /// Returns the first problem, for a report that has room for one. Any others follow its next step.
    pub(crate) fn problem(&self) -> Problem {
        Problem::joined(&self.problems)
    }

    /// Returns the line that `Display` writes, with typed commands.
    pub(crate) fn to_line(&self) -> Hint {
        self.problem().to_line()
    }
}

walpost_core::error_with_problem!(CommandError);

/// The result of a command: its exit status, or an error.
pub(crate) type Outcome = Result<Exit, CommandError>;

#[cfg(test)]
mod tests {
    use walpost_core::codes;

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
    fn keeps_several_problems_separate_and_displays_all() {
        let missing = Problem::new(codes::OUTBOX_TABLE_MISSING, "the table is missing").hint("create it");
        let error = CommandError::of_all(Exit::SourceRefused, [missing, Problem::new(codes::USAGE, "no")]);
        assert_eq!(error.problems.len(), 2);
        assert_eq!(error.to_string(), "[outbox_table_missing] the table is missing; create it; [usage] no");
    }
}
