//! The actions that move the database or the relay. The operator takes the steps that the manual gives for each.

use std::time::Duration;

use super::application::{MAIN, Transaction};
use super::deployment::FIRST;
use super::evidence::{Gap, Outcome};
use super::operator::ALL_ROWS;
use super::plan::Mode;
use super::round::{LIMIT, Round, create_topic};
use crate::failure::Error;
use crate::relay::{Walpost, toml_string};
use crate::workload::random::Random;

/// Long enough for a relay to store its horizon.
const HORIZON_INTERVAL: Duration = Duration::from_secs(7);

/// Rollbacks use transaction IDs that a subscriber never sees.
const USE_TRANSACTION_IDS: &str =
    "DO $$ BEGIN FOR i IN 1..5000 LOOP PERFORM pg_current_xact_id(); ROLLBACK; END LOOP; END $$";

const DROP_SLOTS: &str =
    "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name IN ('first', 'second')";

const NOW: &str = r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"')"#;

impl Round<'_> {
    pub(super) fn crash(&mut self) -> Result<(), Error> {
        self.database.crash()?;
        self.settle()
    }

    pub(super) fn restore(&mut self) -> Result<(), Error> {
        self.finish_background()?;
        let backup = self.database.copy(false)?;
        self.database.connect_all();
        self.pause(Duration::from_secs(3))?;
        self.while_all_stopped(|round| {
            round.database.replace_primary(backup);
            round.history.has_failed_over = true;
            for relay in round.streaming_relays() {
                round.call(relay, "repair --adopt-slot --yes")?;
            }
            Ok(())
        })?;
        self.settle()
    }

    pub(super) fn upgrade(&mut self) -> Result<(), Error> {
        self.finish_background()?;
        self.database.disconnect_application();
        let is_upgraded = self.while_all_stopped(|round| {
            for relay in round.streaming_relays() {
                if !round.drain_slot(relay)? {
                    return Ok(false);
                }
            }
            round.drop_slots()?;
            round.database.upgrade()?;
            round.database.walpost.pass();
            for relay in round.streaming_relays() {
                round.call(relay, "checkpoint forget")?;
                round.call(relay, round.init_line())?;
            }
            Ok(true)
        })?;
        self.database.connect_all();
        if is_upgraded { self.settle() } else { Ok(()) }
    }

    /// Moves as a blue/green deployment of Amazon RDS does, which requires that the slots are dropped first.
    pub(super) fn move_logically(&mut self, random: &mut Random) -> Result<(), Error> {
        self.finish_background()?;
        let green = self.database.copy(true)?;
        self.database.subscribe(&green)?;
        self.database.connect_all();
        self.database.session()?.run(USE_TRANSACTION_IDS)?;
        self.pause(HORIZON_INTERVAL)?;
        self.while_all_stopped(|round| {
            round.drop_slots()?;
            round.application.write_once(&Transaction::new(MAIN, "switchover", 3))?;
            round.pause(Duration::from_millis(1200))?;
            round.database.switch_over(green)?;
            round.database.connect_all();
            let switchover = round.database.session()?.value(NOW)?;
            for relay in round.streaming_relays() {
                round.fill_to_the_end(relay, &format!("--since {switchover}"), random)?;
            }
            Ok(())
        })?;
        if !self.plan.shape.tracks_commit_times {
            // Nothing shows when a backdated row was committed, and the fill warns that it may lose such rows.
            self.history.gaps.push(Gap {
                relay: None,
                table: None,
                period: Duration::ZERO..self.clock.now(),
                is_for_backdated_rows: true,
            });
        }
        self.settle()
    }

    /// Tries each way of repairing a copy of the database, while the original's relay is stopped.
    pub(super) fn copy_beside(&mut self) -> Result<(), Error> {
        const OWNER: &str = "SELECT database FROM pg_replication_slots WHERE slot_name = 'first'";
        self.finish_background()?;
        if self.database.session()?.value(OWNER)?.is_empty() {
            self.history.end_step(Outcome::Skipped, "the original has no slot");
            return Ok(());
        }
        let url = self.database.copy_beside("staging")?;
        // No consumer of the round reads this topic.
        let topic = format!("staging-{}", self.topics.first);
        create_topic(&self.options.kafka, &topic)?;
        let config = self.configurations.of_relay("first", &topic).set("source", "url", &toml_string(&url));
        let staging = Walpost::new(&self.options.program, &config)?;
        self.while_stopped(FIRST, |round| {
            let fill = format!("repair --fill {ALL_ROWS} --by created_at --rows-are-kept --yes");
            for line in [&fill, "repair --recreate --accept-gap --yes", "repair --adopt-slot --yes", "init"] {
                staging.call(&line.split(' ').collect::<Vec<_>>())?;
                if round.database.session()?.value(OWNER)? != "postgres" {
                    round.history.taken_slots.push(format!("`walpost {line}` in the copy took the original's slot"));
                    break;
                }
            }
            Ok(())
        })?;
        self.options.kafka.delete_topic(&topic)?;
        self.settle()
    }

    pub(super) fn switch_mode(&mut self) -> Result<(), Error> {
        self.finish_background()?;
        let polling = self.relays[FIRST].config.clone();
        let backfill = r#"{ order_by = "id", where = "status <> 'sent'" }"#;
        let streaming = polling.clone().set("source", "mode", r#""wal""#).outbox_key("backfill", backfill);
        let session = self.database.session()?;
        self.while_stopped(FIRST, |round| {
            // The backfill publishes the dead rows too, so the operator corrects them.
            session.run("UPDATE app.outbox SET headers = NULL WHERE headers IS NOT NULL")?;
            round.bad_rows.clear();
            round.relays[FIRST].walpost.configure(&streaming)?;
            round.must_succeed("init")
        })?;
        self.wait_for_start(FIRST, LIMIT)?;
        self.pause(Duration::from_secs(2))?;
        session.run("UPDATE app.outbox SET status = 'sent', sent_at = now() WHERE status <> 'sent'")?;
        let position = session.value("SELECT pg_current_wal_insert_lsn()")?;
        self.while_stopped(FIRST, |round| {
            round.must_succeed(&format!("run --until {position}"))?;
            round.must_succeed("checkpoint forget")?;
            round.drop_slots()?;
            session.run("DELETE FROM walpost.backfill WHERE relay = 'first'")?;
            round.relays[FIRST].walpost.configure(&polling)?;
            round.must_succeed("init")
        })?;
        self.settle()
    }

    /// Lets the relay start and publish some rows, and completes the step.
    fn settle(&mut self) -> Result<(), Error> {
        self.history.end_step(Outcome::Succeeded, &format!("done at {:.1?}", self.clock.now()));
        self.wait_for_start(FIRST, Duration::from_secs(5))?;
        self.pause(Duration::from_secs(1))
    }

    fn streaming_relays(&self) -> Vec<usize> {
        (0..self.relays.len()).filter(|_| self.plan.shape.mode == Mode::Wal).collect()
    }

    fn while_all_stopped<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let last = self.relays.len() - 1;
        self.while_stopped(FIRST, |round| round.while_stopped(last, work))
    }

    /// Drops the slots of the stopped relays, once their walsenders have exited.
    fn drop_slots(&mut self) -> Result<(), Error> {
        let session = self.database.direct_session("postgres")?;
        let deadline = self.clock.now() + LIMIT;
        while session.run(DROP_SLOTS).is_err() && self.clock.now() < deadline {
            self.pause(Duration::from_millis(50))?;
        }
        session.run(DROP_SLOTS)
    }
}
