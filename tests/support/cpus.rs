//! Limits how many tests that keep a CPU busy run at once. All others mostly wait, so many of them share a CPU.

use std::num::NonZero;
use std::sync::{Condvar, Mutex};
use std::thread;

/// More of these tests at once would overload the shared broker.
const MAX_RESERVED: usize = 4;

static RESERVED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

struct Reservation;

impl Reservation {
    fn wait() -> Self {
        let limit = thread::available_parallelism().map_or(1, NonZero::get).min(MAX_RESERVED);
        let mut reserved = RELEASED.wait_while(RESERVED.lock().unwrap(), |reserved| *reserved >= limit).unwrap();
        *reserved += 1;
        Self
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED.lock().unwrap() -= 1;
        RELEASED.notify_one();
    }
}

/// Waits for a CPU that no other test has reserved, and reserves it until the calling test ends.
pub(crate) fn reserve_cpu() {
    thread_local! {
        static RESERVATION: Reservation = Reservation::wait();
    }
    RESERVATION.with(|_| {});
}
