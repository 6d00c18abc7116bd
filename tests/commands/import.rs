//! `walpost import debezium`: converts a connector's configuration and takes over its position.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use bytes::Bytes;
use walpost_core::port::{Sink as _, Ticket};
use walpost_core::position::{Identity, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Headers, Record};
use walpost_import::page;
use walpost_kafka::{Limits, Settings};
use walpost_testkit::neighbour::OpenTransaction;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::shared_kafka;

use crate::support::rig::{LIMIT, Rig, WALPOST, eventually};
use crate::support::temp_dir::TempDir;
use crate::support::wording;

fn import(arguments: &[&str]) -> Output {
    let mut command = Command::new(&*WALPOST);
    command.args(["import", "debezium"]).args(arguments).env_remove("PGPASSWORD").stdin(Stdio::null());
    command.output().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[test]
fn debezium_page_is_current() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/debezium.md");
    let committed = std::fs::read_to_string(page).unwrap();
    let stale = committed.lines().zip(page::render().lines()).position(|(old, new)| old != new);
    assert!(
        committed == page::render(),
        "docs/debezium.md is stale from line {:?}; run: cargo run -- config debezium > docs/debezium.md",
        stale.map(|line| line + 1)
    );
}

const CONNECTOR: &str = r#"{"name":"orders","config":{"connector.class":"io.debezium.connector.postgresql.PostgresConnector",
    "database.hostname":"127.0.0.1","database.port":"1","database.user":"u","database.dbname":"app","topic.prefix":"app",
    "plugin.name":"pgoutput","table.include.list":"public.outbox","transforms":"outbox",
    "transforms.outbox.type":"io.debezium.transforms.outbox.EventRouter","key.converter":"StringConverter",
    "value.converter":"StringConverter","producer.override.bootstrap.servers":"127.0.0.1:1"}}"#;

#[test]
fn imported_config_is_valid_and_overwrites_no_file() {
    let directory = TempDir::new();
    let connector = directory.write("orders.json", CONNECTOR);
    let printed = import(&[&connector]);
    assert!(printed.status.success(), "{}", text(&printed.stderr));
    let config = directory.write("walpost.toml", text(&printed.stdout));
    let checked = Command::new(&*WALPOST).args(["config", "check", "-c", &config]).output().unwrap();
    assert!(checked.status.success(), "{}\n{}", text(&checked.stderr), text(&printed.stdout));

    let into = directory.path().join("made");
    let into = into.to_str().unwrap();
    let written = import(&[&connector, "-o", into]);
    assert_eq!(text(&written.stdout).trim(), format!("{into}/orders.toml"));
    assert_eq!(std::fs::read(format!("{into}/orders.toml")).unwrap(), printed.stdout);
    let again = import(&[&connector, "-o", into]);
    assert_eq!(again.status.code(), Some(3));
    assert!(text(&again.stderr).says("[output_failed] … orders.toml"), "{}", text(&again.stderr));
}

#[test]
fn iam_login_is_imported_with_tls_and_without_the_password() {
    let factory = "io.debezium.connector.postgresql.connection.PostgresAwsIamConnectionFactory";
    for (login, expected) in [
        (format!(r#""database.connection.factory.class":"{factory}""#), r#"sslmode = "require""#),
        (
            r#""driver.wrapperPlugins":"failover, iam","driver.iamRegion":"eu-west-1""#.to_owned(),
            r#"aws_region = "eu-west-1""#,
        ),
        (r#""database.wrapperPlugins":"iam","database.sslmode":"verify-full""#.to_owned(), "verify-full"),
        (r#""driver.wrapperPlugins":"iam","driver.sslmode":"verify-ca""#.to_owned(), r#"sslmode = "verify-ca""#),
    ] {
        let options = format!(r#"{login},"database.password":"unused-secret","database.user""#);
        let directory = TempDir::new();
        let printed = import(&[&directory.write("orders.json", &CONNECTOR.replace(r#""database.user""#, &options))]);
        assert!(printed.status.success(), "{}", text(&printed.stderr));
        let config = text(&printed.stdout);
        assert!(config.contains("aws_iam = true") && config.contains(expected), "{config}");
        assert!(!config.contains("unused-secret") && !config.contains("\npassword"), "{config}");
    }
}

#[test]
fn a_converter_for_aws_glue_is_refused() {
    let glue = r#""value.converter":"com.amazonaws.services.schemaregistry.kafkaconnect.AWSKafkaAvroConverter""#;
    let directory = TempDir::new();
    let connector = directory.write("orders.json", &CONNECTOR.replace(r#""value.converter":"StringConverter""#, glue));
    let config = directory.write("walpost.toml", text(&import(&[&connector]).stdout));
    let refused = Command::new(&*WALPOST).args(["config", "check", "-c", &config]).output().unwrap();
    assert_eq!(refused.status.code(), Some(3));
    assert!(text(&refused.stderr).says("AWS Glue … does not support"), "{}", text(&refused.stderr));
}

#[test]
fn several_connectors_require_an_output_directory() {
    let directory = TempDir::new();
    let orders = directory.write("orders.json", CONNECTOR);
    let invoices = directory.write("invoices.json", &CONNECTOR.replace("orders", "invoices"));
    let refused = import(&[&orders, &invoices]);
    assert_eq!((refused.status.code(), text(&refused.stdout)), (Some(2), ""));
    assert!(text(&refused.stderr).contains("-o DIR"), "{}", text(&refused.stderr));
    let into = directory.path().join("made");
    let into = into.to_str().unwrap();
    let written = import(&[&orders, &invoices, "-o", into]);
    assert_eq!(text(&written.stdout), format!("{into}/orders.toml\n{into}/invoices.toml\n"));
}

#[test]
fn unsupported_option_blocks_the_relay_until_resolved() {
    let directory = TempDir::new();
    let avro = CONNECTOR.replace(
        r#""value.converter":"StringConverter""#,
        r#""value.converter":"io.confluent.connect.avro.AvroConverter""#,
    );
    let connector = directory.write("orders.json", &avro);
    let printed = import(&[&connector]);
    assert!(printed.status.success(), "{}", text(&printed.stderr));
    let config = directory.write("walpost.toml", text(&printed.stdout));
    for arguments in [["config", "check", "-c", &config].as_slice(), &["run", "-c", &config]] {
        let refused = Command::new(&*WALPOST).args(arguments).output().unwrap();
        assert_eq!(refused.status.code(), Some(3), "{}", text(&refused.stdout));
        assert!(text(&refused.stderr).says("\"value.converter\" … \"io.confluent"), "{}", text(&refused.stderr));
    }
    let resolved =
        text(&printed.stdout).replace("\"value.converter\" = \"io.confluent.connect.avro.AvroConverter\"\n", "");
    let config = directory.write("walpost.toml", &resolved);
    let checked = Command::new(&*WALPOST).args(["config", "check", "-c", &config]).output().unwrap();
    assert!(checked.status.success(), "{}", text(&checked.stderr));
}

#[test]
fn names_the_line_of_properties_that_is_not_utf_8() {
    let directory = TempDir::new();
    let path = directory.path().join("worker.properties");
    std::fs::write(
        &path,
        b"connector.class=PostgresConnector\ntable.include.list=public.outbox\ntransforms=o\ntopic.prefix=p\n\
        transforms.o.type=io.debezium.transforms.outbox.EventRouter\ndatabase.dbname=gr\xf6\xdfe\n",
    )
    .unwrap();
    let printed = import(&[path.to_str().unwrap()]);
    let errors = text(&printed.stderr);
    assert!(printed.status.code() == Some(3) && errors.contains("line 6 is not UTF-8"), "{errors}");
}

#[test]
fn reports_files_that_cannot_be_imported() {
    let directory = TempDir::new();
    let mysql = directory.write("mysql.json", r#"{"connector.class":"io.debezium.connector.mysql.MySqlConnector"}"#);
    let yaml = directory.write("connector.yaml", "apiVersion: kafka.strimzi.io/v1\nkind: KafkaConnector\n");
    let large = directory.write("large.properties", &"#".repeat(16 << 20));
    for (arguments, words) in [
        (vec![large.as_str()], ["large.properties", "[file_too_large]"]),
        (vec!["/dev/zero"], ["/dev/zero", "[file_too_large]"]),
        (vec![mysql.as_str()], ["MySqlConnector", "[import_no_connector]"]),
        (vec![yaml.as_str()], ["YAML", "spec.class"]),
        (vec!["/none.json"], ["/none.json", "[import_file_invalid]"]),
    ] {
        let refused = import(&arguments);
        assert_eq!(refused.status.code(), Some(3), "{arguments:?}");
        for word in words {
            assert!(text(&refused.stderr).says(word), "{word}: {}", text(&refused.stderr));
        }
    }
    assert_eq!(import(&["x.json", "--checkpoint", "--offsets", "y"]).status.code(), Some(2));
}

/// A connector that shares its slot with the rig's relay, and a directory for its offsets file.
struct Handover {
    rig: Rig,
    directory: TempDir,
    connector: String,
}

/// An insert in the WAL, with its LSN and row id.
struct WalInsert {
    lsn: u64,
    id: String,
}

impl Handover {
    fn new(label: &str) -> Self {
        let rig = Rig::ready(label, &["public.outbox"]);
        let url = rig.database.url();
        let authority = url.split_once("://").unwrap().1.split(['/', '?']).next().unwrap().to_owned();
        let (user, address) = authority.rsplit_once('@').unwrap();
        let (host, port) = address.rsplit_once(':').unwrap();
        let user = user.split(':').next().unwrap();
        let name = rig.database.name().to_owned();
        let directory = TempDir::new();
        let json = format!(
            r#"{{"name":"orders","config":{{"connector.class":"PostgresConnector","database.hostname":"{host}","database.port":"{port}",
                "database.user":"{user}","database.dbname":"{name}","topic.prefix":"app","plugin.name":"pgoutput","slot.name":"{name}",
                "publication.name":"{name}","table.include.list":"public.outbox","transforms":"outbox",
                "transforms.outbox.type":"io.debezium.transforms.outbox.EventRouter","key.converter":"StringConverter",
                "value.converter":"StringConverter","producer.override.bootstrap.servers":"{}"}}}}"#,
            shared_kafka().bootstrap()
        );
        let connector = directory.write("orders.json", &json);
        Self { rig, directory, connector }
    }

    fn lsn_as_number(&self, lsn: &str) -> u64 {
        self.rig.value(&format!("SELECT '{lsn}'::pg_lsn - '0/0'::pg_lsn")).parse().unwrap()
    }

    /// Returns the inserts after the slot's position, in stream order.
    fn inserts(&self) -> Vec<WalInsert> {
        let name = self.rig.database.name();
        let ids = self.rig.sql("SELECT id FROM public.outbox ORDER BY seq");
        let lsns = self.rig.sql(&format!(
            "SELECT lsn - '0/0'::pg_lsn FROM pg_logical_slot_peek_binary_changes('{name}', NULL, NULL, \
             'proto_version', '1', 'publication_names', '\"{name}\"') WHERE get_byte(data, 0) = ascii('I')"
        ));
        assert_eq!(ids.len(), lsns.len());
        let inserts = lsns.iter().zip(&ids);
        inserts.map(|(lsn, id)| WalInsert { lsn: lsn[0].parse().unwrap(), id: id[0].clone() }).collect()
    }

    /// Imports the offset that Connect would store after publishing the row at `lsn_proc`.
    fn take_over(&self, lsn_proc: u64) -> Output {
        self.take_over_with(&[], lsn_proc)
    }

    /// Like [`Self::take_over`], with extra arguments.
    fn take_over_with(&self, options: &[&str], lsn_proc: u64) -> Output {
        let commit = self.lsn_as_number(&self.rig.slot("confirmed_flush_lsn"));
        let value = format!(
            r#"{{"lsn_proc":{lsn_proc},"messageType":"INSERT","lsn_commit":{commit},"lsn":{lsn_proc},"txId":7,"ts_usec":1}}"#
        );
        let path = self.directory.path().join("offsets.dat");
        std::fs::write(&path, serialized(br#"["orders",{"server":"app"}]"#, value.as_bytes())).unwrap();
        import(&[&[&self.connector, "--offsets", path.to_str().unwrap()], options].concat())
    }

    /// Runs the relay up to the current end of the WAL. Returns the ids that arrived.
    fn published(&self) -> Vec<String> {
        let until = self.rig.value("SELECT pg_current_wal_flush_lsn()");
        self.rig.call(&["run", "--until", &until]).assert_success();
        let mut consumer = self.rig.consumer();
        let arrived = consumer.read_to_end(LIMIT).unwrap();
        arrived.iter().filter_map(|record| record.id().map(str::to_owned)).collect()
    }
}

/// Returns the Java serialization of a `HashMap<byte[], byte[]>` with one entry.
fn serialized(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut bytes = b"\xAC\xED\0\x05sr\0\x11java.util.HashMap\x05\x07\xDA\xC1\xC3\x16\x60\xD1\x03\0\x02F\0\nloadFactorI\0\tthreshold".to_vec();
    bytes.extend(
        b"xp\x3F\x40\0\0\0\0\0\x0Cw\x08\0\0\0\x10\0\0\0\x01ur\0\x02[B\xAC\xF3\x17\xF8\x06\x08\x54\xE0\x02\0\0xp",
    );
    bytes.extend(u32::try_from(key.len()).unwrap().to_be_bytes());
    bytes.extend(key);
    bytes.extend(b"uq\0\x7E\0\x02");
    bytes.extend(u32::try_from(value.len()).unwrap().to_be_bytes());
    bytes.extend(value);
    bytes.push(b'x');
    bytes
}

#[test]
fn offset_at_a_transaction_end_causes_no_loss_or_duplicates() {
    let handover = Handover::new("handed_over");
    handover.rig.insert("key", 0, 3);
    handover.rig.insert("key", 3, 2);
    let inserts = handover.inserts();
    let imported = handover.take_over(inserts[2].lsn);
    assert!(
        imported.status.success() && text(&imported.stderr).says("[import_position_exact]"),
        "{}",
        text(&imported.stderr)
    );
    let pending: Vec<_> = inserts[3..].iter().map(|row| row.id.clone()).collect();
    assert_eq!(handover.published(), pending);
}

#[test]
fn imports_a_position_into_an_edited_config() {
    let handover = Handover::new("handed_edited");
    handover.rig.insert("key", 0, 2);
    let generated = import(&[&handover.connector]);
    let checkpoint = handover.directory.path().join("checkpoint");
    let edited =
        format!("{}\n[checkpoint]\nstore = \"file\"\npath = \"{}\"\n", text(&generated.stdout), checkpoint.display());
    let config = handover.directory.write("walpost.toml", &edited);
    let imported = handover.take_over_with(&["-c", &config], handover.inserts()[1].lsn);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
    assert_eq!(text(&imported.stdout), "", "an existing configuration must not be printed");
    assert!(text(&imported.stderr).contains(checkpoint.to_str().unwrap()), "{}", text(&imported.stderr));
    assert!(checkpoint.exists());
}

/// After a crash, the statistics no longer show that the connector has read the slot.
#[test]
fn a_handover_gets_no_question_about_older_rows_even_without_statistics() {
    let handover = Handover::new("handed_unread");
    let rig = &handover.rig;
    rig.insert("published", 0, 1);
    rig.drop_slot();
    rig.sql("DROP SCHEMA walpost CASCADE");
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{}', 'pgoutput')", rig.database.name()));
    rig.insert("waiting", 0, 2);
    let imported = import(&[&handover.connector, "--checkpoint"]);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
    assert_eq!(handover.published().len(), 2);
}

#[test]
fn offset_within_a_transaction_publishes_only_the_remaining_rows() {
    let handover = Handover::new("handed_within");
    handover.rig.insert("key", 0, 5);
    handover.rig.insert("key", 5, 1);
    let inserts = handover.inserts();
    let imported = handover.take_over(inserts[1].lsn);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
    assert!(text(&imported.stderr).says("2 … 3"), "{}", text(&imported.stderr));
    let pending: Vec<_> = inserts[2..].iter().map(|row| row.id.clone()).collect();
    assert_eq!(handover.published(), pending);
    let settled_through =
        handover.rig.value("SELECT settled_commit_lsn IS NULL AND settled_through IS NULL FROM walpost.checkpoint");
    assert_eq!(settled_through, "t", "the partial position is cleared after the transaction");
}

#[test]
fn copy_rows_that_share_an_lsn_are_duplicated_not_lost() {
    let handover = Handover::new("handed_copy");
    let rows: String = (0..6)
        .map(|seq| format!("00000000-0000-4000-8000-00000000000{seq}\torder\tkey\tChanged\t{{}}\t{seq}\n"))
        .collect();
    let columns = "id, aggregatetype, aggregateid, type, payload, seq";
    handover.rig.sql(&format!("COPY public.outbox ({columns}) FROM STDIN;\n{rows}\\.\n"));
    let inserts = handover.inserts();
    assert_eq!(inserts[0].lsn, inserts[5].lsn, "the rows must share an LSN");
    let imported = handover.take_over(inserts[0].lsn);
    assert!(
        imported.status.success() && text(&imported.stderr).says(wording::IMPORT_SHARED_LSN),
        "{}",
        text(&imported.stderr)
    );
    assert_eq!(handover.published().len(), 6);
}

#[test]
fn refuses_a_slot_that_is_busy_or_ahead_of_the_offset() {
    let handover = Handover::new("handed_busy");
    let rig = &handover.rig;
    rig.insert("key", 0, 2);
    let inserts = handover.inserts();
    let relay = rig.start_streaming();
    for imported in [import(&[&handover.connector, "--checkpoint"]), handover.take_over(inserts[0].lsn)] {
        assert_eq!(imported.status.code(), Some(22), "{}", text(&imported.stderr));
        assert!(text(&imported.stderr).says("[slot_busy]"), "{}", text(&imported.stderr));
    }
    relay.stop(LIMIT).unwrap().assert_success();
    let before = rig.slot("confirmed_flush_lsn");
    let path = handover.directory.path().join("old.dat");
    std::fs::write(&path, serialized(br#"["orders",{"server":"app"}]"#, br#"{"lsn_commit":1,"lsn_proc":1}"#)).unwrap();
    let imported = import(&[&handover.connector, "--offsets", path.to_str().unwrap()]);
    assert_eq!(imported.status.code(), Some(24), "{}", text(&imported.stderr));
    assert!(text(&imported.stderr).contains("--checkpoint"), "{}", text(&imported.stderr));
    let imported = import(&[&handover.connector, "--checkpoint"]);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
    assert_eq!(rig.value("SELECT position FROM walpost.checkpoint"), before);
    assert_eq!(rig.slot("confirmed_flush_lsn"), before, "the import must not advance the slot");
}

#[test]
fn imports_a_slot_that_advanced_after_init() {
    let handover = Handover::new("handed_moved");
    let rig = &handover.rig;
    rig.insert("key", 0, 2);
    // Advance the slot, as a running connector would.
    let slot = rig.value("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()");
    rig.sql(&format!("SELECT pg_replication_slot_advance('{slot}', pg_current_wal_flush_lsn())"));
    let confirmed = rig.slot("confirmed_flush_lsn");
    assert_ne!(rig.value("SELECT position FROM walpost.checkpoint"), confirmed, "init's checkpoint must be older");
    let imported = import(&[&handover.connector, "--checkpoint"]);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
    assert_eq!(rig.value("SELECT position FROM walpost.checkpoint"), confirmed);
}

#[test]
fn refuses_an_offset_beyond_the_wal() {
    let handover = Handover::new("handed_future");
    let before = handover.rig.value("SELECT position FROM walpost.checkpoint");
    let path = handover.directory.path().join("future.dat");
    let path = path.to_str().unwrap();
    for value in [r#"{"lsn_commit":9000000000000000000}"#, r#"{"lsn_commit":-1,"lsn_proc":-1,"messageType":"INSERT"}"#]
    {
        std::fs::write(path, serialized(br#"["orders",{"server":"app"}]"#, value.as_bytes())).unwrap();
        let imported = import(&[&handover.connector, "--offsets", path]);
        assert_eq!(imported.status.code(), Some(30), "{}", text(&imported.stderr));
        assert!(text(&imported.stderr).says("[import_offset_beyond_wal]"), "{}", text(&imported.stderr));
    }
    assert_eq!(handover.rig.value("SELECT position FROM walpost.checkpoint"), before);
}

#[test]
fn older_checkpoint_table_is_readable_and_upgraded_by_init() {
    let rig = Rig::ready("former_table", &["public.outbox"]);
    rig.sql("ALTER TABLE walpost.checkpoint DROP COLUMN settled_commit_lsn, DROP COLUMN settled_through");
    let position = rig.value("SELECT position FROM walpost.checkpoint");
    let shown = rig.call(&["checkpoint", "show"]);
    shown.assert_success();
    assert!(shown.output.contains(&position), "{}", shown.output);
    let refused = rig.call(&["run", "--until", "0/1"]);
    assert!(!refused.status.success() && refused.log.contains("walpost init"), "{}", refused.log);
    rig.init();
    assert_eq!(rig.value("SELECT position FROM walpost.checkpoint"), position, "init must keep the checkpoint");
    rig.insert("key", 0, 2);
    let until = rig.value("SELECT pg_current_wal_flush_lsn()");
    rig.call(&["run", "--until", &until]).assert_success();
    assert!(rig.call(&["init", "--dry-run"]).output.says(wording::INIT_NOTHING_TO_DO));
}

#[test]
fn partial_position_survives_a_second_import_a_kill_and_a_copy() {
    let mut handover = Handover::new("handed_killed");
    let rig = &handover.rig;
    rig.insert("key", 0, 5);
    let inserts = handover.inserts();
    let settled_through = |rig: &Rig| {
        rig.value("SELECT settled_through - '0/0'::pg_lsn FROM walpost.checkpoint").parse::<u64>().unwrap_or_default()
    };
    for row in [0, 2] {
        let imported = handover.take_over(inserts[row].lsn);
        assert!(imported.status.success(), "{}", text(&imported.stderr));
        assert_eq!(settled_through(rig), inserts[row].lsn);
    }
    // This relay claims the checkpoint but has no broker, so it is killed before it delivers a row.
    let broker = shared_kafka().bootstrap().to_owned();
    handover.rig.configure(|config| config.kafka("127.0.0.1:1"));
    let rig = &handover.rig;
    let epoch = rig.value("SELECT epoch FROM walpost.checkpoint");
    let relay = rig.start_streaming();
    eventually("the relay to claim the checkpoint", || rig.value("SELECT epoch FROM walpost.checkpoint") != epoch);
    relay.kill9().unwrap();
    handover.rig.configure(|config| config.kafka(&broker));
    let rig = &handover.rig;
    assert_eq!(settled_through(rig), inserts[2].lsn);

    let file = format!("file:{}", handover.directory.path().join("checkpoint").display());
    rig.call(&["checkpoint", "copy", "--to", &file]).assert_success();
    let shown = rig.call(&["checkpoint", "show"]);
    shown.assert_said(0, &[]);
    assert!(shown.output.says(wording::CHECKPOINT_PARTIAL), "{}", shown.output);
    let path = format!("{:?}", file.trim_start_matches("file:"));
    handover.rig.configure(|config| config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &path));
    handover.rig.call(&["checkpoint", "copy", "--to", "postgres"]).assert_success();
    handover.rig.configure(|config| config.unset("checkpoint", "path").set("checkpoint", "store", r#""postgres""#));
    assert_eq!(settled_through(&handover.rig), inserts[2].lsn, "copied to a file and back");
    let pending: Vec<_> = inserts[3..].iter().map(|row| row.id.clone()).collect();
    assert_eq!(handover.published(), pending);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn refuses_an_offset_while_an_open_transaction_may_hide_a_newer_one() {
    let handover = Handover::new("handed_hidden");
    let rig = &handover.rig;
    let (topic, id) = (format!("offsets-{}", rig.database.name()), format!("worker-{}", rig.database.name()));
    shared_kafka().create_topic_with(&topic, 2, &[("cleanup.policy", "compact")]).unwrap();
    let confirmed = handover.lsn_as_number(&rig.slot("confirmed_flush_lsn"));
    let offset = format!(r#"{{"lsn_commit":{confirmed},"lsn_proc":{confirmed},"messageType":"COMMIT"}}"#);
    let record = Record {
        identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
        topic: topic.as_str().into(),
        key: Some(Bytes::from_static(br#"["orders",{"server":"app"}]"#)),
        value: Some(Bytes::from(offset)),
        headers: Headers::new(),
        timestamp_ms: 1,
        is_dated_by_row: false,
        partition: Some(1),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let given = [("bootstrap.servers", shared_kafka().bootstrap())];
        let settings = Settings::from_properties(given, Limits { records: 10, bytes: 1 << 20 }).unwrap();
        let mut producer = walpost_kafka::Producer::new(settings).unwrap();
        producer.publish(Ticket(0), &record).unwrap();
        let done = producer.close(LIMIT).await;
        assert!(done.iter().all(|delivery| delivery.outcome.is_ok()), "{done:?}");
    });
    let worker = OpenTransaction::begin(shared_kafka().bootstrap(), &id, &[&topic]).unwrap();
    let from = format!("kafka:{topic}");
    let refused = import(&[&handover.connector, "--offsets", &from]);
    let stderr = text(&refused.stderr);
    assert_eq!(refused.status.code(), Some(12), "{stderr}");
    assert!(stderr.says("[import_offset_hidden]") && stderr.says("[topic_blocked_by_transaction] … 0"), "{stderr}");
    worker.commit().unwrap();
    let imported = import(&[&handover.connector, "--offsets", &from]);
    assert!(imported.status.success(), "{}", text(&imported.stderr));
}
