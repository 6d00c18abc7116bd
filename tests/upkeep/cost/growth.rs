//! Ten times as many partitions, tables, tenants or dead letters cost the server at most fifteen times as much.

use walpost_testkit::cost::{Cost, Grown, Shape, Work};
use walpost_testkit::ordinary::Role;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::rig::{LIMIT, WALPOST, eventually};

fn both_sizes(shape: Shape, size: u32) -> [Grown; 2] {
    [size, 10 * size].map(|size| Grown::build(&*WALPOST, shared_kafka(), shape, size).unwrap())
}

/// Returns the costs at both sizes, after the check that holds for all work.
#[track_caller]
fn costs(sizes: &[Grown; 2], cost_of: impl Fn(&Grown) -> Cost) -> (Cost, Cost) {
    let [small, large] = sizes.each_ref().map(cost_of);
    assert!(large.statements <= 15 * small.statements, "{small:?} {large:?}");
    assert!(large.buffers <= 15 * small.buffers, "{small:?} {large:?}");
    assert!(large.backend_bytes <= 150_000_000, "{large:?}");
    (small, large)
}

#[track_caller]
fn costs_of(sizes: &[Grown; 2], work: Work) -> (Cost, Cost) {
    costs(sizes, |grown| grown.cost_of(work).unwrap())
}

#[test]
#[ignore = "slow: creates many partitions"]
fn explain_and_a_batch_need_little_memory_beside_many_partitions() {
    let sizes = both_sizes(Shape::AdoptedPartitions, 20);
    for work in [Work::Explain, Work::Replay, Work::Prune] {
        let (small, large) = costs_of(&sizes, work);
        assert!(large.backend_bytes <= 3 * small.backend_bytes, "{work}: {small:?} {large:?}");
    }
}

#[test]
#[ignore = "slow: creates many partitions"]
fn poll_mode_stays_within_the_bounds_beside_many_partitions() {
    let shape = Shape::PolledAdoptedPartitions;
    let sizes = both_sizes(shape, 40);
    for work in Work::all_of(shape) {
        let (small, large) = costs_of(&sizes, work);
        println!("{work}: {small:?} {large:?}");
    }
}

#[test]
#[ignore = "slow: watches an idle relay"]
fn other_published_tables_cost_an_idle_relay_nothing() {
    let mut shapes = vec![Shape::ListedTables];
    if shared_postgres().value("postgres", "SELECT current_setting('server_version_num')::int >= 150000").unwrap()
        == "t"
    {
        shapes.push(Shape::TablesInSchema);
    }
    for shape in shapes {
        let sizes = both_sizes(shape, 40);
        let (small, large) = costs_of(&sizes, Work::Idle);
        // A period can have one more check than another.
        assert!(large.buffers <= 3 * small.buffers, "{shape}: {small:?} {large:?}");
        costs_of(&sizes, Work::Check);
    }
}

#[test]
#[ignore = "slow: creates many tenants"]
fn explain_and_an_idle_relay_send_no_statement_for_each_tenant() {
    for shape in [Shape::Tenants, Shape::Sections] {
        let sizes = both_sizes(shape, 15);
        let unknown = "explain --id 00000000-0000-0000-0000-000000000000";
        for (small, large) in [
            costs_of(&sizes, Work::Explain),
            costs(&sizes, |grown| grown.command(unknown, "no row has this id").unwrap()),
            costs_of(&sizes, Work::Idle),
        ] {
            assert!(large.statements < small.statements + 100, "{shape}: {small:?} {large:?}");
        }
        costs_of(&sizes, Work::Replay);
        sizes[0].command("replay --since 1h", "tenant_1.outbox (and 14 more): ordered by").unwrap();
        if shape == Shape::Tenants {
            for line in ["explain --key sought", "replay --since 1h"] {
                sizes[0].command(line, "no proof of delivery for the tables of a table_pattern").unwrap();
            }
        }
    }
}

#[test]
#[ignore = "slow: stores many dead letters"]
fn the_dlq_is_read_once_however_many_entries_a_command_concerns() {
    let sizes = both_sizes(Shape::DeadLetters, 500);
    costs(&sizes, |grown| grown.command("dlq drop --all", "dry run").unwrap());

    let shop = &sizes[0].metered.shop;
    let parked = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
                  SELECT 'not a topic', 'failed-1', 'Placed', '1' FROM generate_series(1, 300)";
    shop.sql(Role::Administrator, parked).unwrap();
    let relay = shop.start_instance().unwrap();
    eventually("the parked rows", || {
        shop.value("SELECT count(*) FROM walpost.dead_letter WHERE cause = 'parked'").unwrap() == "300"
    });
    relay.stop(LIMIT).unwrap();
    let cost = sizes[0].command("explain --key failed-1", "parked").unwrap();
    assert!(cost.statements < 200, "{cost:?}");
}

#[test]
#[ignore = "slow: loads many rows"]
fn long_lists_of_unproven_rows_are_not_all_in_memory_at_once() {
    for (partitions, old_rows) in [(24, 150_000), (300, 2000)] {
        check_long_lists(partitions, old_rows);
    }
}

fn check_long_lists(partitions: u32, old_rows: u32) {
    let grown = Grown::build(&*WALPOST, shared_kafka(), Shape::AdoptedPartitions, partitions).unwrap();
    let unproven = 10 * (partitions - 2);
    // These are the ranges that version 0.5.0 stores for partitions with many old rows. Every row needs its list.
    let lengthen = format!(
        "UPDATE walpost.coverage_range
                    SET from_xid = 0, unproven_ids = unproven_ids || ARRAY(
                        SELECT hashtextextended(n || ' ' || id, 0) FROM generate_series(1, {old_rows}) AS n)"
    );
    grown.metered.shop.sql(Role::Administrator, &lengthen).unwrap();
    for cost in [
        grown.cost_of(Work::Explain).unwrap(),
        grown.command("replay --since 400d", "5003 events to resend").unwrap(),
        grown.command("prune --older-than published", &format!("keeping {unproven} rows")).unwrap(),
        grown.cost_of(Work::Prune).unwrap(),
    ] {
        assert!(cost.backend_bytes <= 150_000_000, "{cost:?}");
    }
    assert_eq!(grown.metered.shop.value("SELECT count(*) FROM outbox").unwrap(), (unproven + 3).to_string());
}
