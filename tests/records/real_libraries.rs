//! The libraries themselves create their tables and write the events. Their programs are in `tests/fixtures/libraries`.

use std::process::Command;

use walpost_testkit::destinations::{Nodes, RabbitMq, Server as _};
use walpost_testkit::servers::{Example, Library, Program, shared_kafka};

use crate::support::generated::{generate, streamed, values};
use crate::support::process::Process;
use crate::support::rig::{Rig, eventually};

/// A built program, with its database.
struct Application {
    example: Example,
    rig: Rig,
    variables: Vec<(&'static str, String)>,
}

impl Application {
    fn new(library: Library) -> Self {
        let example = Example::of_library(library).unwrap();
        example.build().unwrap();
        let rig = Rig::empty("real_library");
        let server = rig.database.endpoint();
        let jdbc_url =
            format!("jdbc:postgresql://{}:{}/{}?user=postgres", server.host(), server.port(), rig.database.name());
        let variables = vec![("DATABASE_URL", rig.database.url()), ("JDBC_URL", jdbc_url)];
        Self { example, rig, variables }
    }

    fn command(&self, program: Program) -> Command {
        let mut command = self.example.command(program);
        command.envs(self.variables.clone());
        command
    }

    fn write(&self, order: u32) {
        let mut command = self.command(Program::Writer);
        command.arg(order.to_string());
        let mut writer = Process::start(command);
        assert!(writer.succeeds());
    }

    /// Generates a file that needs no decision, and runs `init` with it.
    fn set_up(&mut self, options: &[&str]) {
        let name = self.rig.database.name().to_owned();
        self.rig.walpost.set_variable("WALPOST_SOURCE__SLOT", &name);
        self.rig.walpost.set_variable("WALPOST_HTTP__LISTEN", "off");
        generate(&self.rig, options).assert_decisions(&self.rig, &[]);
        self.rig.init();
    }

    fn assert_consumer_prints(&self, line: &str) {
        let consumer = Process::start(self.command(Program::Consumer));
        self.rig.call(&["run", "--drain"]).assert_success();
        eventually(line, || consumer.log().contains(line));
    }
}

#[test]
#[ignore = "slow: builds a Go program"]
fn watermill_subscriber_receives_the_message() {
    let mut application = Application::new(Library::Watermill);
    let topic = application.rig.topic("orders");
    let brokers = shared_kafka().bootstrap();
    shared_kafka().create_topic(&topic, 1).unwrap();
    application.variables.extend([("TOPIC", topic), ("KAFKA_BROKERS", brokers.to_owned())]);
    application.write(1);
    application.set_up(&["--brokers", brokers]);
    application.write(2);
    application.assert_consumer_prints(r#"received message-2 OrderPlaced {"order": 2}"#);
}

#[test]
#[ignore = "slow: starts RabbitMQ"]
fn django_consumer_receives_the_message_in_both_modes() {
    let broker = RabbitMq::start(Nodes::One, "stomp.listeners.tcp.1 = 127.0.0.1:TLS_PORT").unwrap();
    for mode in ["--backfill", "--poll"] {
        let mut application = Application::new(Library::Django);
        application.variables.push(("STOMP_PORT", broker.tls_port().to_string()));
        let walpost = &mut application.rig.walpost;
        walpost.set_variable("RABBITMQ_URL", &format!("amqp://127.0.0.1:{}", broker.port()));
        walpost.set_variable("RABBITMQ_EXCHANGE", "amq.topic");
        application.write(1);
        application.set_up(&["--sink", "rabbitmq", mode]);
        application.write(2);
        let id = application.rig.value("SELECT id FROM published WHERE body->>'order' = '2'");
        application.assert_consumer_prints(&format!("received {id} {{'order': 2}}"));
    }
}

#[test]
#[ignore = "slow: installs the library"]
fn pg_transactional_outbox_is_published_in_both_modes() {
    for mode in ["--backfill", "--poll"] {
        let application = Application::new(Library::PgOutbox);
        application.write(1);
        let generated = generate(&application.rig, &[mode]);
        generated.assert_decisions(&application.rig, &[]);
        generated.init(&application.rig);
        application.write(2);
        let records = application.rig.call(&["run", "--drain"]).records().unwrap();
        assert_eq!(values(&records), [r#"{"order": 1}"#, r#"{"order": 2}"#]);
        let record = &records[1];
        assert_eq!([record.topic.clone(), record.key_text()], ["outbox.event.order", "7"]);
        assert_eq!(["eventType", "tenant"].map(|name| record.header(name)), [Some("placed"), Some("a")]);
    }
}

#[test]
#[ignore = "slow: starts Spring Boot twice"]
fn spring_modulith_is_published_although_it_deletes_its_rows() {
    let application = Application::new(Library::Modulith);
    application.write(1);
    let generated = generate(&application.rig, &[]);
    generated.assert_decisions(&application.rig, &["library"]);
    generated.init(&application.rig);
    application.write(2);
    assert_eq!(application.rig.value("SELECT count(*) FROM event_publication"), "0");
    let records = streamed(&application.rig);
    assert_eq!(values(&records), [r#"{"order":2}"#]);
    assert_eq!(records[0].topic, "example.Writer.OrderPlaced");
}
