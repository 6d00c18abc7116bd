//! Reads the report of walpost 0.3, which is the `application_name` of one of its sessions.
//!
//! The format is `walpost:1 WALSENDER POSITION ROW OLDEST TIME`. The numbers are hexadecimal, and the times are seconds
//! since 2000.

use walpost_core::protocol::lsn::Lsn;

use super::{Report, commit_time, is_fresh};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};

const READ: &str = "
SELECT reporter.application_name AS report, extract(epoch FROM now() - '2000-01-01Z')::int8 AS now
FROM pg_replication_slots AS slot
JOIN pg_stat_activity AS walsender ON walsender.pid = slot.active_pid
JOIN pg_stat_activity AS reporter ON reporter.usesysid = walsender.usesysid AND reporter.datid = slot.datoid
WHERE slot.slot_name = $1 AND slot.database = current_database()
  AND starts_with(reporter.application_name, format('walpost:1 %s ', to_hex(slot.active_pid)))";

pub(super) async fn read(session: &Session, slot: &SlotName) -> Result<Option<Report>, Error> {
    for row in session.query_prepared(READ, &[&slot.as_str()]).await? {
        if let Some(report) = parse(field(&row, "report")?, field(&row, "now")?) {
            return Ok(Some(report));
        }
    }
    Ok(None)
}

fn parse(text: &str, now: i64) -> Option<Report> {
    let [_prefix, _walsender, settled, row, oldest, time] = Vec::from_iter(text.split(' '))[..] else {
        return None;
    };
    let report = Report {
        settled: Lsn::new(u64::from_str_radix(settled, 16).ok()?),
        row: u32::from_str_radix(row, 16).ok()?,
        oldest: commit_time(u32::from_str_radix(oldest, 16).ok()?.into()),
    };
    is_fresh(i64::from_str_radix(time, 16).ok()?, now).then_some(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_opens_and_expires() {
        let fixture = "walpost:1 7fffffff ffffffffffffffff ffffffff 32c8a000 32c8a010";
        let report = Report { settled: Lsn::new(u64::MAX), row: u32::MAX, oldest: commit_time(0x32c8_a000) };
        assert_eq!(parse(fixture, 0x32c8_a015), Some(report));
        for now in [0x32c8_a016, 0x32c8_a000] {
            assert_eq!(parse(fixture, now), None);
        }
        for malformed in ["walpost:1 1 1 0", "walpost:1 1 x 0 0 0", "walpost:1 1 1 0 7fffffffffffffff 0"] {
            assert_eq!(parse(malformed, 0), None);
        }
    }
}
