//! The release binary stays within the memory that the manual states.
//!
//! The tests read each bound from `docs/limits.md`, and compare it with the peak resident memory of the whole process.
//! A debug build would not do, because its code alone is larger than a relay's data.

mod backlog;
mod large_rows;
mod long_life;
mod payloads;
mod replicated;
mod standby;
mod table_reads;

use std::ffi::OsString;

use walpost_testkit::relay::{Ended, Relay};

use crate::support::cpus::reserve_cpu;
use crate::support::rig::{LIMIT, Rig};

const MANUAL: &str = include_str!("../../docs/limits.md");

/// Names the release binary, which `cargo xtask test` builds when it runs one of these tests.
const RELEASE_VARIABLE: &str = "WALPOST_RELEASE_BINARY";

const MB: u64 = 1_000_000;

/// Makes the rig's later commands use the release binary, and reserves a CPU for them.
fn use_release_binary(rig: &mut Rig) {
    reserve_cpu();
    rig.walpost.set_program(release_binary());
}

fn release_binary() -> OsString {
    std::env::var_os(RELEASE_VARIABLE).expect("run this test with `cargo xtask test --suite memory`")
}

/// Returns the number that the manual has in place of `{}` in this phrase.
#[track_caller]
fn stated(phrase: &str) -> u64 {
    let (before, after) = phrase.split_once("{}").unwrap();
    let text = MANUAL.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut numbers = text.split(before).skip(1).filter_map(|rest| rest.split_once(after)?.0.parse().ok());
    numbers.next().unwrap_or_else(|| panic!("docs/limits.md no longer says {phrase:?}"))
}

/// The bound with the default `[limits]`, whatever the workload, unless a row is very large.
fn planned_bytes() -> u64 {
    stated("plan for {} MB") * MB
}

/// The bound for large transactions of small events. The needs of large rows and of some commands add to it.
fn base_bytes() -> u64 {
    stated("add to this | {} MB") * MB
}

#[track_caller]
fn assert_peak_within(relay: &Relay, bound: u64) {
    assert_within(relay.peak_memory().unwrap(), bound);
}

#[track_caller]
fn assert_within(peak: u64, bound: u64) {
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    let message = format!("{test}: the peak is {peak} bytes, and the manual allows {bound}");
    println!("{message}");
    assert!((MB..=bound).contains(&peak), "{message}");
}

/// Waits for a command, and asserts that it stays within a bound until it exits.
#[track_caller]
fn finish_within(command: Relay, bound: u64) -> Ended {
    let mut peak = 0;
    let since = std::time::Instant::now();
    // The kernel forgets the peak when the process exits, so this samples more often than `eventually` would.
    while let Ok(memory) = command.peak_memory() {
        assert!(since.elapsed() < LIMIT, "the command is still running");
        peak = peak.max(memory);
        crate::support::rig::sleep_for(std::time::Duration::from_millis(10));
    }
    assert_within(peak, bound);
    command.wait(LIMIT).unwrap()
}

#[test]
fn bounds_come_from_the_manual() {
    assert!((MB..planned_bytes()).contains(&base_bytes()));
    assert!(std::panic::catch_unwind(|| stated("needs {} floppy disks")).is_err());
}
