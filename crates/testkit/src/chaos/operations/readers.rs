//! The operator's commands that read events beside the relay: `tail` and `replay`.

use std::time::Duration;

use super::application::{MAIN, Transaction};
use super::commands::Running;
use super::deployment::FIRST;
use super::evidence::Outcome;
use super::operator::ALL_ROWS;
use super::plan::Manner;
use super::round::{LIMIT, Round};
use crate::consumer::parse_line;
use crate::failure::Error;
use crate::workload::random::Random;

/// A row that `tail` has not shown after this time is missed.
const TAIL_LIMIT: Duration = Duration::from_secs(15);

impl Round<'_> {
    /// Follows the events until one that is written after the start appears.
    pub(super) fn tail(&mut self, random: &mut Random) -> Result<(), Error> {
        let running = self.begin(FIRST, &format!("tail --last {}", random.below(20)))?;
        self.wait_for(&running, LIMIT, |running| running.has_logged("[tailing]"))?;
        let written = self.application.write_once(&Transaction::new(MAIN, "tail", 1)).unwrap_or_default();
        let is_shown = |running: &Running| written.iter().all(|id| running.has_printed(id));
        self.wait_for(&running, TAIL_LIMIT, is_shown)?;
        let outcome = if running.is_running() { Outcome::Succeeded } else { Outcome::Refused };
        if outcome == Outcome::Succeeded && !is_shown(&running) {
            self.history.missed_by_tail.extend(written);
        }
        let finished = self.finish(running, Duration::ZERO)?;
        let records = finished.output.lines().filter_map(|line| parse_line(0, line).ok());
        self.history.tailed.extend(records.filter_map(|record| record.id().map(str::to_owned)));
        self.history.end_step(outcome, "");
        Ok(())
    }

    fn wait_for(
        &mut self,
        running: &Running,
        limit: Duration,
        is_done: impl Fn(&Running) -> bool,
    ) -> Result<(), Error> {
        let deadline = self.clock.now() + limit;
        while running.is_running() && !is_done(running) && self.clock.now() < deadline {
            self.pause(Duration::from_millis(20))?;
        }
        Ok(())
    }

    pub(super) fn replay(&mut self, manner: Manner, random: &mut Random) -> Result<(), Error> {
        let relay = self.choose_relay(random);
        let mut line = format!("replay {ALL_ROWS} --yes");
        // An archive does not say which relay published its rows.
        let has_files = self.archive.path().read_dir().is_ok_and(|mut files| files.next().is_some());
        if random.percent(60) && has_files && self.relays.len() == 1 {
            line += &format!(" --archive {}", self.archive.path().display());
        }
        let failed = self.perform(relay, &line, manner)?.filter(|replay| !replay.is_success());
        let id = failed.as_ref().and_then(|replay| replay.log.split_once("--resume ")?.1.split(' ').next());
        if let Some(id) = id {
            self.call(relay, &format!("replay --resume {id} --yes"))?;
        }
        Ok(())
    }
}
