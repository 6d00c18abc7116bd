//! How the store and the commands handle a dead letter whose columns were edited by hand.

use walpost_core::dlq::{Inventory, Request};
use walpost_testkit::relay::Says;

use super::*;
use crate::support::wording;

/// The effect of an edit. Each payload is the column that the error names.
enum Effect {
    /// The entry is still valid: another relay could have written it.
    Harmless,
    /// The entry cannot be sent, but its parking key is still known.
    Unsendable(&'static str),
    /// The entry cannot be sent, and only another entry of its queue can supply the parking key.
    KeyUnknown(&'static str),
    /// The entry cannot be sent, and both its parking key and its queue are unknown.
    QueueUnknown(&'static str),
}

use Effect::{Harmless, KeyUnknown, QueueUnknown, Unsendable};

/// Edits of every column, except the ones that hold the entry's id, relay and state.
const CHANGES: &[(&str, Effect)] = &[
    ("system_identifier = 0", Harmless),
    ("timeline = -1", Unsendable("timeline")),
    ("commit_lsn = '0/0'", Harmless),
    ("ordinal = -1", Unsendable("ordinal")),
    ("commit_time = 'infinity'", Harmless),
    ("outbox_schema = 'other'", KeyUnknown(KEY_COLUMNS)),
    ("outbox_table = 'other'", KeyUnknown(KEY_COLUMNS)),
    ("event_id = '\\q'", Unsendable("event_id")),
    ("route = '\\q'", KeyUnknown("route")),
    ("route = NULL", KeyUnknown(KEY_COLUMNS)),
    ("key = '\\q'", KeyUnknown("key")),
    ("key = 'other'", KeyUnknown(KEY_COLUMNS)),
    ("key = NULL", KeyUnknown(KEY_COLUMNS)),
    ("queue = '\\x00'", QueueUnknown(KEY_COLUMNS)),
    ("queue = NULL", QueueUnknown(KEY_COLUMNS)),
    ("cause = 'route'", Harmless),
    ("reason = '\\q'", Unsendable("reason")),
    ("attempts = -1", Harmless),
    ("first_at = 'infinity'", Harmless),
    ("last_at = '-infinity'", Harmless),
    ("topic = '\\q'", Unsendable("topic")),
    ("topic = NULL", Harmless),
    ("partition = -5", Harmless),
    ("record_key = NULL", Harmless),
    ("headers = '{}'", Unsendable("headers")),
    ("headers = NULL", Unsendable("headers")),
    ("timestamp_ms = NULL", Unsendable("timestamp_ms")),
    ("payload = '\\x00'", Harmless),
    ("payload_column = 99", Unsendable("payload_column")),
    ("relation_message = ''", Harmless),
    ("insert_message = ''", Unsendable("payload_column")),
    ("row_sha256 = '\\x00'", Unsendable("row_sha256")),
    ("marked_by = '\\q'", Harmless),
    ("marked_at = 'infinity'", Harmless),
    ("accepts_changed = true", Harmless),
    ("ended_at = now()", Harmless),
];

const KEY_COLUMNS: &str = "key, route, outbox_schema, outbox_table or queue";

impl TableFixture {
    /// Replaces the table's contents with these entries, then marks the first for replay and applies `change` to it.
    #[track_caller]
    fn with_damage(&mut self, entries: &[DeadLetter], change: &str) {
        self.database.psql("TRUNCATE walpost.dead_letter RESTART IDENTITY").unwrap();
        self.add(entries);
        self.database.psql(&format!("UPDATE walpost.dead_letter SET state = 'replay', {change} WHERE id = 1")).unwrap();
    }

    /// Loads the inventory as a starting relay does. Returns the number of entries per key, or the error that prevents
    /// the start.
    fn start(&self) -> Result<Vec<u64>, String> {
        let inventory = self.wait(store_of(&self.database, self.database.name()).inventory());
        let Inventory { parked, .. } = inventory.map_err(|error| error.to_string())?;
        Ok(parked.iter().map(|parked| parked.entries).collect())
    }

    /// Marks the first entry to be dropped, and drops it as the relay would.
    #[track_caller]
    fn drop_first(&mut self, change: &str) {
        self.dlq(&["drop", "--id", "1", "--state", "replay", "--yes"]).assert_said(0, &[&wording::marked(1)]);
        let marked = self.marked(false);
        assert_eq!((marked[0].id.0, marked[0].request), (1, Request::Drop), "{change}");
        self.conclude(1, Conclusion::Dropped);
    }
}

fn failed_and_parked() -> [DeadLetter; 2] {
    [dead_letter(0, "a", row_error("the record is too large")), dead_letter(1, "a", Cause::Parked)]
}

#[test]
#[ignore = "slow: extends damaged_entry_is_reported_blocks_only_its_key_and_can_be_dropped"]
fn damaged_column_is_named_and_the_entry_can_be_dropped() {
    let mut fixture = TableFixture::new("columns");
    for (change, effect) in CHANGES {
        fixture.with_damage(&failed_and_parked(), change);
        match effect {
            QueueUnknown(_) => assert!(fixture.start().is_err(), "{change}"),
            _ => assert_eq!(fixture.start(), Ok(vec![2]), "{change}: the parked entry supplies the key"),
        }
        fixture.dlq(&["list"]).assert_said(0, &[&wording::dead_letters(2)]);
        let damage = match effect {
            Harmless => None,
            Unsendable(column) | KeyUnknown(column) | QueueUnknown(column) => Some(*column),
        };
        let shown = fixture.dlq(&["show", "1"]);
        match damage {
            None => shown.assert_said(0, &["dlq entry:"]),
            Some(column) => shown
                .assert_said(11, &[&format!("[dlq_entry_damaged] … {column} … 1"), "walpost dlq drop --id 1 --yes"]),
        }
        let marked = fixture.marked(false);
        let reason = marked[0].fetched.clone().map(|fetched| fetched.unwrap_err());
        let named = damage.map(|column| format!("[dlq_entry_damaged] … {column}"));
        assert_eq!(reason.is_some(), named.is_some(), "{change}: {reason:?}");
        assert!(
            reason.map(|problem| problem.to_string()).unwrap_or_default().says(&named.unwrap_or_default()),
            "{change}"
        );
        fixture.drop_first(change);
        assert_eq!(fixture.start(), Ok(vec![1]), "{change}");
        assert_eq!(fixture.states(), "1 dropped, 2 replay", "{change}: the parked entry is marked automatically");
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn unknown_parking_key_prevents_a_start_until_the_entry_is_dropped() {
    let mut fixture = TableFixture::new("keyless");
    for (change, effect) in CHANGES {
        fixture.with_damage(&failed_and_parked()[..1], change);
        let (KeyUnknown(column) | QueueUnknown(column)) = effect else {
            assert_eq!(fixture.start(), Ok(vec![1]), "{change}");
            continue;
        };
        let expected = format!("[dlq_key_damaged] … 1 … {column}");
        assert!(fixture.start().is_err_and(|error| error.says(&expected)), "{change}");
        fixture.dlq(&["drop", "--id", "1", "--state", "replay", "--yes"]).assert_said(0, &[&wording::marked(1)]);
        // An entry that will never be sent does not park its key.
        assert_eq!(fixture.start(), Ok(vec![]), "{change}");
        assert_eq!(fixture.next(), [1], "{change}");
        fixture.conclude(1, Conclusion::Dropped);
        assert_eq!(fixture.states(), "1 dropped", "{change}");
    }
}
