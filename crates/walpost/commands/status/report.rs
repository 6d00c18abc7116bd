//! Prints the status report as text.

use indicatif::HumanBytes;
use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use super::delivery::State;
use crate::operations::endpoint::Readiness;

use super::{Source, Status, dlq, poll};
use crate::backends::factory;
use crate::checks::Position;
use crate::commands::counted;
use crate::commands::dlq::printable;
use crate::config::Settings;
use crate::hint::command;
use crate::telemetry::server::wall_clock;

pub(super) fn table(settings: &Settings, status: &Status<'_>) {
    report!("status:     {}", conclusion(status));
    print_all("problem:", &status.findings);
    if let Some(delivery) = &status.delivery {
        report!("delivery:   {} ({})", format!("{:?}", delivery.state).to_lowercase(), printable(&delivery.reason));
    } else if let Some(backlog) = status.relay.backlog().filter(|_| !settings.is_polling()) {
        report!("delivery:   {backlog}");
    }
    match status.source {
        Some(Source::Slot(_, dlq)) => report!("dlq:        {}", dlq::text(dlq)),
        Some(Source::Table(summary)) => poll::print(settings, summary),
        None => {}
    }
    print_all("warning:", &status.warnings);
    print_all("note:", &status.notes);
    match settings.is_polling() {
        true => report!("relay:      {}, polling {}", settings.name(), printable(&settings.outbox_names())),
        false => report!("relay:      {}", settings.name()),
    }
    report!("endpoint:   {}", endpoint(&status.relay));
    if let Some(Source::Slot(position, _)) = status.source {
        print_slot(settings, position);
    }
}

fn print_all(label: &str, messages: &[String]) {
    for message in messages {
        report!("{label:<12}{}", printable(message));
    }
}

fn conclusion(status: &Status<'_>) -> String {
    let mut remarks = Vec::new();
    if !status.warnings.is_empty() && status.findings.is_empty() {
        remarks.push(format!("it has {}", counted(status.warnings.len() as u64, "warning")));
    }
    let list = command("dlq list");
    match status.source {
        Some(Source::Slot(_, dlq)) if dlq.open() == 1 => remarks.push(format!("1 dead letter is open; run: {list}")),
        Some(Source::Slot(_, dlq)) if dlq.open() > 1 => {
            remarks.push(format!("{} dead letters are open; run: {list}", dlq.open()));
        }
        Some(Source::Table(summary)) if summary.dead + summary.retrying > 0 => {
            remarks.push(format!("some rows have failed; run: {list}"));
        }
        _ => {}
    }
    let is_unknown = status.delivery.as_ref().is_some_and(|delivery| delivery.state == State::Unknown);
    let (state, conjunction) = match status.findings.is_empty() {
        false => ("unhealthy", "and"),
        true if is_unknown => ("delivery: unknown", "and"),
        true if remarks.is_empty() => return "healthy, no problems found".to_owned(),
        true => ("healthy", "but"),
    };
    if remarks.is_empty() { state.to_owned() } else { format!("{state}, {conjunction} {}", remarks.join("; ")) }
}

fn endpoint(relay: &Readiness) -> String {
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
