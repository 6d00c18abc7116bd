//! A primary with a standby, and the failover to it.

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Postgres, Stop, postgres_of, shared_kafka};

use crate::support::lost_slot::tracking;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::assert_reported;

/// Commits rows that the relay has not published, kills the primary, and promotes the standby. Returns the relay if
/// `waits` is set, and kills it otherwise.
#[track_caller]
pub(crate) fn lose_primary(
    rig: &Rig,
    relay: Relay,
    primary: &mut Postgres,
    standby: &Postgres,
    waits: bool,
) -> Option<Relay> {
    relay.sigstop().unwrap();
    rig.insert("unpublished", 0, 10);
    let written = rig.value("SELECT pg_current_wal_flush_lsn()");
    eventually("the standby to catch up", || {
        let replayed = format!("SELECT pg_last_wal_replay_lsn() >= '{written}'");
        standby.endpoint().value("postgres", &replayed).unwrap() == "t"
    });
    primary.kill9().unwrap();
    let relay = if waits {
        relay.sigcont().unwrap();
        assert_reported(rig, &relay, "reconnecting", "[server_is_standby]");
        Some(relay)
    } else {
        relay.kill9().unwrap();
        None
    };
    assert_eq!(standby.endpoint().value("postgres", "SELECT pg_promote()").unwrap(), "t");
    relay
}

/// Asserts that this relay delivers every row on the promoted server.
#[track_caller]
pub(crate) fn assert_complete_on(rig: &Rig, relay: Relay, standby: &Postgres) {
    let name = rig.database.name().to_owned();
    let insert = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), \
                  'order', 'after', 'Changed', jsonb_build_object('seq', seq), seq FROM generate_series(0, 9) AS seq";
    standby.psql(&name, insert).unwrap();
    let mut truth = Truth::new();
    truth.extend(&standby.url(&name), &rig.outboxes[0].truth()).unwrap();
    rig.fatal_error(&rig.with_partitions(truth)).assert_clean(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Starts a primary, its standby, and a relay that streams from the primary.
pub(crate) fn with_a_standby(
    version: Option<u32>,
    label: &str,
    configure: fn(&mut Rig),
) -> (Postgres, Postgres, Rig, Relay) {
    let server = || match version {
        Some(version) => tracking().programs(&postgres_of(version).unwrap()),
        None => tracking(),
    };
    let mut primary = server().start().unwrap();
    primary.psql("postgres", "SELECT pg_create_physical_replication_slot('standby', true)").unwrap();
    let mut rig = Rig::with_tables_on(primary.endpoint(), shared_kafka(), label, &["public.outbox"]);
    let uses_failover_slot = version.is_some_and(|version| version >= 17);
    if uses_failover_slot {
        rig.configure(|config| config.set("source", "failover", "true"));
    }
    configure(&mut rig);
    rig.init();
    primary.stop(Stop::Fast, LIMIT).unwrap();
    let mut standby = server().standby_of(&primary, rig.database.name()).setting("hot_standby_feedback", "on");
    if uses_failover_slot {
        standby = standby.setting("sync_replication_slots", "on");
    }
    let standby = standby.start().unwrap();
    primary.start_again().unwrap();
    let [first, second] = [&primary, &standby].map(|server| server.endpoint().port());
    let url = format!("postgres://postgres@127.0.0.1:{first},127.0.0.1:{second}/{}", rig.database.name());
    rig.configure(|config| config.set("source", "url", &format!("{url:?}")));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    (primary, standby, rig, relay)
}
