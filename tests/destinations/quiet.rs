//! A set-up that follows the production checklist gets no warning, in either mode and at any destination.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use walpost_testkit::destinations::{self, Nodes};
use walpost_testkit::relay::{Config, Ended, toml_string};
use walpost_testkit::servers::{Kafka, Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig};
use crate::support::shop::{MODES, TOPIC};

macro_rules! destinations {
    ($($sink:ident)+) => {
        $(
            #[test]
            #[ignore = "slow: starts replicated servers"]
            fn $sink() {
                let server = destinations::start(stringify!($sink), Nodes::Replicated).unwrap();
                server.create_topic(TOPIC).unwrap();
                assert_quiet(|config| with_signature(server.configure(config, &server.ports())));
            }
        )+
    };
}

destinations!(webhook rabbitmq nats redis sqs sns pubsub);

#[test]
#[ignore = "slow: starts two brokers"]
fn kafka() {
    let first = Kafka::start().unwrap();
    let _second = Kafka::builder().beside(&first).start().unwrap();
    first.endpoint().create_replicated_topic(TOPIC, 3, 2).unwrap();
    first.endpoint().configure_topic(TOPIC, &[("min.insync.replicas", "2")]).unwrap();
    assert_quiet(|config| config.kafka(first.bootstrap()));
}

fn with_signature(config: Config) -> Config {
    if !config.to_string().contains("[sink.webhook]") {
        return config;
    }
    config.set("sink.webhook", "secret", "'whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY='")
}

fn assert_quiet(with_sink: impl Fn(Config) -> Config) {
    let postgres = Postgres::builder().fsync(true).setting("max_slot_wal_keep_size", "10GB");
    let postgres = postgres.setting("track_commit_timestamp", "on").start().unwrap();
    for mode in MODES {
        let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "quiet");
        let role = rig.database.name().to_owned();
        rig.sql(&format!("CREATE ROLE {role} LOGIN REPLICATION IN ROLE pg_read_all_stats"));
        rig.configure(|config| {
            let config = config.set("source", "mode", &toml_string(mode)).set("retention", "older_than", "'7d'");
            with_sink(
                config.set("log", "level", "'info'").outbox("public.outbox", &[]).outbox_key("layout", "'walpost'"),
            )
        });
        fs::set_permissions(rig.walpost.folder().join("walpost.toml"), Permissions::from_mode(0o600)).unwrap();
        call(&rig, &format!("init --with-outbox --with-enqueue --grant-to {role}"));
        let url = toml_string(&rig.database.url().replace("//postgres@", &format!("//{role}@")));
        rig.configure(|config| config.set("source", "url", &url));
        call(&rig, "check");
        for _ in 0..2 {
            let relay = rig.start();
            rig.sql("SELECT count(walpost.enqueue('order', n::text, 'Placed', '1')) FROM generate_series(1, 30) AS n");
            for command in ["wait --timeout 100s", "status", "check", "replay --since 1h --yes"] {
                call(&rig, command);
            }
            assert_no_warning("status with the endpoint", &rig.status_of(&relay, &[]));
            assert_no_warning("run", &relay.stop(LIMIT).unwrap());
        }
        for command in ["prune --older-than published --yes", "run --drain", "check"] {
            call(&rig, command);
        }
    }
}

#[track_caller]
fn call(rig: &Rig, line: &str) {
    assert_no_warning(line, &rig.call(&line.split(' ').collect::<Vec<_>>()));
}

#[track_caller]
fn assert_no_warning(command: &str, ended: &Ended) {
    let text = format!("{}{}", ended.output, ended.log);
    let has_warning = ["warning", "WARN", "ERROR"].iter().any(|word| text.contains(word));
    assert!(ended.status.success() && !has_warning, "{command}: {text}");
}
