//! Runs one case alone: creates its tables, starts a relay, runs its statements, and then inserts a marker row.
//!
//! The relay is already streaming when the first statement runs, as Debezium was during the recording. The marker goes
//! to a second outbox of the same relay. Once the marker has arrived and the relay has stopped gracefully, no record is
//! in flight. The comparison is then reliable even for a case that expects no records.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::relay::{Config, Ended, Relay, Walpost};
use walpost_testkit::servers::{Database, OwnedTopics, Row, shared_kafka, shared_postgres, wait_until};

use super::case::{Case, Expected, Options};
use super::compare::{Comparison, Window};
use super::{CaseResult, Outcome, dead_letters};
use crate::support::rig::{LIMIT, WALPOST};

/// The time limit for one step of a case.
pub(super) const STEP_TIMEOUT: Duration = LIMIT;

/// The maximum number of differences to show for a case.
const MAX_DIFFERENCES: usize = 8;

/// Labels the clock readings in a script's output.
const CLOCK: &str = "the clock of the server";

/// The columns of the marker's outbox.
pub(super) const MARKER_COLUMNS: &str = "(id int, aggregatetype text, aggregateid text, payload text)";
pub(super) const MARKER_ROW: &str = "VALUES (1, 'marker', 'key', 'text')";

/// The exit code for a row that stops the relay.
const BAD_ROW: i32 = 7;

/// Runs cases one after another in one database.
pub(super) struct SoloRunner {
    database: Database,
}

impl SoloRunner {
    pub(super) fn open() -> Outcome<Self> {
        Ok(Self { database: shared_postgres().fresh_database("parity")? })
    }

    /// Returns `server_version_num`.
    pub(super) fn version() -> Outcome<i32> {
        Ok(Self::open()?.database.value("SHOW server_version_num")?.parse()?)
    }

    /// Runs a case and compares the result with its expectation.
    pub(super) fn run(&self, case: &Case) -> CaseResult {
        let difference = self.try_run(case).err().map(|error| error.to_string());
        CaseResult { name: case.name.clone(), difference }
    }

    fn try_run(&self, case: &Case) -> Outcome {
        // Cases share the topics outside their prefix, so cases that use such topics must take turns.
        static FOREIGN_TOPICS: Mutex<()> = Mutex::new(());
        let topics = topics(case);
        let foreign: Vec<&str> =
            topics.iter().map(String::as_str).filter(|topic| !topic.starts_with(&case.prefix)).collect();
        let turn = || FOREIGN_TOPICS.lock().unwrap_or_else(PoisonError::into_inner);
        let _turn = (!foreign.is_empty()).then(turn);
        let prefix = case.prefix.clone();
        let _topics = OwnedTopics::new(shared_kafka(), move |topic| topic.starts_with(&prefix));
        let outcome = CaseRun::prepare(&self.database, case, &foreign).and_then(|mut case_run| case_run.run());
        // The number of slots is limited, and each retains WAL.
        self.drop_slot(&case.prefix)?;
        outcome
    }

    fn drop_slot(&self, name: &str) -> Outcome {
        let from = format!("FROM pg_replication_slots WHERE slot_name = '{name}'");
        self.database.psql(&format!("{}\nSELECT pg_drop_replication_slot(slot_name) {from}", walsender_gone(name)))?;
        Ok(())
    }
}

/// Returns a statement that waits until the slot is inactive. The server takes a moment to notice that a relay exited.
pub(super) fn walsender_gone(slot: &str) -> String {
    format!(
        "DO $$ BEGIN\n\
           FOR attempt IN 1..1000 LOOP\n\
             EXIT WHEN NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{slot}' AND active);\n\
             PERFORM pg_sleep(0.01);\n\
           END LOOP;\n\
         END $$;"
    )
}

/// Reads all available records. Retries, because a new partition may briefly have no leader.
pub(super) fn read_to_end(consumer: &mut Consumer) -> Outcome<&[Received]> {
    wait_until("the partitions to have leaders", STEP_TIMEOUT, || consumer.read_to_end(STEP_TIMEOUT).is_ok())?;
    Ok(consumer.records())
}

/// Returns the topics that a case may write to. The usual `.order` topic is included even if no record is expected.
pub(super) fn topics(case: &Case) -> BTreeSet<String> {
    let expected = case.expected().iter().map(|record| record.topic.clone());
    expected.chain([format!("{}.order", case.prefix)]).collect()
}

/// A running case.
struct CaseRun<'a> {
    database: &'a Database,
    case: &'a Case,
    walpost: Walpost,
    consumer: Consumer,
    /// The number of records that the unprefixed topics held before the case.
    older: usize,
    windows: Vec<Window>,
}

impl<'a> CaseRun<'a> {
    fn prepare(database: &'a Database, case: &'a Case, foreign: &[&str]) -> Outcome<Self> {
        let kafka = shared_kafka();
        for topic in foreign {
            // An earlier case may have created it.
            let _ = kafka.create_topic(topic, case.partitions(topic));
        }
        let mut own = topics(case);
        own.retain(|topic| !foreign.contains(&topic.as_str()));
        own.insert(marker(case));
        let own = own.iter().map(|topic| (topic.as_str(), case.partitions(topic)));
        kafka.create_topics(&own.collect::<Vec<_>>())?;
        let prefix = &case.prefix;
        let (ddl, published, options) = (case.ddl.join("\n;\n"), case.published(), &case.publication);
        database.psql(&format!(
            "CREATE SCHEMA {prefix};\nSET search_path = {prefix}, public;\n{ddl}\n;\n\
             CREATE TABLE parity_marker {MARKER_COLUMNS};\n\
             CREATE PUBLICATION {prefix} {published} WITH ({options});\n\
             CREATE PUBLICATION {prefix}_marker FOR TABLE parity_marker WITH (publish = 'insert')"
        ))?;
        let walpost = Walpost::new(&*WALPOST, &config(database, case))?;
        let mut consumer = Consumer::of_prefix(kafka.bootstrap(), prefix)?.and_topics(foreign);
        let older = if foreign.is_empty() { 0 } else { read_to_end(&mut consumer)?.len() };
        Ok(Self { database, case, walpost, consumer, older, windows: Vec::new() })
    }

    fn run(&mut self) -> Outcome {
        let ours = self.case.ours();
        let refusal = ours.and_then(|ours| ours.refuses_start.as_deref());
        let stop = ours.and_then(|ours| ours.stops.as_deref());
        match (refusal, stop) {
            (Some(words), _) => self.expect_refusal(words),
            (None, Some(words)) => self.expect_stop(words),
            (None, None) => self.expect_delivery(),
        }
    }

    /// Checks that the relay refuses to start.
    fn expect_refusal(&mut self, words: &[String]) -> Outcome {
        let relay = self.walpost.start()?;
        if relay.wait_for_log(STREAMING, STEP_TIMEOUT).is_ok() {
            return Err(format!(
                "the relay started, but should have refused with {words:?}; its log:\n{}",
                relay.log()
            )
            .into());
        }
        let ended = relay.wait(STEP_TIMEOUT)?;
        // Exit code 1 means an unexpected error.
        if matches!(ended.code(), None | Some(0 | 1)) {
            return Err(format!("the relay exited with {}; its log:\n{}", ended.status, ended.log).into());
        }
        assert_words(&ended, words.iter().map(String::as_str))?;
        self.compare(self.case.expected())
    }

    /// Checks that the relay stops at a statement, and stops there again after a restart because the slot has not
    /// advanced.
    fn expect_stop(&mut self, words: &[String]) -> Outcome {
        for is_first in [true, false] {
            let relay = if is_first { self.start()? } else { self.walpost.start()? };
            if is_first {
                self.write()?;
            }
            self.assert_stopped(relay, words.iter().map(String::as_str))?;
            self.compare(self.case.expected())?;
        }
        Ok(())
    }

    /// Checks that the bad rows are dead-lettered and all other rows arrive.
    fn expect_delivery(&mut self) -> Outcome {
        let relay = self.start()?;
        // During the recording, Debezium read the catalog after the last statement. A faster relay would see an earlier
        // state.
        if self.case.alters_catalog_details() {
            relay.sigstop()?;
            self.write()?;
            relay.sigcont()?;
        } else {
            self.write()?;
        }
        self.wait_for_marker(&relay)?;
        let ended = relay.stop(STEP_TIMEOUT)?;
        if ended.code() != Some(0) {
            return Err(format!("the relay exited with {}; its log:\n{}", ended.status, ended.log).into());
        }
        let count = self.read()?.iter().filter(|record| record.topic == marker(self.case)).count();
        // When the broker rejects a row, the other in-flight records are resent.
        if count == 0 || count > 1 && !self.case.has_bad_rows() {
            return Err(format!("the marker arrived {count} times").into());
        }
        self.compare(self.case.expected())?;
        let differences = dead_letters::differences(self.database, self.case)?;
        if differences.is_empty() { Ok(()) } else { Err(differences.join("\n  ").into()) }
    }

    fn start(&self) -> Outcome<Relay> {
        let relay = self.walpost.start()?;
        relay.wait_for_log(STREAMING, STEP_TIMEOUT)?;
        Ok(relay)
    }

    /// Runs the statements, then inserts the marker.
    fn write(&mut self) -> Outcome {
        let rows = self.database.psql(&format!("{}INSERT INTO parity_marker {MARKER_ROW}", script(self.case)))?;
        self.windows = windows(self.case, &mut readings(&rows)?.into_iter())?;
        Ok(())
    }

    fn wait_for_marker(&mut self, relay: &Relay) -> Outcome {
        let topic = marker(self.case);
        let has_arrived = |records: &[Received]| records.iter().any(|record| record.topic == topic);
        self.consumer
            .read_until("the marker", STEP_TIMEOUT, |records| has_arrived(records) || !relay.is_running())
            .map_err(|error| format!("{error}\nthe relay's log:\n{}", relay.log()))?;
        if !has_arrived(self.consumer.records()) && !relay.is_running() {
            return Err(format!("the relay exited before the marker arrived; its log:\n{}", relay.log()).into());
        }
        Ok(())
    }

    /// Waits until the relay exits because of a bad row, and checks its error.
    fn assert_stopped<'b>(&self, relay: Relay, words: impl IntoIterator<Item = &'b str>) -> Outcome {
        let ended = relay.wait(STEP_TIMEOUT)?;
        if ended.code() != Some(BAD_ROW) {
            return Err(format!("the relay exited with {}; its log:\n{}", ended.status, ended.log).into());
        }
        assert_words(&ended, words)
    }

    fn read(&mut self) -> Outcome<Vec<Received>> {
        let records = read_to_end(&mut self.consumer)?;
        Ok(records.get(self.older..).unwrap_or_default().to_vec())
    }

    /// Compares all records in the topics except the marker.
    fn compare(&mut self, expected: &[Expected]) -> Outcome {
        let mut received = self.read()?;
        received.retain(|record| record.topic != marker(self.case));
        compare(self.case, &self.windows, expected, &received)
    }
}

/// Returns the case's statements, with a reading of the server's clock before and after each.
pub(super) fn script(case: &Case) -> String {
    let clock = format!("SELECT '{CLOCK}', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint;\n");
    let statements = case.dml.iter().map(|statement| format!("{clock}{statement}\n;\n")).collect::<String>();
    format!("SET search_path = {}, public;\n{statements}{clock}", case.prefix)
}

/// Extracts the clock readings from script output, in microseconds.
pub(super) fn readings(rows: &[Row]) -> Outcome<Vec<i64>> {
    let readings = rows.iter().filter(|row| row.first().is_some_and(|cell| cell == CLOCK));
    readings.map(|row| Ok(row.get(1).ok_or("a clock reading has no value")?.parse()?)).collect()
}

/// Returns the time span of each statement. Consumes the case's share of `readings`.
pub(super) fn windows(case: &Case, readings: &mut impl Iterator<Item = i64>) -> Outcome<Vec<Window>> {
    let times: Vec<i64> = readings.take(case.dml.len() + 1).collect();
    if times.len() != case.dml.len() + 1 {
        return Err(format!("{} statements but {} clock readings", case.dml.len(), times.len()).into());
    }
    Ok(case.dml.iter().zip(times.windows(2)).map(|(text, times)| window(text, times)).collect())
}

/// Compares a case's received records with the expected ones.
pub(super) fn compare(case: &Case, windows: &[Window], expected: &[Expected], received: &[Received]) -> Outcome {
    let comparison = Comparison { windows, is_loose: case.is_loose() };
    let mut differences = comparison.differences(expected, received);
    // One extra record makes all later records differ, so limit the output.
    let more = differences.split_off(differences.len().min(MAX_DIFFERENCES)).len();
    differences.extend((more > 0).then(|| format!("and {more} more differences")));
    if differences.is_empty() { Ok(()) } else { Err(differences.join("\n  ").into()) }
}

/// Logged when the relay starts reading the slot.
pub(super) const STREAMING: &str = "[streaming]";

fn assert_words<'a>(ended: &Ended, words: impl IntoIterator<Item = &'a str>) -> Outcome {
    let log = ended.log.to_lowercase();
    match words.into_iter().find(|word| !log.contains(&word.to_lowercase())) {
        Some(word) => Err(format!("the relay's log lacks {word:?}:\n{}", ended.log).into()),
        None => Ok(()),
    }
}

/// Returns the marker's topic.
fn marker(case: &Case) -> String {
    format!("{}.parity-marker", case.prefix)
}

fn config(database: &Database, case: &Case) -> Config {
    let prefix = &case.prefix;
    let topic = marker(case);
    let config = Config::new(&database.url(), prefix)
        .kafka(shared_kafka().bootstrap())
        .set("source", "publication", &format!(r#"["{prefix}", "{prefix}_marker"]"#))
        .set("source", "create", "true")
        .set("retry", "max_ms", "1000")
        .outbox(&format!("{prefix}.parity_marker"), &[("route.topic.replacement", &topic)]);
    with_outboxes(config, case)
}

/// Adds a case's outboxes to the configuration.
pub(super) fn with_outboxes(config: Config, case: &Case) -> Config {
    let (router, connect) = (case.router.clone(), case.connect());
    // The recorded times are older than the retention of the topics.
    let config = config.set("sink", "keep_timestamps", "true");
    case.outboxes().into_iter().fold(config, |config, table| {
        // Debezium reads a time without a zone as UTC.
        config.outbox(table, &pairs(&router)).connect(&pairs(&connect)).outbox_key("time_zone", "'UTC'")
    })
}

fn pairs(options: &Options) -> Vec<(&str, &str)> {
    options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

/// Builds a window from two clock readings in microseconds. Truncates them to milliseconds, like a record's commit
/// time.
fn window(statement: &str, readings: &[i64]) -> Window {
    let ms = |index: usize| readings.get(index).copied().unwrap_or_default().div_euclid(1_000);
    Window { statement: statement.to_owned(), from_ms: ms(0), to_ms: ms(1) }
}
