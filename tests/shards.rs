//! Several relays share one outbox by the row filters of their publications, as `docs/scaling.md` has it.

use std::time::Duration;

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::relay::toml_string;

use crate::rig::{LIMIT, Rig};

/// The condition of a shard, taken from the page, so that what is tested is what people copy.
fn filter(shard: usize) -> &'static str {
    let mut conditions =
        include_str!("../docs/scaling.md").lines().filter_map(|line| line.trim().strip_prefix("WHERE "));
    conditions.nth(shard).unwrap()
}

/// Has what is started from now on be the relay of this shard, and answers the name of its slot and publication.
fn turn_to(rig: &mut Rig, shard: usize) -> String {
    let name = format!("{}_{shard}", rig.database.name());
    let typed = toml_string(&name);
    rig.configure(|config| config.set("source", "slot", &typed).set("source", "publication", &typed));
    name
}

#[test]
fn two_shards_publish_every_row_once_and_each_key_in_order_though_one_starts_late() {
    let mut rig = Rig::with_tables("shards", &["public.outbox"]);
    for shard in 0..2 {
        let (name, filter) = (turn_to(&mut rig, shard), filter(shard));
        let options = "publish = 'insert', publish_via_partition_root = true";
        let made =
            rig.database.psql(&format!("CREATE PUBLICATION {name} FOR TABLE outbox WHERE {filter} WITH ({options})"));
        let has_filters = rig.value("SELECT current_setting('server_version_num')::int >= 150000") == "t";
        assert_eq!(made.is_ok(), has_filters, "{made:?}");
        if !has_filters {
            return;
        }
        rig.init();
    }
    let (first, second) = (filter(0), filter(1));
    let of_null = format!("SELECT {first} <> {second} FROM (SELECT NULL::text AS aggregateid) AS outbox");
    assert_eq!(rig.value(&of_null), "t", "a row without a key has its shard too");

    let early = rig.start_streaming();
    for key in 0..20 {
        rig.insert(&format!("early-{key}"), 0, 5);
    }
    let its_part = Truth::read(&rig.database.url(), &format!("{} WHERE {second}", rig.outboxes[0].truth())).unwrap();
    assert!((1..100).contains(&its_part.rows().count()), "each shard has some of the keys");
    rig.verdict(&rig.with_partitions(its_part)).assert_clean(Repeats::Forbidden);

    let running = rig.workload().pause(Duration::from_millis(5)).start();
    running.wait_for_more_rows(500, LIMIT).unwrap();
    turn_to(&mut rig, 0);
    let late = rig.start_streaming();
    running.wait_for_more_rows(500, LIMIT).unwrap();
    let _ = running.stop();
    rig.assert_delivered(Repeats::Forbidden);
    for relay in [early, late] {
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

#[test]
fn keys_of_other_types_have_hashes_that_a_row_filter_takes() {
    let rig = Rig::with_tables("shard_keys", &["public.outbox"]);
    let has_filters = rig.value("SELECT current_setting('server_version_num')::int >= 150000") == "t";
    for (kind, hash) in [("uuid", "coalesce(uuid_hash(key), 0)"), ("bigint", "coalesce(hashint8(key), 0)")] {
        assert!(include_str!("../docs/scaling.md").contains(hash));
        let made = rig.database.psql(&format!(
            "CREATE TABLE by_{kind} (key {kind});
             CREATE PUBLICATION by_{kind} FOR TABLE by_{kind} WHERE (({hash} & 2147483647) % 2 = 0) WITH (publish = 'insert')"
        ));
        assert_eq!(made.is_ok(), has_filters, "{made:?}");
    }
}
