//! Follows the commands of `docs/handover.md` with a real Debezium, and then those of its rollback.

use std::fmt::Write as _;

use walpost_testkit::servers::{Debezium, Task, Tool, shared_kafka};

use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shell::{Shell, commands_and_output, section};

#[test]
#[ignore = "slow: starts Kafka Connect"]
fn manual_hands_over_and_rolls_back_without_loss_or_duplicates() {
    let rig = Rig::with_tables("handover", &["public.outbox"]);
    let debezium = start_connector(&rig);
    let mut consumer = rig.consumer();
    rig.insert("before", 0, 5);
    consumer.read_ids(&rig.committed(), LIMIT).unwrap();

    let page = read("docs/handover.md")
        .replace("connect:8083", &format!("127.0.0.1:{}", debezium.port()))
        .replace("connect-distributed.properties", debezium.properties().to_str().unwrap())
        .replace("kafka:connect-offsets", debezium.offsets().to_str().unwrap())
        .replace("psql app", &format!("psql {}", rig.database.url()))
        .replace("slot_name = 'orders'", &format!("slot_name = '{}'", rig.database.name()))
        .replace("$ walpost check -c walpost.toml", "$ walpost check -c walpost.toml || test $? = 5")
        .replace("$ walpost shadow -c walpost.toml", "$ walpost shadow -c walpost.toml --duration 1s || test $? = 5");
    let mut script = String::new();
    for heading in [
        "1. Import the configuration",
        "2. Check it",
        "3. Stop the connector",
        "4. Take over the position",
        "5. Start the relay",
        "Rolling back",
    ] {
        // The subsection of the first step is for containers.
        for block in blocks(section(&page, heading).split("\n### ").next().unwrap(), "console") {
            script += &commands_and_output(&format!("```console\n{block}\n```")).0;
            let row = "gen_random_uuid(), 'order', 'meanwhile', 'Changed', '{}', 0";
            let insert =
                format!("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES ({row})");
            writeln!(script, "psql {} -c \"{insert}\"", rig.database.url()).unwrap();
        }
    }
    let mut shell = Shell::new();
    shell.add_tool("curl", Tool::CURL);
    shell.add_tool("jq", Tool::JQ);
    shell.before("export WALPOST_HTTP__LISTEN=off PGPASSWORD=postgres");
    shell.run(&script);

    rig.insert("after", 0, 5);
    let committed = rig.committed();
    assert_eq!(committed.len(), 5 + 7 + 5);
    consumer.read_ids(&committed, LIMIT).unwrap();
    assert_eq!(consumer.read_to_end(LIMIT).unwrap().len(), committed.len());
}

fn start_connector(rig: &Rig) -> Debezium {
    let debezium = Debezium::builder(shared_kafka().bootstrap()).start().unwrap();
    let server = rig.database.endpoint();
    let name = rig.database.name();
    let options = [
        ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
        ("database.hostname", server.host()),
        ("database.port", &server.port().to_string()),
        ("database.user", "postgres"),
        ("database.password", "postgres"),
        ("database.dbname", name),
        ("topic.prefix", name),
        ("plugin.name", "pgoutput"),
        ("slot.name", name),
        ("publication.autocreate.mode", "filtered"),
        ("table.include.list", "public.outbox"),
        ("transforms", "outbox"),
        ("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter"),
        ("transforms.outbox.route.topic.replacement", &rig.outboxes[0].route()),
    ];
    debezium.connectors().put("orders", &options).unwrap();
    assert_eq!(debezium.connectors().wait_for_task("orders", LIMIT).unwrap(), Task::Running);
    eventually("the connector to stream", || {
        let streaming = "SELECT count(*) FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid";
        rig.value(&format!("{streaming} WHERE slot_name = '{name}' AND state = 'streaming'")) == "1"
    });
    debezium
}
