//! Prints what only `walpost status --verbose` shows: the version, the endpoint, the instances, the slot, the
//! checkpoint and the relay's objects.

use indicatif::HumanBytes;

use walpost_core::position::Checkpoint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;
use walpost_postgres::admin::objects::{self, Objects};

use super::{Source, Status, dlq, poll};
use crate::backends::factory;
use crate::checks::{Context, Position};
use crate::commands::dlq::printable;
use crate::config::Settings;
use crate::operations::monitoring::endpoint::Readiness;
use crate::output::{self, Line, ProblemLines};
use crate::report::COLUMN;
use crate::telemetry::server::wall_clock;

/// Only the relay knows of some problems, such as upkeep that fails.
const UNKNOWN: &str = ", so the relay's own findings are unknown";

pub(super) fn print(settings: &Settings, status: &Status<'_>) {
    report!("version:    {}", version(&status.relay));
    report!("endpoint:   {}", endpoint(settings, &status.relay));
    match status.source {
        Some(Source::Slot(position, dlq)) => {
            report!("dlq:        {}", dlq::text(dlq));
            print_slot(settings, position);
        }
        Some(Source::Table(summary)) => poll::print(settings, summary),
        None => {}
    }
}

fn version(relay: &Readiness) -> String {
    let own = env!("CARGO_PKG_VERSION");
    let Readiness::Responded { response, .. } = relay else {
        return format!("this command is walpost {own}; only the relay's HTTP port can tell its version");
    };
    let running = response["version"].as_str().unwrap_or("of an unknown version");
    if running == own {
        return format!("walpost {own}");
    }
    format!("the relay is walpost {}, and this command is {own}", printable(running))
}

pub(super) async fn print_objects(context: &Context) {
    let settings = &context.configured;
    let (slot, publications) = if settings.is_polling() {
        ("", &[][..])
    } else {
        (settings.slot().as_str(), settings.source().publications())
    };
    let listed = async { objects::list(context.sql().await?, slot, publications).await };
    let mut lines = Vec::new();
    match listed.await {
        Ok(all) => {
            for Objects { kind, names } in all {
                lines.push(Line::new("objects", format!("{kind} {}", printable(&names.join(", ")))));
            }
        }
        Err(error) => lines.push(Line::new("objects", format!("cannot be listed: {}", error.problem().without_hint()))),
    }
    output::report_problem(&ProblemLines::of_lines(COLUMN, &lines));
}

pub(super) fn endpoint(settings: &Settings, relay: &Readiness) -> String {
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
            if let Some(size) = usage.unconfirmed() {
                report!("backlog:    {} of WAL that the relay has not confirmed", HumanBytes(size));
            }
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
