//! What must hold between the steps of routine changes, and at their end.

use std::thread::sleep;
use std::time::Duration;

use super::RoutineRound;
use super::changes::HEADER;
use super::ledger::{Record, Stream};
use crate::chaos::operations::Rule;
use crate::chaos::operations::round::LIMIT;
use crate::failure::Error;
use crate::ordinary::Mode;

/// How long a change may delay the events of another topic. It is below librdkafka's 30 seconds of waiting for a topic.
const UNRELATED_LIMIT: Duration = Duration::from_secs(20);
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// The errors that say that events were lost.
const LOSS_ALARMS: [&str; 2] = ["[outbox_rows_skipped]", "[poll_rows_deleted]"];

impl RoutineRound<'_> {
    /// Checks that each event so far arrives if it can, and that `status` fails otherwise.
    pub(super) fn check_progress(&mut self) -> Result<(), Error> {
        if !self.has_valid_credentials() {
            return Ok(());
        }
        self.ledger.add_events(self.writers.take_committed());
        let position = self.shop.value("SELECT pg_current_wal_flush_lsn()")?;
        self.check_flow()?;
        if self.ledger.missing().next().is_none() {
            return Ok(());
        }
        if !self.findings.has(Rule::SkipsReported) {
            self.check_status(&position)?;
        }
        // The earlier events may have got through before the relay noticed the closed route.
        self.ledger.add_events(self.writers.take_committed());
        self.check_flow()
    }

    /// Returns whether the stream's topic exists, and every instance knows its table.
    fn is_open(&self, stream: Stream) -> bool {
        let is_known = stream != Stream::NewOutbox || self.instances.iter().all(|instance| instance.release.has_outbox);
        is_known && self.consumers.contains_key(&stream)
    }

    fn check_flow(&mut self) -> Result<(), Error> {
        // After a stall, each further check would only wait for its limit.
        if self.findings.has(Rule::OpenTopicsFlow) {
            return Ok(());
        }
        let since = self.clock.now();
        loop {
            let due = self.ledger.missing().filter(|event| self.is_open(event.stream));
            // The unrelated stream sorts first.
            let Some(event) = due.min_by_key(|event| event.stream) else { return Ok(()) };
            let limit = if event.stream == Stream::Unrelated { UNRELATED_LIMIT } else { LIMIT };
            if self.clock.now() > since + limit {
                self.findings.add(Rule::OpenTopicsFlow, format!("{event} was missing at {:.1?}", self.clock.now()));
                return Ok(());
            }
            self.read_topics()?;
        }
    }

    /// `status` may be healthy while an event is on its way, but not once the slot has passed it, and not for long.
    /// `position` is after every event in the ledger.
    fn check_status(&mut self, position: &str) -> Result<(), Error> {
        let deadline = self.clock.now() + LIMIT;
        while self.ledger.missing().next().is_some() {
            let is_overdue = self.has_slot_passed(position)? || self.clock.now() > deadline;
            if !self.health_reports()?.contains(&true) {
                break;
            }
            self.read_topics()?;
            if is_overdue && let Some(event) = self.ledger.missing().next() {
                self.findings.add(Rule::SkipsReported, format!("{event} was missing at {:.1?}", self.clock.now()));
                break;
            }
            sleep(STATUS_INTERVAL);
        }
        Ok(())
    }

    fn has_slot_passed(&self, position: &str) -> Result<bool, Error> {
        let query = format!("SELECT confirmed_flush_lsn >= '{position}' FROM pg_replication_slots WHERE NOT temporary");
        Ok(self.plan.shape.mode == Mode::Wal && self.shop.value(&query)? == "t")
    }

    /// Runs `status` beside each instance, with its file, and once with only the database. Returns whether each was healthy.
    fn health_reports(&mut self) -> Result<Vec<bool>, Error> {
        let mut reports = Vec::new();
        for index in 0..self.instances.len() {
            let release = self.instances[index].release;
            self.use_file(release)?;
            let began = self.clock.now();
            let ended = self.shop.call_beside(&self.instances[index].process, &["status"])?;
            reports.push(self.record(&format!("status {release}"), began, ended));
        }
        let began = self.clock.now();
        let ended = self.shop.call(&["status"])?;
        if let Some(alarm) = ended.output.lines().find(|line| LOSS_ALARMS.iter().any(|code| line.contains(code))) {
            self.findings.add(Rule::NoFalseAlarm, alarm.to_owned());
        }
        reports.push(self.record("status from another host", began, ended));
        Ok(reports)
    }

    fn read_topics(&mut self) -> Result<(), Error> {
        for (&stream, consumer) in &mut self.consumers {
            consumer.read_to_end(LIMIT)?;
            for record in consumer.take() {
                self.ledger.add_record(Record { stream, key: record.key_text(), payload: record.value_text() });
            }
        }
        Ok(())
    }

    /// Every change is complete, and the writers have stopped.
    pub(super) fn check_end(&mut self) -> Result<(), Error> {
        if self.instances.iter().any(|instance| instance.release != self.latest) {
            self.findings.add(Rule::ChangesComplete, format!("no instance starts {}", self.latest));
        }
        self.use_file(self.latest)?;
        let began = self.clock.now();
        let timeout = format!("{}s", LIMIT.as_secs());
        let waited = self.shop.walpost.begin(&["wait", "--timeout", &timeout])?.wait(2 * LIMIT)?;
        let has_caught_up = self.record("wait", began, waited);
        self.ledger.add_events(self.writers.take_committed());
        self.read_topics()?;
        self.ledger.audit(&mut self.findings);
        if !has_caught_up {
            self.findings.add(Rule::ChangesComplete, "`wait` failed".to_owned());
            return Ok(());
        }
        self.check_final_status()?;
        if self.latest.has_header {
            self.check_header()?;
        }
        Ok(())
    }

    fn check_final_status(&mut self) -> Result<(), Error> {
        let deadline = self.clock.now() + LIMIT;
        // A standby is never healthy.
        let standbys = usize::from(self.plan.shape.mode == Mode::Wal);
        while self.health_reports()?.iter().filter(|is_healthy| !**is_healthy).count() > standbys {
            if self.clock.now() > deadline {
                self.findings.add(Rule::ChangesComplete, "`status` stays unhealthy".to_owned());
                return Ok(());
            }
            sleep(STATUS_INTERVAL);
        }
        if let Some(event) = self.ledger.missing().next() {
            self.findings.add(Rule::SkipsReported, format!("{event} was missing at the end"));
        }
        Ok(())
    }

    fn check_header(&mut self) -> Result<(), Error> {
        let mut consumer = self.shop.consumer(Stream::Unrelated.route())?;
        let newest = consumer.read_to_end(LIMIT)?.iter().max_by_key(|record| record.timestamp_ms);
        if newest.is_none_or(|record| record.header(HEADER).is_none()) {
            self.findings.add(Rule::ChangesComplete, format!("the newest record lacks the header {HEADER}"));
        }
        Ok(())
    }
}
