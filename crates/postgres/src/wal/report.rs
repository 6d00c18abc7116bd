//! Shows a streaming relay's progress in the `application_name` of one of its sessions.
//!
//! Every role can read that name, setting it writes no WAL, and it ends with the session. Version 1 of the format is
//! `walpost:1 WALSENDER POSITION ROW OLDEST TIME`. The numbers are hexadecimal, and the times are seconds since 2000.
//!
//! The report changes at most twice a second. It counts for five seconds, and only if it names
//! the slot's `active_pid`, and comes from that process's role and database. If that session alone reconnects as a new
//! user, the reports pause until the stream reconnects too. When an open transaction has left a WAL record half
//! flushed, the commands commit an empty transaction, so that the relay can pass it.

use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};

const PREFIX: &str = "walpost:1";

/// An older report is that of a frozen relay.
const MAX_AGE_SECONDS: u64 = 5;

const MICROS_PER_SECOND: i64 = 1_000_000;

const WRITE: &str = "
SELECT set_config('application_name', $1 || to_hex(extract(epoch FROM now() - '2000-01-01Z')::int8), false)
FROM pg_stat_activity WHERE pid = $2 AND pg_postmaster_start_time() = $3 AND usename = session_user";

const READ: &str = "
SELECT reporter.application_name AS report, extract(epoch FROM now() - '2000-01-01Z')::int8 AS now
FROM pg_replication_slots AS slot
JOIN pg_stat_activity AS walsender ON walsender.pid = slot.active_pid
JOIN pg_stat_activity AS reporter ON reporter.usesysid = walsender.usesysid AND reporter.datid = slot.datoid
WHERE slot.slot_name = $1 AND slot.database = current_database()
  AND starts_with(reporter.application_name, format('%s %s ', $2::text, to_hex(slot.active_pid)))";

/// The process that serves a relay's stream. The server's start distinguishes it from the same PID elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Walsender {
    pid: i32,
    server_start: Timestamp,
}

impl Walsender {
    /// Describes a process of the session's server.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn of(session: &Session, pid: u32) -> Result<Self, Error> {
        let start: ServerTime = session.query_value("SELECT pg_postmaster_start_time()", &[]).await?;
        Ok(Self { pid: pid.cast_signed(), server_start: start.0 })
    }
}

/// How far a relay has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    /// The events before this position are settled, and a restart would not send them again.
    pub settled: Lsn,
    /// The first unsettled row of the transaction that commits there. It shows progress within a large one.
    pub row: u32,
    /// The commit time of the oldest later event, if the relay has received one.
    pub oldest: Option<Timestamp>,
}

impl Report {
    /// Returns `false` if the session has another server or role than the walsender.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn write(self, session: &Session, walsender: Walsender) -> Result<bool, Error> {
        let Walsender { pid, server_start } = walsender;
        Ok(!session.query_prepared(WRITE, &[&self.text(pid), &pid, &ServerTime(server_start)]).await?.is_empty())
    }

    /// Returns the report of the relay that reads the slot now, if it has a fresh one.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn read(session: &Session, slot: &SlotName) -> Result<Option<Self>, Error> {
        for row in session.query_prepared(READ, &[&slot.as_str(), &PREFIX]).await? {
            if let Some(report) = Self::parse(field(&row, "report")?, field(&row, "now")?) {
                return Ok(Some(report));
            }
        }
        Ok(None)
    }

    /// Returns the report without its time, which the server appends.
    fn text(self, pid: i32) -> String {
        let oldest = self.oldest.map_or(0, |time| time.postgres_micros() / MICROS_PER_SECOND);
        format!("{PREFIX} {pid:x} {:x} {:x} {oldest:x} ", self.settled.get(), self.row)
    }

    fn parse(text: &str, now: i64) -> Option<Self> {
        let [_prefix, _walsender, settled, row, oldest, time] = Vec::from_iter(text.split(' '))[..] else {
            return None;
        };
        let settled = Lsn::new(u64::from_str_radix(settled, 16).ok()?);
        let oldest = i64::from_str_radix(oldest, 16).ok()?.checked_mul(MICROS_PER_SECOND)?;
        let oldest = (oldest > 0).then_some(Timestamp::from_postgres_micros(oldest));
        let is_fresh = i64::from_str_radix(time, 16).ok()?.abs_diff(now) <= MAX_AGE_SECONDS;
        is_fresh.then_some(Self { settled, row: u32::from_str_radix(row, 16).ok()?, oldest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_fits_a_name_and_expires() {
        let fixture = "walpost:1 7fffffff ffffffffffffffff ffffffff 32c8a000 32c8a010";
        let oldest = Some(Timestamp::from_postgres_micros(0x32c8_a000 * MICROS_PER_SECOND));
        let report = Report { settled: Lsn::new(u64::MAX), row: u32::MAX, oldest };
        assert_eq!(report.text(i32::MAX) + "32c8a010", fixture);
        assert!(fixture.len() <= 63);
        assert_eq!(Report::parse(fixture, 0x32c8_a015), Some(report));
        for now in [0x32c8_a016, 0x32c8_a000] {
            assert_eq!(Report::parse(fixture, now), None);
        }
        for malformed in ["walpost:1 1 1 0", "walpost:1 1 x 0 0 0", "walpost:1 1 1 0 7fffffffffffffff 0"] {
            assert_eq!(Report::parse(malformed, 0), None);
        }
    }
}
