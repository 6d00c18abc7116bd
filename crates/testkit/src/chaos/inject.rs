//! Injects each fault and collects evidence that it hit.
//!
//! A fault hits if it has its intended effect while events are in flight. The effect may be a new PID, a closed
//! connection or a pause in deliveries. Events are in flight if rows are committed but not yet read from their topic,
//! or if the fault interrupts transactions.

mod checkpoint;
mod cluster;
mod network;
mod processes;

use std::time::Duration;

use super::{Error, Fault, Run, Step, Store};
use crate::clock::{now_ms, sleep_for};

/// A timeout that no step reaches on a healthy machine, even a busy one.
pub(super) const LIMIT: Duration = Duration::from_secs(90);
/// How long deliveries that were in flight at the start of a fault may take to arrive.
const DRAIN_TIME: Duration = Duration::from_millis(400);

/// The observed effect of a fault.
#[derive(Clone, Debug)]
pub(super) struct Effect {
    /// Whether the fault had its intended effect.
    pub(super) succeeded: bool,
    /// The observations that show it.
    pub(super) evidence: String,
    /// The number of rows that were committed but not delivered during the fault.
    pub(super) pending: i64,
}

impl Effect {
    fn new(succeeded: bool, pending: i64, evidence: String) -> Self {
        Self { succeeded, evidence, pending }
    }
}

/// Injects the step's fault and heals it.
pub(super) fn inject(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    match step.fault {
        Fault::RelayKill => processes::kill_relay(run),
        Fault::RelayFreeze => processes::freeze_relay(run, step),
        Fault::RelayStop => processes::stop_relay(run),
        Fault::RelayPause => processes::pause_relay(run, step),
        Fault::BrokerKill | Fault::BrokerRestart => processes::restart_broker(run, step),
        Fault::BrokerFreeze => processes::freeze_broker(run, step),
        Fault::BrokerFreezeRelayKill => processes::kill_relay_of_frozen_broker(run, step),
        Fault::WalsenderKill | Fault::WalsenderTerminate | Fault::SessionsTerminate => {
            processes::end_walsender(run, step)
        }
        Fault::WalsenderFreeze => processes::freeze_walsender(run, step),
        Fault::PostmasterFreeze => processes::freeze_postmaster(run, step),
        Fault::PostgresFreeze => processes::freeze_postgres(run, step),
        Fault::PostmasterKill | Fault::PostgresKill | Fault::PostgresImmediate | Fault::PostgresFast => {
            processes::restart_postgres(run, step)
        }
        Fault::PostgresKillRelayKill => processes::kill_relay_and_postgres(run, step),
        Fault::SourceCut | Fault::BrokerCut => network::cut(run, step),
        Fault::SourceStall | Fault::BrokerStall => network::stall(run, step),
        Fault::SourceSlow | Fault::BrokerSlow => network::slow(run, step),
        Fault::SourceHalfOpen | Fault::BrokerHalfOpen => network::half_open(run, step),
        Fault::SourceRefuse | Fault::BrokerRefuse => network::refuse(run, step),
        Fault::AcksLost => network::lose_acks(run, step),
        Fault::AcksLostRelayKill => network::lose_acks_and_kill_relay(run, step),
        Fault::LateCommitRequest => network::delay_commit(run),
        Fault::ClusterLeaderKill | Fault::ClusterLeaderFreeze | Fault::ClusterCoordinator => {
            cluster::replace_leader(run, step)
        }
        Fault::ClusterRollingRestart => cluster::roll(run),
        Fault::ClusterReplicas => cluster::stop_two(run, step),
        Fault::ClusterReassignment => cluster::reassign(run),
        Fault::ClusterSlowBroker => cluster::slow_broker(run, step),
        Fault::CheckpointFullRelayKill => checkpoint::fill_and_kill_relay(run, step),
        Fault::CheckpointFull | Fault::CheckpointReadOnly => checkpoint::deny_writing(run, step),
        Fault::CheckpointCorrupt | Fault::CheckpointTruncated | Fault::CheckpointForeign => {
            checkpoint::damage(run, step)
        }
    }
}

/// The deliveries that a fault stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stops {
    /// Only the WAL stream stops. Earlier commits may keep arriving for a long time, because the relay sends records
    /// one at a time after a bad row.
    Wal,
    /// All deliveries stop.
    Everything,
}

/// Row counts for a period in which a fault should have stopped deliveries.
struct Stall {
    committed: u64,
    delivered: usize,
    pending: i64,
}

/// Waits for the duration of a fault, and counts the deliveries that the fault should have stopped.
fn observe_stall(run: &Run, lasts: Duration, stops: Stops) -> Stall {
    let before = run.counts();
    // The records of a Kafka transaction become visible only when it commits, so allow them more time. This lengthens
    // the fault.
    let drain = if run.stage.store == Store::Kafka { 3 * DRAIN_TIME } else { DRAIN_TIME.min(lasts) };
    sleep_for(drain);
    run.reader.census().count_since(now_ms());
    let begun = run.counts();
    sleep_for(lasts.saturating_sub(DRAIN_TIME));
    let (ended, since) = (run.counts(), run.reader.census().since());
    let delivered = match stops {
        Stops::Wal => since,
        Stops::Everything => ended.delivered - begun.delivered,
    };
    Stall { committed: ended.committed - before.committed, delivered, pending: before.pending().max(ended.pending()) }
}
