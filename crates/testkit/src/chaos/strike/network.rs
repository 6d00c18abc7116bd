//! Network faults: connections that are cut, stalled, throttled, half-open or refused, and lost acknowledgements.

use super::{Blow, LIMIT, Stops, stand_still};
use crate::chaos::{Error, Run, Step, Store};
use crate::clock::let_pass;
use crate::proxy::{Cut, Direction, Exchanges, Proxy};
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
    if is_source(step) { Stops::Log } else { Stops::Everything }
}

fn proxy<'a>(run: &'a Run, step: &Step) -> &'a Proxy {
    if is_source(step) { &run.stage.source } else { &run.stage.broker }
}

fn cut_of(step: &Step) -> Cut {
    if step.dice & 1 == 0 { Cut::Reset } else { Cut::Close }
}

/// Cuts a connection after a random number of bytes in a random direction. Rows travel from PostgreSQL and to the
/// broker.
pub(super) fn cut(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let direction = if step.dice & 2 == 0 { Direction::ToClient } else { Direction::ToServer };
    let carries_rows = (direction == Direction::ToClient) == is_source(step);
    let within = if carries_rows { BYTES_TO_CLIENT } else { BYTES_TO_SERVER };
    let (bytes, cut) = (step.dice.checked_rem(within).unwrap_or(0) + 1, cut_of(step));
    let proxy = proxy(run, step);
    let (owed, accepted) = (run.aim()?, proxy.accepted());
    proxy.cut_after(direction, u64::from(bytes), cut);
    wait_until("the cut", LIMIT, || !proxy.is_cut_pending())?;
    let owed = owed.max(run.facts().owed());
    wait_until("a new connection", LIMIT, || proxy.accepted() > accepted)?;
    Ok(Blow::new(true, owed, format!("{cut:?} after byte {bytes} {direction:?}")))
}

pub(super) fn stall(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let proxy = proxy(run, step);
    let open = proxy.open();
    proxy.stall();
    let still = stand_still(run, step.lasts, stops(step));
    proxy.pass();
    let facts = format!("{open} connections; {} rows committed, {} delivered", still.committed, still.delivered);
    Ok(Blow::new(open > 0 && still.delivered == 0, still.owed, facts))
}

pub(super) fn slow(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let rate = SLOW.start + step.dice.checked_rem(SLOW.end - SLOW.start).unwrap_or(0);
    let (proxy, before) = (proxy(run, step), run.facts());
    let rows = if is_source(step) { Direction::ToClient } else { Direction::ToServer };
    let bytes = proxy.bytes(rows);
    proxy.slow(rate);
    let_pass(step.lasts);
    let (bytes, after) = (proxy.bytes(rows) - bytes, run.facts());
    proxy.pass();
    let owed = before.owed().max(after.owed());
    Ok(Blow::new(bytes > 0, owed, format!("{bytes} bytes forwarded at {rate} bytes/s")))
}

pub(super) fn half_open(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let proxy = proxy(run, step);
    let (open, accepted) = (proxy.open(), proxy.accepted());
    proxy.half_open();
    let still = stand_still(run, step.lasts, stops(step));
    proxy.pass();
    // The half-open connections stay half-open, so the relay must detect them itself.
    wait_until("a new connection", LIMIT, || proxy.accepted() > accepted)?;
    let facts = format!("{open} connections; {} rows committed, {} delivered", still.committed, still.delivered);
    Ok(Blow::new(open > 0 && still.delivered == 0, still.owed, facts))
}

pub(super) fn refuse(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let proxy = proxy(run, step);
    let open = proxy.open();
    proxy.refuse();
    proxy.cut(cut_of(step));
    let still = stand_still(run, step.lasts, stops(step));
    let accepted = proxy.accepted();
    proxy.pass();
    wait_until("a new connection", LIMIT, || proxy.accepted() > accepted)?;
    let facts = format!("{open} connections; {} rows committed, {} delivered", still.committed, still.delivered);
    Ok(Blow::new(open > 0 && still.delivered == 0, still.owed, facts))
}

/// What happened while the proxy withheld the broker's responses.
struct Silence {
    /// The number of records that the broker wrote, including transaction markers.
    taken: i64,
    unheard: Exchanges,
    heard_bytes: u64,
    /// The number of rows pending at the end.
    owed: i64,
}

impl Silence {
    /// Returns whether the relay was waiting for a withheld response. A Kafka transaction also waits for responses
    /// other than produce responses. If one of those is withheld first, the broker receives no records.
    fn is_missed(&self, run: &Run) -> bool {
        self.unheard.count() > 0 && (self.taken > 0 || run.stage.store == Store::Kafka)
    }

    fn facts(&self, asked: &Exchanges) -> String {
        let Self { taken, unheard, heard_bytes, .. } = self;
        format!(
            "{taken} records written, {heard_bytes} response bytes forwarded; responses lost: {unheard}; later \
             requests: {asked}"
        )
    }
}

/// Withholds the broker's responses, and retries if that has no effect. A relay that is recreating its producer after a
/// bad row has no request in flight whose response could be lost.
fn mute(run: &Run, step: &Step) -> Result<Silence, Error> {
    const ATTEMPTS: usize = 3;
    for _ in 1..ATTEMPTS {
        let silence = mute_once(run, step)?;
        if silence.is_missed(run) {
            return Ok(silence);
        }
        lose(run)?;
    }
    mute_once(run, step)
}

fn mute_once(run: &Run, step: &Step) -> Result<Silence, Error> {
    let broker = &run.stage.broker;
    run.aim()?;
    let (records, heard, kept_back) = (run.reader.taken(), broker.bytes(Direction::ToClient), broker.kept_back());
    broker.mute();
    let_pass(step.lasts);
    run.reader.read_to_end(LIMIT)?;
    Ok(Silence {
        taken: run.reader.taken() - records,
        unheard: broker.kept_back().since(&kept_back),
        // Responses that were already in transit may still have reached the relay.
        heard_bytes: broker.bytes(Direction::ToClient) - heard,
        owed: run.facts().owed(),
    })
}

/// Discards the withheld responses, and waits until the relay sends another publish request.
fn lose(run: &Run) -> Result<Exchanges, Error> {
    let broker = &run.stage.broker;
    let before = broker.asked();
    broker.cut(Cut::Reset);
    broker.pass();
    wait_until("a publish request on a new connection", LIMIT, || broker.asked().count() > before.count())?;
    Ok(broker.asked().since(&before))
}

pub(super) fn lose_answers(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let silence = mute(run, step)?;
    let asked = lose(run)?;
    Ok(Blow::new(silence.is_missed(run), silence.owed, silence.facts(&asked)))
}

pub(super) fn lose_answers_and_relay(run: &mut Run, step: &Step) -> Result<Blow, Error> {
    let silence = mute(run, step)?;
    run.supervisor.hold();
    let death = run.supervisor.kill(step.fault.name())?;
    run.supervisor.release();
    let asked = lose(run)?;
    run.supervisor.wait_until_running()?;
    let is_done = silence.is_missed(run) && death.code.is_none();
    Ok(Blow::new(is_done, silence.owed, silence.facts(&asked)))
}
