//! Faults of a three-broker cluster. Each ends with all replicas in sync again.

use std::time::Instant;

use super::{Effect, LIMIT, Stops, observe_stall};
use crate::chaos::{Error, Fault, Run, Step};
use crate::clock::sleep_for;
use crate::cluster::{BROKERS, Partition, TRANSACTION_LOG, next_broker};
use crate::proxy::Direction;

/// The throughput of a slow broker's connections, in bytes per second.
const SLOW: u32 = 50_000;

/// Returns the partitions of the outbox topics.
fn outbox_partitions(run: &Run) -> Result<Vec<Partition>, Error> {
    let (topics, mut partitions) = (run.stage.topics(), run.stage.kafka.partitions(1)?);
    partitions.retain(|partition| topics.contains(&partition.topic));
    Ok(partitions)
}

/// Returns the broker that a step strikes: the transaction coordinator, or the leader of a random outbox partition.
fn target(run: &Run, step: &Step) -> Result<i32, Error> {
    let partition = if step.fault == Fault::ClusterCoordinator {
        run.stage.kafka.partitions(1)?.into_iter().find(|partition| partition.topic == TRANSACTION_LOG)
    } else {
        let partitions = outbox_partitions(run)?;
        partitions.get(step.dice as usize % partitions.len().max(1)).cloned()
    };
    let leader = partition.map(|partition| partition.leader).filter(|leader| *leader > 0);
    leader.ok_or_else(|| Error::Undone(format!("{} found no leader to strike", step.fault)))
}

/// Takes a broker away until the others lead all its partitions, and for the step's duration after that.
pub(super) fn replace_leader(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (id, pending) = (target(run, step)?, run.wait_for_pending_rows()?);
    let (delivered, since) = (run.counts().delivered, Instant::now());
    let broker = run.stage.kafka.broker(id);
    match step.fault {
        Fault::ClusterLeaderFreeze => broker.sigstop()?,
        Fault::ClusterCoordinator if step.dice.is_multiple_of(2) => drop(broker.stop(LIMIT)?),
        _ => broker.kill9()?,
    }
    run.stage
        .kafka
        .wait_for("new leaders", next_broker(id), LIMIT, |partition| ![id, -1].contains(&partition.leader))?;
    let (took, counts) = (since.elapsed().as_secs_f32(), run.counts());
    sleep_for(step.lasts);
    run.stage.kafka.heal()?;
    run.stage.kafka.wait_until_in_sync(LIMIT)?;
    let evidence =
        format!("broker {id} was replaced in {took:.1} s; {} rows delivered meanwhile", counts.delivered - delivered);
    Ok(Effect::new(true, pending.max(counts.pending()), evidence))
}

pub(super) fn roll(run: &mut Run) -> Result<Effect, Error> {
    let (pending, delivered) = (run.wait_for_pending_rows()?, run.counts().delivered);
    for id in 1..=BROKERS {
        run.stage.kafka.broker(id).restart()?;
        run.stage.kafka.wait_until_in_sync(LIMIT)?;
    }
    Ok(Effect::new(true, pending, format!("{} rows delivered meanwhile", run.counts().delivered - delivered)))
}

pub(super) fn stop_two(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (survivor, pending) = (target(run, step)?, run.wait_for_pending_rows()?);
    for id in (1..=BROKERS).filter(|id| *id != survivor) {
        run.stage.kafka.broker(id).stop(LIMIT)?;
    }
    run.stage.kafka.wait_for("one in-sync replica", survivor, LIMIT, |partition| partition.in_sync < 2)?;
    let stall = observe_stall(run, step.lasts, Stops::Wal);
    run.stage.kafka.heal()?;
    run.stage.kafka.wait_until_in_sync(LIMIT)?;
    let evidence = format!("only broker {survivor}; {} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(stall.delivered == 0, pending.max(stall.pending), evidence))
}

/// Removes each partition's leader from its replicas, and then adds that broker again, which has to copy the data.
pub(super) fn reassign(run: &mut Run) -> Result<Effect, Error> {
    let (before, pending) = (outbox_partitions(run)?, run.wait_for_pending_rows()?);
    for replicas in [2, 3] {
        let plan = |partition: &Partition| {
            let brokers = std::iter::successors(Some(partition.leader), |id| Some(next_broker(*id)));
            Partition { replicas: brokers.skip(1).take(replicas).collect(), ..partition.clone() }
        };
        run.stage.kafka.reassign(&before.iter().map(plan).collect::<Vec<_>>(), LIMIT)?;
    }
    let after = outbox_partitions(run)?;
    let has_same_leader = |old: &&Partition| {
        after.iter().any(|new| (&new.topic, new.number, new.leader) == (&old.topic, old.number, old.leader))
    };
    let moved = before.len() - before.iter().filter(has_same_leader).count();
    Ok(Effect::new(moved > 0, pending, format!("{moved} of {} partitions have a new leader", before.len())))
}

pub(super) fn slow_broker(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (id, before) = (target(run, step)?, run.counts());
    let proxy = run.stage.kafka.proxy(id);
    let bytes = proxy.bytes(Direction::ToServer);
    proxy.slow(SLOW);
    sleep_for(2 * step.lasts);
    let (bytes, after) = (proxy.bytes(Direction::ToServer) - bytes, run.counts());
    proxy.pass();
    let evidence =
        format!("broker {id} got {bytes} bytes; {} rows delivered meanwhile", after.delivered - before.delivered);
    Ok(Effect::new(bytes > 0, before.pending().max(after.pending()), evidence))
}
