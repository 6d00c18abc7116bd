//! Prints the status report as text.

use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::relay::Readiness;
use super::{Database, Status};
use crate::commands::dlq::printable;
use crate::commands::hint::command;
use crate::config::Settings;
use crate::telemetry::server::wall_clock;

pub(super) fn table(settings: &Settings, status: &Status) {
    say!("relay:      {}", settings.name());
    say!("endpoint:   {}", endpoint(&status.relay));
    if let Ok(database) = &status.database {
        print_database(settings, database);
    }
    status.notes.iter().for_each(|note| say!("note:       {}", printable(note)));
    status.findings.iter().for_each(|finding| say!("problem:    {}", printable(finding)));
    let open = status.database.as_ref().map_or(0, |database| database.dlq.open());
    let dead_letters = if open == 1 { "dead letter is" } else { "dead letters are" };
    match (status.findings.is_empty(), open) {
        (true, 0) => say!("status:     healthy, no problems found"),
        (false, 0) => say!("status:     unhealthy"),
        (true, _) => say!("status:     healthy, but {open} {dead_letters} open; run: {}", command("dlq list")),
        (false, _) => say!("status:     unhealthy, and {open} {dead_letters} open; run: {}", command("dlq list")),
    }
}

pub(super) fn endpoint(relay: &Readiness) -> String {
    match relay {
        Readiness::NotQueried => "not queried, because http.listen is off or uses port 0".to_owned(),
        Readiness::Unreachable { address, reason } => format!("cannot reach {address} ({reason})"),
        Readiness::Unauthorized { address } => format!("{address} requires a different http.token"),
        Readiness::Unresponsive { address } => format!("{address} accepts connections but does not respond"),
        Readiness::Other { address } => {
            format!("{address} belongs to another relay or program; give this relay its own http.listen")
        }
        Readiness::Responded { address, response, .. } => {
            let ready = if response["ready"] == true { "ready" } else { "not ready" };
            let state = response["state"].as_str().unwrap_or("unknown");
            let lag = response["behind_seconds"].as_f64();
            let lag = lag.map(|seconds| format!(", lag {seconds:.1} s")).unwrap_or_default();
            let breaker = response["circuit_breaker"].as_str().map(|state| state.replace('_', " "));
            let breaker = breaker.map(|state| format!(", circuit breaker {}", printable(&state))).unwrap_or_default();
            format!("{address}: {ready}, {state}{lag}{breaker}")
        }
    }
}

fn print_database(settings: &Settings, database: &Database) {
    let name = settings.source().slot();
    let usage = &database.usage;
    match &usage.slot {
        None => say!("slot:       {name} does not exist"),
        Some(slot) => {
            let activity =
                slot.active_pid.map_or_else(|| "inactive".to_owned(), |pid| format!("active (process {pid})"));
            let status = slot.wal_status.as_deref().unwrap_or("unknown");
            say!("slot:       {name}, {activity}, wal_status {status}");
            say!(
                "            confirmed_flush_lsn {}, restart_lsn {}",
                lsn_or_none(slot.confirmed),
                lsn_or_none(slot.restart)
            );
            let limit = slot.safe_bytes.map(|safe| u64::try_from(safe).unwrap_or_default());
            let limit =
                limit.map_or_else(|| "no limit".to_owned(), |safe| format!("{} left before the limit", bytes(safe)));
            let size = |size: Option<u64>| size.map_or_else(|| "unknown".to_owned(), bytes);
            say!("WAL:        {} retained, {} unconfirmed, {limit}", size(usage.retained()), size(usage.unconfirmed()));
        }
    }
    say!("store:      {}", database.store);
    if let Ok(stored) = &database.stored {
        match stored {
            None => say!("checkpoint: none"),
            Some(stored) => say!("checkpoint: {}{}", stored.position, age(stored)),
        }
    }
    say!("dlq:        {}", database.dlq.text());
    let server = &database.server;
    say!("server:     system {}, timeline {}, WAL flushed to {}", server.system.0, server.timeline.0, usage.flushed);
}

fn age(stored: &Checkpoint) -> String {
    stored.commit_time.map(|time| age_of(time, wall_clock())).unwrap_or_default()
}

/// Formats the age of a commit. `time` comes from the server's clock and `now` from the local one, so the age may be
/// negative.
fn age_of(time: Timestamp, now: Timestamp) -> String {
    let seconds = now.unix_micros().saturating_sub(time.unix_micros()) / 1_000_000;
    match seconds {
        0.. => format!(", the last settled transaction committed {seconds} s ago"),
        _ => format!(
            ", the last settled transaction committed at {}, {} s ahead of this machine's clock",
            time.to_rfc3339(),
            seconds.unsigned_abs()
        ),
    }
}

fn lsn_or_none(position: Option<Lsn>) -> String {
    position.map_or_else(|| "none".to_owned(), |position| position.to_string())
}

/// Formats a size in the largest unit that keeps it at least 1, with one decimal place.
pub(super) fn bytes(size: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    let mut tenths = size.saturating_mul(10) / 1024;
    if size < 1024 {
        return format!("{size} B");
    }
    for unit in UNITS {
        if tenths < 10_240 || unit == "TiB" {
            return format!("{}.{} {unit}", tenths / 10, tenths % 10);
        }
        tenths /= 1024;
    }
    format!("{size} B")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_the_largest_fitting_unit() {
        for (size, expected) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1536, "1.5 KiB"),
            (16 << 20, "16.0 MiB"),
            (5 << 40, "5.0 TiB"),
        ] {
            assert_eq!(bytes(size), expected);
        }
    }

    #[test]
    fn commit_age_tolerates_clock_skew() {
        let at = Timestamp::from_postgres_micros;
        assert_eq!(age_of(at(0), at(5_900_000)), ", the last settled transaction committed 5 s ago");
        assert_eq!(age_of(at(300_000), at(0)), ", the last settled transaction committed 0 s ago");
        let ahead = age_of(at(61_000_000), at(0));
        assert!(ahead.ends_with("at 2000-01-01T00:01:01.000000Z, 61 s ahead of this machine's clock"), "{ahead}");
        let before = age_of(at(-946_684_800_000_000 - 1_000_000), at(0));
        assert!(before.ends_with("946684801 s ago"), "{before}");
        for (time, now) in [(i64::MIN, i64::MAX), (i64::MAX, i64::MIN)] {
            assert!(!age_of(at(time), at(now)).is_empty());
        }
    }
}
