//! A simulated operator who manages the DLQ with `walpost dlq` during the run. It lists dead letters, fixes the causes
//! that can be fixed, and replays or drops entries.
//!
//! Like a real operator, it does not know which fault is active. A command that fails must report that with an exit
//! code and an error message. The operator does not guess whether a failed command took effect, because the checker
//! reads the store at the end. This module also checks that no command fails while the system is healthy, and that a
//! successful command reports what it marked.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::Value;

use super::Error;
use super::inject::LIMIT;
use crate::clock::sleep_for;
use crate::relay::Walpost;
use crate::servers::{KafkaEndpoint, tail, wait_until};
use crate::workload::NARROW_TOPIC;
use crate::workload::random::Random;

/// The raised `max.message.bytes` of a topic, which exceeds the producer's own limit.
const WIDE_TOPIC: u32 = 2_000_000;
/// The range of the pause between two actions, in milliseconds.
const PAUSE: std::ops::Range<u32> = 300..1_500;
/// With more failed entries than this, the operator drops some to stay below the flood limit.
const MAX_FAILED: usize = 40;
/// How many times to replay a key whose queue keeps growing during the replay.
const REPLAY_ATTEMPTS: u32 = 4;
/// The time between checks of the relay's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A `--limit` that exceeds the number of dead letters.
const NO_LIMIT: &str = "2000000000";
/// Part of librdkafka's error text for an oversized record, which the relay quotes in the dead letter's reason.
const TOO_LARGE: &str = "too large";

/// A counter that is odd from the start of a fault until the relay has recovered from it.
#[derive(Debug, Default)]
pub(super) struct FaultPhase(AtomicU64);

impl FaultPhase {
    /// Records that a fault has started, or that the relay has recovered from one.
    pub(super) fn advance(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn now(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Counts of the operator's commands. Their effects show in the DLQ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deeds {
    /// Commands that were run.
    pub commands: u32,
    /// Commands that failed. A failure is acceptable only during a fault, and with an error message.
    pub failed: u32,
    /// Commands that marked entries for replay.
    pub replays: u32,
    /// Commands that marked entries to be dropped.
    pub drops: u32,
    /// Commands that removed marks.
    pub unmarks: u32,
    /// Descriptions of commands that misbehaved.
    pub violations: Vec<String>,
}

/// An action of the operator. Each action runs once before any action runs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    RaiseSizeLimit,
    LowerSizeLimit,
    ReplayOne,
    ReplayKey,
    ReplayAll,
    DropOne,
    DropKey,
    DropReason,
    Unmark,
}

const ACTIONS: [Action; 9] = [
    Action::RaiseSizeLimit,
    Action::LowerSizeLimit,
    Action::ReplayOne,
    Action::ReplayKey,
    Action::ReplayAll,
    Action::DropOne,
    Action::DropKey,
    Action::DropReason,
    Action::Unmark,
];

/// The fields of a DLQ entry that the operator decides on.
#[derive(Clone, Debug)]
struct Entry {
    id: String,
    outbox: String,
    route: Option<String>,
    key: Option<String>,
    reason: String,
    is_marked: bool,
    /// Whether the entry is parked and nobody has marked or unmarked it, so that the relay replays it automatically.
    may_auto_replay: bool,
    /// Whether the entry would still fail after the topic's size limit is raised.
    is_unfixable: bool,
}

/// A running operator. On drop, it finishes its current action and stops.
pub(super) struct Operator {
    shared: Arc<Shared>,
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// The state that the operator's thread shares with its handle.
struct Shared {
    walpost: Arc<Walpost>,
    kafka: KafkaEndpoint,
    topics: Vec<String>,
    phase: Arc<FaultPhase>,
    deeds: Mutex<Deeds>,
}

impl Operator {
    /// Starts the operator. The topics must have the low size limit, [`NARROW_TOPIC`].
    pub(super) fn start(
        walpost: Arc<Walpost>,
        bootstrap: &str,
        topics: Vec<String>,
        phase: Arc<FaultPhase>,
        seed: u64,
    ) -> Self {
        let (kafka, deeds) = (KafkaEndpoint::at(bootstrap), Mutex::default());
        let shared = Arc::new(Shared { walpost, kafka, topics, phase, deeds });
        let is_stopping = Arc::new(AtomicBool::new(false));
        let (thread_shared, stopping) = (Arc::clone(&shared), Arc::clone(&is_stopping));
        let thread = thread::spawn(move || thread_shared.work(seed, &stopping));
        Self { shared, is_stopping, thread: Some(thread) }
    }

    /// Stops the random actions.
    pub(super) fn stop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }

    /// Cleans up the DLQ at the end of the run.
    ///
    /// Raises the size limit, replays the oversized rows, and drops the other failed entries. The relay must then
    /// replay the parked entries automatically, except those that were unmarked, which a final replay sends. Entries
    /// whose route is NULL stay in the DLQ.
    pub(super) fn clean_up(&self) -> Result<(), Error> {
        self.shared.set_size_limit(WIDE_TOPIC)?;
        self.shared.mark(&["replay", "--reason", TOO_LARGE]);
        self.wait_until_idle()?;
        let failed = self.shared.list(&["--cause", "row,route", "--limit", NO_LIMIT]).unwrap_or_default();
        let unfixable = failed.iter().filter(|entry| !entry.reason.contains("[route_null]"));
        let ids: Vec<&str> = unfixable.map(|entry| entry.id.as_str()).collect();
        if !ids.is_empty() {
            self.shared.mark(&["drop", "--state", "waiting,replay", "--id", &ids.join(",")]);
        }
        self.wait_until_idle()?;
        self.shared.mark(&["replay", "--all"]);
        self.wait_until_idle()
    }

    /// Waits until the relay has processed every mark that it can. Any remaining marked entry is then behind an
    /// unmarked one.
    fn wait_until_idle(&self) -> Result<(), Error> {
        let mut left = usize::MAX;
        loop {
            let (mut is_done, before) = (false, left);
            wait_until("dead letters to be replayed or dropped", LIMIT, || {
                sleep_for(POLL_INTERVAL);
                let Some(open) = self.shared.list(&["--limit", NO_LIMIT]) else { return false };
                (is_done, left) = (is_idle(&open), open.len());
                is_done || left < before
            })?;
            if is_done {
                return Ok(());
            }
        }
    }

    pub(super) fn deeds(&self) -> Deeds {
        self.shared.deeds().clone()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns whether the relay has nothing left to process: no key's first entry is marked or due for automatic replay.
fn is_idle(open: &[Entry]) -> bool {
    open.iter().enumerate().all(|(position, entry)| {
        let is_first = !open[..position].iter().any(|earlier| entry.waits_behind(earlier));
        !(is_first && (entry.is_marked || entry.may_auto_replay && entry.key.is_some()))
    })
}

impl Entry {
    /// A key has a queue for each route. But a route that makes no legal topic may get any topic once it is corrected,
    /// so it shares its queue with the key's other routes.
    fn waits_behind(&self, earlier: &Self) -> bool {
        let has_same_key = self.key.is_some() && self.key == earlier.key && self.outbox == earlier.outbox;
        has_same_key && (self.route == earlier.route || !earlier.has_legal_route() || !self.has_legal_route())
    }

    fn has_legal_route(&self) -> bool {
        let is_legal = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
        self.route.as_ref().is_some_and(|route| route.chars().all(is_legal))
    }
}

impl Shared {
    fn deeds(&self) -> MutexGuard<'_, Deeds> {
        self.deeds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self, seed: u64, is_stopping: &AtomicBool) {
        let mut random = Random::for_writer(seed, u32::MAX - 1);
        let mut round = Vec::new();
        while !is_stopping.load(Ordering::Relaxed) {
            let pause = PAUSE.start + random.below(PAUSE.end - PAUSE.start);
            sleep_for(Duration::from_millis(u64::from(pause)));
            if round.is_empty() {
                round = ACTIONS.to_vec();
            }
            let index = usize::try_from(random.below(u32::try_from(round.len()).unwrap_or(0))).unwrap_or(0);
            let action = round.swap_remove(index);
            self.perform(action, &mut random, is_stopping);
        }
    }

    fn perform(&self, action: Action, random: &mut Random, is_stopping: &AtomicBool) {
        match action {
            // This fails while the broker is unreachable. A later round tries again.
            Action::RaiseSizeLimit => {
                drop(self.set_size_limit(WIDE_TOPIC).map(|()| self.mark(&["replay", "--reason", TOO_LARGE])));
            }
            Action::LowerSizeLimit => drop(self.set_size_limit(NARROW_TOPIC)),
            Action::ReplayAll => self.mark(&["replay", "--all"]),
            Action::DropReason => self.mark(&["drop", "--reason", "topic_name_invalid"]),
            Action::Unmark => self.mark(&["unmark", "--all"]),
            Action::ReplayOne | Action::ReplayKey | Action::DropOne | Action::DropKey => {
                let Some(entries) = self.list(&["--state", "waiting", "--cause", "row,route"]) else { return };
                if entries.len() > MAX_FAILED {
                    self.mark(&["drop", "--cause", "row", "--limit", "20"]);
                }
                let chosen = usize::try_from(random.below(u32::try_from(entries.len()).unwrap_or(0))).unwrap_or(0);
                if let Some(entry) = entries.get(chosen) {
                    self.act_on_entry(action, entry, is_stopping);
                }
            }
        }
    }

    fn act_on_entry(&self, action: Action, entry: &Entry, is_stopping: &AtomicBool) {
        let key = entry.key.as_deref().map(|key| ["--outbox", &entry.outbox, "--key", key]);
        match (action, key) {
            (Action::ReplayOne, _) => self.mark(&["replay", "--id", &entry.id]),
            (Action::DropKey, Some(key)) => self.mark(&[&["drop"], &key[..]].concat()),
            (Action::DropOne | Action::ReplayKey, Some(key)) => {
                if action == Action::DropOne || entry.is_unfixable {
                    self.mark(&["drop", "--id", &entry.id]);
                }
                self.replay_key(&key, is_stopping);
            }
            _ => self.mark(&["drop", "--id", &entry.id]),
        }
    }

    /// Replays a key until it has no entries left, or until it has a failed entry. One replay may not be enough,
    /// because rows committed in the meantime are parked behind the key's entries.
    fn replay_key(&self, key: &[&str], is_stopping: &AtomicBool) {
        for _ in 0..REPLAY_ATTEMPTS {
            let failed = self.list(&[&["--state", "waiting", "--cause", "row,route"], key].concat());
            let open = self.list(&[&["--limit", "1"], key].concat());
            let is_clear = open.is_none_or(|open| open.is_empty()) || failed.is_none_or(|failed| !failed.is_empty());
            if is_clear || is_stopping.load(Ordering::Relaxed) {
                return;
            }
            self.mark(&[&["replay"], key].concat());
            sleep_for(Duration::from_millis(500));
        }
    }

    fn set_size_limit(&self, bytes: u32) -> Result<(), Error> {
        let bytes = bytes.to_string();
        let configure = |topic: &String| self.kafka.order_configuration(topic, &[("max.message.bytes", &bytes)]);
        self.topics.iter().try_for_each(configure).map_err(Error::from)
    }

    /// Runs `walpost dlq list` and returns the entries, or `None` if the command failed or its output is invalid.
    fn list(&self, options: &[&str]) -> Option<Vec<Entry>> {
        let output = self.call(&[&["list", "--json"], options].concat())?;
        let entries: Option<Vec<Entry>> = output.lines().map(parse_entry).collect();
        if entries.is_none() {
            self.deeds().violations.push(format!("cannot parse the output of `walpost dlq list --json`:\n{output}"));
        }
        entries
    }

    /// Runs a command that marks entries, and counts it if it changed any mark.
    fn mark(&self, arguments: &[&str]) {
        let Some(output) = self.call(&[arguments, &["--yes"]].concat()) else { return };
        let mut deeds = self.deeds();
        let is_marked = is_marked(&output).unwrap_or_else(|| {
            let violation =
                format!("`walpost dlq {}` succeeded without reporting what it did:\n{output}", arguments.join(" "));
            deeds.violations.push(violation);
            false
        });
        match arguments.first() {
            Some(&"replay") => deeds.replays += u32::from(is_marked),
            Some(&"drop") => deeds.drops += u32::from(is_marked),
            _ => deeds.unmarks += u32::from(is_marked),
        }
    }

    /// Runs `walpost dlq` and returns its output, or `None` if it failed.
    fn call(&self, arguments: &[&str]) -> Option<String> {
        let before = self.phase.now();
        let ended = self.walpost.call(&[&["dlq"], arguments].concat());
        let is_healthy = before.is_multiple_of(2) && before == self.phase.now();
        let mut deeds = self.deeds();
        deeds.commands += 1;
        let problem = match ended {
            Ok(ended) if ended.code() == Some(0) => return Some(ended.output),
            // This operator races with the relay on purpose.
            Ok(ended) if ended.log.contains("[dlq_too_late]") => return Some(ended.output + &ended.log),
            Ok(ended) => {
                let stderr = ended.log.trim();
                let has_message = stderr.contains(' ') && !stderr.contains("panicked") && ended.code().is_some();
                (is_healthy || !has_message).then(|| format!("{}, stderr: {}", ended.status, tail(stderr)))
            }
            Err(error) => Some(error.to_string()),
        };
        deeds.failed += 1;
        let when = if is_healthy { "failed while no fault was active" } else { "failed during a fault" };
        deeds
            .violations
            .extend(problem.map(|problem| format!("`walpost dlq {}` {when}: {problem}", arguments.join(" "))));
        None
    }
}

/// Returns whether a successful command changed any mark, or `None` if it printed nothing. A command changes no mark if
/// the relay has already processed the selected dead letters.
fn is_marked(output: &str) -> Option<bool> {
    (!output.is_empty()).then(|| !["[dlq_no_match]", "[dlq_unchanged]"].iter().any(|code| output.contains(code)))
}

/// Parses one line of `walpost dlq list --json`.
fn parse_entry(line: &str) -> Option<Entry> {
    let json: Value = serde_json::from_str(line).ok()?;
    let text = |name: &str| json.get(name)?.as_str().map(str::to_owned);
    let reason = text("reason").unwrap_or_default();
    // A row that has failed many times exceeds more than just the topic's limit.
    let is_unfixable = !reason.to_lowercase().contains(TOO_LARGE) || json.get("attempts")?.as_i64()? > 3;
    let (id, outbox) = (json.get("id")?.as_i64()?.to_string(), text("outbox")?);
    let is_marked = matches!(text("state")?.as_str(), "replay" | "drop");
    let may_auto_replay = !is_marked && text("cause").as_deref() == Some("parked") && text("marked_by").is_none();
    Some(Entry { id, outbox, route: text("route"), key: text("key"), reason, is_marked, may_auto_replay, is_unfixable })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_entry_and_detects_unfixable_failures() {
        let line = |reason: &str, attempts: i64| {
            format!(
                r#"{{"id": 7, "state": "waiting", "outbox": "o", "key": "key-1", "reason": {reason:?}, "attempts": {attempts}}}"#
            )
        };
        for (reason, attempts, is_unfixable) in [
            ("Message size too large", 1, false),
            ("Broker: Message size too large", 4, true),
            ("no topic can be called \"no topic\"", 1, true),
        ] {
            let entry = parse_entry(&line(reason, attempts)).unwrap();
            assert_eq!((entry.id.as_str(), entry.key.as_deref()), ("7", Some("key-1")));
            assert_eq!(entry.is_unfixable, is_unfixable, "{reason}");
        }
        assert!(parse_entry("no JSON").is_none());
    }

    #[test]
    fn detects_whether_command_changed_marks() {
        for (output, expected) in [
            ("3 dead letters marked for replay\na running relay sends them in order within seconds\n", Some(true)),
            ("1 dead letter unmarked\n", Some(true)),
            ("[dlq_no_match] text\n", Some(false)),
            ("[dlq_unchanged] text\n", Some(false)),
            ("", None),
        ] {
            assert_eq!(is_marked(output), expected, "{output}");
        }
    }

    #[test]
    fn idle_when_every_marked_entry_is_behind_an_unmarked_one() {
        let entry = |key: &str, state: &str| {
            let key = if key.is_empty() { "null".to_owned() } else { format!("{key:?}") };
            let line = r#"{"id": 7, "state": "STATE", "outbox": "o", "route": "r", "key": KEY, "attempts": 1}"#;
            parse_entry(&line.replace("STATE", state).replace("KEY", &key)).unwrap()
        };
        for (entries, expected) in [
            (&[][..], true),
            (&[("a", "waiting"), ("a", "replay"), ("b", "waiting")], true),
            (&[("a", "waiting"), ("b", "drop")], false),
            (&[("", "waiting"), ("", "replay")], false),
        ] {
            let entries: Vec<Entry> = entries.iter().map(|(key, state)| entry(key, state)).collect();
            assert_eq!(is_idle(&entries), expected, "{entries:?}");
        }
    }
}
