//! The actions of the application and of the database administrator.

use std::time::Duration;

use super::application::{Kind, MAIN, Origin, Transaction, day_bounds};
use super::deployment::FIRST;
use super::evidence::{Gap, Outcome};
use super::operator::BadRow;
use super::plan::Mode;
use super::round::Round;
use crate::failure::Error;
use crate::workload::random::Random;

/// More than the 32 values that a sequence logs in advance, so that a promoted standby reuses IDs.
const ROWS_DURING_LAG: u32 = 80;

impl Round<'_> {
    /// Returns a number that no other step of the round has.
    fn step_number(&self) -> usize {
        self.history.steps.len()
    }

    /// Chooses a table, and prefers the one that a backfill reads.
    fn choose_table(&self, random: &mut Random) -> usize {
        let tables = self.application.tables();
        let legacy = tables.iter().position(|table| table.kind == Kind::Legacy);
        let any = if random.percent(50) { MAIN } else { random.index(tables.len()) };
        legacy.filter(|_| random.percent(70)).unwrap_or(any)
    }

    /// Runs the statement that completes the current step. A lock timeout or a missing table is no error of the run.
    fn administer(&mut self, statement: &str) -> Result<bool, Error> {
        let result = self.database.session()?.run(statement);
        match &result {
            Ok(()) => self.history.end_step(Outcome::Succeeded, statement),
            Err(error) => self.history.end_step(Outcome::Refused, &error.to_string()),
        }
        Ok(result.is_ok())
    }

    pub(super) fn write_long_transaction(&mut self, random: &mut Random) -> Result<(), Error> {
        let hold = random.millis(3000, 4000);
        self.history.end_step(Outcome::Succeeded, &format!("for {hold:?}"));
        self.start_long_transaction(hold);
        // Later transactions commit and are checkpointed while it is open.
        self.pause(Duration::from_millis(1500))
    }

    pub(super) fn start_long_transaction(&mut self, hold: Duration) {
        let rows = Transaction::new(MAIN, &format!("long{}", self.step_number()), 2);
        let transaction = Transaction { hold, has_savepoints: true, ..rows };
        // A failover may abort it.
        self.spawn(move |application| drop(application.write_once(&transaction)));
    }

    pub(super) fn write_bad_row(&mut self, random: &mut Random) -> Result<(), Error> {
        let tables = self.application.tables();
        let table = random.index(tables.len());
        let table = if self.relays[FIRST].kinds.contains(&tables[table].kind) { table } else { MAIN };
        let transaction = Transaction::new(table, &format!("bad{}", self.step_number()), 4);
        let Ok(ids) = self.application.write_once(&Transaction { has_bad_row: true, ..transaction.clone() }) else {
            self.history.end_step(Outcome::Skipped, "the table does not exist yet");
            return Ok(());
        };
        self.history.end_step(Outcome::Succeeded, &format!("row {} of key {}", ids[1], transaction.key));
        self.bad_rows.push(BadRow { table, key: transaction.key.clone(), event_id: ids[1].clone() });
        // More rows of the key arrive while the operator deals with it.
        let delay = random.millis(200, 2500);
        self.spawn(move |application| {
            std::thread::sleep(delay);
            // A failover or a rename may make it fail.
            drop(application.write_once(&transaction));
        });
        Ok(())
    }

    pub(super) fn migrate(&mut self, random: &mut Random) -> Result<(), Error> {
        let table = self.application.name_of(self.choose_table(random));
        let column = format!("note{}", self.step_number());
        let statements = [
            format!("ALTER TABLE {table} ADD COLUMN {column} text DEFAULT 'none'"),
            format!("ALTER TABLE {table} ADD COLUMN {column} text; ALTER TABLE {table} DROP COLUMN {column}"),
            format!("ALTER TABLE {table} ALTER payload TYPE text USING payload || ''"),
            format!("CREATE INDEX ON {table} (created_at)"),
        ];
        self.administer(random.pick(&statements).as_str()).map(drop)
    }

    pub(super) fn vacuum_full(&mut self, random: &mut Random) -> Result<(), Error> {
        let table = self.application.name_of(self.choose_table(random));
        self.administer(&format!("VACUUM FULL {table}")).map(drop)
    }

    pub(super) fn create_tenant(&mut self, random: &mut Random) -> Result<(), Error> {
        let schema = format!("tenant_new{}", self.step_number());
        let prelude = self.application.definition(Kind::Tenant, &schema);
        let table = self.application.register(Kind::Tenant, &schema);
        let transaction =
            Transaction { prelude, hold: random.millis(100, 2000), ..Transaction::new(table, "signup", 2) };
        self.history.end_step(Outcome::Succeeded, &format!("{schema}, which commits after {:?}", transaction.hold));
        // A failover may abort it.
        self.spawn(move |application| drop(application.write_once(&transaction)));
        Ok(())
    }

    pub(super) fn restore_tenant(&mut self) -> Result<(), Error> {
        let staging = format!("staging{}", self.step_number());
        let schema = format!("tenant_restored{}", self.step_number());
        // The writers know only the final name, so their writes fail until the rename.
        let table = self.application.register(Kind::Tenant, &schema);
        // In the transaction of its first row, the DDL would make the server describe the table again at the next row.
        self.database.session()?.run(&self.application.definition(Kind::Tenant, &staging))?;
        self.application.write_once(&Transaction {
            target: Some(format!("{staging}.outbox")),
            origin: Origin::Staged,
            ..Transaction::new(table, "restored", 2)
        })?;
        self.pause(Duration::from_millis(300))?;
        if self.administer(&format!("ALTER SCHEMA {staging} RENAME TO {schema}"))? {
            self.application.write_once(&Transaction::new(table, "k0", 2))?;
        }
        Ok(())
    }

    pub(super) fn rename_tenant(&mut self, random: &mut Random) -> Result<(), Error> {
        let tables = self.application.tables();
        let tenants: Vec<usize> = (0..tables.len()).filter(|table| tables[*table].kind == Kind::Tenant).collect();
        let table = *random.pick(&tenants);
        let schema = format!("tenant_renamed{}", self.step_number());
        if self.administer(&format!("ALTER SCHEMA {} RENAME TO {schema}", tables[table].schema()))? {
            self.application.rename(table, &schema);
        }
        Ok(())
    }

    pub(super) fn rename_schema(&mut self, random: &mut Random) -> Result<(), Error> {
        let began = self.clock.now();
        if !self.administer("ALTER SCHEMA app RENAME TO moved")? {
            return Ok(());
        }
        self.application.rename(MAIN, "moved");
        self.pause(random.millis(300, 1200))?;
        self.database.session()?.run("ALTER SCHEMA moved RENAME TO app")?;
        self.application.rename(MAIN, "app");
        if self.plan.shape.mode == Mode::Wal {
            self.history.gaps.push(Gap {
                relay: None,
                table: Some(MAIN),
                period: began..self.clock.now(),
                is_for_backdated_rows: false,
            });
        }
        Ok(())
    }

    pub(super) fn attach_partition(&mut self) -> Result<(), Error> {
        let number = self.step_number();
        let partition = format!("app.outbox_attached{number}");
        let age_days = 4 + u32::try_from(number).unwrap_or_default();
        let transaction = Transaction { age_days, ..Transaction::new(MAIN, &format!("attached{number}"), 3) };
        self.application.write_once(&Transaction {
            prelude: format!("CREATE TABLE {partition} (LIKE app.outbox INCLUDING DEFAULTS INCLUDING CONSTRAINTS)"),
            target: Some(partition.clone()),
            origin: Origin::Attached,
            ..transaction.clone()
        })?;
        let attach = format!("ALTER TABLE app.outbox ATTACH PARTITION {partition} {}", day_bounds(age_days));
        if self.administer(&attach)? {
            // PostgreSQL 14 omits the partition from a running stream, so these rows may be reported instead.
            let is_omitted = self.database.session()?.value("SHOW server_version_num")?.starts_with("14");
            let origin = if is_omitted { Origin::Attached } else { transaction.origin };
            self.application.write_once(&Transaction { origin, ..transaction })?;
        } else {
            self.history.unattached_keys.insert(transaction.key);
        }
        Ok(())
    }

    pub(super) fn change_publication(&mut self, random: &mut Random) -> Result<(), Error> {
        // With tenants, the publication is for all tables.
        let removes_table = random.percent(60) && !self.plan.shape.has_tenants;
        let change = if removes_table { "DROP TABLE app.outbox" } else { "SET (publish = '')" };
        let undo = if removes_table { "ADD TABLE app.outbox" } else { "SET (publish = 'insert')" };
        let began = self.clock.now();
        if !self.administer(&format!("ALTER PUBLICATION first {change}"))? {
            return Ok(());
        }
        self.pause(random.millis(300, 1200))?;
        // An `init` in the background may have added the table already.
        let undone = self.database.session()?.run(&format!("ALTER PUBLICATION first {undo}"));
        if let Err(error) = undone
            && !error.to_string().contains("already member")
        {
            return Err(error);
        }
        let table = removes_table.then_some(MAIN);
        self.history.gaps.push(Gap {
            relay: Some(FIRST),
            table,
            period: began..self.clock.now(),
            is_for_backdated_rows: false,
        });
        Ok(())
    }

    pub(super) fn drop_slot(&mut self, random: &mut Random) -> Result<(), Error> {
        let relay = self.choose_relay(random);
        let name = self.relays[relay].name;
        let slot = format!("FROM pg_replication_slots WHERE slot_name = '{name}'");
        let session = self.database.session()?;
        // The relay may reconnect between the two statements.
        for _ in 0..20 {
            session.run(&format!("SELECT pg_terminate_backend(active_pid) {slot}"))?;
            std::thread::sleep(Duration::from_millis(30));
            if let Ok(dropped) = session.rows(&format!("SELECT pg_drop_replication_slot(slot_name) {slot}")) {
                let outcome = if dropped.is_empty() { Outcome::Skipped } else { Outcome::Succeeded };
                self.history.end_step(outcome, name);
                self.history.last_dropped_slot = Some(relay);
                return Ok(());
            }
        }
        self.history.end_step(Outcome::Refused, "the slot stayed active");
        Ok(())
    }

    pub(super) fn fail_over(&mut self, random: &mut Random) -> Result<(), Error> {
        // A primary that hangs before it dies leaves a poller with published rows that it could not mark.
        let hangs = self.plan.shape.mode == Mode::Poll && random.percent(70);
        self.database.disconnect_standby()?;
        self.pause(random.millis(0, 400))?;
        let session = self.database.session()?;
        let lost = self.application.write_once(&Transaction::new(MAIN, "failover", ROWS_DURING_LAG))?;
        if let Some(last) = lost.last().filter(|_| hangs) {
            // Only the later IDs are used again.
            session.run(&format!("BEGIN; SELECT FROM app.outbox WHERE event_id = '{last}' FOR SHARE SKIP LOCKED"))?;
        }
        self.pause(Duration::from_secs(1))?;
        self.database.promote_standby()?;
        self.history.has_failed_over = true;
        self.application.write_once(&Transaction::new(MAIN, "failover", ROWS_DURING_LAG))?;
        self.database.walpost.pass();
        let hang = if hangs { ", after a hang" } else { "" };
        self.history.end_step(Outcome::Succeeded, &format!("promoted at {:.1?}{hang}", self.clock.now()));
        Ok(())
    }
}
