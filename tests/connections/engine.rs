//! The two replication engines. All other tests use the native engine, so these cover its internals and the library
//! engine.

mod scripted;

use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::wal::stream::{Stream, StreamSettings};
use walpost_postgres::{ConnectionSettings, SlotName};
use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::shared_kafka;

use crate::support::credentials::{guarded_postgres, set_source_url};
use crate::support::rig::{LIMIT, Rig};

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn engines_resume_from_each_other_over_tls_and_reconnect() {
    let mut rig = Rig::ready_on(guarded_postgres().endpoint(), shared_kafka(), "engines", &["public.outbox"]);
    let rounds = [("native", "require"), ("library", "require"), ("library", "disable"), ("native", "require")];
    for (round, (engine, sslmode)) in (0..).zip(rounds) {
        let url = format!("{}?sslmode={sslmode}", rig.database.url());
        set_source_url(&mut rig, &url);
        let falls_back = (engine, sslmode) == ("library", "require") && !cfg!(feature = "library-tls");
        rig.configure(|config| config.set("source", "engine", &format!("{engine:?}")));
        let relay = rig.start_streaming();
        rig.insert("key", round * 4_000, 2_000);
        rig.wait_until_sent();
        let walsender = rig.walsender().unwrap();
        let command = rig.value(&format!("SELECT query FROM pg_stat_activity WHERE pid = {walsender}"));
        assert_eq!(
            command.contains("SLOT \""),
            engine == "native" || falls_back,
            "only the native engine quotes the slot name: {command}"
        );
        assert_eq!(relay.log().says("[library_engine_without_tls]"), falls_back);
        rig.sql(&format!("SELECT pg_terminate_backend({walsender})"));
        rig.insert("key", round * 4_000 + 2_000, 2_000);
        rig.assert_delivered(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();
        assert_eq!(rig.slot("confirmed_flush_lsn"), rig.value("SELECT position FROM walpost.checkpoint"), "{engine}");
    }
}

#[test]
fn last_confirmation_arrives_when_stream_ends_inside_large_transaction() {
    let rig = Rig::ready("midst", &["public.outbox"]);
    let start: Lsn = rig.slot("confirmed_flush_lsn").parse().unwrap();
    rig.insert("small", 0, 1);
    let between: Lsn = rig.value("SELECT pg_current_wal_flush_lsn()").parse().unwrap();
    // The rows take 2 GB on the wire, but little space in the WAL.
    rig.sql(
        "CREATE TABLE one AS SELECT to_jsonb(repeat('x', 100000)) AS payload; \
         INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', 'large', 'Changed', payload, seq FROM one, generate_series(1, 20000) AS seq",
    );
    let (name, connection) =
        (rig.database.name(), ConnectionSettings::from_url(&rig.database.url(), |_| None).unwrap());
    // While it is busy sending, the walsender reads replies only after half of this timeout.
    let settings = StreamSettings::new(SlotName::new(name).unwrap(), vec![name.to_owned()], start, start)
        .with_wal_sender_timeout(10 * LIMIT);
    scripted::run(async {
        let mut stream = Stream::connect(&connection, &connection.endpoints()[0], &settings).await.unwrap();
        let mut frames = Vec::new();
        while !frames.iter().any(|frame| matches!(frame, Frame::XLogData(row) if row.data.len() > 100_000)) {
            stream.next_frames(&mut frames).await.unwrap();
        }
        stream.confirm(StatusUpdate { confirmed: between, reply_requested: false }).unwrap();
        stream.finish_within(LIMIT / 4).await.unwrap();
    });
    assert_eq!(rig.confirmed_lsn(), between.to_string());
}
