//! The order and timing of faults. The schedule depends only on the seed, never on what happens during the run.

use std::time::Duration;

use super::Fault;
use crate::workload::random::Random;

/// One scheduled fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step<F = Fault> {
    /// The step's number in the run, starting at 1.
    pub number: u32,
    /// The fault to inject.
    pub fault: F,
    /// The delay after the previous step.
    pub pause: Duration,
    /// The duration of the fault, if it is not instantaneous.
    pub lasts: Duration,
    /// A random number for any other choice that the fault makes.
    pub dice: u32,
}

/// An endless sequence of steps. Each fault occurs once before any fault occurs again.
#[derive(Clone, Debug)]
pub struct Schedule<F = Fault> {
    random: Random,
    faults: Vec<F>,
    /// The faults that remain in the current round.
    round: Vec<F>,
    number: u32,
    longest: Duration,
}

impl<F: Copy> Schedule<F> {
    /// Creates the schedule for a seed.
    #[must_use]
    pub fn of_seed(seed: u64, faults: &[F]) -> Self {
        let random = Random::for_writer(seed, u32::MAX);
        Self { random, faults: faults.to_vec(), round: Vec::new(), number: 0, longest: Duration::from_secs(6) }
    }

    /// Sets the maximum duration of a fault.
    #[must_use]
    pub fn longest(mut self, longest: Duration) -> Self {
        self.longest = longest;
        self
    }

    fn milliseconds(&mut self, from: u32, to: u32) -> Duration {
        Duration::from_millis(u64::from(from + self.random.below(to.saturating_sub(from))))
    }
}

impl<F: Copy> Iterator for Schedule<F> {
    type Item = Step<F>;

    fn next(&mut self) -> Option<Step<F>> {
        if self.round.is_empty() {
            self.round.clone_from(&self.faults);
        }
        let left = u32::try_from(self.round.len()).unwrap_or(u32::MAX);
        let index = usize::try_from(self.random.below(left)).unwrap_or(0);
        let fault = if index < self.round.len() { self.round.swap_remove(index) } else { return None };
        self.number += 1;
        let longest = u32::try_from(self.longest.as_millis()).unwrap_or(u32::MAX);
        let (pause, lasts) = (self.milliseconds(100, 1_500), self.milliseconds(600, longest));
        Some(Step { number: self.number, fault, pause, lasts, dice: self.random.below(u32::MAX) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_the_schedule() {
        let steps = |seed| Schedule::of_seed(seed, Fault::ALL).take(100).collect::<Vec<_>>();
        assert_eq!(steps(1), steps(1));
        assert_ne!(steps(1), steps(2));
    }

    #[test]
    fn each_fault_occurs_once_per_round() {
        let count = Fault::ALL.len();
        let first: Vec<_> = Schedule::of_seed(3, Fault::ALL).take(count).map(|step| step.fault).collect();
        assert!(Fault::ALL.iter().all(|fault| first.contains(fault)));
        assert_eq!(Schedule::<Fault>::of_seed(3, &[]).next(), None);
    }

    #[test]
    fn durations_stay_within_bounds() {
        let longest = Duration::from_millis(900);
        let mut steps = Schedule::of_seed(1, Fault::ALL).longest(longest).take(200);
        assert!(steps.all(|step| step.lasts < longest && step.lasts >= Duration::from_millis(600)));
    }
}
