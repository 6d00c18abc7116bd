//! Reads a process's resource usage from `/proc`, while it runs and after it has exited but before it is reaped.
//!
//! The kernel reports CPU time in units of 10 ms, which is precise enough for runs of several seconds. Memory is the
//! kernel's high-water mark, so a later sample still finds the peak.

use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::Identity;

use crate::running::{Log, Running};
use crate::testbed::Testbed;

/// `USER_HZ`, which Linux fixes at 100 regardless of the kernel's tick rate.
const TICKS_PER_SECOND: u64 = 100;

/// Bounds on the sampling interval, which is a fiftieth of the elapsed time. Short turns are timed precisely, and long
/// turns are barely disturbed.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(25);

/// Measures one turn.
pub(crate) struct Meter<'a> {
    testbed: &'a Testbed,
    before: CpuTimes,
    since: Instant,
    started: SystemTime,
    first_output: Option<Duration>,
    /// The peak of each process.
    peaks_mb: Vec<f64>,
}

/// The resource usage of a turn, summed over the contestant's processes.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    /// The start time by the system clock, which the broker also uses.
    pub(crate) started: SystemTime,
    /// The time from the start until the work was done.
    pub(crate) wall: Duration,
    /// The time from the start until the first sample that showed any output.
    pub(crate) first_output: Duration,
    pub(crate) cpu: Duration,
    /// The CPU time of the PostgreSQL processes that served the contestant, mainly the walsender.
    pub(crate) postgres_cpu: Duration,
    pub(crate) broker_cpu: Duration,
    pub(crate) peak_mb: f64,
    /// The average number of CPUs busy with other work, including the meter.
    pub(crate) busy_elsewhere: f64,
    pub(crate) utilization: Utilization,
}

impl<'a> Meter<'a> {
    /// Starts measuring. Call it immediately before starting the contestant.
    pub(crate) fn start(testbed: &'a Testbed) -> Result<Self> {
        let before = CpuTimes::until_now(testbed)?;
        Ok(Self {
            testbed,
            before,
            since: Instant::now(),
            started: SystemTime::now(),
            first_output: None,
            peaks_mb: Vec::new(),
        })
    }

    /// Samples a contestant until it exits.
    pub(crate) fn watch(&mut self, running: &Running, limit: Duration) -> Result<()> {
        let pids = running.pids();
        while pids.iter().any(|pid| Stat::of(*pid).is_ok_and(|stat| stat.state != 'Z')) {
            self.sample(&pids);
            ensure!(self.since.elapsed() < limit, "the contestant did not exit within {limit:?}:\n{}", running.log());
            // Poll, because waiting for the process would reap it and remove its `/proc` entry.
            thread::sleep((self.since.elapsed() / 50).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
        }
        Ok(())
    }

    fn sample(&mut self, pids: &[u32]) {
        self.peaks_mb.resize(pids.len(), 0.0);
        for (peak, pid) in self.peaks_mb.iter_mut().zip(pids) {
            *peak = peak_mb_of(*pid).unwrap_or(*peak);
        }
        // `wchar` does not count data sent to sockets.
        let has_written = |pid: &u32| field(&read(*pid, "io"), "wchar:").is_some_and(|bytes| bytes > 0);
        self.first_output = self.first_output.or_else(|| pids.iter().any(has_written).then(|| self.since.elapsed()));
    }

    /// Takes the final reading of a contestant that has done its work, then reaps or kills it.
    pub(crate) fn stop(mut self, running: Running) -> Result<(Reading, Log)> {
        let pids = running.pids();
        self.sample(&pids);
        let (wall, after) = (self.since.elapsed(), CpuTimes::until_now(self.testbed)?);
        let cpu = running.cpu()?;
        let log = running.finish()?;
        self.testbed.wait_until_sessions_end()?;
        let postgres_cpu = CpuTimes::until_now(self.testbed)?.sessions.saturating_sub(self.before.sessions);
        let broker_cpu = after.broker.saturating_sub(self.before.broker);
        let elsewhere = after.machine.saturating_sub(self.before.machine + cpu + postgres_cpu + broker_cpu);
        let reading = Reading {
            started: self.started,
            wall,
            first_output: self.first_output.unwrap_or(wall),
            cpu,
            postgres_cpu,
            broker_cpu,
            peak_mb: self.peaks_mb.iter().sum(),
            busy_elsewhere: elsewhere.div_duration_f64(wall),
            utilization: after.utilization_since(&self.before),
        };
        Ok((reading, log))
    }
}

/// How the CPUs were used during an interval, in percent of one CPU.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Utilization {
    pub(crate) broker_percent: f64,
    pub(crate) idle_percent: f64,
}

/// Cumulative CPU times of the machine and the servers.
pub(crate) struct CpuTimes {
    at: Instant,
    machine: Duration,
    /// The total of the PostgreSQL sessions that have exited.
    sessions: Duration,
    broker: Duration,
}

impl CpuTimes {
    pub(crate) fn utilization_since(&self, before: &Self) -> Utilization {
        let elapsed = self.at.duration_since(before.at);
        let cpus = thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let busy = self.machine.saturating_sub(before.machine).div_duration_f64(elapsed);
        Utilization {
            broker_percent: 100.0 * self.broker.saturating_sub(before.broker).div_duration_f64(elapsed),
            idle_percent: 100.0 * (cpus as f64 - busy).max(0.0),
        }
    }

    pub(crate) fn until_now(testbed: &Testbed) -> Result<Self> {
        Ok(Self {
            at: Instant::now(),
            machine: fs::read_to_string("/proc/stat")
                .ok()
                .as_deref()
                .and_then(busy)
                .context("cannot read /proc/stat")?,
            sessions: Stat::of(testbed.postmaster()?.pid())?.children_cpu,
            broker: testbed.broker_cpu()?,
        })
    }
}

/// Measures a process's CPU utilization from the moment of creation.
pub(crate) struct Load {
    pid: u32,
    since: Instant,
    before: Duration,
}

impl Load {
    pub(crate) fn of(pid: u32) -> Result<Self> {
        Ok(Self { pid, since: Instant::now(), before: cpu_of(pid)? })
    }

    /// Returns the utilization as a percentage of one CPU.
    pub(crate) fn percent(self) -> Result<f64> {
        Ok(100.0 * cpu_of(self.pid)?.saturating_sub(self.before).div_duration_f64(self.since.elapsed()))
    }
}

/// Returns a process's user and system time so far.
pub(crate) fn cpu_of(pid: u32) -> Result<Duration> {
    Ok(Stat::of(pid)?.cpu)
}

/// Returns the CPU time of a role's sessions, and of all sessions that have exited.
pub(crate) fn cpu_of_role(postmaster: &Identity, role: &str) -> Result<Duration> {
    let mut cpu = Stat::of(postmaster.pid())?.children_cpu;
    for child in
        postmaster.children().iter().filter(|child| read(child.pid(), "cmdline").contains(&format!(" {role} ")))
    {
        cpu += Duration::from_nanos(field(&read(child.pid(), "schedstat"), "").unwrap_or(0));
    }
    Ok(cpu)
}

/// Returns a process's peak resident memory in millions of bytes, or `None` if it has exited.
pub(crate) fn peak_mb_of(pid: u32) -> Option<f64> {
    field(&read(pid, "status"), "VmHWM:").map(|kib| (kib * 1024) as f64 / 1e6)
}

/// Reads a file in `/proc/<pid>`. Returns an empty string if the process is gone.
pub(crate) fn read(pid: u32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// Returns the total busy time of all CPUs from the first line of `/proc/stat`. Its fields are user, nice, system,
/// idle, iowait, and further kinds of busy time.
fn busy(stat: &str) -> Option<Duration> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> = line.split_whitespace().map(|ticks| ticks.parse().ok()).collect::<Option<_>>()?;
    // Skip the last two fields, the guest times, because user and nice already include them.
    let busy = ticks.iter().take(8).enumerate().filter(|(index, _)| ![3, 4].contains(index));
    Some(of_ticks(busy.map(|(_, ticks)| ticks).sum()))
}

fn of_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks * (1000 / TICKS_PER_SECOND))
}

/// Returns the number after `name` in a file of `name: number` lines.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// The fields of `/proc/<pid>/stat` that the meter uses; see proc(5).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    cpu: Duration,
    /// The CPU time of the children that the process has reaped.
    children_cpu: Duration,
}

impl Stat {
    fn of(pid: u32) -> Result<Self> {
        Self::parse(&read(pid, "stat")).with_context(|| format!("process {pid} no longer exists"))
    }

    fn parse(text: &str) -> Option<Self> {
        // The second field is the program's name in parentheses, and may itself hold spaces and parentheses.
        let mut fields = text.rsplit_once(')')?.1.split_whitespace();
        let state = fields.next()?.chars().next()?;
        let mut ticks = fields.skip(10).map_while(|ticks| ticks.parse::<u64>().ok());
        let mut user_and_system = || Some(of_ticks(ticks.next()? + ticks.next()?));
        Some(Self { state, cpu: user_and_system()?, children_cpu: user_and_system()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_stat_with_spaces_and_parentheses_in_name() {
        let text = "12 (a) S (b)) Z 7 1 1 0 -1 4 0 0 0 0 123 45 6 7 20 0 1 0 4711 0 0";
        assert_eq!(Stat::parse(text), Some(Stat { state: 'Z', cpu: of_ticks(168), children_cpu: of_ticks(13) }));
        for text in ["", "12 (a", "12 (a) S 7 1 1 0 -1 4 0 0 0 0 123"] {
            assert_eq!(Stat::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn busy_time_excludes_idle_and_iowait() {
        assert_eq!(busy("cpu  100 1 20 9999 777 3 4 5 6 7\ncpu0 1\n"), Some(Duration::from_millis(1330)));
        assert_eq!(busy("intr 5\n"), None);
    }

    #[test]
    fn finds_field_by_full_name() {
        assert_eq!(field("VmPeak: 5 kB\nVmHWM:\t  7312 kB\n", "VmHWM:"), Some(7312));
        assert_eq!(field("VmHWM: many kB\n", "VmHWM:"), None);
    }
}
