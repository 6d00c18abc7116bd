//! Who reads the replication stream. All other tests stand on our own loop; here is what concerns it alone, and the library's.

mod scripted;

use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;
use walpost_postgres::wal::stream::{Stream, StreamSettings};
use walpost_postgres::{ConnectionSettings, SlotName};
use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::shared_kafka;

use crate::rig::{LIMIT, Rig};
use crate::security::{guarded_postgres, reach};

#[test]
fn either_engine_goes_on_where_the_other_stopped_over_tls_and_through_a_lost_connection() {
    let mut rig = Rig::ready_on(guarded_postgres().endpoint(), shared_kafka(), "engines", &["public.outbox"]);
    let url = format!("{}?sslmode=require", rig.database.url());
    reach(&mut rig, &url);
    for (round, engine) in (0..).zip(["native", "library", "native"]) {
        rig.configure(|config| config.set("source", "engine", &format!("{engine:?}")));
        let relay = rig.start_streaming();
        rig.insert("key", round * 4_000, 2_000);
        rig.wait_until_sent();
        let walsender = rig.walsender().unwrap();
        let command = rig.value(&format!("SELECT query FROM pg_stat_activity WHERE pid = {walsender}"));
        assert_eq!(command.contains("SLOT \""), engine == "native", "only ours quotes the slot: {command}");
        rig.sql(&format!("SELECT pg_terminate_backend({walsender})"));
        rig.insert("key", round * 4_000 + 2_000, 2_000);
        rig.assert_delivered(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();
        assert_eq!(rig.slot("confirmed_flush_lsn"), rig.value("SELECT position FROM walpost.checkpoint"), "{engine}");
    }
}

#[test]
fn a_stream_that_ends_in_the_midst_of_a_large_transaction_has_its_last_confirmation_taken() {
    let rig = Rig::ready("midst", &["public.outbox"]);
    let start: Lsn = rig.slot("confirmed_flush_lsn").parse().unwrap();
    rig.insert("small", 0, 1);
    let between: Lsn = rig.value("SELECT pg_current_wal_flush_lsn()").parse().unwrap();
    // 2 GB on the wire, and little in the log.
    rig.sql(
        "CREATE TABLE one AS SELECT to_jsonb(repeat('x', 100000)) AS payload; \
         INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', 'large', 'Changed', payload, seq FROM one, generate_series(1, 20000) AS seq",
    );
    let (name, connection) =
        (rig.database.name(), ConnectionSettings::from_url(&rig.database.url(), |_| None).unwrap());
    // By itself the walsender reads only after half of the timeout.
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
    assert_eq!(rig.slot("confirmed_flush_lsn"), between.to_string());
}
