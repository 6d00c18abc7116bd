//! Several relays share a checkpoint topic, so one relay's open transaction hides the checkpoints that others commit
//! after it. `tests/dead_letters/topic.rs` covers the same case for the DLQ topic.

use walpost_testkit::neighbour::OpenTransaction;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::shared_kafka;

use crate::support::exactly_once::{assert_exactly_once, rig};
use crate::support::rig::{LIMIT, eventually};

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn checkpoint_hidden_by_an_open_transaction_is_not_mistaken_for_an_older_one() {
    let rig = rig(shared_kafka(), "hidden");
    let relay = rig.start_streaming();
    let mut consumer = rig.consumer();
    rig.insert("b", 0, 1);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    let (topic, id) = (format!("checkpoint-{}", rig.database.name()), format!("neighbour-{}", rig.database.name()));
    let neighbour = OpenTransaction::begin(shared_kafka().bootstrap(), &id, &[&topic]).unwrap();
    // Events stay visible, and the slot advances to checkpoints that cannot be read yet.
    rig.insert("b", 1, 3);
    let written = rig.value("SELECT pg_current_wal_flush_lsn()");
    rig.insert("b", 4, 1);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    eventually("the slot to be confirmed", || rig.slot(&format!("confirmed_flush_lsn >= '{written}'")) == "t");
    relay.stop(LIMIT).unwrap().assert_success();

    let [shown, listed, adopted] =
        [&["checkpoint", "show"] as &[&str], &["repair"], &["repair", "--adopt-slot", "--yes"]]
            .map(|arguments| rig.walpost.begin(arguments).unwrap());
    let relay = rig.start();
    rig.insert("b", 5, 1);
    let blocked = "[topic_blocked_by_transaction]";
    for command in [shown, listed] {
        let ended = command.wait(LIMIT).unwrap();
        let output = format!("{}{}", ended.output, ended.log);
        assert!(output.says("[checkpoint_maybe_stale]") && output.says(blocked), "{output}");
    }
    // Adopting the slot on the basis of a stale checkpoint could duplicate or lose rows.
    adopted.wait(LIMIT).unwrap().assert_said(12, &[blocked]);
    let line = relay.wait_for_log(blocked, LIMIT).unwrap();
    assert!(line.says("[reconnecting]"), "{line}");
    neighbour.commit().unwrap();
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, shared_kafka());
}
