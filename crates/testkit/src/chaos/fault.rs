//! The faults that a run can inject, with their names and descriptions.

/// Defines the faults, their names and their descriptions from one list.
macro_rules! faults {
    ($( $name:ident = $text:literal, $what:literal; )+) => {
        /// A failure that a run can inject.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Fault {
            $( #[doc = $what] $name, )+
        }

        impl Fault {
            /// Every fault.
            pub const ALL: &'static [Self] = &[$( Self::$name, )+];

            /// Returns the fault's name on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $( Self::$name => $text, )+
                }
            }

            /// Returns a one-line description of the fault.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self {
                    $( Self::$name => $what, )+
                }
            }
        }

        impl std::fmt::Display for Fault {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }

        impl std::str::FromStr for Fault {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().copied().find(|fault| fault.name() == text);
                found.ok_or_else(|| format!("unknown fault {text:?}; use --list to see all faults"))
            }
        }
    };
}
pub(super) use faults;

faults! {
    RelayKill = "relay-kill", "kill -9 the relay while rows are pending";
    RelayFreeze = "relay-freeze", "SIGSTOP the relay, then SIGCONT";
    RelayStop = "relay-stop", "SIGTERM the relay; it must exit with code 0 and send no duplicates";
    RelayPause = "relay-pause", "pause the relay while rows are pending, then resume it; it must send no duplicates";
    BrokerKill = "broker-kill", "kill -9 the broker, then restart it with its data";
    BrokerFreeze = "broker-freeze", "SIGSTOP the broker, then SIGCONT";
    BrokerRestart = "broker-restart", "stop the broker cleanly, then restart it with its data";
    WalsenderKill = "walsender-kill", "kill -9 the walsender, so PostgreSQL ends all sessions and runs crash recovery";
    WalsenderFreeze = "walsender-freeze", "SIGSTOP the walsender, then SIGCONT; it holds the slot throughout";
    WalsenderTerminate = "walsender-terminate", "call pg_terminate_backend on the walsender";
    SessionsTerminate = "sessions-terminate", "call pg_terminate_backend on every session of the database";
    PostmasterKill = "postmaster-kill", "kill -9 only the postmaster, then restart it once its children have exited";
    PostmasterFreeze = "postmaster-freeze",
        "SIGSTOP the postmaster so that no client can connect, terminate the walsender, then SIGCONT";
    PostgresKill = "postgres-kill", "kill -9 all PostgreSQL processes, then restart PostgreSQL";
    PostgresFreeze = "postgres-freeze", "SIGSTOP all PostgreSQL processes, then SIGCONT";
    PostgresImmediate = "postgres-immediate", "shut PostgreSQL down in immediate mode, then restart it";
    PostgresFast = "postgres-fast", "shut PostgreSQL down in fast mode, then restart it";
    SourceCut = "source-cut", "cut a connection to PostgreSQL after a random number of bytes";
    SourceStall = "source-stall", "keep connections to PostgreSQL open, but forward no data";
    SourceSlow = "source-slow", "throttle connections to PostgreSQL";
    SourceHalfOpen = "source-half-open", "close PostgreSQL's side of each connection without notifying the relay";
    SourceRefuse = "source-refuse", "cut connections to PostgreSQL and refuse new ones";
    BrokerCut = "broker-cut", "cut a connection to the broker after a random number of bytes";
    BrokerStall = "broker-stall", "keep connections to the broker open, but forward no data";
    BrokerSlow = "broker-slow", "throttle connections to the broker";
    BrokerHalfOpen = "broker-half-open", "close the broker's side of each connection without notifying the relay";
    BrokerRefuse = "broker-refuse", "cut connections to the broker and refuse new ones";
    AcksLost = "acks-lost", "let the broker write records, but drop its acknowledgements";
    AcksLostRelayKill = "acks-lost+relay-kill", "drop the broker's acknowledgements, then kill -9 the relay";
    LateCommitRequest = "late-commit-request",
        "cut off a request to commit, and deliver it during a later transaction; needs --exactly-once";
    BrokerFreezeRelayKill = "broker-freeze+relay-kill", "kill -9 the relay while the broker is frozen";
    PostgresKillRelayKill = "postgres-kill+relay-kill", "kill -9 PostgreSQL and the relay; restart the relay first";
    ClusterLeaderKill = "cluster-leader-kill", "kill -9 a partition's leader, and restart it after the election";
    ClusterLeaderFreeze = "cluster-leader-freeze", "SIGSTOP a partition's leader, and SIGCONT it after the election";
    ClusterRollingRestart = "cluster-rolling-restart", "restart each broker cleanly, one after another";
    ClusterReplicas = "cluster-too-few-replicas", "stop two brokers, so that too few replicas are in sync";
    ClusterReassignment = "cluster-reassignment", "move every partition off its leader, then back to three replicas";
    ClusterCoordinator = "cluster-coordinator-move", "kill -9 or stop the transaction coordinator; needs --exactly-once";
    ClusterSlowBroker = "cluster-slow-broker", "throttle the connections to one partition's leader";
    CheckpointFull = "checkpoint-full", "fill the disk that holds the checkpoint file";
    CheckpointFullRelayKill = "checkpoint-full+relay-kill",
        "fill the checkpoint disk, then kill -9 the relay and restart it while the disk is still full";
    CheckpointReadOnly = "checkpoint-read-only", "make the disk that holds the checkpoint file read-only";
    CheckpointCorrupt = "checkpoint-corrupt",
        "kill -9 the relay and change one byte of the checkpoint file; the relay must refuse to start";
    CheckpointTruncated = "checkpoint-truncated",
        "kill -9 the relay and truncate the checkpoint file; the relay must refuse to start";
    CheckpointForeign = "checkpoint-foreign",
        "kill -9 the relay and swap in another cluster's checkpoint file; the relay must refuse to start";
}

impl Fault {
    /// Returns whether the fault targets the checkpoint file.
    #[must_use]
    pub fn needs_file(self) -> bool {
        self.name().starts_with("checkpoint-")
    }

    /// Returns whether the fault needs a cluster of three brokers.
    #[must_use]
    pub fn needs_cluster(self) -> bool {
        self.name().starts_with("cluster-")
    }

    /// Returns whether the fault needs a separate file system, which only root can mount.
    #[must_use]
    pub fn needs_disk(self) -> bool {
        matches!(self, Self::CheckpointFull | Self::CheckpointFullRelayKill | Self::CheckpointReadOnly)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_exact_fault_names_only() {
        for fault in Fault::ALL {
            assert_eq!(fault.name().parse(), Ok(*fault));
        }
        assert!("relay".parse::<Fault>().is_err());
    }
}
