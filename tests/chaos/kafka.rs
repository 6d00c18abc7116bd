//! Short runs of `cargo xtask chaos`, with at-least-once delivery, with exactly-once delivery, and in poll mode.
//!
//! Each listed fault is injected once. Meanwhile, bad rows are dead-lettered and then replayed or dropped. The rounds
//! of operations have fixed seeds, whose plans `cargo xtask chaos --operations --list --seed S --rounds 1` prints.

use std::time::Duration;

use walpost_testkit::chaos::{Fault, Options, Outcome, PAUSE, Schedule, Step, Store, failover, operations, poll, run};
use walpost_testkit::checker::Repeats;
use walpost_testkit::proxy::Cut;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::cpus::reserve_cpu;
use crate::support::rig::{Rig, WALPOST, breakable_kafka, eventually};

/// One fault for each process and each proxy, including faults that cause duplicates.
const FAULTS: [Fault; 9] = [
    Fault::RelayKill,
    Fault::WalsenderKill,
    Fault::SourceCut,
    Fault::AcksLostRelayKill,
    Fault::PostgresFreeze,
    Fault::BrokerFreeze,
    Fault::PostgresImmediate,
    Fault::RelayPause,
    Fault::RelayStop,
];

/// The faults that leave a Kafka transaction open, commit it without an acknowledgement, or try to commit it early.
const EXACTLY_ONCE_FAULTS: [Fault; 6] = [
    Fault::RelayKill,
    Fault::AcksLostRelayKill,
    Fault::LateCommitRequest,
    Fault::BrokerFreeze,
    Fault::RelayPause,
    Fault::RelayStop,
];

/// Injects the faults in order. Asserts that the run passes, and that it exercised every fault, rollbacks and the DLQ.
#[track_caller]
fn assert_run_passes(faults: &[Fault], store: Store, repeats: Repeats, pause: Duration) -> Outcome {
    reserve_cpu();
    let is_cluster = faults.iter().any(|fault| fault.needs_cluster());
    let options = Options { program: WALPOST.as_str().into(), seed: 1, store, is_cluster, repeats, pause };
    let step = |(number, fault): (u32, &Fault)| {
        let (pause, lasts) = (Duration::from_millis(100), Duration::from_millis(900));
        Step { number, fault: *fault, pause, lasts, dice: 40_000 }
    };
    // The limit is generous, so that a busy machine skips no step.
    let limit = Duration::from_secs(600);
    let outcome = run(&options, (1..).zip(faults).map(step), limit, |event| println!("{event}")).unwrap();
    assert!(outcome.is_good(), "{outcome}");
    assert_eq!(outcome.acts.iter().filter(|act| act.is_hit).count(), faults.len());
    assert!(outcome.writers.rolled_back_rows > 0);
    assert!(outcome.deeds.replays > 0 && outcome.deeds.drops > 0, "{outcome}");
    assert!(outcome.has_looked_after_letters(), "{outcome}");
    outcome
}

#[test]
#[ignore = "slow: a minute of faults under load"]
fn at_least_once_loses_nothing_and_duplicates_only_after_crashes() {
    let outcome = assert_run_passes(&FAULTS, Store::Postgres, Repeats::Allowed, PAUSE);
    assert!(outcome.misfits.iter().all(|(_, count)| *count > 0), "{outcome}");
    assert!(outcome.repeats > 0, "no kill caused a duplicate, so the run proves nothing: {outcome}");
}

#[test]
#[ignore = "slow: a minute of faults under load"]
fn exactly_once_has_no_losses_or_duplicates() {
    // A debug build cannot keep up with a higher write rate, and the run would wait for it before each fault.
    let outcome = assert_run_passes(&EXACTLY_ONCE_FAULTS, Store::Kafka, Repeats::Forbidden, 8 * PAUSE);
    assert_eq!(outcome.repeats, 0, "{outcome}");
}

#[test]
#[ignore = "slow: starts a cluster of three brokers"]
fn exactly_once_survives_leader_and_coordinator_changes() {
    let faults = [Fault::ClusterLeaderKill, Fault::ClusterCoordinator];
    assert_run_passes(&faults, Store::Kafka, Repeats::Forbidden, 25 * PAUSE);
}

#[test]
#[ignore = "slow: starts a cluster of three brokers"]
fn several_clients_survive_a_killed_leader_and_a_killed_relay() {
    assert_run_passes(&[Fault::ClusterLeaderKill, Fault::RelayKill], Store::Postgres, Repeats::Allowed, 8 * PAUSE);
}

#[test]
#[ignore = "slow: a minute of faults under load"]
fn three_polling_relays_lose_nothing_and_keep_order() {
    reserve_cpu();
    let faults = [
        poll::Fault::BrokerFreezeRelayKill,
        poll::Fault::BrokerFreezeRelayFreeze,
        poll::Fault::RelayStop,
        poll::Fault::LateCommit,
        poll::Fault::PostgresKill,
        poll::Fault::BrokerRestart,
        poll::Fault::RelayPause,
    ];
    let options = poll::Options { program: WALPOST.as_str().into(), seed: 1, pause: 4 * poll::PAUSE };
    let (pause, lasts) = (Duration::from_millis(100), Duration::from_millis(900));
    // The dice select each relay in turn.
    let steps = (1..).zip(faults).map(|(number, fault)| Step { number, fault, pause, lasts, dice: number });
    let outcome = poll::run(&options, steps, Duration::from_secs(600), |event| println!("{event}")).unwrap();
    assert!(outcome.is_good(), "{outcome}");
    assert_eq!(outcome.injections.len(), faults.len());
    assert!(outcome.duplicates > 0, "no fault hit rows in flight, so the run proves little: {outcome}");
}

/// The chaos checker allows duplicates by the proxy's count, so that count must be right against a real broker.
#[test]
#[ignore = "slow: starts a broker of its own"]
fn the_proxy_counts_the_records_that_a_refusal_leaves_unacknowledged() {
    let kafka = breakable_kafka();
    let network = kafka.network();
    network.listen_to_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "abandoned", &["public.outbox"]);
    rig.connect_through_proxy(&kafka);
    let _relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.assert_delivered(Repeats::Forbidden);
    let (earlier, withheld) = (network.abandoned().len(), network.kept_back());
    network.mute();
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), \
             'order', 'key', 'Large', jsonb_agg(md5(n::text)), 1 FROM generate_series(1, 500) AS n",
    );
    eventually("a withheld acknowledgement", || network.kept_back().since(&withheld).count() > 0);
    // The broker has written the record, and will refuse the retry.
    rig.limit_records(5_000);
    network.cut(Cut::Reset);
    network.pass();
    eventually("the refusal", || network.abandoned().len() > earlier);
    let records: Vec<usize> = network.abandoned()[earlier..].iter().map(|abandoned| abandoned.records).collect();
    assert_eq!(records, [1]);
}

#[test]
#[ignore = "slow: starts a Patroni cluster on two versions of PostgreSQL"]
fn patroni_failovers_lose_nothing_and_keep_order() {
    reserve_cpu();
    let faults = [failover::Fault::Switchover, failover::Fault::LaggingKill];
    for major in failover::VERSIONS {
        let steps = Schedule::of_seed(1, &faults).take(faults.len());
        let outcome = failover::run(WALPOST.as_str().as_ref(), major, steps, |event| println!("{event}")).unwrap();
        assert!(outcome.is_good(), "PostgreSQL {major}: {outcome}\n{}", outcome.logs.join("\n\n"));
    }
}

/// Runs one round of operations, and asserts that it finishes and breaks no rule.
#[track_caller]
fn assert_round_passes(seed: u64) {
    reserve_cpu();
    let program = WALPOST.as_str().into();
    let options = operations::Options { program, postgres: None, kafka: shared_kafka().clone(), jobs: 1 };
    let summary = operations::run(&options, [seed].into_iter(), Duration::MAX, |report| println!("{report}")).unwrap();
    assert!(summary.is_good(), "{summary}");
}

#[test]
#[ignore = "slow: extends operations_with_an_erasure_and_renamed_tenants"]
fn operations_with_a_backfill_a_migration_and_a_fill() {
    assert_round_passes(43);
}

#[test]
fn operations_with_an_erasure_and_renamed_tenants() {
    assert_round_passes(148);
}

#[test]
#[ignore = "slow: extends operations_with_an_erasure_and_renamed_tenants"]
fn operations_in_poll_mode_with_a_failover_and_a_changed_sink() {
    assert_round_passes(18);
}

#[test]
#[ignore = "slow: extends operations_with_an_erasure_and_renamed_tenants"]
fn operations_with_a_replay_after_a_crash() {
    assert_round_passes(146);
}

#[test]
#[ignore = "slow: extends operations_with_an_erasure_and_renamed_tenants"]
fn operations_with_a_move_by_logical_replication() {
    assert_round_passes(281);
}

#[test]
#[ignore = "slow: replaces many instances, and waits for missing topics"]
fn routine_changes_in_wal_mode() {
    assert_round_passes(14);
}

#[test]
#[ignore = "slow: replaces many instances, and waits for missing topics"]
fn routine_changes_in_poll_mode() {
    assert_round_passes(30);
}
