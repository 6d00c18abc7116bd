//! The actions of walpost's operator.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Action;
use super::application::Kind;
use super::commands::Finished;
use super::deployment::{Deployment, FIRST};
use super::evidence::{Erasure, Outcome, parse_dead_letters};
use super::plan::{Manner, Mode, Step};
use super::round::{LIMIT, Round, create_topic};
use crate::failure::Error;
use crate::workload::random::Random;

/// How long an operator watches a relay start before the next step.
const START_LIMIT: Duration = Duration::from_secs(5);
/// How long a backfill's topic may be missing.
const TOPIC_DELAY: Duration = Duration::from_secs(5);

/// Every row of a round is younger than this.
pub(super) const ALL_ROWS: &str = "--since 60d";
const BY_COLUMN: &str = "--by created_at";

/// The flags that a fill needs after a refusal with this code.
const REMEDIES: &[(&str, &str)] = &[
    ("fill_time_column_needed", BY_COLUMN),
    ("fill_commit_times_unknown", BY_COLUMN),
    ("fill_rows_updated", BY_COLUMN),
    ("fill_no_gap", ALL_ROWS),
    ("fill_since_needed", ALL_ROWS),
    ("fill_rows_left_out", ALL_ROWS),
];

const DROP_POLL_INDEXES: &str = r"
DO $$
DECLARE
    name text;
BEGIN
    FOR name IN SELECT indexname FROM pg_indexes WHERE tablename = 'outbox' AND indexname LIKE '%\_walpost\_%' LOOP
        EXECUTE format('DROP INDEX app.%I', name);
    END LOOP;
END $$";

/// A row with invalid headers, which has a key of its own.
#[derive(Clone, Debug)]
pub(super) struct BadRow {
    pub(super) table: usize,
    pub(super) key: String,
    pub(super) event_id: String,
}

impl Round<'_> {
    pub(super) fn choose_relay(&self, random: &mut Random) -> usize {
        if random.percent(70) { FIRST } else { self.relays.len() - 1 }
    }

    pub(super) fn init_again(&mut self, manner: Manner) -> Result<(), Error> {
        let line = self.init_line();
        if self.plan.shape.mode == Mode::Wal {
            return self.perform(FIRST, line, manner).map(drop);
        }
        self.while_stopped(FIRST, |round| {
            // A lock timeout only leaves `init` with nothing to do.
            let _ = round.database.session()?.run(DROP_POLL_INDEXES);
            round.start_long_transaction(Duration::from_secs(4));
            round.pause(Duration::from_millis(100))?;
            round.perform(FIRST, line, manner).map(drop)
        })
    }

    pub(super) fn prune(&mut self, manner: Manner, random: &mut Random) -> Result<(), Error> {
        let age = random.pick(&["published", "published", "1s", "1d"]);
        let mut line = format!("prune --older-than {age} --yes");
        if self.plan.shape.has_archive {
            line += &format!(" --archive {}", self.archive.path().display());
        }
        let relay = self.choose_relay(random);
        if random.percent(20) {
            // Two schedulers start the same job.
            let twin = self.begin(relay, &line)?;
            self.background.push(twin);
        }
        self.perform(relay, &line, manner).map(drop)
    }

    pub(super) fn backfill(&mut self, random: &mut Random) -> Result<(), Error> {
        let topic = self.topics.legacy.clone();
        let is_topic_late = random.percent(40);
        let config =
            self.configurations.with_outbox(self.relays[FIRST].config.clone(), "first", "legacy.outbox", &topic);
        let config = config.outbox_key("backfill", r#"{ order_by = "id" }"#);
        if !is_topic_late {
            create_topic(&self.options.kafka, &topic)?;
        }
        self.relays[FIRST].topics.push(topic.clone());
        self.while_stopped(FIRST, |round| {
            round.relays[FIRST].walpost.configure(&config)?;
            let init = round.perform(FIRST, "init --with-prune", Manner::Foreground)?;
            let deployment = &mut round.relays[FIRST];
            if init.is_some_and(|init| init.is_success()) {
                deployment.config = config;
                deployment.kinds.push(Kind::Legacy);
            }
            Ok(deployment.walpost.configure(&deployment.config)?)
        })?;
        self.wait_for_start(FIRST, START_LIMIT)?;
        if is_topic_late {
            let kafka = self.options.kafka.clone();
            self.spawn(move |_| {
                std::thread::sleep(TOPIC_DELAY);
                // Without the topic, the relay cannot catch up, and the round reports that.
                let _ = create_topic(&kafka, &topic);
            });
        }
        Ok(())
    }

    pub(super) fn fill(&mut self, manner: Manner, random: &mut Random) -> Result<(), Error> {
        let relay = self.history.last_dropped_slot.take().unwrap_or(FIRST);
        self.while_stopped(relay, |round| {
            let line = round.preview_fill(relay, "", random)?;
            round.perform(relay, &format!("{line} --yes"), manner).map(drop)
        })
    }

    pub(super) fn fill_to_the_end(&mut self, relay: usize, flags: &str, random: &mut Random) -> Result<(), Error> {
        let line = self.preview_fill(relay, flags, random)?;
        let fill = self.call(relay, &format!("{line} --yes"))?;
        let mut corrected = line.clone();
        if !fill.is_success() && add_remedies(&mut corrected, &fill) {
            self.call(relay, &format!("{corrected} --yes"))?;
        }
        Ok(())
    }

    /// Previews a fill, adds the flags that its refusals ask for, and returns the command.
    fn preview_fill(&mut self, relay: usize, flags: &str, random: &mut Random) -> Result<String, Error> {
        // Only walpost deletes rows, and it must delete no row of a gap.
        let mut line = format!("repair --fill --rows-are-kept {flags}");
        if random.percent(30) || !self.plan.shape.tracks_commit_times {
            line += &format!(" {BY_COLUMN}");
        }
        if random.percent(60) {
            line += " --margin 1s";
        }
        loop {
            let preview = self.call(relay, &line)?;
            if preview.is_success() || !add_remedies(&mut line, &preview) {
                return Ok(line);
            }
        }
    }

    pub(super) fn reconcile(&mut self, manner: Manner, random: &mut Random) -> Result<(), Error> {
        let relay = self.choose_relay(random);
        self.perform(relay, &format!("reconcile {ALL_ROWS} --publish-missing --yes"), manner).map(drop)
    }

    /// Replays, drops, unmarks or erases the oldest bad row. Each bad row gets only one of these.
    pub(super) fn resolve_bad_row(&mut self, step: &Step) -> Result<(), Error> {
        let Some((row, id, open)) = self.find_dead_letter()? else {
            self.history.end_step(Outcome::Skipped, "no bad row is in the DLQ");
            return Ok(());
        };
        let table = self.application.name_of(row.table);
        match step.action {
            Action::DlqDrop => {
                self.history.dropped.insert(row.event_id);
                self.perform(FIRST, &format!("dlq drop --id {id} --yes"), step.manner)?;
            }
            Action::DlqErase => self.erase(&row, open, step.manner)?,
            Action::DlqUnmark => {
                self.call(FIRST, &format!("dlq replay --id {id} --yes"))?;
                self.perform(FIRST, &format!("dlq unmark --key {} --yes", row.key), Manner::Foreground)?;
            }
            _ => {
                let correction = format!("UPDATE {table} SET headers = NULL WHERE event_id = '{}'", row.event_id);
                self.database.session()?.run(&correction)?;
                let changed = if self.plan.shape.mode == Mode::Wal { "--changed" } else { "" };
                self.perform(FIRST, &format!("dlq replay --id {id} {changed} --yes"), step.manner)?;
            }
        }
        Ok(())
    }

    /// Takes the oldest bad row, if it is in the DLQ. Returns it with its DLQ ID and its key's open event IDs.
    fn find_dead_letter(&mut self) -> Result<Option<(BadRow, String, BTreeSet<String>)>, Error> {
        let Some(row) = self.bad_rows.first().cloned() else { return Ok(None) };
        for _ in 0..3 {
            let list = self.call(FIRST, &format!("dlq list --key {} --json", row.key))?;
            let open = parse_dead_letters(&list.output);
            if let Some(id) = open.get(&row.event_id).cloned() {
                self.bad_rows.remove(0);
                return Ok(Some((row, id, open.into_keys().collect())));
            }
            self.pause(Duration::from_millis(300))?;
        }
        Ok(None)
    }

    fn erase(&mut self, row: &BadRow, open: BTreeSet<String>, manner: Manner) -> Result<(), Error> {
        // A failover during the command could undo it, so it never runs in the background.
        let manner = if manner == Manner::Background { Manner::Foreground } else { manner };
        let erase = self.perform(FIRST, &format!("dlq erase --key {} --wait 5s --yes", row.key), manner)?;
        let is_complete = erase.is_some_and(|erase| erase.is_success());
        let erasure = Erasure {
            key: row.key.clone(),
            ended: self.clock.now(),
            events: if is_complete { open } else { BTreeSet::new() },
            first_record: self.consumer.read_to_end(LIMIT)?.len(),
        };
        self.history.erasures.push(erasure);
        Ok(())
    }

    pub(super) fn kill_relay(&mut self, random: &mut Random) -> Result<(), Error> {
        let relay = self.choose_relay(random);
        if self.relays[relay].instances.is_empty() {
            self.history.end_step(Outcome::Skipped, "the relay is down");
            return Ok(());
        }
        let instance = self.relays[relay].instances.remove(0);
        self.history.end_step(Outcome::Succeeded, self.relays[relay].name);
        self.finish(instance, Duration::ZERO).map(drop)
    }

    pub(super) fn add_second_relay(&mut self) -> Result<(), Error> {
        let topic = self.topics.second.clone();
        create_topic(&self.options.kafka, &topic)?;
        let config = self.configurations.of_relay("second", &topic);
        let relay = self.relays.len();
        self.relays.push(Deployment::new(&self.options.program, "second", config, &topic)?);
        let init = self.perform(relay, "init --with-prune --older-rows leave", Manner::Foreground)?;
        if !init.is_some_and(|init| init.is_success()) {
            self.relays[relay].kinds.clear();
        }
        self.relays[relay].since = self.clock.now();
        self.relays[relay].replicas = 1;
        self.wait_for_start(relay, START_LIMIT)
    }

    pub(super) fn change_sink(&mut self, random: &mut Random) -> Result<(), Error> {
        let is_confirmed = random.percent(35);
        let joins_others = random.percent(50) && self.plan.shape.mode == Mode::Poll;
        let run = if joins_others {
            self.run_with_stdout(is_confirmed)?
        } else {
            self.while_stopped(FIRST, |round| round.run_with_stdout(is_confirmed))?
        };
        let printed: Vec<String> = (run.output.lines())
            .filter_map(|line| crate::consumer::parse_line(0, line).ok()?.id().map(str::to_owned))
            .collect();
        // The refusal is the right result of a change without confirmation.
        let outcome = if is_confirmed && !run.is_success() { Outcome::Refused } else { Outcome::Succeeded };
        self.history.end_step(outcome, &format!("stdout received {} records", printed.len()));
        if is_confirmed {
            self.history.diverted.extend(printed);
        }
        Ok(())
    }

    /// Confirms the change of sink that `check` names, if it names one.
    fn confirm_sink(&self) -> Result<(), Error> {
        let walpost = &self.relays[FIRST].walpost;
        let checked = walpost.call(&["check"])?;
        if let Some((_, rest)) = checked.output.split_once("--confirm sink-") {
            let hash: String = rest.chars().take_while(char::is_ascii_hexdigit).collect();
            walpost.call(&["init", "--confirm", &format!("sink-{hash}")])?;
        }
        Ok(())
    }

    /// Runs an instance of the first relay with the stdout sink, for a moment.
    fn run_with_stdout(&mut self, is_confirmed: bool) -> Result<Finished, Error> {
        // The supervisor must not start another instance with the changed file.
        let replicas = std::mem::take(&mut self.relays[FIRST].replicas);
        let config = self.relays[FIRST].config.clone();
        self.relays[FIRST].walpost.configure(&config.clone().stdout())?;
        if is_confirmed {
            self.confirm_sink()?;
        }
        let running = self.begin(FIRST, "run")?;
        let deadline = self.clock.now() + Duration::from_secs(2);
        while running.is_running() && self.clock.now() < deadline {
            self.pause(Duration::from_millis(50))?;
        }
        let run = self.terminate(running)?;
        self.relays[FIRST].walpost.configure(&config)?;
        self.relays[FIRST].replicas = replicas;
        Ok(run)
    }
}

/// Adds the flags that a refused fill asks for. Returns whether any was missing.
fn add_remedies(line: &mut String, refusal: &Finished) -> bool {
    let length = line.len();
    let codes = refusal.codes();
    for (code, flags) in REMEDIES {
        let option = flags.split(' ').next().unwrap_or_default();
        if codes.contains(code) && !line.contains(option) {
            *line += &format!(" {flags}");
        }
    }
    line.len() > length
}
