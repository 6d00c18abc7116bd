//! Finds the most memory that any one process of a PostgreSQL server takes for itself.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::servers::Identity;

/// Linux keeps no peak of private memory, so it is sampled. The planner's lasts for the whole statement.
const INTERVAL: Duration = Duration::from_millis(10);

/// Runs `work`, and also returns the peak of a child of the postmaster meanwhile, in bytes.
pub(super) fn peak_during<T>(postmaster: Identity, work: impl FnOnce() -> T) -> (T, u64) {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let sampler = scope.spawn(|| {
            let mut peak = 0;
            while !is_done.load(Ordering::Relaxed) {
                for child in postmaster.children() {
                    peak = peak.max(private_bytes(child).unwrap_or(0));
                }
                thread::sleep(INTERVAL);
            }
            peak
        });
        let stop = StopOnDrop(&is_done);
        let result = work();
        drop(stop);
        (result, sampler.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Returns a process's resident memory without the shared buffers and the program's code, unless it has ended.
fn private_bytes(process: Identity) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid())).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kibibytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kibibytes * 1024)
}
