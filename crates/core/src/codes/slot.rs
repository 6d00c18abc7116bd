//! The codes for the slot and the checkpoint.

use super::Advice;
use crate::severity::Severity;

section! {
    SLOT_SECTION: "Slot",
    "Unless the row names another step, run `walpost repair` and [choose a recovery \
     option](repair.md#choose-a-recovery-option).";

    NOT_INITIALIZED = "not_initialized": "Neither a slot nor a checkpoint exists. Run `walpost init`.";
    SLOT_MISSING = "slot_missing": "The slot does not exist.";
    SLOT_BUSY = "slot_busy": "Another session reads the slot. Stop it first.";
    SLOT_HELD_BY_OWN_CONNECTION = "slot_held_by_own_connection" (Passing):
        "The relay's previous walsender still holds the slot. Wait, or terminate it.";
    SLOT_BEING_CREATED = "slot_being_created": "Another session is creating the slot. End older transactions.";
    SLOT_UNFINISHED = "slot_unfinished": "The slot has no confirmed position. Choose another `source.slot`.";
    SLOT_TWO_PHASE = "slot_two_phase" (Lasting):
        "The slot has two-phase decoding, and a prepared transaction would stop the stream. Replace the slot.";
    SLOT_INACTIVE = "slot_inactive": "No relay reads the slot. Start the relay.";
    TRANSACTION_RETAINS_WAL = "transaction_retains_wal" (Lasting):
        "An open or prepared transaction keeps the slot from releasing WAL. End it.",
        Advice::cause(Severity::Warning, "An old transaction retains WAL", "wal-grows",
            "End the transaction that `walpost status` names.");
    SLOT_NEAR_LIMIT = "slot_near_limit" (Lasting):
        "The slot's WAL is close to `max_slot_wal_keep_size`. See [WAL grows](runbook.md#wal-grows).";
    SLOT_UNRESERVED = "slot_unreserved":
        "The server may remove the slot's WAL at its next checkpoint. See [WAL grows](runbook.md#wal-grows).",
        Advice::reason(Severity::Error, "The slot is about to be invalidated", "wal-grows",
            "If the disk has room, raise `max_slot_wal_keep_size` now. Then find out why the slot does not advance.");
    SLOT_LOST = "slot_lost": "The server has invalidated the slot.";
    SLOT_AHEAD = "slot_ahead": "The slot is confirmed beyond the checkpoint.";
    SLOT_PHYSICAL = "slot_physical": "The slot is a physical slot. Choose another `source.slot`.";
    SLOT_TEMPORARY = "slot_temporary": "The slot is a temporary slot. Choose another `source.slot`.";
    SLOT_WRONG_PLUGIN = "slot_wrong_plugin": "The slot does not use `pgoutput`. Choose another `source.slot`.";
    SLOT_WRONG_DATABASE = "slot_wrong_database":
        "The slot belongs to another database. Correct `source.url` or `source.slot`.";
    SLOT_OF_OTHER_OUTBOX = "slot_of_other_outbox":
        "The slot belongs to the relay of another table. List both tables in one file, or set another `source.slot`.";
    SLOT_UNUSABLE = "slot_unusable": "`init` found a slot that walpost cannot read. Choose another `source.slot`.";
    SLOT_BEFORE_PUBLICATION = "slot_before_publication":
        "The slot has WAL from a time when its publication did not exist. Run `walpost repair --fill`.";
    SLOT_NOT_ADOPTABLE = "slot_not_adoptable": "The slot has no position to adopt.";
    SLOT_FAILOVER_OFF = "slot_failover_off" (Lasting):
        "`source.failover` is set, and the slot is not a failover slot. Stop the relay and run `walpost init`.";
    SLOT_NOT_ON_STANDBYS = "slot_not_on_standbys": "The slot will be missing after a failover. Set `source.failover`.";
    STANDBY_LACKS_SLOT = "standby_lacks_slot" (Lasting):
        "A database replica has had no synchronized copy of the slot for five minutes. See [failover.md](failover.md).";
    STANDBY_RETAINS_WAL = "standby_retains_wal" (Lasting):
        "A former primary still has the relay's old slot, which retains WAL until its disk is full. Drop it there.";
    EVENT_IDS_MAY_REPEAT = "event_ids_may_repeat" (Lasting):
        "A sequence can give two events the same ID or number. See [After a restore](repair.md#after-a-restore).";
    EVENT_IDS_COLLIDE = "event_ids_collide" (Lasting):
        "Outboxes that share a topic number their events separately. Use UUIDs, or one sequence for all.";
    ADOPTION_SKIPS_EVENTS = "adoption_skips_events":
        "The checkpoint has moved past events that may be unpublished. Send them with `repair --fill --since TIME`.";
    REMOVE_REFUSED = "remove_refused": "`remove` has changed nothing. See [removal.md](removal.md).";
    REMOVE_KEEPS_OBJECT = "remove_keeps_object": "The SQL of `remove` leaves out an object that something else needs.";
    REMOVE_LOSES_EVENTS = "remove_loses_events": "The relay has unpublished events, which `--accept-loss` gives up.";
    FAILOVER_KEEPS_SLOT = "failover_keeps_slot": "The database replica has the slot, so the relay would resume there.";
    FAILOVER_NEEDS_FILL = "failover_needs_fill": "A failover would lose the slot, and a fill would recover the events.";
    FAILOVER_UNSAFE = "failover_unsafe": "A failover would lose the slot, and could lose or reorder events.";
    FAILOVER_UNKNOWN = "failover_unknown": "`check` cannot tell what a failover would do.";
    SERVER_PROMOTED = "server_promoted" (Passing):
        "The relay resumes on a promoted database replica. No action is needed.";
    POSITION_BEYOND_WAL = "position_beyond_wal": "The stored position is beyond the end of the server's WAL.";
    WAL_DIVERGED = "wal_diverged":
        "The server's WAL differs from the WAL that was published. See [After a restore](repair.md#after-a-restore).";
    TIMELINE_BEHIND = "timeline_behind": "The server is on an older timeline than the checkpoint.";
    TRANSACTION_UNDECODABLE = "transaction_undecodable":
        "The server cannot decode or convert a transaction. [Skip or recover \
         it](repair.md#skip-or-recover-a-transaction).";
}

section! {
    CHECKPOINT_SECTION: "Checkpoint",
    "Run `walpost checkpoint show` and `walpost check`, and see [Checkpoints fail](runbook.md#checkpoints-fail).";

    STARTING_WITHOUT_CHECKPOINT = "starting_without_checkpoint" (Passing):
        "No checkpoint exists, so the relay starts at the slot's position.";
    CHECKPOINT_MISSING = "checkpoint_missing": "No checkpoint exists, and exactly-once delivery forbids duplicates.";
    CHECKPOINT_EMPTY = "checkpoint_empty": "There is no checkpoint to copy.";
    CHECKPOINT_REMOVED = "checkpoint_removed": "The checkpoint was deleted while the relay ran.";
    CHECKPOINT_DAMAGED = "checkpoint_damaged": "The stored checkpoint is corrupt.";
    CHECKPOINT_FORMAT_NEWER = "checkpoint_format_newer": "A newer walpost wrote the checkpoint.";
    CHECKPOINT_OF_OTHER_CLUSTER = "checkpoint_of_other_cluster":
        "The checkpoint belongs to another PostgreSQL cluster. Check `source.url`.";
    CHECKPOINT_OF_OTHER_RELAY = "checkpoint_of_other_relay":
        "The checkpoint belongs to another relay, database or slot.";
    CHECKPOINT_ON_OLD_TIMELINE = "checkpoint_on_old_timeline" (Passing):
        "The checkpoint is beyond the point of a promotion. Run `walpost repair`.";
    CHECKPOINT_NOT_REACHED = "checkpoint_not_reached" (Passing):
        "The stream ended before it reached the checkpoint. Follow the message, unless the server was restored.";
    CHECKPOINT_FENCED = "checkpoint_fenced" (Passing):
        "Another process has claimed the checkpoint. Unless it took over or fills, check for relays with this `name`.";
    CHECKPOINT_MOVED = "checkpoint_moved": "The checkpoint changed during the start; the relay retries.";
    CHECKPOINT_BACKWARDS = "checkpoint_backwards": "A write would move the checkpoint backwards.";
    CHECKPOINT_NOT_CLAIMED = "checkpoint_not_claimed": "A write came before the checkpoint was claimed.";
    CHECKPOINT_MAYBE_STALE = "checkpoint_maybe_stale":
        "An open Kafka transaction may hide a newer checkpoint. Try again later.";
    CHECKPOINT_OVERDUE = "checkpoint_overdue" (Lasting): "A checkpoint is due and has not been written.",
        Advice::reason(Severity::Error, "Checkpoints fail", "checkpoints-fail",
            "Free the disk, end the session that locks `walpost.checkpoint`, or restore the topic's ACLs and \
             replicas.");
    CHECKPOINT_UNREACHABLE = "checkpoint_unreachable": "The checkpoint table cannot be queried.";
    CHECKPOINT_UNREADABLE = "checkpoint_unreadable": "The checkpoint topic cannot be read.";
    CHECKPOINT_WRITE_FAILED = "checkpoint_write_failed" (Passing): "The checkpoint could not be written.";
    CHECKPOINT_FILE_FAILED = "checkpoint_file_failed": "The checkpoint file cannot be read or written.";
    CHECKPOINT_FILE_LOCKED = "checkpoint_file_locked": "Another process holds the checkpoint file. The relay waits.";
    CHECKPOINT_TABLE_MISSING = "checkpoint_table_missing": "`walpost.checkpoint` does not exist. Run `walpost init`.";
    CHECKPOINT_TABLE_DENIED = "checkpoint_table_denied" (Lasting): "The role lacks privileges on `walpost.checkpoint`.";
    CHECKPOINT_STORE_IS_SLOT = "checkpoint_store_is_slot" (Lasting): "The command needs a store other than `slot`.";
}
