//! Faults that kill, freeze, stop or restart processes.

use std::time::Duration;

use super::{Effect, LIMIT, Stall, Stops, observe_stall};
use crate::chaos::stage::{IN_FLIGHT, WAL_SENDER_TIMEOUT};
use crate::chaos::{Error, Fault, Run, Step};
use crate::checker::Window;
use crate::clock::{now_ms, sleep_for};
use crate::servers::{Identity, Signal, Stop};

/// How much longer than planned a freeze may last on a busy machine.
const SLACK: Duration = Duration::from_millis(500);
/// How many times to kill the relay in order to catch it with pending rows.
const ATTEMPTS: u32 = 8;

/// Kills the relay. The kill hits only if some rows committed before it are still missing after the topics have been
/// read to the end.
pub(super) fn kill_relay(run: &mut Run) -> Result<Effect, Error> {
    let mut pending = 0;
    for attempt in 1..=ATTEMPTS {
        run.supervisor.hold();
        run.wait_for_pending_rows()?;
        let committed = run.counts().committed;
        let exit = run.supervisor.kill("relay-kill")?;
        run.reader.read_to_end(LIMIT)?;
        pending = run.pending_of(committed);
        run.supervisor.release();
        run.supervisor.wait_until_running()?;
        if pending > 0 {
            let evidence =
                format!("attempt {attempt}: the relay {}; {pending} rows were not sent", describe_exit(exit.code));
            return Ok(Effect::new(exit.code.is_none(), pending, evidence));
        }
    }
    Ok(Effect::new(false, pending, format!("no rows were pending at any of {ATTEMPTS} kills")))
}

fn describe_exit(code: Option<i32>) -> String {
    code.map_or_else(|| "was killed".to_owned(), |code| format!("exited with code {code}"))
}

pub(super) fn freeze_relay(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (pid, pending) = (run.supervisor.pid(), run.wait_for_pending_rows()?);
    run.supervisor.signal(Signal::Stop)?;
    if step.lasts + SLACK >= WAL_SENDER_TIMEOUT {
        let (checkpoint_ms, crash_ms) = (run.supervisor.checkpoint_ms(), now_ms());
        let cause = step.fault.name().to_owned();
        run.freeze_windows.push(Window {
            cause,
            checkpoint_ms,
            crash_ms,
            until_ms: None,
            most: Some(IN_FLIGHT),
            count: 0,
        });
    }
    let stall = observe_stall(run, step.lasts, Stops::Everything);
    run.supervisor.signal(Signal::Continue)?;
    let evidence = format!("relay {pid:?}: {} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(stall.delivered == 0 && pid.is_some(), pending.max(stall.pending), evidence))
}

pub(super) fn stop_relay(run: &mut Run) -> Result<Effect, Error> {
    let (before, pending) = (run.supervisor.pid(), run.wait_for_pending_rows()?);
    let exit = run.supervisor.stop("relay-stop")?;
    run.supervisor.wait_until_running()?;
    let after = run.supervisor.pid();
    let evidence = format!("relay {before:?} exited with {:?}, then {after:?} started", exit.code);
    Ok(Effect::new(exit.code == Some(0) && before != after, pending, evidence))
}

pub(super) fn restart_broker(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (before, pending) = (pid_of(run.stage.kafka.broker(1).identity()), run.wait_for_pending_rows()?);
    match step.fault {
        Fault::BrokerKill => run.stage.kafka.broker(1).kill9()?,
        _ => drop(run.stage.kafka.broker(1).stop(LIMIT)?),
    }
    sleep_for(step.lasts);
    let pending = pending.max(run.counts().pending());
    run.stage.kafka.broker(1).start_again()?;
    let after = pid_of(run.stage.kafka.broker(1).identity());
    Ok(Effect::new(before != after, pending, format!("broker {before:?}, then {after:?}")))
}

fn pid_of(process: Option<Identity>) -> Option<u32> {
    process.map(Identity::pid)
}

pub(super) fn freeze_broker(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    run.stage.kafka.broker(1).sigstop()?;
    let stall = observe_stall(run, step.lasts, Stops::Everything);
    run.stage.kafka.broker(1).sigcont()?;
    let evidence = format!("{} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(stall.delivered == 0, stall.pending, evidence))
}

pub(super) fn kill_relay_of_frozen_broker(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    run.stage.kafka.broker(1).sigstop()?;
    let stall = observe_stall(run, step.lasts, Stops::Everything);
    run.supervisor.hold();
    let exit = run.supervisor.kill(step.fault.name());
    run.stage.kafka.broker(1).sigcont()?;
    let exit = exit?;
    run.supervisor.release();
    run.supervisor.wait_until_running()?;
    let evidence = format!(
        "the relay {}; {} rows committed, {} delivered",
        describe_exit(exit.code),
        stall.committed,
        stall.delivered
    );
    Ok(Effect::new(exit.code.is_none() && stall.delivered == 0, stall.pending, evidence))
}

pub(super) fn end_walsender(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (before, pending) = (run.stage.wait_for_walsender(None, LIMIT)?, run.wait_for_pending_rows()?);
    let interrupted = run.counts().interrupted;
    match step.fault {
        Fault::WalsenderKill => process(before)?.signal(Signal::Kill)?,
        Fault::WalsenderTerminate => run.sql(&format!("SELECT pg_terminate_backend({before})"))?,
        _ => run.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE datname = current_database() AND pid <> pg_backend_pid()",
        )?,
    }
    let after = run.stage.wait_for_walsender(Some(before), LIMIT)?;
    let interrupted = run.counts().interrupted - interrupted;
    Ok(Effect::new(true, pending, format!("walsender {before}, then {after}; {interrupted} transactions interrupted")))
}

fn process(pid: u32) -> Result<Identity, Error> {
    Identity::of(pid).ok_or_else(|| Error::Undone(format!("there is no process {pid}")))
}

pub(super) fn freeze_walsender(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let pid = run.stage.wait_for_walsender(None, LIMIT)?;
    let walsender = process(pid)?;
    let pending = run.wait_for_pending_rows()?;
    walsender.signal(Signal::Stop)?;
    let stall = observe_stall(run, step.lasts, Stops::Wal);
    walsender.signal(Signal::Continue)?;
    let evidence = format!("walsender {pid}: {} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(stall.delivered == 0, pending.max(stall.pending), evidence))
}

pub(super) fn freeze_postmaster(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let Some(postmaster) = run.stage.postgres.identity() else {
        return Ok(Effect::new(false, 0, "there is no postmaster".to_owned()));
    };
    let before = run.stage.wait_for_walsender(None, LIMIT)?;
    postmaster.signal(Signal::Stop)?;
    let ended = process(before).and_then(|walsender| walsender.signal(Signal::Terminate).map_err(Error::from));
    let stall = observe_stall(run, step.lasts, Stops::Wal);
    postmaster.signal(Signal::Continue)?;
    ended?;
    let after = run.stage.wait_for_walsender(Some(before), LIMIT)?;
    let Stall { committed, delivered, pending } = stall;
    let evidence = format!("walsender {before}, then {after}; {committed} rows committed, {delivered} delivered");
    Ok(Effect::new(delivered == 0, pending, evidence))
}

pub(super) fn freeze_postgres(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (walsender, pending) = (run.stage.wait_for_walsender(None, LIMIT)?, run.wait_for_pending_rows()?);
    run.stage.postgres.sigstop()?;
    let stall = observe_stall(run, step.lasts, Stops::Wal);
    let open = run.counts().open;
    run.stage.postgres.sigcont()?;
    let evidence = format!("walsender {walsender}; {open} transactions open, {} rows delivered", stall.delivered);
    Ok(Effect::new(stall.delivered == 0 && open > 0, pending, evidence))
}

pub(super) fn restart_postgres(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (before, pending) = (pid_of(run.stage.postgres.identity()), run.wait_for_pending_rows()?);
    let interrupted = run.counts().interrupted;
    match step.fault {
        Fault::PostmasterKill => run.stage.postgres.kill9_postmaster()?,
        Fault::PostgresKill => run.stage.postgres.kill9()?,
        Fault::PostgresImmediate => drop(run.stage.postgres.stop(Stop::Immediate, LIMIT)?),
        // The short timeout catches a relay that delays a fast shutdown, which would be a bug.
        _ => drop(run.stage.postgres.stop(Stop::Fast, Duration::from_secs(20))?),
    }
    sleep_for(step.lasts / 2);
    let interrupted = run.counts().interrupted - interrupted;
    run.stage.postgres.start_again()?;
    let after = pid_of(run.stage.postgres.identity());
    Ok(Effect::new(
        before != after,
        pending,
        format!("postmaster {before:?}, then {after:?}; {interrupted} transactions interrupted"),
    ))
}

pub(super) fn kill_relay_and_postgres(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let (before, pending) = (run.stage.postgres.identity(), run.wait_for_pending_rows()?);
    run.supervisor.hold();
    let exit = run.supervisor.kill(step.fault.name())?;
    run.stage.postgres.kill9()?;
    run.supervisor.release();
    run.supervisor.wait_until_running()?;
    sleep_for(step.lasts / 2);
    run.stage.postgres.start_again()?;
    let (before, after) = (pid_of(before), pid_of(run.stage.postgres.identity()));
    let evidence = format!("the relay {}; postmaster {before:?}, then {after:?}", describe_exit(exit.code));
    Ok(Effect::new(exit.code.is_none() && before != after, pending, evidence))
}

pub(super) fn pause_relay(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let pending = run.wait_for_pending_rows()?;
    run.stage.walpost.call(&["pause"])?.assert_success();
    let stall = observe_stall(run, step.lasts, Stops::Everything);
    run.stage.walpost.call(&["resume"])?.assert_success();
    let evidence = format!("{} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(stall.delivered == 0, pending.max(stall.pending), evidence))
}
