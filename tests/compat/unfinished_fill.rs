//! The relay repeats an automatic fill during which a release was killed.

use serde::{Deserialize, Serialize};

use super::relocation::{catch_up, drop_slot, dump, ids_of, insert, restore, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::rig::{LIMIT, Rig};

const FILE: &str = "unfinished_fill.json";

/// The number of rows in the gap. The killed fill sends one a second.
const GAP_ROWS: u32 = 50;

/// The fill's entry names the checkpoint, and its new slot is ahead of that.
const MOVE_FILL: &str = "
UPDATE walpost.history
SET progress = jsonb_set(progress, '{position}', (SELECT to_jsonb(position::text) FROM walpost.checkpoint), false);
SELECT pg_replication_slot_advance('compat', pg_current_wal_flush_lsn())";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox, the publication and the schema `walpost`.
    database: Vec<String>,
}

fn fill_by_itself(rig: &mut Rig) {
    rig.configure(|config| config.set("source", "on_slot_lost", r#""fill""#));
    rig.configure(|config| config.outbox_key("time_column", r#""created_at""#));
}

fn record() -> Fixture {
    let mut rig = rig_with_outbox();
    fill_by_itself(&mut rig);
    rig.init();
    insert(&rig, "before_gap", 1);
    assert_eq!(catch_up(&rig), [1]);
    drop_slot(&rig);
    insert(&rig, "in_gap", GAP_ROWS);
    rig.configure(|config| config.set("limits", "events_per_second", "1"));
    let relay = rig.start();
    relay.wait_for_output(1, LIMIT).unwrap();
    relay.kill9().unwrap();
    Fixture { database: dump(&rig) }
}

fn assert_fill_is_repeated(fixture: &Fixture) {
    let mut rig = restore(&fixture.database);
    assert_eq!(rig.value("SELECT operation FROM walpost.history WHERE finished_at IS NULL"), "fill");
    rig.sql(MOVE_FILL);
    fill_by_itself(&mut rig);
    // Without the entry, the relay would refuse a slot that is ahead.
    let ended = rig.run_until_now();
    ended.assert_said(0, &["[fill_automatic] … slot-ahead", "[fill_finished]"]);
    assert_eq!(ids_of(&ended), Vec::from_iter(2..=GAP_ROWS + 1));
}

#[test]
fn a_released_unfinished_fill_is_repeated() {
    fixtures(FILE).iter().for_each(assert_fill_is_repeated);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn an_unfinished_fill_recorded_from_this_build_is_repeated() {
    let fixture = record();
    save_json(FILE, &fixture);
    assert_fill_is_repeated(&fixture);
}
