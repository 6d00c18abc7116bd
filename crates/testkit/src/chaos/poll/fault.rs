//! The faults of a poll-mode run, and their injection.

use std::time::Duration;

use super::relays::RELAYS;
use super::writers::batch;
use super::{Error, LIMIT, Run};
use crate::chaos::Step;
use crate::chaos::fault::faults;
use crate::clock::sleep_for;
use crate::servers::Stop;
use crate::workload::connection::{block_on, connect};

/// The number of rows that are committed just before a fault, so that the relays are busy when it hits.
const BURST_ROWS: u32 = 1_500;
/// The number of rows in a long transaction.
const LATE_ROWS: u32 = 96;
/// How long the relays get to send rows to a frozen broker.
const SEND_TIME: Duration = Duration::from_millis(500);

faults! {
    RelayKill = "relay-kill", "kill -9 a relay, and restart it at once or after the others have taken its leases";
    RelayFreeze = "relay-freeze", "SIGSTOP a relay until the others have taken its leases, then SIGCONT";
    RelayStop = "relay-stop", "SIGTERM a relay, which must exit with code 0, then restart it";
    RelayPause = "relay-pause", "pause the relays while they work, then resume them";
    BrokerKill = "broker-kill", "kill -9 the broker, then restart it with its data";
    BrokerFreeze = "broker-freeze", "SIGSTOP the broker, then SIGCONT";
    BrokerRestart = "broker-restart", "stop the broker cleanly, then restart it with its data";
    BrokerFreezeRelayKill = "broker-freeze+relay-kill", "like relay-kill, while the relay waits for a frozen broker";
    BrokerFreezeRelayFreeze = "broker-freeze+relay-freeze",
        "like relay-freeze, while the relay waits for a frozen broker";
    PostgresKill = "postgres-kill", "kill -9 all PostgreSQL processes, then restart PostgreSQL";
    PostgresFast = "postgres-fast", "shut PostgreSQL down in fast mode, then restart it";
    LateCommit = "late-commit", "keep a transaction open until later rows are published, then commit it";
    LateRollback = "late-rollback", "keep a transaction open until later rows are published, then roll it back";
}

/// Injects a fault and heals it. Returns a description of what happened.
pub(super) fn inject(run: &mut Run, step: Step<Fault>) -> Result<String, Error> {
    match step.fault {
        Fault::RelayKill | Fault::RelayFreeze | Fault::RelayStop => disturb_relay(run, step, false),
        Fault::BrokerFreezeRelayKill | Fault::BrokerFreezeRelayFreeze => disturb_relay(run, step, true),
        Fault::RelayPause => pause(run, step),
        Fault::BrokerKill => outage(run, step, |run| run.stage.kafka.kill9()),
        Fault::BrokerFreeze => outage(run, step, |run| run.stage.kafka.sigstop()),
        Fault::BrokerRestart => outage(run, step, |run| run.stage.kafka.stop(LIMIT).map(drop)),
        Fault::PostgresKill => outage(run, step, |run| run.stage.postgres.kill9()),
        Fault::PostgresFast => outage(run, step, |run| run.stage.postgres.stop(Stop::Fast, LIMIT).map(drop)),
        Fault::LateCommit => long_transaction(run, step, "COMMIT"),
        Fault::LateRollback => long_transaction(run, step, "ROLLBACK"),
    }
}

/// Commits a burst of rows, and waits a random moment while the relays work on them.
fn burst(run: &Run, step: Step<Fault>) -> Result<(), Error> {
    run.stage.sql(&batch("burst", BURST_ROWS))?;
    std::thread::sleep(Duration::from_millis(u64::from(step.dice / 100 % 40)));
    Ok(())
}

fn pause(run: &Run, step: Step<Fault>) -> Result<String, Error> {
    burst(run, step)?;
    run.stage.direct.call(&["pause"])?.assert_success();
    sleep_for(step.lasts);
    run.stage.direct.call(&["resume"])?.assert_success();
    Ok("paused and resumed".to_owned())
}

/// Kills, freezes or stops one relay. With a frozen broker, that relay is certain to have rows in flight.
fn disturb_relay(run: &mut Run, step: Step<Fault>, freezes_broker: bool) -> Result<String, Error> {
    let number = step.dice as usize % RELAYS;
    burst(run, step)?;
    if freezes_broker {
        run.stage.kafka.sigstop()?;
        sleep_for(SEND_TIME);
    }
    let is_freeze = matches!(step.fault, Fault::RelayFreeze | Fault::BrokerFreezeRelayFreeze);
    match step.fault {
        _ if is_freeze => run.relays.get(number)?.sigstop()?,
        Fault::RelayStop => run.relays.stop(number)?,
        _ => run.relays.kill9(number)?,
    }
    run.stage.kafka.sigcont()?;
    let awaits_takeover = is_freeze || step.dice.is_multiple_of(2);
    if awaits_takeover {
        run.stage.wait_for_owners(RELAYS - 1)?;
    }
    if is_freeze {
        // The new owners publish later rows of the same keys before the old owner wakes up.
        sleep_for(step.lasts / 2);
        run.relays.get(number)?.sigcont()?;
    } else {
        run.relays.start_one(number)?;
    }
    Ok(format!("relay {number} was back {}", if awaits_takeover { "after the takeover" } else { "at once" }))
}

/// Takes a server down for the step's duration.
fn outage(
    run: &mut Run,
    step: Step<Fault>,
    take_down: impl FnOnce(&mut Run) -> crate::servers::Result<()>,
) -> Result<String, Error> {
    burst(run, step)?;
    take_down(run)?;
    sleep_for(step.lasts);
    run.stage.heal()?;
    Ok(format!("down for {:.1} s", step.lasts.as_secs_f32()))
}

/// Keeps a transaction open while the relays publish rows with higher ids, and ends it with `end`. More rows with the
/// same keys follow at once, and must not overtake it.
fn long_transaction(run: &Run, step: Step<Fault>, end: &str) -> Result<String, Error> {
    let failed = |error: tokio_postgres::Error| Error::Undone(format!("the long transaction failed: {error:?}"));
    let rows = batch("late", LATE_ROWS);
    block_on(async {
        let client = connect(&run.stage.url()).await.map_err(failed)?;
        client.batch_execute(&format!("BEGIN; {rows}")).await.map_err(failed)?;
        burst(run, step)?;
        sleep_for(step.lasts * 2);
        run.stage.wait_for_backlog(run.passed_id)?;
        client.batch_execute(&format!("{end}; {rows}")).await.map_err(failed)
    })?;
    Ok(format!("{LATE_ROWS} rows were uncommitted for at least {:.1} s", (step.lasts * 2).as_secs_f32()))
}
