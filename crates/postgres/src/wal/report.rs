//! Shows a streaming relay's progress in the keys of shared advisory locks, which one of its sessions holds.
//!
//! Every role can read those in `pg_locks`, taking them writes no WAL, and they end with the session. Monitoring makes
//! no time series of them, as it does of each `application_name`.
//!
//! In version 2 of the format, a report is seven locks with two keys each. The first key is `FIRST_CLASS`, plus eight
//! times the report's turn, plus the number of the word. The second key is the word: the walsender's PID, the report's
//! number, the two halves of the position, the row, and two times in seconds since 2000. Locks cannot be taken
//! together, so the reports take three turns, and the previous one stays complete while the next is written.
//!
//! The report changes at most twice a second. It counts for five seconds, and only if it names the slot's `active_pid`,
//! and comes from that process's role and database. If that session alone reconnects as a new user, the reports pause
//! until the stream reconnects too. When an open transaction has left a WAL record half flushed, the commands commit an
//! empty transaction, so that the relay can pass it.

use std::collections::VecDeque;

use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};

/// "wal" in ASCII, and a zero byte.
const FIRST_CLASS: i32 = 0x7761_6c00;
const CLASSES_PER_TURN: i32 = 8;
const TURNS: i32 = 3;

/// An older report is that of a frozen relay.
const MAX_AGE_SECONDS: u64 = 5;

const MICROS_PER_SECOND: i64 = 1_000_000;

const INSUFFICIENT_PRIVILEGE: &str = "42501";

// It never waits for a lock. It appends the server's time to the words.
const WRITE: &str = "
SELECT words,
       (SELECT count(pg_try_advisory_lock_shared($1 + number::int4 - 1, word))
        FROM unnest(words) WITH ORDINALITY AS new (word, number)),
       (SELECT count(pg_advisory_unlock_shared($3 + number::int4 - 1, word))
        FROM unnest($4::int4[]) WITH ORDINALITY AS old (word, number))
FROM (SELECT $2::int4[] || extract(epoch FROM now() - '2000-01-01Z')::int8::bit(32)::int4 AS words
      FROM pg_stat_activity WHERE pid = $5 AND pg_postmaster_start_time() = $6 AND usename = session_user) AS report";

const READ: &str = "
SELECT array_agg(objid::int8 ORDER BY classid) AS words, slot.active_pid,
       extract(epoch FROM now() - '2000-01-01Z')::int8 AS now
FROM pg_replication_slots AS slot
JOIN pg_stat_activity AS walsender ON walsender.pid = slot.active_pid
JOIN pg_stat_activity AS reporter ON reporter.usesysid = walsender.usesysid AND reporter.datid = slot.datoid
JOIN pg_locks AS lock ON lock.pid = reporter.pid AND lock.locktype = 'advisory' AND lock.objsubid = 2
WHERE slot.slot_name = $1 AND slot.database = current_database()
  AND lock.classid::int8 - $2::int4 BETWEEN 0 AND $3::int4 * $4::int4 - 1
GROUP BY slot.active_pid, reporter.pid, (lock.classid::int8 - $2) / $3";

/// The process that serves a relay's stream. The server's start distinguishes it from the same PID elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Walsender {
    pid: i32,
    server_start: Timestamp,
}

impl Walsender {
    /// Describes a process of the session's server.
    pub async fn of(session: &Session, pid: u32) -> Result<Self, Error> {
        let start: ServerTime = session.query_value("SELECT pg_postmaster_start_time()", &[]).await?;
        Ok(Self { pid: pid.cast_signed(), server_start: start.0 })
    }

    /// Returns the ID of its process.
    #[must_use]
    pub fn pid(self) -> u32 {
        self.pid.cast_unsigned()
    }
}

/// A session that shows reports.
#[derive(Debug)]
pub struct Reporter {
    /// The session, which may run other queries too.
    pub session: Session,
    /// The number of the next report.
    number: i32,
    /// The first class and the words of the last two reports.
    held: VecDeque<(i32, Vec<i32>)>,
}

impl Reporter {
    /// Takes a session that holds no report.
    #[must_use]
    pub fn new(session: Session) -> Self {
        Self { session, number: 0, held: VecDeque::new() }
    }

    /// Returns `None` if the session has another server or role than the walsender, or has used all numbers. A shared
    /// session shows nothing.
    pub async fn write(mut self, report: Report, walsender: Walsender) -> Result<Option<Self>, Error> {
        if self.session.is_shared() {
            return Ok(Some(self));
        }
        let Walsender { pid, server_start } = walsender;
        let class = FIRST_CLASS + CLASSES_PER_TURN * (self.number % TURNS);
        let words = report.words(pid, self.number);
        let oldest = if self.held.len() > 1 { self.held.pop_front() } else { None };
        let (old_class, old_words) = oldest.unwrap_or_default();
        let server_start = ServerTime(server_start);
        let mut rows =
            self.session.query_prepared(WRITE, &[&class, &words, &old_class, &old_words, &pid, &server_start]).await?;
        let Some(row) = rows.pop() else { return Ok(None) };
        self.held.push_back((class, field(&row, "words")?));
        Ok(self.number.checked_add(1).map(|number| Self { number, ..self }))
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
    /// Returns the report of the relay that reads the slot now, if it has a fresh one.
    pub async fn read(session: &Session, slot: &SlotName) -> Result<Option<Self>, Error> {
        let rows = match session.query_prepared(READ, &[&slot.as_str(), &FIRST_CLASS, &CLASSES_PER_TURN, &TURNS]).await
        {
            // A hardened server may deny `pg_locks`.
            Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => Vec::new(),
            rows => rows?,
        };
        let mut reports = Vec::new();
        for row in rows {
            let words: Vec<i64> = field(&row, "words")?;
            reports.extend(Self::parse(&words, field(&row, "active_pid")?, field(&row, "now")?));
        }
        Ok(reports.into_iter().max_by_key(|(number, _)| *number).map(|(_, report)| report))
    }

    /// Returns the words without the time, which the server appends.
    fn words(self, pid: i32, number: i32) -> Vec<i32> {
        let oldest = self.oldest.map_or(0, |time| time.postgres_micros() / MICROS_PER_SECOND);
        let [high, low] = [self.settled.get() >> 32, self.settled.get() & 0xffff_ffff];
        let unsigned = [high, low, self.row.into(), oldest.cast_unsigned()];
        let words = unsigned.map(|word| u32::try_from(word).unwrap_or_default().cast_signed());
        [&[pid, number][..], &words].concat()
    }

    /// Returns a report and its number. `pg_locks` shows the words as unsigned.
    fn parse(words: &[i64], active_pid: i32, now: i64) -> Option<(i64, Self)> {
        let [pid, number, high, low, row, oldest, time] = *words else { return None };
        let settled = Lsn::new(high.cast_unsigned() << 32 | low.cast_unsigned());
        let report = Self { settled, row: u32::try_from(row).ok()?, oldest: commit_time(oldest) };
        (pid == i64::from(active_pid) && is_fresh(time, now)).then_some((number, report))
    }
}

fn commit_time(seconds: i64) -> Option<Timestamp> {
    seconds.checked_mul(MICROS_PER_SECOND).filter(|micros| *micros > 0).map(Timestamp::from_postgres_micros)
}

fn is_fresh(time: i64, now: i64) -> bool {
    time.abs_diff(now) <= MAX_AGE_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_2_is_complete_fresh_and_of_the_walsender() {
        let fixture = [42, 7, 0xffff_ffff, 0x8000_0001, 0xffff_fffe, 0x32c8_a000, 0x32c8_a010];
        let report =
            Report { settled: Lsn::new(0xffff_ffff_8000_0001), row: 0xffff_fffe, oldest: commit_time(0x32c8_a000) };
        let written = report.words(42, 7).into_iter().map(|word| i64::from(word.cast_unsigned()));
        assert_eq!(Vec::from_iter(written), fixture[..6]);
        assert_eq!(Report::parse(&fixture, 42, 0x32c8_a015), Some((7, report)));
        assert_eq!(Report::parse(&fixture, 42, 0x32c8_a016), None);
        assert_eq!(Report::parse(&fixture, 43, 0x32c8_a010), None);
        assert_eq!(Report::parse(&fixture[1..], 7, 0x32c8_a010), None);
    }
}
