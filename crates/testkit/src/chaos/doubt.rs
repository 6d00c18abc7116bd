//! Where a refusal met records whose acknowledgements were lost: the one way in which a fault of the broker [repeats](Window) anything.

use std::collections::BTreeSet;

use super::clock::unix_ms;
use super::stage::IN_FLIGHT;
use super::{Act, Fault};
use crate::checker::Window;

/// What the relay logs of a record that came back.
const UNDELIVERED: &str = "a record was not delivered";

/// A window for each time that the broker refused a row between such a fault and the first checkpoint behind it.
pub(super) fn windows(acts: &[Act], logs: &[String]) -> Vec<Window> {
    let lines = logs.iter().flat_map(|log| log.lines());
    let refusals = lines.filter(|line| line.contains(UNDELIVERED) && line.contains("class=Row"));
    // A batch has a line for each of its records.
    let refusals: BTreeSet<i64> = refusals.filter_map(|line| unix_ms(line.split(' ').next()?)).collect();
    let window = |crash_ms: i64| {
        let mut acts = acts.iter();
        let act = acts.find(|act| (act.struck_ms..=act.settled_ms).contains(&crash_ms))?;
        loses_acknowledgements(act.step.fault).then(|| Window {
            cause: format!("a refusal after {}", act.step.fault),
            checkpoint_ms: act.checkpoint_ms,
            crash_ms,
            until_ms: acts.next().map(|next| next.settled_ms),
            most: Some(IN_FLIGHT),
            count: 0,
        })
    };
    refusals.into_iter().filter_map(window).collect()
}

/// Or keeps them for longer than a producer that ends waits for them. A kill of the relay has its own window.
fn loses_acknowledgements(fault: Fault) -> bool {
    fault == Fault::AcksLost || (fault.name().starts_with("broker-") && fault != Fault::BrokerFreezeRelayKill)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::chaos::Step;

    #[test]
    fn only_a_refusal_between_a_fault_of_the_broker_and_the_recovery_excuses_anything() {
        for (fault, second, class, expected) in [
            (Fault::BrokerHalfOpen, 21, "Row", Some(21_000)),
            (Fault::AcksLost, 11, "Row", Some(11_000)),
            (Fault::AcksLost, 9, "Row", None),
            (Fault::AcksLost, 23, "Row", None),
            (Fault::AcksLost, 21, "Sink", None),
            (Fault::BrokerFreezeRelayKill, 21, "Row", None),
            (Fault::SourceHalfOpen, 21, "Row", None),
        ] {
            let act = Act {
                step: Step { number: 1, fault, pause: Duration::ZERO, lasts: Duration::ZERO, dice: 0 },
                checkpoint_ms: 8_000,
                struck_ms: 10_000,
                healed_ms: 20_000,
                settled_ms: 22_000,
                is_hit: true,
                facts: String::new(),
                owed: 1,
                first_delivery: None,
                caught_up: Some(Duration::ZERO),
            };
            let log =
                format!("1970-01-01T00:00:{second:02}.000Z  WARN walpost::journal: {UNDELIVERED}; … class={class}");
            let found = windows(&[act], &[log]).pop().map(|window| (window.checkpoint_ms, window.crash_ms));
            assert_eq!(found, expected.map(|ms| (8_000, ms)), "{fault} {second} {class}");
        }
    }
}
