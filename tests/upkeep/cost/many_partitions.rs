//! An outbox with many partitions is adopted and pruned like a plain one.

use std::time::Duration;

use walpost_testkit::delay::Delay;
use walpost_testkit::relay::Says as _;

use crate::support::events::{call, prune_published, stop};
use crate::support::rig::{Rig, eventually};

const PARTITIONS: u32 = 70;

/// Returns an outbox whose partitions each have an old row. `bounds` gives those of the partition with a number.
fn partitioned(label: &str, strategy: &str, bounds: impl Fn(u32) -> String) -> Rig {
    let mut rig = Rig::empty(label);
    rig.add_table("public.events", "events", &[]);
    let mut script = format!(
        "CREATE TABLE events (id uuid DEFAULT gen_random_uuid(), aggregateid text, payload text, part int,
                              created_at timestamptz DEFAULT now()) PARTITION BY {strategy} (part);"
    );
    for number in 0..PARTITIONS {
        script += &format!("CREATE TABLE events_{number} PARTITION OF events {};", bounds(number));
    }
    rig.sql(&script);
    add_to_each(&rig, "old", 1);
    rig
}

fn by_list(number: u32) -> String {
    if number == 0 { "DEFAULT".to_owned() } else { format!("FOR VALUES IN ({number})") }
}

fn add_to_each(rig: &Rig, key: &str, rows: u32) {
    let count = PARTITIONS * rows;
    rig.sql(&format!(
        "INSERT INTO events (aggregateid, part) SELECT '{key}', n % {PARTITIONS} FROM generate_series(1, {count}) AS n"
    ));
}

fn rows_by_key(rig: &Rig) -> String {
    rig.value(
        "SELECT string_agg(aggregateid || ' ' || count, ', ' ORDER BY aggregateid)
               FROM (SELECT aggregateid, count(*) FROM events GROUP BY 1) AS counts",
    )
}

#[test]
#[ignore = "slow: extends the_ranges_of_random_partitions_have_the_same_rows_as_with_a_branch_for_each"]
fn a_prune_removes_exactly_the_published_rows_of_any_partitioning() {
    let by_range = |number: u32| format!("FOR VALUES FROM ({number}) TO ({})", number + 1);
    let by_hash = |number: u32| format!("FOR VALUES WITH (MODULUS {PARTITIONS}, REMAINDER {number})");
    for mut rig in [
        partitioned("prune_list", "LIST", by_list),
        partitioned("prune_range", "RANGE", by_range),
        partitioned("prune_hash", "HASH", by_hash),
    ] {
        rig.configure(|config| config.set("retention", "batch_rows", "130"));
        rig.init();
        rig.sql("SET track_counts = off; UPDATE events SET payload = 'x' WHERE part % 2 = 0");
        add_to_each(&rig, "published", 3);
        rig.catch_up();
        add_to_each(&rig, "pending", 1);
        prune_published(&rig).assert_said(0, &["removed 210 rows", "70 rows: not proven"]);
        assert_eq!(rows_by_key(&rig), "old 70, pending 70");
    }
}

/// Connects over a link on which listing all partitions takes longer than a relay allows itself.
fn slow_link(rig: &mut Rig) -> Delay {
    let link = Delay::start().unwrap();
    link.set_upstream(rig.database.endpoint().port());
    link.set_round_trip(Duration::from_millis(100));
    rig.connect_to_port(link.address().port());
    link
}

const COMPLETE: &str = "SELECT count(DISTINCT leaf) FROM walpost.coverage_range WHERE is_complete";

#[test]
#[ignore = "slow: uses a slow link"]
fn init_lists_every_partition_however_long_that_takes() {
    let mut rig = partitioned("init_lists_all", "LIST", by_list);
    let _link = slow_link(&mut rig);
    rig.init();
    assert_eq!(rig.value(COMPLETE), PARTITIONS.to_string());
}

#[test]
#[ignore = "slow: uses a slow link"]
fn a_relay_that_lists_the_partitions_in_several_rounds_proves_all_new_rows() {
    let mut rig = partitioned("relay_lists_all", "LIST", by_list);
    rig.init();
    rig.sql("DELETE FROM walpost.coverage_range; DELETE FROM walpost.coverage");
    let link = slow_link(&mut rig);
    let relay = rig.start_streaming();
    eventually("a range for each partition", || {
        rig.value("SELECT count(DISTINCT leaf) FROM walpost.coverage_range") == PARTITIONS.to_string()
    });
    add_to_each(&rig, "published", 1);
    link.set_round_trip(Duration::ZERO);
    eventually("the remaining lists", || rig.value(COMPLETE) == PARTITIONS.to_string());
    call(&rig, "wait").assert_success();
    assert!(!relay.log().says("[rows_unproven]"), "{}", relay.log());
    stop(relay);
    prune_published(&rig).assert_said(0, &["removed 70 rows"]);
    assert_eq!(rows_by_key(&rig), "old 70");
}
