//! `walpost shadow`, beside a scripted producer and beside a real Debezium.

use walpost_kafka::producer::partitioner::key_hash;
use walpost_testkit::consumer::Received;
use walpost_testkit::producer::produce;
use walpost_testkit::relay::{Ended, Relay};
use walpost_testkit::servers::{Debezium, Task, shared_kafka};

use crate::support::events::{assert_no_temporary_slot, counts, events_rig, insert, records};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually};

fn begin(rig: &Rig, arguments: &[&str]) -> Relay {
    let shadow = rig.walpost.begin(&[&["shadow"], arguments].concat()).unwrap();
    shadow.wait_for_log("watching the outbox", LIMIT).unwrap();
    shadow
}

#[test]
fn reports_each_kind_of_difference_and_leaves_nothing_behind() {
    let (rig, topic) = events_rig("shadow");
    rig.call(&["shadow"]).assert_said(4, &["[publication_missing]"]);
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    let shadow = begin(&rig, &["--events", "5", "--wait", "3s", "--ignore", "partition", "--json"]);
    insert(&rig, "a", 6, "0");
    let record = |id: u32, value: &str| Received {
        topic: topic.clone(),
        partition: 0,
        offset: 0,
        key: Some(b"a".to_vec()),
        value: Some(format!("payload {value}").into_bytes()),
        headers: vec![("id".to_owned(), Some(id.to_string().into_bytes()))],
        timestamp_ms: None,
    };
    let published = [(0, "0"), (2, "2"), (1, "1"), (1, "1"), (3, "x"), (99, "99"), (5, "5"), (6, "6")];
    produce(shared_kafka().bootstrap(), &published.map(|(id, value)| record(id, value))).unwrap();
    let ended = shadow.wait(LIMIT).unwrap();
    assert_eq!(counts(&ended), "altered=1 duplicated=1 extra=1 matching=3 missing=1 reordered=1");
    assert_eq!(ended.code(), Some(5));
    assert_eq!(records(&rig).len(), published.len());
    assert_eq!(rig.value("SELECT to_regnamespace('walpost') IS NULL"), "t");
    rig.call(&["shadow", "--duration", "0s"]).assert_said(5, &["nothing was compared"]);
    begin(&rig, &[]).kill9().unwrap();
    assert_no_temporary_slot(&rig);
}

/// Runs `shadow` while the other relay publishes 12 keys with this header and partitioner.
fn compare_with(rig: &Rig, topic: &str, header: &str, partitioner: &str, arguments: &[&str]) -> Ended {
    let shadow = begin(rig, &[&["--events", "12"], arguments].concat());
    let rows = rig.sql(
        "WITH new AS (INSERT INTO events (aggregateid, payload) SELECT 'order-' || n, 'x' \
         FROM generate_series(1, 12) AS n RETURNING id, aggregateid) SELECT * FROM new",
    );
    let record = |row: &Vec<String>| Received {
        topic: topic.to_owned(),
        partition: (key_hash(partitioner, row[1].as_bytes()).unwrap() % u32::try_from(PARTITIONS).unwrap())
            .cast_signed(),
        offset: 0,
        key: Some(row[1].clone().into_bytes()),
        value: Some(b"x".to_vec()),
        headers: vec![(header.to_owned(), Some(row[0].clone().into_bytes()))],
        timestamp_ms: None,
    };
    produce(shared_kafka().bootstrap(), &rows.iter().map(record).collect::<Vec<_>>()).unwrap();
    shadow.wait(LIMIT).unwrap()
}

#[test]
fn names_the_partitioner_that_keeps_the_keys_in_place() {
    let (mut rig, topic) = events_rig("shadow_partitioner");
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    let ended = compare_with(&rig, &topic, "id", "consistent_random", &[]);
    ended.assert_said(5, &["different partition", r#""partitioner" = "consistent_random""#]);
    rig.configure(|config| config.set("sink.kafka", "partitioner", r#""consistent_random""#));
    compare_with(&rig, &topic, "id", "consistent_random", &[]).assert_said(0, &["the same records"]);
}

#[test]
#[ignore = "slow: runs shadow several times"]
fn says_why_nothing_matches_and_matches_on_another_header() {
    let (mut rig, topic) = events_rig("shadow_header");
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    let compare = |rig: &Rig, arguments: &[&str]| compare_with(rig, &topic, "message_id", "murmur2", arguments);
    compare(&rig, &["--wait", "3s"]).assert_said(5, &["different headers", "--id-header message_id"]);
    // The consumers would lose the header.
    compare(&rig, &["--id-header", "message_id"]).assert_said(5, &["different headers"]);
    let router = [("route.topic.replacement", &*topic), ("table.fields.additional.placement", "id:header:message_id")];
    rig.configure(|config| config.outbox("public.events", &router));
    compare(&rig, &["--id-header", "message_id"]).assert_said(0, &["the same records"]);
    let absent = rig.topic("absent");
    rig.configure(|config| config.outbox("public.events", &[("route.topic.replacement", &absent)]));
    compare(&rig, &["--wait", "0s"]).assert_said(5, &[&format!("{absent} does not exist")]);
}

#[test]
#[ignore = "slow: starts a Kafka Connect worker with Debezium, which takes half a minute"]
fn agrees_with_debezium_only_with_matching_settings() {
    let mut rig = Rig::with_tables("shadow_debezium", &["public.outbox"]);
    let (name, route) = (rig.database.name().to_owned(), rig.outboxes[0].route());
    let (endpoint, debezium) =
        (rig.database.endpoint().clone(), Debezium::builder(shared_kafka().bootstrap()).start().unwrap());
    let port = endpoint.port().to_string();
    let connector = [
        ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
        ("database.hostname", endpoint.host()),
        ("database.port", &port),
        ("database.user", "postgres"),
        ("database.password", "postgres"),
        ("database.dbname", &name),
        ("topic.prefix", &name),
        ("plugin.name", "pgoutput"),
        ("slot.name", &name),
        ("publication.name", &name),
        ("table.include.list", "public.outbox"),
        ("snapshot.mode", "no_data"),
        // The workload also emits logical messages.
        ("message.prefix.exclude.list", ".*"),
        ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ("transforms", "outbox"),
        ("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter"),
        ("transforms.outbox.route.topic.replacement", &route),
    ];
    debezium.connectors().put(&name, &connector).unwrap();
    assert!(!matches!(debezium.connectors().wait_for_task(&name, LIMIT).unwrap(), Task::Failed(_)));
    eventually("Debezium to stream", || rig.walsender().is_some());
    let mut compare = |replacement: &str, router: &[(&str, &str)], wait: &str| -> Ended {
        let router = [&[("route.topic.replacement", replacement)], router].concat();
        let connect = [("topic.prefix", name.as_str()), ("extended.headers.enabled", "true")];
        rig.configure(|config| config.outbox("public.outbox", &router).connect(&connect));
        let shadow = begin(&rig, &["--events", "200", "--wait", wait]);
        let running = rig.workload().pause(std::time::Duration::from_millis(20)).start();
        let ended = shadow.wait(LIMIT).unwrap();
        let _ = running.stop();
        let task = debezium.connectors().task(&name).unwrap();
        assert!(!matches!(task, Task::Failed(_)), "{task:?}");
        ended
    };
    compare(&route, &[], "90s").assert_said(0, &["compared 200 events", "would have published the same records"]);
    let mismatched =
        [("table.field.event.key", "type"), ("table.fields.additional.placement", "type:header:eventType")];
    compare(&route, &mismatched, "90s").assert_said(5, &["different key, headers", "key from walpost: ", "eventType="]);
    compare("elsewhere", &[], "1s").assert_said(5, &["missing … 200"]);
}

#[test]
fn pairs_the_records_of_a_poller_that_writes_no_id() {
    let (mut rig, topic) = events_rig("shadow_poller");
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    rig.configure(|config| config.outbox_key("body", "{ data = '{payload}', at = 'then' }"));
    let compare = |rig: &Rig, published: &[u32], arguments: &[&str]| {
        let shadow = begin(rig, &[&["--events", "3", "--wait", "3s"], arguments].concat());
        rig.sql(
            "INSERT INTO events (aggregateid, payload)
             SELECT 'a', json_build_object('n', n, 'email', 'ann@example.com') FROM generate_series(1, 3) AS n",
        );
        let partition = key_hash("murmur2", b"a").unwrap() % u32::try_from(PARTITIONS).unwrap();
        let record = |n: &u32| Received {
            topic: topic.clone(),
            partition: partition.cast_signed(),
            offset: 0,
            key: Some(b"a".to_vec()),
            value: Some(format!(r#"{{"at":"now","data":{{"email":"ann@example.com","n":{n}}}}}"#).into_bytes()),
            headers: Vec::new(),
            timestamp_ms: None,
        };
        produce(shared_kafka().bootstrap(), &Vec::from_iter(published.iter().map(record))).unwrap();
        shadow.wait(LIMIT).unwrap()
    };
    compare(&rig, &[1, 2, 3], &[]).assert_said(5, &[r#"value at $.at from walpost: "then""#, r#"topic: "now""#]);
    compare(&rig, &[1, 2, 3], &["--ignore-member", "at"]).assert_said(0, &["found no difference"]);
    assert_eq!(counts(&compare(&rig, &[], &["--ignore-member", "at", "--json"])), "missing=3");
    let ended = compare(&rig, &[1, 1, 9, 3], &["--ignore-member", "at", "--json"]);
    assert_eq!(counts(&ended), "altered=1 duplicated=1 matching=2");

    rig.configure(|config| config.outbox_key("redact", "[{ path = '$.email', action = 'mask' }]"));
    let ended = compare(&rig, &[1, 2, 3], &["--ignore-member", "at"]);
    ended.assert_said(5, &["value at $.data.email in the topic: (a string, hidden"]);
    assert!(!ended.output.contains("ann@"), "{}", ended.output);
}
