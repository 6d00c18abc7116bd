//! Reads the memory and CPU usage of this process from `/proc`. It is unavailable on systems other than Linux.

use std::fs;

/// The resource usage of this process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Process {
    /// Resident memory in bytes.
    pub(super) resident: u64,
    /// User and system CPU time in seconds.
    pub(super) cpu_seconds: f64,
}

/// `USER_HZ`, the unit of CPU times in `/proc`. It is 100 on every architecture except Alpha.
const TICKS_PER_SECOND: f64 = 100.0;

/// Reads `/proc/self`.
pub(super) fn read() -> Option<Process> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"))?;
    let cpu_seconds = cpu_seconds(&fs::read_to_string("/proc/self/stat").ok()?)?;
    Some(Process { resident: resident.trim().parse::<u64>().ok()? * 1024, cpu_seconds })
}

/// Adds `utime` and `stime`, fields 14 and 15 of `proc_pid_stat(5)`. Field 2, the command name, may contain spaces and
/// parentheses.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u32>().ok().map(f64::from);
    Some((ticks()? + ticks()?) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_time_despite_parentheses_in_name() {
        let stat = "7 (a ) b) R 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20";
        assert_eq!(cpu_seconds(stat), Some(3.0));
    }

    #[test]
    fn reads_usage_of_this_process() {
        let process = read().unwrap();
        assert!(process.resident > 1 << 20 && process.cpu_seconds >= 0.0, "{process:?}");
    }
}
