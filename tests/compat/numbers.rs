//! The numbers of a release's events continue, with its `walpost.enqueue` and with the one that replaces it.

use super::polling::empty_rig;
use super::{dump, fixtures, save_json};
use crate::support::rig::Rig;

/// Writes an event of this aggregate, and returns its number.
fn next_number(rig: &Rig, aggregate: &str) -> String {
    let id = rig.value(&format!("SELECT walpost.enqueue('order', '{aggregate}', 'Changed', '1', numbered => true)"));
    rig.value(&format!("SELECT headers->>'sequence' FROM outbox WHERE message_id = '{id}'"))
}

/// Returns a dump whose outbox is empty, so that only `walpost.sequence` has the numbers.
fn record() -> Vec<String> {
    let rig = empty_rig();
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    assert_eq!(["a", "a", "é"].map(|aggregate| next_number(&rig, aggregate)), ["1", "2", "1"]);
    rig.sql("SET walpost.delete_unsent = on; DELETE FROM outbox");
    dump(&rig, &[])
}

fn assert_continues(database: &[String]) {
    let rig = empty_rig();
    rig.sql(&database.join("\n"));
    assert_eq!(next_number(&rig, "a"), "3");
    rig.call(&["init", "--with-enqueue"]).assert_success();
    assert_eq!(["a", "é", "new"].map(|aggregate| next_number(&rig, aggregate)), ["4", "2", "1"]);
}

#[test]
fn released_numbers_continue() {
    for database in fixtures::<Vec<String>>("numbers.json") {
        assert_continues(&database);
    }
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn numbers_recorded_from_this_build_continue() {
    let database = record();
    save_json("numbers.json", &database);
    assert_continues(&database);
}
