//! Limits how many tests that keep a CPU busy run at once. All others mostly wait, so many of them share a CPU.

use std::cell::OnceCell;
use std::num::NonZero;
use std::sync::{Condvar, Mutex};
use std::thread;

/// More of these tests at once would overload the shared broker.
const MAX_RESERVED: usize = 4;

static RESERVED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    /// The calling test's reservation. Only its first one counts.
    static RESERVATION: OnceCell<Reservation> = const { OnceCell::new() };
}

struct Reservation {
    cpus: usize,
}

impl Reservation {
    fn wait_for(cpus: usize) -> Self {
        let limit = reservable_cpus();
        let mut reserved = RELEASED.wait_while(RESERVED.lock().unwrap(), |reserved| *reserved + cpus > limit).unwrap();
        *reserved += cpus;
        Self { cpus }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED.lock().unwrap() -= self.cpus;
        RELEASED.notify_all();
    }
}

fn reservable_cpus() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get).min(MAX_RESERVED)
}

fn reserve(cpus: usize) {
    RESERVATION.with(|reservation| {
        reservation.get_or_init(|| Reservation::wait_for(cpus));
    });
}

/// Waits for a CPU that no other test has reserved, and reserves it until the calling test ends.
pub(crate) fn reserve_cpu() {
    reserve(1);
}

/// Waits until no other test has reserved a CPU, and reserves all of them until the calling test ends.
pub(crate) fn reserve_all_cpus() {
    reserve(reservable_cpus());
}
