//! Network faults: connections that are cut, stalled, throttled, half-open or refused, lost acknowledgements, and
//! a late request to commit.

use super::{Effect, LIMIT, Stops, observe_stall};
use crate::chaos::stage::CHECKPOINT_TOPIC;
use crate::chaos::{Error, Run, Step, Store};
use crate::clock::sleep_for;
use crate::proxy::{Cut, Direction, Exchanges, LateCommit, Proxy};
use crate::servers::wait_until;

/// A cut happens within this many bytes, in the direction that carries rows.
const BYTES_TO_CLIENT: u32 = 400_000;
/// A cut happens within this many bytes, in the other direction, which carries far less data.
const BYTES_TO_SERVER: u32 = 300;
/// The range of rates for a throttled connection, in bytes per second.
const SLOW: std::ops::Range<u32> = 20_000..300_000;

fn is_source(step: &Step) -> bool {
    step.fault.name().starts_with("source")
}

fn stops(step: &Step) -> Stops {
    if is_source(step) { Stops::Wal } else { Stops::Everything }
}

fn proxy<'a>(run: &'a Run, step: &Step) -> &'a Proxy {
    if is_source(step) { &run.stage.source } else { run.stage.kafka.proxy(1) }
}

fn cut_of(step: &Step) -> Cut {
    if step.dice & 1 == 0 { Cut::Reset } else { Cut::Close }
}

/// Cuts a connection after a random number of bytes in a random direction. Rows travel from PostgreSQL and to the
/// broker.
pub(super) fn cut(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let direction = if step.dice & 2 == 0 { Direction::ToClient } else { Direction::ToServer };
    let carries_rows = (direction == Direction::ToClient) == is_source(step);
    let within = if carries_rows { BYTES_TO_CLIENT } else { BYTES_TO_SERVER };
    let (bytes, cut) = (step.dice.checked_rem(within).unwrap_or(0) + 1, cut_of(step));
    let proxy = proxy(run, step);
    let (pending, accepted) = (run.wait_for_pending_rows()?, proxy.accepted());
    proxy.cut_after(direction, u64::from(bytes), cut);
    wait_until("the cut", LIMIT, || !proxy.is_cut_pending())?;
    let pending = pending.max(run.counts().pending());
    wait_until("a new connection", LIMIT, || proxy.accepted() > accepted)?;
    Ok(Effect::new(true, pending, format!("{cut:?} after byte {bytes} {direction:?}")))
}

pub(super) fn stall(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let proxy = proxy(run, step);
    let open = proxy.open();
    proxy.stall();
    let stall = observe_stall(run, step.lasts, stops(step));
    proxy.pass();
    let evidence = format!("{open} connections; {} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(open > 0 && stall.delivered == 0, stall.pending, evidence))
}

pub(super) fn slow(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let rate = SLOW.start + step.dice.checked_rem(SLOW.end - SLOW.start).unwrap_or(0);
    let (proxy, before) = (proxy(run, step), run.counts());
    let rows = if is_source(step) { Direction::ToClient } else { Direction::ToServer };
    let bytes = proxy.bytes(rows);
    proxy.slow(rate);
    sleep_for(step.lasts);
    let (bytes, after) = (proxy.bytes(rows) - bytes, run.counts());
    proxy.pass();
    let pending = before.pending().max(after.pending());
    Ok(Effect::new(bytes > 0, pending, format!("{bytes} bytes forwarded at {rate} bytes/s")))
}

pub(super) fn half_open(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let proxy = proxy(run, step);
    let (open, accepted) = (proxy.open(), proxy.accepted());
    proxy.half_open();
    let stall = observe_stall(run, step.lasts, stops(step));
    proxy.pass();
    // The half-open connections stay half-open, so the relay must detect them itself.
    wait_until("a new connection", LIMIT, || proxy.accepted() > accepted)?;
    let evidence = format!("{open} connections; {} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(open > 0 && stall.delivered == 0, stall.pending, evidence))
}

pub(super) fn refuse(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let proxy = proxy(run, step);
    let open = proxy.open();
    proxy.refuse();
    proxy.cut(cut_of(step));
    let stall = observe_stall(run, step.lasts, stops(step));
    let accepted = proxy.accepted();
    proxy.pass();
    wait_until("a new connection", LIMIT, || proxy.accepted() > accepted)?;
    let evidence = format!("{open} connections; {} rows committed, {} delivered", stall.committed, stall.delivered);
    Ok(Effect::new(open > 0 && stall.delivered == 0, stall.pending, evidence))
}

/// The fault hits once the broker has answered the late request. If the broker accepts it, the run has duplicates.
pub(super) fn delay_commit(run: &mut Run) -> Result<Effect, Error> {
    let broker = run.stage.kafka.proxy(1);
    let pending = run.wait_for_pending_rows()?;
    broker.delay_next_commit(LateCommit::AfterLostConnection, CHECKPOINT_TOPIC);
    wait_until("the answer to the late request", LIMIT, || broker.late_commit_answer().is_some())?;
    let answer = match broker.late_commit_answer() {
        Some(error @ 1..) => format!("rejected it with error {error}"),
        _ => "did not reject it".to_owned(),
    };
    let evidence = format!("the request arrived between later events and their checkpoint, and the broker {answer}");
    Ok(Effect::new(true, pending, evidence))
}

/// What happened while the proxy withheld the broker's responses.
struct Withheld {
    /// The number of records that the broker wrote, including transaction markers.
    written: i64,
    responses: Exchanges,
    forwarded_bytes: u64,
    /// The number of rows pending at the end.
    pending: i64,
}

impl Withheld {
    /// Returns whether the relay was waiting for a withheld response. A Kafka transaction also waits for responses
    /// other than produce responses. If one of those is withheld first, the broker receives no records.
    fn was_awaited(&self, run: &Run) -> bool {
        self.responses.count() > 0 && (self.written > 0 || run.stage.store == Store::Kafka)
    }

    fn evidence(&self, asked: &Exchanges) -> String {
        let Self { written, responses, forwarded_bytes, .. } = self;
        format!(
            "{written} records written, {forwarded_bytes} response bytes forwarded; responses lost: {responses}; later \
             requests: {asked}"
        )
    }
}

/// Withholds the broker's responses, and retries if that has no effect. A relay that is recreating its producer after a
/// bad row has no request in flight whose response could be lost.
fn mute(run: &Run, step: &Step) -> Result<Withheld, Error> {
    const ATTEMPTS: usize = 3;
    for _ in 1..ATTEMPTS {
        let withheld = mute_once(run, step)?;
        if withheld.was_awaited(run) {
            return Ok(withheld);
        }
        discard_responses(run)?;
    }
    mute_once(run, step)
}

fn mute_once(run: &Run, step: &Step) -> Result<Withheld, Error> {
    let broker = run.stage.kafka.proxy(1);
    run.wait_for_pending_rows()?;
    let (records, forwarded, kept_back) = (run.reader.written(), broker.bytes(Direction::ToClient), broker.kept_back());
    broker.mute();
    sleep_for(step.lasts);
    run.reader.read_to_end(LIMIT)?;
    Ok(Withheld {
        written: run.reader.written() - records,
        responses: broker.kept_back().since(&kept_back),
        // Responses that were already in transit may still have reached the relay.
        forwarded_bytes: broker.bytes(Direction::ToClient) - forwarded,
        pending: run.counts().pending(),
    })
}

/// Discards the withheld responses, and waits until the relay sends another publish request.
fn discard_responses(run: &Run) -> Result<Exchanges, Error> {
    let broker = run.stage.kafka.proxy(1);
    let before = broker.asked();
    broker.cut(Cut::Reset);
    broker.pass();
    wait_until("a publish request on a new connection", LIMIT, || broker.asked().count() > before.count())?;
    Ok(broker.asked().since(&before))
}

pub(super) fn lose_acks(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let withheld = mute(run, step)?;
    let asked = discard_responses(run)?;
    Ok(Effect::new(withheld.was_awaited(run), withheld.pending, withheld.evidence(&asked)))
}

pub(super) fn lose_acks_and_kill_relay(run: &mut Run, step: &Step) -> Result<Effect, Error> {
    let withheld = mute(run, step)?;
    run.supervisor.hold();
    let exit = run.supervisor.kill(step.fault.name())?;
    run.supervisor.release();
    let asked = discard_responses(run)?;
    run.supervisor.wait_until_running()?;
    let succeeded = withheld.was_awaited(run) && exit.code.is_none();
    Ok(Effect::new(succeeded, withheld.pending, withheld.evidence(&asked)))
}
