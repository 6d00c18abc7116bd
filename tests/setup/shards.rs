//! Several relays share one outbox through publication row filters, as `docs/scaling.md` describes.

use std::time::Duration;

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::relay::toml_string;

use crate::support::rig::{LIMIT, Rig};

/// Returns a shard's row filter from the page, so that the test covers the text that users copy.
fn filter(shard: usize) -> &'static str {
    let mut conditions =
        include_str!("../../docs/scaling.md").lines().filter_map(|line| line.trim().strip_prefix("WHERE "));
    conditions.nth(shard).unwrap()
}

/// Configures later commands for this shard. Returns the name of its slot and publication.
fn select_shard(rig: &mut Rig, shard: usize) -> String {
    let name = format!("{}_{shard}", rig.database.name());
    let quoted = toml_string(&name);
    rig.configure(|config| config.set("source", "slot", &quoted).set("source", "publication", &quoted));
    name
}

#[test]
fn two_shards_publish_every_row_once_when_one_starts_late() {
    let mut rig = Rig::with_tables("shards", &["public.outbox"]);
    for shard in 0..2 {
        let (name, filter) = (select_shard(&mut rig, shard), filter(shard));
        let options = "publish = 'insert', publish_via_partition_root = true";
        let created =
            rig.database.psql(&format!("CREATE PUBLICATION {name} FOR TABLE outbox WHERE {filter} WITH ({options})"));
        let has_filters = rig.value("SELECT current_setting('server_version_num')::int >= 150000") == "t";
        assert_eq!(created.is_ok(), has_filters, "{created:?}");
        if !has_filters {
            return;
        }
        rig.init();
    }
    let (first, second) = (filter(0), filter(1));
    let null_key_query = format!("SELECT {first} <> {second} FROM (SELECT NULL::text AS aggregateid) AS outbox");
    assert_eq!(rig.value(&null_key_query), "t", "a row with a NULL key must match exactly one shard");

    let early = rig.start_streaming();
    for key in 0..20 {
        rig.insert(&format!("early-{key}"), 0, 5);
    }
    let shard_rows = Truth::read(&rig.database.url(), &format!("{} WHERE {second}", rig.outboxes[0].truth())).unwrap();
    assert!((1..100).contains(&shard_rows.rows().count()), "each shard has some of the keys");
    rig.fatal_error(&rig.with_partitions(shard_rows)).assert_clean(Repeats::Forbidden);

    let running = rig.workload().pause(Duration::from_millis(5)).start();
    running.wait_for_more_rows(500, LIMIT).unwrap();
    select_shard(&mut rig, 0);
    let late = rig.start_streaming();
    running.wait_for_more_rows(500, LIMIT).unwrap();
    let _ = running.stop();
    rig.assert_delivered(Repeats::Forbidden);
    for relay in [early, late] {
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

#[test]
fn row_filters_accept_the_documented_hashes_for_other_key_types() {
    let rig = Rig::with_tables("shard_keys", &["public.outbox"]);
    let has_filters = rig.value("SELECT current_setting('server_version_num')::int >= 150000") == "t";
    for (kind, hash) in [("uuid", "coalesce(uuid_hash(key), 0)"), ("bigint", "coalesce(hashint8(key), 0)")] {
        assert!(include_str!("../../docs/scaling.md").contains(hash));
        let created = rig.database.psql(&format!(
            "CREATE TABLE by_{kind} (key {kind});
             CREATE PUBLICATION by_{kind} FOR TABLE by_{kind} WHERE (({hash} & 2147483647) % 2 = 0) WITH (publish = 'insert')"
        ));
        assert_eq!(created.is_ok(), has_filters, "{created:?}");
    }
}
