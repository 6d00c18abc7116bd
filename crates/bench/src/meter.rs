//! What a process cost, read from `/proc` while it runs and in the moment between its end and its burial.
//!
//! The kernel counts processor time in hundredths of a second, which is fine beside runs of seconds. Memory is the
//! kernel's own high-water mark, so a late look still finds the peak.

use std::time::{Duration, Instant, SystemTime};
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};

use crate::running::{Log, Running};
use crate::stand::Stand;

/// `USER_HZ`, which Linux keeps at 100 on every architecture, whatever its own clock does.
const TICKS_PER_SECOND: u64 = 100;

/// Between two looks lies a fiftieth of the time that has passed, within these bounds: a short turn is timed well, and a long one
/// is hardly disturbed.
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(25);

/// Measures one turn.
pub(crate) struct Meter<'a> {
    stand: &'a Stand,
    before: Spent,
    since: Instant,
    started: SystemTime,
    first_output: Option<Duration>,
    /// Of each process.
    peaks_mb: Vec<f64>,
}

/// What a turn cost. Of several processes it is the sum.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    /// By the clock that the broker has too.
    pub(crate) started: SystemTime,
    /// From then until the work was done.
    pub(crate) wall: Duration,
    /// From then until it was first seen to have written anything.
    pub(crate) first_output: Duration,
    pub(crate) cpu: Duration,
    /// Of the server's processes that served it: the walsender above all.
    pub(crate) postgres_cpu: Duration,
    pub(crate) broker_cpu: Duration,
    pub(crate) peak_mb: f64,
    /// How many processors were busy with something else, the meter included.
    pub(crate) busy_elsewhere: f64,
}

impl<'a> Meter<'a> {
    /// To be called right before the contestant is started.
    pub(crate) fn start(stand: &'a Stand) -> Result<Self> {
        let before = Spent::until_now(stand)?;
        Ok(Self {
            stand,
            before,
            since: Instant::now(),
            started: SystemTime::now(),
            first_output: None,
            peaks_mb: Vec::new(),
        })
    }

    /// Looks at a contestant until it has ended.
    pub(crate) fn watch(&mut self, running: &Running, limit: Duration) -> Result<()> {
        let pids = running.pids();
        while pids.iter().any(|pid| Stat::of(*pid).is_ok_and(|stat| stat.state != 'Z')) {
            self.look(&pids);
            ensure!(self.since.elapsed() < limit, "it has not ended after {limit:?}:\n{}", running.said());
            // To wait for it would bury it, and its figures with it.
            thread::sleep((self.since.elapsed() / 50).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
        }
        Ok(())
    }

    fn look(&mut self, pids: &[u32]) {
        self.peaks_mb.resize(pids.len(), 0.0);
        for (peak, pid) in self.peaks_mb.iter_mut().zip(pids) {
            *peak = peak_mb_of(*pid).unwrap_or(*peak);
        }
        // What goes to a socket is not counted.
        let has_written = |pid: &u32| field(&read(*pid, "io"), "wchar:").is_some_and(|bytes| bytes > 0);
        self.first_output = self.first_output.or_else(|| pids.iter().any(has_written).then(|| self.since.elapsed()));
    }

    /// Reads a contestant whose work is done, and sees it to its end.
    pub(crate) fn stop(mut self, running: Running) -> Result<(Reading, Log)> {
        let pids = running.pids();
        self.look(&pids);
        let (wall, after) = (self.since.elapsed(), Spent::until_now(self.stand)?);
        let cpu = pids.into_iter().map(cpu_of).sum::<Result<Duration>>()?;
        let log = running.finish()?;
        self.stand.wait_until_sessions_end()?;
        let postgres_cpu = Spent::until_now(self.stand)?.sessions.saturating_sub(self.before.sessions);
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
        };
        Ok((reading, log))
    }
}

/// Processor time that was spent since each of them began.
struct Spent {
    machine: Duration,
    /// Those of PostgreSQL that have ended.
    sessions: Duration,
    broker: Duration,
}

impl Spent {
    fn until_now(stand: &Stand) -> Result<Self> {
        Ok(Self {
            machine: fs::read_to_string("/proc/stat")
                .ok()
                .as_deref()
                .and_then(busy)
                .context("cannot read /proc/stat")?,
            sessions: Stat::of(stand.postmaster()?.pid())?.children_cpu,
            broker: cpu_of(stand.broker()?.pid())?,
        })
    }
}

/// How busy a process is from some moment on.
pub(crate) struct Load {
    pid: u32,
    since: Instant,
    before: Duration,
}

impl Load {
    pub(crate) fn of(pid: u32) -> Result<Self> {
        Ok(Self { pid, since: Instant::now(), before: cpu_of(pid)? })
    }

    /// Of one processor.
    pub(crate) fn percent(self) -> Result<f64> {
        Ok(100.0 * cpu_of(self.pid)?.saturating_sub(self.before).div_duration_f64(self.since.elapsed()))
    }
}

/// User and system time of a process so far.
pub(crate) fn cpu_of(pid: u32) -> Result<Duration> {
    Ok(Stat::of(pid)?.cpu)
}

/// The most memory that a process has held, in millions of bytes; none once it has ended.
pub(crate) fn peak_mb_of(pid: u32) -> Option<f64> {
    field(&read(pid, "status"), "VmHWM:").map(|kib| (kib * 1024) as f64 / 1e6)
}

/// A file of a process; empty once it is gone.
pub(crate) fn read(pid: u32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// The time that all processors were busy, from the first line of `/proc/stat`: user, nice, system, idle, iowait and
/// more that is busy.
fn busy(stat: &str) -> Option<Duration> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks: Vec<u64> = line.split_whitespace().map(|ticks| ticks.parse().ok()).collect::<Option<_>>()?;
    // The last two, guest times, are counted in user and nice already.
    let busy = ticks.iter().take(8).enumerate().filter(|(place, _)| ![3, 4].contains(place));
    Some(of_ticks(busy.map(|(_, ticks)| ticks).sum()))
}

fn of_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks * (1000 / TICKS_PER_SECOND))
}

/// The number behind a name, in a file of `name: number` lines.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// What we need of `/proc/<pid>/stat`; proc(5) numbers the fields.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    cpu: Duration,
    /// Of the children that it has buried.
    children_cpu: Duration,
}

impl Stat {
    fn of(pid: u32) -> Result<Self> {
        Self::parse(&read(pid, "stat")).with_context(|| format!("the process {pid} is gone"))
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
    fn times_are_found_behind_a_name_with_spaces_and_parentheses() {
        let text = "12 (a) S (b)) Z 7 1 1 0 -1 4 0 0 0 0 123 45 6 7 20 0 1 0 4711 0 0";
        assert_eq!(Stat::parse(text), Some(Stat { state: 'Z', cpu: of_ticks(168), children_cpu: of_ticks(13) }));
        for text in ["", "12 (a", "12 (a) S 7 1 1 0 -1 4 0 0 0 0 123"] {
            assert_eq!(Stat::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_waiting_processor_is_not_busy() {
        assert_eq!(busy("cpu  100 1 20 9999 777 3 4 5 6 7\ncpu0 1\n"), Some(Duration::from_millis(1330)));
        assert_eq!(busy("intr 5\n"), None);
    }

    #[test]
    fn a_field_is_found_by_its_whole_name() {
        assert_eq!(field("VmPeak: 5 kB\nVmHWM:\t  7312 kB\n", "VmHWM:"), Some(7312));
        assert_eq!(field("VmHWM: many kB\n", "VmHWM:"), None);
    }
}
