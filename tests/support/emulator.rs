//! Google's emulator for Pub/Sub, which only some machines have.

use std::io::{self, Write as _};
use std::thread;

use walpost_testkit::destinations::Emulator;

/// Starts the emulator, or says that this test is skipped.
pub(crate) fn emulator() -> Option<Emulator> {
    if Emulator::is_installed() {
        return Some(Emulator::start().unwrap());
    }
    let test = thread::current().name().unwrap_or("a test").to_owned();
    let line = format!("skipped {test}: the Debian package {} is not installed\n", Emulator::PACKAGE);
    // The harness would hide the output of `eprintln!`.
    io::stderr().write_all(line.as_bytes()).unwrap();
    None
}
