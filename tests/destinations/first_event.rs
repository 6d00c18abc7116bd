//! Follows the README and each destination's page to the first event, and runs the commands that `check` prints.

use std::net::TcpListener;

use serde_json::{Value, json};
use walpost_testkit::consumer::Consumer;
use walpost_testkit::destinations::{Aws, Nats, Nodes, PASSWORD, RabbitMq, Redis, Server as _, USER};
use walpost_testkit::servers::{Authentication, Kafka, Postgres, Stop, Tool};

use crate::support::emulator::emulator;
use crate::support::manual::{blocks, read, root};
use crate::support::rig::LIMIT;
use crate::support::shell::{Shell, commands_and_output, section};

/// A PostgreSQL server with the empty database `shop`, and a shell beside it.
struct Newcomer {
    shell: Shell,
    postgres: Postgres,
}

impl Newcomer {
    fn new() -> Self {
        Self::with_wal_level("logical")
    }

    fn with_wal_level(level: &str) -> Self {
        let postgres = Postgres::builder().setting("wal_level", level).start().unwrap();
        postgres.endpoint().psql("postgres", "CREATE DATABASE shop").unwrap();
        let mut shell = Shell::new();
        shell.before(&format!("PATH='{}':$PATH", postgres.programs().display()));
        shell.before("export WALPOST_HTTP__LISTEN=off AWS_EC2_METADATA_DISABLED=true GCE_METADATA_HOST=127.0.0.1:1");
        Self { shell, postgres }
    }

    /// Returns the section about the first event, with the addresses of the test's servers.
    fn page(&self, path: &str, addresses: &[(&str, &str)]) -> String {
        let postgres = format!("127.0.0.1:{}", self.postgres.endpoint().port());
        let page = section(&read(path), "The first event").replace("localhost:5432", &postgres);
        addresses.iter().fold(page, |page, (old, new)| page.replace(old, new))
    }

    /// Changes a variable so that something is missing, and creates that as `check` says. `start` begins that command.
    #[track_caller]
    fn follows_check(&mut self, page: &str, variables: &str, start: &str) {
        for export in page.lines().filter(|line| line.starts_with("$ export")) {
            self.shell.before(&export[2..]);
        }
        self.shell.before(&format!("export {variables}"));
        let failed = self.shell.run("walpost check 2>&1 && exit 1\ntrue").output;
        let command = &failed[failed.find(start).expect(&failed)..];
        self.shell.run(command.lines().next().unwrap());
        // Another queue or exchange is another destination.
        if let Some(at) = failed.find("walpost init --confirm") {
            self.shell.run(failed[at..].lines().next().unwrap());
        }
        self.shell.run("walpost check");
    }
}

#[test]
fn the_readmes_commands_print_the_same_record_in_both_modes() {
    for level in ["logical", "replica"] {
        let newcomer = Newcomer::with_wal_level(level);
        let page = newcomer.page("README.md", &[]).replace("$ walpost run\n", "");
        let commands = commands_and_output(&page).0;
        let printed = newcomer.shell.run(&format!("{commands}walpost run --drain | tee events"));
        let record: Value = read(newcomer.shell.directory().join("events")).parse().expect(&printed.output);
        let id = newcomer.postgres.endpoint().value("shop", "SELECT id FROM outbox").unwrap();
        let parts = json!([record["topic"], record["key"], record["headers"], record["value"]]);
        let headers = json!([["id", id], ["eventType", "OrderPlaced"]]);
        assert_eq!(parts, json!(["outbox.event.order", "42", headers, r#"{"total": 1999}"#]), "{level}");
        assert_eq!(printed.log.contains("[poll_mode_chosen]"), level == "replica");
    }
}

#[test]
#[ignore = "slow: starts a broker and a tool"]
fn the_readmes_configuration_works_on_a_server_with_default_settings_and_passwords() {
    let broker = Kafka::start().unwrap();
    let scram = Authentication::Scram { password: "admin".to_owned() };
    let builder = Postgres::builder().default_settings().setting("wal_level", "replica").authentication(scram);
    let mut postgres = builder.start().unwrap();
    postgres.psql("postgres", "CREATE DATABASE app").unwrap();
    let address = format!("127.0.0.1:{}", postgres.endpoint().port());
    let page = section(&read("README.md"), "Configure").replace("localhost:5432", &address);
    let page = page.replace("localhost:9092", broker.bootstrap()).replace("$ walpost run\n", "");
    let (before_restart, after_restart) = page.split_once("Restart PostgreSQL").unwrap();
    let mut shell = Shell::new();
    shell.add_kafka_scripts();
    shell.before(&format!("PATH='{}':$PATH; export WALPOST_HTTP__LISTEN=off", postgres.programs().display()));
    shell.before(&format!("ADMIN_URL=postgres://postgres:admin@{address}/app"));
    std::fs::write(shell.directory().join("walpost.toml"), blocks(&page, "toml")[0]).unwrap();
    shell.run(&commands_and_output(before_restart).0);
    postgres.restart(Stop::Fast).unwrap();

    let insert = blocks(&read("README.md"), "sql")[0].to_owned();
    shell.run(&format!(
        "{}psql $ADMIN_URL <<'SQL'\n{insert}\nSQL\nwalpost run --drain",
        commands_and_output(after_restart).0
    ));
    let mut consumer = Consumer::of_topics(broker.bootstrap(), &["outbox.event.order"]).unwrap();
    assert_eq!(consumer.read_count(1, LIMIT).unwrap()[0].header("eventType"), Some("OrderPlaced"));
}

#[test]
fn webhook() {
    let mut newcomer = Newcomer::new();
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().to_string();
    let python = Tool::WEBHOOK_PYTHON.command().unwrap();
    let receiver = format!("{} {}/examples", python.get_program().display(), root().display());
    newcomer.shell.before("pip() { true; }");
    let page = newcomer.page("docs/webhooks.md", &[(":8080", &format!(":{port}")), (" 8080", &format!(" {port}"))]);
    newcomer.shell.follow(&page.replace("python3 examples", &receiver));
}

#[test]
#[ignore = "slow: starts a broker and three tools"]
fn kafka() {
    let broker = Kafka::start().unwrap();
    let mut newcomer = Newcomer::new();
    newcomer.shell.add_kafka_scripts();
    let page = newcomer.page("docs/kafka.md", &[("localhost:9092", broker.bootstrap())]);
    newcomer.shell.follow(&page);
    newcomer.follows_check(&page, "WALPOST_OUTBOX__TOPIC=other", "kafka-topics.sh");
}

#[test]
#[ignore = "slow: builds the client"]
fn nats() {
    let server = Nats::start(Nodes::One, "", "").unwrap();
    let mut newcomer = Newcomer::new();
    newcomer.shell.add_tool("nats", Tool::NATS);
    let address = format!("{USER}:{PASSWORD}@127.0.0.1:{}", server.port());
    let page = newcomer.page("docs/nats.md", &[("127.0.0.1:4222", &address)]);
    newcomer.shell.follow(&page);
    let variables = format!("WALPOST_OUTBOX__TOPIC=other NATS_USER={USER} NATS_PASSWORD={PASSWORD}");
    newcomer.follows_check(&page, &variables, "nats --server");
}

#[test]
fn redis() {
    let server = Redis::start(Nodes::One, "").unwrap();
    let mut newcomer = Newcomer::new();
    newcomer.shell.add_tool("redis-cli", Tool::REDIS_CLI);
    newcomer.shell.follow(&newcomer.page("docs/redis.md", &[(":6379", &format!(":{}", server.port()))]));
}

#[test]
#[ignore = "slow: starts RabbitMQ"]
fn rabbitmq() {
    let server = RabbitMq::start(Nodes::One, "").unwrap();
    let mut newcomer = Newcomer::new();
    newcomer.shell.add_tool("curl", Tool::CURL);
    let management = format!("http://127.0.0.1:{}", server.management_port());
    let amqp = format!(":{} ", server.port());
    let page = newcomer.page("docs/rabbitmq.md", &[("http://127.0.0.1:15672", &management), (":5672 ", &amqp)]);
    newcomer.shell.follow(&page);
    newcomer.shell.before(&format!("export WALPOST_SINK__RABBITMQ__MANAGEMENT_URL={management}"));
    for variables in ["WALPOST_OUTBOX__TOPIC=other", "RABBITMQ_EXCHANGE=\"it's \\$new\""] {
        newcomer.follows_check(&page, variables, "curl -");
    }
}

#[test]
#[ignore = "slow: starts moto"]
fn sqs_and_sns() {
    for (sink, variable) in [
        ("sqs", "SQS_QUEUE_URL=$AWS_ENDPOINT_URL/123456789012/other.fifo"),
        (
            "sns",
            "SNS_TOPIC_ARN=arn:aws:sns:us-east-1:123456789012:other.fifo WALPOST_SINK__SNS__TOPICS_WITHOUT_SUBSCRIBERS='*'",
        ),
    ] {
        let server = Aws::sns().unwrap();
        let mut newcomer = Newcomer::new();
        newcomer.shell.add_tool("aws", Tool::AWS);
        let page = newcomer.page("docs/aws.md", &[("http://127.0.0.1:5000", &server.url())]);
        let (for_sqs, for_sns) = page.split_once("For SNS").unwrap();
        let page = match sink {
            "sqs" => for_sqs.to_owned(),
            _ => {
                let rest = &for_sqs[for_sqs.find("$ export DATABASE_URL").unwrap()..];
                format!("{for_sns}```console\n{}", rest.replace("--sink sqs", "--sink sns"))
            }
        };
        newcomer.shell.follow(&page);
        newcomer.follows_check(&page, variable, &format!("aws {sink}"));
    }
}

#[test]
#[ignore = "slow: starts a JVM"]
fn pubsub() {
    let Some(emulator) = emulator() else { return };
    let mut newcomer = Newcomer::new();
    newcomer.shell.add_tool("curl", Tool::CURL);
    let page = newcomer.page("docs/pubsub.md", &[(":8085", &format!(":{}", emulator.port()))]);
    newcomer.shell.follow(&page);
    newcomer.follows_check(&page, "WALPOST_OUTBOX__TOPIC=other", "curl -X PUT");
}
