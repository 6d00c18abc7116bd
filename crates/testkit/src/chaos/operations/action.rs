//! What the application, the administrator and the operator can do during a round.

use std::fmt;

/// Defines the actions, their names and their descriptions from one list.
macro_rules! actions {
    ($( $variant:ident = $name:literal, $description:literal; )+) => {
        /// One step of a round.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action {
            $( #[doc = $description] $variant, )+
        }

        impl Action {
            /// Every action.
            pub const ALL: &'static [Self] = &[$( Self::$variant, )+];

            /// Returns a one-line description.
            #[must_use]
            pub const fn description(self) -> &'static str {
                match self {
                    $( Self::$variant => $description, )+
                }
            }
        }

        impl fmt::Display for Action {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(match self {
                    $( Self::$variant => $name, )+
                })
            }
        }
    };
}

actions! {
    LongTransaction = "long-transaction", "write rows in a transaction that stays open for three or four seconds";
    BadRow = "bad-row", "write a row with invalid headers between valid rows of a new key";
    Migrate = "migrate", "add or drop a column, create an index, or rewrite the table";
    VacuumFull = "vacuum-full", "run VACUUM FULL on an outbox";
    NewTenant = "new-tenant", "create a tenant's schema, outbox and first rows in one slow transaction";
    RestoreTenant = "restore-tenant", "fill an outbox in a staging schema, and give the schema a tenant's name";
    RenameTenant = "rename-tenant", "give a tenant's schema another tenant name";
    RenameSchema = "rename-schema", "rename the schema of the main outbox, and rename it back";
    AttachPartition = "attach-partition", "attach a partition that has rows, and write more rows to it";
    ChangePublication = "change-publication", "stop publishing an outbox's inserts for a moment";
    DropSlot = "drop-slot", "terminate a relay's walsender and drop its slot";
    Failover = "failover", "kill the primary, and promote a standby that lacks the last commits";
    Crash = "crash", "crash the server, which resets its statistics, and start it again";
    Restore = "restore", "replace the server with a backup that lacks the last commits";
    Upgrade = "upgrade", "run pg_upgrade, with the steps of the manual";
    LogicalMove = "logical-move", "move to a copy that has followed the server by logical replication";
    CopyBeside = "copy-beside", "copy the database on its server, and repair the copy under the same slot name";
    SwitchMode = "switch-mode", "switch from poll mode to WAL mode and back, with the steps of the manual";
    Init = "init", "run walpost init again; in poll mode, without its indexes and during a long transaction";
    Prune = "prune", "run walpost prune, with an archive in some rounds";
    Backfill = "backfill", "add an outbox that has rows, and backfill it; its topic may be missing at first";
    Fill = "fill", "stop a relay and run walpost repair --fill, with the flags that a refusal asks for";
    Reconcile = "reconcile", "run walpost reconcile --publish-missing";
    Tail = "tail", "run walpost tail --last while rows are written, and kill it";
    Replay = "replay", "run walpost replay from the table or the archive, and resume it if it is killed";
    DlqReplay = "dlq-replay", "correct a bad row and replay it";
    DlqDrop = "dlq-drop", "drop a bad row's dead letter";
    DlqUnmark = "dlq-unmark", "request the replay of a bad row, and cancel the request";
    DlqErase = "dlq-erase", "erase the dead letters of a key";
    KillRelay = "kill-relay", "kill -9 a relay, which its supervisor restarts";
    SecondInstance = "second-instance", "start another instance with the same configuration";
    SecondRelay = "second-relay", "publish the same tables through another slot to another topic";
    ChangeSink = "change-sink", "run a relay with the stdout sink for a moment, with or without confirmation";
    MigrateOutbox = "migrate-outbox", "create and publish a second outbox with the SQL of walpost config sql";
    InitOutbox = "init-outbox", "create and publish a second outbox with walpost init, as the owner";
    WriteOutbox = "write-outbox", "begin to write to the second outbox";
    CreateOutboxTopic = "create-outbox-topic", "create the topic of the second outbox";
    DeployOutbox = "deploy-outbox", "add the second outbox to the file, and replace one instance";
    WriteRoute = "write-route", "begin to write events with a new route";
    CreateTopic = "create-topic", "create the topic of the new route";
    DeleteTopic = "delete-topic", "delete a topic that is in use";
    RecreateTopic = "recreate-topic", "create the deleted topic again";
    AddColumn = "add-column", "add the column of a new header";
    DeployHeader = "deploy-header", "add the new header to the file, and replace one instance";
    AlterPassword = "alter-password", "change the password of the relay's role";
    WritePassword = "write-password", "write the new password to the relay's password file";
    LeaseUser = "lease-user", "create another user, and write it to the files of the relay's URL and password";
    RevokeUser = "revoke-user", "forbid the relay's first user to log in";
    EndSessions = "end-sessions", "terminate the sessions of the relay's first user";
    RewriteOutbox = "rewrite-outbox", "run VACUUM FULL on the outbox, and then change a column's type";
    LockOutbox = "lock-outbox", "hold an exclusive lock on the outbox for a moment";
    TouchPublication = "touch-publication", "set the publication's options to the values that they have";
    Deploy = "deploy", "begin a rolling update that changes no setting, and replace one instance";
    RollOut = "roll-out", "replace each instance that lacks the latest file";
    RollBack = "roll-back", "replace each instance that lacks the first file";
}

impl Action {
    /// Returns whether the action is one command, which may run in the background or be killed.
    pub(super) fn is_command(self) -> bool {
        use Action::{DlqDrop, DlqErase, DlqReplay, Fill, Init, Prune, Reconcile, Replay};
        matches!(self, Init | Prune | Fill | Reconcile | Replay | DlqReplay | DlqDrop | DlqErase)
    }

    /// Returns whether a round can have this action only once.
    pub(super) fn is_once(self) -> bool {
        matches!(self, Self::Failover | Self::Backfill | Self::SecondRelay | Self::SecondInstance)
    }
}
