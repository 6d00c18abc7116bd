//! Only the relay's SQL session hangs, while the stream continues. The relay can then no longer check the publications,
//! and a server shutdown would wait for the relay.

use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{Identity, Postgres, Signal, shared_kafka};

use super::watched::Watched;
use crate::support::rig::{LIMIT, Rig, eventually};

/// Returns the backend of the newest session that polls the publications. The pattern also matches the query for
/// missing tables, which follows immediately.
fn sql_session(rig: &Rig) -> Option<Identity> {
    let query = format!(
        "SELECT pid FROM pg_stat_activity WHERE application_name = '{}' AND query ~ 'FROM pg_publication|AS wanted.schema, name.' \
         ORDER BY backend_start DESC",
        rig.database.name()
    );
    rig.database.value(&query).ok()?.parse().ok().and_then(Identity::of)
}

#[test]
#[ignore = "slow: waits for a query to time out"]
fn reconnects_when_only_the_sql_session_hangs() {
    let postgres = Postgres::start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "beside", &["public.outbox"]);
    rig.configure(|config| config.set("source", "connect_timeout_ms", "2000"));
    let watched = Watched::start(rig);
    let running = watched.rig.workload().writers(1).pause(Duration::from_millis(10)).start();
    let (mut hung, walsender) = (None, watched.rig.walsender());
    assert!(walsender.is_some());
    // The startup checks briefly use a session of their own, so wait until they are done.
    watched.relay.wait_for_log("[kafka_reachable]", LIMIT).unwrap();
    eventually("a query of the publications", || {
        hung = sql_session(&watched.rig);
        hung.is_some()
    });
    let hung = hung.unwrap();
    let (lines, before) = (watched.relay.log_lines(), watched.reconnects("source_lost"));
    hung.signal(Signal::Stop).unwrap();
    let line = watched.relay.wait_for_log_since(lines, "[postgres_session_lost]", LIMIT).unwrap();
    // A ping times out after two seconds. A statement has a longer timeout.
    assert!(line.says("[postgres_timeout]"), "{line}");
    eventually("another stream", || watched.rig.walsender().is_some_and(|pid| Some(pid) != walsender));
    // The relay recovers although that backend still hangs.
    watched.wait_until_healthy();
    assert!(watched.reconnects("source_lost") > before);
    eventually("another SQL session", || sql_session(&watched.rig).is_some_and(|other| other != hung));
    running.wait_for_more_rows(20, LIMIT).unwrap();
    hung.signal(Signal::Continue).unwrap();
    let _ = running.stop();
    watched.rig.assert_delivered(Repeats::Forbidden);
    watched.relay.stop(LIMIT).unwrap().assert_success();
}
