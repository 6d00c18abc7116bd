//! Prints the status report as text.

use indicatif::HumanBytes;
use walpost_core::internal::{Hint, Severity};
use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::delivery::State;
use crate::operations::endpoint::Readiness;

use super::{Source, Status, dlq, poll};
use crate::backends::factory;
use crate::checks::Position;
use crate::commands::counted;
use crate::commands::dlq::{printable, printable_line};
use crate::config::Settings;
use crate::output;
use crate::telemetry::server::wall_clock;

/// The column in which the values start.
const COLUMN: usize = 12;

/// Only the relay knows of some problems, such as upkeep that fails.
const UNKNOWN: &str = ", so the relay's own findings are unknown";

pub(super) fn table(settings: &Settings, status: &Status<'_>) {
    output::report(Hint::new("status:     ").append(conclusion(status)));
    print_all(status, Severity::Error, "problem");
    let is_idle = status.delivery.as_ref().map_or(status.relay.is_idle(), |delivery| delivery.state == State::Idle);
    if status.deferred > 0 && is_idle {
        report!("delivery:   only the deferred events are waiting");
    } else if let Some(delivery) = &status.delivery {
        let state = format!("{:?}", delivery.state).to_lowercase();
        let reason = printable_line(&delivery.reason);
        output::report(Hint::new(format!("delivery:   {state} (")).append(reason).text(")"));
    } else if let Some(backlog) = status.relay.backlog().filter(|_| !settings.is_polling()) {
        report!("delivery:   {backlog}");
    }
    match status.source {
        Some(Source::Slot(_, dlq)) => report!("dlq:        {}", dlq::text(dlq, status.deferred)),
        Some(Source::Table(summary)) => poll::print(settings, summary),
        None => {}
    }
    print_all(status, Severity::Warning, "warning");
    print_all(status, Severity::Note, "note");
    match settings.is_polling() {
        true => report!("relay:      {}, polling {}", settings.name(), printable(&settings.outbox_names())),
        false => report!("relay:      {}", settings.name()),
    }
    report!("endpoint:   {}", endpoint(settings, &status.relay));
    if let Some(Source::Slot(position, _)) = status.source {
        print_slot(settings, position);
    }
}

fn print_all(status: &Status<'_>, severity: Severity, label: &str) {
    status.problems.laid_out(severity, COLUMN, label).iter().for_each(output::report_problem);
}

fn conclusion(status: &Status<'_>) -> Hint {
    let mut remarks = Hint::default();
    let warnings = status.problems.count(Severity::Warning);
    if warnings > 0 && status.problems.is_healthy() {
        remarks = Hint::new(format!("it has {}", counted(warnings, "warning")));
    }
    let list = Hint::run("dlq list");
    match status.source {
        Some(Source::Slot(_, dlq)) => match dlq.open().unsigned_abs().saturating_sub(status.deferred) {
            0 => {}
            1 => remarks = remarks.also("1 dead letter is open").also(list),
            open => remarks = remarks.also(format!("{open} dead letters are open")).also(list),
        },
        Some(Source::Table(summary)) if summary.dead > 0 => {
            remarks = remarks.also("some rows have failed").also(list);
        }
        _ => {}
    }
    let is_unknown = status.delivery.as_ref().is_some_and(|delivery| delivery.state == State::Unknown);
    let (state, conjunction) = match status.problems.is_healthy() {
        false if status.problems.is_unknown() => ("unknown", "and"),
        false => ("unhealthy", "and"),
        true if is_unknown => ("delivery: unknown", "and"),
        true if remarks.is_empty() => return "healthy, no problems found".into(),
        true => ("healthy", "but"),
    };
    if remarks.is_empty() { state.into() } else { Hint::new(format!("{state}, {conjunction} ")).append(remarks) }
}

fn endpoint(settings: &Settings, relay: &Readiness) -> String {
    match relay {
        Readiness::NotQueried => format!("not queried, because http.listen is off or uses port 0{UNKNOWN}"),
        Readiness::Unreachable { address, reason } => format!("cannot reach {address} ({reason}){UNKNOWN}"),
        Readiness::Unauthorized { address } => format!("{address} requires a different http.token"),
        Readiness::WithoutToken { address } => format!("{address} requires http.token, which you cannot read{UNKNOWN}"),
        Readiness::Unresponsive { address } => format!("{address} accepts connections but does not respond"),
        Readiness::Other { address } => {
            format!("{address} belongs to another relay or program; give this relay its own http.listen")
        }
        Readiness::Responded { address, response, .. } => {
            let ready = if response["ready"] == true { "ready" } else { "not ready" };
            let state = response["state"].as_str().unwrap_or("unknown");
            // In poll mode, the table shows the age of the pending rows exactly.
            let lag = response["behind_seconds"].as_f64().filter(|_| !settings.is_polling());
            let lag = lag.map(|seconds| format!(", lag {seconds:.1} s")).unwrap_or_default();
            let breaker = response["circuit_breaker"].as_str().map(|state| state.replace('_', " "));
            let breaker = breaker.map(|state| format!(", circuit breaker {}", printable(&state))).unwrap_or_default();
            format!("{address}: {ready}, {state}{lag}{breaker}")
        }
    }
}

fn print_slot(settings: &Settings, position: &Position) {
    let name = settings.slot();
    let usage = &position.usage;
    match &usage.slot {
        None => report!("slot:       {name} does not exist"),
        Some(slot) => {
            let limit = slot.safe_bytes.map(|safe| u64::try_from(safe).unwrap_or_default());
            let limit = limit
                .map_or_else(|| "no limit".to_owned(), |safe| format!("{} left before the limit", HumanBytes(safe)));
            let size =
                |size: Option<u64>| size.map_or_else(|| "unknown".to_owned(), |size| HumanBytes(size).to_string());
            report!(
                "WAL:        {} retained, {} unconfirmed, {limit}",
                size(usage.retained()),
                size(usage.unconfirmed())
            );
            let activity =
                slot.active_pid.map_or_else(|| "inactive".to_owned(), |pid| format!("active (process {pid})"));
            let status = slot.wal_status.as_deref().unwrap_or("unknown");
            report!("slot:       {name}, {activity}, wal_status {status}");
            report!(
                "            confirmed_flush_lsn {}, restart_lsn {}",
                lsn_or_none(slot.confirmed),
                lsn_or_none(slot.restart)
            );
        }
    }
    report!("store:      {}", factory::store(settings).place());
    if let Ok(stored) = &position.stored {
        match stored {
            None => report!("checkpoint: none"),
            Some(stored) => report!("checkpoint: {}{}", stored.position, age(stored)),
        }
    }
    let server = &position.server;
    report!("server:     system {}, timeline {}, WAL flushed to {}", server.system.0, server.timeline.0, usage.flushed);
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

#[cfg(test)]
mod tests {
    use super::*;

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
