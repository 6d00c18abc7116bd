//! Faults that make the checkpoint file unwritable or damage it.

use std::fs;

use super::{Effect, LIMIT};
use crate::chaos::{Error, Fault, Run, Step};
use crate::clock::{now_ms, sleep_for};
use crate::servers::wait_until;

/// Makes the checkpoint disk full or read-only. The relay must keep publishing while the checkpoint cannot advance.
pub(super) fn deny_writing(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let Some(disk) = &run.stage.disk else {
        return Ok(Effect::new(false, 0, "the checkpoint has no separate disk".to_owned()));
    };
    run.supervisor.set_store_unwritable(true);
    let is_full = step.fault == Fault::CheckpointFull;
    if is_full {
        disk.fill()?;
    } else {
        disk.make_read_only()?;
    }
    let before = run.counts();
    let original = fs::read(run.stage.checkpoint()).ok();
    sleep_for(step.lasts + std::time::Duration::from_secs(1));
    let after = run.counts();
    let is_unchanged = original == fs::read(run.stage.checkpoint()).ok();
    if is_full {
        disk.empty()?;
    } else {
        disk.make_writable()?;
    }
    run.supervisor.set_store_unwritable(false);
    let delivered = after.delivered - before.delivered;
    let evidence = format!("checkpoint unchanged: {is_unchanged}; {delivered} rows delivered meanwhile");
    Ok(Effect::new(is_unchanged && delivered > 0, before.pending().max(after.pending()), evidence))
}

/// Fills the checkpoint disk, then kills and restarts the relay. Nothing published in the meantime is checkpointed,
/// however much it is, and the new process has no space to write its claim.
pub(super) fn fill_and_kill_relay(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let Some(disk) = &run.stage.disk else {
        return Ok(Effect::new(false, 0, "the checkpoint has no separate disk".to_owned()));
    };
    run.supervisor.set_store_unwritable(true);
    disk.fill()?;
    let original = fs::read(run.stage.checkpoint()).ok();
    let delivered = run.counts().delivered;
    sleep_for(step.lasts / 2);
    let (pending, delivered) = (run.wait_for_pending_rows()?, run.counts().delivered - delivered);
    let exit = run.supervisor.kill(step.fault.name())?;
    run.supervisor.wait_until_running()?;
    sleep_for(step.lasts / 2);
    let is_unchanged = original == fs::read(run.stage.checkpoint()).ok();
    disk.empty()?;
    run.supervisor.set_store_unwritable(false);
    let evidence = format!("checkpoint unchanged: {is_unchanged}; {delivered} rows delivered before the kill");
    Ok(Effect::new(is_unchanged && delivered > 0 && exit.code.is_none(), pending, evidence))
}

/// Kills the relay and damages the checkpoint file. Until the file is restored, the relay must refuse to start, with an
/// exit code on which a supervisor does not restart it.
pub(super) fn damage(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let path = run.stage.checkpoint();
    let foreign = if step.fault == Fault::CheckpointForeign { run.stage.foreign_checkpoint()? } else { Vec::new() };
    let pending = run.wait_for_pending_rows()?;
    run.supervisor.hold();
    let exit = run.supervisor.kill(step.fault.name())?;
    let good = fs::read(&path).map_err(Error::io("read the checkpoint"))?;
    let damaged = match step.fault {
        Fault::CheckpointForeign => foreign,
        Fault::CheckpointTruncated => truncated(&good, step.dice),
        _ => corrupted(&good, step.dice),
    };
    fs::write(&path, damaged).map_err(Error::io("damage the checkpoint"))?;
    let started = now_ms();
    let ended = run.stage.walpost.start()?.wait(LIMIT)?;
    let took = now_ms() - started;
    fs::write(&path, good).map_err(Error::io("restore the checkpoint"))?;
    run.supervisor.release();
    run.supervisor.wait_until_running()?;
    wait_until("the relay to resume streaming", LIMIT, || run.stage.walsender().is_some())?;
    let is_refused = ended.code().is_some_and(|code| !matches!(code, 0 | 1 | 8 | 9));
    let evidence = format!("the relay exited with {:?} {took} ms after its start", ended.code());
    Ok(Effect::new(is_refused && exit.code.is_none(), pending, evidence))
}

/// Replaces one alphanumeric character. Other characters, such as whitespace, could change without changing the
/// content.
fn corrupted(good: &[u8], dice: u32) -> Vec<u8> {
    let mut bad = good.to_vec();
    let candidates = bad.iter().filter(|byte| byte.is_ascii_alphanumeric()).count();
    let index = usize::try_from(dice).unwrap_or(0).checked_rem(candidates).unwrap_or(0);
    if let Some(byte) = bad.iter_mut().filter(|byte| byte.is_ascii_alphanumeric()).nth(index) {
        *byte = if *byte == b'7' { b'3' } else { b'7' };
    }
    bad
}

/// Cuts off the end of the file, always removing more than the final newline.
fn truncated(good: &[u8], dice: u32) -> Vec<u8> {
    let most = good.len().saturating_sub(2);
    good.iter().copied().take(usize::try_from(dice).unwrap_or(0).checked_rem(most).unwrap_or(0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_always_changes_the_file() {
        let good = b"{\"checksum\": \"77\"}\n";
        for dice in 0..500 {
            assert_ne!(corrupted(good, dice), good);
            assert_eq!(corrupted(good, dice).len(), good.len());
            assert!(truncated(good, dice).len() < good.len() - 1);
        }
    }
}
